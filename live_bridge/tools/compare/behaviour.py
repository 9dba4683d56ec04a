"""What a policy observed on nodes, beside what it observed in the simulator's replays of the same episode."""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Self

import numpy as np
import orjson
from numpy.typing import NDArray

from live_bridge.clock import Clock
from live_bridge.http.client import HttpClient
from live_bridge.http.types import HttpError
from live_bridge.tools.cluster.local_cluster import STATE_BYTES
from wwwserve.agents.evaluation.statistics import student_quantile
from wwwserve.market.observation import CAPACITY_TABLE, FLEET_VERSION, OBSERVATION_TABLE, PRICE_TABLE, SIZE_BY_VERSION

Array = NDArray[np.float64]
FEATURES = (*OBSERVATION_TABLE, *CAPACITY_TABLE, *PRICE_TABLE)
INDEX = {feature.name: index for index, feature in enumerate(FEATURES)}
FALSE_ALARMS = 0.01
"""Chance that noise alone flags any entry."""
MIN_DIFFERENCE = 0.05
"""Of an entry's range from 0 to 1. Replays of a deterministic rule are all alike, while a node's timing moves its entries."""
MAX_ROWS = 10


@dataclass
class Observations:
    """Those of one policy in one episode."""

    times_s: Array  # (decisions,)
    simulated: Array  # (replays, decisions, providers, entries)
    live: list[Array] = field(default_factory=list)  # (decisions, providers, entries) of each run; NaN = not observed

    @classmethod
    def recorded(cls, file: Path) -> list[Self]:
        """Read those of each policy from `wwwserve record observations=FILE`."""
        with np.load(file) as arrays:
            return [cls(arrays["times_s"], _provider_entries(simulated)) for simulated in arrays["observations"]]

    @classmethod
    def load(cls, file: Path) -> Self:
        with np.load(file) as arrays:
            return cls(arrays["times_s"], arrays["simulated"], list(arrays["live"]))

    def save(self, file: Path) -> None:
        np.savez_compressed(file, times_s=self.times_s, simulated=self.simulated, live=np.array(self.live))

    async def watch(self, client: HttpClient, urls: Sequence[str], clock: Clock, interval_s: float) -> None:
        """Add a live run: read each node's latest observation halfway between two decisions."""
        run = np.full(self.simulated.shape[1:], np.nan)
        self.live.append(run)
        for time_s, rows in zip(self.times_s, run, strict=True):
            await clock.sleep(time_s + interval_s / 2 - clock.now())
            for url, row in zip(urls, rows, strict=True):
                with suppress(HttpError), await client.request("GET", f"{url}/status") as reply:  # the caller notices a crash
                    if engines := orjson.loads(await reply.body(STATE_BYTES)).get("observation"):
                        entries = _provider_entries(np.array(engines[0]))[: len(row)]
                        row[: len(entries)] = entries

    def means(self) -> tuple[Array, Array]:
        """Return (replays, entries) and (live runs, entries), over what all runs observed; 0 for an entry that none did."""
        is_seen = np.isfinite(self.live).all(axis=0)
        counts = np.maximum(is_seen.sum(axis=(0, 1)), 1)
        simulated, live = (np.where(is_seen, runs, 0.0).sum(axis=(1, 2)) / counts for runs in (self.simulated, np.array(self.live)))
        return simulated, live

    @property
    def is_observed(self) -> bool:
        """The paper's rules observe nothing."""
        return bool(np.isfinite(self.live).any())


def _provider_entries(observations: Array) -> Array:
    """Drop the entries of a fleet, which share their positions with those of prices."""
    is_of_fleet = observations.shape[-1] == SIZE_BY_VERSION[FLEET_VERSION]
    return observations[..., : SIZE_BY_VERSION[3]] if is_of_fleet else observations


@dataclass(frozen=True)
class EntryDifference:
    """Means over time and providers, as the policy sees them: from 0 to 1."""

    entry: str
    simulated: float
    live: float
    bound: float  # the simulator's noise, plus MIN_DIFFERENCE

    @property
    def excess(self) -> float:
        return abs(self.live - self.simulated) / self.bound


def differences(episodes: Sequence[Observations]) -> list[EntryDifference]:
    """Return the entries outside a prediction interval of the replays, with Bonferroni's correction; the farthest first."""
    simulated, live = map(np.array, zip(*(episode.means() for episode in episodes), strict=True))
    count, replays, entries = simulated.shape
    variance = simulated.var(axis=1, ddof=1).mean(axis=0) * (1 / replays + 1 / live.shape[1]) / count
    bounds = MIN_DIFFERENCE + student_quantile(count * (replays - 1), 1 - FALSE_ALARMS / (2 * entries)) * np.sqrt(variance)
    columns = simulated.mean(axis=(0, 1)).tolist(), live.mean(axis=(0, 1)).tolist(), bounds.tolist()
    rows = map(EntryDifference, INDEX, *columns)
    return sorted((row for row in rows if row.excess > 1.0), key=lambda row: -row.excess)


def verdict(policy: str, flagged: Sequence[EntryDifference]) -> str:
    if not flagged:
        return f"{policy}: no observed entry differs beyond the simulator's noise."
    count = "1 observed entry differs" if len(flagged) == 1 else f"{len(flagged)} observed entries differ"
    return f"{policy}: {count} beyond the simulator's noise. Values are means on the policy's scale of 0 to 1."


def table(flagged: Sequence[EntryDifference], live_label: str = "live") -> list[list[str]]:
    rows = [["entry", "simulated", live_label, "difference", "bound"]]
    for one in flagged[:MAX_ROWS]:
        values = f"{one.simulated:.3f}", f"{one.live:.3f}", f"{one.live - one.simulated:+.3f}", f"±{one.bound:.3f}"
        rows.append([f"{one.entry}: {FEATURES[INDEX[one.entry]].meaning}", *values])
    return rows
