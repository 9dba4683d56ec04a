"""Settings of conf/agents and conf/tracking, with units and ranges; the YAML files hold the values.

This module has no slow imports, so that errors appear before a learner is loaded.
"""

import math
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

from pydantic import Field

from wwwserve.agents.policies.registry import ELASTIC_KINDS, FLEET_KINDS, HINDSIGHT, KINDS, OPEN_KINDS
from wwwserve.conf.count_format import CountFormat
from wwwserve.conf.stored_run import StoredRun
from wwwserve.games import TUNED_OPEN_RULES
from wwwserve.market.action import LEVELS
from wwwserve.market.autoscaler.learned import INPUT_NAMES
from wwwserve.market.autoscaler.reserve_state import OUTPUT_NAMES
from wwwserve.market.market_config import MarketConfig, Range

Share = Annotated[float, Range(0, 1, "share")]
Level = Annotated[int, Range(0, LEVELS - 1, "")]
Target = Annotated[float, Range(0.5, 0.9999, "share")]
Noise = Annotated[float, Range(0.01, 10, "")]
COPIES = 4
Layers = tuple[Annotated[int, Range(1, 4096, "units")], ...]
if TYPE_CHECKING:  # it follows tables, which a type checker cannot read
    _BaselineName = str
    _RuleWeights = dict[str, dict[str, float]]
else:
    _BaselineName = Literal[*KINDS, *ELASTIC_KINDS, *FLEET_KINDS, *OPEN_KINDS, *TUNED_OPEN_RULES]
    _RuleWeights = dict[Literal[*OUTPUT_NAMES], dict[Literal[*INPUT_NAMES, "bias"], float]]


@dataclass(frozen=True)
class Learner:
    """Settings that all learners share."""

    name: str
    warm_start: str | None
    networks: Annotated[int, Range(1, 65_536, "networks")]
    steps: Annotated[int, Range(1, 10**12, "agent-steps")]
    decision_interval_s: Annotated[float, Range(0.001, 1e7, "s")] | None
    rollout: Annotated[int, Range(2, 65_536, "decisions")]  # one decision has no advantage to normalise
    minibatch: Annotated[int, Range(2, 10**9, "rows")]
    epochs: Annotated[int, Range(1, 1000, "")]
    learning_rate: Annotated[float, Range(1e-9, 1, "")]
    schedule: Literal["constant", "linear"]
    gamma: Share
    gae_lambda: Share
    clip: Annotated[float, Range(1e-6, 1, "")]
    ent_coef: Annotated[float, Range(0, 100, "")]
    max_grad_norm: Annotated[float, Range(1e-9, math.inf, "")]
    hidden: Layers
    torch_threads: Annotated[int, Range(1, 1024, "threads")]
    checkpoint_every: Annotated[int, Range(1, 10**12, "agent-steps")]
    time_limit_s: Annotated[float, Range(0.001, math.inf, "s")] | None
    observation: str | None = field(default=None, kw_only=True)  # package.module:name, a function of tensors
    heads: tuple[str, ...] | None = field(default=None, kw_only=True)
    fixed_levels: dict[str, int] | None = field(default=None, kw_only=True)
    entries: tuple[str, ...] | None = field(default=None, kw_only=True)
    copies: Annotated[int, Range(1, 1024, "networks")] | None = field(default=None, kw_only=True)
    whiten: bool = field(default=False, kw_only=True)
    peer_weight: Share = field(default=0.0, kw_only=True)
    balance: bool = field(default=False, kw_only=True)
    most_losses: Annotated[float, Range(0.0, 1000.0, "deadlines")] | None = field(default=0.0, kw_only=True)  # null = the market's
    activation: Literal["tanh", "relu", "leaky_relu", "elu", "gelu", "silu"] = field(default="tanh", kw_only=True)
    target_kl: Annotated[float, Range(1e-9, math.inf, "nats")] | None = field(default=None, kw_only=True)

    @property
    def same_demand(self) -> int:
        """Networks that play the same episodes: `copies`, or the most up to COPIES that divide `networks`."""
        return self.copies or next(copies for copies in range(COPIES, 0, -1) if self.networks % copies == 0)

    def __post_init__(self) -> None:
        if self.entries and self.observation:
            raise ValueError(f"entries must be null beside observation, got {list(self.entries)}; set one of the two to null")
        if self.copies and self.networks % self.copies:
            raise ValueError(f"copies must divide networks, got {self.copies} and {self.networks}")
        if self.warm_start is not None:
            self._resolve_warm_start(self.warm_start)

    def _resolve_warm_start(self, name: str) -> None:
        """Replace a run's folder by the policy in it, and empty `hidden` by that policy's sizes."""
        from wwwserve.agents.policies.registry import CARD_FILE, folder_of, read_card, suffix_of

        folder = folder_of(name)
        if folder is None:
            way_out = "name a folder in policies_trained, or give its path"
            raise ValueError(f"warm_start is {name}, and there is no such trained policy; {way_out}")
        if StoredRun(folder).exists and not (folder / CARD_FILE).exists():
            inside = sorted(card.parent for card in folder.glob(f"[!.]*/{CARD_FILE}"))
            if len(inside) != 1:
                way_out = f"name one of {', '.join(map(str, inside))}" if inside else f"finish it with resume={name}"
                raise ValueError(f"warm_start is {name}, a run with {len(inside)} exported policies; {way_out}")
            folder = inside[0]
            object.__setattr__(self, "warm_start", f"{folder}{suffix_of(name)}")
        if not self.hidden:
            sizes = ((read_card(folder).get("config") or {}).get("agents") or {}).get("hidden")
            if sizes is None:  # another trainer exported it
                from wwwserve.agents.export.layers import linear_layers

                sizes = [len(bias) for _, bias in linear_layers(folder)[:-1]]
            object.__setattr__(self, "hidden", tuple(sizes))


@dataclass(frozen=True)
class Imitation:
    """Behaviour cloning before a learner starts."""

    teachers: tuple[str, ...]
    episodes: Annotated[int, Range(1, 10_000, "episodes of each network")]
    epochs: Annotated[int, Range(1, 10_000, "")]
    noise: Share
    enabled: bool | None = None  # null = in a market with quotes that is not elastic
    masked: bool = False

    def applies_in(self, terms: MarketConfig) -> bool:
        return bool(terms.quote_peers and not terms.elastic) if self.enabled is None else self.enabled

    def __post_init__(self) -> None:
        from wwwserve.agents.policies.registry import find

        if not self.teachers or any(
            find(name)[:2] not in {("policy", "market"), ("policy", "front_door")} for name in self.teachers
        ):
            raise ValueError(f"teachers must name policies that set levels, such as specialist, got {list(self.teachers)}")


@dataclass(frozen=True)
class LeagueSettings:
    """Opponents in the training: past selves and named policies. The defaults are PPO's; conf/agents/league.yaml has MAPPO's."""

    networks: Share = 0.8
    opponent_fraction: Share = 0.6
    self_play_prob: Share = 0.5
    pool: tuple[str, ...] = (*["tuned_pricing_rule"] * 5, "cartel")
    weights: tuple[Annotated[float, Range(0, 1e9, "")], ...] | None = field(default=None, kw_only=True)  # of the pool; null = equal
    snapshots: Annotated[int, Range(0, 1000, "past selves")] = 0
    snapshot_every: Annotated[int, Range(1, 10**12, "agent-steps")] = 200_000

    def __post_init__(self) -> None:
        if not self.pool and not self.snapshots:
            raise ValueError("pool must name a policy where snapshots is 0, got neither, so there are no opponents")
        if self.weights is not None and (len(self.weights) != len(self.pool) or not any(self.weights)):
            rule = f"must have a number for each of the {len(self.pool)} policies of pool, and one above 0"
            raise ValueError(f"weights {rule}, got {list(self.weights)}; set it to null for equal weights")
        for name in self.pool:
            _check_opponent(name)


@dataclass(frozen=True)
class SB3Learner(Learner):
    """A learner of Stable-Baselines3: actor and critic see one provider's observation."""

    name: Literal["ppo", "maskable_ppo", "ppo_fleet"]
    reward_scale: Annotated[float, Range(1e-6, 1e6, "")]
    vf_coef: Annotated[float, Range(0, 100, "")]
    imitation: Imitation | None = field(default=None, kw_only=True)
    balance_scenarios: bool = field(default=False, kw_only=True)
    policy_class: str | None = field(default=None, kw_only=True)  # package.module:Class
    independent: bool = field(default=False, kw_only=True)
    league: LeagueSettings | None = field(default=None, kw_only=True)
    node_limits: Literal["never", "half", "always"] = field(default="never", kw_only=True)

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.independent and self.name not in {"ppo", "maskable_ppo"}:
            raise ValueError(f"independent must be false for {self.name}, got true; use agents=ppo or agents=maskable_ppo")
        if self.independent and self.peer_weight:
            raise ValueError(f"peer_weight must be 0 for independent learners, got {self.peer_weight:g}; use env.reward.team_share")
        if self.policy_class and self.warm_start:
            raise ValueError(f"warm_start must be null beside policy_class, got {self.warm_start}; continue a run with resume=")


@dataclass(frozen=True)
class RecurrentLearner(SB3Learner):
    """RecurrentPPO of sb3-contrib."""

    name: Literal["recurrent_ppo"]  # type: ignore[assignment]
    lstm_size: Annotated[int, Range(1, 4096, "units")]

    def __post_init__(self) -> None:
        if self.warm_start is not None:
            raise ValueError(f"warm_start must be null for recurrent_ppo, got {self.warm_start}; continue a run with resume=")
        if self.imitation is not None:
            raise ValueError(f"imitation must be null for recurrent_ppo, got {self.imitation}")
        super().__post_init__()


@dataclass(frozen=True)
class MappoLearner(Learner):
    """MAPPO with action masks and a centralised critic."""

    name: Literal["mappo", "league"]
    critic_hidden: Layers
    critic_learning_rate: Annotated[float, Range(1e-9, 1, "")]
    warmup: Annotated[int, Range(0, 10**12, "agent-steps")]
    league: LeagueSettings | None

    def __post_init__(self) -> None:
        super().__post_init__()
        if not self.critic_hidden:
            raise ValueError("critic_hidden must name at least one layer, which embeds a provider; got []")


@dataclass(frozen=True)
class ReserveLearner:
    """PPO of Stable-Baselines3 for the size of the market's reserve."""

    name: Literal["ppo_reserve"]
    demand: str
    providers: str
    markets: Annotated[int, Range(1, 4096, "markets")]
    synthetic_share: Share
    synthetic_weight: Share
    targets: tuple[Target, Target]
    miss_weight: Annotated[float, Range(0, 1e6, "")]
    synthetic_miss_weight: Annotated[float, Range(0, 1e6, "")]
    start_weight: Annotated[float, Range(0, 1e6, "minutes")]
    steps: Annotated[int, Range(1, 10**12, "minutes")]
    rollout: Annotated[int, Range(2, 65_536, "minutes")]
    epochs: Annotated[int, Range(1, 1000, "")]
    learning_rate: Annotated[float, Range(1e-9, 1, "")]
    gamma: Annotated[float, Range(0, 0.999, "")]
    gae_lambda: Share
    noise: tuple[Noise, Noise]
    hidden: Layers
    rule: _RuleWeights
    margin: _RuleWeights
    checkpoint_every: Annotated[int, Range(1, 10**12, "minutes")] = 50_000
    time_limit_s: Annotated[float, Range(0.001, math.inf, "s")] | None = None
    eval_split: Literal["train", "test"] = "test"
    demand_format: CountFormat | None = None

    def is_synthetic(self, slot: int) -> bool:
        return slot < self.synthetic_share * self.markets

    @property
    def market_weights(self) -> list[float]:
        return [self.synthetic_weight if self.is_synthetic(slot) else 1.0 for slot in range(self.markets)]


@dataclass(frozen=True)
class DrawnMarkets:
    """Markets of a training in place of `env`; benchmarks/preset/provider_v3.yaml explains each. The defaults shape no reward."""

    scenario: str
    reserve: str
    demand: str
    synthetic_share: Share
    opponents: tuple[str, ...]
    opponent_share: Share
    short_share: Share = 0.0
    short_hours: Annotated[float, Range(0.01, 1000, "hours")] = 3.0
    short_premium: Annotated[float, Range(0, 1e6, "")] = 0.0
    fair_markup: Annotated[float, Range(0.01, 1e6, "")] = 1e6
    expensive_markup: Annotated[float, Range(0.01, 1e6, "")] = 1e6
    gpu_weight: Annotated[float, Range(0, 1e6, "")] = 1.0
    miss_weight: Annotated[float, Range(0, 1e6, "")] = 1.0
    start_weight: Annotated[float, Range(0, 1e6, "minutes")] = 0.0
    release_weight: Annotated[float, Range(0, 1e6, "")] = 0.0
    overcharge_weight: Annotated[float, Range(0, 1e6, "")] = 0.0
    env_share: Share = 0.0
    env_opponents: tuple[str, ...] = ()
    demand_format: CountFormat | None = None


@dataclass(frozen=True)
class FineTuning:
    """Adapts a provider to one market; conf/preset/finetune.yaml explains the fields."""

    episode_s: Annotated[float, Range(60, 1e7, "s")]
    validation_s: Annotated[float, Range(60, 1e7, "s")]
    validation_episodes: Annotated[int, Range(2, 100_000, "episodes")]
    slowdown: Annotated[float, Range(1, 4, "ratio")]
    keep_limits: bool = False


@dataclass(frozen=True)
class QuoteSearch:
    """Evolution strategies for the quote function, after a learner has trained the levels."""

    share: Annotated[float, Range(0, 1e6, "of the learner's agent-steps")] | None  # a run fills a null
    pairs: Annotated[int, Range(1, 4096, "pairs of episodes")]
    sigma: Annotated[float, Range(1e-6, 2, "")]
    learning_rate: Annotated[float, Range(0, 2, "")]
    mixture: tuple[str, ...] | None = None
    start: str | None = None  # policy whose quote function the training begins with; null = that of agents.warm_start


@dataclass(frozen=True)
class Exported:
    """The export of any trainer, which goes through the stages that follow learning."""

    name: Literal["exported"]
    policy: str | None
    steps: Annotated[int, Range(1, 10**12, "agent-steps")]
    decision_interval_s: Annotated[float, Range(0.001, 1e7, "s")] | None

    @property
    def folder(self) -> Path:
        from wwwserve.agents.policies.registry import folder_of, read_card, suffix_of

        if not self.policy:
            raise ValueError("agents.policy must name the folder that wwwserve.export has written; add agents.policy=FOLDER")
        folder = folder_of(self.policy)
        if folder is None:
            way_out = "give the path of one, or write one from the trained model by wwwserve.export(model, folder)"
            raise ValueError(f"agents.policy must be a folder with policy.onnx and card.yaml, got {self.policy}; {way_out}")
        if suffix := suffix_of(self.policy):
            way_out = f"leave out {suffix}. To begin with the formula as its quote, set quote_search.start=always_on"
            raise ValueError(f"agents.policy must be a folder without held levels or a quote, got {self.policy}; {way_out}")
        if "rule" in read_card(folder):
            raise ValueError(f"agents.policy must have a network, got the rule {self.policy}; nodes serve it as it is")
        return folder

    @cached_property
    def interval_s(self) -> float | None:
        """`decision_interval_s`, or else that of the network's training, if its card states one."""
        from wwwserve.agents.policies.registry import read_card

        config = read_card(self.folder).get("config") or {}
        parts = vars(self), config.get("agents") or {}, config.get("env") or {}, config
        return next(filter(None, (part.get("decision_interval_s") for part in parts)), None)


@dataclass(frozen=True)
class Baseline:
    """A policy or scheduler that is evaluated, never trained."""

    name: _BaselineName


@dataclass(frozen=True)
class Fixed:
    """The same levels of wwwserve.market.action at every decision."""

    name: Literal["constant"]
    accept: Level
    forward: Level
    commit: Level


@dataclass(frozen=True)
class Wandb:
    """Weights & Biases."""

    name: Literal["wandb"]
    project: str | None
    entity: str | None
    mode: Literal["auto", "online", "offline", "disabled", "shared"]
    group: str | None
    tags: list[str]


@dataclass(frozen=True)
class LocalTracking:
    """TensorBoard files in the run's folder, or nothing."""

    name: Literal["tensorboard", "none"]


Agents = Annotated[
    SB3Learner | RecurrentLearner | MappoLearner | ReserveLearner | Exported | Baseline | Fixed, Field(discriminator="name")
]
"""One file of conf/agents; its `name` says which kind it is."""
Tracking = Annotated[Wandb | LocalTracking, Field(discriminator="name")]
"""One file of conf/tracking."""


def _check_opponent(name: str) -> None:
    """Refuse policies that cannot be opponents in a league. It reads only the name and the card, since loading a policy is slow."""
    from wwwserve.agents.policies.registry import PolicyError, find, read_card

    try:
        found = find(name)
        if found.folder:
            read_card(found.folder)
    except PolicyError as error:
        raise ValueError(f"pool names {name}: {str(error).removeprefix('policies: ')}") from None
    if found.dispatch != "market" or name == HINDSIGHT:
        raise ValueError(
            f"pool names {name}, a central scheduler, which cannot control single providers; name a policy, such as paper"
        )
