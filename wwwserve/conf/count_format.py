"""What a user states about a file of counts, for scenarios and learners alike; RecordedDemand explains the fields."""

from dataclasses import dataclass
from typing import Literal


@dataclass(frozen=True)
class CountFormat:
    columns: tuple[str, ...] | None = None
    values: Literal["counts", "counters", "rates", "rates_per_minute"] | None = None
    gaps: Literal["zero", "previous"] | None = None
    time_column: str | None = None
    label_columns: tuple[str, ...] | None = None
    zero_gaps: bool = False
