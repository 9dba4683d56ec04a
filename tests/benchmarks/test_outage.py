"""The outage benchmark counts only answers that are complete and within the SLO."""

import asyncio

import pytest

from benchmarks.outage.availability import SLO_S, count
from benchmarks.outage.network import Answer, Network
from live_bridge.http.client import HttpClient
from tests.live_bridge.real_nodes import Engine, broken_off, status, stream


@pytest.mark.parametrize(
    ("script", "succeeded"),
    [(stream(), 1), (broken_off(2), 0), (status(503), 0), (status(200, b'data: {"error": {}}\n\ndata: [DONE]\n\n'), 0)],
)
def test_only_a_complete_stream_succeeds(tmp_path, script, succeeded):
    async def ask():
        async with HttpClient() as client, Engine(script) as buyer:
            return await Network(client, None, tmp_path, "stub", {"buyer": buyer}).ask()

    assert count([asyncio.run(ask())])["succeeded"] == succeeded


def test_a_late_answer_does_not_succeed():
    assert count([Answer(latency_s=SLO_S), Answer(latency_s=SLO_S + 1)])["succeeded"] == 1
