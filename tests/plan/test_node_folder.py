"""A node's data folder gives requests and fleet without a further argument."""

import json
import tarfile
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import yaml

from live_bridge.node.deployment.setup import node_settings
from live_bridge.scheduler import events as on
from tests.live_bridge.engine.deployments import SCALED, Deployment, node_of
from tests.live_bridge.engine.machines import Machine, virtual_node
from tests.live_bridge.engine.virtual_clock import in_virtual_time
from wwwserve.cli import main
from wwwserve.conf import ConfigError
from wwwserve.plan import deployment, fleet, node_folder
from wwwserve.plan.candidates import Row

RELEASED = Path(__file__).parents[1] / "released"


@pytest.fixture
def folder(tmp_path):
    """Of a node of release 0.4.0, with two engines."""
    with tarfile.open(RELEASED / "067561d" / "data.tar.gz") as archive:
        archive.extractall(tmp_path, filter="data")
    return tmp_path / "node"


def test_a_folder_of_0_4_0_gives_requests_objectives_and_the_ratio_of_prices(folder):
    history, own = node_folder.read(folder, None)
    assert len(history.requests) == (folder / "event_log.jsonl").read_text().count('["RequestArrived"')
    assert history.requests[["prompt_tokens", "output_tokens"]][0].tolist() == (13, 9)
    assert history.requests["latency_s"][0] == pytest.approx(0.2916, abs=1e-4)
    prices = np.array([entry["cost_per_hour"] for entry in yaml.safe_load((folder.parent / "node.yaml").read_text())["engines"]])
    assert [engine.profile.cost_per_hour for engine in own.engines] == pytest.approx(prices / prices.mean(), rel=1e-3)
    assert own.objectives[2].slo_s == 30.0 and "older node" in own.notes[0]


@pytest.mark.parametrize(("release", "name"), [("48e6f95", "node"), ("6e62315", "founder")])
def test_older_folders_open_and_leave_out_the_models_of_peers(tmp_path, release, name):
    with tarfile.open(RELEASED / release / "data.tar.gz") as archive:
        archive.extractall(tmp_path, filter="data")
    history, own = node_folder.read(tmp_path / name, None)
    assert len(own.engines) == 1 and not len(history.requests) and "models of peers" in history.notes[-1]


@pytest.mark.long
def test_a_folder_of_0_5_0_is_planned(tmp_path):
    with tarfile.open(RELEASED / "8ddb45e" / "data.tar.gz") as archive:
        archive.extractall(tmp_path, filter="data")
    assert main(["plan", str(tmp_path / "node"), "--model", "chat", "--output", str(tmp_path / "new")]) == 0
    plan = json.loads((tmp_path / "new" / "plan.json").read_text())
    assert (plan["requests"], plan["target"], round(plan["rows"]["always_on"]["cost_per_month"])) == (140, 0.98, 3869)


def test_releases_and_starts_give_the_cost_of_what_ran(folder):
    header = (folder / "event_log.jsonl").read_text().partition("\n")[0]
    entries = [
        (0.0, on.RequestArrived("a", 2, 10, 5), []),
        (100.0, on.EngineUp(), [on.ReleaseEngine(1)]),
        (400.0, on.EngineUp(), [on.StartEngine(1)]),
        (540.0, on.RequestArrived("b", 2, 10, 5), []),
    ]
    added = [line for line in (folder / "event_log.jsonl").read_text().splitlines() if '["EngineAdded"' in line]
    lines = [json.dumps([at, on.to_json(event), [*map(on.to_json, out)]], separators=(",", ":")) for at, event, out in entries]
    (folder / "event_log.jsonl").write_text("\n".join([header, *added, *lines, ""]))
    history = node_folder.read(folder, None)[0]
    assert history.running.tolist() == [2, 2, 1, 1, 1, 1, 1, 2, 2, 2] and history.cost_share == 0.75


def test_runs_are_joined_in_the_order_of_their_files(folder):
    once = node_folder.read(folder, None)[0]
    header = (folder / "event_log.jsonl").read_text().partition("\n")[0]
    for number, tokens in ((2, 2222), (10, 1010)):
        arrival = json.dumps([0.5, on.to_json(on.RequestArrived("r", 2, tokens, 5)), []], separators=(",", ":"))
        state = json.loads(header)
        next(content for kind, content in state["state"] if kind == "SchedulerConfig")[5] = number  # the incarnation
        (folder / f"event_log.{number}.jsonl").write_text(f"{json.dumps(state)}\n{arrival}\n[1.0,")
    joined = node_folder.read(folder, None)[0]
    assert joined.requests["prompt_tokens"][:3].tolist() == [2222, 1010, 13] and joined.span_s > once.span_s
    assert "3 runs" in joined.notes[1] and "2 requests have no recorded answer" in joined.notes[2]


@pytest.mark.parametrize(
    ("file", "text", "cause"),
    [("event_log.1.jsonl", "{}\n", "line 1 is damaged"), ("description.json", "[]", "is damaged"), (None, "", "has no event_log")],
)
def test_a_damaged_or_other_folder_is_refused(folder, file, text, cause):
    if file:
        (folder / file).write_text(text)
    with pytest.raises(ConfigError, match=cause):
        node_folder.read(folder if file else folder.parent, None)


@in_virtual_time
async def test_a_node_privately_describes_its_engines(tmp_path):
    machines = Machine("a", cost_per_hour=0.5), Machine("b", cost_per_hour=2.0)
    async with virtual_node(tmp_path, *machines, min_running=2) as node:
        await node.fleet.tick()
    [file] = tmp_path.rglob("description.json")
    engines, models, settings, _ = node_folder._described(file.parent)
    assert [(one.entry["name"], one.profile.cost_per_hour, one.can_stop) for one in engines.values()] == [
        ("a", 0.5, 1),
        ("b", 2, 1),
    ]
    assert models == {0: ["m"], 1: ["m"]} and settings["capacity"] == {"min_running": 2}
    assert file.stat().st_mode & 0o077 == 0


@pytest.mark.parametrize("engines", [{"engine": {"url": "http://a:1", "replicas": ["http://b:1"]}}, {"engines": ["http://a:1"]}])
def test_written_settings_differ_from_the_node_s_only_in_the_plan(tmp_path, engines):
    given = {"listen": "127.0.0.1:9100", "slo_s": {"flex": 99}, "data_dir": str(tmp_path), "capacity": {"miss_worth_s": 9}}
    given |= engines | {"engine": engines.get("engine", {}) | {"cost_per_hour": 3, "priority_scheduling": True}}
    (tmp_path / "given.yaml").write_text(yaml.safe_dump(given))
    own = fleet.from_config(tmp_path / "given.yaml")
    deployment.write_node(tmp_path, replace(own, given=own.node_settings), Row("rule", "", [], "target_rule:0.8"))
    before, after = (node_settings(tmp_path / name, {}) for name in ("given.yaml", "node.yaml"))
    assert (after.policy, after.capacity.target, after.capacity.dry_run) == ("target_rule:0.8", 0.99, True)
    assert (after.listen, after.slo_s, after.limits, after.data_dir) == (
        before.listen,
        before.slo_s,
        before.limits,
        before.data_dir,
    )
    for old, new in zip(before.per_engine(), after.per_engine(), strict=True):
        assert vars(old.engine) | {"name": None} == vars(new.engine) | {"name": None}


def planned_from(tmp_path, *engines):
    (tmp_path / "given.yaml").write_text(yaml.safe_dump({"engines": [*engines], "data_dir": str(tmp_path)}))
    own = fleet.from_config(tmp_path / "given.yaml")
    return replace(own, given=own.node_settings)


def written_engines(folder):
    return [(one.engine.url, one.engine.max_replicas) for one in node_settings(folder / "node.yaml", {}).per_entry()]


@pytest.mark.parametrize(("stated", "cost"), [({}, 2.74), ({"cost_per_hour": 1}, 1.0)])
def test_a_plan_and_its_written_settings_keep_the_node_s_cost(tmp_path, stated, cost):
    own = planned_from(tmp_path, {"url": "http://a:1", "profile": "a100_qwen3_8b"} | stated)
    deployment.write_node(tmp_path, own, Row("fixed", "", [], "always_on"))
    [written] = node_settings(tmp_path / "node.yaml", {}).per_engine()
    assert own.engines[0].profile.cost_per_hour == written.engine.cost_per_hour == cost


def test_a_replica_set_is_written_once_with_the_planned_size(tmp_path):
    own = planned_from(tmp_path, {"url": "http://a:1", "profile": "l4_qwen3_8b"}, {"url": "dns+http://vllm:8000"} | SCALED)
    assert [engine.is_guessed for engine in own.engines] == [False, True, True, True]
    lines = deployment.write_node(tmp_path, own, Row("fixed", "", [], "always_on", own.engines[:3]))
    assert written_engines(tmp_path) == [("http://a:1", None), ("dns+http://vllm:8000", 2)]
    assert "  engines[vllm:8000].max_replicas: 3 -> 2" in lines
    assert not any("Stop the engines" in line for line in lines)


def test_other_hardware_resizes_a_replica_set_but_must_be_of_one_kind(tmp_path):
    own = planned_from(tmp_path, {"url": "dns+http://vllm:8000"} | SCALED)
    [entry] = own.with_hardware(fleet.from_flags(["5xh100_qwen3_8b"], "--engines").engines).node_settings["engines"]
    assert (entry["profile"], entry["max_replicas"]) == ("h100_qwen3_8b", 5)
    with pytest.raises(ConfigError, match="one profile and price"):
        own.with_hardware(fleet.from_flags(["h100_qwen3_8b", "l4_qwen3_8b"], "--engines").engines)


def test_settings_without_the_number_of_replicas_are_no_fleet(tmp_path):
    with pytest.raises(ConfigError, match="has no max_replicas"):
        planned_from(tmp_path, "dns+http://vllm:8000")


@pytest.mark.parametrize("scaling", [SCALED, {}])
@in_virtual_time
async def test_a_data_folder_gives_each_replica_and_settings_that_load(tmp_path, scaling):
    async with node_of(tmp_path, Deployment(3, **scaling)) as node:
        await node.fleet.tick()
    [file] = tmp_path.rglob("description.json")
    engines, _, settings, _ = node_folder._described(file.parent)
    own = fleet.Fleet([*engines.values()], {}, settings)
    lines = deployment.write_node(tmp_path, replace(own, given=own.node_settings), Row("rule", "", [], "target_rule:0.8"))
    assert len(engines) == 3
    assert written_engines(tmp_path) == [("dns+http://vllm:8000", scaling.get("max_replicas"))]
    assert any("max_replicas and scale_command" in line for line in lines) == (not scaling)
