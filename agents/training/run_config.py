"""The settings of a training run, the markets that they describe, and the checks before it starts."""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from wwwserve.agents.evaluation.episodes import check_tables
from wwwserve.agents.evaluation.metrics import BUYER_METRICS, METRICS, RELATIVE
from wwwserve.agents.policies.registry import (
    ELASTIC_KINDS,
    FLEET_KINDS,
    KINDS,
    OPEN_KINDS,
    TUNED_OPEN_RULES,
    check_markups,
    folder_of,
    read_card,
)
from wwwserve.agents.reserve.checks import check_drawn_markets, check_training
from wwwserve.agents.training.resume import AUTO, resume_path, run_folder_of, with_stored_settings
from wwwserve.agents.training.settings import (
    Agents,
    DrawnMarkets,
    FineTuning,
    Learner,
    MappoLearner,
    QuoteSearch,
    ReserveLearner,
    SB3Learner,
    Tracking,
)
from wwwserve.conf import read_yaml
from wwwserve.conf.command_line import market_of
from wwwserve.conf.market_choice import kind_of_market
from wwwserve.conf.unused import Unused
from wwwserve.conf.validation import names_its_file, warn_once
from wwwserve.envs.config_files import Simulation, scenario
from wwwserve.envs.demand import lengths
from wwwserve.envs.selection import Selection
from wwwserve.market.market_config import Range
from wwwserve.market.observation import FLEET_VERSION, SIZE_BY_VERSION
from wwwserve.market.quote_function import QuoteFunction
from wwwserve.reserve_model import LEARNED

if TYPE_CHECKING:
    from wwwserve.agents.training.loop import Trained
    from wwwserve.envs.mixture import TrainingBatch
    from wwwserve.envs.scenario import Scenario
    from wwwserve.market.market_config import MarketConfig

ELASTIC_BASELINES = ("least_requests", "constant:4-1-4", "paper", "random")
"""What a run in an elastic market is compared with beside the autoscalers; the constant is the best in the default scenario."""
RECORDED_BASELINES = ["tuned_autoscaler", "hpa", "always_on", "constant:4-1-4"]
"""Fewer, since each episode lasts a day."""
FLEET_BASELINES = ("tuned_autoscaler", "always_on", "random")
"""Behind a front door with a target, beside its own rules. A load balancer would replace the front door, and its reward."""


@dataclass(frozen=True, kw_only=True)
class RunConfig(Simulation):
    """conf/config.yaml and the files of its groups."""

    seed: Annotated[int, Range(0, 2**31 - 1, "")]
    name: str | None
    resume: str | None
    output: str | None
    eval_seeds: Annotated[int, Range(2, 100_000, "seeds")]
    eval_first_seed: Annotated[int, Range(0, 2**31 - 1, "")]
    agents: Agents
    tracking: Tracking
    mixture: tuple[str, ...] = ()
    quote_search: QuoteSearch | None = None
    curve_seeds: Annotated[int, Range(0, 100_000, "seeds")] = 0
    sweep_metric: str | None = None
    table_episodes: Annotated[int, Range(0, 100_000, "episodes")] = 0
    drawn_markets: DrawnMarkets | None = None
    finetune: FineTuning | None = None

    @staticmethod
    def complete_overrides(overrides: Sequence[str]) -> Sequence[str]:
        """Let `configure` restore the settings of the run that `resume=` names."""
        path = resume_path(overrides)
        if path is None or not path.exists():
            return overrides
        return with_stored_settings(RunConfig, run_folder_of(path), overrides, needs_files=False)

    @staticmethod
    def log_has_changed(given: str | Mapping[str, object], stored: Mapping[str, object]) -> bool:
        """Let `configure` warn if a request log no longer gives the lengths that a resumed run has stored."""
        try:
            return lengths.resolve(given) != lengths.resolve(stored)
        except ValueError:  # a log that has just been rotated is empty
            return True

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.quote_search and self.quote_search.share is None:
            share = 0.0 if self.market.elastic or self.is_independent else 0.5
            object.__setattr__(self, "quote_search", replace(self.quote_search, share=share))
        if self.is_independent:
            self._check_independent()
        metrics = [name for name, metric in METRICS.items() if metric.direction != "neither" and self._measures(name)]
        if self.scored_metric not in metrics:
            raise ValueError(
                f"sweep_metric must be a metric of this run, got {self.sweep_metric}; choose from {', '.join(metrics)}"
            )
        check_tables(self, self.table_episodes, "eval_seeds", self.eval_seeds, 1)
        self._check_scenario()
        self._check_selection()
        if self.drawn_markets:
            self._check_drawn_markets(self.drawn_markets)
        if self.finetune:
            self._check_finetune()
        if self.seed == self.eval_first_seed:
            raise ValueError(f"seed must differ from eval_first_seed, got {self.seed} for both")
        self._check_title()
        try:
            _ = self.training_env
        except ValueError as error:
            raise ValueError(f"agents.decision_interval_s does not fit the scenario: {error}") from None
        self._check_mixture()

    def _check_mixture(self) -> None:
        if self.mixture and isinstance(self.agents, MappoLearner):
            raise ValueError(f"mixture needs a critic of single providers, got agents={self.agents.name}; use agents=ppo")
        for name in (*self.mixture, *((self.quote_search and self.quote_search.mixture) or ())):
            key = "mixture" if name in self.mixture else "quote_search.mixture"
            try:
                got_s = scenario(name).horizon_s
            except ValueError as error:
                if names_its_file(error):
                    raise
                raise ValueError(f"{key} cannot be used: {error}") from None
            if got_s != self.env.horizon_s:
                raise ValueError(f"{key} needs the horizon_s of env, {self.env.horizon_s:g}, got {got_s:g} in {name}; change one")

    @property
    def is_independent(self) -> bool:
        return getattr(self.agents, "independent", False)

    def _check_title(self) -> None:
        if re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]*", self.title):
            return
        rule = "must be letters, digits, '.', '_' and '-', since it names a folder"
        if self.env.name in self.title and re.search(r"[^A-Za-z0-9._-]", self.env.name):
            raise ValueError(f"env.name {rule}; got {self.env.name}. Write it in ASCII, or name the run with name=NAME")
        raise ValueError(f"name {rule}; got {self.title}")

    def _check_scenario(self) -> None:
        env = self.env
        for key, function in (("reward.function", env.reward.function), ("buyers.choice", env.buyers and env.buyers.choice)):
            if function and not isinstance(function, str):
                raise ValueError(f"env.{key} must be package.module:name, which a run can record, got {function!r}")
        if isinstance(self.agents, ReserveLearner):
            check_training(env, self.agents)
        if env.recorded and isinstance(self.agents, Learner):
            Simulation(env=env.for_training(), market=self.market)  # checks the training days

    def _check_selection(self) -> None:
        agents = self.agents
        if not isinstance(agents, Learner):
            return
        version = self.market.observation_version
        if self.env.front_door:
            version = FLEET_VERSION if self.env.front_door.target else self.market.without_payment().observation_version
        try:
            Selection(SIZE_BY_VERSION[version], self.market.markups, agents.heads, agents.fixed_levels, agents.entries)
        except ValueError as error:
            raise ValueError(f"agents.{error}") from None

    def _check_drawn_markets(self, drawn: DrawnMarkets) -> None:
        imitation = self.agents.imitation if isinstance(self.agents, SB3Learner) and not self.agents.warm_start else None
        conflicts = {
            "agents.imitation.enabled": imitation and imitation.applies_in(self.market),
            "mixture": self.mixture,
            "agents.independent": self.is_independent,
            f"agents={self.agents.name}": self.agents.name not in {"ppo", "maskable_ppo", "recurrent_ppo"},
            "env.reward.function": self.env.reward.function,
            "env.reward.team_share": self.env.reward.team_share,
            "env.reward.latency": self.env.reward.latency,
            "env.reward.token_cost": self.env.reward.token_cost,
            "market.payment=null": not self.market.payment,
        }
        for key, value in conflicts.items():
            if value:
                raise ValueError(f"{key} does not work beside drawn_markets; remove it, or set drawn_markets=null")
        check_drawn_markets(scenario(drawn.scenario), drawn)

    def _check_finetune(self) -> None:
        conflicts = {
            "drawn_markets": self.drawn_markets,
            "agents.independent": self.is_independent,
            f"agents={self.agents.name}": self.agents.name not in {"ppo", "maskable_ppo"},
            "env.front_door": self.env.front_door,
            "env.buyers": self.env.buyers,
            "env.reward.gpu_cost=0": not self.env.reward.gpu_cost,
            "market.payment=null": not self.market.payment,
        }
        for key, value in conflicts.items():
            if value:
                raise ValueError(f"{key} does not work with preset=finetune, which adapts a trading node's policy; remove one")

    def _check_independent(self) -> None:
        conflicts = {
            "mixture": self.mixture,
            "env.front_door": self.env.front_door,
            "quote_search.share": self.quote_search and self.quote_search.share,
        }
        for key, value in conflicts.items():
            if value:
                raise ValueError(
                    f"{key} needs a policy that all providers share, got agents.independent=true; remove one of the two"
                )

    def unused_settings(self) -> Iterator[Unused]:
        yield from super().unused_settings()
        agents = self.agents
        if not isinstance(agents, Learner):
            yield from _unused_without_policy(agents, self.resume)
            return
        yield from self._unused_in_training()
        if self.market.quote_peers and agents.most_losses:
            yield ("agents.most_losses",), "in a market with quotes; set market.most_losses"
        if self.quote_search and not self.quote_search.share:
            search = tuple(f"quote_search.{name}" for name in ("pairs", "sigma", "learning_rate", "mixture"))
            yield search, "while the quote function is not learned; set quote_search.share above 0"
        elif not self.market.quote_peers:
            yield ("quote_search",), "without quotes; use market=quotes or market=open"
        imitation = getattr(agents, "imitation", None)
        if imitation and agents.warm_start:
            yield ("agents.imitation",), "beside agents.warm_start; remove one of the two"
        elif imitation and not imitation.applies_in(self.market):
            cloning = tuple(f"agents.imitation.{name}" for name in ("teachers", "episodes", "epochs", "noise"))
            yield cloning, "while imitation is off; set agents.imitation.enabled=true"
        if getattr(agents, "balance_scenarios", False) and not self.mixture:
            yield ("agents.balance_scenarios",), "with one scenario; name others in mixture"
        league = getattr(agents, "league", None)
        if league and not league.snapshots:
            yield (
                ("agents.league.self_play_prob", "agents.league.snapshot_every"),
                "without past selves; raise agents.league.snapshots",
            )

    def _unused_in_training(self) -> Iterator[Unused]:
        if self.drawn_markets:
            only_scored = "on a training in drawn_markets, only on its evaluation"
            yield ("env.limits",), f"{only_scored}; set limits in a file, and name it in drawn_markets.scenario"
            yield ("quote_search.start",), "on the levels learned in drawn_markets, which use the default quote function"
            yield ("market.initial_credit",), "on drawn_markets, which draw their credit; it applies to episodes of env"
            if not self.drawn_markets.env_share:
                drawn = "env.providers", "env.workloads", "env.wave", "env.recorded", "env.horizon_s", "env.reward.gpu_cost*"
                yield drawn, f"{only_scored}; raise drawn_markets.env_share"
        if self.finetune:
            only_evaluated = "on the weights of a fine-tuning, only on its evaluation"
            yield ("market.initial_credit",), only_evaluated
            if not self.finetune.keep_limits:
                lifted = (
                    "target_attainment",
                    "headroom",
                    "min_*",
                    "all_on_s",
                    "max_starts_per_hour",
                    "learn_profile",
                    "reserve",
                    "make_or_buy",
                )
                yield tuple(map("env.limits.{}".format, lifted)), f"{only_evaluated}; set finetune.keep_limits=true"

    def _measures(self, metric: str) -> bool:
        if metric in {"gpu_cost", "engine_starts"}:
            return bool(self.market.elastic)
        if metric in BUYER_METRICS:
            return self.env.buyers is not None
        return self.env.has_sessions if metric == "cache_hit_rate" else metric not in RELATIVE

    @property
    def scored_metric(self) -> str:
        """The metric that sweeps optimise. Where GPUs cost money, attainment alone would favour never releasing one."""
        return self.sweep_metric or ("welfare" if self.market.elastic else "slo_attainment")

    @property
    def title(self) -> str:
        """Name of the run and of its policy."""
        return self.name or f"{self.agents.name}_{self.env.name}"

    @property
    def baselines(self) -> list[str]:
        """The policies that the run is compared with."""
        if self.finetune:  # it is compared as served
            return []
        if self.env.front_door and self.env.front_door.target:
            return [*FLEET_KINDS, *FLEET_BASELINES]
        if self.env.buyers:  # they choose for themselves, so no load balancer has a say
            count = len(self.market.markups)
            levels = sorted({round(quarter * (count - 1) / 4) for quarter in range(5)})
            return [*OPEN_KINDS, *(f"constant:4-1-4-{level}" for level in levels), "random"]
        for_sessions = ("cache_aware", "sticky")  # without sessions both equal least_requests
        names = [*ELASTIC_KINDS, *ELASTIC_BASELINES, "cache_aware"] if self.market.elastic else KINDS
        names = RECORDED_BASELINES if self.env.recorded and self.market.elastic else names
        names = [*OPEN_KINDS, *names] if self.market.payment else names
        if self.market.payment and not self.env.recorded:  # recorded days are slow to play
            names = [*names, *TUNED_OPEN_RULES]
        return [name for name in names if self.env.has_sessions or name not in for_sessions]

    @property
    def trains_provider(self) -> bool:
        """Whether a node that trades can serve the run's policy in such a market. Nodes have no paying users."""
        return isinstance(self.agents, Learner) and bool(self.market.elastic) and not (self.env.front_door or self.env.buyers)

    @property
    def served_reserve(self) -> str:
        """That of a node, unless the scenario has its own limits."""
        return self.env.limits.reserve if self.env.limits.target_attainment else LEARNED

    @property
    def training_env(self) -> "Scenario":
        """The scenario with the learner's decision interval."""
        asked_s = self.agents.decision_interval_s if isinstance(self.agents, Learner) else None
        return self.env if asked_s is None else replace(self.env, decision_interval_s=asked_s)

    @property
    def training_market(self) -> "MarketConfig":
        """The terms with the learner's limit on what work may cost, which only markets without quotes take."""
        most = self.agents.most_losses if isinstance(self.agents, Learner) else None
        return self.market if most is None or self.market.quote_peers else replace(self.market, most_losses=most)

    def training_batch(self, seed: int, threads: int) -> "TrainingBatch":
        """Make the networks in which the learner learns."""
        from wwwserve.agents.training.batches import drawn_batch, fixed_batch, for_fine_tuning, simulations
        from wwwserve.envs.batch import announce_compilation

        assert isinstance(self.agents, Learner)
        if self.agents.warm_start and (folder := folder_of(self.agents.warm_start)):
            check_markups(f"agents.warm_start: {folder.name}", read_card(folder), self.market)
        announce_compilation()
        if self.drawn_markets:
            return drawn_batch(self.training_env, self.market, self.agents, self.drawn_markets, seed)
        given = simulations(self.training_env, self.training_market, self.mixture)
        if self.finetune:
            given = [for_fine_tuning(one, self.finetune) for one in given]
        return fixed_batch(given, self.agents, self.first_quote(), seed, threads)

    def learn_quote(self, trained: "Trained", threads: int) -> QuoteFunction:
        """Learn the quote function that goes with trained levels, if the market has quotes."""
        from wwwserve.agents.training.batches import simulations
        from wwwserve.agents.training.quote_search import learn_quote

        settings = self.quote_search
        if settings is None or not settings.share or not self.market.quote_peers:
            return self.first_quote()
        given = simulations(self.training_env, self.market, self.mixture if settings.mixture is None else settings.mixture)
        return learn_quote(given, trained, self.first_quote(), settings, self.seed, threads)

    def first_quote(self) -> QuoteFunction:
        from wwwserve.agents.policies.policy import load

        start = self.agents.warm_start if isinstance(self.agents, Learner) else None
        start = (self.quote_search and self.quote_search.start) or start
        return QuoteFunction(load(start).quote.weights) if start else QuoteFunction()


def _unused_without_policy(agents: Agents, resume: str | None) -> Iterator[Unused]:
    if not isinstance(agents, ReserveLearner):
        reason = f"with agents={agents.name}, which does not learn; use agents=ppo"
        yield ("mixture", "output", "quote_search"), reason
        if resume != AUTO:
            yield ("resume",), reason
        return
    drawn = "env.horizon_s", "env.arrivals_until_s", "env.mix_s", "env.wave", "env.limits.reserve"
    yield ("mixture", "quote_search", "curve_seeds", "table_episodes", *drawn), "on the training of a reserve; remove it"
    yield ("env.reward",), "on the objective of a reserve; set agents.miss_weight or agents.start_weight"


def announce_test_days(run: RunConfig) -> None:
    """Say where test days reach the training or the score, which any sweeper may be tuning on."""
    scored = "the score is measured on test days; to compare or tune settings, set"
    if isinstance(run.agents, ReserveLearner) and run.agents.eval_split == "test":
        warn_once(f"{scored} agents.eval_split=train")
    if run.env.recorded and run.env.recorded.split != "train":
        warn_once(f"{scored} env.recorded.split=train")
    others = *run.mixture, *((run.quote_search and run.quote_search.mixture) or ())
    for env in run.env, *map(scenario, others):
        if isinstance(run.agents, Learner) and env.recorded and env.recorded.split in {"test", "all"}:
            warn_once(f"{env.name}: recorded.split={env.recorded.split} trains on test days; set it to null to hold them out")


def announce_market(run: RunConfig, overrides: Sequence[str], *, is_resumed: bool) -> None:
    """Say which market the command line of `train` or `tune` has selected, and why."""
    stored = kind_of_market(asdict(run.market)) if is_resumed else None
    warn_once(str(market_of("config", overrides, has_fleet=run.env.front_door is not None, stored=stored)))


def keep_shipped_policy(run: RunConfig) -> RunConfig:
    """Rename a run whose default name would replace the shipped policy of another market."""
    from wwwserve.agents.policies import registry

    shipped = registry.ROOT / registry.FOLDER / run.title
    if run.name or not run.output or Path(run.output, run.title).resolve() != shipped or not shipped.is_dir():
        return run
    trained_in = read_yaml(shipped / registry.CARD_FILE).get("config", {}).get("market", {})
    market = kind_of_market(asdict(run.market))
    if market == kind_of_market(trained_in):
        return run
    name = f"{run.title}_{market}"
    warn_once(f"name: using {name}, since {shipped} is the policy of another market; to replace that one, set name={run.title}")
    return replace(run, name=name)


def check_fits(run: RunConfig) -> None:
    """Refuse, before it trains, a run that has no demand or does not fit in memory."""
    from wwwserve.agents.evaluation.episodes import check_size
    from wwwserve.agents.policies.registry import KINDS
    from wwwserve.envs import memory
    from wwwserve.envs.sim import tables
    from wwwserve.market.observation import OBSERVATION_SIZE

    check_size(run, "eval_seeds", run.eval_seeds, 1 + len(KINDS))
    if isinstance(run.agents, Learner):
        rollout = 3 * 4 * OBSERVATION_SIZE * run.agents.rollout * run.env.population  # float32, copied twice for minibatches
        network = tables.network_bytes(run.env, run.market, run.profiles, record=False)
        memory.require(f"with agents.rollout={run.agents.rollout}, agents.networks", run.agents.networks, network + rollout)
