"""What steers a node: swapped under load, failing in service, or made to do harm; no request is the worse for it."""

import json
import os
import re
import signal
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from live_bridge.scheduler import policy_runner
from live_bridge.scheduler.policy_runner import load_policy
from tests.live_bridge import policies
from tests.live_bridge.node.deployment.helpers import Users, log_of, reloaded, set_in
from tests.live_bridge.real_nodes import PATIENCE_S, Engine, RunningNodes, calm, running_nodes
from wwwserve.agents.policies.registry import CARD_FILE, POLICY_FILE, PolicyError

READER = """
import os, sys
def note(event, args):
    if event in {"pickle.find_class", "marshal.loads"} and event.startswith("pickle"):
        with open(os.environ["TRACE"], "a") as file:
            file.write(f"{event} {args[1:]}\\n")
sys.addaudithook(note)
"""
"""sitecustomize.py of a node that is watched: it writes down what is unpickled."""
FORBIDDEN = set(
    "torch numba llvmlite stable_baselines3 sb3_contrib hydra onnx dill joblib shelve pandas scipy matplotlib wandb rich httpx"
    " fastapi wwwserve.envs wwwserve.agents.training".split()
)


async def snapshot(nodes: RunningNodes) -> dict[str, Any]:
    """What the live page is told."""
    with await nodes.client.request("GET", nodes.urls[0] + "/dashboard/events", first_byte_timeout_s=PATIENCE_S) as reply:
        raw = b""
        async for chunk in reply:
            raw += chunk
            found = re.search(rb"^id: \d+\ndata: (\{.*\})\n\n", raw, re.MULTILINE)
            if found:
                return dict(json.loads(found[1]))
    raise AssertionError(f"the page was told nothing: {raw[:200]!r}")


async def shown(nodes: RunningNodes, *words: str) -> bool:
    """Whether the live page shows an event with these words."""
    return any(all(word in event["text"] for word in words) for event in (await snapshot(nodes))["events"])


@pytest.mark.promise("R10")
@pytest.mark.long
async def test_an_invalid_reload_is_reported_and_changes_nothing(tmp_path: Path) -> None:
    good = policies.folder_of(tmp_path / "good", policies.well((3, 0, 2)))
    async with Engine() as engine, running_nodes(tmp_path, [engine], policy=str(good), **calm()) as nodes:
        config = nodes.data_dirs[0].parent / "config.yaml"
        text = config.read_text()
        bad = {
            "sick": policies.folder_of(tmp_path / "sick", policies.sick()),
            "bomb": policies.folder_of(tmp_path / "bomb", policies.bomb()),
        }
        for name, folder in bad.items():
            await reloaded(nodes, "rejected", lambda folder=folder: set_in(config, policy=str(folder)))
            state = await nodes.get("/status")
            assert state["policy"] == "good"
            await nodes.until(lambda name=name: shown(nodes, "not reloaded: ", name))
            [*_, last] = [line for line in log_of(nodes) if line["what"] == "not reloaded"]
            assert (last["level"], name in last["reason"], "\n" in last["reason"]) == ("warning", True, False)
            assert (await nodes.ask(0))[0] == 200
        config.write_text(text)
        before = (await nodes.get("/status"))["actions"]["3-0-2"]

        async def still_decides() -> bool:
            return bool((await nodes.get("/status"))["actions"]["3-0-2"] > before + 1)

        await nodes.until(still_decides)
        await reloaded(nodes, "success", lambda: set_in(config, policy="paper", slo_s={"flex": 100}, listen="127.0.0.1:1"))
        assert (await nodes.get("/status"))["policy"] == "paper"
        await nodes.until(lambda: shown(nodes, "reloaded: policy paper", "restart the node to apply listen, slo_s.flex"))


MOODS = [
    (policies.NOT_FINITE, "not_finite"),
    (policies.SHORT, "wrong_shape"),
    (policies.STALLED, "timeout"),
    (policies.FAILING, "error"),
]


@pytest.mark.promise("R11")
@pytest.mark.long
async def test_a_policy_that_fails_in_service_is_replaced_by_the_papers_rules_until_it_recovers(tmp_path: Path) -> None:
    folder = policies.folder_of(tmp_path / "moody", policies.moody())

    def usage(share: float) -> Callable[[], str]:
        return lambda: f"vllm:num_requests_running 0\nvllm:num_requests_waiting 0\nvllm:kv_cache_usage_perc {share}\n"

    async with Engine() as engine, running_nodes(tmp_path, [engine], policy=str(folder), **calm()) as nodes:
        users = Users(nodes)
        for share, failure in MOODS:
            failed = f'wwwserve_policy_failures_total{{reason="{failure}"}}'
            counted, asked = await nodes.metric(failed), users.codes[200]
            engine.metrics = usage(share)

            async def steered(failed: str = failed, counted: float = counted, asked: int = asked) -> bool:
                shown = await snapshot(nodes)
                return (
                    await nodes.metric(failed) >= counted + 1 and shown["me"]["controller"] == "paper" and users.codes[200] > asked
                )

            if failure != "timeout":  # that one's late answers are taken
                await nodes.until(steered)
            else:
                await nodes.until(lambda failed=failed, counted=counted: grown(nodes, failed, counted + 1))
            engine.metrics = usage(policies.WELL)
            decided = await nodes.metric('wwwserve_policy_decisions_total{controller="policy"}')
            await nodes.until(
                lambda decided=decided: grown(nodes, 'wwwserve_policy_decisions_total{controller="policy"}', decided + 2)
            )
            await nodes.until(lambda: steers(nodes, "policy"))
        await users.stop()
        assert set(users.codes) == {200}


async def steers(nodes: RunningNodes, controller: str) -> bool:
    """Whether the live page, which is a second old at most, says that `controller` steers."""
    return bool((await snapshot(nodes))["me"]["controller"] == controller)


async def grown(nodes: RunningNodes, metric: str, least: float) -> bool:
    return await nodes.metric(metric) >= least


HARMFUL: dict[str, Callable[[Path], Any]] = {
    "pickle": lambda folder: policies.folder_of(folder, policies.pickled(folder / "trace")),
    "pickle_with_another_card": lambda folder: (folder / POLICY_FILE).write_bytes(policies.pickled(folder / "trace")),
    "python_in_the_card": lambda folder: (folder / CARD_FILE).write_text(
        f"!!python/object/apply:os.system ['touch {folder}/trace']"
    ),
    "names_in_the_card": lambda folder: (folder / CARD_FILE).write_text("format: !!python/name:os.system\n"),
    "laughs_in_the_card": lambda folder: (folder / CARD_FILE).write_text(laughs()),
    "depth_in_the_card": lambda folder: (folder / CARD_FILE).write_text("[" * 10_000),
    "list_as_card": lambda folder: (folder / CARD_FILE).write_text("- 1\n"),
    "zip": lambda folder: (folder / POLICY_FILE).write_bytes(b"PK\x03\x04" + bytes(1000)),
    "large_file": lambda folder: os.truncate(folder / POLICY_FILE, 1 << 40),
    "large_card": lambda folder: os.truncate(folder / CARD_FILE, 1 << 40),
    "absolute_path": lambda folder: policies.folder_of(folder, policies.outside("/etc/passwd")),
    "path_upwards": lambda folder: policies.folder_of(folder, policies.outside("../../../../etc/passwd")),
    "path_beside": lambda folder: policies.folder_of(folder, policies.outside("weights.bin")),
    "weights_that_are_no_numbers": lambda folder: policies.folder_of(folder, policies.sick()),
    "memory": lambda folder: policies.folder_of(folder, policies.bomb()),
    "pipe": lambda folder: ((folder / POLICY_FILE).unlink(), os.mkfifo(folder / POLICY_FILE)),
    "folder": lambda folder: ((folder / CARD_FILE).unlink(), (folder / CARD_FILE).mkdir()),
    "device": lambda folder: ((folder / POLICY_FILE).unlink(), (folder / POLICY_FILE).symlink_to("/dev/zero")),
    "nothing": lambda folder: (folder / POLICY_FILE).write_bytes(b""),
}


def laughs() -> str:
    """YAML of a kilobyte that is a gigabyte when it is written out."""
    lines = ["a0: &a0 [ha, ha, ha, ha, ha, ha, ha, ha, ha]"]
    lines += [f"a{k}: &a{k} [{', '.join([f'*a{k - 1}'] * 9)}]" for k in range(1, 10)]
    return "\n".join([*lines, "format: *a9"]) + "\n"


@pytest.mark.parametrize("kind", HARMFUL)
@pytest.mark.promise("S6")
def test_files_that_mean_harm_are_refused(tmp_path: Path, kind: str) -> None:
    folder = policies.folder_of(tmp_path / "harm")
    (folder / "weights.bin").write_bytes(bytes(1 << 16))
    assert load_policy(str(folder), 5.0, 0).name == "harm"
    HARMFUL[kind](folder)
    began_s = time.monotonic()
    with pytest.raises(PolicyError) as refused:
        load_policy(str(folder), 5.0, 0)
    assert time.monotonic() - began_s < 60.0  # on a busy machine
    assert not (folder / "trace").exists()
    assert len(str(refused.value)) < 1000 and "\n" not in str(refused.value)


@pytest.mark.parametrize("name", ["policy.pkl", "policy.zip", "model.pt"])
def test_a_policy_of_another_kind_is_not_even_looked_at(tmp_path: Path, name: str) -> None:
    path = tmp_path / name
    path.write_bytes(policies.pickled(tmp_path / "trace"))
    for text in (str(path), str(tmp_path)):
        with pytest.raises(PolicyError, match=r"is a file, and a policy is a folder|card\.yaml: does not exist"):
            load_policy(text, 5.0, 0)
    assert not (tmp_path / "trace").exists()


@pytest.mark.promise("S6")
@pytest.mark.long
async def test_a_serving_node_loads_neither_learners_nor_compilers_and_unpickles_nothing(tmp_path: Path) -> None:
    (tmp_path / "watch").mkdir()
    (tmp_path / "watch" / "sitecustomize.py").write_text(READER)
    trace = tmp_path / "unpickled"
    path = os.pathsep.join([str(tmp_path / "watch"), str(Path(__file__).parents[3])])
    folder = policies.folder_of(tmp_path / "tiny")
    async with Engine() as engine, running_nodes(tmp_path, [engine], policy=str(folder)) as nodes:
        watched = nodes.members[0]
        words = (watched.words[0], "-X", "importtime", *watched.words[1:])
        nodes.members[0] = watched._replace(words=words, environment={"PYTHONPATH": path, "TRACE": str(trace)})
        await nodes.tell(0, signal.SIGTERM)
        watched.log.unlink()
        await nodes.revive(0)
        for body in ({}, {"stream": True}):
            assert (await nodes.ask(0, **body))[0] == 200
        await snapshot(nodes)
        await reloaded(nodes, "success", lambda: policies.folder_of(folder, policies.well((4, 0, 2))))
        await nodes.tell(0, signal.SIGTERM)
    log = (tmp_path / "n0" / "output.log").read_text()
    loaded = {line.rpartition("|")[2].strip() for line in log.splitlines() if line.startswith("import time:")}
    assert {"live_bridge.node.node", "wwwserve.agents.policies.policy", "onnxruntime", "live_bridge.ledger.sqlite"} <= loaded, (
        "nothing was watched"
    )
    assert [name for name in loaded if any(f"{name}.".startswith(f"{other}.") for other in FORBIDDEN)] == []
    assert not trace.exists(), trace.read_text()


def test_the_watch_over_unpickling_sees_it(tmp_path: Path) -> None:
    (tmp_path / "sitecustomize.py").write_text(READER)
    (tmp_path / "p").write_bytes(policies.pickled(tmp_path / "trace"))
    done = os.spawnve(
        os.P_WAIT,
        sys.executable,
        [sys.executable, "-c", f"import pickle; pickle.load(open({str(tmp_path / 'p')!r}, 'rb'))"],
        {**os.environ, "PYTHONPATH": str(tmp_path), "TRACE": str(tmp_path / "seen")},
    )
    assert done == 0 and "system" in (tmp_path / "seen").read_text() and (tmp_path / "trace").exists()


def test_the_names_of_failures_are_those_of_the_metrics() -> None:
    from live_bridge.observability.metrics import FAILURES

    source = Path(policy_runner.__file__).read_text()
    assert {failure for _, failure in MOODS} <= set(FAILURES)
    assert all(f'"{failure}"' in source for failure in FAILURES)
