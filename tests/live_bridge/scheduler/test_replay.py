"""The event log of a node replays to the same commands, decisions and balances; one changed digit is found."""

import asyncio
import json
import os
import signal
import subprocess
import sys
from collections import deque
from collections.abc import Iterator
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import orjson
import pytest
import yaml

from live_bridge.cli import main
from live_bridge.errors import UserError
from live_bridge.ledger.audit import Auditor
from live_bridge.ledger.chain import from_json
from live_bridge.scheduler import events as on
from live_bridge.scheduler.event_log import read
from live_bridge.scheduler.events import to_json
from live_bridge.scheduler.log_format import FORMAT, RULES_REVISION, as_todays_event, read_lines
from live_bridge.scheduler.policy_runner import PolicyRunner, ask, load_policy
from live_bridge.scheduler.replay import STATE, dump, header, load, replay
from live_bridge.scheduler.state_machine import Scheduler
from tests.live_bridge import policies
from tests.live_bridge.real_nodes import Engine, RunningNodes, running_nodes, whole
from tests.live_bridge.schedulers import ALWAYS, PATIENT, PEERS, TERMS, config, introduce, news, runner_of, scheduler
from wwwserve.agents.policies.registry import PolicyError

pytestmark = pytest.mark.xdist_group("replay")  # most share a market that takes 8 s to run
SMALL_FILES = "tests.live_bridge.small_files"
ROOT = Path(__file__).parents[3]


def command(*words: str) -> tuple[int, str, str]:
    """Run `live_bridge replay` as a user does."""
    done = subprocess.run(
        [sys.executable, "-m", "live_bridge", "replay", *words], cwd=ROOT, capture_output=True, text=True, check=False
    )
    return done.returncode, done.stdout.strip(), done.stderr.strip()


async def busy_market(folder: Path) -> tuple[list[str], dict[str, dict[str, float]]]:
    """Some seconds of a market under load, with duels, a reload, a change of load, and its end; returns ids and balances."""
    async with AsyncExitStack() as held:
        a, b, c = [await held.enter_async_context(Engine(whole(4 + k))) for k in range(3)]
        policy = str(policies.folder_of(folder / "policy", policies.attentive()))
        nodes = await held.enter_async_context(
            running_nodes(folder, [a, b, c], {"duel_rate": 0.5}, policy=policy, program=SMALL_FILES)
        )

        def usage(share: float) -> Any:
            return lambda: f"vllm:num_requests_running 1\nvllm:num_requests_waiting 0\nvllm:kv_cache_usage_perc {share}\n"

        for turn, share in enumerate((0.1, 0.5, 0.9, 0.2)):
            a.metrics = usage(share)
            answers = await asyncio.gather(*(nodes.ask(k % 3, prompt=f"question {turn} {k}") for k in range(24)))
            assert {code for code, _, _ in answers} == {200}
            if turn == 1:
                os.kill(nodes.cluster.pids()["n0"], signal.SIGHUP)
            decided = await nodes.metric('wwwserve_policy_decisions_total{controller="policy"}')
            await nodes.until(lambda decided=decided: decided_again(nodes, decided + 2))

        async def calm() -> bool:
            states = [await nodes.get("/status", k) for k in range(3)]
            has_read_all_payments = sum(sum(s["balances"].values()) for s in states) == pytest.approx(3 * 102)
            return has_read_all_payments and all(not (s["works"] or s["duels"] or s["balances"]["escrow"]) for s in states)

        await nodes.until(calm)
        states = [await nodes.get("/status", k) for k in range(3)]
        entries = accounts = None
        while entries is None or len(entries) != len(await ledger_of(nodes)):  # a stake may have been ordered in between
            entries, accounts = await ledger_of(nodes), (await nodes.get("/ledger/v1/accounts"))["accounts"]
        (folder / "ledger.json").write_bytes(orjson.dumps(entries))
        (folder / "accounts.json").write_bytes(orjson.dumps(accounts))
        return [state["id"] for state in states], {state["id"]: state["balances"] for state in states}


async def decided_again(nodes: RunningNodes, least: float) -> bool:
    return await nodes.metric('wwwserve_policy_decisions_total{controller="policy"}') >= least


async def ledger_of(nodes: RunningNodes) -> list[Any]:
    found: list[Any] = []
    while page := (await nodes.get(f"/ledger/v1/entries?from={len(found)}"))["entries"]:
        found += page
    return found


@pytest.fixture(scope="module")
def market(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, list[str], dict[str, dict[str, float]]]:
    folder = tmp_path_factory.mktemp("market")
    return folder, *asyncio.run(busy_market(folder))


Market = tuple[Path, list[str], dict[str, dict[str, float]]]


@pytest.mark.parametrize("k", range(2))
@pytest.mark.promise("V1")
@pytest.mark.e2e
def test_a_live_event_log_replays_to_the_same_commands_and_decisions(market: Market, k: int) -> None:
    path = market[0] / f"n{k}" / "data" / "event_log.jsonl"
    lines = list(read(path))
    events = [event for _, event, _ in lines[1:]]
    common = {"RequestArrived", "RequestFinished", "Tick", "EngineLoad", "GossipRound", "PeersUpdated", "BalancesUpdated"}
    assert common <= {name for name, *_ in events}
    if k == 0:
        assert {event[1] for event in events if event[0] == "PolicyQueried"} == {0, 1}, "the policy was loaded twice"
    code, content, errors = command(str(path), "--policy", str(market[0] / "policy"))
    assert (code, errors) == (0, "")
    decisions = sum(name == "PolicyDecided" for name, *_ in events)
    assert decisions >= 5
    assert content == f"{path}: {len(lines) - 1} events, the same commands, {decisions} policy queries repeated"


@pytest.mark.promise("V1")
@pytest.mark.e2e
def test_each_file_of_a_live_event_log_replays_by_itself_to_the_same_commands_and_decisions(market: Market) -> None:
    files = sorted((market[0] / "n2" / "data").glob("event_log*.jsonl*"))
    assert len(files) > 4
    under_way = 0
    for path in files:
        head, *lines = read(path)
        under_way += bool(load(head["state"], STATE)[0].slots)
        result = replay(read(path), str(path), str(market[0] / "policy"))
        assert (result.events, result.different) == (len(lines), None)
        assert result.decisions == sum(event[0] == "PolicyDecided" for _, event, _ in lines)
    assert under_way > 0, "no file began while there were requests"


@pytest.mark.e2e
def test_a_replay_without_a_policy_takes_decisions_as_they_were(market: Market) -> None:
    path = market[0] / "n1" / "data" / "event_log.jsonl"
    code, content, _ = command(str(path))
    assert code == 0 and content.endswith("the same commands")


@pytest.mark.promise("V1")
@pytest.mark.e2e
def test_a_replay_ends_with_the_balances_of_the_ledger(market: Market) -> None:
    folder, ids, balances = market
    for k, me in enumerate(ids):
        path = folder / f"n{k}" / "data" / "event_log.jsonl"
        result = replay(read(path), str(path))
        held = result.scheduler.peers.balances(me)
        assert held[3] == balances[me]["escrow"] == 0
        assert sum(held) / 1e6 == pytest.approx(sum(balances[me].values()))
        assert (result.scheduler.slots, result.scheduler.duels_open()) == ({}, 0)


@pytest.mark.e2e
def test_the_ledgers_journal_replays_to_the_balances_that_nodes_were_told(market: Market) -> None:
    folder, ids, _ = market
    first, *entries = [from_json(each) for each in orjson.loads((folder / "ledger.json").read_bytes())]
    auditor = Auditor(first)
    for entry in entries:
        auditor.take(entry)
    proved = {row.account: row for row in auditor.state().rows}
    told = orjson.loads((folder / "accounts.json").read_bytes())
    assert set(proved) == set(ids) == set(told)
    for owner, (credit, stake, unbonding, escrow) in told.items():
        row = proved[owner]
        assert (row.stake_micro, row.escrow_micro) == (stake, escrow)
        assert row.credit_micro + row.unbonding_micro == credit + unbonding  # some has come free since
    auditor.verdict()


@pytest.mark.e2e
def test_the_ledgers_file_passes_its_audit(market: Market) -> None:
    where = market[0] / "n0" / "data" / "ledger.sqlite"
    words = [sys.executable, "-m", "live_bridge", "ledger", "audit", str(where)]
    done = subprocess.run(words, cwd=ROOT, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.e2e
def test_another_policy_decides_otherwise_and_is_found_out(market: Market, tmp_path: Path) -> None:
    path = market[0] / "n0" / "data" / "event_log.jsonl"
    other = policies.folder_of(tmp_path / "other", policies.well((0, 0, 0)))
    code, content, _ = command(str(path), "--policy", str(other))
    assert code == 1 and "differs after" in content and "the policy chose [" in content


# -- logs of a few events

Timed = list[tuple[float, on.Event]]
LEAD: Timed = [(0.0, event) for event in introduce(PEERS)]
EVENTS: Timed = [
    *LEAD,
    (0.5, on.PolicyQueried(0)),
    (0.5, on.PolicyDecided(*ALWAYS)),
    (1.0, on.RequestArrived("r", PATIENT, 100, 50)),
]


class Log:
    """The event log of a provider, and the header that a file would have which begins at some event."""

    def __init__(self, events: Timed = (), policy: str = "paper", **changes: Any) -> None:
        self.scheduler = Scheduler(config(**changes))
        self.policy = policy
        self.asked: tuple[int, object] = 0, None
        self.heads: dict[int, Any] = {}
        self.lines: list[Any] = []
        for now, event in events:
            self.happen(now, event)

    def happen(self, now: float, event: on.Event) -> list[on.Command]:
        if len(self.lines) % 89 == 0:
            self.heads[len(self.lines)] = json.loads(json.dumps(header(self.scheduler, self.policy, 5.0, 7, self.asked)))
        commands = self.scheduler.handle(event, now)
        self.lines.append([now, to_json(event), [to_json(command) for command in commands]])
        return commands

    def read(self, begin: int = 0) -> Iterator[Any]:
        return iter([self.heads[begin], *self.lines[begin:]])


@pytest.mark.promise("R12")
def test_an_event_at_which_the_scheduler_fails_is_logged_and_the_replay_fails_there_too() -> None:
    log = Log(EVENTS)
    runner = runner_of(log.scheduler, write=log.lines.append)
    with pytest.raises(ValueError, match="unpack"):
        runner.dispatch(on.PeersUpdated([["ann"]]))
    runner.dispatch(on.RequestArrived("s", PATIENT, 100, 50))
    result = replay(log.read(), "here")
    assert (result.events, result.different) == (len(EVENTS) + 2, None)


@pytest.mark.promise("R12")
def test_a_command_that_fails_keeps_no_other_from_being_carried_out() -> None:
    errors: list[Exception] = []
    runner = runner_of(scheduler(policy=(3, 2, 4), peers=("ann",)), failed=errors.append)
    lost = []
    runner.register(on.MoveStake, lambda _: 1 / 0)
    runner.register(on.PeerLost, lost.append)
    runner.scheduler.handle = lambda *_: [on.MoveStake(1), on.PeerLost("ann")]
    runner.dispatch(on.Tick(1.0, {}))
    assert [type(error) for error in errors] == [ZeroDivisionError]
    assert lost == [on.PeerLost("ann")]


@pytest.mark.parametrize("revision", [RULES_REVISION + 1, RULES_REVISION - 1, None])
def test_a_log_of_other_rules_is_read_and_not_replayed(revision, tmp_path, capsys) -> None:
    log, file = Log(EVENTS), tmp_path / "event_log.jsonl"
    log.heads[0] |= {"rules_revision": revision, "versions": {"wwwserve": "7.1.0"}, "state": []}
    with pytest.raises(UserError, match=r"here: wwwserve 7\.1\.0 wrote it under other rules"):
        replay(log.read(), "here")
    file.write_bytes(b"".join(orjson.dumps(line) + b"\n" for line in log.read()))
    assert main(["replay", str(file)]) == 0
    assert f"{len(EVENTS)} events read, and not replayed: wwwserve 7.1.0" in capsys.readouterr().out


def test_events_are_read_by_the_names_in_their_header() -> None:
    head = {"format": FORMAT, "fields": {"EngineLoad": ["kv_usage", "gone", "waiting", "running"]}}
    [line] = read_lines(head, iter([[1.0, ["EngineLoad", 0.5, "x", 2, 3], []]]), "here")
    assert line.values["gone"] == "x"
    assert as_todays_event(line.name, line.values) == on.EngineLoad(running=3, waiting=2, kv_usage=0.5)


def test_the_view_returns_copies_and_leaves_the_state_unchanged() -> None:
    runner = runner_of(Log(EVENTS).scheduler)
    runner.dispatch(on.BalancesUpdated([[runner.me, 1, 20, 300, 4000]]))
    before = dump(runner.scheduler)
    balance = runner.view.balance()
    assert (balance.free_micro, balance.stake_micro, balance.total_micro) == (1, 20, 4321)
    runner.view.gossip_row().hosts[0] += 1
    runner.view.observation(5.0)
    assert dump(runner.scheduler) == before


def test_a_command_that_does_not_follow_is_named_by_its_line() -> None:
    log = Log(EVENTS)
    log.lines[4][2][0][2] = "dee"
    result = replay(log.read(), "here")
    assert result.events == 4
    assert result.different is not None and result.different.startswith("line 6: RequestArrived led to [['SendOffer', 'r', 'dee'")


def test_a_decision_is_compared_with_what_the_policy_says_to_what_it_was_asked() -> None:
    later: Timed = [
        (3.0, on.PolicyQueried(0)),
        (3.1, on.FallbackActive()),  # the policy stalls, and answers after all
        (3.2, on.RequestArrived("s", PATIENT, 10, 10)),
        (4.1, on.PolicyDecided(*ALWAYS)),
        (9.9, on.PolicyDecided(1, 4, 2)),
    ]
    result = replay(Log([*EVENTS, *later]).read(), "here", "constant:4-4-2")
    assert (result.decisions, result.different) == (2, "line 11: the policy chose [1, 4, 2], now [4, 4, 2]")


def test_a_replay_with_another_policy_names_the_one_that_ran() -> None:
    log = Log(EVENTS)
    log.heads[0]["policy_version"] = {"name": "mine", "checksum": "93004385ba72"}
    assert "93004385ba72" in replay(log.read(), "here", "constant:0-0-2").different


@pytest.mark.parametrize(("name", "size"), [("merit_order", 95), ("ppo_general", 73), ("constant:4-4-0", 73)])
def test_a_policy_gets_the_observation_of_its_version_also_in_a_replay(name: str, size: int) -> None:
    loaded = load_policy(name, 5.0, 7)
    log = Log([*LEAD, (1.0, on.PolicyQueried(0, loaded.observation_version))], name)
    action = ask(loaded.policy, *log.scheduler.seen).action
    assert action is not None and log.scheduler.seen[0].shape == (1, size)
    log.happen(1.0, on.PolicyDecided(*action))
    result = replay(log.read(), "here", name)
    assert (result.decisions, result.different) == (1, None)
    assert np.array_equal(result.scheduler.seen[0], log.scheduler.seen[0])


def test_a_node_refuses_the_central_autoscaler() -> None:
    with pytest.raises(PolicyError, match="tuned_autoscaler is a central"):
        load_policy("tuned_autoscaler", 5.0, 7)


def test_a_policy_that_draws_begins_anew_when_it_was_loaded_anew() -> None:
    name = "random"
    log, policy_runner = Log(LEAD, name), PolicyRunner(name, 5.0, 7)
    for k in range(12):
        if k == 6:
            policy_runner.take(policy_runner.read(name))
        log.happen(5.0 * k + 1.0, on.PolicyQueried(policy_runner.loads))
        action = ask(policy_runner.baseline.policy, *log.scheduler.seen).action
        assert action is not None
        log.happen(5.0 * k + 1.0, on.PolicyDecided(*action))
    policy_runner.close()
    result = replay(log.read(), "here", name)
    assert (result.decisions, result.different) == (12, None)
    for _, event, _ in log.lines:
        if event[0] == "PolicyQueried":
            event[1] = 0  # as if it had never been loaded anew
    different = replay(log.read(), "here", name).different
    assert different is not None and "the policy chose [" in different


@pytest.mark.long
def test_a_log_can_begin_after_any_event() -> None:
    """With a policy that draws and answers late, with duels, and with work of peers."""
    name = "random"
    policy = load_policy(name, 5.0, 7).policy
    log = Log(LEAD, name, terms=replace(TERMS, duel_rate=1.0))
    log.happen(0.1, on.PeersUpdated([news("dee", wait_s=1e300)]))
    decisions: list[on.PolicyDecided] = []
    for k in range(60):
        now = 1.0 + k / 3.0
        if k % 10 == 0:
            before = policy.state
            log.happen(now, on.PolicyQueried(0))
            log.asked = 0, before
            action = ask(policy, *log.scheduler.seen).action
            assert action is not None
            decisions.append(on.PolicyDecided(*action))
        if k % 10 == 5:
            log.happen(now, decisions.pop())
        commands = log.happen(now, on.RequestArrived(f"r{k}", PATIENT, 100 + k, 50))
        log.happen(now, on.OfferReceived(f"ann.{k}", "ann", PATIENT, 50, 20, 60.0, is_vote=False))
        for answer in ("accepted", "accepted" if k % 2 else "declined"):  # of the request, then of its duplicate
            if k % 3 and commands and isinstance(commands[-1], on.SendOffer):
                commands = log.happen(now, on.OfferAnswered(commands[-1].request, commands[-1].peer, answer))
        log.happen(now, on.EngineLoad(k % 4, k % 2, 0.1 * (k % 7)))
        log.happen(now, on.Tick(1 / 3, {f"r{k}": 3}))
        if k % 4 == 3:
            log.happen(now, on.RequestFinished(f"r{k - 2}", answered=True, latency_s=0.7))
            log.happen(now, on.RequestFinished(f"r{k - 2}:copy", answered=True, latency_s=0.7))
        log.happen(now, on.GossipRound())
    names = {command[0] for *_, commands in log.lines for command in commands}
    assert {"StartDuel", "RequestVote", "SendOffer", "RunLocally", "Accept"} <= names
    for begin in log.heads:
        result = replay(log.read(begin), "here", name)
        assert (result.events, result.different) == (len(log.lines) - begin, None)
        assert dump(result.scheduler) == dump(log.scheduler)


def test_state_that_is_shared_or_not_finite_is_so_again() -> None:
    request = SimpleNamespace(arrival_s=0.1 + 0.2, deadline_s=float("inf"))
    queue: deque[Any] = deque([request])
    state = {"r": request, "queue": queue, "pair": (1, float("-inf"), None), "seen": np.array([[np.nan, 0.1]], np.float32)}
    found = load(json.loads(json.dumps(dump(state))), (SimpleNamespace,))
    assert found["queue"][0] is found["r"]
    assert found["r"] == request
    assert found["pair"] == state["pair"] and type(found["queue"]) is deque
    assert found["seen"].tobytes() == state["seen"].tobytes() and found["seen"].dtype == np.float32


@pytest.mark.parametrize(
    ("head", "message"),
    [
        ({"format": FORMAT + 1}, f"here: must be an event log of format 9 or {FORMAT}, got {FORMAT + 1}; read it with"),
        ([{"format": FORMAT - 1}, 123], "got None"),
        (None, "got None"),
    ],
)
def test_what_is_no_journal_of_this_build_is_refused(head: Any, message: str) -> None:
    with pytest.raises(UserError, match=message):
        replay(iter([] if head is None else [head]), "here")


@pytest.mark.parametrize("line", [7, [1.0, ["NoEvent"], []], [1.0, ["RequestArrived"], []], [1.0, ["GossipRound", 1], []]])
def test_a_line_that_is_no_event_is_named(line: Any) -> None:
    log = Log(EVENTS)
    log.lines[3] = line
    with pytest.raises(UserError, match="here: line 5 is not an event"):
        replay(log.read(), "here")


def test_a_policy_that_is_not_there_is_refused() -> None:
    with pytest.raises(PolicyError, match="there is no nope"):
        replay(Log(EVENTS).read(), "here", "nope")


@pytest.mark.long
def test_a_journal_that_is_not_there_is_one_line_and_status_2(tmp_path: Path) -> None:
    code, content, error = command(str(tmp_path / "none.jsonl"))
    assert (code, content) == (2, "")
    cause = "cannot be read (No such file or directory); a node writes event_log.jsonl into its data folder"
    assert error == f"live_bridge replay: {tmp_path}/none.jsonl: {cause}"


def test_market_terms_are_written_in_full(tmp_path: Path) -> None:
    """An event log outlives the files that its terms came from."""
    [terms] = [fields for kind, fields in Log(EVENTS).heads[0]["state"] if kind == "MarketConfig"]
    assert terms["initial_credit"] == yaml.safe_load((ROOT / "conf" / "market" / "_base.yaml").read_text())["initial_credit"]
