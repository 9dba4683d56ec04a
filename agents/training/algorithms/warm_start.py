"""Loads an exported policy into a learner's actor."""

from collections import OrderedDict

import torch

from wwwserve.agents.policies.export_check import TOLERANCE, gap
from wwwserve.agents.policies.export_layers import WARM_START_RULE, linear_layers
from wwwserve.agents.policies.policy import OnnxPolicy
from wwwserve.agents.policies.registry import PolicyError, folder_of, markups_of
from wwwserve.agents.policies.selection_layers import PartlyFixedHeads
from wwwserve.agents.training.config.settings import Learner
from wwwserve.market.action import mask_width
from wwwserve.market.observation import SIZE_BY_VERSION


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
