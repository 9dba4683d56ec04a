# ruff: noqa: D400 - a page in PettingZoo's form begins with its heading
"""
# WWW.Serve market

![Providers with their load, GPU, price and profit, and the requests that they delegate to each other](episode.gif)

Each agent controls one *provider* in a decentralised market for LLM inference (WWW.Serve, arXiv 2603.20661). A provider has an
*engine*, which is an inference server on a GPU, and users who send it *local requests*. Each request has an *SLO*: the time within
which its answer must be complete. A request that is late or gets no answer is a *miss*.

The other providers are its *peers*. It can *delegate* a local request to a peer, and pays for that in *credits*, the market's
currency. Its own GPU costs money until it *releases* (stops) the engine, and starting again takes 38 to 98 s. Demand rises and
falls for all providers together. Every 20 simulated seconds, each agent:

* **sees** its own load, hardware and credit, and a summary of its peers;
* **chooses** which work to accept, how readily to delegate, whether its engine runs, and its price;
* **earns** 1 for each local request that meets its SLO, plus its sales. It pays for misses, latency, purchases and GPU time.

The game has mixed motives: providers compete for sales, but all gain when idle GPUs take work from busy ones.
This page describes the *open market*, `market-v4`. In the *dispatch game*, `market-v0`, engines always run, the price is fixed, and
the agents' actions directly decide who serves a request. docs/games.md compares all games.

| Import             | `from wwwserve import market_v4`                 |
|--------------------|--------------------------------------------------|
| Actions            | Discrete                                         |
| Parallel API       | Yes                                              |
| Manual Control     | No                                               |
| Agents             | `agents = ['provider_0', 'provider_1', ...]`     |
| Agents             | set by the scenario, 12 by default               |
| Action Shape       | (4,), or () with `actions="flat"`                |
| Action Values      | MultiDiscrete([5, 5, 5, 5]), or Discrete(625)    |
| Observation Shape  | (OBSERVATION_SIZE,)                                           |
| Observation Values | [0, 1]                                           |
| State Shape        | (OBSERVATION_SIZE * agents,)                                  |

### The path of one request

**Agents do not route single requests. The market's rules do**, with the settings that the agents last chose. In this example, four
providers take the same action for two steps: accept all work, delegate moderately, keep the engine on, and ask the middle price.

``` python
from wwwserve import market_v4

env = market_v4.parallel_env(providers=4)
observations, infos = env.reset(seed=0)
for _ in range(2):
    observations, rewards, terminations, truncations, infos = env.step({agent: [4, 2, 4, 2] for agent in env.agents})
assert round(infos["provider_0"]["wealth"], 3) == 0.070  # the sale that is traced below
assert round(rewards["provider_0"], 2) == 1.29
```

**At 1.72 s, a request arrives** at `provider_3`, with a prompt of 86 tokens and an SLO of 35 s. Its answer's length is unknown,
so the provider forecasts 1,000 tokens. It asks its three peers what serving it would cost. Among more peers, it would sample four.

**At 1.87 s, it compares their replies.** Each has a *quote*, which forecasts the chance of a miss and the latency, and an *ask*,
which is the seller's price. A miss costs 2 of reward, since it turns +1 into -1, so the total cost, counted in misses, is:

``` text
total = chance of a miss + 0.1 * latency / SLO + ask / 2
```

For `provider_0`, that is 0.017 + 0.1 x 10.3 / 35 + 0.036 / 2 = 0.064. A busy engine also charges for slowing its other requests.

| provider            | forecast latency | chance of a miss | ask, credits | total     |
|---------------------|------------------|------------------|--------------|-----------|
| `provider_0`        | 10.3 s           | 0.017            | 0.036        | **0.064** |
| `provider_1`        | 11.6 s           | 0.022            | 0.048        | 0.079     |
| `provider_2`        | 12.8 s           | 0.027            | 0.109        | 0.118     |
| `provider_3` itself | 12.5 s           | 0.026            |              | 0.119     |

The last row is the cost of keeping the request. Nothing is paid for that, but the total includes what `provider_3` would ask for
its engine's time. The provider's forward level also scales this row.

**At 1.88 s, `provider_0` accepts the request**, which it was offered because its total is the lowest. The buyer sets aside 0.072
credits, enough for the longest answer allowed, of 2,048 tokens.

**At 23.15 s, the answer is back.** It has 1,972 tokens and took 21.4 s, so it meets its SLO. The buyer pays 0.070 credits for the
tokens used. The request adds 0.070 to the seller's [reward](#rewards), and 1 - 0.070 - 0.2 x 21.4 / 35 = 0.81 to the buyer's.

docs/market.md has the complete rules.

### Actions

An action has four parts, called *heads*. For each head, the agent picks a *level* from 0 to 4, which holds until its next action.
The table uses three more terms:

* A *tier* is a request's urgency: priority, default or flex. The default scenario has priority (SLO 35 s) and flex (300 s).
* A *place* is the room for one typical request in an engine's batch. An engine that can run 50 at once has 50 places.
* The *markup* sets a seller's ask. It multiplies the request's GPU time, valued at the market's mean cost of a GPU.

| head    | 0       | 1        | 2       | 3    | 4      | meaning                                                               |
|---------|---------|----------|---------|------|--------|-----------------------------------------------------------------------|
| accept  | none    | priority | default | flex | all    | quote for peers' requests of this tier                                |
| forward | never   | 1        | 0.7     | 0.4  | always | how readily own requests are delegated to the peer that quotes lowest |
| commit  | release | 20%      | 40%     | 70%  | 100%   | quote while the waiting queue is at most this share of the places     |
| price   | 0.6     | 1.1      | 2       | 3.6  | 6.5    | markup on the cost of a request                                       |

* **Accept** selects the work that the provider sells. If it accepts a single tier, it also offers its local requests of the other
  tiers to peers, unless forward is *never*. Choosing a tier for which there is no demand accepts all tiers.
* **Forward** sets how much the provider buys. A higher level raises its cost of keeping a request, so peers' quotes win more often.
  The provider keeps a request without asking its peers only if its engine is almost as fast as when idle, and can finish early.
  Early means within 50%, 35% or 20% of the time left, at levels 1, 2 and 3: half of the values in the table. While the engine is
  released, *never* acts as level 1.
* **Commit** sets how much of the engine the provider offers. The lower the level, the faster its quotes rise with its load, and the
  shorter the queue at which it stops quoting. For the next turn of a conversation that it has cached, it allows a queue four times
  as long. Level 0 releases the engine: the provider offers its requests to peers, finishes its running work, and then stops paying
  for the GPU. The engine starts again at level 4, or when no peer takes a local request. Levels 1 to 3 leave it off.
* **Price** sets the markup. The markup changes gradually: in 20 s, it moves a quarter of the way to the chosen value, on a
  logarithmic scale.

All agents act at once. In PettingZoo's turn-based AEC API, the market advances after the last agent has acted.
With `actions="flat"`, an action is the single number 125 * accept + 25 * forward + 5 * commit + price.

#### Action masks

Some levels are not always allowed:

* A provider cannot forward if it lacks the credit for a request.
* It cannot choose commit level 0 if the scenario does not let it release its engine.
* It can release its engine only if peers offer every model and tier that its users need, and it can pay them.
* It must start its engine for its users if it has no credit, or if no peer's engine runs.
* A provider that has crashed, or takes no part in the episode, remains an agent. Its only allowed action is (0, 0, 0, 2).
  Its info has `online: False`. That is 42% of the rows in the default scenario, and a learner should skip them.

`infos[agent]["action_mask"]` holds 1 for each allowed level and 0 for the others. It has 20 entries in the order of the heads, or
625 for flat actions. Pass it to `env.action_space(agent).sample(mask)`. `env.action_masks()` returns the masks of all agents.

Algorithms without masking work too. The environment replaces a masked level with the lowest allowed level of its head, and sets
`invalid_action: True` in the agent's info.

### Rewards

With the default weights, an agent's reward for one step is:

``` text
reward = attained - missed + wealth - 400 * dollars - 0.2 * latency
```

The agent's info holds each part before weighting. The `reward` of the scenario, or the argument of that name, sets the weights.

| part       | what it counts during the step                                         | weight        | default |
|------------|------------------------------------------------------------------------|---------------|---------|
| `attained` | local requests that met their SLO, wherever they ran                   | `slo_met`     | 1       |
| `missed`   | local requests that missed their SLO, at the latest when it expired    | -`slo_missed` | -1      |
| `wealth`   | change in the provider's credits: sales minus purchases and late fees  | `credit`      | 1       |
| `dollars`  | cost of the provider's GPU                                             | -`gpu_cost`   | -400    |
| `latency`  | latency divided by SLO, summed over local requests; a miss counts as 1 | -`latency`    | -0.2    |
| `energy`   | tokens that the provider's engine executed                             | -`token_cost` | 0       |

In the second step of the example, three local requests of `provider_0` met their SLO, it made one sale, and its GPU cost $0.00378.
Its reward is 3 - 0 + 0.070 - 400 x 0.00378 - 0.2 x 1.35 = 1.29.

The weight `latency` defaults to (`slo_met` + `slo_missed`) times the market's `latency_cost`, which is the 0.1 in a quote.
The setting `team_share` blends each reward with the mean of all agents, including those that take no part in the episode. At 0,
the default, agents are selfish, and at 1 they all get the same reward.

Evaluations report *welfare*: the sum of all agents' rewards without the latency term.

### Observations

An observation is a vector of OBSERVATION_SIZE numbers, however many providers there are. A provider knows its own load, hardware,
demand and credit exactly. It learns about its peers by *gossip*, a periodic exchange of status, and sees only aggregates of that.
It never sees the true length of an answer in advance.

`env.state()` concatenates the observations of all agents. `wwwserve.market.observation.AT` gives the index of each entry by its
name, as in `observation[AT.markup]`; docs/environment.md lists them.

### Episodes and seeds

An episode of the default scenario lasts **120 steps of 20 s, or 40 simulated minutes** (the scenario's `horizon_s`). It is then
truncated for all agents, and never terminates earlier. Each episode draws how many of the 12 providers take part, at least 4, and
their hardware, regions and demand. The other providers stay offline.

* `reset(seed=s)` starts the first episode of seed s, which is the same on every machine. Do not train on seeds from 1,000,000 up,
  because evaluations use them.
* `reset()` starts the next episode of the current seed, or of a random seed if none was given.
* `reset(seed=s, options={"episode": i})` starts episode i of `wwwserve evaluate first_seed=s`, counting from 0. Repeated calls of
  `reset()` do not reach these episodes. Other options have no effect, and emit a warning.

An installed quote outlasts every reset. Under a target, an installed `always_on` keeps idle engines on in the running episode, and
in each later one in which it chooses their actions.

A copy of a seeded environment plays the same episodes as the original, and warns if you reset it without a seed. SuperSuit's
`concat_vec_envs_v1` makes such copies, so call `reset(seed=s)` on the vector environment (for Stable-Baselines3, on its `venv`).

`reset(seed=s)` also seeds `env.np_random`. Wrappers draw from this generator, and the market does not. SuperSuit's wrappers for
observations need `mask="info"`, and its `pad_action_space_v0` needs `actions="flat"`.

### Saved states

`env.save()` returns arrays for `np.savez`. After `env.restore(state)`, the environment acts as a deep copy from that moment would,
with what `install` or `play` had set. A policy's own memory and draws are no part of the state, nor is `env.np_random`. For a
vector environment, save and restore its `batch`.

To continue with another policy, install it after `restore`. One that you install right before a `restore` stays until you install
another. An installed policy also stays if the state has none. A warning says which applies whenever the two differ.

A restored policy, including its quote, lasts until the next `reset(seed=s)`. That starts the episode of a new environment
with what you have installed in this one. Resets without a seed, including automatic ones, continue with the state's policy.

An environment with other settings applies its own reward and market terms at once. The restored episode keeps what its reset has
set, such as hardware, demand and a target, and a warning names each such setting that differs. Another decision interval
needs a state from the start or the end of an episode.

### Arguments

``` python
from wwwserve import market_v4

env = market_v4.parallel_env(
    scenario="wwwserve", market="open", decision_interval_s=None, actions="levels", mask="info", invalid_action="noop",
    max_cycles=None, render_mode=None, providers=None, reward=None, overrides=None, heads=None, fixed_levels=None, entries=None,
)
```

After `import wwwserve`, `pettingzoo.make("parallel", "wwwserve/market-v4")` and `wwwserve.parallel_env()` make the same
environment.

`scenario`: the providers and their demand, as a name in conf/env, the path of a YAML file, or a `Scenario`. In the open market, the
default name "wwwserve" selects **`conf/env/waves.yaml`**. Editing `conf/env/wwwserve.yaml` changes only the markets whose engines
always run, such as the dispatch game

`market`: the rules of trade, as a name in conf/market, the path of a YAML file, or a `MarketConfig`. docs/games.md lists
the markets

`decision_interval_s`: simulated seconds per step. None uses the scenario's value, which is 20 in the default scenario

`actions`: "levels" for one number per head, or "flat" for a single number

`mask`: "info" returns the mask in the infos. "observation" makes each observation a dict of `observation` and `action_mask`.
Without an id, it is the default where engines always run, as in the dispatch game

`invalid_action`: "noop" replaces a masked level, and "raise" raises ValueError

`max_cycles`: truncates each episode after this many steps

`render_mode`: None, "ansi" (a table as text), "human" or "rgb_array" (a 960 x 640 image). With "human", each step shows the table
by itself, and `render()` does not repeat it. A terminal redraws it in place, at most 10 times per second

`providers`: a fixed number of agents, all of which take part in every episode

`reward`: weights, such as `{"gpu_cost": 50}`, or a function of the parts, such as
`lambda parts: parts["attained"] - 3 * parts["missed"]`. Each part is an array of shape (1, agents). docs/training_reference.md
lists further parts. `team_share` still applies

`overrides`: any other settings, by their keys in `train.py`, such as `{"env.engine_jitter": 0, "market.duel_rate": 0.2}`

`heads`: the heads that agents control, such as `["price"]`. Actions and masks then contain only these heads. With a single head,
the action space is `Discrete`

`fixed_levels`: the levels of the heads that agents do not control, such as `{"forward": 0}`. The defaults are accept 4, forward 1,
commit 4 and the middle price. While a fixed level is masked, the lowest allowed level replaces it

`entries`: the names of the entries that agents observe, in any order, such as `["markup", "peers_markup"]`. `env.state()` still
contains all entries

`front_door`: True turns the providers into the engines of one owner's [fleet](#fleets). The default scenario is then `fleets`

`fixed_tables`: True limits the open requests and duels to the scenario's `request_slots` and `duel_slots`, as in v0. False lets
the simulator size these tables by the demand

### Running a policy

`wwwserve.play` yields the actions of any policy that `wwwserve evaluate` accepts. If the policy has its own way of routing
requests, as a load balancer does, `play` applies that too. This loop runs `hpa`, a baseline modelled on Kubernetes' autoscaler,
and repeats episode 3 of `wwwserve evaluate policies=[hpa] first_seed=4000000`:

``` python
import wwwserve
from wwwserve import market_v4

env = market_v4.parallel_env()
episode = wwwserve.play("hpa", env, seed=4_000_000, episode=3)
for actions in episode:
    observations, rewards, terminations, truncations, infos = env.step(actions)
print(episode.metrics()["welfare"])
```

### Fleets

`wwwserve/fleet-v0` is a separate environment for a *fleet*: several engines that one owner runs behind one server. Each agent is
an engine, and its action decides only whether that engine runs. docs/policies.md describes the policies for fleets.

### Version history

An environment id never changes: the same seed and actions give the same rewards in every release.

* v4: the open market, which this page describes (`market="open"`)
* v0: the dispatch game, which has no quotes (`market="wwwserve"`). See docs/games.md
"""

import math
import secrets
import warnings
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import Any, TypeVar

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
from wwwserve.envs.demand.recorded import warn_of_test_days
from wwwserve.envs.render import FRAMES_PER_S, MODES, Renderer
from wwwserve.envs.scenario import FrontDoor, RewardFunction, Scenario
from wwwserve.envs.selection import Names, Selection
from wwwserve.envs.spaces import FlatLevels, Levels, flat_levels, flat_masks, is_online, observation_box, with_training_terms
from wwwserve.envs.unused_settings import unused_settings
from wwwserve.games import FLEET, default_game, game_of
from wwwserve.market.action import LEVELS, head_sizes, mask_index
from wwwserve.market.market_config import MarketConfig, put

Thing = TypeVar("Thing")
ByAgent = dict[str, Thing]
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


class MarketView:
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
    selection: Selection | None = None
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
        warn_of_test_days(chosen.recorded, "pass overrides={'env.recorded.split': 'train'}")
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
        self._renderer = Renderer(self.batch, render_mode) if render_mode is not None else None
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
        simulation = config_files.Simulation(env=scenario, market=own.terms)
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
        if not self._strict:
            self._invalid = self.batch.replace_masked(taken).tolist()
        self.batch.step(taken)
        self.cycles += 1
        if self._renderer is not None:
            self._renderer.note()
            self._renderer.show_if_human(self)
        return self._over()

    def _over(self) -> bool:
        return bool(self.batch.truncated[0]) or self.cycles >= self.max_cycles

    def _masks(self) -> NDArray[np.int8]:
        return flat_masks(self._head_masks(), self._sizes) if self._flat else self._head_masks()

    def _head_masks(self) -> NDArray[np.int8]:
        masks: NDArray[np.int8] = self.batch.masks[0]
        return masks.take(self.selection.mask_indices, axis=1) if self.selection else masks.copy()

    def _sights(self) -> dict[str, Any]:
        """Return observations by agent, as rows of one copy that later steps do not change."""
        rows = self.batch.observations[0]
        rows = rows.take(self.selection.entry_indices, axis=1) if self.selection else rows.copy()
        if not self._dict:
            return dict(zip(self.possible_agents, rows, strict=False))  # exhausting an array raises an error, which is slow
        pairs = zip(self.possible_agents, rows, self._masks(), strict=True)
        return {agent: {"observation": row, "action_mask": mask} for agent, row, mask in pairs}

    def _parts(self) -> dict[str, dict[str, Any]]:
        """Return the info of each agent; it has the mask if no observation holds that."""
        rows = zip(self.possible_agents, self.batch.reward_parts[0].tolist(), self._invalid, strict=True)
        infos: dict[str, dict[str, Any]] = {
            agent: {"attained": attained, "missed": missed, "wealth": wealth, "energy": energy, "invalid_action": invalid}
            for agent, (attained, missed, wealth, energy), invalid in rows
        }
        if self.batch.latency_weight:
            for info, latency in zip(infos.values(), self.batch.latencies[0].tolist(), strict=True):
                info["latency"] = latency
        if self.batch.terms.elastic:
            for info, dollars in zip(infos.values(), self.batch.dollars[0].tolist(), strict=True):
                info["dollars"] = dollars
        if not self._dict:
            for info, mask in zip(infos.values(), self._masks(), strict=False):
                info["action_mask"] = mask
        for info, online in zip(infos.values(), is_online(self.batch.observations[0]).tolist(), strict=True):
            info["online"] = online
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


@fixed("render_mode")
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
        except (KeyError, TypeError, IndexError):
            raise ValueError(self._say_agents(actions)) from None
        if len(actions) != len(chosen):
            raise ValueError(self._say_agents(actions))
        over = self._advance(self._levels(chosen))
        rewards = dict(zip(agents, self.batch.rewards[0].tolist(), strict=True))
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


@fixed("render_mode")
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


@fixed("render_mode")
class _OrderEnforcingWrapper(OrderEnforcingWrapper):  # type: ignore[misc]  # likewise
    """PettingZoo's order check, for which `restore` begins an episode as `reset` does."""

    @property
    def max_cycles(self) -> float:
        """An assigned value applies to the environment, until it is deleted."""
        cycles: float = self.env.max_cycles
        return cycles

    @max_cycles.setter
    def max_cycles(self, cycles: float | None) -> None:
        self.__dict__.setdefault("_former_max_cycles", self.env.max_cycles)
        self.env.max_cycles = math.inf if cycles is None else cycles

    @max_cycles.deleter
    def max_cycles(self) -> None:
        self.env.max_cycles = self._former_max_cycles
        del self._former_max_cycles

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
