"""HTTP over connections in memory."""

import asyncio
import signal

import pytest

from benchmarks.virtual_pipes import PipeLoop
from live_bridge.http.client import HttpClient
from live_bridge.http.server import HttpServer
from live_bridge.http.types import HttpError


def run(handle, main):
    async def serve():
        server = HttpServer(handle)
        url = f"http://127.0.0.1:{await server.listen('127.0.0.1', 0)}/"
        async with HttpClient() as client:
            await main(client, url, server)
        await server.drain(1.0)

    with asyncio.Runner(loop_factory=PipeLoop) as runner:
        runner.run(serve())


def test_large_bodies_cross_one_connection_in_both_directions():
    async def echo(request, response):
        response.send(200, [], request.body)

    async def main(client, url, server):
        for body in (b"a" * 500_000, b"b"):
            with await client.request("POST", url, [], body) as reply:
                assert await reply.body(1 << 20) == body
        assert server.connections == 1
        await server.drain(1.0)
        with pytest.raises(HttpError):
            await client.request("GET", url)

    run(echo, main)


def test_signals_reach_their_handlers():
    async def main():
        received = asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, received.set)
        signal.raise_signal(signal.SIGUSR1)
        await asyncio.wait_for(received.wait(), 1.0)

    with asyncio.Runner(loop_factory=PipeLoop) as runner:
        runner.run(main())


def test_a_client_that_leaves_a_stream_cancels_its_handler():
    left = asyncio.Event()

    async def stream(request, response):
        response.start(200, [])
        await response.write(b"first")
        try:
            await asyncio.sleep(1000)
        finally:
            left.set()

    async def main(client, url, server):
        with await client.request("GET", url) as reply:
            assert await anext(reply) == b"first"
        await asyncio.wait_for(left.wait(), 1.0)

    run(stream, main)
