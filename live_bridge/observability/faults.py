"""Faults that only a running node can see. It reports them to `doctor` in /status, and to the alerts in /metrics."""

import logging
import math
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from live_bridge.redaction import without_secrets

RECENT_S = 600.0
"""Wall-clock seconds for which a fault is reported, unless it is seen to end."""
LEDGER_PATIENCE_S = 5.0
"""Wall-clock seconds without a receipt after which requests no longer wait for the ledger."""
_PROBE_BYTES = 16 << 10
_MAX_SUBJECTS, _MAX_SHOWN = 200, 3
_MAX_TEXT = 800
_LOG = logging.getLogger(__name__)


def disk_fault(data_dir: Path) -> str:
    """Try a write, since free space shows neither a quota nor a read-only mount; return what is wrong, if anything."""
    try:
        with tempfile.TemporaryFile(dir=data_dir) as file:
            file.write(bytes(_PROBE_BYTES))
    except OSError as error:
        return f"{data_dir}: cannot be written: {error.strerror}; make room on its disk, or check its permissions"
    return ""


class RecentFaults:
    """The latest fault of each subject, such as a model or a peer."""

    def __init__(self, lasts_s: float | None = None) -> None:
        self._lasts_s = lasts_s
        self._faults: dict[str, tuple[float, str]] = {}

    def record(self, subject: str, text: str) -> None:
        self.clear(subject)
        if len(self._faults) >= _MAX_SUBJECTS:
            self.clear(next(iter(self._faults)))
        self._faults[subject] = time.monotonic(), text

    def clear(self, subject: str) -> None:
        self._faults.pop(subject, None)

    def describe(self) -> str:
        since_s = time.monotonic() - (self._lasts_s or RECENT_S)
        return "; ".join([text for at_s, text in self._faults.values() if at_s > since_s][-_MAX_SHOWN:])


class Problem(NamedTuple):
    check: str  # of `doctor`
    text: str
    is_warning: bool  # it may be intended, so `doctor` does not fail and no alert fires


class NetworkProblems:
    """Problems with the network, by subject. Each is logged when it begins, and shown until it is cleared."""

    def __init__(self, add_event: Callable[[str], None]) -> None:
        self._add_event = add_event
        self._problems: dict[str, Problem] = {}
        self._logged: set[str] = set()  # of the present problems
        self._logged_s: dict[str, float] = {}

    def record(self, subject: str, text: str, *, check: str = "peers", is_warning: bool = False) -> None:
        """Set the problem of a subject; an empty text clears it.

        Subjects come from a fixed set. Each is logged at most once in RECENT_S, since peers can cause problems at will.
        """
        self.show(subject, text, check=check, is_warning=is_warning)
        if text and subject not in self._logged and time.monotonic() - self._logged_s.get(subject, -math.inf) >= RECENT_S:
            self._logged.add(subject)
            self._logged_s[subject] = time.monotonic()
            _LOG.warning(self.text_of(subject))
            self._add_event(self.text_of(subject))

    def show(self, subject: str, text: str, *, check: str = "peers", is_warning: bool = False) -> None:
        """As `record`, for a problem that the caller logs itself."""
        if text:
            text = "".join(character if character.isprintable() else " " for character in without_secrets(text)[:_MAX_TEXT])
            self._problems[subject] = Problem(check, text, is_warning)
        else:
            self.clear(subject)

    def clear(self, subject: str) -> None:
        self._problems.pop(subject, None)
        self._logged.discard(subject)

    def text_of(self, subject: str) -> str:
        problem = self._problems.get(subject)
        return problem.text if problem else ""

    def faults_by_check(self) -> dict[str, str]:
        texts: dict[str, list[str]] = {}
        for problem in self._problems.values():
            if not problem.is_warning:
                texts.setdefault(problem.check, []).append(problem.text)
        return {check: "; ".join(parts) for check, parts in texts.items()}

    def report(self) -> list[dict[str, object]]:
        return [{"subject": subject, **problem._asdict()} for subject, problem in self._problems.items()]


class Faults:
    def __init__(self) -> None:
        self.data_dir: Path | None = None
        self.clocks = RecentFaults()  # by peer
        self.requests = RecentFaults()  # by model; never with an engine's words, which may quote a prompt
        self.describe_engines: Callable[[], str] = str  # their faults that retries hide
        self._unanswered_since_s = math.inf

    def record_transaction(self, *, is_answered: bool) -> None:
        """The wallet repeats an unanswered transaction, so this also sees the end of an outage."""
        self._unanswered_since_s = math.inf if is_answered else min(self._unanswered_since_s, time.monotonic())

    @property
    def is_ledger_stalled(self) -> bool:
        """Whether transactions fail, although the accounts may be readable."""
        return time.monotonic() - self._unanswered_since_s >= LEDGER_PATIENCE_S

    def report(self, *, is_ledger_away: bool, has_vouchers: bool = False) -> dict[str, str]:
        """Describe the present faults, by the name of their check in `doctor`."""
        disk = disk_fault(self.data_dir) if self.data_dir else ""
        faults = {
            "disk": disk,
            "clock": self.clocks.describe(),
            "users": self.requests.describe(),
            "engine": self.describe_engines(),
        }
        effect = "trades only by voucher" if has_vouchers else "buys nothing"
        if is_ledger_away:
            faults["ledger"] = f"the node cannot read the current accounts, so it {effect}; its log says why"
        elif self.is_ledger_stalled:
            faults["ledger"] = f"it confirms no transaction, so the node {effect}; run `live_bridge doctor` on the keeper"
        return {check: text for check, text in faults.items() if text}
