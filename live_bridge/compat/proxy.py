"""Keeps the import path of earlier releases."""

from live_bridge.api.client_writer import *  # noqa: F403
from live_bridge.engine.answers import read_answer
from live_bridge.engine.client import *  # noqa: F403
from live_bridge.execution.attempt import *  # noqa: F403
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import ALL_USAGE
from live_bridge.execution.usage import *  # noqa: F403
from live_bridge.execution.writers import *  # noqa: F403
from live_bridge.execution.writers import Now, ResponseWriter, deliver_refusal
from live_bridge.http.client import ClientResponse


async def forward(reply: ClientResponse, job: InFlightRequest, sink: ResponseWriter, now: Now, usage: int = ALL_USAGE) -> str:
    """Forward an engine's response to `sink`; return the outcome."""
    attempt = job.begin_attempt(job.engine)
    await read_answer(reply, job, sink, now, usage, None)
    return await deliver_refusal(attempt, sink)
