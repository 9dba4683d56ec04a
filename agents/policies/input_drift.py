"""Finds the inputs of a policy that stay far outside the ranges on its card. Nodes and evaluations use the same rule."""

import math
from collections.abc import Container, Mapping
from typing import Any

import numpy as np

from wwwserve.agents.policies.input_ranges import IDLE_LOAD, VARIATION, has_demand, with_variation
from wwwserve.market.action import TIER_NAMES
from wwwserve.market.observation import AT, CAPACITY_TABLE, FLEET_TABLE, NAMES_BY_VERSION, OBSERVATION_TABLE, PRICE_TABLE, Feature

MARGIN = 0.1
"""Distance from its range beyond which an entry is far outside. Entries lie in [0, 1]."""
LOAD_MARGIN = 0.25
"""The same for entries that follow the load: a market's peaks often exceed those of its training days."""
VARIATION_MARGIN = 0.02
"""The same for VARIATION, which counts only below its range: a policy that expects waves keeps idle GPUs under steady demand."""
_WINDOW_S = 300.0
_WARN_SHARE, _CLEAR_SHARE = 0.8, 0.2
"""Of a moving average over _WINDOW_S, so a warning begins and ends after about 8 minutes."""
_MAX_STEP_S = 60.0
"""The longest time for which one observation stands, unless the market is idle: a node then decides rarely."""
_MAX_NAMED = 5
_OWN_SHARE = "own_demand_share"
_FEATURES = {feature.name: feature for feature in (*OBSERVATION_TABLE, *CAPACITY_TABLE, *FLEET_TABLE, *PRICE_TABLE, VARIATION)}


def _by_tier(*kinds: str) -> set[str]:
    return {f"{kind}_{tier}" for kind in kinds for tier in TIER_NAMES}


_OF_CREDIT = {"credit", "runway", "stake_share", "stake_of_wealth", "unbonding_of_wealth", "duel_record"}
_OF_LIMITS = {"own_demand_risk", "sellers", "releasable", "started_lately", "fleet_margin", "oldest"}  # admission defers requests
_OF_CLOCKS = {"since_switch", "decision_gap", "news_age", "fleet_age"}
_OF_CHOICES = {"committed", "powered", "starting", "commit_now", "markup", "peers_accept", *_by_tier("hosts", "keeps", "free")}
_IGNORED = _OF_CREDIT | _OF_LIMITS | _OF_CLOCKS | _OF_CHOICES
"""Entries that differ on a node even in the market of the training."""
_OF_HARDWARE = {"prefill_rate", "decode_step", "kv_capacity", "start_time", "miss_worth"}
_OF_REQUESTS = {"prompt", "output", "slo", "start_over_slo", "capacity", "request_cost", "shared_prompt", "tightness"}
_TWO_SIDED = _OF_HARDWARE | _OF_REQUESTS | _by_tier("mix", "room")
"""The others fall with the load, so they count only above their range."""
_OF_OWN_USERS = _OF_REQUESTS | {"completion", "capacity_rank"} | _by_tier("completion", "pace", "room")
"""Entries that are only assumed while a provider has no demand of its own."""


class InputDrift:
    """Follows rows of observations over time. A card without ranges, and an idle market, never cause a warning."""

    def __init__(self, card: Mapping[str, Any], rows: int, observation_size: int) -> None:
        layout = card.get("observation", {})
        self.observation_size = observation_size
        self._ranges = layout.get("ranges", {})
        observed = next(names for names in NAMES_BY_VERSION.values() if len(names) == observation_size)
        watched = self._ranges.keys() & set(layout.get("entries", observed)) - _IGNORED
        self.names = [name for name in observed if name in watched]
        self._columns = [observed.index(name) for name in self.names]
        self._low = np.array([self._ranges[name][0] if name in _TWO_SIDED else 0.0 for name in self.names])
        self._high = np.array([self._ranges[name][1] for name in self.names])
        self._margin = np.array([MARGIN if name in _TWO_SIDED else LOAD_MARGIN for name in self.names])
        if VARIATION.name in self._ranges and "trend" in observed:
            self.names.append(VARIATION.name)
            self._columns.append(observation_size)
            self._low = np.append(self._low, self._ranges[VARIATION.name][0])
            self._high = np.append(self._high, 1.0)
            self._margin = np.append(self._margin, VARIATION_MARGIN)
        self._averages = np.zeros((rows, 2))
        self._needs_users = np.array([name in _OF_OWN_USERS for name in self.names], bool)
        self._share = np.zeros((rows, len(self.names)))
        self._was_idle = np.zeros(rows, bool)
        self.is_outside = np.zeros(self._share.shape, bool)
        self.values = np.zeros(self._share.shape)
        """The latest value of each row and name that was far outside."""

    def record(self, observations: np.ndarray, span_s: float) -> None:
        """Take observations of shape (rows, entries), `span_s` after the previous ones."""
        is_idle = ~has_demand(observations)
        if span_s > _MAX_STEP_S:
            self._share[is_idle | self._was_idle] *= math.exp((_MAX_STEP_S - span_s) / _WINDOW_S)
            span_s = _MAX_STEP_S
        self._was_idle = is_idle
        if VARIATION.name in self.names:
            observations = with_variation(observations, self._averages, span_s)
        values = observations[:, self._columns]
        has_users = observations[:, [AT.load_slow]] > IDLE_LOAD
        counts = ~is_idle[:, None] & (has_users | ~self._needs_users)
        is_far = counts & (self._distance(values) > self._margin)
        self._share += (is_far - self._share) * -math.expm1(-span_s / _WINDOW_S)
        self.is_outside = self._share > np.where(self.is_outside, _CLEAR_SHARE, _WARN_SHARE)
        np.copyto(self.values, values, where=is_far)

    def forget(self, rows: np.ndarray) -> None:
        """Begin a new episode in the rows that a mask selects."""
        self._share[rows] = self._averages[rows] = 0.0
        self.is_outside[rows] = False

    def memory(self) -> dict[str, np.ndarray]:
        """Return the arrays that hold all that is remembered, until the next `record`."""
        return {name.lstrip("_"): getattr(self, name) for name in ("_averages", "_share", "_was_idle", "is_outside", "values")}

    def resize(self, rows: int, reused: Container[int] = ()) -> None:
        """A row that is added or `reused` begins like the one most often outside: a node's engines meet the same traffic."""
        source = int(self._share.max(axis=1, initial=0.0).argmax())
        kept = [row if row < len(self.values) and row not in reused else source for row in range(rows)]
        self._share, self.is_outside, self.values = self._share[kept], self.is_outside[kept], self.values[kept]
        self._averages, self._was_idle = self._averages[kept], self._was_idle[kept]

    def _distance(self, values: np.ndarray) -> np.ndarray:
        return np.asarray(np.maximum(self._low - values, values - self._high))

    def outliers(self, selected: np.ndarray) -> dict[str, str]:
        """Describe the entries that a mask like `is_outside` selects, the farthest first."""
        distance = np.where(selected, self._distance(self.values), 0.0)
        texts = {}
        for column in sorted(np.flatnonzero(selected.any(axis=0)), key=lambda column: -distance[:, column].max()):
            name = self.names[column]
            farthest = self.values[distance[:, column].argmax(), column]
            value, low, high = (_in_unit(_FEATURES[name], number) for number in (farthest, *self._ranges[name]))
            unit = "" if _FEATURES[name].unit in ("1", "share") else f" {_FEATURES[name].unit}"
            texts[name] = f"{name} {value}{unit} (trained on {low if low == high else f'{low} to {high}'})"
        return texts


def why_outside_alone(card: Mapping[str, Any]) -> str | None:
    """Return None unless a provider is far outside as soon as all of its market's demand is its own."""
    layout = card.get("observation", {})
    _, high = layout.get("ranges", {}).get(_OWN_SHARE, (0.0, 1.0))
    if 1.0 - high <= LOAD_MARGIN or _OWN_SHARE not in layout.get("entries", [_OWN_SHARE]):
        return None
    return f"its training always had peers, and a provider's own users made at most {high:.0%} of the demand ({_OWN_SHARE})"


def _in_unit(feature: Feature, entry: float) -> str:
    value = feature.half * entry / max(1.0 - entry, 1e-3) if feature.half else entry
    return f"{float(f'{value:.2g}'):,.10g}"


def drift_warning(policy: str, outliers: Mapping[str, str]) -> str:
    more = f" and {len(outliers) - _MAX_NAMED} more" if len(outliers) > _MAX_NAMED else ""
    objectives = "check slo_s of each tier, or " if outliers.keys() & {"slo", *_by_tier("room")} else ""
    return (
        f"the inputs of {policy} stay far outside those of its training: {', '.join([*outliers.values()][:_MAX_NAMED])}{more}; "
        f"{objectives}adapt a policy to this market with `wwwserve train preset=finetune env=MARKET.yaml`"
    )
