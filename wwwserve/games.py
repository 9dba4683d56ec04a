"""The games, each described once. Environment ids, baselines, default policies and the tables of the manual come from here.

`import wwwserve` and nodes read this module, so it imports only the standard library.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any


@dataclass(frozen=True, kw_only=True)
class Game:
    title: str
    id: str = ""  # for PettingZoo, after `wwwserve/`; an older game has none, and is selected by its market
    market: str  # in conf/market
    scenario: str  # the default one, in conf/env
    arguments: Mapping[str, Any] = field(default_factory=dict)  # of its id, beside `market`
    score: str  # the metric that sweeps optimise
    rules: tuple[str, ...]  # built-in policies that were written for this game
    best_rule: str = ""  # in the default scenario; a run's verdict is against it
    rival: str = ""  # the best rule there that a node can run; runs, the README and checks state their lead over it
    other_baselines: tuple[str, ...] = ()
    curve_baselines: tuple[str, ...] = ()  # on a learning curve; that of a fleet shows its first two baselines
    policy: str  # a node's default
    policy_without_target: str = ""  # its default without a target attainment, if that differs
    policies: Mapping[str, str] = field(default_factory=dict)  # the purposes of the recommended policies, by name
    older_policies: Mapping[str, str] = field(default_factory=dict)  # those that stored data, a study or a rare setup needs

    @property
    def version(self) -> str:
        return self.id.rpartition("-")[2]

    @property
    def env_arguments(self) -> dict[str, Any]:
        return {"market": self.market, **self.arguments}

    @property
    def baselines(self) -> tuple[str, ...]:
        """What a training run is compared with."""
        return self.rules + self.other_baselines


TUNED_OPEN_RULES = ("pricing_autoscaler", "tuned_pricing_rule")
"""The best central rule and the best that a node can run, tuned with their prices for the default scenario."""
DISPATCH = Game(
    title="dispatch game",
    id="market-v0",
    market="wwwserve",
    scenario="wwwserve",
    arguments={"mask": "observation", "fixed_tables": True},
    score="slo_attainment",
    rules=(
        *("local_only", "paper", "paper_central", "central", "omniscient", "round_robin", "least_requests", "power_of_two"),
        *("tier_pools", "cache_aware", "sticky", "random", "specialist", "time_only"),
    ),
    best_rule="specialist",
    curve_baselines=("specialist", "paper", "local_only"),
    policy="ppo_wwwserve",
    older_policies={
        "ppo_wwwserve": "the dispatch game, market=wwwserve",
        "ppo_wwwserve-2": "a second training run in the dispatch game",
        "best_response": "one provider among peers that play ppo_wwwserve",
        "ppo_paper-2": "the paper's scenario paper-2",
        "ppo_paper-3": "the paper's scenario paper-3",
    },
)
QUOTES = replace(
    DISPATCH,
    title="quotes, with free GPUs",
    id="",
    market="quotes",
    arguments={},
    policy="ppo_general",
    older_policies={"ppo_general": "engines that always run"},
)
ELASTIC = Game(
    title="fixed prices",
    market="elastic",
    scenario="waves",
    score="welfare",  # attainment alone would favour never releasing a GPU
    rules=("tuned_autoscaler", "merit_order", "hpa", "knative", "idle_timeout", "always_on"),
    best_rule="tuned_autoscaler",
    other_baselines=("least_requests", "constant:4-1-4", "paper", "random", "cache_aware"),  # with the best constant
    curve_baselines=("tuned_autoscaler", "hpa", "always_on"),
    policy="ppo_selfish",
    older_policies={
        "ppo_selfish": "a provider that competes at fixed prices",
        "ppo_elastic": "providers that cooperate at fixed prices",
        "ppo_fleet": "a node with capacity.miss_worth_s in place of a target",
    },
)
FLEET = Game(
    title="fleet",
    id="fleet-v0",
    market="elastic",
    scenario="fleets",
    arguments={"mask": "info", "front_door": True},
    score="welfare",
    rules=("target_rule", "floor_only"),
    other_baselines=("tuned_autoscaler", "always_on", "random"),  # a load balancer would replace the front door, and its reward
    policy="ppo_fleet_v2",
    policy_without_target="ppo_fleet",
    policies={"ppo_fleet_v2": "one operator's fleet, whose engines can be released"},
)
OPEN = Game(
    title="open market",
    id="market-v4",
    market="open",
    scenario="waves",
    arguments={"mask": "info"},
    score="welfare",
    rules=("pricing_rule",),
    best_rule=TUNED_OPEN_RULES[0],
    rival=TUNED_OPEN_RULES[1],
    other_baselines=ELASTIC.baselines + TUNED_OPEN_RULES,
    curve_baselines=(TUNED_OPEN_RULES[1], TUNED_OPEN_RULES[0], "always_on"),
    policy="ppo_node",
    policy_without_target="ppo_provider_v2",
    policies={
        "ppo_node": "a node that trades, under its owner's limits",
        "ppo_waves": "the default scenario: the policy of `make train`",
    },
    older_policies={
        "ppo_node_v1": "what ppo_node was in 0.18.0",
        "ppo_waves_v1": "what ppo_waves was in 0.17.0 and 0.18.0",
        "ppo_provider_v4": "a node that trades, at a fixed markup",
        "ppo_provider_v3": "a node that trades, with a heavily shaped reward",
        "ppo_provider_v2": "a node that trades without a target attainment",
        "ppo_provider": "a market without a node's limits, and the start of a fine-tuning",
        "ppo_router": "a market like the default scenario, with a quote from a long search",
    },
)
GAMES = (OPEN, FLEET, ELASTIC, QUOTES, DISPATCH)


def default_game(*, has_front_door: bool) -> Game:
    """Return the game of a command or environment whose terms are not given, not stored, and on no policy's card."""
    return FLEET if has_front_door else OPEN


def game_of(terms: Mapping[str, Any]) -> Game:
    """Return the game that is closest to the terms of a market. A scenario's `front_door` makes a fleet, so never FLEET."""
    if terms.get("payment"):
        return OPEN
    if terms.get("elastic"):
        return ELASTIC
    return QUOTES if terms.get("quote_peers") else DISPATCH
