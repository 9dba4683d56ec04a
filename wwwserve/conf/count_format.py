"""What a user states about a file of counts, for scenarios and learners alike; RecordedDemand explains the fields."""

from dataclasses import dataclass
from typing import Literal

Values = Literal["counts", "counters", "rates", "rates_per_minute", "0.11.0"]
"""A stored run of 0.11.0 tells counters from counts as that release did."""


@dataclass(frozen=True)
class CountFormat:
    columns: tuple[str, ...] | None = None
    values: Values | None = None
    gaps: Literal["zero", "previous"] | None = None
    time_column: str | None = None
    label_columns: tuple[str, ...] | None = None
    zero_gaps: bool = False
