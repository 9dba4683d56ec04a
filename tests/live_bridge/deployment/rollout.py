"""Under load, deploys a second policy, then a broken one, and rolls back. Prints /status and `doctor` at each step."""

import hashlib
import io
import shutil
from contextlib import redirect_stdout

from live_bridge.config import node_settings
from live_bridge.scheduler.event_log import read
from live_bridge.tools.doctor import examine
from tests.live_bridge.deployment.helpers import Users, log_of, reloaded, torn
from tests.live_bridge.real_nodes import calm, running_nodes
from wwwserve.agents.policies.registry import POLICY_FILE, folder_of


async def doctor(nodes, check):
    with redirect_stdout(io.StringIO()) as out:
        await examine(node_settings(nodes.data_dirs[0].parent / "config.yaml", {}))
    return next(" ".join(line.split()) for line in out.getvalue().splitlines() if line.startswith(check))


async def roll_out(folder, engine):
    live = folder / "ppo_wwwserve"

    def install(shipped):
        shutil.copytree(folder_of(shipped), live, dirs_exist_ok=True)
        return hashlib.sha256((live / POLICY_FILE).read_bytes()).hexdigest()[:12]

    async def check(step, checksum, verdict):
        answered = users.codes.total()

        async def has_served():
            return users.codes.total() >= answered + 5

        await nodes.until(has_served)
        version, said = (await nodes.get("/status"))["policy_version"], await doctor(nodes, "policy")
        print(f"{step}: {dict(users.codes)}\n  /status: {version['name']} {version['checksum']}\n  doctor:  {said}")
        assert version["checksum"] == checksum and checksum in said and said.startswith(f"policy {verdict}")
        assert f'checksum="{checksum}",kind="policy"' in await nodes.get("/metrics")

    first = install("ppo_provider_v3")
    async with running_nodes(folder, [engine], policy=str(live), last={"market": "open"}, **calm()) as nodes:
        users = Users(nodes)
        await check("first policy", first, "ok")
        second = install("ppo_provider_v4")
        await check("second policy on disk", first, "wrong")
        await reloaded(nodes, "success", lambda: None)
        await check("reloaded", second, "ok")
        await reloaded(nodes, "rejected", lambda: torn(live))
        await check("broken policy rejected", second, "wrong")
        await reloaded(nodes, "success", lambda: install("ppo_provider_v3"))
        await check("rolled back", first, "ok")
        await users.stop()
    assert set(users.codes) == {200}
    assert [line["policy_checksum"] for line in log_of(nodes) if line["what"] in ("ready", "reloaded")] == [first, second, first]
    _, *lines = read(nodes.data_dirs[0] / "event_log.jsonl")
    assert [event[1]["checksum"] for _, event, _ in lines if event[0] == "PolicyLoaded"] == [first, second, first]
