"""Trains one policy for all providers with Stable-Baselines3's PPO or sb3-contrib's MaskablePPO and RecurrentPPO."""

import sys
from collections.abc import Callable, Generator, Sequence
from functools import partial
from typing import Any, Unpack, cast

import numpy as np
import torch
from gymnasium import Space
from gymnasium.spaces import flatdim
from sb3_contrib import MaskablePPO, RecurrentPPO
from sb3_contrib.common.maskable.buffers import MaskableRolloutBuffer
from sb3_contrib.common.recurrent.buffers import RecurrentRolloutBuffer
from sb3_contrib.common.recurrent.type_aliases import RecurrentRolloutBufferSamples, RNNStates
from stable_baselines3 import PPO
from stable_baselines3.common.base_class import BaseAlgorithm
from stable_baselines3.common.buffers import RolloutBuffer
from stable_baselines3.common.callbacks import BaseCallback
from stable_baselines3.common.logger import Logger
from stable_baselines3.common.preprocessing import get_action_dim
from stable_baselines3.common.torch_layers import BaseFeaturesExtractor
from stable_baselines3.common.utils import explained_variance
from stable_baselines3.common.vec_env import VecEnv, VecEnvWrapper

from wwwserve.agents.export.actors import Actor
from wwwserve.agents.export.selection_layers import with_fixed_heads
from wwwserve.agents.training.algorithms.advantages import refined
from wwwserve.agents.training.algorithms.imitation import imitate
from wwwserve.agents.training.algorithms.league import League
from wwwserve.agents.training.algorithms.loop import LoopOptions, Part, Trained, TrainingLoop, minibatch_rows
from wwwserve.agents.training.algorithms.warm_start import put_start
from wwwserve.agents.training.config.settings import RecurrentLearner, ReserveLearner, SB3Learner
from wwwserve.agents.training.markets.opponents import SeatedBatch
from wwwserve.agents.training.nn.levels import LevelsDistribution
from wwwserve.agents.training.nn.tanh import ACTIVATIONS
from wwwserve.agents.training.nn.view import View, check_own_network
from wwwserve.agents.training.nn.whitening import whitened
from wwwserve.agents.training.reporting.tracker import Tracker
from wwwserve.conf import ConfigError, import_named
from wwwserve.envs.mixture import Mixture, TrainingBatch, markets_of
from wwwserve.envs.sb3 import MarketVecEnv
from wwwserve.market.observation import AT

Model = PPO | MaskablePPO | RecurrentPPO


def learn(vec_env: VecEnv, settings: SB3Learner, tracker: Tracker, *, seed: int, **options: Unpack[LoopOptions]) -> Trained:
    """Train until `settings.steps` agent-steps or `settings.time_limit_s`, whichever is first.

    vec_env  slots = providers of all networks
    seed     of weights, exploration and episodes
    steps    are whole rollouts: learning ends with the rollout that reaches them
    errors   CheckpointError, LearningError, PolicyError for a policy that learning cannot start from
    """
    model = build(vec_env, settings, seed)
    check_exportable(model, settings)
    if not options.get("resumed"):
        start_actor(model, vec_env, settings, seed)
    leagues = _seat_leagues(vec_env, settings, Actor(model.policy), seed) if settings.league else []
    with whitened(model.policy, model.policy.optimizer, enabled=settings.whiten):
        return fit(model, LoopCallback(leagues), settings, tracker, **options)


def _seat_leagues(vec_env: VecEnv, settings: SB3Learner, actor: Actor, seed: int) -> list[League]:
    """Give each scenario a league. The first reset, which SB3 makes with its seed, seats the opponents."""
    env = vec_env.unwrapped
    assert isinstance(env, MarketVecEnv) and settings.league
    random = torch.Generator().manual_seed(seed)
    markets: Sequence[TrainingBatch] = markets_of(env.batch)
    leagues = [League(settings.league, market, actor, random) for market in markets or [env.batch]]
    env.batch = SeatedBatch(env.batch, leagues)
    return leagues


def fit(
    model: Model, callback: LoopCallback, settings: SB3Learner | ReserveLearner, tracker: Tracker, **options: Unpack[LoopOptions]
) -> Trained:
    """Run SB3's own `learn` inside a TrainingLoop."""
    policy = model.policy
    parts: dict[str, Part] = {"policy": policy, "optimizer": policy.optimizer}
    parts |= {f"league_{index}": league for index, league in enumerate(callback.leagues) if league.settings.snapshots}
    with TrainingLoop.of(policy, parts, settings, tracker, **options) as loop:
        callback.loop = loop
        model.num_timesteps = loop.steps
        try:
            model.learn(settings.steps - loop.steps, callback, log_interval=None, reset_num_timesteps=False)  # type: ignore[arg-type]
        except ValueError as error:  # torch refuses to draw actions from a policy that is not finite
            if all(bool(weight.isfinite().all()) for weight in policy.parameters()):
                raise
            raise loop.diverged() from error
    return Trained(policy, loop.steps, loop.wall_s)


def _batch_of(vec_env: VecEnv) -> TrainingBatch | None:
    return vec_env.unwrapped.batch if isinstance(vec_env.unwrapped, MarketVecEnv) else None


def check_exportable(model: Model, settings: SB3Learner) -> None:
    assert model.env is not None
    check_own_network(model.policy, settings, _batch_of(model.env))


def start_actor(model: Model, vec_env: VecEnv, settings: SB3Learner, seed: int) -> bool:
    """Apply the warm start or the imitation of the settings; return whether they have one."""
    policy = model.policy
    if settings.warm_start:
        put_start(settings, policy.mlp_extractor.policy_net, policy.action_net, policy.pi_features_extractor)
    elif settings.imitation and (markets := markets_of(_batch_of(vec_env))) and settings.imitation.applies_in(markets[0].terms):
        teachers = imitate(settings.imitation, Actor(policy), markets, seed)
        print(f"{settings.name}: starts as a clone of {', '.join(dict.fromkeys(teachers))}", file=sys.stderr)
    else:
        return False
    return True


def explained_by_critic(rollout: RolloutBuffer) -> float:
    """Compute what the critic explains of the returns; SB3 counts absent providers, on which it learns nothing."""
    present = rollout.observations[..., AT.online] > 0.0
    return explained_variance(rollout.values[present], rollout.returns[present])


def learner_figures(model: BaseAlgorithm, explained: float) -> dict[str, float]:
    figures = model.logger.name_to_value | {"train/explained_variance": explained}
    return {key.replace("train/", "learner/"): float(value) for key, value in figures.items() if key != "train/n_updates"}


def build(vec_env: VecEnv, settings: SB3Learner, seed: int) -> Model:
    """Make an untrained learner on the processor: for nets of this size a GPU is slower."""
    torch.set_num_threads(settings.torch_threads)
    start = settings.learning_rate
    rollout_share = vec_env.unwrapped.num_envs * settings.rollout / settings.steps
    masked = settings.name in {"maskable_ppo", "ppo_fleet"}
    batch = _batch_of(vec_env)
    refine = partial(
        refined,
        peer_weight=settings.peer_weight,
        balance=settings.balance,
        balance_scenarios=settings.balance_scenarios,
        bounds=batch.bounds if isinstance(batch, Mixture) else (),
    )
    layout: dict[str, Any] = {"networks": batch.networks if batch else 1, "copies": batch.copies if batch else 1, "refine": refine}
    network = {
        "net_arch": list(settings.hidden),
        "activation_fn": ACTIVATIONS[settings.activation],
        **_features(settings.entries or settings.observation),
    }
    kind: Any
    if isinstance(settings, RecurrentLearner):
        kind, network["lstm_hidden_size"] = partial(RecurrentPPO, _policy_class(RecurrentPPO, settings)), settings.lstm_size
    else:
        kind, rollouts = (MaskablePPO, PresentMaskedRollouts) if masked else (PPO, PresentRollouts)
        kind = partial(kind, _policy_class(kind, settings), rollout_buffer_class=rollouts, rollout_buffer_kwargs=layout)
    rewards = ScaledRewards(vec_env, settings.reward_scale, settings.gamma)
    model: Model = kind(
        rewards,
        learning_rate=start if settings.schedule == "constant" else linear_schedule(start, rollout_share),
        n_steps=settings.rollout,
        batch_size=minibatch_rows(vec_env.num_envs * settings.rollout, settings.minibatch),
        n_epochs=settings.epochs,
        gamma=settings.gamma,
        gae_lambda=settings.gae_lambda,
        clip_range=settings.clip,
        target_kl=settings.target_kl,
        ent_coef=settings.ent_coef,
        vf_coef=settings.vf_coef,
        max_grad_norm=settings.max_grad_norm,
        policy_kwargs=network,
        seed=seed,
        device="cpu",
    )
    if isinstance(settings, RecurrentLearner):  # RecurrentPPO takes no buffer class
        spaces = model.observation_space, model.action_space
        states = cast("RecurrentRolloutBuffer", model.rollout_buffer).hidden_state_shape
        model.rollout_buffer = _PresentSequences(
            settings.rollout, *spaces, states, "cpu", settings.gae_lambda, settings.gamma, model.n_envs, **layout
        )
    else:
        rewards.policy = model.policy
    if not settings.policy_class:  # which may have a distribution of its own
        model.policy.action_dist = LevelsDistribution(get_action_dim(model.action_space))
    model.policy.action_net = with_fixed_heads(model.policy.action_net, batch, settings.heads, settings.fixed_levels)
    model.set_logger(Logger(folder=None, output_formats=[]))  # SB3's own would make a folder in the temporary directory
    return model


def linear_schedule(start: float, rollout_share: float) -> Callable[[float], float]:
    """Let a rollout learn at the rate of its first step. SB3 asks after its last, where nothing is left of the last rollout's."""
    return lambda left: start * min(left + rollout_share, 1.0)


def _policy_class(algorithm: type[Model], settings: SB3Learner) -> Any:
    base = algorithm.policy_aliases["MlpLstmPolicy" if algorithm is RecurrentPPO else "MlpPolicy"]
    own = import_named("agents.policy_class", settings.policy_class) if settings.policy_class else base
    if not (isinstance(own, type) and issubclass(own, base)):
        rule = f"must be a subclass of {base.__module__}.{base.__name__} for agents={settings.name}"
        raise ConfigError(f"agents.policy_class: {rule}, got {settings.policy_class}; derive it from that class")
    return own


def _features(view: str | tuple[str, ...] | None) -> dict[str, Any]:
    """Say to Stable-Baselines3 what stands before the first layer."""
    return {"features_extractor_class": ViewExtractor, "features_extractor_kwargs": {"view": view}} if view else {}


class ViewExtractor(BaseFeaturesExtractor):
    """A view in the form of Stable-Baselines3."""

    def __init__(self, observation_space: Space[Any], view: str | tuple[str, ...]) -> None:
        made = View(view, flatdim(observation_space))
        super().__init__(observation_space, made.size)
        self.view = made

    def forward(self, observations: torch.Tensor) -> torch.Tensor:
        seen: torch.Tensor = self.view(observations)
        return seen


class ScaledRewards(VecEnvWrapper):
    """Scales rewards: with large returns, the gradient of the value loss would dominate that of the policy.

    Where an episode ends by time, the last reward holds the value of what would have followed. Stable-Baselines3 asks for it
    slot by slot, which takes a tenth of a training; here one call answers for all.
    """

    def __init__(self, venv: VecEnv, scale: float, gamma: float = 1.0) -> None:
        super().__init__(venv)
        self.scale, self.gamma = scale, gamma
        self.policy: Any = None  # whose values count; None leaves them to Stable-Baselines3
        self.mean_reward = 0.0  # of the last step, as the market gave it

    def reset(self) -> Any:
        return self.venv.reset()

    def step_wait(self) -> Any:
        observations, rewards, dones, infos = self.venv.step_wait()
        self.mean_reward = float(rewards.mean())
        rewards = rewards * self.scale
        slots = [slot for slot in np.flatnonzero(dones) if infos[slot].get("TimeLimit.truncated")]
        if slots and self.policy is not None:
            last = torch.as_tensor(np.stack([infos[slot]["terminal_observation"] for slot in slots]))
            with torch.no_grad():
                rewards[slots] += self.gamma * self.policy.predict_values(last)[:, 0].numpy()
            for slot in slots:
                infos[slot]["TimeLimit.truncated"] = False  # it is done
        return observations, rewards, dones, infos


class PresentRollouts(RolloutBuffer):
    """Excludes the rows of absent providers from every minibatch, and refines the advantages of the others."""

    def __init__(
        self, *arguments: Any, networks: int = 1, copies: int = 1, refine: Callable[..., Any] = refined, **more: Any
    ) -> None:
        super().__init__(*arguments, **more)
        self.networks, self.copies, self._refine = networks, copies, refine

    def compute_returns_and_advantage(self, last_values: torch.Tensor, dones: np.ndarray) -> None:
        super().compute_returns_and_advantage(last_values, dones)
        by_network = self.advantages.reshape(self.buffer_size, self.networks, -1)
        present = self.observations[..., AT.online].reshape(by_network.shape) > 0.0
        self.advantages = self._refine(by_network, present, self.copies).reshape(self.advantages.shape)

    def get(self, batch_size: int | None = None) -> Generator[Any]:
        """Yield the minibatches of an epoch: as many as there would be with all rows."""
        if not self.generator_ready:
            rows = next(super().get())
            present = rows.observations[:, AT.online] > 0.0
            self._rows = type(rows)(*(column[present] for column in rows)) if present.sum() > 1 else rows
        count = len(self._rows.observations)
        parts = self.buffer_size * self.n_envs // batch_size if batch_size else 1
        for part in torch.randperm(count).tensor_split(max(1, min(parts, count // 2))):
            yield type(self._rows)(*(column.index_select(0, part) for column in self._rows))


class PresentMaskedRollouts(PresentRollouts, MaskableRolloutBuffer):
    """The same with action masks."""


class _PresentSequences(PresentRollouts, RecurrentRolloutBuffer):
    """The same for an LSTM: a minibatch holds whole rollouts of providers, with the steps of absence masked."""

    def get(self, batch_size: int | None = None) -> Generator[Any]:
        present = self.observations[..., AT.online] > 0.0
        if present.sum(axis=0).max() < 2:
            present[:] = True
        slots = np.flatnonzero(present.sum(axis=0) > 1)  # advantages are normalised, which takes two
        parts = self.buffer_size * self.n_envs // batch_size if batch_size else 1
        columns = self.observations, self.actions, self.values, self.log_probs, self.advantages, self.returns, self.episode_starts
        states = self.hidden_states_pi, self.cell_states_pi, self.hidden_states_vf, self.cell_states_vf
        for part in np.array_split(slots[torch.randperm(len(slots)).numpy()], min(parts, len(slots))):
            *rows, starts, mask = (torch.from_numpy(one[:, part]).transpose(0, 1).flatten(0, 1) for one in (*columns, present))
            first = tuple(torch.from_numpy(state[0][:, part]) for state in states)
            yield RecurrentRolloutBufferSamples._make([*rows, RNNStates(first[:2], first[2:]), starts, mask])


class LoopCallback(BaseCallback):
    """SB3 callback that reports steps and iterations to the training loop."""

    loop: TrainingLoop

    def __init__(self, leagues: Sequence[League] = ()) -> None:
        super().__init__()
        self.leagues = leagues

    def _on_step(self) -> bool:
        if self.loop.over:  # the time limit was reached
            return False
        self.loop.note(self.locals["env"].mean_reward)
        return True

    def _on_rollout_end(self) -> None:
        self._explained = explained_by_critic(self.locals["rollout_buffer"])

    def _on_rollout_start(self) -> None:
        """Close the iteration before: its gradient steps are done when the next rollout starts."""
        self._close()

    def _on_training_end(self) -> None:
        self._close()

    def _close(self) -> None:
        if self.model.num_timesteps > self.loop.steps and not self.loop.over:
            for league in self.leagues:
                league.remember(self.model.num_timesteps)
            self.loop.close(self.model.num_timesteps, self._figures())

    def _figures(self) -> dict[str, float]:
        return learner_figures(self.model, self._explained)
