"""The rules whose settings a search may tune, and which a card may therefore name in place of a network."""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, NamedTuple

from wwwserve.agents.baselines.autoscalers import MeritOrder, TunedPricingRule
from wwwserve.agents.baselines.built_in import RulePolicy
from wwwserve.agents.baselines.rules import PATIENT, specialist
from wwwserve.market.action import LEVELS


class Tunable(NamedTuple):
    make: Callable[..., Any]  # takes the settings by name
    defaults: Mapping[str, float]  # all are above 0


def specialist_with(forward_urgent: float, forward_patient: float, **settings: Any) -> RulePolicy:
    urgent, patient = (min(round(level), LEVELS - 1) for level in (forward_urgent, forward_patient))
    return RulePolicy("specialist", partial(specialist, forward=(urgent,) * PATIENT + (patient,), **settings))


def _tunable(rule: type[MeritOrder], *keys: str) -> Tunable:
    return Tunable(rule, {key: getattr(rule, key) for key in ("target", "band", "fast_share", *keys)})


SPECIALIST_SETTINGS = {"bias": 0.85, "fill": 0.5, "slow_s": 0.017, "forward_urgent": 2, "forward_patient": 3}
TUNABLE = {
    "specialist": Tunable(specialist_with, SPECIALIST_SETTINGS),
    "merit_order": _tunable(MeritOrder),
    "tuned_pricing_rule": _tunable(TunedPricingRule, "least", "specialise_from", "markup", "elasticity"),
}
