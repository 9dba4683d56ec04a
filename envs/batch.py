"""The batched environment, which steps many networks in one call; all other interfaces are views of it.

Rewards, observations and masks are written into arrays that stay the same from step to step.
"""

import inspect
import warnings
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import astuple, replace
from functools import cached_property, partial
from itertools import pairwise, product
from typing import Any

import numpy as np
from numpy.typing import ArrayLike, NDArray

from wwwserve.conf import ConfigError, import_named
from wwwserve.envs import memory, saved_state
from wwwserve.envs.attributes import fixed
from wwwserve.envs.saved_state import State, upgrade_state
from wwwserve.envs.scenario import IS_EVALUATING, Scenario, check, warn_if_superseded
from wwwserve.envs.sim import tables
from wwwserve.envs.sim.reserve import ReserveSizer
from wwwserve.envs.sim.state import NETWORK_SIM, PROVIDER_LIMITS, REQUEST_LOG, REWARD_TERMS, STATE, STEP_TRADE, World, allocate
from wwwserve.envs.sim.step import PARTS, step_networks
from wwwserve.envs.user_functions import compiled_address
from wwwserve.envs.warm_up import WARM_UP, announce_compilation
from wwwserve.errors import warn_once
from wwwserve.limits import NO_ADVICE, CardAdvice, ResolvedLimits
from wwwserve.market.action import ACTION_NAMES, by_head, first_illegal_action, replace_masked
from wwwserve.market.autoscaler.reserve_state import ProviderLimits
from wwwserve.market.jit import COMPILED, copy_into, to_array
from wwwserve.market.jit import compiled as compile_rule
from wwwserve.market.market_config import MICRO, PAYMENT_RULES, MarketConfig, put
from wwwserve.market.observation import FLEET_VERSION, SIZE_BY_VERSION, action_names, mask_size
from wwwserve.market.payment import Sale
from wwwserve.market.prefix_cache import MAX_ENTRIES
from wwwserve.market.profile import EngineProfile
from wwwserve.market.protocol import SPARE
from wwwserve.market.quote_function import Offer, QuoteError, QuoteFunction, UserFunction, checked_call
from wwwserve.market.quotes import QuoteFeatures
from wwwserve.market.rng import derive_key
from wwwserve.reserve_model import LEARNED, load_reserve
from wwwserve.reward_parts import RewardParts
from wwwserve.step_hook import restore_hook
from wwwserve.type_hints import quote_hints

COUNTERS = ("offers_made", "offers_accepted", "offers_received", "offers_declined", "duels_won", "duels_lost")
PART_NAMES = ("attained", "missed", "wealth", "energy")
_SAVED_TABLES = STATE | {"reward_terms": REWARD_TERMS}
_UNTIMED = nullcontext()
_SHARES_PER_THREAD = 4
"""Networks differ in load, so a thread that finishes early takes another share."""


@fixed(
    *("scenario", "terms", "networks", "providers", "steps_per_episode", "autoreset", "latency_weight"),  # these shape its tables
    way_out="make a new BatchedMarket, and to continue the episodes in it, call new.restore(old.save())",
)
class BatchedMarket:
    """A batch of independent networks of one scenario.

    networks   number of networks; the episodes of network i depend on the seed and on i, not on the batch size
    seed       >= 0
    record     keep one row a user request (`outcomes`)
    dispatch   "market", or the name of a central scheduler or a load balancer (DISPATCHES in market_config.py);
               "front_door" gives a scenario that has no front door one with a node's defaults
    autoreset  start a new episode in the step that ends one; `final_observations` holds the last observations
    stagger    for training only: shorten the first episodes of a seed evenly, so that the networks are at different times;
               with `autoreset`, also those after a reset without a seed
    copies     as many networks in a row meet the same users, crashes and delays; it divides `networks`
    threads    threads that share the networks of a step; 1 is fastest unless measured otherwise (benchmarks.simulator)
    compiled   False runs the rules as plain Python, which a debugger can follow: the same results, some hundred times slower;
               None starts in plain Python unless compiled rules are cached, and compiles once that pays
    first_network  index i of the first network, to run the networks of a seed in several batches
    errors     ValueError for impossible arguments, and for more networks than fit in memory
    """

    def __init__(
        self,
        scenario: Scenario,
        terms: MarketConfig,
        profiles: dict[str, EngineProfile],
        *,
        networks: int = 1,
        seed: int = 0,
        record: bool = False,
        dispatch: str = "market",
        autoreset: bool = True,
        stagger: bool = False,
        copies: int = 1,
        threads: int = 1,
        compiled: bool | None = COMPILED,
        first_network: int = 0,
    ) -> None:
        for name, value, low in (("networks", networks, 1), ("seed", seed, 0), ("threads", threads, 1), ("copies", copies, 1)):
            if value < low:
                raise ValueError(f"Batch: {name} must be >= {low}, got {value}")
        if first_network < 0 or first_network % copies:
            raise ValueError(f"Batch: first_network must be >= 0 and a multiple of copies = {copies}, got {first_network}")
        if networks % copies:
            raise ValueError(f"Batch: copies must divide networks, got {copies} and {networks}")
        profiles = {name: profile.for_engine_model(terms.engine_model) for name, profile in profiles.items()}
        scenario = scenario.for_evaluation() if IS_EVALUATING.get() else scenario
        check(scenario, profiles)
        warn_if_superseded(scenario, terms)
        if stagger and not autoreset and networks > copies:
            warn_once("Batch: stagger=True shortens the first episodes of a seed; to evaluate a policy, leave it out")
        front_door = tables.front_door_of(scenario, dispatch)
        if front_door and not terms.elastic:
            raise ConfigError("market.elastic: must be 1 for a front door and its policies, got 0; use market=elastic")
        if scenario.limits.target_attainment and not terms.elastic:
            raise ConfigError("market.elastic: must be 1 for env.limits.target_attainment, got 0; use market=open")
        terms = terms.without_payment() if front_door else terms
        if scenario.buyers and not terms.payment:
            raise ConfigError("market.payment: must be set for env.buyers, got null; use market=open, and no policy of a fleet")
        self._payment_rule = own_payment_rule(terms)
        choice = scenario.buyers and scenario.buyers.choice
        self._choice = _user_function("env.buyers.choice", choice, "offer") if choice else None
        self._made_of: dict[str, Any] = {"scenario": scenario, "terms": terms, "profiles": profiles, "networks": networks}
        self._made_of |= {
            "record": record,
            "dispatch": dispatch,
            "autoreset": autoreset,
            "stagger": stagger,
            "copies": copies,
            "threads": threads,
            "compiled": compiled,
            "first_network": first_network,
        }
        self.scenario, self.terms = scenario, terms
        self.networks, self.providers = networks, scenario.population
        self.steps_per_episode = scenario.steps
        self.autoreset, self.stagger, self.copies = autoreset, stagger, copies
        self.needs_seed = False  # and not seeded since
        self._quotes: dict[int, QuoteFunction] = {}  # by absolute index of the provider
        self._has_user_quote = False
        self.is_restored: NDArray[np.bool_] = np.zeros(networks, np.bool_)
        """Which networks continue a saved state, and have had no seed since."""
        self.supervisor: Any = None
        """The StepHook of the installed policy, or None."""
        self.view_arrays: State = {}  # what interfaces and renderers remember between steps; `restore` overwrites them in place
        self._reserve = load_reserve("env.limits.reserve", scenario.limits.reserve or LEARNED)
        self._limits = [self.limits_under(NO_ADVICE)] * self.providers
        if scenario.limits.as_trained:
            self._reserve = self._reserve or load_reserve("env.limits.reserve", LEARNED)
        if compiled is None and COMPILED and (self._payment_rule or self._choice):
            announce_compilation()
            compiled = True  # only the compiler can tell whether it takes a user's function
        self._use_rules(WARM_UP.initial_form() if compiled is None else compiled)
        function = scenario.reward.function
        self._reward_function = (
            import_named("env.reward.function", function) if function and isinstance(function, str) else function
        )
        if self._reward_function and not callable(self._reward_function):
            raise ConfigError(f"env.reward.function: must be a function, or its name as package.module:name, got {function!r}")
        self.latency_weight = tables.latency_weight(scenario, terms)
        self.observation_size = SIZE_BY_VERSION[FLEET_VERSION if front_door and front_door.target else terms.observation_version]
        self.action_names = action_names(self.observation_size)
        self._make_arrays()
        self._pool = ThreadPoolExecutor(threads) if threads > 1 else None
        bounds = np.linspace(0, networks, min(_SHARES_PER_THREAD * threads, networks) + 1).astype(int).tolist()
        self._shares = list(pairwise(bounds))
        self.reset(seed)

    @property
    def world(self) -> World:
        """The tables in the form that they keep: arrays, unless plain rules were asked for. `records` is their present form."""
        self._end_warm_up()
        return self.records

    @property
    def dispatch(self) -> str:
        return str(self._made_of["dispatch"])

    def _timing(self) -> AbstractContextManager[None]:
        """Count work on plain tables towards compiling."""
        return WARM_UP.timing() if self._is_warming_up else _UNTIMED

    def as_array(self, table: Any, dtype: np.dtype) -> NDArray[Any]:
        """Copy a table of `records`, or a slice of one, into a structured array."""
        with self._timing():
            return to_array(table, dtype)

    def _use_rules(self, compiled: bool | None) -> None:
        """Make empty tables for compiled or plain rules; None is plain until the warm-up ends."""
        self._is_compiled = bool(compiled)
        self._is_warming_up = compiled is None
        with self._timing():
            self._allocate(self._made_of["scenario"])
        rules: list[Any] = [step_networks, first_illegal_action, replace_masked]
        self._step_networks, self._first_illegal_action, self._replace_masked = map(compile_rule, rules) if compiled else rules
        self._sizer = ReserveSizer(self.networks * self.providers, is_compiled=self._is_compiled) if self._reserve else None

    def _compile_if_due(self) -> None:
        if self._is_warming_up and WARM_UP.is_over(at_reset=True):
            self._end_warm_up()

    def _end_warm_up(self) -> None:
        """Continue the episodes with compiled rules."""
        if not self._is_warming_up:
            return
        WARM_UP.end()
        state, plain = self._copy_tables(), self.records
        self._use_rules(compiled=True)
        self._write_tables(self._fitted(state, {}))
        for name in ("quoter", "step_trade"):  # which those leave out
            table = getattr(self.records, name)
            copy_into(table, self.as_array(getattr(plain, name), table.dtype))

    def _allocate(self, scenario: Scenario) -> None:
        profiles, record, dispatch = (self._made_of[key] for key in ("profiles", "record", "dispatch"))
        terms, networks, compiled = self.terms, self.networks, self._is_compiled
        if callable(scenario.reward.function):  # the tables would copy it, which a user's object need not allow
            scenario = replace(scenario, reward=replace(scenario.reward, function=None))
        reserved_bytes = tables.reserved_bytes(scenario, terms, profiles, record)
        memory.require("networks", networks, tables.network_bytes(scenario, terms, profiles, record), reserved_bytes=reserved_bytes)
        log = tables.most_requests(scenario, profiles) if record else 0
        static = tables.static_tables(scenario, terms, profiles, networks, dispatch, log, compiled)
        sizes = tables.table_sizes(scenario, terms, profiles) | {"length_classes": tables.length_classes(scenario)}
        with memory.refusing("networks", networks):
            self.records: World = allocate(static, networks=networks, providers=self.providers, log=log, compiled=compiled, **sizes)
        put(self.records.setting[0], "autoreset", int(self.autoreset))
        self._write_limits(self._limits)
        # Slots are first used in order, so the last usable one holds a prompt only if its table has been full.
        self._last_slots = {
            name: (sizes[name], table[sizes[name] - 1 - spare :: sizes[name]])
            for name, table, spare in (("requests", self.records.request, SPARE), ("duels", self.records.duel, 0))
        }
        if compiled:
            self._last_slots = {name: (size, last["prompt_tokens"]) for name, (size, last) in self._last_slots.items()}
        self._watches_caches = scenario.has_sessions
        if self._payment_rule:
            function = self._for_rules(self._payment_rule, Sale)
            for quoter in self.records.quoter:
                put(quoter, "payment_function", function)
        if self._choice:
            function = self._for_rules(self._choice, Offer)
            for chooser in self.records.chooser:
                put(chooser, "function", function)

    def _use_days_of(self, scenario: Scenario) -> None:
        """Make tables for this scenario, which differs at most in its days of recorded demand. Providers keep their rules."""
        if scenario.recorded == self._made_of["scenario"].recorded:
            return
        nodes = self.as_array(self.records.node, STATE["node"])
        self._made_of = self._made_of | {"scenario": scenario}
        self._settings = saved_state.settings_of(self._made_of)
        self._allocate(scenario)
        copy_into(self.records.node, nodes)
        self._set_quotes(self._quotes)

    def _for_rules(self, function: UserFunction, argument: type) -> Any:
        """Give a user's function the form that `call_function` takes."""
        with _as_config_error():
            return compiled_address(function, argument) if self._is_compiled else partial(checked_call, function)

    def _warn_of_full_tables(self) -> None:
        for name, (size, last) in list(self._last_slots.items()):
            if any(last.tolist() if hasattr(last, "dtype") else [slot.prompt_tokens for slot in last]):
                del self._last_slots[name]
                warnings.warn(
                    f"env={self.scenario.name}: the simulator's table of {size} {name} is full, so further {name} are dropped "
                    f"and results are biased; raise env.max_{name}, for example to {4 * size}",
                    RuntimeWarning,
                    stacklevel=3,
                )

    def _warn_of_full_caches(self) -> None:
        """Warn once if a prefix cache has run out of entries before KV blocks."""

        def column(table: Any, name: str) -> np.ndarray:
            return np.asarray(table[name] if hasattr(table, "dtype") else [getattr(row, name) for row in table])

        is_full = column(self.records.engine, "cache_entries") == MAX_ENTRIES
        if (
            is_full.any()
            and (column(self.records.engine, "cache_blocks") < column(self.records.profile, "kv_blocks"))[is_full].any()
        ):
            self._watches_caches = False
            warnings.warn(
                f"env={self.scenario.name}: a prefix cache holds its limit of {MAX_ENTRIES} sessions and evicts them before its KV "
                "memory is full, so hit rates may be too low; use more providers, or fewer sessions",
                RuntimeWarning,
                stacklevel=3,
            )

    def _make_arrays(self) -> None:
        everyone = self.networks * self.providers
        shape = (self.networks, self.providers)
        self._observations = np.zeros((everyone, self.observation_size), np.float32)
        self._final = np.zeros((everyone, self.observation_size), np.float32)
        self._masks = np.zeros((everyone, mask_size(self.observation_size, len(self.terms.markups))), np.int8)
        self._rewards = np.zeros(everyone)
        self._parts = np.zeros((everyone, PARTS))
        self.observations: NDArray[np.float32] = self._observations.reshape(*shape, self.observation_size)
        self.final_observations: NDArray[np.float32] = self._final.reshape(*shape, self.observation_size)
        self.masks: NDArray[np.int8] = self._masks.reshape(*shape, -1)
        self.rewards: NDArray[np.float64] = self._rewards.reshape(shape)
        self.reward_parts: NDArray[np.float64] = self._parts.reshape(*shape, PARTS)
        self.latencies: NDArray[np.float64] = np.zeros(shape)  # of the last step, over their objectives; a miss counts 1
        self.latency_penalties: NDArray[np.float64] = np.zeros(shape)  # what `rewards` has lost by them
        self._unshaped_rewards = np.zeros(shape)  # written only under a reward function
        self.dollars: NDArray[np.float64] = np.zeros(shape)  # spent on engines in the last step
        self.truncated: NDArray[np.bool_] = np.zeros(self.networks, np.bool_)
        self.is_held: NDArray[np.bool_] = np.zeros(shape, np.bool_)  # see hold_engines

    def reset(self, seed: int | None = None, *, skip_networks: int = 0, only: NDArray[np.bool_] | None = None) -> None:
        """Start new episodes: the first ones of `seed`, or, without a seed, the next ones of the seed in use.

        skip_networks   with a seed: added to `first_network`
        only            (networks,): which networks start again, while the others go on; None = all. Without a seed, a part of
                        the networks is not staggered again
        """
        if seed is None and self.needs_seed:
            warnings.warn(
                "reset: all copies of a seeded environment play the same episodes; call reset(seed=...) with a different seed "
                "for each copy, or copy the environment before you seed it",
                stacklevel=2,
            )
        self.needs_seed = False
        self._compile_if_due()
        chosen = np.arange(self.networks)[slice(None) if only is None else only].tolist()
        if seed is not None:
            if len(chosen) == self.networks:
                self._use_days_of(self.scenario)
            self.is_restored[chosen] = False
            first = self._made_of["first_network"] + skip_networks
            for n in chosen:
                put(self.records.net[n], "base_key", derive_key(seed, (first + n) // self.copies))
                put(self.records.net[n], "episode", 0)
        with self._timing():
            for begin, end in [(0, self.networks)] if only is None else [(n, n + 1) for n in chosen]:
                self._step_share(begin, end, np.zeros((1, 1), np.int64), reset=True)
        if self.stagger and (seed is not None or (self.autoreset and len(chosen) == self.networks)):
            for n in chosen:
                turn = (n // self.copies + 1) * self.copies
                put(self.records.net[n], "end_step", max(1, self.steps_per_episode * turn // self.networks))
        self.rewards[chosen] = self._unshaped_rewards[chosen] = 0.0
        self.reward_parts[chosen] = self.latencies[chosen] = self.latency_penalties[chosen] = self.dollars[chosen] = 0.0
        for n in chosen:
            terms = self.records.reward_terms[n * self.providers : (n + 1) * self.providers]
            copy_into(terms, np.zeros(self.providers, REWARD_TERMS))
        self.truncated[chosen] = False
        self._renew_holds()

    def set_controller(self, controller: str, providers: list[int] | None = None, networks: list[int] | None = None) -> None:
        """Let providers (indices within a network; None = all) of networks follow "paper" rules, or "policy": the actions given."""
        if controller not in ("paper", "policy"):
            raise ValueError(f"controller must be paper or policy, got {controller!r}")
        for p in range(self.providers) if providers is None else providers:
            for n in range(self.networks) if networks is None else networks:
                put(self.records.node[n * self.providers + p], "paper_rules", int(controller == "paper"))

    def set_quote(self, quote: QuoteFunction, providers: list[int] | None = None, networks: list[int] | None = None) -> None:
        """Give providers (indices within a network; None = all) of networks a quote function, such as a policy's `quote`.

        errors   ConfigError for a user's function that cannot be compiled, or in a market without quotes
        """
        pairs = product(
            range(self.networks) if networks is None else networks, range(self.providers) if providers is None else providers
        )
        self._write_quote(quote, [n * self.providers + p for n, p in pairs])

    def _write_quote(self, quote: QuoteFunction, indices: Iterable[int]) -> None:
        function: Any = 0
        if quote.function is not None:
            if self.terms.quote_peers == 0:
                raise ConfigError(f"market.quote_peers: must be > 0 for {quote.function.__name__}, got 0; use market=quotes")
            self._end_warm_up()
            self._has_user_quote = True
            function = self._for_rules(quote.function, QuoteFeatures)
            saved_state.name_of(quote.function)  # from now on, a saved state may name it
        for index in indices:
            self._quotes[index] = quote
            put(self.records.quoter[index], "weights", quote.all_weights)
            put(self.records.quoter[index], "is_learned", int(quote.is_learned))
            put(self.records.quoter[index], "function", function)

    def limits_under(self, advice: CardAdvice) -> ResolvedLimits:
        """Return the limits that the scenario gives a policy with this card."""
        limits = tables.provider_limits_of(self.scenario, self.dispatch)
        return (limits if self.terms.payment else replace(limits, make_or_buy=None)).resolved(advice)

    def limits_of(self, provider: int) -> ResolvedLimits:
        return self._limits[provider]

    def set_limits(self, providers: Iterable[int], own: ProviderLimits, handed_over: ProviderLimits | None) -> None:
        """Give providers (indices within a network) other limits, with the scenario's target.

        Running episodes follow them, but keep their target and their price check.
        """
        assert own.target == self._limits[0].own.target
        chosen = list(providers)
        limits = [*self._limits]
        for provider in chosen:
            limits[provider] = ResolvedLimits(own, handed_over)
        rows = self._write_limits(limits)
        if tables.front_door_of(self.scenario, self.dispatch):
            return
        nodes = self.as_array(self.records.node, STATE["node"]).reshape(self.networks, self.providers)
        names = [name for name in PROVIDER_LIMITS.names or () if name not in ("target", "checks_prices")]
        for name in names:
            nodes[name][:, chosen] = rows[name][chosen, nodes["handed_over"][:, chosen]]
        nodes["is_learned"] *= nodes["uses_learned"]
        self.write_providers({name: nodes[name].ravel() for name in (*names, "is_learned")})

    def _write_limits(self, limits: list[ResolvedLimits]) -> NDArray[Any]:
        """Set the limits that resets and handovers put in force, and return them as (providers, 2)."""
        self._limits = limits
        rows = np.array([[astuple(own), astuple(handed_over or own)] for own, handed_over in limits], PROVIDER_LIMITS)
        copy_into(self.records.limits, rows.ravel())
        return rows

    def hold_engines(self, is_held: ArrayLike) -> None:
        """Keep the limits from releasing some engines, (providers,) or (networks, providers), until the next call."""
        for index in np.flatnonzero(self.is_held & ~np.asarray(is_held, np.bool_)).tolist():
            put(self.records.node[index], "keep_until_s", 0.0)
        self.is_held[:] = is_held
        self._renew_holds()

    def _renew_holds(self) -> None:
        """Each new episode clears them."""
        if self.scenario.limits.target_attainment:
            for index in np.flatnonzero(self.is_held).tolist():
                put(self.records.node[index], "keep_until_s", np.inf)

    def write_providers(self, columns: Mapping[str, NDArray[Any]]) -> None:
        """Set fields of all providers' records, each to (networks * providers,) values."""
        nodes = self.records.node
        for name, values in columns.items():
            if isinstance(nodes, np.ndarray):
                nodes[name] = values
            else:
                for node, value in zip(nodes, values.tolist(), strict=True):
                    put(node, name, value)

    def steps_taken(self) -> NDArray[np.int64]:
        """Steps of each network's episode so far, (networks,)."""
        return np.array(self.as_array(self.records.net, NETWORK_SIM)["step"], np.int64)

    def _raise_user_failure(self) -> None:
        for index in np.flatnonzero(self.records.quoter["failures"])[:1].tolist():
            function, features = self._quotes[index].function, QuoteFeatures(*self.records.quoter["failed_on"][index].tolist())
            self.records.quoter["failures"] = 0
            _repeat_failure(function, features)
        for index in np.flatnonzero(self.records.quoter["payment_failures"])[:1].tolist():
            self.records.quoter["payment_failures"] = 0
            _repeat_failure(self._payment_rule, Sale(*self.records.quoter["failed_sale"][index].tolist()))
        for index in np.flatnonzero(self.records.chooser["failures"])[:1].tolist():
            self.records.chooser["failures"] = 0
            _repeat_failure(self._choice, Offer(*self.records.chooser["failed_on"][index].tolist()))

    def _as_rows(self, actions: NDArray[Any]) -> NDArray[np.int64]:
        if actions.shape == (len(self._masks), len(self.action_names)) and actions.dtype == np.int64 and actions.flags.carray:
            return actions
        heads = actions.size / self._rewards.size
        if heads not in (len(ACTION_NAMES), len(self.action_names)) or actions.dtype.kind not in "iu":
            want = (self.networks, self.providers, len(self.action_names))
            raise ValueError(f"actions must be integers of shape {want}, got {actions.dtype} of shape {actions.shape}")
        if heads < len(self.action_names):
            warn_once(f"actions: have no level of price, so providers ask a fixed markup of {self.terms.fixed_markup:g}")
        rows = np.ascontiguousarray(actions, np.int64).reshape(self._rewards.size, -1)
        return rows if rows.flags.writeable else rows.copy()  # numba would compile the simulator again for a read-only array

    def replace_masked(self, actions: NDArray[np.int64]) -> NDArray[np.bool_]:
        """Replace masked levels by the lowest allowed ones, in place; returns which rows have changed.

        actions   (networks * providers, heads)
        """
        assert actions.shape == (len(self._masks), len(self.action_names))
        replaced = np.empty(len(actions), np.bool_)
        self._replace_masked(self._masks, actions, replaced)
        return replaced

    def step(self, actions: NDArray[np.int64]) -> None:
        """Advance all networks by one control step.

        actions   (networks, providers, heads) levels of accept, forward, commit and, in the open market, price
        errors    ValueError for a wrong shape, a level out of range, or one that the mask forbids
        """
        if self._is_warming_up and WARM_UP.is_over(at_reset=False):
            self._end_warm_up()
        flat = self._as_rows(np.asarray(actions))
        wrong = self._first_illegal_action(self._masks, flat)
        if wrong >= 0:
            raise ValueError(self._say_wrong(wrong, flat[wrong]))
        if self.supervisor:
            flat = self.supervisor(self, flat)
        presence = self._presence() if self._reward_function else {}  # before the step, which may start new episodes
        traded = self.trade() if self._reward_function else {}
        with self._timing():
            self._step_all(flat)
            if self._sizer and self._reserve:
                self._sizer.size(self.records, self._reserve)
        self._renew_holds()
        self._warn_of_full_tables()
        if self._watches_caches:
            self._warn_of_full_caches()
        if (self._has_user_quote or self._payment_rule or self._choice) and self._is_compiled:
            self._raise_user_failure()
        if self.latency_weight:
            self.latencies.ravel()[:] = self.records.latency
        if self.terms.elastic:
            self.dollars.ravel()[:] = self.records.dollars
        if callable(self._reward_function):
            self._reward_by(self._reward_function, RewardParts(self.named_parts(), presence | self._trade_since(traded)))
        elif self.latency_weight:
            self.latency_penalties.ravel()[:] = self.records.latency_penalty

    def named_parts(self) -> dict[str, NDArray[np.float64]]:
        """Copy the unweighted parts of the last rewards, each (networks, providers); `latency` and `dollars` where they count."""
        parts = {name: self.reward_parts[..., index].copy() for index, name in enumerate(PART_NAMES)}
        parts |= {"dollars": self.dollars.copy()} if self.terms.elastic else {}
        return parts | ({"latency": self.latencies.copy()} if self.latency_weight else {})

    @property
    def unshaped_rewards(self) -> NDArray[np.float64]:
        """The last rewards by the scenario's weights, without the latency term or a reward function, (networks, providers)."""
        return self._unshaped_rewards.copy() if self._reward_function else self.rewards + self.latency_penalties

    def _presence(self) -> dict[str, NDArray[Any]]:
        return {"present": np.arange(self.providers) < self.present()[:, None], "online": self._per_provider("node", "online") == 1}

    def _trade_since(self, before: dict[str, NDArray[Any]]) -> dict[str, NDArray[Any]]:
        """The trade of the last step, given `trade()` before it."""
        after = self.as_array(self.records.step_trade, STEP_TRADE).reshape(self.networks, self.providers)
        sales = (after["sales"] - before["sales"]).astype(np.float64)
        revenue = after["revenue_micro"] / MICRO - before["revenue"]
        return {"sales": sales, "revenue": revenue, "price": revenue / np.maximum(sales, 1.0), "markup": after["markup"]}

    def _reward_by(self, function: Callable[..., Any], parts: dict[str, NDArray[Any]]) -> None:
        """Take the rewards from a function of their parts by name, arrays (networks, providers)."""
        found, shape = np.asarray(function(parts), np.float64), self.rewards.shape
        if found.shape != shape or not np.isfinite(found).all():
            text = f"must return a finite reward for each of (networks, providers) = {shape}"
            raise ConfigError(f"env.reward.function: {self.scenario.reward.function} {text}, got {found}")
        self._unshaped_rewards[:] = self.rewards + np.reshape(self.records.latency_penalty, shape)
        self.rewards[:] = found + self.scenario.reward.team_share * (found.mean(axis=1, keepdims=True) - found)

    def _step_all(self, flat: NDArray[np.int64]) -> None:
        if self._is_warming_up or self._pool is None:
            self._step_share(0, self.networks, flat)
        else:
            for done in [self._pool.submit(self._step_share, first, last, flat) for first, last in self._shares]:
                done.result()

    def _step_share(self, first: int, last: int, flat: NDArray[np.int64], *, reset: bool = False) -> None:
        outputs = self._observations, self._masks, self._rewards, self._parts, self.truncated, self._final
        self._step_networks(self.records, first, last, flat, *outputs, reset)

    def _say_wrong(self, row: int, action: NDArray[np.int64]) -> str:
        who = f"network {row // self.providers}, provider {row % self.providers}"
        for head, name in enumerate(self.action_names):
            level = int(action[head])
            allowed = np.flatnonzero(by_head(self._masks[row])[head]).tolist()
            if level not in allowed:
                return f"{who}: {name} must be one of the levels {allowed} that its action mask allows now, got {level}"
        raise AssertionError(f"{who}: action {action} is legal")

    def outcomes(self, *, copy: bool = True) -> NDArray[Any]:
        """One row a user request since each network's last reset (REQUEST_LOG of envs/sim/state.py); needs record=True.

        copy   False: a single network may return a view, which later steps change
        """
        log = self.records.setting[0]["log"] if hasattr(self.records.setting, "dtype") else self.records.setting[0].log
        if log == 0:
            raise ValueError("outcomes are not recorded; make the BatchedMarket with record=True")
        rows = len(self.records.log) // self.networks
        net = self.as_array(self.records.net, NETWORK_SIM)
        used = net["logged"]
        if (net["arrived"] > used).any():
            most = int(net["arrived"].max())
            raise ValueError(f"outcomes: {most} requests arrived in a network, and the record holds {rows}; shorten the episode")
        if not copy and self.networks == 1 and isinstance(self.records.log, np.ndarray):
            return self.records.log[: used[0]]
        parts = (self.records.log[n * rows : n * rows + used[n]] for n in range(self.networks))
        return np.concatenate([part if isinstance(part, np.ndarray) else self.as_array(part, REQUEST_LOG) for part in parts])

    def _per_provider(self, table: str, name: str) -> NDArray[Any]:
        records = getattr(self.records, table)
        array = records if isinstance(records, np.ndarray) else self.as_array(records, STATE[table])
        return np.array(array[name]).reshape(self.networks, self.providers)

    def accounts(self) -> dict[str, NDArray[np.float64]]:
        """Credit, stake, escrow, unbonding stake and wealth of every provider, (networks, providers), in credits."""
        names = ("credit", "stake", "escrow", "unbonding")
        parts = {name: self._per_provider("account", f"{name}_micro") / MICRO for name in names}
        return parts | {"wealth": sum(parts.values(), np.zeros((self.networks, self.providers)))}

    def counters(self) -> dict[str, NDArray[np.int64]]:
        """Counts since each network's last reset, (networks, providers): offers, duels, careless answers, tokens executed."""
        counts = {name: self._per_provider("node", name) for name in COUNTERS}
        counts["careless_answers"] = self._per_provider("driver", "careless_answers")
        return counts | {name: self._per_provider("engine", name) for name in ("executed_tokens", "queried_tokens", "hit_tokens")}

    def engines(self) -> dict[str, NDArray[Any]]:
        """The engines, (networks, providers): `power` (an index of power.STATE_NAMES), and starts and dollars since the reset."""
        spent = {name: self._per_provider("driver", name) for name in ("dollars", "always_on_dollars")}
        return spent | {name: self._per_provider("node", name) for name in ("power", "starts")}

    def trade(self) -> dict[str, NDArray[Any]]:
        """The sellers, (networks, providers): `markup` now, and paid `sales` and their `revenue` in credits since the reset."""
        return {
            "markup": self._per_provider("node", "markup"),
            "sales": self._per_provider("driver", "sales"),
            "revenue": self._per_provider("driver", "revenue_micro") / MICRO,
        }

    def books(self) -> dict[str, NDArray[np.float64]]:
        """Credits received (`earnings`) and paid (`spending`) since the reset, (networks, providers).

        Beside prices, they count the standby charge, late fees, the fees of judges, and stake won or lost in duels.
        """
        return {name: self._per_provider("driver", f"{name}_micro") / MICRO for name in ("earnings", "spending")}

    def profits(self) -> NDArray[np.float64]:
        """Each provider's rewards for credits, tokens and its GPU since the reset, (networks, providers)."""
        return self._per_provider("driver", "profit")

    @property
    def reward_terms(self) -> NDArray[Any]:
        """The last step's RewardTerms, (networks, providers)."""
        return self.as_array(self.records.reward_terms, REWARD_TERMS).reshape(self.networks, self.providers)

    def present(self) -> NDArray[np.int64]:
        """Number of providers that take part in each network's episode, (networks,); those with higher indices stay offline."""
        return np.array(self.as_array(self.records.net, NETWORK_SIM)["present"], np.int64)

    def totals(self) -> dict[str, NDArray[np.int64]]:
        """Requests of users since each network's last reset, (networks,): arrived, answered, failed."""
        net = self.as_array(self.records.net, NETWORK_SIM)
        return {name: net[name] for name in ("arrived", "answered", "failed")}

    def save(self) -> dict[str, NDArray[Any]]:
        """Copy the whole state, also within an episode, as arrays by name for np.savez. It includes what `install` has set."""
        state = self._copy_tables() | saved_state.write_quotes(self._quotes, self._rewards.size)
        state |= {name: array.copy() for name, array in self.view_arrays.items()}
        state |= {"settings": self._settings.copy(), "cost_weights": saved_state.cost_weights(self.scenario)}
        return state | (self.supervisor.save() if self.supervisor else {})

    def restore(self, state: dict[str, NDArray[Any]]) -> None:
        """Replace the whole state, including the installed policy, with a saved one.

        The episodes follow this batch's reward and terms. They keep what their reset has drawn or set, such as hardware, demand
        and a target, and a warning names each such setting that differs here. Recorded demand continues on the state's days
        until the next reset with a seed.

        errors   ValueError for a state of another size, from within episodes of another decision interval, of other days than
                 the scenario names, or with a user's quote function that this process has not installed
        """
        self._compile_if_due()
        before = dict(vars(self))
        try:
            self._use_days_of(saved_state.on_saved_days(self.scenario, state))
            self._restore(state)
        except ValueError:
            vars(self).pop("_settings", None)
            vars(self).update(before)  # which has the former tables
            raise

    def _restore(self, state: State) -> None:
        differences = saved_state.contradictions(state, self._settings)
        if saved_state.INTERVAL in differences and saved_state.is_between_episodes(state):
            del differences[saved_state.INTERVAL]
            state = saved_state.with_own_interval(state, self.scenario)
        state = self._fitted(state, differences)
        has_policy = "settings" in state  # one without them has only the tables
        quotes = saved_state.changed_quotes(state, self._quotes) if has_policy and self.terms.quote_peers else {}
        if differences:
            warnings.warn(
                f"saved state: {saved_state.listed(differences)}; the restored episodes keep what their reset has set, and the "
                "next ones follow this environment. To compare such settings, reset each environment with the same seed",
                stacklevel=2,
            )
        has_front_door = tables.front_door_of(self.scenario, self.dispatch) is not None
        self._write_tables(saved_state.with_own_costs(state, self.scenario, has_front_door=has_front_door))
        self.is_restored[:] = True
        if has_policy:
            self._set_quotes(quotes)
            self._write_limits([self.limits_under(NO_ADVICE)] * self.providers)
            self.supervisor = restore_hook(self, state)
            for name, array in self.view_arrays.items():
                array[...] = state[name] if name in state and state[name].shape == array.shape else 0

    @cached_property
    def _settings(self) -> NDArray[np.bytes_]:
        return saved_state.settings_of(self._made_of)

    def _arrays(self) -> State:
        """The arrays beside the tables, by their names in a saved state."""
        flat = {name: getattr(self, f"_{name}") for name in ("observations", "final", "masks", "rewards", "parts")}
        shaped = {name: getattr(self, name) for name in ("truncated", "latencies", "latency_penalties", "dollars")}
        return flat | shaped | {"unshaped": self._unshaped_rewards, "is_held": self.is_held}

    def _copy_tables(self, *, with_log: bool = True) -> State:
        saved = {name: getattr(self.records, name) for name in _SAVED_TABLES} | ({} if with_log else {"log": self.records.log[:1]})
        state = {name: self.as_array(table, _SAVED_TABLES[name]) for name, table in saved.items()}
        state["wake"] = np.array(self.records.wake, np.float64)
        return state | {name: array.copy() for name, array in self._arrays().items()}

    def _write_tables(self, state: State) -> None:
        with self._timing():
            for name in _SAVED_TABLES:
                copy_into(getattr(self.records, name), state[name])
        self.records.wake[:] = state["wake"] if hasattr(self.records.wake, "dtype") else state["wake"].tolist()
        for name, array in self._arrays().items():
            array[:] = state[name]
        for quoter, share in zip(self.records.quoter, saved_state.understatements(state, self.scenario), strict=True):
            put(quoter, "understatement", share)
        if not self.latency_weight or self._reward_function:  # no step would overwrite those of another reward
            self.latency_penalties[:] = 0.0

    def _fitted(self, state: State, differences: Mapping[str, str]) -> State:
        """Give a saved state the form of this batch's tables, or raise ValueError."""
        slots = [len(state.get(name, ())) // self.networks for name in ("request", "duel")]
        sized = len(self.records.request) + len(self.records.duel) > self.networks * sum(slots)
        if sized and slots == [self.scenario.max_requests, self.scenario.max_duels] and len(state["node"]) == self._rewards.size:
            self._allocate(replace(self._made_of["scenario"], request_slots=None, duel_slots=None))  # it had fixed tables
            self._set_quotes(self._quotes)
        current = self._copy_tables()
        state = upgrade_state(dict(state), current)
        if saved_state.has_record(state) and not self._made_of["record"]:
            state = saved_state.without_record(state)
        saved_state.check_fit(state, current, self.records, self.scenario, differences)
        return state

    def _set_quotes(self, quotes: Mapping[int, QuoteFunction]) -> None:
        """Write quotes by the absolute index of their providers."""
        for index, quote in list(quotes.items()):
            self._write_quote(quote, [index])

    def __reduce__(self) -> tuple[Any, ...]:
        """Copy and pickle the arguments and the state, because tables cannot be copied (wwwserve.market.tables.World)."""
        self._compile_if_due()
        attributes = {"view_arrays": self.view_arrays, "is_restored": self.is_restored.copy()}
        for function in self._reward_function, self._payment_rule, self._choice, *(one.function for one in self._quotes.values()):
            quote_hints(function)  # for cloudpickle
        return _revive, (self._made_of, self._copy_tables(), self._quotes, self._limits, self.supervisor), attributes

    def copy_without_record(self) -> "BatchedMarket":
        """Copy the running episodes. A record has room for the busiest episode, so a copy of it would take far more memory."""
        self._compile_if_due()
        state = saved_state.without_record(self._copy_tables(with_log=False))
        return _revive(self._made_of | {"record": False}, state, self._quotes, self._limits, self.supervisor)

    def close(self) -> None:
        """Stop the threads."""
        if self._pool is not None:
            self._pool.shutdown()


@contextmanager
def _as_config_error() -> Iterator[None]:
    try:
        yield
    except QuoteError as error:
        raise ConfigError(str(error)) from None


def own_payment_rule(terms: MarketConfig) -> UserFunction | None:
    """Import the payment rule of a market if it is a user's."""
    if terms.payment is None or terms.payment in PAYMENT_RULES:
        return None
    return _user_function("market.payment", terms.payment, "sale")


def _user_function(key: str, given: str | UserFunction, argument: str) -> UserFunction:
    function = import_named(key, given) if isinstance(given, str) else given
    if not inspect.isfunction(function):
        raise ConfigError(f"{key}: {given} must be a function, got {function!r}; write `def rule({argument}): ...`")
    return function


def _repeat_failure(function: UserFunction | None, argument: QuoteFeatures | Sale | Offer) -> None:
    """Repeat a failed call of a compiled function in plain Python, which knows the line, and raise ConfigError."""
    assert function is not None
    with _as_config_error():
        checked_call(function, argument)
    raise ConfigError(f"{function.__code__.co_filename}: {function.__name__} fails only when compiled, for {argument}")


def _revive(
    made_of: dict[str, Any],
    state: dict[str, NDArray[Any]],
    quotes: dict[int, QuoteFunction],
    limits: list[ResolvedLimits],
    supervisor: Any,
) -> BatchedMarket:
    """Make a batch from its arguments and its tables."""
    batch = BatchedMarket(**made_of)
    batch._write_tables(batch._fitted(state, {}))  # noqa: SLF001 - of this module
    batch._set_quotes(quotes)  # noqa: SLF001
    batch._write_limits(limits)  # noqa: SLF001
    batch.supervisor = supervisor
    batch.needs_seed = True
    return batch
