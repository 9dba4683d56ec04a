"""Chooses the market of a command. docs/games.md has the table for users."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal

DEFAULT_MARKETS = {
    "train": "open",
    "tune": "open",
    "evaluate": "elastic",
    "crossplay": "elastic",
    "record": "quotes",
    "suite": "quotes",  # and the files of benchmarks and studies
    "serve": "quotes",
    "serve --public": "open",
    "up": "open",
    "up --scenario": "quotes",  # or with real engines
    "compare": "quotes",  # and `up` and `check`, once their policy is known
}
"""Scripts rely on these, so none can change."""
_FIXED_PRICE_TERMS = ("market.price_", "market.elastic", "market.observation_version")


@dataclass(frozen=True)
class MarketChoice:
    name: str  # in conf/market, or a file
    source: Literal["explicit", "stored", "card", "settings", "default"]
    reason: str

    def __str__(self) -> str:
        return f"market: using market={self.name}, {self.reason}"


def choose_market(
    command: str,
    *,
    explicit: str | None = None,
    stored: str | None = None,
    cards: Mapping[str, str] | None = None,
    settings: Mapping[str, str] | None = None,
    default: str | None = None,
) -> MarketChoice:
    """Return the market of the first argument that gives one.

    command   a key of DEFAULT_MARKETS
    stored    the terms of an invite, a data folder or a resumed run
    cards     the market of each policy that the command follows
    settings  KEY=VALUE of the command line, which may not suit the default market
    default   that of the command's file in conf/, which a user may have edited
    """
    if explicit:
        return MarketChoice(explicit, "explicit", "as set")
    if stored:
        return MarketChoice(stored, "stored", "to keep the stored terms")
    for policy, market in (cards or {}).items():
        return MarketChoice(market, "card", f"to suit the policy {policy}")
    default = default or DEFAULT_MARKETS[command]
    settings = settings or {}
    if "market.payment" in settings:
        if command in {"evaluate", "crossplay"}:
            return MarketChoice("open", "settings", "since market.payment is set")
    elif "market.price_levels" in settings and command in {"evaluate", "crossplay"}:
        return MarketChoice("open", "settings", "since market.price_levels is set")
    elif default == "open":
        for key, value in settings.items():
            if _needs_fixed_prices(command, key, value):
                return MarketChoice("elastic", "settings", f"since {key} needs fixed prices")
    return MarketChoice(default, "default", "the default of this command")


def _needs_fixed_prices(command: str, key: str, value: str) -> bool:
    is_zero = not value.strip("0.'\"")
    if key == "market.duel_rate":
        return command == "up" and not is_zero  # only the simulator has duels under a payment rule
    if key == "market.quote_peers":
        return is_zero
    if key == "env.front_door":
        return not is_zero
    return key.startswith(_FIXED_PRICE_TERMS) and key != "market.price_levels"
