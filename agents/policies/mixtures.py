"""Assigns policies to a market's providers: one for all, one for each, or a default with overrides."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any

import numpy as np

from wwwserve.agents.baselines.autoscalers import Autoscaler, PricingAutoscaler, PricingRule, TunedAutoscaler
from wwwserve.agents.baselines.built_in import ConstantPolicy, MarketRules, RulePolicy, UniformPolicy
from wwwserve.agents.baselines.hindsight import Hindsight
from wwwserve.agents.baselines.rules import specialist, specialist_with_quotes
from wwwserve.agents.policies.adapters import AlwaysOn, FixedMarkup, OnOrOff
from wwwserve.agents.policies.inference import OnnxPolicy
from wwwserve.agents.policies.interface import HEADS, Actions, Policy, Sampling, card_of, check_price_level, copy_of, head_count
from wwwserve.agents.policies.policy_warnings import LOGGER
from wwwserve.agents.policies.registry import Controller, Dispatch, PolicyError, check_markups, market_difference, task_difference
from wwwserve.agents.policies.supervisor import supervise
from wwwserve.errors import warn_once
from wwwserve.market.market_config import OPEN_VERSION, MarketConfig
from wwwserve.market.observation import FLEET_VERSION, SIZE_BY_VERSION
from wwwserve.market.quote_function import QuoteFunction

if TYPE_CHECKING:
    from wwwserve.envs.batch import BatchedMarket


@dataclass(frozen=True)
class LoadedPolicy:
    """The controller of a market's providers: a policy, the paper's rules, or a central scheduler."""

    name: str
    controller: Controller  # "paper": providers follow the paper's rules and ignore the policy
    dispatch: Dispatch
    policy: Policy
    overrides: "Mapping[int, LoadedPolicy]" = field(default_factory=dict)  # provider -> its own policy; see mix_policies
    quote: QuoteFunction = field(default_factory=QuoteFunction)  # used in markets with quotes

    @property
    def player(self) -> Policy:
        """What a loop asks that has set the market's controller and dispatch: the policy, or nothing where the market decides."""
        policy = ConstantPolicy(self.name, releases=False) if isinstance(self.policy, MarketRules) else self.policy
        return policy if isinstance(policy, OnnxPolicy) or getattr(policy, "observation_version", 2) > 2 else AlwaysOn(policy)

    @property
    def is_central(self) -> bool:
        """Whether it reads or controls all providers, so that no single one can run it."""
        return self.dispatch not in {"market", "front_door"} or isinstance(self.policy, TunedAutoscaler)

    def player_in(self, market: "BatchedMarket") -> Policy:
        """The player for the observations of a batch."""
        self._seat(market.providers)
        return self.player_for(market.observations.shape[-1])

    def player_for(self, observation_size: int) -> Policy:
        """The player for observations of this length."""
        if observation_size == SIZE_BY_VERSION[FLEET_VERSION] and self.observation_version != FLEET_VERSION:
            return OnOrOff(self.player)
        if observation_size == SIZE_BY_VERSION[OPEN_VERSION] and not _sets_prices(self.policy):
            return FixedMarkup(self.player)
        return self.player

    @property
    def observation_version(self) -> int:
        """The version that the policy needs; one that reads no observation needs only the oldest."""
        return 2 if isinstance(self.policy, ConstantPolicy | UniformPolicy) else getattr(self.policy, "observation_version", 2)

    @property
    def has_learned_quote(self) -> bool:
        return any(one.quote.kind.has_weights for one in (self, *self.overrides.values()))

    @property
    def uninstalled(self) -> list[Any]:
        """The policies that would warn that no market has their quote."""
        parties: list[Any] = [party for party in self._parties() if isinstance(party, OnnxPolicy) or _warns_by_itself(party)]
        return [party for party in parties if party.lacks_market]

    def expect_market(self, *, expects: bool) -> None:
        """Turn that warning on or off."""
        parties: list[Any] = [*filter(_warns_by_itself, self._parties())] if expects else self.uninstalled
        for party in parties:
            party.lacks_market = expects

    def with_quote(self, name: str, quote: QuoteFunction) -> "LoadedPolicy":
        """Return the same levels with another quote, and warn if they are used without it."""
        if not all(map(_warns_by_itself, self._parties())):  # calls of a user's `act` cannot be seen
            warn_once(f"{name}: act() alone does not apply the quote; in a loop of your own, call install(env) before env.reset()")
        self.expect_market(expects=True)
        return replace(self, name=name, quote=quote)

    def install(self, market: Any) -> None:
        """Prepare a batch or an environment for this policy: who controls each provider, and how it quotes.

        errors   TypeError if its markets are out of reach, such as in other processes
        """
        env = getattr(market, "unwrapped", market)
        if hasattr(market, "set_controller"):
            self._install_in_batch(market)
        elif hasattr(env, "provider"):  # wwwserve/provider, whose other providers have their own policy
            self.adapt(env.market.batch.terms)
            self.attach(env.market.batch)
            env.market.batch.set_quote(self.quote, [env.provider])
        elif hasattr(env, "batch"):
            self.install(env.batch_to_install_in() if hasattr(env, "own_batch") else env.batch)
        elif parts := getattr(env, "envs", None) or getattr(env, "batches", None):  # a vector of environments, or a mixture
            for part in parts:
                self.install(part)
        else:
            raise TypeError(
                f"{self.name}: install needs a batch or an environment of this process, got {type(env).__name__}; "
                "call it in the function that makes each environment"
            )

    def _install_in_batch(self, market: "BatchedMarket") -> None:
        self._check_front_door(market)
        self._seat(market.providers)
        self.warn_of_other_market(market)
        market.set_controller(self.controller)
        for provider, override in self.overrides.items():
            market.set_controller(override.controller, [provider])
        if not hasattr(market, "set_quote"):  # a user's own market class may not have it
            return
        self.adapt(market.terms)
        market.set_quote(self.quote)
        for provider, override in self.overrides.items():
            market.set_quote(override.quote, [provider])
        self.attach(market)
        supervise(market, [self.of_provider(provider).policy for provider in range(market.providers)])

    def warn_of_other_market(self, market: "BatchedMarket") -> None:
        """Warn of each trained policy whose task or kind of market was another."""
        for party in self._parties():
            if card := card_of(party):
                task = task_difference(card, market.scenario.name, low_effort=market.scenario.low_effort is not None)
                terms = market_difference(card, market.terms) if hasattr(market, "terms") else None
                for difference in filter(None, (task, terms)):
                    LOGGER.warning("%s: %s", getattr(party, "name", self.name), difference)

    def of_provider(self, provider: int) -> "LoadedPolicy":
        """Return the part of a mix or a lineup that controls one provider."""
        if isinstance(self.policy, MixedPolicy):
            return self.overrides.get(provider) or self.policy.default.of_provider(provider)
        if not isinstance(self.policy, Lineup):
            return self
        return replace(self.policy.members[provider % len(self.policy.members)], name=self.name, quote=self.quote)

    def attach(self, market: "BatchedMarket") -> None:
        """Give autoscalers the market whose engines they read."""
        self._check_front_door(market)
        for party in self._parties():
            if hasattr(party, "attach"):
                if not market.terms.elastic:
                    raise PolicyError(f"{self.name}: an autoscaler needs market.elastic = 1, got 0; use market=elastic")
                party.attach(market)

    def detach(self) -> None:
        """Let autoscalers forget their market, so that its memory is freed."""
        for party in self._parties():
            if isinstance(party, Autoscaler):
                party.detach()

    def _check_front_door(self, market: "BatchedMarket") -> None:
        if self.observation_version == FLEET_VERSION and market.observations.shape[-1] != SIZE_BY_VERSION[FLEET_VERSION]:
            raise PolicyError(
                f"{self.name}: needs a front door with a target; use env=fleets, or make the batch with dispatch='front_door', "
                "and leave env.front_door.miss_worth_s at null"
            )

    def seek(self, networks: int, decisions: int) -> None:
        """Let a single network get the random draws that it gets in a batch: behind `networks` others, after `decisions`."""
        for party in self._parties():
            if isinstance(party, OnnxPolicy | UniformPolicy):
                party.seek(networks, decisions)

    def bookmark(self) -> Callable[[float], None]:
        """Return what takes the draws back to this decision, behind so many times as many networks as the next batch has."""
        marks = [
            (party, party.next_draws.decisions if isinstance(party, OnnxPolicy) else party.state)
            for party in self._parties()
            if isinstance(party, OnnxPolicy | UniformPolicy)
        ]

        def go_back(networks: float) -> None:
            for party, decisions in marks:
                party.seek(networks, decisions)

        return go_back

    def with_draws_of(self, seed: int, *, separate: bool = False) -> "LoadedPolicy":
        """Return a copy whose draws differ for each `seed`. A policy that was loaded with 0 or `seed` draws as if with `seed`.

        separate   give an object that cannot be copied as a whole a copy of each attribute that can
        """
        twin = copy_of(self, self._parties(), separate=separate)
        sampling = [party for party in twin._parties() if isinstance(party, Sampling)]  # noqa: SLF001 - of this class
        seeds = {party: party.sample_seed for party in sampling if party.sample_seed is not None}
        first = next(iter(seeds.values()), 0)
        shift = seed - first if first in {0, seed} else (seed + 1) << 64  # the same for all, so that their draws stay distinct
        for party, own in seeds.items():
            party.set_seed(own + shift)
        return twin

    def take_most_probable(self) -> None:
        """Stop the sampling of trained policies."""
        for party in self._parties():
            if isinstance(party, OnnxPolicy):
                party.set_seed(None)

    def adapt(self, terms: MarketConfig) -> None:
        """Tell the policy in which market it plays: `specialist` has another tuning where there are quotes.

        errors   PolicyError if the market lacks the policy's levels of price
        """
        self.expect_market(expects=False)
        for policy in self._parties():
            _adapt_prices(policy, terms)
            if isinstance(policy, RulePolicy) and policy.rule in {specialist, specialist_with_quotes}:
                policy.rule = specialist_with_quotes if terms.quote_peers else specialist
            is_built_in = isinstance(policy, ConstantPolicy | Autoscaler)
            if terms.payment and not is_built_in and not _sets_prices(policy):
                name = getattr(policy, "name", self.name)
                warn_once(f"{name}: has no price head, so it plays at a fixed markup of {terms.fixed_markup:g}")

    def _parties(self) -> list[Policy]:
        default = self.policy.default.policy if isinstance(self.policy, MixedPolicy) else self.policy
        defaults = [member.policy for member in default.members] if isinstance(default, Lineup) else [default]
        return [*defaults, *(one.policy for one in self.overrides.values())]

    def _seat(self, providers: int) -> None:
        if isinstance(self.policy, Lineup):
            self.policy.seat(providers)


def _warns_by_itself(policy: Policy) -> bool:
    """Whether its class is one of ours, and not a user's subclass, and has the warning in `act`."""
    return type(policy).__module__.startswith("wwwserve.") and hasattr(policy, "lacks_market")


def _adapt_prices(policy: Policy, terms: MarketConfig) -> None:
    if isinstance(policy, OnnxPolicy):
        check_markups(policy.name, policy.card, terms)
    elif isinstance(policy, PricingRule | PricingAutoscaler):
        policy.markups = terms.markups
    elif isinstance(policy, ConstantPolicy):
        check_price_level(policy.name, policy.levels, len(terms.markups))


def _sets_prices(policy: Policy) -> bool:
    if isinstance(policy, ConstantPolicy):
        return len(policy.levels) > HEADS
    return isinstance(policy, UniformPolicy | MixedPolicy) or getattr(policy, "observation_version", 2) == OPEN_VERSION


class MixedPolicy:
    """Asks the policies of individual providers for their rows, and a default policy for the others."""

    observation_version = 3

    def __init__(self, default: LoadedPolicy, overrides: Mapping[int, LoadedPolicy], providers: int) -> None:
        """Take overrides by provider (index within a network); rows are all providers of network 0, then of network 1, ..."""
        size = SIZE_BY_VERSION[OPEN_VERSION]  # its players take shorter observations, too
        self.default, self._default, self._providers = default, default.player_for(size), providers
        parties: dict[int, tuple[Policy, list[int]]] = {}
        for provider, override in overrides.items():
            parties.setdefault(id(override), (override.player_for(size), []))[1].append(provider)
        self._parties = list(parties.values())

    def reset(self, decision_interval_s: float) -> None:
        for policy in (self._default, *(policy for policy, _ in self._parties)):
            policy.reset(decision_interval_s)

    def act(self, observation: np.ndarray, mask: np.ndarray) -> Actions:
        """See Policy.act; the rows of all providers of all networks."""
        out = np.array(self._default.act(observation, mask))
        first = np.arange(0, len(observation), self._providers)[:, None]
        for policy, providers in self._parties:
            rows = (first + providers).reshape(-1)
            out[rows] = policy.act(observation[rows], mask[rows])
        return out


class Lineup:
    """Independently trained policies: provider i plays member i. In a larger market, the members repeat."""

    def __init__(self, name: str, members: Sequence[LoadedPolicy], card: Mapping[str, Any] | None = None) -> None:
        self.name, self.members, self.card = name, members, card
        self.observation_version = members[0].observation_version
        self._providers = len(members)

    def seat(self, providers: int) -> None:
        """Set the number of providers in each network, which tells whose row is whose."""
        if providers > len(self.members):
            warn_once(f"{self.name}: has {len(self.members)} policies for {providers} providers, so they repeat in turn")
        self._providers = providers

    def reset(self, decision_interval_s: float) -> None:
        for member in self.members:
            member.policy.reset(decision_interval_s)

    def act(self, observation: np.ndarray, mask: np.ndarray) -> Actions:
        """See Policy.act; the rows of all providers of all networks."""
        if len(observation) % self._providers:
            raise PolicyError(
                f"{self.name}: observation must have a row for each of {self._providers} providers, got {len(observation)}; "
                "use wwwserve.play(policy, env), or load one provider's folder"
            )
        seats = np.arange(len(observation)) % self._providers % len(self.members)
        levels = np.zeros((len(observation), head_count(observation)), np.int64)
        for index, member in enumerate(self.members[: self._providers]):
            rows = seats == index
            levels[rows] = member.policy.act(observation[rows], mask[rows])
        return levels


def member_seed(seed: int, index: int) -> int:
    """Give each member of a lineup its own draws: shared ones would coordinate their actions."""
    return seed + (index << 32)


def _with_own_draws(default: LoadedPolicy, overrides: Mapping[int, LoadedPolicy]) -> dict[int, LoadedPolicy]:
    """Replace each override whose seed another policy has by a copy with a new seed."""
    members = default.policy.members if isinstance(default.policy, Lineup) else [default]
    seeds = {member.policy.sample_seed for member in members if isinstance(member.policy, Sampling)}
    distinct = {id(override): override for _, override in sorted(overrides.items())}
    for key, override in distinct.items():
        policy = override.policy
        if isinstance(policy, Sampling) and (seed := policy.sample_seed) is not None:
            while seed in seeds:
                seed = member_seed(seed, 1 << 16)  # beyond those of any lineup
            seeds.add(seed)
            if seed != policy.sample_seed:
                distinct[key] = replace(override, policy=policy.with_seed(seed))
    return {provider: distinct[id(override)] for provider, override in overrides.items()}


def mix_policies(default: LoadedPolicy, overrides: Mapping[int, LoadedPolicy], providers: int) -> LoadedPolicy:
    """Do what `wwwserve.mix_policies` does, for policies that are loaded."""
    for provider, override in overrides.items():
        if not 0 <= provider < providers:
            raise PolicyError(f"{override.name}: provider must be in [0, {providers - 1}], got {provider}")
        scheduler = next((one.name for one in (override, default) if one.dispatch != "market"), None)
        scheduler = override.name if isinstance(override.policy, TunedAutoscaler) else scheduler
        scheduler = default.name if isinstance(default.policy, Hindsight) else scheduler
        if scheduler:
            raise PolicyError(f"{scheduler} controls the whole market and cannot be combined; compare it by wwwserve evaluate")
    if not overrides:
        return default
    if isinstance(default.policy, MixedPolicy):
        overrides = {**default.overrides, **overrides}
        default = replace(default, policy=default.policy.default.policy, overrides={})
    if isinstance(default.policy, Lineup):
        default.policy.seat(providers)
    overrides = _with_own_draws(default, {provider: override.of_provider(provider) for provider, override in overrides.items()})
    return replace(default, policy=MixedPolicy(default, overrides, providers), overrides=dict(overrides))
