"""Identifies a policy or a trained reserve by its content: every training exports a folder of the same name."""

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from live_bridge.node.deployment.user_code import code_sha256
from wwwserve.agents.policies.policy import LoadedPolicy, OnnxPolicy, source_folder
from wwwserve.agents.policies.registry import CARD_FILE, user_code_of
from wwwserve.reserve_model import ReserveModel

CHECKSUM_DIGITS = 12
MAX_TEXT = 300


@dataclass(frozen=True)
class Version:
    """Each checksum is the beginning of a SHA-256. A built-in rule has only a name."""

    name: str
    checksum: str | None = None  # of the weights, or else of the code
    card_checksum: str | None = None  # a card holds the quote weights, and decides the policy's role
    code_checksum: str | None = None
    run: str | None = None  # the name of the training run's folder
    reproduce: str | None = None
    wandb: str | None = None

    def __str__(self) -> str:
        return f"{self.name} ({self.checksum})" if self.checksum else self.name

    def difference_from(self, running: Mapping[str, Any]) -> str:
        """Compare these files with the version that a node reports; empty if they agree."""
        theirs = Version(running["name"], running.get("checksum"))
        if (theirs.name, theirs.checksum) != (self.name, self.checksum):
            return f"the node runs {theirs}, but the files on disk hold {self}"
        for part, checksum in (("card", self.card_checksum), ("code", self.code_checksum)):
            if running.get(f"{part}_checksum") != checksum:
                return f"the {part} of {self} has changed on disk since the node loaded it"
        return ""


def policy_version(loaded: LoadedPolicy, setting: str) -> Version:
    code = code_sha256()[:CHECKSUM_DIGITS] if user_code_of(setting) else None
    policy = loaded.policy
    folder = source_folder(loaded)
    card = hashlib.sha256((folder / CARD_FILE).read_bytes()).hexdigest()[:CHECKSUM_DIGITS] if folder else None
    if not isinstance(policy, OnnxPolicy):
        return Version(loaded.name, checksum=code, card_checksum=card, code_checksum=code)
    return Version(
        loaded.name,
        checksum=policy.card["policy_sha256"][:CHECKSUM_DIGITS],
        card_checksum=card,
        code_checksum=code,
        run=_text(policy.card, "run"),
        reproduce=_text(policy.card, "reproduce"),
        wandb=_text(policy.card, "wandb"),
    )


def reserve_version(model: ReserveModel) -> Version:
    assert model.card
    return Version(
        _text(model.card, "name") or "reserve",
        checksum=model.card["sha256"][:CHECKSUM_DIGITS],
        run=_text(model.card, "run"),
        reproduce=_text(model.card, "command"),
        wandb=_text(model.card, "wandb"),
    )


def _text(card: Mapping[str, Any], key: str) -> str | None:
    value = card.get(key)
    return value[:MAX_TEXT] if value and isinstance(value, str) else None
