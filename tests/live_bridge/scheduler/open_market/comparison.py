"""Plays one episode in the simulator and on nodes, and compares them after every step."""

from collections import Counter, defaultdict
from dataclasses import replace

import numpy as np
import pytest

import wwwserve
from live_bridge.node.deployment.setup import node_settings
from live_bridge.scheduler.events import HandedOver, PolicyDecided
from tests.live_bridge.scheduler.open_market.differences import DIFFERENCES, wrap
from tests.live_bridge.scheduler.open_market.twin import Twin
from tests.live_bridge.scheduler.twins import logged_requests, network_like
from wwwserve.agents.baselines.rules import within_mask
from wwwserve.envs import config_files
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.sim import transport
from wwwserve.limits import CardAdvice
from wwwserve.market import power, quotes
from wwwserve.market.market_config import MICRO
from wwwserve.market.provider import RELEASED

COMPARED = ("asks", "bills", "starts", "releases", "observations", "masks")
TOLERANCE = 2e-6
"""A node rounds asks to micro-credits, and sums over its peers in another order."""
_RESERVE = {"env.limits.target_attainment": 0.99, "env.limits.reserve": "learned", "env.limits.make_or_buy": True}
_RESERVE["env.limits.check_prices"] = True
GAMES = {
    "reserve": (_RESERVE, {}),
    "admission": (
        _RESERVE | {"env.workloads.interactive.ttft_s": 2.0, "env.workloads.interactive.tpot_s": 0.03},
        {"ttft_s.priority": 2.0, "tpot_s.priority": 0.03},
    ),
    "unreleasable": (_RESERVE | {"env.providers.0.releasable": 0.5}, {}),
    "no target": ({}, {"capacity.miss_cost": 0.005}),
    "long answers": (
        _RESERVE | {"env.limits.admission": True, "env.workloads.interactive.max_tokens": 8192},
        {"limits.admission": True},
    ),
}
"""Overrides of `market-v4`, and the settings that mean the same on a node."""


class MismatchError(AssertionError):
    pass


def compare(game, seed, steps, differences=DIFFERENCES, *, has_expensive_peers=False, policy=None, handover_step=None):
    """Return how much has happened, or raise MismatchError. With `handover_step`, the policy is served as trained until then."""
    env_overrides, node_overrides = GAMES[game]
    if handover_step is not None:
        env_overrides = env_overrides | {"env.limits.as_trained": True, "env.limits.make_or_buy": "advised"}
        node_overrides = node_overrides | {"policy": policy, "capacity.as_trained": True, "capacity.reserve": "learned"}
    batch = _market(env_overrides | ({"market.standby": 0} if has_expensive_peers else {}), seed)  # it caps the markup
    settings = [_settings(node_overrides, is_releasable=node.releasable) for node in batch.world.node]
    shipped = wwwserve.load(policy or settings[0].policy)
    batch.set_quote(shipped.quote)
    if handover_step is not None:
        batch.set_limits(range(4), *batch.limits_under(CardAdvice(make_or_buy=False)))
    counts = Counter()
    with pytest.MonkeyPatch.context() as patch:
        for difference in differences:
            if difference.remove:
                difference.remove(patch)
        network, history = network_like(batch), defaultdict(list)
        for one in settings:
            Twin(network, batch, one, shipped.quote, history)
        expected = _record_simulator(patch, batch.world)
        for step in range(steps):
            actions = shipped.policy.act(batch.observations[0], batch.masks[0])
            if has_expensive_peers:
                actions[1:] = within_mask(np.tile((4, 1, 4, 4), (3, 1)), batch.masks[0, 1:])
            if handover_step is not None:  # an owner who buys whatever it may
                actions[:1] = within_mask(np.array([(0, 4, 0, 4)]), batch.masks[0, :1])
            if step == handover_step:
                counts["overpaying before the handover"] = counts["overpaying"]
                batch.write_providers({"is_outside": np.ones(4, int)})
            batch.step(actions[None])
            expected.update(observations=batch.observations[0], masks=batch.masks[0])
            _repeat_step(network, batch, actions, hands_over=step == handover_step)
            counts["overpaying"] += sum(node.state.overpays for node in network.nodes)
            for kind in COMPARED:
                counts[kind] += len(expected[kind])
                _check(f"{kind} differ by {network.now:g} s", history.pop(kind, []), expected.pop(kind))
    counts["forced to run"] = sum(node.state.must_make for node in network.nodes)
    counts["deferred"] = sum(node.state.set_backs for node in network.nodes)
    counts["learned reserves"] = sum(node.state.is_learned for node in network.nodes)
    return counts


def _check(what, actual, expected):
    for row, (ours, theirs) in enumerate(zip(actual, expected, strict=False)):
        for column, (value, simulated) in enumerate(zip(ours, theirs, strict=True)):
            if not abs(value - simulated) <= TOLERANCE:
                raise MismatchError(f"{what}: row {row}, column {column} is {value} on nodes, and {simulated} in the simulator")
    if len(actual) != len(expected):
        raise MismatchError(f"{what}: nodes have {len(actual)}, and the simulator has {len(expected)}")


def _market(overrides, seed):
    """Four providers that never crash. Answers take no time from an engine to its node."""
    overrides = overrides | {"env.providers.0.count": 4, "env.providers.0.availability.mtbf_s": None}
    scenario, terms = config_files.with_overrides(config_files.scenario("waves"), config_files.terms("open"), overrides)
    profiles = config_files.profiles(set(scenario.providers[0].profiles))
    profiles = {name: replace(profile, http_overhead_s=0.0) for name, profile in profiles.items()}
    return BatchedMarket(scenario, terms, profiles, seed=seed, record=True, autoreset=False, compiled=False)


def _settings(overrides, *, is_releasable):
    return node_settings(None, {"market": "open", "engine.release": "sleep" if is_releasable else None} | overrides)


def _repeat_step(network, batch, actions, *, hands_over):
    for spec in logged_requests(batch, len(network.requests)):
        network.submit(spec)
    for node, (accept, forward, commit, price) in zip(network.nodes, actions.tolist(), strict=True):
        node.tell(PolicyDecided(accept, forward, commit, price=price))
        if hands_over:
            node.tell(HandedOver([0]))
    for _ in range(int(batch.scenario.decision_interval_s)):
        network.run_until(network.now + 1.0)
        for node in network.nodes:
            node.tick(1.0)
            node.end_starts()
    for node in network.nodes:
        node.end_step()


def _record_simulator(patch, simulated):
    """Return the counterpart of the twins' history."""
    history = defaultdict(list)
    indices = {id(node): index for index, node in enumerate(simulated.node)}

    @wrap(patch, quotes, "bid")
    def bid(original, world, seller, request, now):
        cost, ask, congestion = original(world, seller, request, now)
        if cost < quotes.NO_QUOTE:
            history["asks"].append((now, request.origin, seller, ask))
        return cost, ask, congestion

    @wrap(patch, transport, "record_sale")
    def record_sale(original, world, request, seller, paid_micro):
        original(world, request, seller, paid_micro)
        paid_s = request.finish_s + transport.delay_s(world, seller, request.origin)
        history["bills"].append((paid_s, request.origin, seller, paid_micro / MICRO))

    @wrap(patch, power, "update")
    def update(original, node, engine, now):
        was_released = node.power == RELEASED
        original(node, engine, now)
        if id(node) in indices and was_released != (node.power == RELEASED):
            history["starts" if was_released else "releases"].append((now, indices[id(node)]))

    return history
