"""Lets an optimiser step as if the inputs of a network's layers had mean 0, variance 1 and no correlation.

Entries of an observation differ widely in spread, and many say nearly the same; what decides an action is often the
difference of two. Gradient steps on such inputs crawl. Here the steps are transformed instead of the inputs, so that the network
stays a plain one: export, checkpoints and warm starts know nothing of it, and new statistics don't change what it computes.
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

import torch
from torch import Tensor, nn

from wwwserve.agents.export.selection_layers import PartlyFixedHeads

INPUT_SPREAD, HIDDEN_SPREAD = 0.06, 0.3
"""An entry of the observation, or a hidden unit, that varies by less is not enlarged; the weights of a constant one stay."""
DAMPING = 3.0
"""Added to the variance of each direction: whitening in full enlarges the noise of a policy gradient, too, and learns worse."""
EVERY = 12
"""Gradient steps between two updates of the statistics."""
SLOWEST = 0.1
"""Least weight of a minibatch in them."""


class _Whitening:
    """Statistics of one layer's inputs, and the change of coordinates around a gradient step."""

    def __init__(self, weight: Tensor, bias: Tensor) -> None:
        self.weight, self.bias, self.steps = weight, bias, 0
        inputs = weight.shape[1]
        self.mean = torch.zeros(inputs)
        self.square = torch.zeros(inputs, inputs)
        self.matrix = torch.eye(inputs)  # white inputs are (inputs - mean) @ matrix
        self.before = weight.detach().clone()

    def observe(self, _layer: nn.Module, arguments: tuple[Tensor, ...]) -> None:
        inputs = next(iter(arguments), None)
        if not torch.is_grad_enabled() or self.steps % EVERY or not isinstance(inputs, Tensor) or not inputs.isfinite().all():
            return
        rows = inputs.detach().reshape(-1, inputs.shape[-1])
        weight = max(SLOWEST, 1 / (1 + self.steps / EVERY))
        self.mean.lerp_(rows.mean(0), weight)
        self.square.lerp_(rows.T @ rows / len(rows), weight)
        covariance = self.square - self.mean.outer(self.mean)
        variance = covariance.diagonal().clamp(min=0)
        scale = variance.sqrt() / (variance + (HIDDEN_SPREAD if inputs.requires_grad else INPUT_SPREAD) ** 2)
        variances, directions = _eigh(covariance * scale.outer(scale))
        self.matrix = scale[:, None] * (directions * (variances + DAMPING).rsqrt()) @ directions.T

    @torch.no_grad()
    def before_step(self, *_: object) -> None:
        weight, bias = self.weight, self.bias
        if weight.grad is not None and bias.grad is not None:  # a layer may be frozen or unused
            weight.grad = (weight.grad - bias.grad.outer(self.mean)) @ self.matrix
        self.before.copy_(weight)

    @torch.no_grad()
    def after_step(self, *_: object) -> None:
        step = (self.weight - self.before) @ self.matrix.T
        self.weight.copy_(self.before + step)
        self.bias.sub_(step @ self.mean)
        self.steps += 1


def _eigh(matrix: Tensor) -> list[Tensor]:
    """Where many inputs are constant, single precision sometimes fails, with an error or with NaN."""
    with suppress(torch.linalg.LinAlgError):
        parts = list(torch.linalg.eigh(matrix))
        if all(part.isfinite().all() for part in parts):
            return parts
    return [part.float() for part in torch.linalg.eigh(matrix.double().round(decimals=9))]


def _input_parameters(layer: nn.Module) -> list[Tensor]:
    """Return the weight and bias that a layer applies to its input; none if they are frozen, missing or computed."""
    if type(layer) not in {nn.Linear, nn.LSTM, PartlyFixedHeads}:
        return []
    own = dict(layer.named_parameters(recurse=False))
    names = ("weight_ih_l0", "bias_ih_l0") if isinstance(layer, nn.LSTM) else ("weight", "bias")
    is_plain = all(name in own and own[name].requires_grad and own[name].dtype == torch.float32 for name in names)
    return [own[name] for name in names] if is_plain else []


@contextmanager
def whitened(network: nn.Module, optimizer: torch.optim.Optimizer, *, enabled: bool = True) -> Iterator[None]:
    """Whiten the steps that `optimizer` takes for the linear layers and LSTM inputs of `network`; other layers keep theirs."""
    with ExitStack() as hooks:
        for layer in network.modules():
            if enabled and (parameters := _input_parameters(layer)):
                one = _Whitening(*parameters)
                hooks.enter_context(layer.register_forward_pre_hook(one.observe))
                hooks.enter_context(optimizer.register_step_pre_hook(one.before_step))
                hooks.enter_context(optimizer.register_step_post_hook(one.after_step))
        yield
