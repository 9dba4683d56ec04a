"""Scores policies in the seats of a market. Every command, report and study that needs a policy's figures calls `score`."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field, replace
from itertools import cycle, groupby
from typing import Any

import numpy as np
from numpy.typing import NDArray

from wwwserve.agents.evaluation import metrics
from wwwserve.agents.evaluation.episodes import (
    OnBatch,
    Trajectory,
    batch_size,
    evaluation_of,
    join_results,
    make_batch,
    picture_strides,
    play_episodes,
    seed_chunks,
    split_evenly,
)
from wwwserve.agents.evaluation.results import Evaluation
from wwwserve.agents.policies.interface import card_of
from wwwserve.agents.policies.policy import LoadedPolicy, PolicyLike, load, mix_policies
from wwwserve.agents.policies.registry import advice_of
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.config_files import Simulation
from wwwserve.limits import OwnerLimits, after_handover
from wwwserve.market.autoscaler.reserve_state import WATCHES, ProviderLimits
from wwwserve.reserve_model import FALLBACK

Array = NDArray[np.float64]
OnInstall = Callable[[BatchedMarket, LoadedPolicy], Callable[[], None] | None]
"""Gets a batch and the policy that has been installed there. What it returns is called after each step."""


@dataclass(frozen=True)
class Seat:
    """A policy, and the limits under which its owner serves it.

    limits   keys of a scenario's `limits`, such as those that a card advises. A key that neither they nor the scenario state
             has a node's default. None leaves the scenario's limits as they are
    label    its name in tables
    """

    policy: PolicyLike
    limits: Mapping[str, Any] | None = field(default=None, hash=False)
    label: str = ""

    def __post_init__(self) -> None:
        if self.limits is not None:  # as_trained=False is unstated too, since a scenario may turn it on
            stated = {key: value for key, value in self.limits.items() if value is not None and (value or key != "as_trained")}
            object.__setattr__(self, "limits", stated)

    def limit(self, key: str) -> Any:
        """Return a limit that this seat states, or None."""
        return (self.limits or {}).get(key)

    def with_limits(self, **changes: Any) -> Seat:
        """Change some limits; None leaves one unstated."""
        return replace(self, limits={**(self.limits or {}), **changes})

    def with_policy(self, policy: PolicyLike, label: str = "") -> Seat:
        """Give another policy equal limits. One that was trained under limits keeps their weights, so the other gets them too."""
        seat = replace(self, policy=policy, label=label)
        if self.limit("as_trained") and advice_of(card_of(load(self.policy).policy)).was_trained_under_limits:
            return seat.with_limits(as_trained=None)
        return seat


type SeatLike = Seat | LoadedPolicy | str
"""A loaded policy plays itself, and a Seat a copy of its policy."""


@dataclass(frozen=True)
class Scores:
    """Arrays are (episodes, providers), and properties (episodes,). No reward has the latency term."""

    rewards: Array
    unshaped_rewards: Array  # without a reward function
    attained: Array  # requests
    missed: Array
    dollars: Array
    always_on_dollars: Array
    rent: Array  # those dollars in units of the reward
    is_present: NDArray[np.bool_]
    counters: np.ndarray  # records with the fields of `BatchedMarket.counters`
    handed_over: Array  # (episodes,) share of the decisions
    recorded: Evaluation | None = None

    @classmethod
    def of(cls, market: BatchedMarket, trajectory: Trajectory) -> Scores:
        """Score the episodes that a batch has just played. A market with buyers must record."""
        outcomes, engines, counts = trajectory.outcomes, market.engines(), market.counters()
        if market.scenario.buyers:  # rewards count only the providers' own users
            outcomes = _count_outcomes(market.outcomes(), outcomes.shape, market.scenario.horizon_s)
        shares = market.supervisor.shares(market.networks) if market.supervisor else {}
        return cls(
            rewards=trajectory.rewards,
            unshaped_rewards=trajectory.unshaped_rewards,
            attained=outcomes[..., 0],
            missed=outcomes[..., 1],
            dollars=engines["dollars"],
            always_on_dollars=engines["always_on_dollars"],
            rent=market.scenario.reward.gpu_cost * engines["always_on_dollars"],
            is_present=np.arange(market.providers) < market.present()[:, None],
            counters=np.rec.fromarrays(list(counts.values()), dtype=[(name, np.int64) for name in counts]),
            handed_over=shares.get("handed_over_share", np.zeros(market.networks)),
        )

    @property
    def evaluation(self) -> Evaluation:
        """All metrics, from the record of each request."""
        assert self.recorded, "score needs record=True"
        return self.recorded

    @property
    def welfare(self) -> Array:
        return np.asarray(self.rewards.sum(axis=1))

    @property
    def unshaped_welfare(self) -> Array:
        return np.asarray(self.unshaped_rewards.sum(axis=1))

    @property
    def attainment(self) -> Array:
        """The share in time of the requests that the rewards count; 1 without requests."""
        return np.asarray(1.0 - self.missed.sum(axis=1) / np.maximum((self.attained + self.missed).sum(axis=1), 1.0))

    @property
    def gpu_cost(self) -> Array:
        """Over that of running every GPU."""
        return np.asarray(self.dollars.sum(axis=1) / np.maximum(self.always_on_dollars.sum(axis=1), 1e-12))

    def first(self, providers: int | None) -> Scores:
        """Keep only the first providers; None keeps all."""
        return replace(self, **{name: table[:, :providers] for name, table in self._tables().items()})

    def pooled(self) -> Scores:
        """Treat all episodes as one."""
        return replace(self, **{name: table.reshape(1, -1) for name, table in self._tables().items()})

    def _tables(self) -> dict[str, Any]:
        return {name: value for name, value in vars(self).items() if np.ndim(value) == 2}


def lead(scores: Scores, reference: Scores) -> Array:
    """Return the market's gain in each episode."""
    return scores.unshaped_welfare - reference.unshaped_welfare


def owner_gain(scores: Scores, reference: Scores) -> Array:
    """Return the first provider's gain in each episode."""
    return lead(scores.first(1), reference.first(1))


def lead_over_rent(scores: Scores, reference: Scores) -> Array:
    """Return the lead as a share of the cost of running every GPU."""
    return np.asarray(lead(scores, reference) / np.maximum(scores.rent.sum(axis=1), 1e-9))


def score(
    simulation: Simulation,
    seats: SeatLike | Sequence[SeatLike],
    episodes: int | range,
    seed: int,
    *,
    own: Mapping[int, SeatLike] | None = None,
    record: bool = False,
    on_batch: OnBatch | None = None,
    on_install: OnInstall | None = None,
    on_step: Callable[[], None] | None = None,
) -> Scores:
    """Play the first `episodes` of a seed, or a range of them as one chunk, in batches that fit in memory.

    seats    of all providers; several take turns
    own      provider -> its own seat. Only the first provider's limits may differ from those of `seats`
    record   also measure each request, for `Scores.evaluation`
    on_step  is called as often as an episode has steps, for each of the `seed_chunks`
    errors   ConfigError for actions that the market refuses, and under `record` for an episode without a due request
    """
    others = [seats] if isinstance(seats, str) or not isinstance(seats, Sequence) else list(seats)
    own = own or {}
    loaded = {id(seat): _load(seat, seed) for seat in (*own.values(), *others)}
    taken = {provider: loaded[id(seat)] for provider, seat in own.items()}
    policy = lineup_of([loaded[id(seat)] for seat in others], taken, simulation.env.population)
    first, rest = _limits_of(own.get(0, others[0])), _limits_of(others[0])
    market_limits = first if first and first.get("as_trained") else rest
    served = simulation if market_limits is None else on_nodes(simulation, market_limits)

    def prepare(market: BatchedMarket) -> Callable[[], None] | None:
        if first is not None and rest is not None and market.scenario.limits.target_attainment:  # local_only has none
            _seat_limits(market, simulation.env.limits, first, rest)
        return on_install(market, policy) if on_install else None

    chunks = [episodes] if isinstance(episodes, range) else seed_chunks(served, episodes)
    strides = picture_strides(served, sum(map(len, chunks))) if record else (1, 1)
    has_log = record or served.env.buyers is not None
    size = batch_size(served, policy, record=has_log) if len(chunks[0]) > 1 else 1
    parts: list[Scores] = []

    def play(batch: range, reports_progress: Iterator[bool]) -> Scores:
        def after_step(actions: np.ndarray) -> None:
            if on_actions:
                on_actions(actions)
            if on_step and next(reports_progress):
                on_step()

        with closing(make_batch(served, policy, seed, batch, record=has_log)) as market:
            on_actions = on_batch(market, policy.name, batch.start) if on_batch else None
            trajectory = play_episodes(market, policy, None, after_step, on_install=prepare)
            policy.detach()
            first = parts[0].recorded if parts else None
            recorded = evaluation_of(market, policy, trajectory, seed, first, strides) if record else None
            return replace(Scores.of(market, trajectory), recorded=recorded)

    for chunk in chunks:
        batches, go_back = split_evenly(chunk, size), policy.bookmark()
        reports_progress = cycle([batch is batches[0] for batch in batches])
        for batch in batches:
            go_back((batch.start - chunk.start) / len(batch))
            parts.append(play(batch, reports_progress))
        policy.bookmark()(0.0)  # its next batch is behind no other
    return _joined(parts)


def on_nodes(simulation: Simulation, limits: Mapping[str, Any]) -> Simulation:
    """Give all providers a node's forecasts and limits, of which `limits` states some."""
    env = simulation.env
    return Simulation(env=replace(env.with_node_forecasts(), limits=env.limits.on_node(limits)), market=simulation.market)


def lineup_of(others: LoadedPolicy | Sequence[LoadedPolicy], own: Mapping[int, LoadedPolicy], providers: int) -> LoadedPolicy:
    """Give some providers their `own` policies. The rest play `others`, or several of them in turn."""
    population = others if isinstance(others, Sequence) else [others]
    rest = (provider for provider in range(providers) if provider not in own)
    taken = {provider: other for provider, other in zip(rest, cycle(population)) if other is not population[0]}
    return mix_policies(population[0], {**taken, **own}, providers)


def _load(seat: SeatLike, seed: int) -> LoadedPolicy:
    if isinstance(seat, LoadedPolicy):
        return seat
    return load(seat.policy if isinstance(seat, Seat) else seat, seed=seed)


def _limits_of(seat: SeatLike) -> Mapping[str, Any] | None:
    return seat.limits if isinstance(seat, Seat) else None


def _seat_limits(market: BatchedMarket, scenario: OwnerLimits, first: Mapping[str, Any], rest: Mapping[str, Any]) -> None:
    """Give each provider the limits of its seat, whatever a card says. All have one target, and check prices alike."""
    own, handed_over = market.limits_of(0)
    if first.get("as_trained"):
        if first.get("make_or_buy") is False and scenario.make_or_buy is not False:  # as under a card's advice
            for limits, providers in groupby(range(market.providers), market.limits_of):
                _set_own_limits(market, providers, replace(limits.own, make_or_buy=WATCHES))
        if first != rest:
            peers = scenario.on_node(rest).resolved().own
            peers = replace(peers, target=own.target, checks_prices=own.checks_prices, make_or_buy=peers.make_or_buy or WATCHES)
            _set_own_limits(market, range(1, market.providers), peers)
    elif first.get("reserve") == FALLBACK != rest.get("reserve"):
        headroom = own.headroom if scenario.as_trained else scenario.on_node(first).resolved().own.headroom
        market.set_limits([0], replace(own, headroom=headroom, uses_learned=0), handed_over)


def _set_own_limits(market: BatchedMarket, providers: Iterable[int], own: ProviderLimits) -> None:
    market.set_limits(providers, own, after_handover(own))


def _joined(parts: Sequence[Scores]) -> Scores:
    arrays = {name: np.concatenate([getattr(part, name) for part in parts]) for name in vars(parts[0]) if name != "recorded"}
    if (recorded := parts[0].recorded) is not None:
        played = {name: join_results([part.evaluation.played[name] for part in parts]) for name in recorded.played}
        recorded = replace(recorded, seeds=len(arrays["rewards"]), played=played)
    return Scores(**arrays, recorded=recorded)


def _count_outcomes(log: np.ndarray, shape: tuple[int, ...], horizon_s: float) -> np.ndarray:
    """Count the requests that are due within the episode, (networks, providers, attained and missed)."""
    rows = metrics.placed(log, horizon_s)
    rows = rows[metrics.due(rows["arrival_s"], rows["slo_s"], horizon_s)]
    counts = np.zeros(shape)
    np.add.at(counts, (rows["network"], rows["origin"], np.where(metrics.met_objectives(rows), 0, 1)), 1.0)
    return counts
