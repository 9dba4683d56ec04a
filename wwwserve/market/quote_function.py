"""Quote functions as policies carry them, and plain calls of users' quote, payment and choice functions."""

import math
import traceback
from collections.abc import Callable
from dataclasses import dataclass
from enum import StrEnum, auto
from typing import Any, NamedTuple

from wwwserve.market.payment import Sale
from wwwserve.market.quote_weights import ALL_WEIGHT_NAMES, WEIGHT_NAMES, QuoteFeatures


class Offer(NamedTuple):
    """What a paying user knows about one seller that has room. All values are floats, and money is in credits."""

    ask: float  # the seller's price for this request
    markup: float  # that the seller's policy has set
    value: float  # of an answer in time from this seller, tastes included
    miss_chance: float  # that the answer misses an objective
    latency_s: float  # forecast time to the last token
    surplus: float  # what the built-in choice makes of this offer
    draw: float  # the user's rank in the range of `buyers.value`: uniform between 0 and 1, and the same for all sellers
    seller: float  # index of the seller
    origin: float  # index of the provider whose demand has generated the user
    tier: float  # 0 priority, 1 default, 2 flex
    time_s: float  # since the start of the episode


UserQuote = Callable[[QuoteFeatures], float]
UserFunction = Callable[[Any], float]
_NOUNS: dict[type, tuple[str, str]] = {
    QuoteFeatures: ("quote function", "cost"),
    Sale: ("payment rule", "price"),
    Offer: ("choice function", "utility"),
}
"""What errors call a function and its result, by the type of its argument."""


class QuoteError(ValueError):
    """A user's function has failed; the text begins with its file and line."""


class Kind(StrEnum):
    FORMULA = auto()
    SHARED = auto()  # learned weights for all tiers together, which apply among any peers
    BY_TIER = auto()  # also weights for each tier; the formula stands in unless all parties to a request have such a quote
    USER = auto()

    @property
    def has_weights(self) -> bool:
        return self in (Kind.SHARED, Kind.BY_TIER)


@dataclass(frozen=True)
class QuoteFunction:
    """How a provider prices requests."""

    weights: tuple[float, ...] = (0.0,) * len(WEIGHT_NAMES)  # of the built-in function: WEIGHT_NAMES or ALL_WEIGHT_NAMES
    function: UserQuote | None = None  # replaces the built-in function

    @property
    def kind(self) -> Kind:
        if self.function:
            return Kind.USER
        if self.is_learned:
            return Kind.BY_TIER
        return Kind.SHARED if any(self.weights) else Kind.FORMULA

    @property
    def is_learned(self) -> bool:
        """The rules' flag `Quoter.is_learned`: it has weights by tier. Other callers ask for `kind`."""
        return len(self.weights) > len(WEIGHT_NAMES)

    @property
    def all_weights(self) -> list[float]:
        return [*self.weights, *[0.0] * (len(ALL_WEIGHT_NAMES) - len(self.weights))]


def place_of(function: UserFunction, argument: type, line: int | str | None = None) -> str:
    """Name a user's function at the start of an error."""
    return f"{function.__code__.co_filename}:{line or function.__code__.co_firstlineno}: {_NOUNS[argument][0]} {function.__name__}"


def checked_call(function: UserFunction, features: QuoteFeatures | Sale | Offer) -> float:
    """Call a user's function as plain Python.

    errors   QuoteError if it raises, or returns anything but a finite number; only a utility may be negative
    """
    argument = type(features)
    try:
        cost = float(function(features))
    except Exception as error:
        lines = [frame.lineno for frame in traceback.extract_tb(error.__traceback__) if frame.name == function.__name__]
        raise QuoteError(f"{place_of(function, argument, *lines[-1:])} fails with {type(error).__name__}: {error}") from error
    if not math.isfinite(cost) or (cost < 0.0 and argument is not Offer):
        result = _NOUNS[argument][1] + ("" if argument is Offer else " >= 0")
        raise QuoteError(f"{place_of(function, argument)} must return a finite {result}, got {cost} for {features}")
    return cost
