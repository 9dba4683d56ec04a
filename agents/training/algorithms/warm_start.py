"""Loads an exported policy into a learner's actor."""

from collections import OrderedDict
from collections.abc import Sequence
from typing import Any

import torch

from wwwserve.agents.export.check import TOLERANCE, gap
from wwwserve.agents.export.layers import WARM_START_RULE, linear_layers
from wwwserve.agents.export.selection_layers import PartlyFixedHeads
from wwwserve.agents.policies.policy import OnnxPolicy
from wwwserve.agents.policies.registry import PolicyError, find, folder_of, markups_of
from wwwserve.agents.training.config.settings import Learner
from wwwserve.errors import warn_once
from wwwserve.market.action import OPEN_ACTION_NAMES, head_sizes, mask_index, mask_width
from wwwserve.market.observation import SIZE_BY_VERSION

_FIXED_LOGIT = 5.0
"""It gives a level a probability of 99%."""


def put_start(settings: Learner, hidden: torch.nn.Module, heads: torch.nn.Module, view: torch.nn.Module | None = None) -> None:
    """Put the weights of the policy `settings.warm_start` into an actor, given as its hidden layers and the last one.

    view     what the actor makes of an observation, which must be the policy's own
    errors   PolicyError for a policy that cannot be served, or has other layers than `settings.hidden`
    """
    folder = folder_of(str(settings.warm_start))
    assert folder is not None, "the settings refuse a policy that is not there"
    policy, actor = OnnxPolicy(folder), torch.nn.Sequential(OrderedDict(hidden=hidden, heads=heads))
    layers = linear_layers(folder)
    sizes = [len(bias) for _, bias in layers[:-1]]
    if sizes != list(settings.hidden):
        raise PolicyError(
            f"agents.warm_start: {policy.name} has hidden layers {sizes}, and agents.hidden is {list(settings.hidden)}; "
            f"write agents.hidden={str(sizes).replace(' ', '')}, or start from another policy"
        )
    weights = dict(zip(actor.state_dict(), (torch.tensor(array) for layer in layers for array in layer), strict=True))
    first, own = next(iter(actor.state_dict().items()))
    added = max(own.shape[1] - SIZE_BY_VERSION[policy.observation_version], 0) if own.shape[1] in SIZE_BY_VERSION.values() else 0
    if own.shape[1] in SIZE_BY_VERSION.values():
        newer = max(own.shape[1] - len(policy.card["observation"]["names"]), 0)
        weights[first] = torch.nn.functional.pad(weights[first], (0, newer))  # an older policy ignores the newer entries
    new_logits = len(actor.state_dict()["heads.bias"]) - mask_width(len(markups_of(policy.card)))
    if new_logits < 0:
        raise PolicyError(f"agents.warm_start: {policy.name} sets prices, and this market has none; use market=open")
    for name in ("heads.weight", "heads.bias"):  # a new price head draws all levels alike
        weights[name] = torch.cat([weights[name], torch.zeros(new_logits, *weights[name].shape[1:])])
    if {name: weight.shape for name, weight in weights.items()} != {name: own.shape for name, own in actor.state_dict().items()}:
        raise PolicyError(
            f"agents.warm_start: the layers of {policy.name} map {layers[0][0].shape[1]} inputs to {len(layers[-1][1])} logits, "
            f"and this learner's map {own.shape[1]} to {len(actor.state_dict()['heads.bias'])}; "
            "use the env, market, agents.entries and agents.observation of its card, or start from another policy"
        )
    actor.load_state_dict(weights)
    stored_heads = PartlyFixedHeads(heads, policy.card["action"].get("fixed_levels", {}))
    as_stored = (
        torch.nn.ZeroPad1d((0, added)),
        view or torch.nn.Identity(),
        hidden,
        stored_heads,
        torch.nn.ZeroPad1d((0, -new_logits)),
    )
    found = gap(policy, torch.nn.Sequential(*as_stored))
    if not found <= TOLERANCE:
        raise PolicyError(
            f"agents.warm_start: the layers of {policy.name} compute something else in this learner (logits differ by {found:g}); "
            f"{WARM_START_RULE}, and the same agents.entries and agents.observation"
        )
    _keep_fixed_levels(heads, policy, find(str(settings.warm_start)).levels or ())


@torch.no_grad()
def _keep_fixed_levels(heads: Any, policy: OnnxPolicy, held: Sequence[int]) -> None:
    """Let heads that the policy has fixed, or that its suffix holds, begin at those levels. They can still learn to leave them."""
    sizes = head_sizes(len(heads.bias))
    if len(held) > len(sizes) or any(level >= size for level, size in zip(held, sizes, strict=False)):
        raise PolicyError(f"agents.warm_start: the suffix must hold levels below {list(sizes)}, got {list(held)}; correct it")
    suffix = {name: level for name, level in zip(OPEN_ACTION_NAMES, held, strict=False) if level >= 0}
    fixed_here = getattr(heads, "fixed", {})
    for name, level in (policy.card["action"].get("fixed_levels", {}) | suffix).items():
        head = OPEN_ACTION_NAMES.index(name)
        if name not in fixed_here:
            rows = slice(mask_index(head, 0), mask_index(head, sizes[head]))
            heads.weight[rows] = 0.0
            heads.bias[rows] = -torch.arange(sizes[head])  # where the mask forbids the level, the lowest allowed one is likeliest
            heads.bias[mask_index(head, level)] = _FIXED_LOGIT
        elif fixed_here[name] != level:
            warn_once(
                f"agents.warm_start: {policy.name} has {name} at level {level}, and this run fixes it at {fixed_here[name]}; "
                f"to keep it, set agents.fixed_levels.{name}={level}"
            )
