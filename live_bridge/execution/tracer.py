"""What the parts of a node tell a tracer. This one does nothing; observability/tracing.py has the one that writes spans."""

from collections.abc import Callable, Coroutine
from typing import Any

from live_bridge.execution.attempt import Attempt
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.outcome import RequestOutcome
from live_bridge.execution.record import RequestRecord
from live_bridge.execution.writers import ResponseWriter

type Run[Target] = Callable[[InFlightRequest, ResponseWriter, Target], Coroutine[Any, Any, Attempt]]


class Tracer:
    def begin(self, job: InFlightRequest) -> None:
        """A client's request is admitted."""

    def attempt[Target](
        self, run: Run[Target], job: InFlightRequest, sink: ResponseWriter, target: Target, *, at_peer: bool
    ) -> Coroutine[Any, Any, Attempt]:
        """Make one attempt by `run`, whose last argument is `target`."""
        return run(job, sink, target)

    def end(self, outcome: RequestOutcome, record: RequestRecord, report: Callable[[RequestRecord], dict[str, Any]]) -> None:
        """A client's request has ended, admitted or not. `report` gives its entry in /requests."""


NO_TRACER = Tracer()
