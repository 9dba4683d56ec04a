"""Owners that leave the policy of their peers. `crossplay` and `exploit` both play this game, so their figures agree."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

import numpy as np

from wwwserve.agents.evaluation.scoring import Array, OnInstall, Seat, score
from wwwserve.agents.evaluation.trained_game import describe_limits, trained_limits, trained_overrides
from wwwserve.agents.policies.interface import card_of
from wwwserve.agents.policies.policy import LoadedPolicy, PolicyLike, load
from wwwserve.conf.compose import as_overrides, configure, values_of
from wwwserve.envs.config_files import Simulation
from wwwserve.errors import warn_once
from wwwserve.market.quote_function import QuoteFunction

_TEAM_SHARE = "env.reward.team_share"
_OF_EACH_POLICY = "env.limits", "env.size_estimator", _TEAM_SHARE
"""Settings in which the cards of policies that meet may differ."""


@dataclass(frozen=True)
class Peers:
    """A market whose providers all play one policy. Its limits also apply to an owner that plays another."""

    simulation: Simulation
    seat: Seat

    @property
    def limits(self) -> str:
        return describe_limits(self.simulation.env.limits, self.seat.limits)

    def __str__(self) -> str:
        function = self.simulation.env.reward.function
        return f"in {self.simulation.env.name}, {self.limits}" + (f", with the reward function {function}" if function else "")

    def rewards(
        self,
        policy: PolicyLike | None,
        episodes: int,
        seed: int,
        *,
        owners: Sequence[int] = (0,),
        others: Sequence[str] = (),
        on_install: OnInstall | None = None,
        on_step: Callable[[], None] | None = None,
    ) -> Array:
        """Return the mean reward of some owners in each episode. With None, they stay with their peers' policy.

        others   the policies that the peers take in turn, in place of their own
        """
        own = {} if policy is None else dict.fromkeys(owners, self.seat.with_policy(policy if others else self._quoting(policy)))
        peers = [replace(self.seat, policy=other) for other in others] or self.seat
        scores = score(self.simulation, peers, episodes, seed, own=own, on_install=on_install, on_step=on_step)
        return np.asarray(scores.rewards[:, list(owners)].mean(axis=1))

    def _quoting(self, policy: PolicyLike) -> LoadedPolicy:
        """A rule takes the quote of its peers. Without it, the owner would force the formula on them."""
        loaded = load(policy)
        if card_of(loaded.policy) or loaded.quote != QuoteFunction():
            return loaded
        return replace(loaded, quote=load(self.seat.policy).quote)


def configure_peers[Chosen: Simulation](
    kind: type[Chosen], config: str, overrides: Sequence[str], policy: PolicyLike, cards: Sequence[str]
) -> tuple[Chosen, Peers]:
    """Read the settings of a command in the game of some trained policies, unless `overrides` set another.

    policy   that of the peers, whose card gives the limits
    cards    the names of all policies that meet, that of the peers first
    errors   ConfigError, PolicyError
    """
    given = {key: str(value) for key, value in values_of(overrides).items()}
    trained = trained_overrides(cards, given, may_differ=_OF_EACH_POLICY)
    settings = configure(kind, [*as_overrides(trained), *overrides], config)
    if settings.env.reward.team_share and _TEAM_SHARE not in given:
        warn_once(f"{_TEAM_SHARE}: using 0 in place of {settings.env.reward.team_share:g}, so that each owner earns its own reward")
        settings = configure(kind, [*as_overrides(trained), *overrides, f"{_TEAM_SHARE}=0"], config)
    simulation, loaded = Simulation(env=settings.env, market=settings.market), load(policy)
    return settings, Peers(simulation, Seat(policy, trained_limits(loaded, simulation, given), loaded.name))
