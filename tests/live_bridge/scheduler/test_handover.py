"""A node that serves a policy as trained, beside one peer. That policy has only seen engines that start in about 10 s."""

import json
import subprocess
import sys
from dataclasses import asdict
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock, patch

import pytest
import yaml

from live_bridge.clock import Clock
from live_bridge.config import load_terms
from live_bridge.engine.limits import limits_for
from live_bridge.engine.periodic import PeriodicTasks
from live_bridge.engine.reserve import HISTORY_FILE, LearnedReserve, reserve_model_for
from live_bridge.execution.record import RequestRecord
from live_bridge.node.deployment.loading import load_deployment
from live_bridge.node.deployment.setup import node_settings
from live_bridge.node.node import Node
from live_bridge.observability.metrics import NodeMetrics
from live_bridge.observability.status import History, NodeStatus
from live_bridge.scheduler import events as on
from live_bridge.scheduler.event_log import read
from live_bridge.scheduler.policy_runner import PolicyRunner
from live_bridge.scheduler.replay import header, replay
from live_bridge.scheduler.tables import OWN_MODEL
from tests.agents.stand_ins import advising, policy_with_ranges
from tests.live_bridge import shifting_traffic
from tests.live_bridge.observability.helpers import samples
from tests.live_bridge.schedulers import PATIENT, PROFILE, ReserveNode, context, news, runner_of, scheduler
from wwwserve.agents.policies.handover import Standby
from wwwserve.agents.policies.registry import read_card
from wwwserve.market.autoscaler.reserve_state import ON

STEP_S, SEED = 20, 7
TRAINED_START_S, SLOW_START_S = 10.0, 100.0
SETTINGS = {
    "market": "open",
    "engine.release": "sleep",
    "decision_interval_s": STEP_S,
    "capacity.as_trained": True,
    "capacity.reserve": "fallback",
    "capacity.miss_cost": 0.005,
    "capacity.target_attainment": 0.99,
    "capacity.min_running": 0,
}


class ServingNode:
    """The parts of a node that decide and report. Its engine is slow to start, so it hands over after 8 minutes."""

    def __init__(self, folder):
        self.now = 0.0
        self.lines = []
        self.names = {0: "a"}
        self.policy = policy_with_ranges(folder, {"start_time": [0.1, 0.2]})
        self.values = SETTINGS | {"policy": str(self.policy), "data_dir": str(folder)}
        self.metrics, self.dashboard = NodeMetrics(), Mock()
        self.identity, self.name = SimpleNamespace(id="me"), "me"
        made = scheduler(peers=("ann",), terms=load_terms("open"))
        self.runner = runner_of(made, Clock(1.0, lambda: self.now), self.metrics, self.lines.append)
        self.history = History(self.runner.clock.now)
        self._deployment = load_deployment(node_settings(None, self.values), SEED)
        self.policy_runner = PolicyRunner(self._deployment.policy, STEP_S, SEED)
        self.node_status = NodeStatus(
            self.runner, Mock(name_of=str, models_of=lambda _: {}), self.policy_runner, self.history, self.metrics, "me"
        )
        self.node_status.handover.engine_names = lambda: self.names
        self.reserve = LearnedReserve(self.runner, folder, lambda *_: None)
        parts = {"runner": self.runner, "policy_runner": self.policy_runner, "status": self.node_status, "metrics": self.metrics}
        self._tasks = PeriodicTasks(context(**parts), Mock(), Mock())
        self.engine = self.runner.view.engine(0)
        self.rotate_log()
        self.reload()
        self.configure(0, SLOW_START_S)

    def configure(self, engine, start_s):
        self.runner.dispatch(on.EngineConfigured(engine, 0.1, True, start_s, ["m"], market_cost_per_s=0.1))

    def reload(self, **changes):
        self.values |= changes
        deployment = load_deployment(node_settings(None, self.values), SEED)
        self.reserve.model = reserve_model_for(deployment.settings, deployment.reserve)
        self.runner.dispatch(limits_for(deployment.settings))
        self.policy_runner.take(deployment.policy)
        Node._deploy(self, deployment)

    def rotate_log(self):
        head = header(self.runner.scheduler, str(self.policy), STEP_S, SEED, self.policy_runner.asked)
        self.lines[:] = [json.loads(json.dumps(head))]

    async def run(self, seconds):
        for _ in range(seconds // STEP_S):
            self.now += STEP_S
            row = news("ann", 10 + int(self.now), wait_s=0.0)
            row[-1] = 0.0, 0.0, 200.0
            self.runner.dispatch(on.PeersUpdated([[*row, 0, 1e-9, (1000.0,) * 3, 2.0, OWN_MODEL, OWN_MODEL]]))
            self.runner.dispatch(on.GossipRound())
            self.runner.dispatch(on.Tick(STEP_S, {}))
            self.reserve.tick({"a": self.engine})
            await self._tasks.decide()

    @property
    def handed_over(self):
        """The engines on which scheduler, /status and metric agree."""
        names = (self.node_status.state()["handover"] or {"engines": []})["engines"]
        assert len(names) == len(self.runner.view.handed_over()) == samples(self.metrics)["wwwserve_policy_handed_over_engines",]
        return names


@pytest.fixture
def node(tmp_path, monkeypatch):
    monkeypatch.setattr("live_bridge.scheduler.policy_runner.PATIENCE_S", 60.0)
    made = ServingNode(tmp_path)
    yield made
    made.policy_runner.close()


async def test_a_handover_and_its_end_are_reported_and_the_learned_reserve_applies_only_between(node, caplog):
    caplog.set_level("INFO", "live_bridge")
    await node.run(400)
    assert (node.handed_over, node.engine.reserve_rule, node.reserve.applied_s) == ([], "fallback", 0.0)
    assert (node.policy.parent / HISTORY_FILE).exists()

    await node.run(200)
    choices = node.node_status.state()["policy_choices"]
    await node.run(400)
    status = node.node_status.state()
    assert (node.handed_over, node.engine.reserve_rule, status["policy_choices"]) == (["a"], "learned", choices)
    assert status["handover"]["explanation"].endswith("start_time")
    assert caplog.text.count(status["handover"]["explanation"]) == 1
    assert node.node_status.snapshot()["decisions"][-1]["handed_over"]

    node.configure(0, TRAINED_START_S)
    await node.run(700)
    report = node.node_status.handover.report()
    assert (node.handed_over, node.engine.reserve_rule, report["count"]) == ([], "fallback", 1)
    assert 0.0 < node.reserve.applied_s <= report["ended_s"] - report["began_s"]
    assert caplog.text.count("the handover has ended") == 1


async def test_a_card_lifts_the_make_or_buy_limit_only_while_its_policy_decides_and_the_owner_agrees(node):
    def status():
        report = node.node_status.state()["make_or_buy"]
        assert report["applies"] == (node.engine.node.make_or_buy == ON)
        return f"{report['applies']}: {report['reason']}"

    assert status().startswith("True: that is the default")
    advising(node.policy, False)
    node.reload()
    assert status().startswith(f"False: the card of {node.policy} advises against it")
    node.reload(**{"capacity.as_trained": False})
    assert status().startswith("True: that is the default")
    node.reload(**{"capacity.as_trained": True, "capacity.make_or_buy": True})
    assert status() == "True: capacity.make_or_buy turns it on"
    node.reload(**{"capacity.make_or_buy": None})
    await node.run(600)
    assert status() == "True: the default provider decides after a handover"
    assert replay(iter(json.loads(json.dumps(node.lines))), "here").different is None
    node.reload(**{"capacity.make_or_buy": False})
    assert status() == "False: capacity.make_or_buy turns it off"


async def test_a_request_says_whether_the_default_provider_had_set_the_levels(node):
    for request, is_handed_over in ("early", False), ("late", True):
        await node.run(300)
        node.runner.recorder.open[request] = RequestRecord(request, b"", "/v1/completions", node.now)
        node.runner.jobs[request] = Mock(samples=1, facts=Mock(choices=1), attempts=[], is_pinned=False)
        node.runner.dispatch(on.RequestArrived(request, PATIENT, 100, 50))
        del node.runner.jobs[request]
        [report] = node.node_status.requests.find(request.encode())
        assert report["handed_over"] == ("default provider" in report["explanation"]) == is_handed_over
        node.runner.dispatch(on.RequestFinished(request, True, 1.0))


@pytest.mark.parametrize(("before", "after", "decider"), [([], [0], "policy"), ([0], [], "default provider")])
def test_a_release_is_attributed_to_whoever_chose_it(before, after, decider):
    node = ReserveNode()
    node.tell(on.HandedOver(before))
    assert not node.runs_after(300)
    node.tell(on.HandedOver(after))
    assert not node.runs_after(10)
    [engine] = node.scheduler.engines
    assert engine.decider() == f"{decider}, allowed by the formula"
    assert engine.explain() == f"the {decider} does not need it"


@pytest.mark.parametrize(("before", "after"), [([], [0]), ([0], [])])
def test_an_engine_is_held_for_a_minute_after_a_handover_or_a_return(before, after):
    undisturbed, node = ReserveNode(), ReserveNode()
    for one in undisturbed, node:
        one.tell(on.HandedOver(before))
    while undisturbed.runs_after(5):
        assert node.runs_after(5) and node.now < 300.0
    assert node.scheduler.handle(on.HandedOver(after), node.now) == []
    assert node.runs_after(55)
    assert not node.runs_after(300)


async def test_a_reload_keeps_a_handover_unless_it_changes_the_switch_or_the_ranges(node):
    await node.run(600)
    for is_on in True, False, True:
        node.reload(**{"capacity.as_trained": is_on})
        assert node.handed_over == (["a"] if is_on else [])
    card = read_card(node.policy)
    card["observation"]["ranges"] = {"start_time": [0.1, 0.9]}
    (node.policy / "card.yaml").write_text(yaml.safe_dump(card))
    node.reload()
    await node.run(40)
    assert node.handed_over == []


async def test_an_added_engine_joins_a_handover_and_leaves_it_by_its_own_inputs_and_a_removed_one_at_once(node):
    await node.run(600)
    node.names[1] = "b"
    node.runner.dispatch(on.EngineAdded(1, asdict(PROFILE)))
    node.configure(1, TRAINED_START_S)
    node.reload()
    assert node.handed_over == ["a", "b"]
    await node.run(600)
    assert node.handed_over == ["a"]
    assert "decides for a until" in node.node_status.handover.report()["explanation"]
    del node.names[0]
    node.reload()
    await node.run(600)
    assert node.handed_over == []


async def test_an_added_engine_is_a_peer_of_the_first_although_requests_have_named_its_model(node):
    node.runner.scheduler.own_engines.note_model(is_named=True)
    node.runner.dispatch(on.EngineAdded(1, asdict(PROFILE), shares_market=True))
    node.runner.scheduler.own_engines.survey(node.runner.clock.now())
    assert node.runner.scheduler.node.peers_alive == 1 + node.runner.view.peers_alive() >= 1
    assert {engine.node.model for engine in node.runner.scheduler.engines} == {OWN_MODEL}


async def test_the_papers_rules_replace_a_policy_that_fails_during_a_handover(node):
    await node.run(600)
    with patch.object(node.policy_runner.baseline.policy, "act", side_effect=RuntimeError):
        await node.run(40)
    assert node.runner.view.uses_paper_rules() and not node.engine.follows_standby
    await node.run(20)
    assert node.engine.follows_standby


async def test_logs_replay_with_the_policy_across_a_handover_and_from_within_one(node):
    await node.run(600)
    first = [*node.lines]
    node.rotate_log()
    await node.run(100)
    node.reload()
    node.configure(0, TRAINED_START_S)
    await node.run(700)
    for written, engines in (first, [0]), (node.lines, []):
        lines = json.loads(json.dumps(written))
        assert [line[1] for line in lines[1:] if line[1][0] == "HandedOver"] == [["HandedOver", engines]]
        assert replay(iter(lines), "here").different is None
        result = replay(iter(lines), "here", str(node.policy))
        assert result.different is None and result.decisions >= 30
        with patch.object(Standby, "take_over", lambda _, levels, *__: levels):
            assert replay(iter(lines), "here", str(node.policy)).different


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({}, None),
        ({"policy": "pricing_rule"}, "it has no card"),
        ({"policy": "ppo_router:4-2-4"}, "levels that you have fixed"),
        (
            {"capacity.target_attainment": None, "capacity.reserve": None, "capacity.miss_cost": None, "capacity.miss_worth_s": 60},
            "no provider",
        ),
    ],
)
def test_a_policy_that_cannot_hand_over_says_so_at_the_start(changes, reason):
    deployment = load_deployment(node_settings(None, SETTINGS | {"policy": "ppo_router"} | changes), SEED)
    warnings = [warning for warning in deployment.warnings if "never hands over" in warning]
    assert [reason in warning for warning in warnings] == ([True] if reason else [])
    assert (deployment.standby is None) == bool(reason)


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="virtual nodes need Linux")
def test_whole_nodes_hand_over_for_short_chats_and_return_without_a_failed_request(tmp_path):
    words = [sys.executable, "-m", shifting_traffic.__name__, str(tmp_path)]
    done = subprocess.run(words, cwd=Path(__file__).parents[3], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    for before, during, after in zip(*json.loads(done.stdout.splitlines()[-1]).values(), strict=True):
        assert [bool(status["handover"]["engines"]) for status in (before, during, after)] == [False, True, False]
        assert after["handover"]["count"] == 1
        assert after["totals"]["failed"] == 0 < after["totals"]["attained"]
    logs = sorted(tmp_path.glob("node-0/data/event_log*.jsonl*"))
    results = [replay(read(log), str(log), shifting_traffic.POLICY) for log in logs]
    assert [result.different for result in results] == [None] * len(logs)
    assert any(result.scheduler.node.handed_over for result in results)
