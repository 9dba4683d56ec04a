"""The rules to tune, each with its market and the start of its search."""

import math
from collections.abc import Callable, Mapping
from dataclasses import asdict, dataclass, replace
from functools import cached_property
from time import process_time
from typing import Any

from benchmarks.elastic.tune import SEED
from wwwserve.agents.baselines.autoscalers import PricingAutoscaler, PricingRule, TunedAutoscaler, TunedPricingRule
from wwwserve.agents.baselines.tuned import SPECIALIST_SETTINGS, specialist_with
from wwwserve.agents.evaluation import scoring
from wwwserve.agents.exploit.search import CANDIDATES, Settings, evolve
from wwwserve.agents.policies.policy import LoadedPolicy, load
from wwwserve.envs.config_files import Simulation, scenario, terms
from wwwserve.market.action import LEVELS
from wwwserve.reserve_model import FALLBACK

EPISODES = 16
"""On which the candidates of a generation are compared."""
FINAL_SEED = 2_000_000


@dataclass(frozen=True)
class Rule:
    original: str  # the policy from which it derives
    make: Callable[..., Any]  # settings -> policy
    start: Settings
    generations: int
    env: str = "waves"
    market: str = "open"
    rival: Settings | None = None  # the result of another search
    final_episodes: int = 192
    limits: Mapping[str, Any] | None = None  # of nodes; None = those of the scenario

    @cached_property
    def simulation(self) -> Simulation:
        simulation = Simulation(env=scenario(self.env), market=terms(self.market))
        return simulation if self.limits is None else scoring.on_nodes(simulation, self.limits)

    def policy(self, settings: Settings) -> LoadedPolicy:
        bounded = {key: min(value, LEVELS - 1) if key.startswith("forward") else value for key, value in settings.items()}
        return replace(load(self.original), policy=self.make(**bounded))

    def welfare(self, settings: Settings, seed: int, episodes: range) -> float:
        """Return the sum over the episodes."""
        return float(scoring.score(self.simulation, self.policy(settings), episodes, seed).rewards.sum())

    def tune(self) -> dict[str, Any]:
        """Maximise welfare on episodes that no table reports."""

        def score(settings: Settings, generation: int) -> float:
            return self.welfare(settings, SEED, range(generation * EPISODES, (generation + 1) * EPISODES))

        score(self.start, 0)  # compiling the simulator does not count as searching
        began_s = process_time()
        settings = evolve(self.start, score, self.generations)
        cpu_s = round(process_time() - began_s)
        return {"settings": settings, "episodes": self.generations * CANDIDATES * EPISODES, "cpu_s": cpu_s}

    def choose(self, tuned: Settings) -> Settings:
        """Return the best of the tuned settings, the rival's, and two blends of them, on further episodes."""
        if not self.rival:
            return tuned
        price = {key: self.rival[key] for key in ("markup", "elasticity")}
        midpoint = {key: float(f"{math.sqrt(value * self.rival[key]):.2g}") for key, value in tuned.items()}
        finalists = [tuned, self.rival, {**tuned, **price}, midpoint | price]
        return max(finalists, key=lambda settings: self.welfare(settings, FINAL_SEED, range(self.final_episodes)))


_CENTRAL_START = asdict(TunedAutoscaler()) | {"markup": 1.5, "elasticity": 0.5}
_CENTRAL_RIVAL = asdict(
    TunedAutoscaler(fill_share=0.55, fast_share=2.2, speed=0.68, loyalty=8.3, least=2.0, specialise_from=6.2, forward=1.4)
) | {"markup": 1.1, "elasticity": 0.0}
"""From `benchmarks.elastic.tune.search`, with 70 trials on 96 episodes of the open market at this fixed markup."""
_LOCAL_START = {
    **{key: getattr(PricingRule, key) for key in ("target", "band", "fast_share")},
    **{key: _CENTRAL_START[key] for key in ("least", "specialise_from", "markup", "elasticity")},
}
_RIVALS_LIMITS = {"reserve": FALLBACK, "make_or_buy": False, "check_prices": False}
"""Those that suit the rival best. What is tuned under them does as well under a default node's as what is tuned there."""
_WITHOUT_TARGET = {key: getattr(TunedPricingRule, key) for key in _LOCAL_START}
RULES = {
    "pricing_autoscaler": Rule("tuned_autoscaler", PricingAutoscaler, _CENTRAL_START, 26, rival=_CENTRAL_RIVAL),
    "tuned_pricing_rule": Rule("pricing_rule", TunedPricingRule, _LOCAL_START, 26),
    "tuned_pricing_rule under a target": Rule("pricing_rule", TunedPricingRule, _WITHOUT_TARGET, 26, limits=_RIVALS_LIMITS),
    "specialist": Rule("specialist", specialist_with, SPECIALIST_SETTINGS, 16, "wwwserve", "wwwserve"),
}
