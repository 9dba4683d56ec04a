"""Layers that give a network of some entries and heads the layout of every exported policy, so that any node runs it."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

import torch

from wwwserve.envs.selection import Names, Selection
from wwwserve.market.action import OPEN_ACTION_NAMES, head_sizes, mask_index
from wwwserve.market.observation import AT

_GAP = 30.0
"""Between the logits of a fixed head, so that sampling gives its level or, if that is masked, the lowest allowed one."""


class Entries(torch.nn.Module):
    """Picks entries of an observation by name."""

    def __init__(self, names: Sequence[str]) -> None:
        super().__init__()
        self.names = list(names)
        self.indices = torch.nn.Buffer(torch.tensor([getattr(AT, name) for name in names]), persistent=False)

    def forward(self, observations: torch.Tensor) -> torch.Tensor:
        return observations.index_select(-1, self.indices)


class PartlyFixedHeads(torch.nn.Linear):
    """Shares the parameters of an actor's last layer, and replaces the logits of some heads by constants."""

    def __init__(self, layer: Any, fixed: Mapping[str, int]) -> None:
        super().__init__(layer.in_features, layer.out_features, device="meta")
        self.weight, self.bias, self.fixed = layer.weight, layer.bias, dict(fixed)
        self.learned = [name for name in OPEN_ACTION_NAMES[: len(head_sizes(self.out_features))] if name not in fixed]
        self.is_fixed = torch.nn.Buffer(torch.zeros(self.out_features, dtype=torch.bool), persistent=False)
        self.fixed_logits = torch.nn.Buffer(torch.zeros(self.out_features), persistent=False)
        for name, fixed_level in fixed.items():
            head = OPEN_ACTION_NAMES.index(name)
            for level in range(head_sizes(self.out_features)[head]):
                self.is_fixed[mask_index(head, level)] = True
                self.fixed_logits[mask_index(head, level)] = 0.0 if level == fixed_level else -_GAP * (level + 1)

    def forward(self, features: torch.Tensor) -> torch.Tensor:
        return torch.where(self.is_fixed, self.fixed_logits, super().forward(features))


def with_fixed_heads(layer: Any, batch: Any, heads: Names, fixed_levels: Mapping[str, int] | None) -> Any:
    """Return the last layer of an actor that learns only some heads in a batch of markets."""
    selection = Selection.of(batch, heads, fixed_levels, None)
    if not selection:
        return layer
    if _is_linear(layer):
        return PartlyFixedHeads(layer, selection.fixed)
    return torch.nn.Sequential(layer, PartlyFixedHeads(_identity(sum(selection.all_sizes)), selection.fixed))


def _is_linear(layer: torch.nn.Module) -> bool:
    return type(layer) is torch.nn.Linear and isinstance(layer.weight, torch.nn.Parameter) and layer.bias is not None


def _identity(size: int) -> torch.nn.Linear:
    layer = torch.nn.Linear(size, size, device="meta")
    layer.weight = torch.nn.Parameter(torch.eye(size), requires_grad=False)
    layer.bias = torch.nn.Parameter(torch.zeros(size), requires_grad=False)
    return layer


def selection_of(policy: torch.nn.Module) -> Selection | None:
    """Return the selection of the environment in which a policy with an `action_space` was trained."""
    return getattr(getattr(policy, "action_space", None), "selection", None)


def widen(actor: Any, selection: Selection) -> None:
    """Let an actor that was trained on a selection read whole observations, and give logits for all heads."""
    actor.observation_size = selection.observation_size
    if selection.entries:
        actor.features = torch.nn.Sequential(Entries(selection.entries), actor.features)
    if selection.fixed:
        placement = torch.eye(sum(selection.all_sizes))[:, selection.mask_indices]
        own = actor.heads
        layer = own if _is_linear(own) else _identity(sum(selection.sizes))
        layer.weight = torch.nn.Parameter(placement @ layer.weight)
        layer.bias = torch.nn.Parameter(placement @ layer.bias)
        layer.out_features = len(placement)
        heads = PartlyFixedHeads(layer, selection.fixed)
        actor.heads = heads if layer is own else torch.nn.Sequential(own, heads)


class Selected(torch.nn.Module):
    """Lets any network of a selection read whole observations. Logits of some heads become those of all, and flat outputs stay.

    flat   LOGITS or Q_VALUES for a network over flat actions
    """

    def __init__(self, network: torch.nn.Module, selection: Selection, flat: str | None) -> None:
        super().__init__()
        self.features = torch.nn.Identity()
        self.network = network
        self.heads = torch.nn.Identity()
        self.memory_size = getattr(network, "memory_size", 0)
        self.flat_entries = {"flat": flat, "heads": selection.learned, "fixed_levels": selection.fixed} if flat else {}
        widen(self, replace(selection, heads=None, fixed_levels=None) if flat else selection)

    def forward(self, observation: torch.Tensor, memory: torch.Tensor | None = None) -> Any:
        if memory is None:
            return self.heads(self.network(self.features(observation)))
        scores, memory = self.network(self.features(observation), memory)
        return self.heads(scores), memory


def card_entries(actor: torch.nn.Module) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return what a card says of these layers, under `observation` and under `action`."""
    observation, action = {}, {}
    for layer in actor.modules():
        if isinstance(layer, Entries):
            observation = {"entries": layer.names}
        elif isinstance(layer, PartlyFixedHeads):
            action = {"heads": layer.learned, "fixed_levels": layer.fixed}
        elif isinstance(layer, Selected):
            action = layer.flat_entries
    return observation, action
