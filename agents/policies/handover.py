"""Serves a policy as it was trained: while its inputs stay far outside the ranges on its card, the default provider decides.

A node and the simulator share `Standby`, InputDrift and wwwserve/market/autoscaler/handover.py.
"""

import numpy as np

from wwwserve.agents.policies.inference import Drawing, Draws, OnnxPolicy, PartlyFixedPolicy
from wwwserve.agents.policies.interface import Actions, Policy
from wwwserve.agents.policies.registry import NODE_POLICIES, PolicyError, default_provider, read_card, shipped_folder
from wwwserve.market.action import PRICE_LEVELS
from wwwserve.market.market_config import MarketConfig
from wwwserve.market.observation import FLEET_VERSION


def why_no_handover(policy: Policy, terms: MarketConfig) -> str | None:
    """Return None if the policy can hand over in this market."""
    if not isinstance(policy, OnnxPolicy) or not policy.card["observation"].get("ranges"):
        return "it has no card with the ranges of its training"
    if isinstance(policy, PartlyFixedPolicy):
        return "the default provider would not keep the levels that you have fixed"
    if not terms.payment or policy.observation_version == FLEET_VERSION:
        return "its game has no default provider"
    if terms.markups != PRICE_LEVELS:
        return "the default provider does not know this market's levels of price"
    return None


class Standby:
    """The default provider, beside a trained policy. It takes that policy's draws, so a node's replay has no state to restore."""

    _resumed: tuple[Draws, int] | None = None  # saved draws, and the policy's decisions when they were resumed

    def __init__(self, policy: Drawing, terms: MarketConfig) -> None:
        self._policy = policy
        self._load(default_provider(terms))

    def _load(self, name: str) -> None:
        """Take a name, or the checksum of a policy's weights."""
        folders = (shipped_folder(one) for one in NODE_POLICIES)
        folder = next((one for one in folders if name in (one.name, read_card(one)["policy_sha256"])), None)
        if folder is None:
            raise PolicyError(f"the target of a handover must be {' or '.join(NODE_POLICIES)}, got {name}; upgrade wwwserve")
        self.name = folder.name
        self._default = OnnxPolicy(folder)
        self.checksum: str = self._default.card["policy_sha256"]
        self._default.lacks_market = False  # the quote stays that of the policy

    @property
    def next_draws(self) -> Draws:
        draws = self._policy.next_draws
        if self._resumed is None:
            return draws
        saved, decisions = self._resumed
        return saved._replace(decisions=saved.decisions + max(draws.decisions - decisions, 0))

    def resume(self, saved: Draws, name: str) -> None:
        """Continue from earlier draws. They advance with the policy, which is the caller's and stays as it is."""
        if name != self.checksum:
            self._load(name)
        draws = self._policy.next_draws
        self._resumed = None if saved == draws else (saved, draws.decisions)

    def take_over(self, levels: Actions, rows: np.ndarray, observation: np.ndarray, mask: np.ndarray) -> Actions:
        """Replace the `rows`, a mask, of the levels that the policy has just chosen."""
        if not rows.any():
            return levels
        self._default.copy_draws(self)
        return np.where(rows[:, None], self._default.act(observation, mask), levels)


class HandedOverPolicy:
    """Asks the policy for all rows, so that its memory and draws go on, and the default provider for those handed over."""

    def __init__(self, player: Policy, standby: Standby, rows: np.ndarray) -> None:
        self._player = player
        self._standby = standby
        self._rows = rows

    def reset(self, decision_interval_s: float) -> None:
        self._player.reset(decision_interval_s)

    def act(self, observation: np.ndarray, mask: np.ndarray) -> Actions:
        return self._standby.take_over(self._player.act(observation, mask), self._rows, observation, mask)
