"""Evaluated episodes as CSV files: steps.csv has a row per provider and step, and requests.csv a row per request."""

import csv
import io
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np

from wwwserve.agents.atomic_io import write_whole
from wwwserve.agents.evaluation.episodes import make_batch, seed_chunks
from wwwserve.agents.evaluation.metrics import met_objectives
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


def record_tables(simulation: Simulation, policies: "Sequence[LoadedPolicy]", episodes: int, first_seed: int) -> dict[str, Columns]:
    """Replay the first episodes of an evaluation, and return the tables by name."""
    parts: dict[str, list[Columns]] = {"steps": [], "requests": []}
    for policy in policies:
        policy.seek(networks=0, decisions=0)
        for chunk in seed_chunks(simulation, episodes):
            batch = make_batch(simulation, policy, first_seed, chunk, record=True)
            for name, table in (("steps", _concatenate(list(_play(batch, policy)))), ("requests", _requests(batch))):
                episode = chunk.start + table.pop("network")
                parts[name].append({"policy": np.full(len(episode), policy.name, object), "episode": episode, **table})
            batch.close()
    return {name: _concatenate(tables) for name, tables in parts.items()}


def _play(batch: "BatchedMarket", policy: "LoadedPolicy") -> Iterator[Columns]:
    """Yield the rows of each step, for the providers that take part."""
    policy.install(batch)
    player, interval_s = policy.player_in(batch), batch.scenario.decision_interval_s
    player.reset(interval_s)
    network, provider = np.indices(batch.rewards.shape)
    is_present = provider < batch.present()[:, None]
    for step in range(batch.steps_per_episode):
        online, before = batch.observations[..., AT.online].astype(int), batch.trade()
        actions = np.reshape(player.act(np.concatenate(batch.observations), np.concatenate(batch.masks)), (*provider.shape, -1))
        batch.step(actions)
        trade = batch.trade()
        columns: dict[str, Any] = {
            "network": network,
            "step": step,
            "time_s": step * interval_s,
            "provider": provider,
            "online": online,
            **{f"{name}_level": actions[..., head] for head, name in enumerate(batch.action_names)},
            **({"markup": trade["markup"]} if batch.terms.payment else {}),
            "engine": np.take(STATE_NAMES, batch.engines()["power"]),
            "sales": trade["sales"] - before["sales"],
            "revenue": np.round(trade["revenue"] - before["revenue"], 6),
            "reward": batch.rewards,
            **batch.named_parts(),
        }
        yield {name: np.broadcast_to(values, provider.shape)[is_present] for name, values in columns.items()}


def _requests(batch: "BatchedMarket") -> Columns:
    log = batch.outcomes()
    has_left = (log["buyer"] == 1) & (log["executor"] < 0)
    return {name: log[name] for name in log.dtype.names or ()} | {
        **{name: np.where(np.isfinite(log[name]), log[name], np.nan) for name in ("latency_s", "ttft_s", "value")},
        "status": np.where(has_left, "left", np.take(_STATUS_NAMES, log["status"])),
        "tier": np.take(TIER_NAMES, log["tier"]),
        "attained": met_objectives(log).astype(int),
    }


def _concatenate(tables: Sequence[Columns]) -> Columns:
    """A column that some lack, such as the markup behind a front door, is nan there."""
    names = dict.fromkeys(name for table in tables for name in table)
    return {name: np.concatenate([table.get(name, np.full(row_count(table), np.nan)) for table in tables]) for name in names}


def row_count(table: Columns) -> int:
    return len(next(iter(table.values())))


def rows_of(table: Columns) -> Iterator[tuple[Any, ...]]:
    for first in range(0, row_count(table), _BLOCK_ROWS):
        yield from zip(*(column[first : first + _BLOCK_ROWS].tolist() for column in table.values()), strict=True)


def write_tables(tables: dict[str, Columns], folder: Path) -> None:
    for name, table in tables.items():
        text = io.StringIO()
        writer = csv.writer(text, lineterminator="\n")
        writer.writerow(table)
        writer.writerows(rows_of(table))
        write_whole(folder / f"{name}.csv", text.getvalue().encode())
        print(f"wrote {folder / name}.csv")
