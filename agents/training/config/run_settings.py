"""The settings of a training run, and what follows from them alone. run_config.py adds the checks."""

from dataclasses import asdict, dataclass, replace
from typing import TYPE_CHECKING, Annotated

from wwwserve.agents.policies.serving_setup import AS_TRAINED, MarketChoice, PolicyCard, node_setup
from wwwserve.agents.policies.training_terms import Training
from wwwserve.agents.training.config.settings import Agents, DrawnMarkets, Exported, FineTuning, Learner, QuoteSearch, Tracking
from wwwserve.envs.config_files import Simulation
from wwwserve.games import Game, game_of
from wwwserve.market.market_config import MarketConfig, Range
from wwwserve.market.observation import FLEET_VERSION
from wwwserve.market.quote_function import QuoteFunction
from wwwserve.reserve_model import LEARNED

if TYPE_CHECKING:
    from wwwserve.envs.scenario import Scenario

FEW_EPISODES = 8
"""Fewer seldom tell two choices apart."""


@dataclass(frozen=True, kw_only=True)
class RunSettings(Simulation):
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

    @property
    def is_independent(self) -> bool:
        return getattr(self.agents, "independent", False)

    @property
    def is_short(self) -> bool:
        """Whether its evaluation is too small for any finding, so that it only tries a setup."""
        return self.eval_seeds < FEW_EPISODES

    @property
    def game(self) -> Game:
        return game_of(vars(self.market))

    @property
    def scored_metric(self) -> str:
        """The metric that sweeps optimise."""
        return self.sweep_metric or self.game.score

    @property
    def title(self) -> str:
        """Name of the run and of its policy."""
        return self.name or f"{self.agents.name}_{self.env.name}"

    @property
    def trains_provider(self) -> bool:
        """Whether a node that trades can serve the run's policy in such a market. Nodes have no paying users."""
        has_policy = isinstance(self.agents, Learner | Exported)
        return has_policy and bool(self.market.elastic) and not (self.env.front_door or self.env.buyers)

    @property
    def observation_version(self) -> int:
        """That of the run's policy."""
        if self.env.front_door:
            return FLEET_VERSION if self.env.front_door.target else self.market.without_payment().observation_version
        return self.market.observation_version

    @property
    def served_reserve(self) -> str:
        """That of a node, unless the scenario has its own limits."""
        training = Training({"limits": vars(self.env.limits)}, asdict(self.market), is_selfish=True)
        setup = node_setup(PolicyCard(self.title, training), {AS_TRAINED: True}, MarketChoice(self.title, "card"))
        return str(setup.settings.get("capacity.reserve", LEARNED))

    @property
    def training_env(self) -> "Scenario":
        """The scenario with the learner's decision interval."""
        asked_s = self.agents.decision_interval_s if isinstance(self.agents, Learner) else None
        if isinstance(self.agents, Exported):
            asked_s = self.agents.interval_s
        return self.env if asked_s is None else replace(self.env, decision_interval_s=asked_s)

    @property
    def training_market(self) -> MarketConfig:
        """The terms with the learner's limit on what work may cost, which only markets without quotes take."""
        most = self.agents.most_losses if isinstance(self.agents, Learner) else None
        return self.market if most is None or self.market.quote_peers else replace(self.market, most_losses=most)

    @property
    def curve_simulation(self) -> Simulation:
        return Simulation(env=self.env.for_training(), market=self.market)

    def first_quote(self) -> QuoteFunction:
        from wwwserve.agents.policies.policy import load

        start = self.agents.warm_start if isinstance(self.agents, Learner) else None
        if isinstance(self.agents, Exported):
            start = str(self.agents.folder.resolve())
        start = (self.quote_search and self.quote_search.start) or start
        return QuoteFunction(load(start).quote.weights) if start else QuoteFunction()
