"""The activations of all learners. Torch's tanh takes a third of an update's time, and the logistic function half as long."""

from typing import Any

import torch
from torch import Tensor, nn


class _FastTanh(torch.autograd.Function):
    """tanh x = 2 / (1 + exp(-2 x)) - 1, exact to a rounding error of 1."""

    @staticmethod
    def forward(ctx: Any, inputs: Tensor) -> Tensor:
        out = (inputs * 2).sigmoid_().mul_(2).sub_(1)
        ctx.save_for_backward(out)
        return out

    @staticmethod
    def backward(ctx: Any, gradient: Tensor) -> Tensor:
        (out,) = ctx.saved_tensors
        found: Tensor = torch.ops.aten.tanh_backward(gradient, out)
        return found


class Tanh(nn.Tanh):
    """The same as nn.Tanh; exported policies have the plain one."""

    def forward(self, inputs: Tensor) -> Tensor:
        out: Tensor = inputs.tanh() if torch.compiler.is_compiling() else _FastTanh.apply(inputs)
        return out


ACTIVATIONS: dict[str, type[nn.Module]] = {
    "tanh": Tanh,
    "relu": nn.ReLU,
    "leaky_relu": nn.LeakyReLU,
    "elu": nn.ELU,
    "gelu": nn.GELU,
    "silu": nn.SiLU,
}
