"""A node says which weights and which code it runs."""

import hashlib
import io
import re
import shutil
import sys
from contextlib import redirect_stdout
from dataclasses import asdict

import pytest
import yaml

from live_bridge.node.deployment import user_code
from live_bridge.node.deployment.loading import load_deployment
from live_bridge.node.deployment.setup import node_settings
from live_bridge.node.deployment.version import policy_version
from live_bridge.scheduler.event_log import read
from live_bridge.tools.doctor import examine
from tests.live_bridge.node.deployment.helpers import Users, log_of, reloaded, torn
from tests.live_bridge.real_nodes import Engine, calm, running_nodes
from wwwserve import load, terms
from wwwserve.agents.policies.registry import CARD_FILE, POLICY_FILE, PolicyError, folder_of
from wwwserve.agents.policies.rule_cards import rule_card
from wwwserve.reserve_model import ReserveModel, linear_rule

CLASS = """
import levels_of_mine

class Mine:
    def reset(self, decision_interval_s): ...

    def act(self, observation, mask):
        from levels_of_mine import LEVELS
        return LEVELS
"""


def deployment(**settings):
    return load_deployment(node_settings(None, settings), 0)


async def doctor(nodes, check):
    with redirect_stdout(io.StringIO()) as out:
        await examine(node_settings(nodes.data_dirs[0].parent / "config.yaml", {}))
    return next(" ".join(line.split()) for line in out.getvalue().splitlines() if line.startswith(check))


@pytest.mark.promise("R10")
@pytest.mark.long
async def test_each_step_of_a_rollout_names_the_weights_that_run(tmp_path):
    """Under load, a second policy is deployed, then a broken one, and the first returns. No request fails."""
    live = tmp_path / "ppo_wwwserve"

    def install(shipped):
        shutil.copytree(folder_of(shipped), live, dirs_exist_ok=True)
        return hashlib.sha256((live / POLICY_FILE).read_bytes()).hexdigest()[:12]

    async def check(checksum, verdict):
        answered = users.codes.total()

        async def has_served():
            return users.codes.total() >= answered + 5

        await nodes.until(has_served)
        version, said = (await nodes.get("/status"))["policy_version"], await doctor(nodes, "policy")
        assert version["checksum"] == checksum and checksum in said and said.startswith(f"policy {verdict}")
        assert f'checksum="{checksum}",kind="policy"' in await nodes.get("/metrics")

    first = install("ppo_provider_v3")
    async with Engine() as engine, running_nodes(tmp_path, [engine], policy=str(live), last={"market": "open"}, **calm()) as nodes:
        users = Users(nodes)
        await check(first, "ok")
        second = install("ppo_provider_v4")
        await check(first, "wrong")
        await reloaded(nodes, "success", lambda: None)
        await check(second, "ok")
        await reloaded(nodes, "rejected", lambda: torn(live))
        await check(second, "wrong")
        await reloaded(nodes, "success", lambda: install("ppo_provider_v3"))
        await check(first, "ok")
        await users.stop()
    assert set(users.codes) == {200}
    assert [line["policy_checksum"] for line in log_of(nodes) if line["what"] in ("ready", "reloaded")] == [first, second, first]
    _, *lines = read(nodes.data_dirs[0] / "event_log.jsonl")
    assert [event[1]["checksum"] for _, event, _ in lines if event[0] == "PolicyLoaded"] == [first, second, first]


async def test_a_trained_reserve_is_known_by_its_weights(tmp_path):
    def export(bias):
        for name, content in ReserveModel(linear_rule({"load": {"bias": bias}})).files({"run": f"run {bias}"}).items():
            (tmp_path / name).write_bytes(content)

    export(1.0)
    settings = {"market": "open", "policy": "pricing_rule", "capacity": {"reserve": str(tmp_path)}}
    async with Engine() as engine, running_nodes(tmp_path, [engine], last=settings) as nodes:
        export(2.0)
        assert "the files on disk hold" in await doctor(nodes, "reserve")
        await reloaded(nodes, "success", lambda: None)
        assert (await doctor(nodes, "reserve")).startswith("reserve ok")
        assert (await nodes.get("/status"))["reserve_version"]["run"] == "run 2.0"


def test_a_version_follows_the_card(tmp_path):
    folder = shutil.copytree(folder_of("ppo_general"), tmp_path / "mine")
    before = deployment(policy=str(folder)).policy_version
    card = folder / CARD_FILE
    card.write_text(re.sub(r"(?m)^wandb: .*", "run: monday_s0\nwandb: abc123", card.read_text()))
    after = deployment(policy=str(folder)).policy_version
    assert (after.checksum, after.run, after.wandb) == (before.checksum, "monday_s0", "abc123")
    assert "the card of mine" in after.difference_from(asdict(before))


@pytest.fixture
def imported_file(tmp_path, monkeypatch):
    """The file that the class `policy_of_mine:Mine` imports its levels from."""
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(user_code, "_preloaded", set())
    (tmp_path / "policy_of_mine.py").write_text(CLASS)
    (tmp_path / "levels_of_mine.py").write_text("LEVELS = [[4, 2, 4]]")
    yield tmp_path / "levels_of_mine.py"
    del sys.modules["policy_of_mine"], sys.modules["levels_of_mine"]


def test_a_reload_runs_the_edited_code_of_an_imported_module(imported_file):
    first = deployment(policy="policy_of_mine:Mine")
    imported_file.write_text("LEVELS = [[1, 2, 3]]")
    with user_code.fresh_imports():
        second = deployment(policy="policy_of_mine:Mine")
    assert second.policy.policy.act(None, None) == [[1, 2, 3]]
    assert not second.has_policy_of(first)
    assert second.policy_version.checksum != first.policy_version.checksum


@pytest.mark.parametrize("code", ["LEVELS = [", "1 / 0", "raise SystemExit", "import not_installed"])
def test_broken_code_is_rejected_and_the_old_code_stays(imported_file, code):
    first = deployment(policy="policy_of_mine:Mine")
    imported_file.write_text(code)
    with pytest.raises(PolicyError, match="policy: policy_of_mine:Mine"), user_code.fresh_imports():
        deployment(policy="policy_of_mine:Mine")
    assert first.policy.policy.act(None, None) == [[4, 2, 4]]


@pytest.mark.parametrize(
    ("market", "policy"),
    [
        *(("open", policy) for policy in ("ppo_general", "ppo_selfish", "ppo_elastic", "merit_order")),
        *(("quotes", policy) for policy in ("ppo_wwwserve", "ppo_provider_v4")),
        ("elastic", "ppo_general"),
        ("pool", "ppo_selfish"),
    ],
)
@pytest.mark.long
def test_following_a_warning_ends_all_warnings_without_leaving_the_market(market, policy):
    settings = {"market": market, "policy": policy, "engine.release": "sleep"}
    warnings = deployment(**settings).warnings
    assert warnings
    for warning in warnings:
        change = {key: float(value) for key, value in re.findall(r"(capacity\.\w+)=([\d.]+)", warning)}
        if advised := re.search(r"use (ppo\w+)", warning):
            change["policy"] = advised[1]
        assert deployment(**settings | change).warnings == []


def test_a_class_that_may_release_the_only_engine_gets_a_warning_until_the_owner_decides():
    settings = {"market": "open", "policy": "examples.own_policy:Backlog", "engine.release": "sleep"}
    [warning] = deployment(**settings).warnings
    assert "capacity.min_running=1" in warning
    for decision in {"capacity.min_running": 0}, {"capacity.min_running": 1}, {"engine.release": "never"}:
        assert deployment(**settings | decision).warnings == []


def test_the_version_of_a_saved_rule_follows_its_card(tmp_path):
    versions = []
    for markup in 3.0, 4.0:
        card = rule_card("tuned_pricing_rule", {"markup": markup}, terms("open")) | {"name": "rule"}
        (tmp_path / "card.yaml").write_text(yaml.safe_dump(card))
        versions.append(policy_version(load(str(tmp_path)), str(tmp_path)))
    assert "the card of" in versions[1].difference_from(asdict(versions[0]))
