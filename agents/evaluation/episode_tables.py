"""Evaluated episodes as CSV files: steps.csv has a row per provider and step, and requests.csv a row per request."""

import csv
import io
import math
import pickle
import tempfile
import weakref
from collections.abc import Iterable, Iterator, Sequence
from itertools import batched, chain
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np

from wwwserve.agents.evaluation.episodes import OnActions, limits_in
from wwwserve.agents.evaluation.metrics import due, met_objectives
from wwwserve.agents.evaluation.scoring import score
from wwwserve.atomic_io import naming_full_disk, write_whole
from wwwserve.envs.config_files import Simulation
from wwwserve.market.action import TIER_NAMES
from wwwserve.market.observation import AT
from wwwserve.market.power import STATE_NAMES

if TYPE_CHECKING:
    from wwwserve.agents.policies.policy import LoadedPolicy
    from wwwserve.envs.batch import BatchedMarket

Columns = dict[str, np.ndarray]
MAX_LOGGED_ROWS = 100_000
_STATUS_NAMES = ("unfinished", "finished", "failed")
_BLOCK_ROWS = 10_000


class Table:
    """Rows that wait in a temporary file, because the header depends on all policies. Iterating gives the names of the columns."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._file = tempfile.TemporaryFile(dir=folder)  # noqa: SIM115 - it lives as long as the table
        weakref.finalize(self, self._file.close)
        self._names: dict[str, None] = {}
        self._parts = 0
        self.row_count = 0

    def __iter__(self) -> Iterator[str]:
        return iter([*self._names, "limits"])

    def add(self, columns: Columns, limits: str) -> None:
        with naming_full_disk(self._folder):
            pickle.dump((columns, limits), self._file)
        self._names |= dict.fromkeys(columns)
        self._parts += 1
        self.row_count += len(columns["episode"])

    def rows(self) -> Iterator[tuple[Any, ...]]:
        """A column that some policies lack, such as the markup behind a front door, is nan there."""
        self._file.seek(0)
        for _ in range(self._parts):
            columns, limits = pickle.load(self._file)  # noqa: S301 - written by `add`
            count = len(columns["episode"])
            values = (columns[name].tolist() if name in columns else [math.nan] * count for name in self._names)
            yield from zip(*values, [limits] * count, strict=True)


class TableRecorder:
    """Collects the rows of the first episodes of an evaluation while they are played.

    folder   where the tables will be written. They wait on the same disk, since /tmp may be held in memory
    """

    def __init__(self, episodes: int, folder: Path) -> None:
        self._episodes = episodes
        target = folder.absolute()
        existing = next(path for path in (target, *target.parents) if path.is_dir())
        self.tables = {name: Table(existing) for name in ("steps", "requests")} if episodes else {}

    def begin(self, batch: "BatchedMarket", policy: str, first_episode: int) -> OnActions | None:
        """Return what to call after each step of a new batch; None if it has none of these episodes."""
        if first_episode >= self._episodes:
            return None
        self._batch, self._policy, self._first_episode = batch, policy, first_episode
        self._limits = limits_in(batch)
        self._step = 0
        self._remember()
        return self._add_step

    def _remember(self) -> None:
        self._online = self._batch.observations[..., AT.online].astype(int)
        self._trade = self._batch.trade()

    def _add_step(self, actions: np.ndarray) -> None:
        """Add the step that the batch has just taken, for the providers that take part; after the last, add the requests."""
        batch, trade = self._batch, self._batch.trade()
        network, provider = np.indices(batch.rewards.shape)
        columns: dict[str, Any] = {
            "network": network,
            "step": self._step,
            "time_s": self._step * batch.scenario.decision_interval_s,
            "provider": provider,
            "online": self._online,
            **{f"{name}_level": actions[..., head] for head, name in enumerate(batch.action_names)},
            **({"markup": trade["markup"]} if batch.terms.payment else {}),
            "engine": np.take(STATE_NAMES, batch.engines()["power"]),
            "sales": trade["sales"] - self._trade["sales"],
            "revenue": np.round(trade["revenue"] - self._trade["revenue"], 6),
            "reward": batch.rewards,
            **batch.named_parts(),
            "welfare": batch.rewards + batch.latency_penalties,
        }
        networks = self._episodes - self._first_episode
        takes_part = (provider < batch.present()[:, None]) | (batch.rewards != 0.0)  # a team's reward reaches absent ones, too
        is_kept = takes_part & (network < networks)
        self._add("steps", {name: np.broadcast_to(values, provider.shape)[is_kept] for name, values in columns.items()})
        self._remember()
        self._step += 1
        if self._step == batch.steps_per_episode:
            log = batch.outcomes(copy=False)
            log = log[: np.searchsorted(log["network"], networks)]
            for first in range(0, len(log), _BLOCK_ROWS):
                self._add("requests", _requests(log[first : first + _BLOCK_ROWS], batch.scenario.horizon_s))
            del self._batch  # the next batch needs its memory

    def _add(self, name: str, table: Columns) -> None:
        episode = self._first_episode + table.pop("network")
        self.tables[name].add({"policy": np.full(len(episode), self._policy, object), "episode": episode, **table}, self._limits)


def record_tables(
    simulation: Simulation, policies: "Sequence[LoadedPolicy]", episodes: int, first_seed: int, folder: Path
) -> dict[str, Table]:
    """Replay the first episodes of an evaluation of built-in or trained policies, and return the tables by name."""
    recorder = TableRecorder(episodes, folder)
    for policy in policies:
        policy.seek(networks=0, decisions=0)
        score(simulation, policy, episodes, first_seed, record=True, on_batch=recorder.begin)
    return recorder.tables


def _requests(log: np.ndarray, horizon_s: float) -> Columns:
    has_left = (log["buyer"] == 1) & (log["seller"] < 0)
    columns = {name: log[name] for name in log.dtype.names or ()} | {
        **{name: np.where(np.isfinite(log[name]), log[name], np.nan) for name in ("latency_s", "ttft_s", "value")},
        "status": np.where(has_left, "left", np.take(_STATUS_NAMES, log["status"])),
        "tier": np.take(TIER_NAMES, log["tier"]),
        "attained": met_objectives(log).astype(int),
        "due": due(log["arrival_s"], log["slo_s"], horizon_s).astype(int),
        "turned_away": (has_left & (log["executor"] >= 0)).astype(int),
        "executor": np.where(has_left, -1, log["executor"]),
    }
    names = log.dtype.names or ()
    added = names[names.index("value") + 1 :]  # scripts read by position, so further fields follow the derived columns
    return {name: column for name, column in columns.items() if name not in added} | {name: columns[name] for name in added}


def _csv(rows: Iterable[Iterable[Any]]) -> Iterator[bytes]:
    for block in batched(rows, _BLOCK_ROWS, strict=False):
        text = io.StringIO()
        csv.writer(text, lineterminator="\n").writerows(block)
        yield text.getvalue().encode()


def write_tables(tables: dict[str, Table], folder: Path) -> None:
    for name, table in tables.items():
        write_whole(folder / f"{name}.csv", _csv(chain([table], table.rows())))
        print(f"wrote {folder / name}.csv")
