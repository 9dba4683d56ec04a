"""Where the scheduler sends a request, and what follows if nobody takes it. It does no I/O."""

import math
from dataclasses import dataclass, field
from enum import Enum, auto

TOO_LATE = "the deadline passed while the request was waiting"
"""The reason when a request waits until its deadline has passed."""
EXPECTED_LATE = "the node is overloaded, and would answer after the deadline"
"""The reason when a waiting request is forecast to miss its deadline."""


@dataclass(frozen=True)
class Local:
    """An own engine executes it."""


@dataclass(frozen=True)
class Peer:
    id: str


@dataclass(frozen=True)
class Failed:
    reason: str
    free_micro: float = field(default=math.inf, compare=False)  # the node's credit at that moment


@dataclass(frozen=True)
class Rejected:
    """The node is overloaded, and the client may ask again after `retry_s` market seconds."""

    reason: str
    retry_s: float


Assignment = Local | Peer | Failed | Rejected


@dataclass(frozen=True)
class Untried:
    """What might still serve a request that nobody has taken."""

    sellers: bool = False  # they serve its model, and so far their policies could decline it
    avoided_sellers: bool = False  # they have refused similar requests
    freed_budget: bool = False  # running purchases hold the owner's budget or credit, and the request can wait for them
    own_engine: bool = False  # it has the model, and has not refused the request


class Recourse(Enum):
    NONE = auto()
    ASK_ALL_SELLERS = auto()  # as for a model that the node lacks
    ASK_IDLE_SELLERS = auto()  # each once, so that an overloaded market still rejects at once
    ASK_AVOIDED_SELLERS = auto()
    WAIT_FOR_BUDGET = auto()
    TRY_OWN_ENGINE = auto()


def after_no_executor(assignment: Failed | Rejected, untried: Untried) -> Recourse:
    if isinstance(assignment, Rejected):
        return Recourse.ASK_IDLE_SELLERS if untried.sellers and assignment.reason == EXPECTED_LATE else Recourse.NONE
    if untried.sellers and assignment.reason != TOO_LATE:
        return Recourse.ASK_ALL_SELLERS
    if untried.avoided_sellers and assignment.reason != TOO_LATE:
        return Recourse.ASK_AVOIDED_SELLERS
    if untried.freed_budget:
        return Recourse.WAIT_FOR_BUDGET
    return Recourse.TRY_OWN_ENGINE if untried.own_engine else Recourse.NONE
