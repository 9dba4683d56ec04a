"""Tells the operator of an engine's starts and stops, and in a dry run of those that the node leaves out."""

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field

from live_bridge.clock import Clock
from live_bridge.engine.states import SERVING, STARTING, STOPPING, Observed


@dataclass(frozen=True)
class Change:
    at_s: float
    reason: str
    dry_run: bool = False


@dataclass
class ChangeLog:
    clock: Clock
    tell: Callable[[str], None]
    last_start: Change | None = None
    last_stop: Change | None = None
    dry_run_state: Observed = SERVING  # where a dry run would have taken the engine
    starts_by: Counter[str] = field(default_factory=Counter)  # by what decided them
    releases_by: Counter[str] = field(default_factory=Counter)

    def announce(self, verb: str, reason: str, *, dry_run: bool = False) -> Change:
        self.tell(f"{verb}: {reason}")
        return Change(self.clock.now(), reason, dry_run)

    def log_dry_run(self, state: Observed, reason: str, *, has_failed: bool) -> None:
        former, self.dry_run_state = self.dry_run_state, state
        if state is STOPPING and former is not STOPPING:
            self.last_stop = self.announce("would restart" if has_failed else "would stop", reason, dry_run=True)
        elif state is not former and (state is STARTING or former is STOPPING):
            self.last_start = self.announce("would start", reason, dry_run=True)
