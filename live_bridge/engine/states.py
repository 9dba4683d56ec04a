"""The wanted and the observed state of an engine, and the transitions that move the second towards the first."""

from enum import Enum, auto
from typing import Any


class Wanted(Enum):
    """Set by the scheduler, which takes the policy, waiting requests and the operator into account."""

    RUNNING = auto()
    RESTARTED = auto()  # it runs with settings that have changed
    RELEASED = auto()
    PAUSED = auto()


class Observed(Enum):
    """Set by the engine's controller. An engine costs money, and holds its GPU, in all states but STOPPED.

    A start that is refused costs nothing.
    """

    UNKNOWN = auto()  # before the first probe, and after a failed stop
    STOPPED = auto()
    STARTING = auto()  # entering this state starts the engine
    SERVING = auto()
    SILENT = auto()  # it has served, and may come back by itself
    STOPPING = auto()  # entering this state stops the engine


class Finding(Enum):
    """The result of one look at an engine."""

    UP = 0  # the probe finds that it serves its models
    DOWN = 1
    FAILED = 2  # its process has ended, or its state has lasted too long


UNKNOWN, STOPPED, STARTING, SERVING, SILENT, STOPPING = Observed

# fmt: off
TRANSITIONS = {
    #           wanted: running                   wanted: anything else
    # observed  UP        DOWN      FAILED        UP        DOWN      FAILED
    UNKNOWN:  ((SERVING,  STARTING, STOPPING),   (STOPPING, STOPPING, STOPPING)),
    STOPPED:  ((SERVING,  STARTING, STOPPED),    (SERVING,  STOPPED,  STOPPED)),
    STARTING: ((SERVING,  STARTING, STOPPING),   (STOPPING, STOPPING, STOPPING)),
    SERVING:  ((SERVING,  SILENT,   STOPPING),   (STOPPING, STOPPING, STOPPING)),
    SILENT:   ((SERVING,  SILENT,   STOPPING),   (STOPPING, STOPPING, STOPPING)),
    STOPPING: ((STOPPING, STOPPED,  UNKNOWN),    (STOPPING, STOPPED,  UNKNOWN)),
}
# fmt: on


def next_state(observed: Observed, wanted: Wanted, finding: Finding) -> Observed:
    running, stopped = TRANSITIONS[observed]
    return (running if wanted is Wanted.RUNNING else stopped)[finding.value]


def describe_state(engine: dict[str, Any]) -> str:
    """Take one of `engines` in /status."""
    state: str = engine["state"]
    return f"{state}, still runs" if state in ("paused", "released") and engine.get("is_running") else state
