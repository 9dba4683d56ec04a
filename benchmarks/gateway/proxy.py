"""Our HTTP server and client as a proxy and nothing else: `python -m benchmarks.gateway.proxy PORT URL`."""

import asyncio
import sys

import uvloop

from live_bridge.http.client import HttpClient
from live_bridge.http.server import HttpServer, Response
from live_bridge.http.types import FRAMING, Headers, Request, header_of

LIMIT_BYTES = 2**24
DROPPED = FRAMING | {b"host", b"server"}


def passed(headers: Headers) -> Headers:
    """Drop what concerns one connection alone."""
    return [pair for pair in headers if pair[0] not in DROPPED]


async def forward(client: HttpClient, backend: str, request: Request, response: Response) -> None:
    """Pass a request on and its answer back, whole or as it comes."""
    if request.path == "/ready":
        response.send(200, [], b"")
        return
    with await client.request(request.method, backend + request.path, passed(request.headers), request.body) as reply:
        if header_of(reply.headers, b"content-length") is not None:
            response.send(reply.status, passed(reply.headers), await reply.body(LIMIT_BYTES))
            return
        response.start(reply.status, passed(reply.headers))
        async for piece in reply:
            await response.write(piece)
        response.end()


async def serve(port: int, backend: str) -> None:
    """Serve until killed."""
    client = HttpClient()

    async def handle(request: Request, response: Response) -> None:
        await forward(client, backend, request, response)

    server = HttpServer(handle)
    await server.listen("127.0.0.1", port)
    await asyncio.Event().wait()


if __name__ == "__main__":
    uvloop.run(serve(int(sys.argv[1]), sys.argv[2]))
