"""Compares an exported policy with the trained model, on observations from the simulator."""

import math
from functools import cache
from typing import Any

import numpy as np
import torch
from sb3_contrib.common.recurrent.type_aliases import RNNStates
from stable_baselines3.common.policies import BasePolicy
from stable_baselines3.common.vec_env import VecNormalize

from wwwserve.agents.export.actors import RECURRENT_RULE, SERVABLE, ActorPolicy
from wwwserve.agents.export.libraries import Network
from wwwserve.agents.policies.policy import OnnxPolicy, UniformPolicy
from wwwserve.agents.policies.registry import PolicyError
from wwwserve.envs.config_files import Simulation, scenario, terms
from wwwserve.envs.selection import Selection
from wwwserve.envs.spaces import flat_masks
from wwwserve.market.action import MASK_SIZE, mask_width
from wwwserve.market.market_config import OPEN_VERSION
from wwwserve.market.observation import OBSERVATION_SIZE, SIZE_BY_VERSION, mask_size

TOLERANCE = 1e-5
"""Largest difference between a logit of torch and of ONNX, relative to the largest logit if that exceeds 1."""
LOG_PROB_TOLERANCE = 1e-4
"""The same for the log-probability of an action, which sums the errors of all heads."""
_SIMULATIONS = {2: ("wwwserve", "quotes"), 3: ("waves", "elastic"), 4: ("fleets", "elastic"), 5: ("waves", "open")}
"""Scenario and market by observation version."""
_STEPS = 32


def real_observations(version: int) -> np.ndarray:
    """Return (steps, providers, entries) under random actions, of providers that are online and of others."""
    return _real_steps(version)[0]


@cache
def _real_steps(version: int) -> tuple[np.ndarray, np.ndarray]:
    env, market = _SIMULATIONS[version]
    batch = Simulation(env=scenario(env), market=terms(market)).batch(networks=2)
    player, steps, masks = UniformPolicy(0), [], []
    for _ in range(_STEPS):
        steps.append(np.concatenate(batch.observations))
        masks.append(np.concatenate(batch.masks))
        batch.step(player.act(steps[-1], masks[-1]))
    return np.array(steps), np.array(masks)


def next_logits(policy: OnnxPolicy, observations: np.ndarray) -> np.ndarray:
    logits = policy.logits(observations)
    if policy.memory:
        policy.memory.advance()
    return logits


def check_logits(actor: torch.nn.Module, size: int, name: str, flat: Selection | None, prices: int) -> None:
    rule = (
        f"{name}: the actor must map observations (n, {SIZE_BY_VERSION[3]}) or (n, {OBSERVATION_SIZE}) to logits (n, {MASK_SIZE})"
        f", or (n, {SIZE_BY_VERSION[OPEN_VERSION]}) to (n, {mask_width(prices)}) for {prices} price_levels"
        ", or to a logit or Q-value for each flat action"
    )
    way_out = f"pass the heads of a network that has only some, and {SERVABLE}"
    try:
        logits = ActorPolicy(actor, 0).step(np.zeros((2, size), np.float32))
    except Exception as error:
        raise PolicyError(f"{rule}, got {error!r}; {way_out}. {RECURRENT_RULE}") from error
    if logits.shape != (2, math.prod(flat.sizes) if flat else mask_size(size, prices)):
        raise PolicyError(f"{rule}, got {logits.shape} for n = 2; {way_out}")


def check_decisions(actor: torch.nn.Module, name: str) -> None:
    """A node asks for one provider at a time, so a row's logits must follow from that row and its memory alone."""
    player = ActorPolicy(actor, 0)
    rows = np.concatenate(real_observations(player.observation_version))

    def first_step(part: np.ndarray) -> np.ndarray:
        player.reset(math.inf)
        return player.step(part.copy())

    logits, again, alone = map(first_step, (rows, rows, rows[-1:]))
    if not np.isfinite(logits).all():
        rule = f"the logits must be finite on observations from the simulator, got {logits[~np.isfinite(logits)][0]}"
        raise PolicyError(f"{name}: {rule}; entries are often 0, so add a small constant before a logarithm or a division")
    tolerance = TOLERANCE * max(1.0, np.abs(logits).max())
    if np.abs(again - logits).max() > tolerance:
        raise PolicyError(f"{name}: the same observation must give the same logits; turn noise off in eval mode. {RECURRENT_RULE}")
    if not np.abs(alone[0] - logits[-1]).max() <= tolerance:
        advice = "use LayerNorm or running statistics in place of statistics of the batch"
        raise PolicyError(f"{name}: a provider's logits must not depend on the other rows, since a node has only its own; {advice}")


def gap(policy: OnnxPolicy, actor: torch.nn.Module) -> float:
    """Find the largest difference of a logit from torch's, on observations from the simulator, as TOLERANCE measures it."""
    steps = real_observations(policy.observation_version)
    expected, largest = ActorPolicy(actor, 0), []
    policy.reset(math.inf)
    for step in steps:  # in sequence, so that a memory counts
        logits = expected.step(step.copy())
        largest.append(np.abs(next_logits(policy, step) - logits).max() / max(1.0, np.abs(logits).max()))
    return float(np.max(largest))


def check_translation(exported: OnnxPolicy, actor: torch.nn.Module) -> None:
    error = gap(exported, actor)
    if not error <= TOLERANCE:
        advice = "avoid operations that enlarge rounding errors, such as a division by nearly 0"
        raise PolicyError(f"{exported.name}: ONNX and torch must agree to {TOLERANCE:g}, got {error:g}; {advice}")


def check_log_probs(trained: BasePolicy, exported: OnnxPolicy, selection: Selection, statistics: VecNormalize | None) -> None:
    error = log_prob_gap(exported, trained, selection, statistics)
    if not error <= LOG_PROB_TOLERANCE:
        raise PolicyError(
            f"{exported.name}: the export must act as {type(trained).__name__} does, but their log-probabilities differ by "
            f"{error:.2g}; compute the logits only in the features extractor, mlp_extractor.forward_actor and action_net, "
            "or export a torch module that maps observations to logits"
        )


def check_scores(trained: Network, exported: OnnxPolicy, selection: Selection, statistics: VecNormalize | None) -> None:
    error = score_gap(exported, trained, selection, statistics)
    if not error <= LOG_PROB_TOLERANCE:
        raise PolicyError(
            f"{exported.name}: the export must act as the trained policy does, but their outputs differ by {error:.2g}; "
            "use masks only to forbid actions, or export a torch module that maps observations to logits or Q-values"
        )


def score_gap(exported: OnnxPolicy, trained: Network, selection: Selection, vec_normalize: VecNormalize | None) -> float:
    """Ask a library for its logits or Q-values under masks, and return the largest error in those of allowed actions.

    The error is relative to the largest one, if that exceeds 1.
    """
    rows, masks = (np.concatenate(steps) for steps in _real_steps(exported.observation_version))
    masks = np.pad(masks[:, :MASK_SIZE], ((0, 0), (0, sum(selection.all_sizes) - MASK_SIZE)), constant_values=1)  # any prices
    allowed = masks[:, selection.mask_indices]
    scores = exported.logits(rows)
    if exported.flat:
        allowed = flat_masks(allowed, selection.sizes)
    else:
        scores = scores[:, selection.mask_indices]
    seen = rows[:, selection.entry_indices]
    normalized = vec_normalize.normalize_obs(seen) if vec_normalize else seen
    with torch.no_grad(), torch.random.fork_rng(devices=[]):
        expected = trained.scorer(torch.tensor(normalized), torch.tensor(allowed != 0)).numpy()
    return float(np.abs(scores - expected)[allowed != 0].max() / max(1.0, np.abs(scores).max()))


def log_prob_gap(exported: OnnxPolicy, trained: BasePolicy, selection: Selection, vec_normalize: VecNormalize | None) -> float:
    """Let an SB3 policy act as it does in training, and return the largest error in the log-probability of its actions.

    The error is relative to the largest logit, if that exceeds 1.
    """
    steps = real_observations(exported.observation_version)
    seen = steps[..., selection.entry_indices]
    normalized = vec_normalize.normalize_obs(seen) if vec_normalize else seen
    exported.reset(math.inf)
    logits = torch.from_numpy(np.array([next_logits(exported, step) for step in steps]))
    was_training = trained.training
    device = trained.device
    trained.set_training_mode(False)
    try:
        trained.to("cpu")  # a GPU may multiply in TF32, whose rounding alone exceeds the tolerance
        with torch.no_grad(), torch.random.fork_rng(devices=[]):
            actions, expected = _rollout(trained, torch.tensor(normalized, device="cpu"))
    finally:
        trained.to(device)
        trained.set_training_mode(was_training)
    actions = actions.reshape(*logits.shape[:2], -1)
    heads = [logits] if exported.flat else torch.split(logits[..., selection.mask_indices], list(selection.sizes), -1)
    chosen = [head.log_softmax(-1).gather(-1, actions[..., [index]]) for index, head in enumerate(heads)]
    log_probs = torch.cat(chosen, -1).sum(-1)
    return float((log_probs - expected).abs().max() / logits.abs().max().clamp(min=1.0))


def _rollout(policy: Any, steps: torch.Tensor) -> tuple[torch.Tensor, torch.Tensor]:
    memory: list[Any] = []  # the LSTM's states and the starts of episodes
    if hasattr(policy, "lstm_actor"):
        zeros = steps.new_zeros(policy.lstm_actor.num_layers, steps.shape[1], policy.lstm_actor.hidden_size)
        memory = [RNNStates((zeros, zeros), (zeros, zeros)), steps.new_zeros(steps.shape[1])]
    actions, log_probs = [], []
    for observations in steps:
        action, _, log_prob, *states = policy(observations, *memory)
        memory[:1] = states
        actions.append(action)
        log_probs.append(log_prob)
    return torch.stack(actions), torch.stack(log_probs)
