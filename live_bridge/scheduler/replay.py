"""`live_bridge replay`: run the events of a node's event log through the scheduler again and compare the commands bit for bit.

A log that was written under other rules is only read.
"""

import argparse
import math
import sys
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from itertools import chain
from pathlib import Path
from typing import Any, NamedTuple, cast

import numpy as np

from live_bridge.errors import UserError
from live_bridge.node.deployment.version import Version
from live_bridge.scheduler.autoscaler import Autoscaler
from live_bridge.scheduler.demand_refunds import (
    Charge,
    DemandRefunds,
    FleetAccount,
    OriginAccount,
    SampleWeights,
    Shape,
    ShapeAccount,
)
from live_bridge.scheduler.duels import Duels
from live_bridge.scheduler.engines import OwnEngine, OwnEngines
from live_bridge.scheduler.event_log import read
from live_bridge.scheduler.events import LimitsConfigured, PolicyDecided, PolicyLoaded, PolicyQueried, to_json
from live_bridge.scheduler.hosting import Hosting
from live_bridge.scheduler.log_format import (
    FORMAT,
    RULES_REVISION,
    as_todays_event,
    fields_in,
    not_an_event,
    read_lines,
    todays_fields,
)
from live_bridge.scheduler.placement import Placement
from live_bridge.scheduler.policy_runner import ask, load_policy, player_of, standby_for
from live_bridge.scheduler.requests import RequestTable, SchedulerConfig
from live_bridge.scheduler.routing import MarketRouter, PeerOnlyRouter
from live_bridge.scheduler.state_machine import Scheduler
from live_bridge.scheduler.tables import EngineLoadEstimate, FairQueue, PeerTable
from live_bridge.scheduler.user_quote import NamedQuote, load_payment_rule, register
from wwwserve.agents.policies.handover import Standby
from wwwserve.agents.policies.policy import LoadedPolicy
from wwwserve.market.autoscaler.reserve_state import ProviderLimits
from wwwserve.market.autoscaler.state import FleetState
from wwwserve.market.market_config import MarketConfig
from wwwserve.market.profile import EngineProfile
from wwwserve.market.tables import World

STATE = (
    *(Scheduler, FairQueue, SchedulerConfig, MarketConfig, EngineProfile, World, PeerTable, EngineLoadEstimate, NamedQuote),
    *(OwnEngine, OwnEngines, Placement, Autoscaler, LimitsConfigured, ProviderLimits, FleetState),
    *(RequestTable, MarketRouter, PeerOnlyRouter, Hosting, Duels),
    *(DemandRefunds, FleetAccount, OriginAccount, ShapeAccount, SampleWeights, Charge, Shape),
)
"""Classes in the state of a scheduler, besides records."""


class ReplayResult(NamedTuple):
    events: int
    decisions: int  # repeated policy queries with the same decision
    different: str | None  # the first line that differs, and how
    scheduler: Scheduler


def header(scheduler: Scheduler, policy: str, decision_interval_s: float, seed: int, asked: tuple[int, object]) -> dict[str, Any]:
    """Return the header of an event log: the state of the scheduler, and that of its policy before the latest query."""
    return {
        "format": FORMAT,
        "rules_revision": RULES_REVISION,
        "fields": todays_fields(),
        "policy": policy,
        "decision_interval_s": decision_interval_s,
        "seed": seed,
        "state": dump((scheduler, asked)),
    }


class Record:
    """An object whose class the reader does not list: fields only."""


def dump(root: object) -> list[Any]:
    """Convert an object, and everything that it refers to, to plain JSON.

    An object is written once and referred to by its number, so that shared objects stay shared.

    returns   [class, content] of each object, the root first. In a content, [7] is object 7, ["inf"] a float that JSON lacks
    """
    objects: list[Any] = []
    numbers: dict[int, int] = {}

    def refer(value: Any) -> Any:
        if value is None or isinstance(value, (int, str)):
            return value
        if isinstance(value, float):
            return float(value) if math.isfinite(value) else [str(float(value))]
        if id(value) not in numbers:
            numbers[id(value)] = len(objects)
            objects.append(value)
        return [numbers[id(value)]]

    def content(one: Any) -> Any:
        if isinstance(one, np.ndarray):
            return [one.dtype.name, [*one.shape], one.tobytes().hex()]
        if isinstance(one, dict):
            return [[refer(key), refer(value)] for key, value in one.items()]
        if isinstance(one, (list, tuple, deque)):
            return [refer(value) for value in one]
        names = getattr(one, "__slots__", None) or vars(one)
        if isinstance(one, Placement):
            names = [name for name in names if name != "on_choice"]
        return {name: refer(getattr(one, name)) for name in names}

    refer(root)
    return [[type(one).__name__, content(one)] for one in objects]  # the list grows meanwhile


def load(dumped: list[Any], classes: tuple[type, ...]) -> Any:
    """Restore the root of `dump`. Only `classes` are created, unlike by pickle; any other object becomes a Record or a tuple."""
    kinds: dict[str, Any] = {kind.__name__: kind for kind in (list, dict, tuple, deque, *classes)}
    made: dict[int, Any] = {}

    def value_of(one: Any) -> Any:
        if not isinstance(one, list):
            return one
        [number] = one
        if isinstance(number, str):
            return float(number)
        return made[number] if number in made else make(number)

    def make(number: int) -> Any:
        name, content = dumped[number]
        kind = kinds.get(name, Record if isinstance(content, dict) else tuple)
        if name == "ndarray":
            dtype, shape, raw = content
            return made.setdefault(number, np.frombuffer(bytes.fromhex(raw), dtype).reshape(shape))
        if issubclass(kind, tuple):
            return made.setdefault(number, tuple.__new__(kind, map(value_of, content)))
        one = made[number] = kind.__new__(kind)
        if kind is dict:
            one.update((value_of(key), value_of(value)) for key, value in content)
        elif kind in {list, deque}:
            one.extend(map(value_of, content))
        else:
            for field, value in content.items():
                object.__setattr__(one, field, value_of(value))
        return one

    return make(0)


class PolicyReplayer:
    """A policy that repeats its recorded queries."""

    def __init__(self, name: str, head: dict[str, Any], scheduler: Scheduler, asked: tuple[int, object]) -> None:
        """Take the policy's name or folder, the log's header and the state in it.

        errors   PolicyError
        """
        self._as_then = name, head["decision_interval_s"], head["seed"]
        self._recorded = head.get("policy_version", {})
        self._loads, state = asked
        self._policy = self._load(scheduler)
        self._chosen: list[Any] | None = None
        if scheduler.seen[0].size:  # repeat the latest query: its decision may still follow
            if type(state) is type(getattr(self._policy.policy, "state", None)):  # otherwise it is of another kind of policy
                cast(Any, self._policy.policy).state = state
            self.asked(self._loads, scheduler)

    def _load(self, scheduler: Scheduler) -> LoadedPolicy:
        self._standby: Standby | None = None
        loaded = load_policy(*self._as_then)
        loaded.adapt(scheduler.config.terms)
        register(loaded.quote.function)
        return loaded

    def reloaded(self, event: PolicyLoaded) -> None:
        name, _, seed = self._as_then
        self._as_then = name, event.decision_interval_s, seed
        self._recorded = event.policy

    def asked(self, loads: int, scheduler: Scheduler) -> None:
        """Query the policy; where the node had reloaded it, restart its random numbers."""
        if loads != self._loads:
            self._loads, self._policy = loads, self._load(scheduler)
        if scheduler.autoscaler.awaits_demand:
            self._policy.policy.reset(self._as_then[1])
        handed_over = [engine.index for engine in scheduler.engines if engine.node.handed_over]
        if handed_over and self._standby is None:
            self._standby = standby_for(self._policy, scheduler.config.terms)
        action, _, others = ask(player_of(self._policy, scheduler.seen, self._standby, handed_over), *scheduler.seen)
        self._chosen = None if action is None else [*action, *others]

    def differs(self, action: list[Any]) -> str | None:
        """Compare with the recorded decision."""
        if self._chosen == action:
            return None
        ran = f"; the node ran {Version(**self._recorded)}" if self._recorded else ""
        return f"the policy chose {action}, now {self._chosen or 'nothing'}{ran}"


def _why_not_replayed(head: Any, source: str) -> str | None:
    """Return None for a log of today's rules; raise UserError for what is no event log."""
    fields_in(head, source)
    if head.get("rules_revision") == RULES_REVISION:
        return None
    return f"wwwserve {head.get('versions', {}).get('wwwserve', 'unknown')} wrote it under other rules; replay it with that release"


def replay(lines: Iterator[Any], source: str, policy: str | None = None) -> ReplayResult:
    """Run the events of a log through the scheduler in its header, and compare the commands.

    lines    first the header, then [market s, event, commands]
    policy   also repeat the policy's queries: its decisions must be the same
    errors   UserError, also for a log of other rules; ConfigError
    """
    head: Any = next(lines, None)
    if reason := _why_not_replayed(head, source):
        raise UserError(f"{source}: {reason}")
    scheduler, asked = load(head["state"], STATE)
    witness = PolicyReplayer(policy, head, scheduler, asked) if policy else None
    events = decisions = 0
    for number, now, name, values, commands in read_lines(head, lines, source):
        try:
            event = as_todays_event(name, values)
        except (KeyError, TypeError) as error:
            raise not_an_event(source, number, error) from None
        found = None
        with suppress(*([Exception] if commands is None else [])):  # the node failed here, too
            found = [to_json(command) for command in scheduler.handle(event, now)]
        if found != commands:
            return ReplayResult(events, decisions, f"line {number}: {name} led to {commands}, now {found}", scheduler)
        events += 1
        if witness is None:
            continue
        if isinstance(event, PolicyLoaded):
            witness.reloaded(event)
        elif isinstance(event, PolicyQueried):
            witness.asked(event.loads, scheduler)
        elif isinstance(event, PolicyDecided):
            difference = witness.differs([*event.levels, *event.others])
            if difference:
                return ReplayResult(events, decisions, f"line {number}: {difference}", scheduler)
            decisions += 1
    return ReplayResult(events, decisions, None, scheduler)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("event_log", type=Path, help="event_log.jsonl in a node's data folder")
    parser.add_argument("--policy", metavar="POLICY", help="also repeat the queries of this policy")
    parser.add_argument("--payment", metavar="MODULE:FUNCTION", help="the market's payment rule, if it is your own")


def run(args: argparse.Namespace) -> int:
    """Replay an event log; return 1 if something differs."""
    if getattr(args, "payment", None):
        load_payment_rule(args.payment)
    lines, source = read(args.event_log), str(args.event_log)
    head = next(lines, None)
    if reason := _why_not_replayed(head, source):
        sys.stdout.write(f"{source}: {sum(1 for _ in read_lines(head, lines, source))} events read, and not replayed: {reason}\n")
        return 0
    result = replay(chain([head], lines), source, args.policy)
    if result.different:
        sys.stdout.write(f"{args.event_log}: differs after {result.events} events: {result.different}\n")
        return 1
    asked = f", {result.decisions} policy queries repeated" if args.policy else ""
    sys.stdout.write(f"{args.event_log}: {result.events} events, the same commands{asked}\n")
    return 0
