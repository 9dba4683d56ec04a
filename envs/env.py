"""The market as a PettingZoo environment, with the parallel and the AEC API.

Each agent is a provider of LLM inference, with one GPU and its own users. Every 20 simulated seconds, it chooses which of its
peers' requests to accept, how readily to forward its own, how much of its GPU to commit, and its price.
docs/environment.md describes actions, rewards, episodes and arguments, and docs/observations.md the observation.
"""

import math
import secrets
import warnings
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import cached_property
from itertools import repeat
from pathlib import Path
from typing import Any

import numpy as np
from gymnasium.spaces import Box, Dict, Space
from numpy.typing import ArrayLike, NDArray
from pettingzoo.utils.env import AECEnv, ParallelEnv
from pettingzoo.utils.wrappers import OrderEnforcingWrapper

from wwwserve.conf.files import scenario_for
from wwwserve.conf.unused import warn_of_unknown_options, warn_of_unused
from wwwserve.envs import config_files, saved_state
from wwwserve.envs.attributes import fixed
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.recent_steps import RecentSteps
from wwwserve.envs.render import FRAMES_PER_S, MODES, Rendered, Renderer
from wwwserve.envs.scenario import RewardFunction, Scenario
from wwwserve.envs.selection import Names, Selection
from wwwserve.envs.spaces import FlatLevels, Levels, flat_levels, flat_masks, observation_box, with_training_terms
from wwwserve.envs.unused_settings import unused_settings
from wwwserve.games import FLEET, default_game, game_of
from wwwserve.limits import FrontDoor
from wwwserve.market.action import LEVELS, head_sizes, mask_index
from wwwserve.market.market_config import MarketConfig, put
from wwwserve.market.observation import AT

type ByAgent[Thing] = dict[str, Thing]
__all__ = ["MarketAECEnv", "MarketParallelEnv", "env", "parallel_env", "raw_env"]
CHOICES = {"actions": ("levels", "flat"), "mask": ("observation", "info"), "invalid_action": ("noop", "raise")}


def _as_overrides(scenario: Scenario, providers: int | None, reward: Any) -> dict[str, Any]:
    """Translate the arguments that are short for overrides."""
    overrides: dict[str, Any] = {}
    if providers is not None:
        if len(scenario.providers) > 1:
            raise ValueError(
                f"wwwserve/market: providers needs a scenario with one group of providers, and {scenario.name} has "
                f"{len(scenario.providers)}; set the size of each with overrides={{'env.providers.0.count': {providers}}}"
            )
        overrides |= {"env.providers.0.count": providers, "env.min_providers": None}
    if reward is not None:
        overrides["env.reward"] = dict(reward) if isinstance(reward, Mapping) else {"function": reward}
    return overrides


@fixed("selection")
class MarketView(Rendered):
    """One network of providers, which both interfaces show: named agents, their spaces, and checked actions.

    errors   ValueError for an argument that is none of its choices; ConfigError for a scenario or terms that do not exist
    """

    metadata: dict[str, Any] = {  # noqa: RUF012 - PettingZoo declares it as an attribute of the instance
        "name": "wwwserve_market_v4",
        "render_modes": list(MODES),
        "render_fps": FRAMES_PER_S,
        "is_parallelizable": True,
    }
    _own_batch: BatchedMarket | None = None  # while another one plays an episode
    batch: BatchedMarket
    selection: Selection | None
    _allows_empty_step = False

    def __init__(
        self,
        scenario: str | Path | Scenario = "wwwserve",
        *,
        market: str | Path | MarketConfig | None = None,
        decision_interval_s: float | None = None,
        actions: str = "levels",
        mask: str | None = None,
        invalid_action: str = "noop",
        max_cycles: int | None = None,
        render_mode: str | None = None,
        fixed_tables: bool = False,
        providers: int | None = None,
        reward: RewardFunction | str | Mapping[str, Any] | None = None,
        overrides: Mapping[str, Any] | None = None,
        front_door: bool = False,
        heads: Names = None,
        fixed_levels: Mapping[str, int] | None = None,
        entries: Names = None,
    ) -> None:
        if market is None:
            written = scenario if isinstance(scenario, Scenario) else config_files.scenario(str(scenario))
            market = default_game(has_front_door=front_door or written.front_door is not None).market
        terms = market if isinstance(market, MarketConfig) else config_files.terms(str(market))
        if mask is None:
            mask = "info" if terms.elastic else "observation"
        for name, value in (("actions", actions), ("mask", mask), ("invalid_action", invalid_action)):
            if value not in CHOICES[name]:
                raise ValueError(f"wwwserve/market: {name} must be one of {', '.join(CHOICES[name])}, got {value!r}")
        if max_cycles is not None and max_cycles < 1:
            raise ValueError(f"wwwserve/market: max_cycles must be >= 1 or None, got {max_cycles}")
        scenario = FLEET.scenario if front_door and scenario == "wwwserve" else scenario
        chosen = (
            scenario if isinstance(scenario, Scenario) else config_files.scenario(scenario_for(str(scenario), terms.elastic == 1))
        )
        if front_door and chosen.front_door is None:
            chosen = replace(chosen, front_door=FrontDoor())
        if settings := _as_overrides(chosen, providers, reward) | dict(overrides or {}):
            chosen, terms = config_files.with_overrides(chosen, terms, settings)
        warn_of_unused({"env": scenario, "market": market} | settings, unused_settings(chosen, terms))
        if decision_interval_s is not None:
            try:
                chosen = replace(chosen, decision_interval_s=decision_interval_s)
            except ValueError as error:
                raise ValueError(f"wwwserve/market: {error}") from None
        if fixed_tables:
            chosen = replace(chosen, request_slots=None, duel_slots=None)
        profiles = config_files.profiles(chosen.profile_names)
        shows_buyers = bool(render_mode and chosen.buyers)
        self.batch = BatchedMarket(chosen, terms, profiles, networks=1, autoreset=False, record=shows_buyers, compiled=None)
        game = FLEET if chosen.front_door else game_of(vars(terms))
        self.metadata = self.metadata | {"name": f"wwwserve_{game.id or game.market}".replace("-", "_")}
        self.render_mode = render_mode
        self.max_cycles: float = math.inf if max_cycles is None else max_cycles
        self._flat, self._dict, self._strict = actions == "flat", mask == "observation", invalid_action == "raise"
        try:
            self.selection = Selection.of(self.batch, heads, fixed_levels, entries)
        except ValueError as error:
            raise ValueError(f"wwwserve/market: {error}") from None
        self._flat = self._flat or self._heads == 1
        self.scripted_levels: dict[int, NDArray[np.int64]] = {}  # by provider; under a selection, they replace its whole action
        self._seeded = False
        self.cycles = 0
        self.possible_agents = [f"provider_{p}" for p in range(self.batch.providers)]
        self.agents: list[str] = []
        self._invalid = [False] * len(self.possible_agents)  # whose latest action had a masked level
        self._make_spaces()

    @cached_property
    def np_random(self) -> np.random.Generator:
        """The generator of wrappers. `reset` seeds it, unless you have replaced it. The market never draws from it."""
        return self._wrapper_random

    @cached_property
    def _wrapper_random(self) -> np.random.Generator:
        return np.random.default_rng()

    @property
    def own_batch(self) -> BatchedMarket:
        """The batch of this environment's arguments, even while `wwwserve.play` has lent it another."""
        return self._own_batch or self.batch

    def batch_to_install_in(self) -> BatchedMarket:
        """Return the own batch. A running episode of `wwwserve.play` moves there, unless it has another dispatch or limits."""
        own = self.own_batch
        if self._own_batch and self.agents and (own.dispatch, own.scenario) == (self.batch.dispatch, self.batch.scenario):
            renderer = self._renderer_for(own)
            own.restore(self.batch.save())
            self._switch_to(own, renderer)
        return own

    @property
    def _heads(self) -> int:
        return len(self._head_names)

    @property
    def _head_names(self) -> Sequence[str]:
        return self.selection.learned if self.selection else self.batch.action_names

    @property
    def _sizes(self) -> tuple[int, ...]:
        return self.selection.sizes if self.selection else head_sizes(self.batch.masks.shape[-1])

    @property
    def _flat_levels(self) -> NDArray[np.int64]:
        return flat_levels(self._heads, self._sizes[-1])

    def _make_spaces(self) -> None:
        self.action_spaces: dict[str, Space[Any]] = {}
        self.observation_spaces: dict[str, Space[Any]] = {}
        for agent in self.possible_agents:
            seen: Space[Any] = (
                self.selection.observation_space() if self.selection else observation_box(self.batch.observation_size)
            )
            mask = Box(0, 1, (len(self._flat_levels) if self._flat else sum(self._sizes),), np.int8)
            self.observation_spaces[agent] = Dict({"observation": seen, "action_mask": mask}) if self._dict else seen
            self.action_spaces[agent] = FlatLevels(len(self._flat_levels)) if self._flat else Levels(self._heads, self._sizes[-1])
            if self.selection:
                vars(self.action_spaces[agent])["selection"] = self.selection  # `export` finds it in a trained model
            with_training_terms(self.action_spaces[agent], self.batch.scenario.decision_interval_s, self.batch.terms)
        self.recent_steps = RecentSteps(self.batch.masks[0])
        self.state_space = Box(0.0, 1.0, (self.batch.observations.size,), np.float32)

    def observation_space(self, agent: str) -> Space[Any]:
        """Give the observation space of an agent, the same object each time."""
        return self.observation_spaces[agent]

    def action_space(self, agent: str) -> Space[Any]:
        """Give the action space of an agent, the same object each time."""
        return self.action_spaces[agent]

    def action_masks(self) -> NDArray[np.bool_]:
        """Masks of all providers now, (providers, levels of all heads) or (providers, flat actions): True = possible."""
        return self._masks().astype(bool)

    def actions_of(self, levels: ArrayLike) -> dict[str, Any]:
        """Turn a policy's levels, (providers, heads), into an action of each agent's action space."""
        rows = np.asarray(levels)[:, self.selection.head_indices] if self.selection else np.asarray(levels)
        actions = np.ravel_multi_index(tuple(rows.T), self._sizes) if self._flat else rows
        return dict(zip(self.possible_agents, actions, strict=True))

    def state(self) -> NDArray[np.float32]:
        """Give what all providers see together, one after another: (providers * OBSERVATION_SIZE,)."""
        return self.batch.observations.reshape(-1).copy()

    def render(self) -> Any:
        """Draw the market as `render_mode` says: text, a picture, or None when shown in the terminal or not asked for."""
        return self._renderer.render() if self._renderer is not None else None

    def close(self) -> None:
        """Stop the renderer and the batch."""
        if self._renderer is not None:
            self._renderer.close()
        self.batch.close()

    def save(self) -> dict[str, NDArray[Any]]:
        """Copy the whole state between two steps of the market: arrays by name, fit for np.savez."""
        view: dict[str, Any] = {"agents": len(self.agents), "invalid": self._invalid, "allows_empty_step": self._allows_empty_step}
        if self._own_batch:
            view["lent"] = {
                "dispatch": self.batch.dispatch,
                "is_alone": self.batch.scenario.limits != self.own_batch.scenario.limits,
            }
        return self.batch.save() | {"view_cycles": np.array(self.cycles), "view": saved_state.as_json(view)}

    def restore(self, state: dict[str, NDArray[Any]]) -> None:
        """Continue from a saved state, as a deep copy would. Other settings and errors are as in `BatchedMarket.restore`."""
        state = dict(state)
        view = saved_state.from_json(state["view"]) if "view" in state else {}
        batch = self._batch_for(state, view.get("lent"))
        renderer = self._renderer_for(batch)  # before the batch restores its arrays
        batch.restore(state)
        self._switch_to(batch, renderer)
        if self._own_batch:  # whose next episode follows the restored one
            for name in ("base_key", "episode"):
                put(self._own_batch.records.net[0], name, int(state["net"][name][0]))
        self.cycles = int(state.get("view_cycles", state["net"]["step"][0]))
        self._seeded = True
        self._invalid = view.get("invalid", [False] * len(self.possible_agents))
        self._allows_empty_step = view.get("allows_empty_step", False)
        self._resume(view.get("agents", 0))

    def _resume(self, agents_left: int) -> None:
        """Set the agents of a restored episode; `agents_left` had not taken their last turn."""
        self.agents = [] if self._over() else self.possible_agents[:]

    def _batch_for(self, state: saved_state.State, lent: Mapping[str, Any] | None) -> BatchedMarket:
        """Choose the batch in which a state continues: the own one, or one such as `wwwserve.play` had lent."""
        own = self.own_batch
        if "settings" not in state and saved_state.has_record(state):
            if len(self.batch.records.log) == 1:
                warnings.warn(
                    "saved state: is from play, but lacks its policy's quotes and dispatch; call play(policy, env) before restore",
                    stacklevel=3,
                )
            return self.batch
        if lent is None:
            return own
        scenario = own.scenario.for_policy("local_only") if lent["is_alone"] else own.scenario
        if self._own_batch and (self.batch.dispatch, self.batch.scenario.limits) == (lent["dispatch"], scenario.limits):
            return self.batch
        simulation = config_files.Simulation(env=scenario.for_evaluation(), market=own.terms)
        return simulation.batch(dispatch=lent["dispatch"], record=True, autoreset=False, compiled=None)

    def _switch_to(self, batch: BatchedMarket, renderer: Renderer | None) -> None:
        own = self.own_batch
        self.batch, self._own_batch = batch, None if batch is own else own
        if renderer is not self._renderer and self._renderer is not None:
            self._renderer.close()
        self._renderer = renderer

    def _renderer_for(self, batch: BatchedMarket) -> Renderer | None:
        if batch is self.batch or self._renderer is None or self.render_mode is None:
            return self._renderer
        return Renderer(batch, self.render_mode)

    def _reset(self, seed: int | None, options: dict[str, Any] | None = None) -> None:
        """Start the first episode of a seed; without a seed, the next episode of the current or of a random one.

        options   `episode` of the seed's evaluation; `batch`, which `wwwserve.play` has prepared to play it
        """
        warn_of_unknown_options("wwwserve/market", options, ("episode", "batch"))
        episode, lent = (options or {}).get("episode", 0), (options or {}).get("batch")
        if seed is not None and seed < 0:
            raise ValueError(f"wwwserve/market: seed must be >= 0, got {seed}")
        if not isinstance(episode, int | np.integer) or episode < 0:
            raise ValueError(f"wwwserve/market: options['episode'] must be an integer >= 0, got {episode!r}")
        if episode and seed is None:
            raise ValueError(f"wwwserve/market: options['episode'] = {episode} needs a seed; pass the evaluation's first_seed")
        if seed is not None:
            self._wrapper_random.bit_generator.state = np.random.PCG64(int(seed)).state
        self._seeded = self._seeded or seed is not None
        if not self._seeded:
            seed = secrets.randbits(31)
        self.own_batch.reset(seed, skip_networks=int(episode))
        batch = lent or self.own_batch
        self._switch_to(batch, self._renderer_for(batch))
        self.cycles = 0
        self._invalid = [False] * len(self.possible_agents)
        self.agents = self.possible_agents[:]
        if self._renderer is not None:
            self._renderer.restart()

    def _advance(self, levels: NDArray[np.int64]) -> bool:
        """Advance by one control step; returns True when the episode ends. levels: (providers, heads), masked in place."""
        taken = np.ascontiguousarray(levels, np.int64)
        if self.selection:
            taken = self.selection.levels(taken, self.batch.masks[0])
            for provider, scripted in self.scripted_levels.items():
                taken[provider] = scripted
        self.recent_steps.note_levels(taken)
        if not self._strict:
            self._invalid = self.batch.replace_masked(taken).tolist()
        self.batch.step(taken)
        self.cycles += 1
        if self._renderer is not None:
            self._renderer.note()
            self._renderer.show_if_human(self)
        return self._over()

    def _over(self) -> bool:
        return bool(self.batch.truncated.item(0)) or self.cycles >= (self.max_cycles or math.inf)

    def _masks(self) -> NDArray[np.int8]:
        return flat_masks(self._head_masks(), self._sizes) if self._flat else self._head_masks()

    def _head_masks(self) -> NDArray[np.int8]:
        masks: NDArray[np.int8] = self.batch.masks[0]
        return masks.take(self.selection.mask_indices, axis=1) if self.selection else masks.copy()

    def _sights(self) -> dict[str, Any]:
        """Return observations by agent, as rows of one copy that later steps do not change."""
        rows = self.batch.observations[0]
        rows = rows.take(self.selection.entry_indices, axis=1) if self.selection else rows.copy()
        self.recent_steps.note_observations(rows, self.batch.masks)
        if not self._dict:
            return dict(zip(self.possible_agents, rows, strict=False))  # exhausting an array raises an error, which is slow
        pairs = zip(self.possible_agents, rows, self._masks(), strict=False)
        return {agent: {"observation": row, "action_mask": mask} for agent, row, mask in pairs}

    def _parts(self) -> dict[str, dict[str, Any]]:
        """Return the info of each agent; it has the mask if no observation holds that."""
        batch = self.batch
        absent = repeat(None)
        rows = zip(
            self.possible_agents,
            batch.reward_parts.tolist()[0],
            self._invalid,
            batch.latencies.tolist()[0] if batch.latency_weight else absent,
            batch.dollars.tolist()[0] if batch.terms.elastic else absent,
            absent if self._dict else self._masks(),
            batch.observations[0, :, AT.online].tolist(),
            strict=False,
        )
        infos: dict[str, dict[str, Any]] = {}
        for agent, (attained, missed, wealth, energy), invalid, latency, dollars, mask, online in rows:
            info = {"attained": attained, "missed": missed, "wealth": wealth, "energy": energy, "invalid_action": invalid}
            if latency is not None:
                info["latency"] = latency
            if dollars is not None:
                info["dollars"] = dollars
            if mask is not None:
                info["action_mask"] = mask
            info["online"] = online > 0.0
            infos[agent] = info
        return infos

    def _levels(self, actions: list[Any]) -> NDArray[np.int64]:
        """Read one action per agent, in their order, as levels (providers, heads)."""
        shape = (len(actions),) if self._flat else (len(actions), self._heads)
        try:
            found = np.array(actions)
        except ValueError:  # rows of different lengths
            found = np.empty(0)
        if found.shape != shape or found.dtype.kind not in "iu":
            raise ValueError(self._say_unreadable(actions))
        if not self._flat:
            return found
        if found.min() < 0 or found.max() >= len(self._flat_levels):
            raise ValueError(self._say_unreadable(actions))
        return np.take(self._flat_levels, found, axis=0)

    def _say_unreadable(self, actions: list[Any]) -> str:
        """Write the error for the first agent whose action cannot be read."""
        for agent, action in zip(self.possible_agents, actions, strict=True):
            if not self.action_space(agent).contains(np.asarray(action)):
                return f"{agent}: {self._say_action(action)}"
        return f"actions must be of one shape and type, got {actions!r}"

    def _say_action(self, action: Any) -> str:
        if self._flat:
            return f"action must be one integer in [0, {len(self._flat_levels)}), got {action!r}"
        heads = ", ".join(self._head_names)
        price = "" if self._sizes[-1] == LEVELS else f" but price in [0, {self._sizes[-1]})"
        return f"action must be {self._heads} integers ({heads}), each in [0, {LEVELS}){price}, got {action!r}"


class MarketParallelEnv(MarketView, ParallelEnv[str, Any, Any]):  # type: ignore[misc]  # PettingZoo ships no types
    """The parallel API: all providers act at once. docs/environment.md lists the arguments."""

    def reset(self, seed: int | None = None, options: dict[str, Any] | None = None) -> tuple[ByAgent[Any], ByAgent[dict[str, Any]]]:
        """Start an episode; returns observations and infos by agent. The option `episode` picks an evaluated one."""
        self._reset(seed, options)
        return self._sights(), self._parts()

    def step(
        self, actions: ByAgent[Any]
    ) -> tuple[ByAgent[Any], ByAgent[float], ByAgent[bool], ByAgent[bool], ByAgent[dict[str, Any]]]:
        """Advance by one control step; returns observations, rewards, terminations, truncations, infos by agent.

        actions   one an agent, of its action space. One step without actions may follow the end, and returns empty dicts
        errors    RuntimeError before reset and after the end; ValueError for a missing or unknown agent, an action that cannot be
                  read, is out of range, or is masked with invalid_action="raise"
        """
        agents = self.agents
        if not agents:
            if self._allows_empty_step and isinstance(actions, dict) and not actions:  # SuperSuit's black_death_v3 takes it
                self._allows_empty_step = False
                return {}, {}, {}, {}, {}
            raise RuntimeError("step: no episode is running; call reset() first")
        try:
            chosen = [actions[agent] for agent in agents]
        except KeyError, TypeError, IndexError:
            raise ValueError(self._say_agents(actions)) from None
        if len(actions) != len(chosen):
            raise ValueError(self._say_agents(actions))
        over = self._advance(self._levels(chosen))
        rewards = dict(zip(agents, self.batch.rewards.tolist()[0], strict=False))
        if over:
            self.agents = []
            self._allows_empty_step = True
        return self._sights(), rewards, dict.fromkeys(agents, False), dict.fromkeys(agents, over), self._parts()

    def _say_agents(self, actions: Any) -> str:
        if not isinstance(actions, dict):
            return f"actions must be a dict of one action per agent, got {type(actions).__name__}"
        missing = [agent for agent in self.agents if agent not in actions]
        if missing:
            return f"actions must hold one action for every agent in env.agents; {', '.join(missing)} missing"
        unknown = [str(agent) for agent in actions if agent not in self.agents]
        return f"actions must hold agents of env.agents only; {', '.join(unknown)} unknown; they are {', '.join(self.agents)}"


class MarketAECEnv(MarketView, AECEnv[str, Any, Any]):  # type: ignore[misc]  # likewise
    """The AEC API: providers act in turn; the market advances after the last one. docs/environment.md lists the arguments."""

    agent_selection: str
    _turn = 0

    def reset(self, seed: int | None = None, options: dict[str, Any] | None = None) -> None:
        """Start an episode. The option `episode` picks an evaluated one."""
        self._reset(seed, options)
        self._begin()

    def _begin(self) -> None:
        """Select the first agent."""
        self._turn = 0
        self._skip_agent_selection = None
        self._chosen = np.zeros((len(self.possible_agents), self._heads), np.int64)
        self._nothing = dict.fromkeys(self.possible_agents, 0.0)
        self.rewards = self._nothing.copy()
        self._cumulative_rewards = self._nothing.copy()
        self.terminations = dict.fromkeys(self.possible_agents, False)
        self.truncations = dict.fromkeys(self.possible_agents, False)
        self._see()
        self.agent_selection = self.possible_agents[0]

    def _see(self) -> None:
        self._seen, self.infos = self._sights(), self._parts()
        self._allowed = self._head_masks().tolist()

    def observe(self, agent: str) -> Any:
        """Return an agent's observation: the same arrays until the market advances."""
        return self._seen[agent]

    def step(self, action: Any) -> None:
        """Take the action of `agent_selection`; None where its episode is over.

        errors   RuntimeError before reset and after the end; ValueError for an action that cannot be read, is out of range, or is
                 masked with invalid_action="raise"
        """
        if not self.agents:
            raise RuntimeError("step: no episode is running; call reset() first")
        agent = self.agent_selection
        if self.truncations[agent]:
            self._was_dead_step(action)
            return
        self._chosen[self._turn] = self._read(agent, action)
        self._turn += 1
        if self._turn == 1:
            self.rewards = self._nothing.copy()
        self._cumulative_rewards[agent] = 0.0
        if self._turn == len(self.agents):
            self._move()
        self.agent_selection = self.agents[self._turn]

    def _move(self) -> None:
        """Advance the market by one step after all agents have acted, and set their rewards."""
        over = self._advance(self._chosen)
        self._turn = 0
        self._see()
        self._pay(is_over=over)

    def _pay(self, *, is_over: bool) -> None:
        self.rewards = dict(zip(self.possible_agents, self.batch.rewards[0].tolist(), strict=True))
        self._cumulative_rewards = self.rewards.copy()
        if is_over:
            self.truncations = dict.fromkeys(self.possible_agents, True)

    def _read(self, agent: str, action: Any) -> list[int]:
        """Read one action as levels, and check it."""
        found = np.asarray(action)
        if found.dtype.kind not in "iu" or found.shape != self.action_space(agent).shape:
            raise ValueError(f"{agent}: {self._say_action(action)}")
        levels: list[int] = self._unflatten(agent, int(found)) if self._flat else found.tolist()
        allowed = self._allowed[self._turn]
        for head, level in enumerate(levels):
            if not 0 <= level < self._sizes[head]:
                raise ValueError(f"{agent}: {self._say_action(action)}")
            if self._strict and not allowed[mask_index(head, level)]:
                possible = [k for k in range(self._sizes[head]) if allowed[mask_index(head, k)]]
                name = self._head_names[head]
                raise ValueError(
                    f"{agent}: {name} must be one of the levels {possible} that its action mask allows now, got {level}"
                )
        return levels

    def _unflatten(self, agent: str, number: int) -> list[int]:
        if not 0 <= number < len(self._flat_levels):
            raise ValueError(f"{agent}: {self._say_action(number)}")
        levels: list[int] = self._flat_levels[number].tolist()
        return levels

    def save(self) -> dict[str, NDArray[Any]]:
        """Copy the whole state between two steps of the market; RuntimeError when some agents have already acted."""
        if self._turn != 0:
            raise RuntimeError(f"save: it is the turn of {self.agent_selection}; save between two steps of the market")
        return super().save()

    def _resume(self, agents_left: int) -> None:
        self.agents = self.possible_agents[:]
        self._begin()
        self._pay(is_over=self._over())
        while self._over() and len(self.agents) > agents_left:
            self._was_dead_step(None)


class _OrderEnforcingWrapper(OrderEnforcingWrapper):  # type: ignore[misc]  # likewise
    """PettingZoo's order check, for which `restore` begins an episode as `reset` does."""

    def __setattr__(self, name: str, value: Any) -> None:
        """A setting applies to the environment, and not only to this wrapper."""
        if name in ("max_cycles", "render_mode"):
            setattr(self.env, name, value)
        else:
            super().__setattr__(name, value)

    def restore(self, state: dict[str, NDArray[Any]]) -> None:
        self.env.restore(state)
        self._has_reset = self._has_updated = True

    def __str__(self) -> str:
        return str(self.env)


def parallel_env(scenario: Any = "wwwserve", **arguments: Any) -> MarketParallelEnv:
    """Make the parallel environment; docs/environment.md lists the arguments."""
    return MarketParallelEnv(scenario, **arguments)


def raw_env(scenario: Any = "wwwserve", **arguments: Any) -> MarketAECEnv:
    """Make the AEC environment without wrappers; docs/environment.md lists the arguments."""
    return MarketAECEnv(scenario, **arguments)


def env(scenario: Any = "wwwserve", **arguments: Any) -> AECEnv[str, Any, Any]:
    """Make the AEC environment with PettingZoo's order check; docs/environment.md lists the arguments."""
    return _OrderEnforcingWrapper(MarketAECEnv(scenario, **arguments))
