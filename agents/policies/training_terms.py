"""What the card of a trained policy says about its training, and how a node's terms differ from that."""

from collections.abc import Container, Mapping
from dataclasses import MISSING, asdict, fields
from pathlib import Path
from typing import Any, NamedTuple, Self

from wwwserve.agents.policies.registry import CARD_FILE, THIS_POLICY, folder_of, read_card
from wwwserve.conf import load, load_checked, names, validate
from wwwserve.games import DISPATCH, ELASTIC, FLEET, OPEN, game_of
from wwwserve.market.market_config import OPEN_VERSION, MarketConfig
from wwwserve.market.observation import FLEET_VERSION
from wwwserve.reserve_model import NAMED_RESERVES

DEFAULT_RATE = 400.0
"""Credits per unit of currency, as in the default reward."""
MAX_NAMED = 4
"""Terms that a message names."""
_GAME_BY_OBSERVATION = {2: DISPATCH, 3: ELASTIC, FLEET_VERSION: FLEET, OPEN_VERSION: OPEN}
_FIRST_NAMED = ("payment", "elastic", "quote_peers")
_FORMER_TERMS = {one.name: one.default for one in fields(MarketConfig) if one.default is not MISSING and one.name != "standby"}
"""The values of terms that did not exist when an older card was written. Such a card fits a market with or without `standby`."""


class RewardWeights(NamedTuple):
    """The weights of a provider's own reward; the defaults are those of conf/env/_base.yaml."""

    slo_met: float = 1.0
    slo_missed: float = 1.0
    credit: float = 1.0
    token_cost: float = 0.0
    gpu_cost: float = DEFAULT_RATE

    @classmethod
    def of(cls, reward: Mapping[str, Any]) -> Self:
        """Take the weights from a scenario's `reward`."""
        return cls(**{name: float(reward[name]) for name in cls._fields if name in reward})

    @property
    def miss_cost(self) -> float:
        """The dollars that weigh as much as missing a request instead of attaining it. Free GPUs make it very large."""
        return max(self.slo_met + self.slo_missed, 1e-9) / max(self.gpu_cost, 1e-9)

    def reward(self, *, attained: Any, missed: Any, earned: Any, dollars: Any, tokens: Any = 0) -> Any:
        """Return the reward of one provider, or of an array of them; `earned` is in credits, and `tokens` are those executed."""
        service = self.slo_met * attained - self.slo_missed * missed
        return service + self.credit * earned - self.token_cost * tokens - self.gpu_cost * dollars


class Training(NamedTuple):
    """The scenario and the market in which a policy was trained, as the values of their YAML files."""

    env: dict[str, Any]
    market: dict[str, Any]
    is_selfish: bool

    @property
    def is_elastic(self) -> bool:
        return bool(self.market.get("elastic"))

    @property
    def weights(self) -> RewardWeights:
        return RewardWeights.of(self.env.get("reward") or {})

    @property
    def terms(self) -> MarketConfig:
        """The card's terms. Those that its release did not have keep their former values."""
        values = load("market", game_of(self.market).market)[0] | _FORMER_TERMS | self.market
        known = {field.name: values[field.name] for field in fields(MarketConfig)}
        return validate(MarketConfig, known, f"{CARD_FILE}: config.market.{{}}".format)

    @property
    def market_name(self) -> str | None:
        """The file of conf/market with these terms."""
        markets = {name: validate(MarketConfig, *load("market", name)) for name in names("market")}
        return next((name for name, terms in markets.items() if not self.market_difference(terms)), None)

    def market_difference(self, terms: MarketConfig, ignored: Container[str] = ()) -> str:
        """Name the terms that differ from those of the training; empty if none does."""
        trained = {key: value for key, value in (_FORMER_TERMS | self.market).items() if key not in ignored}
        values = sorted(asdict(terms).items(), key=lambda item: item[0] not in _FIRST_NAMED)
        changed = [f"{key} {trained[key]} (here {_shown(value)})" for key, value in values if trained.get(key, value) != value]
        more = f" and {len(changed) - MAX_NAMED} more" if len(changed) > MAX_NAMED else ""
        return ", ".join(changed[:MAX_NAMED]) + more


def _shown(value: object) -> str:
    return f"{value:g}" if isinstance(value, float) else str(value)


def shipped_name(terms: MarketConfig) -> str | None:
    """Return the file of conf/market that has these terms."""
    candidates = game_of(asdict(terms)).market, *names("market")
    return next((name for name in candidates if load_checked(MarketConfig, "market", name) == terms), None)


def config_in(card: Mapping[str, Any]) -> Training | None:
    """Return None for a card without these settings."""
    match card:
        case {"config": {"env": dict() as env, "market": dict() as market}}:
            return Training(env, market, is_selfish=not (card["config"].get("agents") or {}).get("peer_weight"))
    return None


def training_in(card: Mapping[str, Any]) -> Training | None:
    """Return None also for a policy that runs one operator's fleet."""
    match card, config_in(card):
        case {"observation": {"version": version}}, Training() as training:
            return None if version == FLEET_VERSION or training.env.get("front_door") else training
    return None


def trained_terms(card: Mapping[str, Any]) -> MarketConfig:
    """Return the terms on a card. If it states none, its observation tells the game."""
    match card:
        case {"config": {"market": dict() as market}}:
            return Training({}, market, is_selfish=True).terms
    return load_checked(MarketConfig, "market", _GAME_BY_OBSERVATION[card["observation"]["version"]].market)


def read_terms(market: str) -> MarketConfig:
    """Read terms by their name in conf/market, from a YAML file, or from the card of a policy. Raises ConfigError."""
    if Path(market).name == CARD_FILE and "observation" in (card := load("market", market)[0]):
        return trained_terms(card)
    return load_checked(MarketConfig, "market", market)


class Advice(NamedTuple):
    """How a fine-tuning advises to serve its market."""

    reserve: str
    other_policy: str | None  # None = the fine-tuned one


def advice_in(card: Mapping[str, Any]) -> Advice | None:
    match card:
        case {"advice": {"policy": str() as policy, "reserve": reserve}} if reserve in NAMED_RESERVES:
            return Advice(reserve, None if policy == THIS_POLICY else policy)
    return None


def training_of(policy: str) -> Training | None:
    """Read the card of a policy by name or folder; None also for a rule.

    errors   PolicyError
    """
    folder = folder_of(policy)
    return None if folder is None else training_in(read_card(folder))
