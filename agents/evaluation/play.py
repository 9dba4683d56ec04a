"""Plays a policy in a loop over the PettingZoo environment, with the same episodes, draws and metrics as `wwwserve evaluate`."""

from collections import defaultdict
from collections.abc import Iterator
from typing import Any

import numpy as np

from wwwserve.agents.evaluation.drift_check import DriftCheck
from wwwserve.agents.evaluation.episodes import Trajectory, measure_episodes, seed_chunks
from wwwserve.agents.policies.policy import LoadedPolicy, PolicyLike, load
from wwwserve.envs.config_files import Simulation
from wwwserve.envs.env import MarketParallelEnv
from wwwserve.errors import warn_once

_DRIFT_BY_SCENARIO: dict[str, DriftCheck] = defaultdict(DriftCheck)
"""A loop over many episodes warns only once."""


class Episode:
    """Yields the actions of all agents until the episode ends; pass each to `env.step`. `play` makes it."""

    def __init__(self, policy: LoadedPolicy, market: MarketParallelEnv) -> None:
        self._market, self._batch, self._player = market, market.batch, policy.player_in(market.batch)
        self._player.reset(self._batch.scenario.decision_interval_s)
        self._policy = policy
        self._trajectory = Trajectory.at_start(self._batch)

    def __iter__(self) -> Iterator[dict[str, Any]]:
        market, batch = self._market, self._batch
        drift = _DRIFT_BY_SCENARIO[batch.scenario.name]
        record = drift.watch(batch, self._policy, steps=int(min(batch.steps_per_episode, market.max_cycles)) - market.cycles)
        while market.agents and market.batch is batch:
            cycles = market.cycles
            levels = np.asarray(self._player.act(batch.observations[0], batch.masks[0]))
            selection = market.selection
            if selection and (selection.levels(levels[:, selection.head_indices], batch.masks[0]) != levels).any():
                warn_once(f"play: the environment's fixed levels, {selection.fixed}, override those of the policy")
            yield market.actions_of(levels)
            if market.batch is batch and market.cycles != cycles + 1:
                raise RuntimeError(f"play: call env.step(actions) once for each actions, got {market.cycles - cycles} calls")
            self._trajectory.add_step(batch)
            record()
        drift.warn()

    def metrics(self) -> dict[str, float]:
        """Measure the episode: the values of `per_seed` in evaluation.json (docs/metrics.md).

        Welfare and the rewards among them leave out the latency term, which the rewards of `step` include.

        errors   RuntimeError before the scenario's horizon
        """
        batch = self._batch
        if not batch.truncated[0]:
            raise RuntimeError("play: metrics need a whole episode; finish the loop first, and leave max_cycles at None")
        result = measure_episodes(batch, self._policy, self._trajectory, batch.outcomes(), np.ones(1), relative=True)
        return {name: values.item() for name, values in result.metrics.items()}


def play(policy: PolicyLike, env: Any, *, seed: int = 0, episode: int = 0) -> Episode:
    """Reset an environment for a policy, and return the episode, which yields the actions for `env.step`.

    The market has the policy's quotes, controller and dispatch until its next reset.

    policy    a name, a folder or an object, as in `load`; of a loaded policy, a copy plays
    env       a parallel environment of the market, with or without wrappers; the policy sees the unwrapped observations
    seed      `first_seed` of an evaluation, which also seeds the draws of the policy
    episode   index of one of its `seeds`, from 0
    errors    TypeError for another kind of environment; ValueError for a negative seed or episode; PolicyError
    """
    market = getattr(env, "unwrapped", None)
    if not isinstance(market, MarketParallelEnv):
        raise TypeError(f"play: env must be a parallel environment, got {type(market or env).__name__}; use parallel_env()")
    if episode < 0:
        raise ValueError(f"play: episode must be >= 0, got {episode}")
    loaded = load(policy, seed=seed)
    simulation = Simulation(env=market.own_batch.scenario.for_evaluation().for_policy(loaded.name), market=market.own_batch.terms)
    batch = simulation.batch(
        seed=seed, first_network=episode, dispatch=loaded.dispatch, record=True, autoreset=False, compiled=None
    )
    loaded.install(batch)
    chunks = seed_chunks(simulation, episode + 1)
    loaded.seek(networks=episode - chunks[-1].start, decisions=(len(chunks) - 1) * batch.steps_per_episode)
    env.reset(seed=seed, options={"episode": episode, "batch": batch})
    if market.batch is not batch:
        raise TypeError(f"play: env must pass the options of reset on, and {type(env).__name__} does not; pass env.unwrapped")
    return Episode(loaded, market)
