"""Records what a policy does during its evaluation: one episode over time, and the levels that it chooses at each load."""

from dataclasses import dataclass
from typing import TYPE_CHECKING

import numpy as np

from wwwserve.agents.evaluation import metrics
from wwwserve.agents.evaluation.episodes import OnActions
from wwwserve.agents.evaluation.metrics import Array
from wwwserve.market.action import COMMIT, HEAD_TABLE, PRICE
from wwwserve.market.observation import AT, FLEET_VERSION, SIZE_BY_VERSION

if TYPE_CHECKING:
    from wwwserve.agents.policies.policy import LoadedPolicy
    from wwwserve.envs.batch import BatchedMarket

MAX_DECISIONS = 500_000
TIME_BINS = 60
LOAD_BINS = 8


@dataclass(frozen=True)
class Behaviour:
    episode: int
    providers: int  # that take part in it
    horizon_s: float
    timeline: dict[str, dict[str, Array]]  # quantity -> line -> values in equal parts of the episode
    load_name: str
    loads: Array  # (bins,) median of each bin of decisions
    levels: dict[str, dict[str, Array]]  # head -> level -> its share of the decisions in each bin


class BehaviourRecorder:
    """Pass `begin` to an evaluation as `on_batch`. The timeline is that of the first episode with the most providers."""

    behaviour: Behaviour

    def __init__(self, policy: "LoadedPolicy") -> None:
        self._policy = policy
        self._loads: list[np.ndarray] = []
        self._actions: list[np.ndarray] = []
        self._states: list[tuple[float, ...]] = []

    def begin(self, batch: "BatchedMarket", policy: str, first_episode: int) -> OnActions | None:
        if policy != self._policy.name or first_episode:
            return None
        self._batch = batch
        self._episode = int(batch.present().argmax())
        self._networks = max(MAX_DECISIONS // (batch.steps_per_episode * batch.providers), 1)
        self._load_name, self._load_entry, self._load_scale = _load_of(batch)
        self._observe()
        return self._add_step

    def _observe(self) -> None:
        observations = self._batch.observations[: self._networks]
        self._is_online = observations[..., AT.online] == 1
        squashed = observations[..., self._load_entry][self._is_online]
        self._loads.append(self._load_scale * squashed / np.maximum(1.0 - squashed, 1e-6))

    def _add_step(self, actions: np.ndarray) -> None:
        batch, episode = self._batch, self._episode
        self._actions.append(actions[: self._networks][self._is_online])
        online = batch.observations[episode, :, AT.online]
        running = online * batch.observations[episode, :, AT.powered] if batch.terms.elastic else online
        trade = batch.trade()
        self._states.append(
            (float(online.sum()), float(running.sum()), trade["sales"][episode].sum(), trade["revenue"][episode].sum())
        )
        if len(self._states) < batch.steps_per_episode:
            self._observe()
            return
        loads, levels = self._levels_by_load()
        providers = int(batch.present()[episode])
        self.behaviour = Behaviour(episode, providers, batch.scenario.horizon_s, self._timeline(), self._load_name, loads, levels)
        del self._batch  # the next batch needs its memory

    def _timeline(self) -> dict[str, dict[str, Array]]:
        batch, horizon_s = self._batch, self._batch.scenario.horizon_s
        bins = min(TIME_BINS, batch.steps_per_episode)
        log = batch.outcomes(copy=False)
        log = log[slice(*np.searchsorted(log["network"], [self._episode, self._episode + 1]))]

        def rate(weights: np.ndarray) -> Array:
            return np.asarray(np.histogram(log["arrival_s"], bins, (0.0, horizon_s), weights=weights * bins / horizon_s)[0])

        def growth(totals: Array) -> Array:
            return np.asarray(np.diff(np.r_[0.0, totals][np.linspace(0, len(totals), bins + 1, dtype=int)]))

        demand = rate(np.ones(len(log)))
        missed = rate(metrics.due(log["arrival_s"], log["slo_s"], horizon_s) & ~metrics.met_objectives(log))
        timeline = {"requests/s": {"demand": demand, "left or missed" if batch.scenario.buyers else "missed": missed}}
        online, running, sales, revenue = np.transpose(self._states)
        if batch.terms.elastic:
            timeline["GPUs"] = {"available": online, "running": running}
        else:
            timeline["% of requests"] = {"forwarded": 100.0 * _ratio(rate(log["delegated"] != 0), demand)}
        if batch.terms.payment and revenue.any():
            timeline["credits"] = {"price of a request": _ratio(growth(revenue), growth(sales))}
        else:
            is_answered = log["status"] == metrics.FINISHED
            latency_s = _ratio(rate(np.where(is_answered, log["latency_s"], 0.0)), rate(is_answered))
            timeline["seconds"] = {"mean latency of answers": latency_s}
        return timeline

    def _levels_by_load(self) -> tuple[Array, dict[str, dict[str, Array]]]:
        loads, actions = np.concatenate(self._loads), np.concatenate(self._actions)
        if not len(loads):
            return loads, {}
        bin_of = np.digitize(loads, np.quantile(loads, np.arange(1, LOAD_BINS) / LOAD_BINS), right=True)
        bins = [bin_of == index for index in np.unique(bin_of)]
        levels = {}
        for head, labels in self._level_labels().items():
            chosen = np.take(labels, actions[:, head])
            levels[HEAD_TABLE[head].name] = {label: np.array([np.mean(chosen[rows] == label) for rows in bins]) for label in labels}
        return np.array([np.median(loads[rows]) for rows in bins]), levels

    def _level_labels(self) -> dict[int, list[str]]:
        """Name the levels of the heads that have an effect. Behind a front door or a scheduler, only releasing a GPU has one."""
        batch = self._batch
        if self._policy.controller == "paper":
            return {}
        labels = {head: list(HEAD_TABLE[head].labels) for head in range(len(batch.action_names))}
        if batch.scenario.front_door or self._policy.dispatch != "market":
            return {COMMIT: ["release", *("run" for _ in labels[COMMIT][1:])]} if batch.terms.elastic else {}
        if batch.terms.elastic:
            labels[COMMIT][0] = "release"
        if PRICE in labels:
            labels[PRICE] = [f"{markup:.3g}x" for markup in batch.terms.markups]
        return labels


def _load_of(batch: "BatchedMarket") -> tuple[str, int, float]:
    """Choose the load that matters in a market: its name, its index in an observation, and the value that is observed as 0.5."""
    if batch.observation_size == SIZE_BY_VERSION[FLEET_VERSION]:
        return "fleet's demand / goodput", AT.fleet_load, 0.3
    if batch.terms.elastic and not batch.scenario.buyers:
        return "demand / running capacity", AT.market_load, 1.0
    return "own work ahead / SLO", AT.work_ahead, 1.0


def _ratio(totals: Array, counts: Array) -> Array:
    return totals / np.where(counts > 0, counts, np.nan)
