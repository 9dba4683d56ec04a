"""Reads numbers from the Prometheus metrics of an engine.

A missing, renamed or invalid metric is an error that names it: missing data never makes an engine look idle.
"""

import math
import re
from collections.abc import Iterator

from prometheus_client.parser import text_string_to_metric_families
from prometheus_client.samples import Sample


class MetricsError(ValueError):
    """Unusable metrics of an engine; the text names the URL, the metric and the way out."""


class MissingMetricError(MetricsError):
    """A required metric is missing."""


class BadMetricError(MetricsError):
    """A metric has an impossible value."""


class MetricsPage:
    """One response of /metrics. Data-parallel engines behind one URL count as one. All methods raise MetricsError."""

    def __init__(self, text: str, url: str, hint: str) -> None:
        """`hint` tells the operator what to check when a metric is missing."""
        self._text, self._url, self._hint = f"\n{text}", url, hint

    def samples(self, name: str) -> list[Sample]:
        lines = "".join(re.findall(rf"\n{re.escape(name)}.*", self._text))
        found = samples(lines, frozenset({name}), self._url)
        return [sample for sample in found if not sample.labels.get("priority")]  # those are parts of the total

    def by_engine(self, name: str) -> dict[str, float]:
        """Return the values of a metric, which may be missing, by data-parallel engine."""
        return {_engine(one.labels): _number(one, self._url) for one in sorted(self.samples(name), key=_rank, reverse=True)}

    def by_label(self, name: str, label: str, **selected: str) -> dict[str, float]:
        """Return the sums of a gauge, which may be missing, by one label. Only samples with the `selected` labels count."""
        sums: dict[str, float] = {}
        for sample in self.samples(name):
            if selected.items() <= sample.labels.items():
                key = sample.labels.get(label, "")
                sums[key] = sums.get(key, 0.0) + _number(sample, self._url)
        return sums

    def count(self, *names: str) -> int:
        """Return the sum of a required gauge. `names` are those of several versions, the newest first."""
        return round(sum(self._required(names).values()))

    def share(self, *names: str) -> float:
        """Return the mean of a required gauge in [0, 1]."""
        shares = self._required(names)
        for engine, share in shares.items():
            if share > 1.0:
                raise BadMetricError(f"{self._url}: {names[0]} must be a share in [0, 1], got {share:g}{_of(engine)}")
        return sum(shares.values()) / len(shares)

    def total(self, name: str) -> float | None:
        """Return the sum of a counter over all its labels; None if it is missing."""
        found = self.samples(name)
        return sum(sample.value for sample in found) if found else None

    def _required(self, names: tuple[str, ...]) -> dict[str, float]:
        for name in names:
            if values := self.by_engine(name):
                return values
        raise MissingMetricError(f"{self._url} has no {names[0]} {self._hint}")


def samples(text: str, names: frozenset[str], url: str) -> Iterator[Sample]:
    """Return the samples of the metrics `names` in Prometheus' text format.

    errors   BadMetricError for a line that cannot be parsed
    """
    for line in text.splitlines():
        if line.startswith(tuple(names)):  # parsing the whole page would take ten times as long
            try:
                found = [sample for family in text_string_to_metric_families(line) for sample in family.samples]
            except ValueError, IndexError:
                raise BadMetricError(f"{url}: must be a sample in Prometheus' text format, got {line[:200]!r}") from None
            yield from (sample for sample in found if sample.name in names)


def _rank(sample: Sample) -> list[int]:
    """Return the rank of a sample within its data-parallel engine, whose lowest one counts: the others repeat it."""
    ranks = (sample.labels.get(rank, "0") for rank in ("tp_rank", "pp_rank", "moe_ep_rank"))
    return [int(rank) if rank.isdecimal() else 0 for rank in ranks]


def _engine(labels: dict[str, str]) -> str:
    """Return the data-parallel engine of a sample."""
    return "/".join(labels.get(key, "") for key in ("model_name", "engine", "dp_rank"))


def _of(engine: str) -> str:
    return f" (engine {engine})" if engine.strip("/") else ""


def _number(sample: Sample, url: str) -> float:
    """Return the value of a sample; it must be finite and not negative."""
    if not 0.0 <= sample.value < math.inf:
        raise BadMetricError(f"{url}: {sample.name} must be a number from 0 up, got {sample.value:g}{_of(_engine(sample.labels))}")
    return sample.value
