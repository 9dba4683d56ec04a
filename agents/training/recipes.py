"""The six kinds of run. Each has its own checks, and those that train a policy have their own batch and advice.

Settings are checked before anything slow is loaded, so batches and advice are imported when they are needed.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING

from wwwserve.agents.policies.registry import check_markups, folder_of, markups_of, member_folder, read_card
from wwwserve.agents.reserve.checks import check_drawn_markets, check_training
from wwwserve.agents.training.config.defaults import can_halve
from wwwserve.agents.training.config.run_settings import RunSettings
from wwwserve.agents.training.config.settings import (
    DrawnMarkets,
    Exported,
    FineTuning,
    Learner,
    QuoteSearch,
    ReserveLearner,
    SB3Learner,
)
from wwwserve.agents.training.reporting.tracker import Tracker
from wwwserve.agents.training.stored.command import AUTO
from wwwserve.conf import ConfigError
from wwwserve.conf.unused import Unused
from wwwserve.envs.config_files import Simulation, scenario
from wwwserve.errors import warn_once
from wwwserve.games import FLEET, OPEN
from wwwserve.market.market_config import OPEN_VERSION, MarketConfig
from wwwserve.market.quote_function import Kind

if TYPE_CHECKING:
    from wwwserve.agents.evaluation.report.summary import Comparison
    from wwwserve.agents.training.markets.drawn_markets import MarketMixture
    from wwwserve.agents.training.reporting.assessment import Assessment
    from wwwserve.agents.training.reporting.baselines import Baselines
    from wwwserve.agents.training.result import Result
    from wwwserve.envs.mixture import TrainingBatch

RECORDED_BASELINES = ["tuned_autoscaler", "hpa", "always_on", "constant:4-1-4"]
"""Fewer, since each episode lasts a day."""
_QUOTE_WINDOW_S = 2400.0
_QUOTE_MARKETS = 21
"""Drawn markets in which a quote is searched."""
_GOLDEN_RATIO = (1.0 + 5.0**0.5) / 2.0
_HOMES = {
    2: "market=wwwserve or market=quotes",
    3: "market=elastic, or for a fleet env.front_door.miss_worth_s",
    4: "env=fleets",
    5: "env=wwwserve market=open",
}
"""Settings that give each version of the observation."""
_NO_DRAWN_MARKETS = "does not work beside drawn_markets; remove it, or set drawn_markets=null"
_NO_FINE_TUNING = "does not work with preset=finetune, which adapts a trading node's policy; remove one"
_LIFTED_LIMITS = (
    "target_attainment",
    "headroom",
    "min_*",
    "all_on_s",
    "max_starts_per_hour",
    "learn_profile",
    "reserve",
    "make_or_buy",
    "check_prices",
)


@dataclass(frozen=True)
class Recipe:
    run: RunSettings

    def check(self) -> None:
        """Raise ValueError for settings that do not work in this kind of run."""

    def check_folder(self, folder: Path | None) -> None:
        """Raise ConfigError if the run must not write to `folder` or to its `output`. None stands for a new folder in runs/."""

    def unused_settings(self) -> Iterator[Unused]:
        yield from ()

    def baselines(self) -> list[str]:
        run = self.run
        if run.env.front_door and run.env.front_door.target:
            return list(FLEET.baselines)
        if run.env.buyers:  # they choose for themselves, so no load balancer has a say
            count = len(run.market.markups)
            levels = sorted({round(quarter * (count - 1) / 4) for quarter in range(5)})
            return [*OPEN.rules, *(f"constant:4-1-4-{level}" for level in levels), "random"]
        if run.env.recorded and run.market.elastic:
            return [*(OPEN.rules if run.game is OPEN else ()), *RECORDED_BASELINES]
        for_sessions = ("cache_aware", "sticky")  # without sessions both equal least_requests
        return [name for name in run.game.baselines if run.env.has_sessions or name not in for_sessions]


class BaselineRecipe(Recipe):
    """Evaluates a rule, which has nothing to learn."""

    def unused_settings(self) -> Iterator[Unused]:
        reason = f"with agents={self.run.agents.name}, which does not learn; use agents=ppo"
        yield ("mixture", "output", "quote_search"), reason
        if self.run.resume != AUTO:
            yield ("resume",), reason


@dataclass(frozen=True)
class ReserveRecipe(Recipe):
    """Trains the size of a market's reserve."""

    agents: ReserveLearner

    def check(self) -> None:
        check_training(self.run.env, self.agents)

    def unused_settings(self) -> Iterator[Unused]:
        drawn = "env.horizon_s", "env.arrivals_until_s", "env.mix_s", "env.wave", "env.limits.reserve"
        yield ("mixture", "quote_search", "curve_seeds", "table_episodes", *drawn), "on the training of a reserve; remove it"
        yield ("env.reward",), "on the objective of a reserve; set agents.miss_weight or agents.start_weight"


@dataclass(frozen=True)
class ServedRecipe(Recipe):
    """A run that ends with a policy for nodes."""

    def check(self) -> None:
        if self.run.env.recorded:
            Simulation(env=self.run.env.for_training(), market=self.run.market)  # checks the training days

    def unused_settings(self) -> Iterator[Unused]:
        run = self.run
        if run.quote_search and not run.quote_search.share:
            search = tuple(f"quote_search.{name}" for name in ("pairs", "sigma", "learning_rate", "mixture"))
            yield search, "while the quote function is not learned; set quote_search.share above 0"
        elif not run.market.quote_peers:
            yield ("quote_search",), "without quotes; use market=quotes or market=open"

    def simulations(self, market: MarketConfig, mixture: Sequence[str]) -> list[Simulation]:
        from wwwserve.agents.training.markets.batches import simulations

        return simulations(self.run.training_env, market, mixture)

    def quote_simulations(self, settings: QuoteSearch) -> list[Simulation]:
        """Recorded days are cut into windows, since a search needs many episodes."""
        from wwwserve.agents.training.markets.batches import windows_of

        given = self.simulations(self.run.market, self.run.mixture if settings.mixture is None else settings.mixture)
        return [replace(one, env=windows_of(one.env, _QUOTE_WINDOW_S)) for one in given]

    def assess(self, result: "Result", verdict: "Comparison | None", baselines: "Baselines", tracker: Tracker) -> "Assessment":
        from wwwserve.agents.training.reporting.assessment import assess_policy

        return assess_policy(self.run, result, verdict, baselines, tracker)


@dataclass(frozen=True)
class ExportedRecipe(ServedRecipe):
    """Prepares the export of any trainer for nodes."""

    agents: Exported

    def check(self) -> None:
        super().check()
        run, source = self.run, self.agents.folder
        card = read_card(source)
        if "members" in card:
            rule = "has a policy for each provider, and the quote search needs one that all share"
            raise ValueError(f"agents.policy: {source} {rule}; name one, such as {member_folder(source, 0)}")
        version = card["observation"]["version"]
        if version != run.observation_version:
            rule = f"reads observations of version {version}, and this run has version {run.observation_version}"
            raise ValueError(f"agents.policy: {source} {rule}; use the settings of its training, such as {_HOMES[version]}")
        if version == OPEN_VERSION and markups_of(card) != run.market.markups:
            trained, here = (",".join(map(str, levels)) for levels in (markups_of(card), run.market.markups))
            rule = f"was trained with the price levels [{trained}], and this market has [{here}]"
            raise ValueError(f"agents.policy: {source} {rule}; set 'market.price_levels=[{trained}]'")

    def check_folder(self, folder: Path | None) -> None:
        run, source = self.run, self.agents.folder.resolve()
        rule = f"would write into agents.policy={self.agents.policy}, which must stay as it is"
        if (folder or Path("runs")).resolve().is_relative_to(source):
            raise ConfigError(f"the run's folder in {folder or 'runs'} {rule}; set another hydra.run.dir")
        for key, parent in ("hydra.run.dir", folder), ("output", run.output):
            copy = Path(parent or "", run.title).resolve()
            if parent and (copy.is_relative_to(source) or source.is_relative_to(copy)):
                raise ConfigError(f"{key}={parent} with name={run.title} {rule}; set another {key} or name")


@dataclass(frozen=True)
class PolicyRecipe(ServedRecipe):
    """The default: trains a policy in `env` and the scenarios of `mixture`."""

    agents: Learner

    def check(self) -> None:
        super().check()
        run, agents = self.run, self.agents
        if not isinstance(agents, SB3Learner):
            return
        others: dict[str, object] = {
            f"agents={agents.name}": agents.name not in {"ppo", "maskable_ppo"},
            "agents.independent": agents.independent,
            "env.front_door": run.env.front_door,
        }
        if agents.league:
            refuse_conflicts(others, "does not work beside agents.league; remove it, or set agents.league=null")
        if agents.node_limits != "never":
            others |= {
                "drawn_markets": run.drawn_markets,
                "env.buyers": run.env.buyers,
                "market.payment=null": not run.market.payment,
            }
            refuse_conflicts(others, "does not work beside agents.node_limits; remove it, or set agents.node_limits=never")
        if agents.node_limits == "half" and not can_halve(agents.networks, agents.copies):
            rule = f"must be a multiple of {2 * (agents.copies or 1)} beside agents.node_limits=half, got {agents.networks}"
            raise ValueError(f"agents.networks {rule}; change it, or set agents.node_limits=never")

    def quote_simulations(self, settings: QuoteSearch) -> list[Simulation]:
        """A policy that is trained for a node's limits gets its quote under them."""
        from wwwserve.agents.training.markets.batches import under_node_limits

        given = super().quote_simulations(settings)
        return given if getattr(self.agents, "node_limits", "never") == "never" else [*map(under_node_limits, given)]

    def unused_settings(self) -> Iterator[Unused]:
        run, agents = self.run, self.agents
        if run.market.quote_peers and agents.most_losses:
            yield ("agents.most_losses",), "in a market with quotes; set market.most_losses"
        yield from super().unused_settings()
        imitation = getattr(agents, "imitation", None)
        if imitation and agents.warm_start:
            yield ("agents.imitation",), "beside agents.warm_start; remove one of the two"
        elif imitation and not imitation.applies_in(run.market):
            cloning = tuple(f"agents.imitation.{name}" for name in ("teachers", "episodes", "epochs", "noise"))
            yield cloning, "while imitation is off; set agents.imitation.enabled=true"
        if getattr(agents, "balance_scenarios", False) and not run.mixture:
            yield ("agents.balance_scenarios",), "with one scenario; name others in mixture"
        league = getattr(agents, "league", None)
        if league and not league.snapshots:
            yield (
                ("agents.league.self_play_prob", "agents.league.snapshot_every"),
                "without past selves; raise agents.league.snapshots",
            )

    def batch(self, seed: int, threads: int) -> "TrainingBatch":
        from wwwserve.envs.batch import announce_compilation

        if self.agents.warm_start and (folder := folder_of(self.agents.warm_start)):
            check_markups(f"agents.warm_start: {folder.name}", read_card(folder), self.run.market)
        if self.agents.warm_start and self.run.first_quote().kind is Kind.BY_TIER and not self.agents.peer_weight:
            risk = "selfish PPO under its learned quote may raise prices and lose welfare"
            warn_once(f"agents.warm_start: {risk}; to learn the levels under the formula, set quote_search.start=always_on")
        announce_compilation()
        return self._batch(seed, threads)

    def _batch(self, seed: int, threads: int) -> "TrainingBatch":
        from wwwserve.agents.training.markets.batches import fixed_batch

        given = self.simulations(self.run.training_market, self.run.mixture)
        return fixed_batch(given, self.agents, self.run.first_quote(), seed, threads)

    def learner_settings(self, batch: "TrainingBatch") -> Learner:
        return self.agents


@dataclass(frozen=True)
class DrawnRecipe(PolicyRecipe):
    """Trains a policy in markets that are drawn under recorded days."""

    drawn: DrawnMarkets

    def check(self) -> None:
        super().check()
        run, agents = self.run, self.agents
        imitation = agents.imitation if isinstance(agents, SB3Learner) and not agents.warm_start else None
        league = getattr(agents, "league", None)
        conflicts = {
            "agents.imitation.enabled": imitation and imitation.applies_in(run.market),
            "mixture": run.mixture,
            "agents.independent": run.is_independent,
            f"agents={agents.name}": agents.name not in {"ppo", "maskable_ppo", "recurrent_ppo"},
            "env.front_door": run.env.front_door,
            "env.reward.function": run.env.reward.function,
            "env.reward.team_share": run.env.reward.team_share,
            "env.reward.latency": run.env.reward.latency,
            "env.reward.token_cost": run.env.reward.token_cost,
            "market.payment=null": not run.market.payment,
            "agents.league.snapshots": league and league.snapshots,
        }
        refuse_conflicts(conflicts, _NO_DRAWN_MARKETS)
        if league:
            rule = "does not work beside agents.league, which seats the opponents in env; remove one of the two"
            refuse_conflicts({"drawn_markets.env_opponents": self.drawn.env_opponents}, rule)
        interval_s = agents.decision_interval_s or run.env.decision_interval_s
        check_drawn_markets(scenario(self.drawn.scenario), self.drawn, interval_s)

    def unused_settings(self) -> Iterator[Unused]:
        only_scored = "on a training in drawn_markets, only on its evaluation"
        yield ("env.limits",), f"{only_scored}; set limits in a file, and name it in drawn_markets.scenario"
        if not (self.run.quote_search and self.run.quote_search.share):
            yield ("quote_search.start",), "on the levels learned in drawn_markets, which use the default quote function"
        yield ("quote_search.mixture",), "beside drawn_markets, in which the quote is searched too"
        yield ("market.initial_credit",), "on drawn_markets, which draw their credit; it applies to episodes of env"
        if not self.drawn.env_share:
            drawn = "env.providers", "env.workloads", "env.wave", "env.recorded", "env.horizon_s", "env.reward.gpu_cost*"
            yield drawn, f"{only_scored}; raise drawn_markets.env_share"
            yield ("agents.league",), "without episodes of env; raise drawn_markets.env_share, or set drawn_markets.opponents"
        yield from super().unused_settings()

    def quote_simulations(self, settings: QuoteSearch) -> list[Simulation]:
        """Draw markets in the shares of the training. The search takes them in turn, so each kind is spread over the list."""
        markets = self._markets(self.run.seed)
        return [markets.draw((0.5 + index * _GOLDEN_RATIO) % 1.0, _QUOTE_WINDOW_S) for index in range(_QUOTE_MARKETS)]

    def learner_settings(self, batch: "TrainingBatch") -> Learner:
        """The batch seats the league itself, in each market that it draws."""
        return replace(self.agents, league=None) if isinstance(self.agents, SB3Learner) else self.agents

    def _markets(self, seed: int) -> "MarketMixture":
        from wwwserve.agents.training.markets.batches import market_mixture

        return market_mixture(self.run.training_env, self.run.market, self.drawn, seed)

    def _batch(self, seed: int, threads: int) -> "TrainingBatch":
        from wwwserve.agents.training.markets.drawn_markets import DrawnBatch

        drawn, market = self.drawn, self.run.market
        opponents = {
            "opponents": drawn.opponents if drawn.opponent_share and drawn.env_share < 1.0 else (),
            "env_opponents": drawn.env_opponents if drawn.env_share else (),
        }
        for key, names in opponents.items():
            for folder in filter(None, map(folder_of, names)):
                card = read_card(folder)
                if len(markups_of(card)) != len(market.markups):  # other markups at as many levels can be played
                    check_markups(f"drawn_markets.{key}: {folder.name}", card, market)
        return DrawnBatch(self._markets(seed), self.agents)


@dataclass(frozen=True)
class FineTuningRecipe(PolicyRecipe):
    """Adapts a trained provider to `env`, and advises whether to serve it."""

    settings: FineTuning

    def check(self) -> None:
        super().check()
        run = self.run
        conflicts = {
            "drawn_markets": run.drawn_markets,
            "agents.independent": run.is_independent,
            f"agents={run.agents.name}": run.agents.name not in {"ppo", "maskable_ppo"},
            "env.front_door": run.env.front_door,
            "env.buyers": run.env.buyers,
            "env.reward.gpu_cost=0": not run.env.reward.gpu_cost,
            "market.payment=null": not run.market.payment,
        }
        refuse_conflicts(conflicts, _NO_FINE_TUNING)

    def unused_settings(self) -> Iterator[Unused]:
        only_evaluated = "on the weights of a fine-tuning, only on its evaluation"
        yield ("market.initial_credit",), only_evaluated
        if not self.settings.keep_limits:
            yield tuple(map("env.limits.{}".format, _LIFTED_LIMITS)), f"{only_evaluated}; set finetune.keep_limits=true"
        yield from super().unused_settings()

    def baselines(self) -> list[str]:
        """None, since the policy is compared as served."""
        return []

    def simulations(self, market: MarketConfig, mixture: Sequence[str]) -> list[Simulation]:
        from wwwserve.agents.training.markets.batches import for_fine_tuning

        return [for_fine_tuning(one, self.settings) for one in super().simulations(market, mixture)]

    def learner_settings(self, batch: "TrainingBatch") -> Learner:
        """Count rewards in the cost of running an average GPU for one decision."""
        from wwwserve.envs.mixture import markets_of

        assert isinstance(self.agents, SB3Learner)
        dollars_per_s = markets_of(batch)[0].world.driver["dollars_per_s"]
        rent = self.run.env.reward.gpu_cost * self.run.training_env.decision_interval_s * dollars_per_s.sum()
        scale = (dollars_per_s != 0.0).sum() / rent if rent else 1.0
        return replace(self.agents, reward_scale=self.agents.reward_scale * scale)

    def assess(self, result: "Result", verdict: "Comparison | None", baselines: "Baselines", tracker: Tracker) -> "Assessment":
        from wwwserve.agents.training.reporting.assessment import assess_fine_tuning

        return assess_fine_tuning(self.run, self.settings, result, tracker)


def recipe_of(run: RunSettings) -> Recipe:
    agents = run.agents
    if isinstance(agents, Learner):
        if run.finetune:
            return FineTuningRecipe(run, agents, run.finetune)
        return DrawnRecipe(run, agents, run.drawn_markets) if run.drawn_markets else PolicyRecipe(run, agents)
    refuse_conflicts({f"agents={agents.name}": run.finetune}, _NO_FINE_TUNING)
    refuse_conflicts({f"agents={agents.name}": run.drawn_markets}, _NO_DRAWN_MARKETS)
    if isinstance(agents, Exported):
        return ExportedRecipe(run, agents)
    return ReserveRecipe(run, agents) if isinstance(agents, ReserveLearner) else BaselineRecipe(run)


def refuse_conflicts(conflicts: Mapping[str, object], rule: str) -> None:
    """Raise ValueError for the first setting whose value is true."""
    for key, value in conflicts.items():
        if value:
            raise ValueError(f"{key} {rule}")
