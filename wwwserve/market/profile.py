"""Serving profiles: cost coefficients of an engine, with units and ranges. conf/serving/ holds the values."""

from dataclasses import dataclass, fields, replace
from typing import Annotated, Any, Literal, get_args

from wwwserve.market.jit import allocate_records, record_dtype
from wwwserve.market.market_config import Range, Switch, put

MAX_BATCH = 256
"""Most requests that any engine can run at once (capacity of the finish heap)."""
Cost = Annotated[float, Range(0.0, 10.0, "s")]
HourlyCost = Annotated[float, Range(0.0, 1e6, "dollars per hour")]
StartTime = Annotated[float, Range(0.0, 1e5, "s")]
_Blocks = Annotated[int, Range(8, 10_000_000, "blocks")]


@dataclass(frozen=True)
class _Corrections:
    """The values of a profile that differ between the engine models: (in model 1, in model 2)."""

    sequence_s: tuple[Cost, Cost] | None = None
    kv_read_s: tuple[Cost, Cost] | None = None
    prefill_attention_s: tuple[Cost, Cost] | None = None
    kv_blocks: tuple[_Blocks, _Blocks] | None = None
    async_scheduling: tuple[Switch, Switch] | None = None


@dataclass(frozen=True)
class EngineProfile:
    """One conf/serving file: cost coefficients of market/engine_model.py, and their provenance."""

    weight_read_s: Cost  # floor of an iteration (memory bound: weights read once)
    compute_fixed_s: Cost  # fixed part of a compute-bound iteration
    token_s: Annotated[float, Range(1e-9, 1.0, "s")]  # per token that an iteration computes (prefill and decode)
    sequence_s: Cost  # per decoding request
    kv_read_s: Cost  # per KV token that decoding requests attend to
    prefill_fixed_s: Cost  # added to an iteration with any prefill
    prefill_attention_s: Cost  # per (prefill token x context token): attention inside prefill
    http_overhead_s: Cost  # per request outside the engine (HTTP, tokeniser)
    kv_blocks: _Blocks  # 16-token KV blocks
    max_num_seqs: Annotated[int, Range(1, MAX_BATCH, "requests")]  # requests running at once
    max_num_batched_tokens: Annotated[int, Range(MAX_BATCH, 1_000_000, "tokens")]  # tokens an iteration may compute
    quality: Annotated[float, Range(-100.0, 100.0, "log-odds")]  # of answers; only differences matter (duels)
    provenance: Literal["measured", "derived", "roofline"]
    error: Annotated[float, Range(0.0, 10.0, "share")]
    source: str
    async_scheduling: Switch = 0  # an iteration is planned when the one before it starts
    corrections: _Corrections | None = None
    cost_per_hour: HourlyCost = 1.0  # of the hardware while it is not released
    start_s: StartTime = 47.0  # from a release until it serves; source: vLLM's blog on sleep mode, cold start of a 30B model

    def for_engine_model(self, version: int) -> "EngineProfile":
        """Return the profile as a market with this `engine_model` runs it.

        A correction replaces only the value that it names, so a value that a user has overridden stays.
        """
        if version == 1 or self.corrections is None:
            return self
        changes = {name: pair[1] for name, pair in vars(self.corrections).items() if pair and pair[0] == getattr(self, name)}
        return replace(self, **changes, corrections=None)


_NOTES = ("provenance", "error", "source", "corrections", "cost_per_hour", "start_s")
PROFILE = record_dtype(**{field.name: get_args(field.type)[0] for field in fields(EngineProfile) if field.name not in _NOTES})


def to_record(profile: EngineProfile) -> Any:
    """Turn a profile into the record that rules take (one row)."""
    table = allocate_records(PROFILE, 1)
    for name in PROFILE.names or ():
        put(table[0], name, getattr(profile, name))
    return table
