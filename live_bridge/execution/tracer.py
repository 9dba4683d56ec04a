"""What the parts of a node tell a tracer. This one does nothing; observability/tracing.py has the one that writes spans."""

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from typing import Any

from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.outcome import RequestOutcome
from live_bridge.execution.record import RequestRecord
from live_bridge.execution.writers import ResponseWriter


class Tracer:
    def begin(self, job: InFlightRequest) -> None:
        """A client's request is admitted."""

    def execution(self, job: InFlightRequest, sink: ResponseWriter, *, at_peer: bool) -> AbstractContextManager[ResponseWriter]:
        """Surround one attempt, which writes to the receiver that it gets here."""
        return nullcontext(sink)

    def end(self, outcome: RequestOutcome, record: RequestRecord, report: Callable[[RequestRecord], dict[str, Any]]) -> None:
        """A client's request has ended, admitted or not. `report` gives its entry in /requests."""


NO_TRACER = Tracer()
