"""Plays and exports what a learner has trained: one network that all providers share, or a lineup with one for each."""

import hashlib
from pathlib import Path

import torch
import yaml

from wwwserve.agents.export.actors import ActorPolicy, actor_of
from wwwserve.agents.export.export import Origin, export
from wwwserve.agents.policies.policy import Lineup, LoadedPolicy, member_seed
from wwwserve.agents.policies.registry import CARD_FILE, POLICY_FILE, member_folder, read_card
from wwwserve.atomic_io import write_whole


def copy_actors(trained: torch.nn.Module, name: str) -> torch.nn.Module:
    if isinstance(trained, torch.nn.ModuleList):
        return torch.nn.ModuleList(actor_of(policy, name) for policy in trained)
    return actor_of(trained, name)


def playable(trained: torch.nn.Module, seed: int, decision_interval_s: float) -> LoadedPolicy:
    """Return a copy that plays as its export would."""
    if isinstance(trained, torch.nn.ModuleList):
        members = [playable(policy, member_seed(seed, index), decision_interval_s) for index, policy in enumerate(trained)]
        return LoadedPolicy("learner", "policy", "market", Lineup("learner", members))
    return LoadedPolicy("learner", "policy", "market", ActorPolicy(actor_of(trained, "learner"), seed, decision_interval_s))


def export_trained(trained: torch.nn.Module, folder: Path, origin: Origin) -> Path:
    """Export a policy. A lineup becomes a folder of policies, with a card that counts them."""
    if not isinstance(trained, torch.nn.ModuleList):
        return export(trained, folder, origin)
    cards = [read_card(export(policy, member_folder(folder, index), origin)) for index, policy in enumerate(trained)]
    digest = hashlib.sha256("".join(card["policy_sha256"] for card in cards).encode()).hexdigest()
    card = {"members": len(cards), **cards[0], "name": folder.name, "policy_sha256": digest}
    write_whole(folder / CARD_FILE, yaml.safe_dump(card, sort_keys=False).encode())
    (folder / POLICY_FILE).unlink(missing_ok=True)  # of an earlier run in this folder
    return folder
