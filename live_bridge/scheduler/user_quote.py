"""A user's quote function or payment rule. The scheduler's state holds only its name, so that an event log never runs code."""

import inspect
import logging
import math
from dataclasses import dataclass

from live_bridge.errors import UserError
from live_bridge.node.deployment.user_code import import_user_code
from wwwserve.market.payment import Sale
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


def load_payment_rule(name: str) -> str:
    """Import and register a payment rule that the operator has named as package.module:function."""
    return register(import_payment_rule(name))


def import_payment_rule(name: str) -> UserQuote:
    function = import_user_code("market.payment", name)
    if not inspect.isfunction(function):
        raise UserError(f"market.payment: {name} must be a function, got {function!r}; write `def rule(sale): ...`")
    return function


@dataclass
class NamedQuote:
    """Calls a registered function; where it fails, the built-in one stands in."""

    name: str
    has_failed: bool = False

    def __call__(self, features: QuoteFeatures | Sale) -> float:
        kind, option = ("payment rule", "--payment") if isinstance(features, Sale) else ("quote function", "--policy")
        if self.name not in _LOADED:
            raise UserError(f"the node used the {kind} {self.name!r}; replay with the {option} that it ran with")
        try:
            return checked_call(_LOADED[self.name], features)
        except QuoteError as error:
            if not self.has_failed:
                _LOG.warning("%s; the built-in %s stands in wherever it fails", error, kind)
            self.has_failed = True
            return math.nan
