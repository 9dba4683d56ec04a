"""Draws requests that fit the counters and histograms of vLLM in a Prometheus."""

import base64
import http.client
import json
import math
import os
import re
import time
import urllib.error
import urllib.request
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any
from urllib.parse import unquote, urlencode, urlsplit

import numpy as np
from numpy.typing import NDArray

from wwwserve.conf import ConfigError
from wwwserve.plan.history import DAY_S, MINUTE_S, REQUEST, History, Requests, Series, choose_model, duration, in_order

Array = NDArray[np.float64]
TOKEN_VARIABLE = "PROMETHEUS_TOKEN"  # noqa: S105 - the name of a variable
_REQUESTS = "request_success_total"
_LENGTHS = {"prompt_tokens": "request_prompt_tokens", "output_tokens": "request_generation_tokens"}
_FLEET_LABEL = re.compile(r"(.*_)?(cluster|namespace|env|environment|region|tenant|job|service|deployment|role)(_name|_id)?_*")
_COPY_LABELS = ("prometheus", "prometheus_replica", "__replica__")
"""Labels whose values tell fleets apart, and copies of the same samples."""
ALL_VALUES = "*"
_PAGE = 2000
"""Points of a series in one answer; Prometheus refuses more than 11,000."""
_TIMEOUT_S = 60.0
_SURVEY_S = 300
_MAX_GAP_S = 600.0
"""A longer time without samples is cut out, and a shorter one is interpolated."""
_PERIOD = 10
"""Steps that share a histogram of lengths."""
_BURST_CV = 2.0
"""Coefficient of variation of the gaps between requests at the cautious end of the range; 1 is Poisson."""


class _Server:
    def __init__(self, url: str, headers: Mapping[str, str]) -> None:
        self._headers = headers
        try:
            parts = urlsplit(url)
        except ValueError as error:
            raise ConfigError(f"SOURCE: is no URL: {error}; write http://HOST:PORT") from None
        self.url = parts._replace(netloc=parts.netloc.rpartition("@")[2], query="", fragment="").geturl().rstrip("/")
        self._authorization = f"Bearer {os.environ[TOKEN_VARIABLE].strip()}" if os.environ.get(TOKEN_VARIABLE) else None
        if parts.username:
            login = unquote(f"{parts.username}:{parts.password or ''}")
            self._authorization = f"Basic {base64.b64encode(login.encode()).decode()}"

    def page(self, **parameters: Any) -> list[tuple[dict[str, str], Array]]:
        request = urllib.request.Request(f"{self.url}/api/v1/query_range?{urlencode(parameters)}")  # noqa: S310 - HTTP
        if self._authorization:
            request.add_unredirected_header("Authorization", self._authorization)
        for name, value in self._headers.items():
            request.add_unredirected_header(name, value)
        try:
            with urllib.request.urlopen(request, timeout=_TIMEOUT_S) as answer:  # noqa: S310
                return [(dict(one["metric"]), np.array(one["values"], float)) for one in json.load(answer)["data"]["result"]]
        except urllib.error.HTTPError as error:
            error.close()
            if error.code in {401, 403}:
                cause = "refuses these credentials" if self._authorization or self._headers else "wants a password or a tenant"
                advice = f"write USER:PASSWORD@ before the host, set {TOKEN_VARIABLE}, or pass --header X-Scope-OrgID=TENANT"
                raise ConfigError(f"{self.url}: {cause}; {advice}") from None
            advice = "name the root of a Prometheus" if error.code == 404 else "see its log, or ask for fewer --days"
            raise ConfigError(f"{self.url}: answers a query with status {error.code}; {advice}") from None
        except (OSError, http.client.HTTPException) as error:
            reason = getattr(error, "reason", error)
            raise ConfigError(f"{self.url}: does not answer: {reason!s:.100}; check the URL, and that Prometheus runs") from None
        except ValueError, LookupError, TypeError:
            raise ConfigError(f"{self.url}: does not answer as Prometheus does; name the root of a Prometheus") from None

    def series(self, query: str, times: range, label: str = "") -> dict[str, Array]:
        """Return the values at `times` by the value of a label; NaN where there is none."""
        series: dict[str, Array] = {}
        for first in range(0, len(times), _PAGE):
            page = times[first : first + _PAGE]
            for labels, points in self.page(query=query, start=page[0], end=page[-1], step=times.step):
                values = series.setdefault(labels.get(label, ""), np.full(len(times), math.nan))
                values[np.rint((points[:, 0] - times.start) / times.step).astype(int).clip(0, len(times) - 1)] = points[:, 1]
        return series


@dataclass(frozen=True)
class _Counters:
    """The increases of one model's counters in each step. Prometheus takes care of their resets."""

    server: _Server
    series: Series
    ends: range

    def increases(self, metric: str, label: str = "") -> dict[str, Array]:
        selector = self.series.of(metric)
        return self.server.series(f"sum by ({label}) (increase({selector}[{self.ends.step}s]))", self.ends, label)

    def engines(self) -> Array:
        """Count the engines that were scraped in each step."""
        scraped = f"count_over_time({self.series.of(_REQUESTS)}[{self.ends.step}s])"
        counts = self.server.series(f"count(sum without (finished_reason) ({scraped}))", self.ends)
        return counts.get("", np.full(len(self.ends), math.nan))

    def kv_tokens(self) -> int | None:
        """Return the smallest KV cache of the latest engines. Its metric names no model, so they are matched by instance."""
        labels = {label: value for label, value in self.series.labels.items() if label != "model_name"}
        info = replace(self.series, labels=labels).of("cache_config_info")
        query = f"{info} and on (instance, pod) {self.series.of(_REQUESTS)}"
        sizes = self.server.series(query, self.ends[-_PERIOD:], "kv_cache_size_tokens")
        return min((int(size) for size in sizes if size.isdecimal()), default=None)

    def ratio(self, numerator: str, denominator: str) -> Array:
        above, below = (self.increases(name).get("", np.zeros(len(self.ends))) for name in (numerator, denominator))
        return np.asarray(above / np.where(below > 0.0, below, math.nan))

    def mean(self, histogram: str) -> Array:
        return self.ratio(f"{histogram}_sum", f"{histogram}_count")


class _Lengths:
    """The histograms of a length over time."""

    def __init__(self, counters: _Counters, metric: str) -> None:
        buckets = counters.increases(f"{metric}_bucket", "le")
        bounds = sorted(buckets, key=float)
        self._shares = np.nan_to_num(np.array([np.zeros(len(counters.ends)), *(buckets[bound] for bound in bounds)]).T)
        if not self._shares.any():
            rule = f"has no {counters.series.of(f'{metric}_bucket')}"
            raise ConfigError(f"{counters.server.url}: {rule}; let Prometheus keep the histograms of vLLM")
        self._shares[self._shares[:, -1] <= 0.0] = self._shares.sum(axis=0)
        edges = [0.5, *map(float, bounds[:-1])]
        self._log_edges = np.log([*edges, 2.0 * edges[-1]])
        self._means = counters.mean(metric)

    def draw(self, period: int, count: int, rng: np.random.Generator) -> Array:
        """Draw within the buckets, and scale to the recorded mean."""
        shares = np.maximum.accumulate(self._shares[period])
        lengths = np.exp(np.interp(rng.random(count) * shares[-1], shares, self._log_edges))
        scale = self._means[period] / lengths.mean() if self._means[period] > 0.0 else 1.0
        return np.asarray(np.maximum(np.rint(scale * lengths), 1.0))


def _label_sets(server: _Server, selector: str, times: range) -> list[dict[str, str]]:
    """List the series that have samples; last_over_time keeps their names."""
    hours = range(times[-1], times[0] - 1, -3600)[::-1]
    pages = (hours[first : first + _PAGE] for first in range(0, len(hours), _PAGE))
    query = f"last_over_time({selector}[1h])"
    return [labels for page in pages for labels, _ in server.page(query=query, start=page[0], end=page[-1], step=page.step)]


def _find_prefix(server: _Server, labels: dict[str, str], times: range) -> str:
    """Platforms put a prefix before vLLM's names, or replace their colon."""
    selector = Series("", labels).of("").replace("{", f'{{__name__=~"[a-zA-Z0-9_]*vllm[:_]{_REQUESTS}",', 1)
    prefixes = sorted({one.get("__name__", "").removesuffix(_REQUESTS) for one in _label_sets(server, selector, times)})
    if len(prefixes) > 1:
        raise ConfigError(f"{server.url}: has vLLM's metrics under the prefixes {prefixes}; choose one with --metric-prefix")
    return prefixes[0] if prefixes else Series().prefix


def _check_one_fleet(server: _Server, series: Series, times: range, chosen: Mapping[str, str]) -> None:
    label_sets = _label_sets(server, series.of(_REQUESTS), times)
    for label in sorted({label for labels in label_sets for label in labels} - chosen.keys()):
        values = sorted({labels.get(label, "") for labels in label_sets})
        if len(values) > 1 and (_FLEET_LABEL.fullmatch(label) or label in _COPY_LABELS):
            advice = f"Choose one with --label {label}=VALUE, or add them up with --label '{label}={ALL_VALUES}'"
            raise ConfigError(f"{server.url}: the model's series have the {label} {values[:10]}. Which is the fleet? {advice}")


def _survey(server: _Server, model: str | None, days: float, chosen: Mapping[str, str], prefix: str | None) -> tuple[Series, range]:
    """Return the fleet's series, and the ends of steps that cover its samples and hold at least two each."""
    now = int(time.time())
    times = range(now + _SURVEY_S - math.ceil(days * DAY_S / _SURVEY_S) * _SURVEY_S, now + 1, _SURVEY_S)
    labels = {label: value for label, value in chosen.items() if value != ALL_VALUES}
    prefix = _find_prefix(server, labels, times) if prefix is None else prefix
    selector = Series(prefix, labels).of(_REQUESTS)
    totals = server.series(f"sum by (model_name) (increase({selector}[{_SURVEY_S}s]))", times, "model_name")
    counts = {name: total for name, values in totals.items() if (total := float(np.nansum(values))) > 0.0}
    if not counts:
        advice = "let it scrape /metrics of vLLM at least every 2 minutes, raise --days, or check --label and --metric-prefix"
        raise ConfigError(f"{server.url}: has no rising {selector} in the last {days:g} days; {advice}")
    series = Series(prefix, labels | {"model_name": choose_model(server.url, counts, model) or ""})
    _check_one_fleet(server, series, times, chosen)
    samples = server.series(f"max(count_over_time({series.of(_REQUESTS)}[{_SURVEY_S}s]))", times)[""]
    step = 60 * math.ceil(2.0 * _SURVEY_S / np.nanmedian(samples) / 60.0 + 0.1)
    first, last = np.flatnonzero(samples > 0.0)[[0, -1]]
    return series, range(times[first] - _SURVEY_S + step, times[last] + 1, step)


def _without_gaps(counts: Array, step_s: int) -> tuple[NDArray[np.int64], Array, list[str]]:
    """Return the steps that are kept, their requests, and notes."""
    known, steps = np.flatnonzero(np.isfinite(counts)), np.arange(len(counts))
    if not len(known):
        return known, counts[:0], []
    steps = steps[known[0] : known[-1] + 1]
    gaps_s = step_s * (known[np.searchsorted(known, steps)] - known[np.searchsorted(known, steps, "right") - 1] - 1)
    kept = steps[gaps_s <= _MAX_GAP_S]
    cases = {"interpolated": len(kept) - len(known), "cut out": len(steps) - len(kept)}
    notes = [f"Gaps in the samples of {duration(count * step_s)} in all are {verb}." for verb, count in cases.items() if count]
    return kept, np.interp(kept, known, counts[known]), notes


def _arrivals(counts: Array, step_s: int, variation: float, rng: np.random.Generator) -> Array:
    """Spread the requests of each step over it, with gaps of this coefficient of variation."""
    whole = np.diff(np.rint(np.cumsum(counts)), prepend=0.0).astype(int)
    gaps = (rng.gamma(variation**-2, size=count + 1).cumsum() for count in whole)
    return np.concatenate([np.zeros(0), *(step_s * (step + sums[:-1] / sums[-1]) for step, sums in enumerate(gaps))])


def read(
    url: str,
    model: str | None,
    days: float,
    *,
    labels: Mapping[str, str] | None = None,
    headers: Mapping[str, str] | None = None,
    prefix: str | None = None,
) -> History:
    server = _Server(url, headers or {})
    series, ends = _survey(server, model, days, labels or {}, prefix)
    step_s, rng = ends.step, np.random.default_rng(0)
    counters = _Counters(server, series, ends)
    increases = counters.increases(_REQUESTS).get("", np.zeros(0))
    steps, counts, notes = _without_gaps(increases, step_s)
    periods = _Counters(server, series, range(ends.start + (_PERIOD - 1) * step_s, ends.stop + _PERIOD * step_s, _PERIOD * step_s))
    lengths = {name: _Lengths(periods, metric) for name, metric in _LENGTHS.items()}
    latencies_s = periods.mean("e2e_request_latency_seconds")
    hit_shares = np.nan_to_num(periods.ratio("prefix_cache_hits_total", "prefix_cache_queries_total"))
    arrivals = _arrivals(counts, step_s, _BURST_CV, rng)
    requests = np.zeros(len(arrivals), REQUEST)
    requests["arrival_s"] = arrivals
    period_of = steps[np.minimum(arrivals // step_s, len(steps) - 1).astype(int)] // _PERIOD
    for period, first, count in zip(*np.unique(period_of, return_index=True, return_counts=True), strict=True):
        own = requests[first : first + count]
        for name, histogram in lengths.items():
            own[name] = histogram.draw(period, count, rng)
        own["latency_s"] = latencies_s[period]
        _share_prompts(own, hit_shares[period])
    smooth = requests.copy()
    smooth["arrival_s"] = _arrivals(counts, step_s, 1.0, rng)
    notes.append(
        f"Prometheus has rates in steps of {step_s} s, and no single requests. The range is from Poisson arrivals within a step to "
        "bursts with twice their spread; a row must meet the target at both ends. Rejected requests are not counted."
    )
    if hit_shares.any():
        notes.append("Sessions are unknown: every prompt shares the recorded hit rate of the prefix cache with a recent one.")
    engines = _without_gaps(np.where(np.isfinite(increases), counters.engines(), math.nan), step_s)[1]
    running = np.repeat(engines, int(step_s / MINUTE_S))[int(arrivals[0] / MINUTE_S) :] if len(arrivals) else None
    model = series.labels["model_name"]
    tenant = next((value for name, value in (headers or {}).items() if name.lower() == "x-scope-orgid"), "")
    series = replace(series, tenant=tenant)
    return History(
        "Prometheus", model, in_order(requests), notes, in_order(smooth), running, series=series, kv_tokens=counters.kv_tokens()
    )


def _share_prompts(requests: Requests, hit_share: float) -> None:
    """Make each request a turn of one of a few sessions, which come back about once a step."""
    requests["session"] = 1 + np.arange(len(requests)) % max(len(requests) // _PERIOD, 1)
    requests["shared_tokens"] = min(hit_share, 1.0) * requests["prompt_tokens"]
