"""Where the scheduler sends a request, and what follows if nobody takes it. It does no I/O."""

from dataclasses import dataclass
from enum import Enum, auto

TOO_LATE = "the deadline passed while the request was waiting"
"""The reason when a request waits until its deadline has passed."""


@dataclass(frozen=True)
class Local:
    """An own engine executes it."""


@dataclass(frozen=True)
class Peer:
    id: str


@dataclass(frozen=True)
class Failed:
    reason: str


@dataclass(frozen=True)
class Rejected:
    """The node is overloaded, and the client may ask again after `retry_s` market seconds."""

    reason: str
    retry_s: float


Assignment = Local | Peer | Failed | Rejected


@dataclass(frozen=True)
class Untried:
    """What might still serve a request that nobody has taken."""

    avoided_sellers: bool = False  # they have refused similar requests
    freed_budget: bool = False  # open escrows hold the owner's budget, and the request can wait for them
    own_engine: bool = False  # it has the model, and the request only seems too long for it


class Recourse(Enum):
    NONE = auto()
    ASK_AVOIDED_SELLERS = auto()
    WAIT_FOR_BUDGET = auto()
    TRY_OWN_ENGINE = auto()


def after_no_executor(assignment: Failed | Rejected, untried: Untried) -> Recourse:
    if isinstance(assignment, Rejected):
        return Recourse.NONE
    if untried.avoided_sellers and assignment.reason != TOO_LATE:
        return Recourse.ASK_AVOIDED_SELLERS
    if untried.freed_budget:
        return Recourse.WAIT_FOR_BUDGET
    return Recourse.TRY_OWN_ENGINE if untried.own_engine else Recourse.NONE
