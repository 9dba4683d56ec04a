"""What a node shows of itself: every request counted in one place, the market as it is believed, and nothing that was said."""

import json
from dataclasses import asdict

import pytest

from live_bridge.identity import Identity
from live_bridge.observability.outlook import TradeOutlook
from live_bridge.peers.directory import PeerRecord, sign, write
from live_bridge.scheduler import events as on
from live_bridge.scheduler.policy_runner import PolicyDecision
from live_bridge.tables import attainment_text
from tests.live_bridge.observability.helpers import Scene
from tests.live_bridge.schedulers import CREDIT, NEVER, PATIENT, PEERS, STAKE, news
from wwwserve.market import membership
from wwwserve.market.protocol import STANDSTILL_S

ANN = Identity(b"a" * 32)
SLO_S = 200.0


def test_a_node_that_has_just_begun_shows_zeros() -> None:
    totals = Scene().node_status.totals()
    assert set(totals.values()) == {0}


@pytest.mark.parametrize(
    ("outcome", "latency_s", "where"),
    [
        ("success", 1.0, "attained"),
        ("success", SLO_S, "attained"),
        ("success", SLO_S + 0.1, "missed"),
        ("failed", 1.0, "failed"),
        ("failed", SLO_S + 1, "failed"),
        ("interrupted", 1.0, "failed"),
        ("cancelled", 1.0, None),
        ("rejected", 1.0, None),
        ("cancelled", SLO_S + 1, "missed"),
        ("rejected", SLO_S + 1, "missed"),
    ],
)
def test_every_request_has_one_outcome(outcome: str, latency_s: float, where: str | None) -> None:
    node_status = Scene().node_status
    node_status.ended(outcome, latency_s, PATIENT, "")
    totals = node_status.totals()
    results = {name: totals[name] for name in ("attained", "missed", "failed")}
    assert results == {name: int(name == where) for name in results}


@pytest.mark.parametrize(("executor", "delegated"), [("", 0), ("me", 0), ("ann", 1)])
def test_a_request_is_delegated_when_a_peer_has_answered_it(executor: str, delegated: int) -> None:
    node_status = Scene().node_status
    node_status.ended("success", 1.0, PATIENT, executor)
    node_status.ended("failed", 1.0, PATIENT, executor)
    assert node_status.totals()["delegated"] == delegated


def test_requests_without_an_end_are_in_flight() -> None:
    scene = Scene(policy="constant:4-0-2")
    scene.runner.dispatch(on.PolicyDecided(*NEVER))
    scene.arrive("a", "b")
    totals = scene.node_status.totals()
    assert (totals["arrived"], totals["in_flight"]) == (2, 2)
    scene.runner.dispatch(on.RequestFinished("a", answered=True, latency_s=1.0))
    assert scene.node_status.totals()["in_flight"] == 1


def test_work_of_peers_is_not_counted_as_own_requests() -> None:
    scene = Scene()
    scene.runner.dispatch(on.OfferReceived("g", "ann", PATIENT, 10, 10, 100.0, is_vote=False))
    assert (scene.node_status.totals()["in_flight"], scene.node_status.state()["works"]) == (0, 1)
    scene.node_status.hosted("ann")
    assert scene.node_status.totals()["executed_for_others"] == 1
    assert [(flow["from"], flow["to"], flow["kind"]) for flow in scene.recent.flows()] == [("ann", "me", "user")]


@pytest.mark.parametrize(("job", "kind"), [("me.1.1", "user"), ("me.1.2", "user"), ("me.1.12", "user"), ("me.1.1:copy", "copy")])
def test_a_flow_is_a_copy_only_when_it_is_one(job: str, kind: str) -> None:
    scene = Scene()
    scene.node_status.sent("ann", job)
    [flow] = scene.recent.flows()
    assert (flow["from"], flow["to"], flow["kind"]) == ("me", "ann", kind)


def test_decisions_are_counted_by_their_levels_and_shown_with_their_reasons() -> None:
    scene = Scene()
    for verdict in (
        PolicyDecision((3, 4, 2), None),
        PolicyDecision((3, 4, 2), None),
        PolicyDecision(None, "timeout"),
        PolicyDecision(None, None),
    ):
        scene.node_status.decided(verdict)
    assert scene.node_status.state()["actions"] == {"3-4-2": 2, "paper": 2}
    shown = scene.node_status.snapshot()["decisions"]
    assert [one["controller"] for one in shown] == ["policy", "policy", "paper", "paper"]
    assert [one["failure"] for one in shown] == [None, None, "timeout", None]
    assert all(one["why"] for one in shown)


def test_showing_a_decision_changes_nothing_that_a_replay_would_miss():
    scene = Scene()
    scene.runner.dispatch(on.EngineAdded(1, asdict(scene.runner.scheduler.config.profile)))
    (node := scene.runner.scheduler.engines[1].node).places = 0.5
    scene.node_status.decided(PolicyDecision((3, 4, 2), None))
    assert node.places == 0.5


def test_an_offer_is_counted_as_received_by_its_answer() -> None:
    scene = Scene()
    for accepted in (True, True, False):
        scene.node_status.offered(accepted)
    page = scene.metrics.render(scene.node_status.levels()).decode()
    assert 'wwwserve_offers_total{direction="received",result="accepted"} 2.0' in page
    assert 'wwwserve_offers_total{direction="received",result="declined"} 1.0' in page


def test_balances_are_shown_in_credits() -> None:
    scene = Scene()
    scene.runner.dispatch(on.BalancesUpdated([["me", 1_500_000, 2_000_000, 250_000, 125_000]]))
    assert scene.node_status.state()["balances"] == {"credit": 1.5, "stake": 2.0, "unbonding": 0.25, "escrow": 0.125}


def test_the_state_is_plain_json_with_all_that_reports_need() -> None:
    scene = Scene(policy="paper")
    scene.time.now_s = 12.5
    state = json.loads(json.dumps(scene.node_status.state()))
    assert (state["id"], state["name"], state["policy"], state["now_s"]) == ("me", "berlin", "paper", 12.5)
    assert sorted(state["alive"]) == sorted(PEERS)
    assert state["stakes"] == dict.fromkeys(("me", *PEERS), STAKE / 1e6)
    assert set(state["counters"]) >= {"offers_made", "offers_accepted", "offers_received", "offers_declined"}
    assert (state["works"], state["duels"]) == (0, 0)


@pytest.mark.parametrize("has_vouchers", [False, True])
def test_an_outage_is_said_to_stop_purchases_only_without_vouchers(has_vouchers):
    status = Scene().node_status
    status.show_outlook(lambda: TradeOutlook(has_vouchers=has_vouchers, buying_left_s=float("inf")))
    status.ledger_copy_age_s = lambda: 7.0
    status.is_ledger_away = True
    state = status.state()
    assert state["ledger"].items() >= {"is_away": True, "copy_age_s": 7.0, "buying_left_s": None}.items()
    assert ("buys nothing" in state["faults"]["ledger"]) != has_vouchers


def test_metrics_show_the_state_of_the_scheduler() -> None:
    scene = Scene()
    scene.runner.dispatch(on.PeerUnresponsive("ann"))
    levels = scene.node_status.levels()
    assert levels.peers == {"alive": 2, "suspect": 1, "gone": 0}
    assert (levels.credit_micro, levels.stake_micro, levels.in_flight, levels.queued) == (CREDIT, STAKE, 0, 0)


def test_the_page_shows_every_node_as_it_is_believed() -> None:
    scene = Scene()
    content = [3.0, 0.5, 4.0, 100.0, 0.05, 2, 1, (0, 0, 1), (0.0, 0.0, 1.0)]
    row = PeerRecord(ANN.public, "http://127.0.0.1:9001", "annie", {"m": 0}, 7, *content, leaving=False)
    scene.directory.merge(json.dumps([[ANN.id, 7, 0.0, write(row), sign(ANN, "test", write(row))]]).encode(), 0.0)
    scene.runner.dispatch(on.PeersUpdated([[ANN.id, 7, 0.0, *content], news("cas", 6, hosts=(0, 0, 0))]))
    scene.time.now_s = 4.0
    nodes = {node["id"]: node for node in scene.node_status.snapshot()["nodes"]}
    assert set(nodes) == {"me", *PEERS, ANN.id}
    mine, annie, ben = nodes["me"], nodes[ANN.id], nodes["ben"]
    assert (annie["accepts"], nodes["cas"]["accepts"]) == (1.0, 0.0)
    assert (mine["me"], mine["name"], mine["status"], mine["age_s"], mine["running"], mine["waiting"]) == (
        True,
        "berlin",
        "alive",
        0.0,
        0,
        0,
    )
    assert (annie["name"], annie["address"], annie["me"], annie["running"]) == ("annie", "http://127.0.0.1:9001", False, None)
    assert (annie["wait_s"], annie["usage"], annie["duels_won"], annie["duels_lost"]) == (3.0, 0.5, 2, 1)
    assert annie["age_s"] == pytest.approx(4.0)
    assert (ben["name"], ben["address"], ben["credit"], ben["stake"]) == ("ben", "", CREDIT / 1e6, STAKE / 1e6)


@pytest.mark.parametrize(
    ("status", "shown"), [(membership.ALIVE, "alive"), (membership.SUSPECT, "suspect"), (membership.DEAD, "gone")]
)
def test_each_peer_status_has_a_name(status: int, shown: str) -> None:
    scene = Scene()
    peers = scene.runner.scheduler.peers
    scene.runner.scheduler.world.row[peers.index_of("ann")].status = status
    [ann] = [node for node in scene.node_status.snapshot()["nodes"] if node["id"] == "ann"]
    assert ann["status"] == shown


def test_the_page_says_who_decides_and_whether_the_node_leaves() -> None:
    scene = Scene()
    scene.time.now_s = 3.0
    me = scene.node_status.snapshot()["me"]
    assert (me["controller"], me["draining"], me["uptime_s"], me["time_scale"], me["policy"]) == (
        "policy",
        False,
        3.0,
        1.0,
        "constant:4-4-2",
    )
    scene.runner.dispatch(on.FallbackActive())
    scene.node_status.draining = True
    me = scene.node_status.snapshot()["me"]
    assert (me["controller"], me["draining"]) == ("paper", True)


def test_attainment_is_of_requests_that_were_due() -> None:
    scene = Scene()
    assert scene.node_status.snapshot()["attainment"] is None
    for outcome, latency_s in (("success", 1.0), ("success", 1.0), ("success", SLO_S + 1), ("failed", 1.0), ("cancelled", 1.0)):
        scene.node_status.ended(outcome, latency_s, PATIENT, "")
    assert scene.node_status.snapshot()["attainment"] == 0.5
    assert scene.node_status.snapshot()["totals"]["attained"] == 2


def test_the_page_is_plain_json() -> None:
    scene = Scene()
    scene.arrive("a")
    scene.node_status.decided(PolicyDecision((3, 4, 2), None))
    assert json.loads(json.dumps(scene.node_status.snapshot(), allow_nan=False))["totals"]["arrived"] == 1


async def test_a_provider_shows_its_reward_and_which_peers_have_released_their_gpu() -> None:
    scene = Scene()
    await scene.node_status.sample()
    assert scene.node_status.state()["reward"] is None
    scene.node_status.show_engines(lambda: {"miss_cost": 0.005, "cost": {"spent": 0.01}})
    for outcome in ("success", "success", "success", "failed"):
        scene.node_status.ended(outcome, 1.0, PATIENT, "")
    scene.node_status.show_trade(lambda: {"earned": 1.0, "spent": 0.25, "late_fees": -0.25})
    scene.runner.dispatch(on.BalancesUpdated([["me", CREDIT + 500_000_000, STAKE, 0, 0]]))  # a gift
    scene.runner.dispatch(on.PeersUpdated([[*news("cas", 6), 1, 2e-5, (1.0, 1.0, 1.0)]]))
    snapshot = scene.node_status.snapshot()
    assert snapshot["me"]["reward"] == pytest.approx(3 - 1 + 0.5 - 400 * 0.01)
    assert [node["id"] for node in snapshot["nodes"] if node["released"]] == ["cas"]


def test_a_peer_without_a_serving_engine_is_off_and_empty() -> None:
    scene = Scene()
    row = scene.runner.scheduler.world.row[scene.runner.scheduler.peers.index_of("ann")]
    row.pace_s = STANDSTILL_S
    row.usage = 1.0
    nodes = {node["id"]: node for node in scene.node_status.snapshot()["nodes"]}
    assert nodes["ann"].items() >= {"released": True, "usage": 0.0, "wait_s": None}.items()
    assert not nodes["ben"]["released"]


@pytest.mark.parametrize(("share", "text"), [(0.9996, "99.9%"), (0.9899, "98.9%"), (0.57, "57.0%"), (1.0, "100.0%")])
def test_tables_round_attainment_down(share: float, text: str) -> None:
    assert attainment_text(share) == text
