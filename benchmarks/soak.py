"""Three nodes trade and settle while the keeper and the payer are killed: `python -m benchmarks.soak [--requests N]`.

Each node serves local users. The payer also buys from the other two, on a line that lasts for a fifth of the run. Each
settlement is confirmed twice, and each `kill -9` comes within 0.1 s of the start of one. Exits with status 1 unless the audit
passes, the journal has each settlement once, and memory levels off. Needs Linux.

Memory can level off only in a long run: sellers remember each escrow for 5 minutes, the keeper's archive begins after about
34,000 purchases, SQLite's caches fill slowly, and a node's first rotation of its event log takes a few MB.
"""

import argparse
import asyncio
import json
import os
import random
import signal
import sys
import time
from collections import Counter
from functools import partial
from pathlib import Path
from typing import Any

import uvloop

from benchmarks.gateway import stub_engine
from benchmarks.measure import report, resident_bytes
from live_bridge.errors import UserError
from live_bridge.http.client import HttpClient
from live_bridge.http.server import HttpServer
from live_bridge.http.types import JSON, HttpError
from live_bridge.ledger.audit import Totals, audit_url
from live_bridge.ledger.client import read_signed_by
from live_bridge.ledger.credit import settlements_of
from live_bridge.node import control
from live_bridge.tools.cluster.local_cluster import (
    LocalCluster,
    NodeProcess,
    node,
    reserve_ports,
    scratch_folder,
    state_of,
    wealth_of,
)
from wwwserve.market.market_config import MICRO

PAYEES = "keeper", "seller"
CLIENTS, ROUNDS = 48, 100
KILLS = {5: "keeper", 10: "payer", 15: "keeper", 20: "payer", 25: "keeper", 30: "payer"}
"""By round. They come early, so that a leak has time to show."""
MAX_GROWTH = 0.01
"""Of a node's peak memory in the last quarter of the run."""
OUTPUT_PRICE = 1000
PATIENCE_S = 300.0


def final_growth(memory_mb: list[float]) -> float:
    """Return the share by which the peak has risen in the last quarter."""
    return max(memory_mb) / max(memory_mb[: 3 * len(memory_mb) // 4]) - 1


class Soak:
    def __init__(self, client: HttpClient, cluster: LocalCluster, folder: Path, requests: int, bought_share: float) -> None:
        self._client = client
        self._cluster = cluster
        self._folder = folder
        self._requests = requests
        self._bought_share = bought_share
        self._random = random.Random(0)  # noqa: S311
        self._bought = 0
        self._nodes: dict[str, NodeProcess] = {}
        self._ids: dict[str, str] = {}
        self._statuses: Counter[int] = Counter()  # 0 = no answer
        self._confirmed: list[tuple[str, str, int]] = []  # payee, reference, micro-credits
        self._retries = 0
        self._memory_mb: dict[str, list[float]] = {}

    async def start(self, engine_url: str, dsn: str | None) -> None:
        for name in (*PAYEES, "payer"):
            port, public = reserve_ports(2)
            settings: dict[str, Any] = {
                "engine": {"url": engine_url, "aliases": [name]},
                "policy": "constant:4-0-4-2",
                "members": {"address": f"127.0.0.1:{public}"},
                "trade": {"price": [{"prompt": 0, "output": OUTPUT_PRICE}]},
            }
            if name != "keeper":
                settings["join"] = [await self._command("keeper", "invite", PATIENCE_S)]
            elif dsn:
                settings["ledger"] = {"storage": "postgres", "dsn": dsn}
            self._nodes[name] = node(name, self._folder / name, port, settings)
            await self._cluster.start([self._nodes[name]])
            self._ids[name] = (await state_of(self._client, self._nodes[name].url)).id
        await self._cluster.until_acquainted([one.url for one in self._nodes.values()])
        bills_micro = round(self._requests * self._bought_share) * stub_engine.USAGE["completion_tokens"] * OUTPUT_PRICE
        await self._command("keeper", "line", "payer", bills_micro // 5 + 300 * MICRO)  # the latter for its stake

    async def _command(self, name: str, *args: object) -> str:
        """Repeat a command until it succeeds, as its error tells an operator to."""
        until_s = time.monotonic() + PATIENCE_S
        while True:
            try:
                return await control.command(self._folder / name / "data", *args)
            except UserError:
                if time.monotonic() > until_s:
                    raise
                self._retries += 1
                await asyncio.sleep(0.5)

    async def _send_requests(self, mean_pause_s: float) -> None:
        while self._statuses[200] < self._requests:
            await asyncio.sleep(self._random.uniform(0.0, 2.0 * mean_pause_s))
            is_bought = self._random.random() < self._bought_share
            model = self._random.choice(PAYEES if is_bought else tuple(self._nodes))  # named after the node that serves it
            url = f"{self._nodes['payer' if is_bought else model].url}/v1/chat/completions"
            body = json.dumps({"model": model, "messages": [{"role": "user", "content": "Hello"}], "max_tokens": 40}).encode()
            try:
                with await self._client.request("POST", url, JSON, body, first_byte_timeout_s=PATIENCE_S) as reply:
                    await reply.body(1 << 20)
                status = reply.status
            except HttpError:
                status = 0
            self._statuses[status] += 1
            if status != 200:
                await asyncio.sleep(1.0)
            elif is_bought:
                self._bought += 1

    async def _confirm_twice(self, payee: str, reference: str, amount_micro: int) -> None:
        await self._command(payee, "confirm", "payer", amount_micro, reference)
        self._confirmed.append((payee, reference, amount_micro))
        answer = await self._command(payee, "confirm", "payer", amount_micro, reference)
        assert answer.startswith("already"), f"{reference} was lost or doubled: {answer}"

    async def _kill(self, name: str) -> None:
        await asyncio.sleep(self._random.uniform(0.0, 0.1))
        os.kill(self._cluster.pids()[name], signal.SIGKILL)
        await self._cluster.gone(name)
        await self._cluster.start([self._nodes[name]])

    async def _settle_in_rounds(self, initial: dict[str, float]) -> None:
        for number in range(1, ROUNDS + 1):
            async with asyncio.timeout(PATIENCE_S):
                while self._statuses[200] < self._requests * number // ROUNDS:
                    await asyncio.sleep(0.05)
            balances = await wealth_of(self._client, self._nodes["keeper"].url)
            async with asyncio.TaskGroup() as group:
                for payee in PAYEES:
                    owed_micro = round((balances[self._ids[payee]] - initial[self._ids[payee]]) * MICRO)
                    if owed_micro > 0:
                        group.create_task(self._confirm_twice(payee, f"round {number}", owed_micro))
                if number in KILLS:
                    group.create_task(self._kill(KILLS[number]))
            for name, pid in self._cluster.pids().items():
                # without mapped files, which the kernel may evict at any time
                self._memory_mb.setdefault(name, []).append(resident_bytes("RssAnon", pid) / 1e6)
            if number % 5 == 0:
                memory = ", ".join(f"{name} {samples[-1]:.1f} MB" for name, samples in self._memory_mb.items())
                print(
                    f"{self._statuses[200]} requests, {self._bought} bought, {len(self._confirmed)} settlements; {memory}",
                    flush=True,
                )

    async def run(self, minutes: float) -> dict[str, Any]:
        """Return the counts, and the result of each check; a failed audit raises."""
        url = self._nodes["keeper"].url
        initial = await wealth_of(self._client, url)
        mean_pause_s = 60.0 * minutes * CLIENTS / self._requests
        await asyncio.gather(self._settle_in_rounds(initial), *(self._send_requests(mean_pause_s) for _ in range(CLIENTS)))
        print(f"statuses (0 = no answer): {dict(self._statuses)}; {len(KILLS)} kills, {self._retries} retried commands", flush=True)
        recorded = [
            (payee, terms.reference, terms.amount_micro)
            for payee in PAYEES
            async for _, terms in settlements_of(self._ids[payee], partial(read_signed_by, self._client, url))
        ]
        totals = Totals()
        audit = await audit_url(self._client, url, totals)
        print(f"the audit passes: {audit.entries} entries, {audit.open_holds} open holds")
        for kind, label in (("settle", "paid requests"), ("confirm", "settlements")):
            print(f"{totals.counts[kind]} {label}: {totals.micro[kind] / MICRO:.6f} credits")
        checks = {
            "each settlement is recorded once": sorted(recorded) == sorted(self._confirmed),
            "no node has logged an error": not any('"level":"error"' in one.log.read_text() for one in self._nodes.values()),
            "memory levels off": max(map(final_growth, self._memory_mb.values())) <= MAX_GROWTH,
        }
        return {
            "checks": checks,
            "requests": self._statuses[200],
            "bought": self._bought,
            "kills": len(KILLS),
            "confirmed": len(self._confirmed),
            "recorded": len(recorded),
            "memory_mb": {name: [round(one, 1) for one in samples] for name, samples in self._memory_mb.items()},
        }


async def soak(folder: Path, requests: int, bought_share: float, minutes: float, dsn: str | None) -> dict[str, Any]:
    engine = HttpServer(stub_engine.answer)
    port = await engine.listen("127.0.0.1", 0)
    try:
        async with HttpClient() as client, LocalCluster(client, ready_s=PATIENCE_S, stop_s=10.0) as cluster:
            network = Soak(client, cluster, folder, requests, bought_share)
            await network.start(f"http://127.0.0.1:{port}", dsn)
            return await network.run(minutes)
    finally:
        engine.close()


def main() -> int:
    parser = argparse.ArgumentParser("python -m benchmarks.soak", description=__doc__)
    parser.add_argument("--requests", type=int, default=500_000, metavar="N", help="answered requests (default: %(default)s)")
    parser.add_argument("--bought", type=float, default=0.3, metavar="SHARE", help="share of them (default: %(default)s)")
    parser.add_argument("--minutes", type=float, default=60.0, metavar="N", help="least duration (default: %(default)g)")
    parser.add_argument("--dsn", help="an empty PostgreSQL database for the ledger (default: SQLite)")
    parser.add_argument("--json", type=Path, metavar="PATH", help="keep the last line here too")
    args = parser.parse_args()
    with scratch_folder() as folder:
        result = uvloop.run(soak(folder, args.requests, args.bought, args.minutes, args.dsn))
    for name, has_passed in result["checks"].items():
        print(f"{name}: {'yes' if has_passed else 'NO'}")
    report("soak", result, args.json)
    return 0 if all(result["checks"].values()) else 1


if __name__ == "__main__":
    sys.exit(main())
