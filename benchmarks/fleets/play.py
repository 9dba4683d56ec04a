"""Plays the policies of the comparison on a fleet, all on the same episodes."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
from numpy.typing import NDArray

from wwwserve.agents.baselines.schedule import Schedule
from wwwserve.agents.evaluation.episodes import play_episodes
from wwwserve.agents.evaluation.scoring import Scores
from wwwserve.agents.policies.policy import LoadedPolicy, load
from wwwserve.envs.config_files import Simulation, terms
from wwwserve.envs.scenario import Scenario
from wwwserve.limits import FrontDoor
from wwwserve.market.observation import FLEET_VERSION
from wwwserve.market.provider import RELEASED

Array = NDArray[Any]
REFERENCE = "always_on"
INTERVAL_S = 20.0
"""Between the decisions of a node that can release engines."""
WITHOUT_TARGET = FrontDoor(miss_worth_s=5.0)
"""The node that the older policies were made for: it has no floor, which would take most decisions from them."""
TOLERATED_POINTS = 0.5
"""That a schedule may lose in its tuning: about what the policies with a target lose."""
SCHEDULES = {"clairvoyant": (0.6, 6.0), "fixed_fleet": (0.15, 1.0)}
"""The range of each one's factor, which is tuned per fleet."""
_BISECTIONS = 4


@dataclass(frozen=True)
class Played:
    """Of each episode. Attainment is that of the requests that were answered or missed within it."""

    attainment: Array
    cost: Array  # over that of always on
    starts: Array  # per engine and hour
    running: Array  # (episodes, steps) engines that cost money
    load: Array  # (episodes, steps) over the fleet's goodput; zero without a target

    def where(self, chosen: Array, other: Played) -> Played:
        """Take the chosen episodes from this one, and the rest from another."""
        return Played(*(np.where(chosen, mine.T, getattr(other, name).T).T for name, mine in vars(self).items()))


@dataclass(frozen=True)
class FleetBenchmark:
    """The episodes of one scenario. If it draws its fleets, each episode is a fleet of its own."""

    scenario: Scenario
    seeds: int
    first_seed: int

    def per_fleet(self, values: Array) -> Array:
        return values if self.scenario.draw else values.mean(keepdims=True)

    def play(self, policy: LoadedPolicy, front_door: FrontDoor) -> Played:
        interval_s = INTERVAL_S if self.scenario.horizon_s % INTERVAL_S == 0.0 else self.scenario.decision_interval_s
        env = replace(self.scenario, front_door=front_door, decision_interval_s=interval_s)
        market = Simulation(env=env, market=terms("elastic")).batch(
            networks=self.seeds, seed=self.first_seed, dispatch=policy.dispatch, autoreset=False
        )
        running, load = [], []

        def note() -> None:
            nodes = market.world.node.reshape(self.seeds, -1)
            running.append(((nodes["power"] != RELEASED) & (nodes["online"] == 1)).sum(axis=1))
            load.append(market.world.fleet["load"].copy())

        score = Scores.of(market, play_episodes(market, policy, note))
        return Played(
            attainment=score.attainment,
            cost=score.gpu_cost,
            starts=market.engines()["starts"].sum(axis=1) / market.present() / (env.horizon_s / 3600.0),
            running=np.transpose(running),
            load=np.transpose(load),
        )

    def play_all(self, names: list[str], on_policy: Callable[[], None]) -> dict[str, Played]:
        """Play always on, and then the named policies and schedules."""
        played = {REFERENCE: self.play(load(REFERENCE), WITHOUT_TARGET)}
        for name in names:
            if name in SCHEDULES:
                played[name] = self._tuned_schedule(name, played[REFERENCE])
            elif name != REFERENCE:
                policy = load(name, seed=self.first_seed)
                played[name] = self.play(policy, FrontDoor() if policy.observation_version == FLEET_VERSION else WITHOUT_TARGET)
            on_policy()
        return played

    def _tuned_schedule(self, name: str, reference: Played) -> Played:
        """Bisect for the least factor that loses at most TOLERATED_POINTS in these very episodes; at worst, always on."""
        shares = self.play(load(REFERENCE), FrontDoor()).load if name == "clairvoyant" else np.ones_like(reference.load)
        low, high = (np.full(self.seeds, bound) for bound in SCHEDULES[name])
        best = reference
        for _ in range(_BISECTIONS):
            factor = np.sqrt(low * high) if name == "clairvoyant" else (low + high) / 2.0
            policy = LoadedPolicy(name, "policy", "front_door", Schedule(factor[:, None] * shares))
            tried = self.play(policy, FrontDoor(floor_headroom=0.0))
            suffices = 100.0 * self.per_fleet(reference.attainment - tried.attainment) <= TOLERATED_POINTS
            best = tried.where(suffices & (self.per_fleet(tried.cost) < self.per_fleet(best.cost)), best)
            low, high = np.where(suffices, low, factor), np.where(suffices, factor, high)
        return best
