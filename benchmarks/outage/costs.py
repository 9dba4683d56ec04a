"""Measures what a purchase costs while the keeper is up: round trips, ledger entries, CPU time, and memory in an audit."""

import asyncio
import statistics
import sys
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from benchmarks.gateway import stub_engine
from benchmarks.measure import child, cpu_s
from benchmarks.outage.journal import write_journal
from benchmarks.outage.network import Network, running_network
from live_bridge.http.server import HttpServer
from live_bridge.ledger.sqlite import SqliteStore
from live_bridge.tools.cluster.local_cluster import ClusterError, reserve_ports

RATE = 10
"""Purchases a second."""
ROUNDS = 5
"""Each has a period of whole answers and one of streams."""
ROUND_TRIP_S = 0.4
AUDIT = """
import sys, tracemalloc, live_bridge.cli, live_bridge.ledger.cli
tracemalloc.start()
assert live_bridge.cli.main(["ledger", "audit", sys.argv[1]]) == 0
print(tracemalloc.get_traced_memory()[1], open("/proc/self/status").read().partition("VmHWM:")[2].split()[0])
"""


@dataclass
class DelayProxy:
    """Forwards connections to a local port, `delay_s` late in each direction."""

    port: int
    delay_s: float = 0.0

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError):
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", self.port)
            await asyncio.gather(self._forward(reader, far_writer), self._forward(far_reader, writer))

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            while data := await reader.read(1 << 16):
                asyncio.get_running_loop().call_later(self.delay_s, writer.write, data)
            await asyncio.sleep(self.delay_s)


async def first_token_s(network: Network) -> float:
    answers = await network.load(2, asyncio.sleep(10.0), max_tokens=stub_engine.CHUNKS)
    return statistics.median(answer.first_byte_s for answer in answers if answer.is_bought)


async def journal_length(network: Network) -> int:
    await asyncio.sleep(5.0)  # an idle pair clears
    return int((await network.get("keeper", "/ledger/v1/head"))["head"]["place"])


async def buy(network: Network, seconds: float, *, stream: bool) -> dict[str, Any]:
    pids = network.cluster.pids().values()
    before_s = sum(map(cpu_s, pids))
    answers = await network.load(RATE, asyncio.sleep(seconds), max_tokens=stub_engine.CHUNKS, stream=stream)
    bought = sum(answer.is_bought for answer in answers)
    if not bought:
        raise ClusterError(f"{network.folder}: nothing was bought: {answers[-1].error}")
    return {"stream": stream, "sent": len(answers), "bought": bought, "cpu_s": sum(map(cpu_s, pids)) - before_s}


async def purchase_costs(folder: Path, source: Path, seconds: float, together: asyncio.Barrier) -> dict[str, Any]:
    """Buy from a stub engine. Networks that share `together` begin at once, so that they see the same load on the host."""
    engine_port, public, private = reserve_ports(3)
    members: dict[str, Any] = {
        name: {"engine": {"url": f"http://127.0.0.1:{engine_port}", "aliases": [name], "profile": "a100_qwen3_8b"}}
        for name in ("keeper", "seller", "buyer")
    }
    members["keeper"] |= {"market": "open", "members": {"address": f"127.0.0.1:{public}", "listen": f"127.0.0.1:{private}"}}
    members["buyer"]["members"] = {}  # without an address, so that the keeper cannot bypass the proxy
    proxy = DelayProxy(private)
    with closing(HttpServer(stub_engine.answer)) as engine, closing(await asyncio.start_server(proxy.serve, "127.0.0.1", public)):
        await engine.listen("127.0.0.1", engine_port)
        async with running_network(folder, "seller", members, source) as network:
            before = await journal_length(network)
            await together.wait()
            periods = [await buy(network, seconds / (2 * ROUNDS), stream=stream) for stream in (False, True) * ROUNDS]
            entries = await journal_length(network) - before
            near_s = await first_token_s(network)
            proxy.delay_s = ROUND_TRIP_S / 2
            return {"periods": periods, "entries": entries, "round_trips": (await first_token_s(network) - near_s) / ROUND_TRIP_S}


def audit_memory_mb(folder: Path, sources: dict[str, Path], purchases: int) -> dict[str, dict[str, float]]:
    """Return the peak memory of each version's `ledger audit`, for one journal of purchases by escrow."""
    file = folder / f"ledger-{purchases}.sqlite"
    asyncio.run(write_journal(SqliteStore(file), purchases))
    peaks = {}
    for version, source in sources.items():
        *_, heap_bytes, resident_kib = child(["env", "-C", str(source), sys.executable, "-c", AUDIT, str(file)]).out.split()
        peaks[version] = {"heap": int(heap_bytes) / 1e6, "resident": 1024 * int(resident_kib) / 1e6}
    return peaks
