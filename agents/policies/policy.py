"""Policies: observation and action mask in, action out. Trained policies run with onnxruntime, without torch.

Live nodes import this module, so it must not import learners or environments.
"""

import copy
import hashlib
import inspect
import os
import sys
import warnings
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol, Self

import numpy as np
from numpy.typing import NDArray

os.environ.setdefault("ORT_DISABLE_TELEMETRY", "1")  # onnxruntime sends usage data to its maker by default
import onnxruntime

from wwwserve.agents.policies.autoscalers import AUTOSCALERS, Autoscaler, PricingRule, TunedAutoscaler
from wwwserve.agents.policies.fleet_rules import CEILING, FloorOnly, TargetRule, has_load, is_surplus, switch
from wwwserve.agents.policies.hindsight import Hindsight
from wwwserve.agents.policies.price_head import at_fixed_markup, has_prices, with_assumed_prices
from wwwserve.agents.policies.registry import (
    CARD_FILE,
    CLASS,
    HINDSIGHT,
    POLICY_FILE,
    TARGET,
    Controller,
    Dispatch,
    PolicyError,
    check_markups,
    entry_of,
    find,
    market_difference,
    markups_of,
    member_folder,
    members_of,
    read_card,
    split_quote,
    task_difference,
)
from wwwserve.agents.policies.rules import RULES, specialist, specialist_with_quotes, within_mask
from wwwserve.agents.policies.strangers import STRANGERS
from wwwserve.conf import ConfigError, import_named, validate
from wwwserve.conf.validation import warn_once
from wwwserve.market.action import (
    ACTION_NVEC,
    COMMIT,
    LEVELS,
    MASK_SIZE,
    NOOP,
    OPEN_ACTION_NAMES,
    PRICE,
    by_head,
    head_sizes,
    level_count,
    mask_index,
    mask_width,
)
from wwwserve.market.market_config import OPEN_VERSION, MarketConfig, put
from wwwserve.market.observation import AT, FLEET_VERSION, NAMES_BY_VERSION, OBSERVATION_SIZE, SIZE_BY_VERSION, action_names
from wwwserve.market.power import RELEASE, START
from wwwserve.market.quote_function import QuoteFunction
from wwwserve.market.quotes import WEIGHT_NAMES

if TYPE_CHECKING:
    from wwwserve.envs.batch import BatchedMarket

INPUT, OUTPUT = "observation", "logits"
MEMORY_INPUT, MEMORY_OUTPUT = "memory", "next_memory"
HEADS = len(ACTION_NVEC)
_NEUTRAL = (4, 2, 4)
"""Levels that leave routing to the quotes: host everything, and slightly prefer the own engine."""
CERTAIN = 1e4
"""A logit far above all others."""

_RULE_CLASSES: dict[str, Callable[[], Any]] = {"floor_only": FloorOnly, HINDSIGHT: Hindsight, **STRANGERS}

Actions = NDArray[np.int64]
_ORT_STATE = getattr(onnxruntime.capi, "onnxruntime_pybind11_state", None)
_ORT_NAMES = "Fail", "InvalidArgument", "InvalidGraph", "InvalidProtobuf", "NoModel", "NoSuchFile", "NotImplemented"
ORT_ERRORS = tuple(getattr(_ORT_STATE, name, Exception) for name in (*_ORT_NAMES, "RuntimeException"))
"""Exceptions of onnxruntime for a file that it cannot run; they have no common base but Exception, which stands in for one that is
not where it was in 1.32."""


class Policy(Protocol):
    """Chooses the actions of providers.

    One that releases GPUs has the attribute `observation_version = 3`. Others get version 2, and their commit level 0 becomes 1.
    With `observation_version = 4`, it plays behind a front door with a target for attainment. With 5, it sets prices in the
    open market: its mask has one more entry per level of price, and its action a fourth level.
    """

    def reset(self, decision_interval_s: float) -> None:
        """Begin an episode.

        decision_interval_s    s between two decisions of a row
        """

    def act(self, observation: np.ndarray, mask: np.ndarray) -> Actions:
        """Choose an action for each row.

        observation  (n, OBSERVATION_SIZE) float32
        mask         (n, MASK_SIZE) int8 or bool, 1 = possible
        returns      (n, 3) int64 levels of accept, forward, commit; never one that the mask forbids
        """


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

    def install(self, market: "BatchedMarket") -> None:
        """Prepare a batch for an episode of this policy: who controls each provider, and how it quotes."""
        self._check_front_door(market)
        self._seat(market.providers)
        parties = self._parties()
        for name, card in {getattr(one, "name", self.name): getattr(one, "card", None) for one in parties}.items():
            if card and (other := task_difference(card, market.scenario.name, low_effort=market.scenario.low_effort is not None)):
                print(f"{name}: {other}", file=sys.stderr)
        market.set_controller(self.controller)
        for provider, override in self.overrides.items():
            market.set_controller(override.controller, [provider])
        if not hasattr(market, "set_quote"):  # a user's own market class may not have it
            return
        self.adapt(market.terms)
        self._hold_always_on(market)
        market.set_quote(self.quote)
        for provider, override in self.overrides.items():
            market.set_quote(override.quote, [provider])
        for party in parties:
            if other := market_difference(getattr(party, "card", {}), market.terms):
                print(f"{getattr(party, 'name', self.name)}: {other}", file=sys.stderr)
        self.attach(market)

    def _hold_always_on(self, market: "BatchedMarket") -> None:
        """Exempt the engines of `always_on` from the release of an idle market, which a target enforces on any policy."""
        default = self.policy.default if isinstance(self.policy, MixedPolicy) else self
        for provider in range(market.providers):
            policy = self.overrides.get(provider, default).policy
            if isinstance(policy, RulePolicy) and policy.name == "always_on" and market.scenario.limits.target_attainment:
                for node in market.records.node[provider :: market.providers]:
                    put(node, "keep_until_s", np.inf)

    def attach(self, market: "BatchedMarket") -> None:
        """Give autoscalers the market whose engines they read."""
        self._check_front_door(market)
        for party in self._parties():
            if hasattr(party, "attach"):
                if not market.terms.elastic:
                    raise PolicyError(f"{self.name}: an autoscaler needs market.elastic = 1, got 0; use market=elastic")
                party.attach(market)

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

    def adapt(self, terms: MarketConfig) -> None:
        """Tell the policy in which market it plays: `specialist` has another tuning where there are quotes.

        errors   PolicyError if the market lacks the policy's levels of price
        """
        for policy in self._parties():
            _adapt_prices(policy, terms)
            if isinstance(policy, OnnxPolicy | RulePolicy):
                policy.lacks_market = False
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


def _adapt_prices(policy: Policy, terms: MarketConfig) -> None:
    if isinstance(policy, OnnxPolicy):
        check_markups(policy.name, policy.card, terms)
    elif isinstance(policy, PricingRule):
        policy.markups = terms.markups
    elif isinstance(policy, ConstantPolicy):
        _check_price_level(policy.name, policy.levels, len(terms.markups))


def _check_price_level(name: str, levels: Sequence[int], count: int) -> None:
    if len(levels) > HEADS and levels[PRICE] >= count:
        raise PolicyError(f"{name}: the level of price must be in [0, {count - 1}], got {levels[PRICE]}; see market.price_levels")


def _sets_prices(policy: Policy) -> bool:
    if isinstance(policy, ConstantPolicy):
        return len(policy.levels) > HEADS
    return isinstance(policy, UniformPolicy | MixedPolicy) or getattr(policy, "observation_version", 2) == OPEN_VERSION


def without_release(act: Callable[[np.ndarray, np.ndarray], Actions], observation: np.ndarray, mask: np.ndarray) -> Actions:
    """Ask a policy of observation version 2. In an elastic market, the lowest commit level that it means is 1."""
    if np.shape(observation)[-1:] != (SIZE_BY_VERSION[3],):
        return act(observation, mask)
    older_mask = np.array(mask)
    older_mask[:, mask_index(COMMIT, RELEASE)] = 1
    levels = np.array(act(np.ascontiguousarray(observation[:, :OBSERVATION_SIZE]), older_mask))
    if levels.shape == (len(observation), HEADS):  # the market refuses any other
        releases = (levels[:, COMMIT] == RELEASE) & (observation[:, AT.online] > 0.0)
        levels[releases, COMMIT] = RELEASE + 1 + by_head(older_mask)[releases, COMMIT, RELEASE + 1 :].argmax(axis=1)
    return levels


def _warn_without_market(policy: "OnnxPolicy | RulePolicy", observation: np.ndarray) -> None:
    """Warn once that a policy plays a whole market without its quotes."""
    if policy.lacks_market and len(observation) > 1:
        policy.lacks_market = False
        warnings.warn(
            f"{policy.name}: in a market with quotes, act() alone scores less than in evaluate, since the policy also decides "
            "how providers quote; use wwwserve.play(policy, env), or install(batch) of the loaded policy",
            stacklevel=3,
        )


class _Adapter:
    def __init__(self, policy: Policy) -> None:
        self._policy = policy

    def reset(self, decision_interval_s: float) -> None:
        self._policy.reset(decision_interval_s)


class AlwaysOn(_Adapter):
    """Plays a user's policy of observation version 2 in any market."""

    def act(self, observation: np.ndarray, mask: np.ndarray) -> Actions:
        return without_release(self._policy.act, observation, mask)


class FixedMarkup(_Adapter):
    """Plays a policy with three heads in the open market."""

    def act(self, observation: np.ndarray, mask: np.ndarray) -> Actions:
        return at_fixed_markup(self._policy.act, observation, mask)


class OnOrOff(_Adapter):
    """Plays a policy of an older observation version under a target, where it decides only which engines run."""

    def act(self, observation: np.ndarray, mask: np.ndarray) -> Actions:
        older_mask = np.array(mask) | (observation[:, [AT.online]] > 0.0)
        older_mask[:, mask_index(COMMIT, RELEASE)] = mask[:, mask_index(COMMIT, RELEASE)]
        commit = np.asarray(self._policy.act(np.ascontiguousarray(observation[:, : SIZE_BY_VERSION[3]]), older_mask))[:, COMMIT]
        return switch((commit == START) | ((commit != RELEASE) & (observation[:, AT.committed] > 0.0)), mask)


class ConstantPolicy:
    """Takes the same levels at every decision; a masked level becomes the lowest allowed one."""

    observation_version = 3

    def __init__(self, name: str, levels: Sequence[int] = NOOP, *, releases: bool = True) -> None:
        """Take levels of accept, forward, commit and, if given, price, and whether commit level 0 may release a GPU.

        errors  PolicyError for levels that do not exist
        """
        whole = all(isinstance(level, int | np.integer) and level >= 0 for level in levels)
        if len(levels) not in (HEADS, HEADS + 1) or not whole or max(levels[:HEADS]) >= LEVELS:
            raise PolicyError(
                f"{name}: levels must be {HEADS} integers in [0, {LEVELS - 1}] (accept, forward, commit), got {list(levels)}; "
                "a fourth may set the price"
            )
        self.name = name
        self.levels = tuple(int(level) for level in levels)
        self._releases = releases

    def reset(self, decision_interval_s: float) -> None:
        """See Policy.reset; there is no state."""

    def act(self, observation: np.ndarray, mask: np.ndarray) -> Actions:
        if has_prices(observation) and len(self.levels) == HEADS:
            return at_fixed_markup(partial(ConstantPolicy.act, self), observation, mask)
        return self._act(observation, mask) if self._releases else without_release(self._act, observation, mask)

    def _act(self, observation: np.ndarray, mask: np.ndarray) -> Actions:
        allowed = _allowed(mask, len(observation), _heads_of(observation))
        _check_price_level(self.name, self.levels[: allowed.shape[1]], level_count(PRICE, mask.shape[1]))
        return within_mask(np.asarray(self.wanted(observation))[..., : allowed.shape[1]], allowed)

    def wanted(self, observation: np.ndarray) -> Actions:
        """Levels for all rows, before masking."""
        return np.array(self.levels, np.int64)


class MarketRules(ConstantPolicy):
    """Stands idle for rules that the market itself plays, since they need what no observation holds."""

    def __init__(self, name: str, way: str) -> None:
        """Take how a loop of one's own lets the market play them."""
        super().__init__(name, releases=False)
        self._way = way

    def act(self, observation: np.ndarray, mask: np.ndarray) -> Actions:
        """See Policy.act: idle, with a warning."""
        warnings.warn(
            f"{self.name}: these rules run inside the market and produce no actions: {self._way}, "
            "or compare policies by wwwserve.evaluate",
            stacklevel=2,
        )
        return super().act(observation, mask)


class RulePolicy(ConstantPolicy):
    """Applies a hand-written rule; a masked level becomes 0."""

    lacks_market = False  # it depends on the market, and has not been told of one

    def __init__(self, name: str, rule: Callable[[np.ndarray, float], Actions]) -> None:
        """Take a rule of wwwserve.agents.policies.rules: observation, and s since the episode began -> levels."""
        super().__init__(name, releases=False)
        self.rule = rule
        self._control_s = 0.0
        self.state = 0.0  # s since the start of the episode

    def reset(self, decision_interval_s: float) -> None:
        self._control_s, self.state = decision_interval_s, 0.0

    def act(self, observation: np.ndarray, mask: np.ndarray) -> Actions:
        _warn_without_market(self, observation)
        return super().act(observation, mask)

    def wanted(self, observation: np.ndarray) -> Actions:
        """See ConstantPolicy.wanted; advances the time."""
        levels = self.rule(observation, self.state)
        self.state += self._control_s
        return levels


class Sampling:
    """A policy whose random draws follow from a seed."""

    _seed: Any

    @property
    def sample_seed(self) -> int | None:
        """None if it takes the most probable levels."""
        return None if self._seed is None else int(self._seed)

    def with_seed(self, seed: int) -> Self:
        twin = copy.deepcopy(self)
        twin._seed = seed  # noqa: SLF001 - of this class
        return twin


class UniformPolicy(Sampling):
    """Samples each head uniformly from its allowed levels."""

    observation_version = 3
    _skipped_networks = 0

    def __init__(self, seed: int) -> None:
        """Take the seed of the draws; equal seeds and inputs give equal actions."""
        self.name = "random"
        self.state = 0  # draws so far: all that is remembered from one answer to the next
        self._seed = seed

    def reset(self, decision_interval_s: float) -> None:
        """See Policy.reset: nothing is remembered, and the draws go on."""

    def act(self, observation: np.ndarray, mask: np.ndarray) -> Actions:
        """See Policy.act; drawn at random."""
        allowed = _allowed(mask, len(observation), _heads_of(observation))
        self.state += 1
        skipped = self._skipped_networks * len(allowed)
        draws = np.random.default_rng((self._seed, self.state)).random((skipped + len(allowed), *allowed.shape[1:]))
        return _best(draws[skipped:], allowed)

    def seek(self, networks: int, decisions: int) -> None:
        """See LoadedPolicy.seek."""
        self._skipped_networks, self.state = networks, decisions


class Memory:
    """Hidden state of a recurrent network, one row per provider.

    It advances once per `interval_s`, as in training, even if the policy is asked more often; 0: at every decision.
    """

    def __init__(self, size: int, interval_s: float) -> None:
        self.size, self._interval_s = size, interval_s
        self.proposed: np.ndarray | None = None  # by the latest pass through the network
        self.reset(interval_s)

    def reset(self, decision_interval_s: float) -> None:
        self._stride = max(1, round(self._interval_s / decision_interval_s)) if decision_interval_s else 1
        self.decisions = 0
        self.rows: np.ndarray | None = None

    def read(self, count: int) -> np.ndarray:
        if self.rows is not None and len(self.rows) != count:
            raise PolicyError(
                f"observation must have a row for each of the {len(self.rows)} providers that the policy remembers, got {count}; "
                "call reset() before a new episode"
            )
        return np.zeros((count, self.size), np.float32) if self.rows is None else self.rows

    def advance(self) -> None:
        if self.decisions % self._stride == 0:
            self.rows = self.proposed
        self.decisions += 1


class OnnxPolicy(Sampling):
    """A trained policy on disk: FOLDER/NAME/{policy.onnx, card.yaml}.

    Actions are sampled, as in training: the learned policy is a mixed strategy, and always taking the most probable levels performs
    worse. One of observation version 4 decides without dice (`decide_switches`).
    A recurrent policy remembers each row from one `act` to the next, until `reset`.
    """

    lacks_market = False  # it has a quote function, which no market has been given
    _skipped_networks = 0
    _latest: tuple[np.ndarray, np.ndarray, Sequence[int] | None] | None = None  # logits, observation and seed

    def __init__(self, folder: str | Path, *, sample_seed: int | None = 0) -> None:
        """Load and check a policy.

        folder       holds policy.onnx and card.yaml
        sample_seed  draw actions from the policy's distribution with this seed; None: take the most probable levels
        errors       PolicyError when a file is missing, damaged, of another layout, or gives values that are not finite
        """
        self.folder = Path(folder)
        self.name = self.folder.resolve().name
        self.card = read_card(self.folder)
        if "members" in self.card:
            raise PolicyError(f"{folder}: has a policy for each provider; name one, such as {member_folder(self.folder, 0)}")
        self.observation_version: int = self.card["observation"]["version"]
        self._size = SIZE_BY_VERSION[self.observation_version]
        self._draws, self._stride = 0, 1
        self._seed = sample_seed
        ceiling = self.card.get("ceiling", vars(CEILING))
        self._ceiling = validate(TargetRule, ceiling, lambda key: f"{self.folder / CARD_FILE}: ceiling.{key}")
        memory = self.card.get("memory")
        self.memory = Memory(memory["size"], memory["interval_s"]) if memory else None
        self._model = _read_model(self.folder / POLICY_FILE, self.card)
        self._session = _open(self.folder / POLICY_FILE, self.card, self._model)
        corners = [np.full(self._size, value) for value in (0.0, 1.0, -1.0, 0.5)]
        slopes = [np.linspace(-1, 1, self._size), np.linspace(1, -1, self._size)]
        self.logits(np.stack([*corners, *slopes]))  # a weight that is not a number shows here

    def __getstate__(self) -> dict[str, Any]:
        """A pickle holds the network, so that a worker does not need the folder."""
        return self.__dict__ | {"_session": None, "_latest": None}

    def __setstate__(self, attributes: dict[str, Any]) -> None:
        self.__dict__.update({"observation_version": 2, "_size": OBSERVATION_SIZE, "_stride": 1, "_ceiling": CEILING} | attributes)
        self._session = _open(self.folder / POLICY_FILE, self.card, self._model)

    @property
    def state(self) -> Any:
        """All that is remembered between two decisions: the number of draws, and the memory if there is one."""
        return (self._draws, self.memory.decisions, self.memory.rows) if self.memory else self._draws

    @state.setter
    def state(self, state: Any) -> None:
        if self.memory:
            self._draws, self.memory.decisions, self.memory.rows = state
        else:
            self._draws = state

    def reset(self, decision_interval_s: float) -> None:
        """See Policy.reset: the memory is cleared, and the draws go on."""
        self._stride = draw_stride(self.card["action"].get("interval_s", 0.0), decision_interval_s)
        if self.memory:
            self.memory.reset(decision_interval_s)

    def seek(self, networks: int, decisions: int) -> None:
        """See LoadedPolicy.seek."""
        self._skipped_networks, self._draws = networks, decisions

    def logits(self, observation: np.ndarray) -> NDArray[np.float32]:
        """Compute the logits of all heads.

        observation  (n, OBSERVATION_SIZE) float32, finite
        returns      (n, levels of all heads) float32: those of accept, forward, commit and, in version 5, price
        errors       PolicyError for another shape, or for values that are not finite, going in or coming out
        """
        rows = np.ascontiguousarray(observation, np.float32)
        if rows.ndim != 2 or rows.shape[1] != self._size:
            raise PolicyError(f"{self.name}: observation must have shape (n, {self._size}), got {np.shape(observation)}")
        if not np.isfinite(rows).all():
            row, entry = np.argwhere(~np.isfinite(rows))[0]
            name = NAMES_BY_VERSION[self.observation_version][entry]
            raise PolicyError(f"{self.name}: observation must be finite, got {rows[row, entry]} in row {row}, {name}")
        rows = np.ascontiguousarray(rows[:, : len(self.card["observation"]["names"])])
        out: NDArray[np.float32]
        if self.memory:
            out, self.memory.proposed = self._session.run(None, {INPUT: rows, MEMORY_INPUT: self.memory.read(len(rows))})
        else:
            out = self._session.run([OUTPUT], {INPUT: rows})[0]
        if not np.isfinite(out).all():
            bad = out[~np.isfinite(out)][0]
            raise PolicyError(f"{self.folder / POLICY_FILE}: {OUTPUT} must be finite, got {bad}; export it again")
        return out

    def act(self, observation: np.ndarray, mask: np.ndarray) -> Actions:
        """See Policy.act; errors as in `logits`."""
        _warn_without_market(self, observation)
        if self.observation_version <= 3 and has_prices(observation):
            return at_fixed_markup(self.act, observation, mask)
        if self.observation_version == 2:
            return without_release(self._act, observation, mask)
        if self.observation_version != FLEET_VERSION and np.shape(observation)[1:] == (OBSERVATION_SIZE,):
            # an older market: the engine runs, and cannot be released
            observation, mask = np.pad(observation, ((0, 0), (0, SIZE_BY_VERSION[3] - OBSERVATION_SIZE))), np.array(mask)
            observation[:, [AT.committed, AT.powered]] = 1.0
            mask[:, mask_index(COMMIT, RELEASE)] = observation[:, AT.online] == 0.0
        if self.observation_version == OPEN_VERSION:
            return with_assumed_prices(self._act, observation, mask, len(markups_of(self.card)))
        return self._act(observation, mask)

    def _act(self, observation: np.ndarray, mask: np.ndarray) -> Actions:
        seed = None if self._seed is None else (self._seed, self._draws // self._stride + 1)
        self._latest = self.logits(observation), observation, seed
        levels = self._choose(*self._latest, mask)
        self._draws += self._seed is not None
        if self.memory:
            self.memory.advance()
        return levels

    def _choose(self, logits: np.ndarray, observation: np.ndarray, seed: Sequence[int] | None, mask: np.ndarray) -> Actions:
        if self.observation_version == FLEET_VERSION:
            return decide_switches(logits, observation, mask, self._ceiling)
        return choose_levels(logits, mask, seed, self._skipped_networks * len(observation))

    def unmasked_levels(self) -> Actions | None:
        """Return what the latest `act` would have chosen with the same draws and no mask; None before the first."""
        return self._choose(*self._latest, np.ones_like(self._latest[0])) if self._latest else None


def draw_stride(trained_s: float, decision_interval_s: float) -> int:
    """Decisions that share their random numbers, so that asking a policy more often than in training releases no more GPUs."""
    return max(1, round(trained_s / decision_interval_s)) if decision_interval_s else 1


def decide_switches(logits: np.ndarray, observation: np.ndarray, mask: np.ndarray, ceiling: TargetRule = CEILING) -> Actions:
    """Choose without sampling: an engine runs if that is more probable than its release.

    The first engine runs while there is demand, and none without: in training, `min_running` takes that choice from a policy.
    No engine runs beyond the ceiling, whatever a network makes of a fleet unlike those of its training.
    """
    is_wanted = (logits[:, mask_index(COMMIT, START)] > logits[:, mask_index(COMMIT, RELEASE)]) & ~is_surplus(observation, ceiling)
    return switch((is_wanted | (observation[:, AT.fleet_ahead] == 0.0)) & has_load(observation), mask)


def choose_levels(logits: np.ndarray, mask: np.ndarray, seed: Sequence[int] | None, skipped_rows: int = 0) -> Actions:
    """Draw possible levels from logits, (n, levels of all heads) -> (n, heads); without a seed, take the most probable ones."""
    score = by_head(logits.reshape(-1, logits.shape[-1]))
    allowed = _allowed(mask, len(score), score.shape[1], logits.shape[-1])
    shape = (skipped_rows + len(score), *score.shape[1:])
    noise = 0.0 if seed is None else np.random.default_rng(seed).gumbel(size=shape)[skipped_rows:]
    return _best(score + noise, allowed)  # the top score after Gumbel noise is a draw of the softmax


class PartlyFixedPolicy(OnnxPolicy):
    """A trained policy of which some levels are held fixed; where the mask forbids one, the policy chooses."""

    def __init__(self, folder: str | Path, levels: Sequence[int], *, sample_seed: int | None = 0) -> None:
        """Take a level for each head, -1 for the policy's own; the rest and the errors as in OnnxPolicy."""
        prices = len(markups_of(read_card(Path(folder))))
        heads = len(head_sizes(mask_width(prices)))
        if len(levels) > heads:
            raise PolicyError(f"{folder}: has {heads} heads, got {len(levels)} levels to hold; leave out the last")
        _check_price_level(str(folder), levels, prices)
        self._held_logits = np.zeros(mask_width(prices), np.float32)
        for head, level in enumerate(levels):
            if level >= 0:
                self._held_logits[mask_index(head, level)] = CERTAIN
        super().__init__(folder, sample_seed=sample_seed)

    def logits(self, observation: np.ndarray) -> NDArray[np.float32]:
        """See OnnxPolicy.logits; fixed levels get the highest logit."""
        return super().logits(observation) + self._held_logits.reshape(-1)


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
        levels = np.zeros((len(observation), _heads_of(observation)), np.int64)
        for index, member in enumerate(self.members[: self._providers]):
            rows = seats == index
            levels[rows] = member.policy.act(observation[rows], mask[rows])
        return levels


def member_seed(seed: int, index: int) -> int:
    """Give each member of a lineup its own draws: shared ones would coordinate their actions."""
    return seed + (index << 32)


def _member_for(loaded: LoadedPolicy, provider: int) -> LoadedPolicy:
    if isinstance(loaded.policy, MixedPolicy):
        return loaded.overrides.get(provider) or _member_for(loaded.policy.default, provider)
    if not isinstance(loaded.policy, Lineup):
        return loaded
    return replace(loaded.policy.members[provider % len(loaded.policy.members)], quote=loaded.quote)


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


def with_distinct_names(policies: Sequence[LoadedPolicy]) -> list[LoadedPolicy]:
    """Tell trained policies of the same name apart by their folders, as seed0/ppo_wwwserve and seed1/ppo_wwwserve."""

    def folder(loaded: LoadedPolicy) -> Path | None:
        if isinstance(loaded.policy, Lineup):
            member = folder(loaded.policy.members[0])
            return member.parent if member else None
        return loaded.policy.folder.resolve() if isinstance(loaded.policy, OnnxPolicy) else None

    def renamed(loaded: LoadedPolicy) -> LoadedPolicy:
        own, namesakes = folder(loaded), {folder(other) for other in policies if other.name == loaded.name}
        if own is None or len(namesakes) == 1:
            return loaded
        root = os.path.commonpath([own.parent.parent, *filter(None, namesakes)])
        return replace(loaded, name=own.relative_to(root).as_posix())

    return [renamed(loaded) for loaded in policies]


def mix_policies(default: LoadedPolicy, overrides: Mapping[int, LoadedPolicy], providers: int) -> LoadedPolicy:
    """Combine `default`, for all providers of a market, with overrides for some of them; without overrides, return `default`.

    overrides  provider -> its policy. Policies draw independently, even if they were loaded with the same seed
    errors     PolicyError for a provider that does not exist, and for a scheduler, which controls the whole market
    """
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
    overrides = _with_own_draws(default, {provider: _member_for(override, provider) for provider, override in overrides.items()})
    return replace(default, policy=MixedPolicy(default, overrides, providers), overrides=dict(overrides))


def load(name_or_path: str | Path, *, seed: int = 0) -> LoadedPolicy:
    """Find a policy by name or folder.

    name_or_path  a built-in policy (`KINDS` in registry.py), constant:ACCEPT-FORWARD-COMMIT (levels 0..4), the name of a folder in
                  policies_trained, or the path of a folder; behind these two, levels that are held fixed: ppo_wwwserve:x-x-4;
                  or package.module:Class, a class with the methods of Policy that is made without arguments;
                  package.module:function, a quote function, alone or behind a policy: specialist+package.module:function
    seed          of the draws of `random` and of trained policies
    errors        PolicyError for a name that is not known and for a folder that cannot be used
    """
    text = str(name_or_path)
    levels, quote = split_quote(text)
    if quote or (CLASS.fullmatch(text) and inspect.isfunction(_import(text))):
        function = _import(quote or text)
        base = load(levels, seed=seed) if quote else LoadedPolicy(text, "policy", "market", ConstantPolicy(text, _NEUTRAL))
        if not inspect.isfunction(function) or isinstance(base.policy, MarketRules):
            raise PolicyError(f"policies: {text} must be a policy that sets levels and a function, such as specialist+mine:quote")
        return replace(base, name=text, quote=QuoteFunction(function=function))
    found = find(text)
    policy: Policy
    if found.folder is not None:
        if found.levels is None:
            return load_trained(found.folder, sample_seed=seed)
        policy = PartlyFixedPolicy(found.folder, found.levels, sample_seed=seed)
    elif CLASS.fullmatch(text):
        policy = _make(text)
    elif scaler := TARGET.fullmatch(text):
        policy = (AUTOSCALERS | {"target_rule": TargetRule})[scaler[1]](*([float(scaler[2])] if scaler[2] else []))
    elif text in _RULE_CLASSES:
        policy = _RULE_CLASSES[text]()
    elif text in RULES:
        policy = RulePolicy(text, RULES[text])
        policy.lacks_market = text == "specialist"
    elif text == "random":
        policy = UniformPolicy(seed)
    elif found.controller == "paper":
        policy = MarketRules(text, "call set_controller('paper') of a BatchedMarket")
    elif found.dispatch != "market":
        policy = MarketRules(text, f"make a BatchedMarket with dispatch='{found.dispatch}'")
    else:
        policy = ConstantPolicy(text, found.levels or NOOP, releases=found.levels is not None)
    return LoadedPolicy(text, found.controller, _dispatch_of(policy, found.dispatch), policy, quote=_quote_of(policy))


def _dispatch_of(policy: Policy, usual: Dispatch) -> Dispatch:
    return "front_door" if getattr(policy, "observation_version", 2) == FLEET_VERSION else usual


def _quote_of(policy: Policy) -> QuoteFunction:
    weights = policy.card.get("quote_weights", {}) if isinstance(policy, OnnxPolicy) else {}
    return QuoteFunction(tuple(float(weights.get(name, 0.0)) for name in WEIGHT_NAMES))


def _import(text: str) -> Any:
    try:
        return import_named("policies", text)
    except ConfigError as error:
        raise PolicyError(str(error)) from None


def _make(text: str) -> Policy:
    """Make a policy of the class that package.module:Class names.

    errors  PolicyError when there is no such class, when it is no policy, or when it does not find a file
    """
    kind = _import(text)
    missing = [method for method in ("reset", "act") if not hasattr(kind, method)]
    if missing:
        raise PolicyError(f"policies: {text} has no {missing[0]}; it needs reset(decision_interval_s) and act(observation, mask)")
    try:
        policy: Policy = kind()
    except OSError as error:
        raise PolicyError(f"policies: {text}: {error}") from error
    return policy


def load_trained(folder: str | Path, *, sample_seed: int | None = 0) -> LoadedPolicy:
    """Load the trained policy of a folder; errors as in OnnxPolicy."""
    members = [
        load_trained(member, sample_seed=None if sample_seed is None else member_seed(sample_seed, index))
        for index, member in enumerate(members_of(Path(folder)))
    ]
    if members:
        name = Path(folder).resolve().name
        return replace(members[0], name=name, policy=Lineup(name, members, read_card(Path(folder))))
    policy = OnnxPolicy(folder, sample_seed=sample_seed)
    policy.lacks_market = "quote_weights" in policy.card
    return LoadedPolicy(policy.name, "policy", _dispatch_of(policy, "market"), policy, quote=_quote_of(policy))


def _read_model(path: Path, card: Mapping[str, Any]) -> bytes:
    if not path.is_file():
        raise PolicyError(f"{path}: does not exist; a policy is a folder with {POLICY_FILE} and {CARD_FILE}, from wwwserve train")
    content = path.read_bytes()
    expected = entry_of(path.parent / CARD_FILE, card, "policy_sha256")
    found = hashlib.sha256(content).hexdigest()
    if found != expected:
        raise PolicyError(
            f"{path}: is truncated or does not match its card (sha256 {found[:12]}, card {str(expected)[:12]}); export it again"
        )
    return content


def _open(path: Path, card: Mapping[str, Any], content: bytes) -> Any:
    """Open an ONNX file in one thread: a policy is too small for more, and a node has other work."""
    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = options.inter_op_num_threads = 1
    options.log_severity_level = 4
    try:
        session = onnxruntime.InferenceSession(content, options, providers=["CPUExecutionProvider"])
    except ORT_ERRORS as error:
        raise PolicyError(f"{path}: is not a valid ONNX file ({str(error).splitlines()[0]}); export it again") from error
    inputs = len(card["observation"]["names"])
    for kind, nodes, name, width, memory in (
        ("input", session.get_inputs(), INPUT, inputs, MEMORY_INPUT),
        ("output", session.get_outputs(), OUTPUT, mask_width(len(markups_of(card))), MEMORY_OUTPUT),
    ):
        shapes = [(node.name, node.type, node.shape[1:], isinstance(node.shape[0], int)) for node in nodes]
        widths = {name: width} | ({memory: card["memory"]["size"]} if "memory" in card else {})
        if shapes != [(key, "tensor(float)", [size], False) for key, size in widths.items()]:
            wanted = " and ".join(f"{key}, float of shape (n, {size})" for key, size in widths.items())
            got = ", ".join(f"{node.name} {node.type} {node.shape}" for node in nodes)
            raise PolicyError(f"{path}: {kind} must be {wanted}, got {got}; export it again")
    return session


def _heads_of(observation: np.ndarray) -> int:
    return len(action_names(np.shape(observation)[-1]))


def _allowed(mask: np.ndarray, count: int, heads: int, width: int | None = None) -> NDArray[np.bool_]:
    """Check an action mask and split it by head, each of which must have a possible level; `width` None: any number of prices."""
    if width is None:
        prices = level_count(PRICE, np.shape(mask)[1]) if np.ndim(mask) == 2 else 0
        width = mask_width(prices if prices > 0 else LEVELS) if heads > HEADS else MASK_SIZE
    if np.shape(mask) != (count, width):
        raise PolicyError(f"mask must have shape ({count}, {width}), as many rows as the observation, got {np.shape(mask)}")
    allowed = by_head(np.asarray(mask != 0))
    if not allowed.any(axis=2).all():
        row, head = np.argwhere(~allowed.any(axis=2))[0]
        raise PolicyError(f"mask must leave a level of {OPEN_ACTION_NAMES[head]} possible, got none in row {row}")
    return allowed


def _best(score: np.ndarray, allowed: NDArray[np.bool_]) -> Actions:
    """Take the possible level of the highest score: (n, heads, 5) -> (n, heads)."""
    best: Actions = np.where(allowed, score, -np.inf).argmax(axis=2).astype(np.int64, copy=False)
    return best
