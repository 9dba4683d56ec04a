"""A user's quote function in a node. The scheduler's state holds only its name, so that an event log never runs code."""

import logging
import math
from dataclasses import dataclass

from live_bridge.errors import UserError
from wwwserve.market.quote_function import QuoteError, UserQuote, checked_call
from wwwserve.market.quotes import QuoteFeatures

_LOG = logging.getLogger(__name__)
_LOADED: dict[str, UserQuote] = {}


def register(function: UserQuote | None) -> str:
    """Make a policy's function known, and return its name; empty for the built-in one."""
    if function is None:
        return ""
    name = f"{function.__module__}:{function.__name__}"
    _LOADED[name] = function
    return name


@dataclass
class NamedQuote:
    """Calls a registered function; where it fails, the built-in one stands in."""

    name: str
    has_failed: bool = False

    def __call__(self, features: QuoteFeatures) -> float:
        if self.name not in _LOADED:
            raise UserError(f"the node used the quote function {self.name!r}; replay with the --policy that it ran with")
        try:
            return checked_call(_LOADED[self.name], features)
        except QuoteError as error:
            if not self.has_failed:
                _LOG.warning("%s; the built-in quote function stands in wherever it fails", error)
            self.has_failed = True
            return math.nan
