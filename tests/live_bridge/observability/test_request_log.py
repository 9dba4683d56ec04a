"""A record gives the true reason for where a request went, and costs the scheduler's state nothing."""

import json
import random
from dataclasses import asdict, replace
from unittest.mock import Mock
from urllib.parse import quote

import pytest

from live_bridge.config import load_terms
from live_bridge.engine.limits import limits_for
from live_bridge.execution.assignment import Local, Peer
from live_bridge.execution.outcome import RequestOutcome
from live_bridge.execution.record import MAX_ID_BYTES, MAX_STEPS
from live_bridge.http.types import Request, header_of
from live_bridge.node.deployment.loading import load_deployment
from live_bridge.node.deployment.setup import node_settings
from live_bridge.observability.metrics import NodeMetrics
from live_bridge.observability.quote_status import quote_status
from live_bridge.observability.request_log import MAX_RECORDS, MAX_REPORTS, RequestLog
from live_bridge.scheduler import events as on
from live_bridge.scheduler.replay import dump
from live_bridge.tools.doctor import Doctor
from tests.live_bridge.api.helpers import job_of
from tests.live_bridge.real_nodes import JSON, Engine, running_nodes, steady, stream
from tests.live_bridge.schedulers import ALWAYS, NEVER, PATIENT, PEERS, PROFILE, SLOW, TERMS, news, runner_of, scheduler
from wwwserve.agents.policies.policy import load
from wwwserve.agents.policies.registry import folder_of, read_card
from wwwserve.market.quotes import CANNOT_QUOTE

OPEN = replace(load_terms("open"), duel_rate=0.0)


class Node:
    def __init__(self, *events, terms=OPEN, **options):
        self.metrics = NodeMetrics()
        self.runner = runner_of(scheduler(terms=terms, **options), Mock(now=lambda: 1.0))
        self.bare = scheduler(terms=terms, **options)
        self.log = RequestLog(self.runner, self.metrics, str)
        for event in events:
            self.tell(event)

    def tell(self, event):
        self.commands = self.runner.dispatch(event)
        assert self.commands == self.bare.handle(event, 1.0)
        for job in self.runner.jobs.values():
            if isinstance(assignment := job._pending, Local | Peer):
                job.begin_attempt(getattr(assignment, "id", job.engine))
            job._pending = None

    def arrive(self, peers=(), **fields):
        job = self.job = job_of()
        for name, value in (fields | {"id": self.runner.next_id()}).items():
            setattr(job, name, value)
        self.runner.jobs[job.id] = job
        self.log.begin(job, Request("POST", job.path, "", [], b""), "m", "ann")
        self.tell(on.RequestArrived(job.id, PATIENT, 100, 50, [*peers], asks_quotes=True))
        return self

    def quotes(self, costs, asks=()):
        self.tell(on.QuotesReceived(self.job.id, [costs.get(peer) for peer in self.commands[-1].peers], asks))
        return self

    def answer(self, *answers):
        for answer in answers:
            self.tell(on.OfferAnswered(self.job.id, self.commands[-1].peer, answer))
        return self

    def end(self, latency_s):
        self.log.close(RequestOutcome(Mock(), Mock(), "success", "ann", "m", PATIENT, self.job, latency_s))

    def says(self, *keys):
        (report,) = self.log.find(self.job.id.encode())
        return tuple(report[key] for key in keys)


def quote_of(policy):
    return on.QuoteFunctionLoaded(list(load(policy).quote.weights), "", False)


@pytest.mark.parametrize(
    ("events", "options", "reason"),
    [
        ([], {"peers": ()}, "no_peer"),
        ([on.PeerLeaving(peer) for peer in PEERS], {"policy": ALWAYS}, "no_peer"),
        ([], {}, "no_need_to_ask"),
        ([], {"policy": NEVER}, "never_forwards"),
        ([on.BalancesUpdated([["me", 0, 0, 0, 0]])], {"policy": ALWAYS}, "no_credit"),
        ([on.PeersUpdated([news(peer, 9, hosts=(1, 0, 0)) for peer in PEERS])], {"policy": ALWAYS}, "no_seller"),
        ([on.PeerLeaving("me")], {"policy": ALWAYS}, "leaving"),
        ([], {"terms": TERMS}, "below_threshold"),
        ([], {"policy": None}, "paper_keeps"),
    ],
)
def test_a_request_that_stays_unasked_names_the_rule(events, options, reason):
    assert Node(*events, **options).arrive().says("reason", "executor", "quote", "candidates") == (reason, "me", None, [])


@pytest.mark.parametrize(
    ("job", "costs", "answers", "expected"),
    [
        ({}, {"ann": 9.0}, [], ("cheaper_here", "me", "formula")),
        ({}, {}, [], ("no_quote", "me", "fixed rule")),
        ({"is_pinned": True}, {}, [], ("pinned", "me", "fixed rule")),
        ({"replies": {"ann": "above_max_price"}}, {}, [], ("above_max_price", "me", "limit")),
        ({"replies": {"ann": "over_budget"}}, {"ann": 0.0}, ["refused"], ("over_budget", "me", "limit")),
        ({}, {"ann": 0.0, "ben": 9.0}, ["timeout"], ("offers_failed", "me", "fixed rule")),
        ({}, {"ann": 0.0}, [], ("undecided", None, None)),
        ({}, {"ann": 0.0, "ben": 1e-6}, ["accepted"], ("lowest_quote", "ann", "formula")),
        ({}, {"ann": 0.0, "ben": 1e-6}, ["declined", "accepted"], ("next_quote", "ben", "formula")),
        ({}, {"ann": CANNOT_QUOTE}, ["accepted"], ("above_threshold", "ann", "forward level")),
        ({"peers": PEERS}, {"ann": 9.0, "ben": 8.0}, ["accepted"], ("lowest_quote", "ben", "peers' quotes")),
    ],
)
def test_after_quotes_it_names_what_decided(job, costs, answers, expected):
    assert Node(policy=ALWAYS).arrive(**job).quotes(costs).answer(*answers).says("reason", "executor", "decided_by") == expected


@pytest.mark.parametrize(("cost", "reason"), [(0.0, "above_max_price"), (9.0, "cheaper_here")])
def test_a_limit_has_decided_only_if_the_refused_peer_would_have_won(cost, reason):
    node = Node(policy=ALWAYS).arrive(replies={"ann": "above_max_price"})
    node.runner.recorder.peer_answered(node.job.id, "ann", "quoted", cost, "no number", 1.0)
    assert node.quotes({"ben": 9.0}).says("reason") == (reason,)


@pytest.mark.parametrize(
    ("asks", "executor", "decided"), [({"ann": 1.0, "ben": 0.0}, "ben", True), ({"ann": 0.0, "ben": 1.0}, "ann", False)]
)
def test_a_record_says_whether_a_price_decided_and_how_much_was_overcharged(asks, executor, decided):
    node = Node(limits_for(node_settings(None, {"market": "open"})), policy=ALWAYS).arrive()
    node.quotes({"ann": 0.0, "ben": 1e-6}, [asks.get(peer, 0.0) for peer in node.commands[-1].peers]).answer("accepted")
    assert node.says("executor", "price_decided") == (executor, decided)
    assert ("without prices, ann would" in node.says("explanation")[0]) == decided
    assert [one["node"] for one in node.says("candidates")[0] if one["overcharge"]] == [max(asks, key=asks.get)]


def test_the_terms_of_every_total_are_reported():
    node = Node(policy=ALWAYS).arrive().quotes({"ann": 0.1, "ben": 0.2}, [0.02] * len(PEERS))
    quoted = [one for one in node.says("candidates")[0] if one["total"] is not None]
    assert len(quoted) == 3 and (quoted[0]["node"], quoted[0]["price"], quoted[0]["penalty"]) == ("me", 0.0, 0.0)
    for one in quoted:
        terms = one["quote"], one["weighted_price"], one["weighted_congestion"] or 0.0, one["penalty"]
        assert sum(terms) == pytest.approx(one["total"]) and one["penalty"] >= 0.0


@pytest.mark.parametrize(("excess_s", "is_late"), [(0.0, False), (0.1, True)])
def test_a_request_is_late_beyond_its_objective(excess_s, is_late):
    node = Node().arrive()
    node.end(node.says("slo_s")[0] + excess_s)
    assert node.says("outcome", "is_late") == ("success", is_late)


def test_only_its_user_finds_a_request_in_flight():
    node = Node().arrive()
    assert [len(node.log.find(node.job.id.encode(), name)) for name in ("ann", "bob", None)] == [1, 0, 1]


async def test_doctor_names_the_peers_that_force_the_formula():
    view = Node(quote_of("ppo_router"), on.PeerQuoteKnown("ben", False)).runner.view
    settings = node_settings(None, {"policy": "ppo_router"})
    status = load_deployment(settings, 0).report() | {"actions": {}, "quote": quote_status(view, str, {})}
    assert "bids: ben;" in await Doctor.policy(Mock(_status=status, _settings=settings))


def test_the_lowest_total_is_the_executor_and_the_state_is_that_of_a_bare_scheduler():
    node, rng, executors = Node(quote_of("ppo_router"), on.EngineAdded(1, asdict(PROFILE)), policy=ALWAYS), random.Random(0), set()
    node.tell(on.PolicyDecided(*ALWAYS, [ALWAYS]))
    for _ in range(60):
        node.arrive().quotes({peer: rng.uniform(0, 0.02) for peer in PEERS}, [rng.uniform(0, 0.02) for _ in PEERS])
        if isinstance(node.commands[-1], on.SendOffer):
            node.answer("accepted")
        executor, candidates = node.says("executor", "candidates")
        assert min(candidates, key=lambda one: one["total"])["node"] == executor
        executors.add(executor)
    assert executors == {"me", *PEERS}
    assert dump(node.runner.scheduler) == dump(node.bare)


@pytest.mark.parametrize(
    ("policy", "is_learned", "kind", "forcing"),
    [("ppo_router", True, "by_tier", []), ("ppo_router", False, "formula", ["ben"]), ("ppo_general", False, "shared", [])],
)
def test_record_count_and_status_name_the_quote_and_who_forces_the_formula(policy, is_learned, kind, forcing):
    node = Node(quote_of(policy), on.PeerQuoteKnown("ben", is_learned), policy=ALWAYS).arrive().quotes({"ann": 9.0})
    assert node.says("quote") == (kind,)
    assert ("missing at ben" in node.says("explanation")[0]) == bool(forcing)
    assert quote_status(node.runner.view, str, {})["formula_peers"] == forcing
    node.end(1.0)
    assert {name: count for name, count in node.metrics.requests_by_quote().items() if count} == {kind: 1}


@pytest.mark.parametrize(("demand", "missing"), [((0, 0, 0), []), ((5, 0, 90), []), ((1e-6, 0, 90), ["priority"])])
def test_status_names_a_tier_of_the_training_that_the_market_lacks(demand, missing):
    node = Node(quote_of("ppo_router"), on.PeersUpdated([[*news("ann", 9)[:-1], demand]]))
    assert quote_status(node.runner.view, str, {})["missing_tiers"] == missing
    assert not quote_status(node.runner.view, str, read_card(folder_of("ppo_node")))["missing_tiers"]


def test_a_router_ranks_its_engines_by_the_formula_and_names_a_failover():
    node = Node(quote_of("ppo_router"), on.EngineAdded(1, asdict(SLOW)), peers=()).arrive()
    assert node.says("reason", "decided_by", "engine") == ("lowest_engine", "formula", "0")
    assert len(node.says("engines")[0]) == 2
    node.tell(on.EngineRefused(node.job.id, [1], skips_queue=True))
    assert node.says("reason", "engine") == ("failover", "1")


def test_a_rejection_and_the_make_or_buy_limit_name_their_settings():
    node = Node(peers=(), profile=SLOW, max_waiting=0)
    while not isinstance(node.arrive().commands[-1], on.Reject):
        assert node.says("limit") == (None,)
    assert node.says("limit", "executor") == ("limits.max_waiting", None)
    node = Node(policy=ALWAYS)
    node.bare.node.overpays = node.runner.scheduler.node.overpays = 1
    assert node.arrive().quotes({"ann": 0.01}).says("limit") == ("capacity.make_or_buy",)


def test_a_forecast_does_not_follow_later_measurements():
    node = Node(peers=(), profile=SLOW).arrive()
    node.tell(on.EngineMeasured({"weight_read_s": 2.0}))
    assert node.says("forecast_latency_s") == pytest.approx([50], rel=0.05)
    assert node.arrive().says("forecast_latency_s") == pytest.approx([100], rel=0.05)


def test_records_decisions_and_ids_are_bounded():
    node = Node(terms=TERMS, policy=ALWAYS).arrive()
    for _ in range(2 * MAX_STEPS):
        node.answer("accepted").tell(on.ExecutorFailed(node.job.id))
    assert [one["reason"] for one in node.says("earlier")[0]] == ["above_threshold"] * (MAX_STEPS - 1)
    for client_id in b"first", *[b"x" * 9000] * MAX_RECORDS:
        request = Request("POST", "/tokenize", "", [(b"x-request-id", client_id)], b"")
        node.log.close(RequestOutcome(request, Mock(request_id=""), "success", "", "m", PATIENT, unscheduled="unscheduled"))
    assert not node.log.find(b"first")
    assert [len(one["client_id"]) for one in node.log.find(b"x" * 9000)] == [MAX_ID_BYTES] * MAX_REPORTS


async def test_nodes_explain_requests_by_any_id_without_their_text(tmp_path):
    async def failing(request, response):
        response.send(500, JSON, b'{"error": {"message": "a secret"}}')

    async def explain(at, own_id="", **request):
        headers = (await nodes.ask(at, prompt="a secret", headers=[(b"x-request-id", own_id.encode())] * bool(own_id), **request))[
            2
        ]
        path = f"/requests?id={quote(header_of(headers, b'x-request-id'))}"

        async def has_ended():
            return (await nodes.get(path, at))["requests"][0]["outcome"] != "in_flight"

        await nodes.until(has_ended)
        reports = (await nodes.get(path, at))["requests"]
        assert "secret" not in json.dumps(reports)
        return reports

    policies, odd = ["constant:4-4-4", "constant:4-0-4"], "<b>ü &+/"
    async with (
        Engine() as mine,
        Engine(stream(5)) as theirs,
        running_nodes(tmp_path, [mine, theirs], policy=policies, **steady(quote_peers=3)) as nodes,
    ):
        [sent] = await explain(0, stream=True)
        assert (sent["reason"], sent["output_tokens"], sent["outcome"]) == ("lowest_quote", 5, "success")
        assert sent["forecast_latency_s"] == sent["candidates"][1]["forecast_latency_s"] > 0
        assert await nodes.metric('wwwserve_requests_by_quote_total{quote="formula"}') == 1
        await explain(1, odd, stream=True)
        await explain(1, odd, path="/tokenize")
        repeated = await explain(1, odd, model="a secret", stream=True)
        assert [one["client_id"] for one in repeated] == [odd] * 3
        assert [one["reason"] for one in repeated[1:]] == ["unscheduled", "never_forwards"]
        theirs.script = failing
        [retried] = await explain(0)
        assert retried["failures"][0]["executor"] == sent["executor"] != retried["executor"]
        assert retried["earlier"][0]["reason"] == "lowest_quote"
        assert (await nodes.get("/requests?id=none"))["error"]["code"] == "request_not_found"
