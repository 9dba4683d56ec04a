"""An invite-only network with two nodes behind separate NATs: joining, relayed streams, a dead relay, and a takeover."""

import argparse
import asyncio
import json
import shutil
import statistics
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

import uvloop
import yaml

from benchmarks.measure import report
from benchmarks.scale.hosts import REGIONS, Host, World, isolate
from live_bridge.errors import UserError
from live_bridge.http.client import HttpClient
from live_bridge.http.types import JSON, HttpError
from wwwserve.conf import load

COMMAND = "python -m benchmarks.scale.nat"
NEEDS = {"tcpdump": shutil.which("tcpdump")}
PROFILE, STREAMS, TOKENS = "h100_qwen3_8b", 64, 512
PROMPT = "a confidential prompt"
PATIENCE_S = 120.0
TO_LOOPBACK = 'table ip users { chain local { type nat hook prerouting priority -100; iifname "users" dnat to 127.0.0.1; }; }'
"""Nodes keep the default `listen`; this stands in for a user on their host."""


class Scene:
    """Each node has a fake engine whose model bears the node's name, so a request chooses its executor."""

    def __init__(self, world: World, folder: Path, client: HttpClient) -> None:
        self.folder, self.client = folder, client
        near, far = REGIONS[:2]
        self.hosts: dict[str, Host] = {"founder": world.add(near), "relay": world.add(near), "successor": world.add(far)}
        self.hosts |= {"buyer": world.add_behind_nat(near), "seller": world.add_behind_nat(far)}

    async def command(self, name: str, *words: str) -> str:
        words = ("env", "-C", str(self.folder / name), sys.executable, "-m", "live_bridge", *words)
        return (await asyncio.to_thread(self.hosts[name].run, *words)).strip()

    async def serve(self, name: str, *words: str) -> None:
        host, home = self.hosts[name], self.folder / name
        home.mkdir()
        (home / f"{name}.yaml").write_text(yaml.safe_dump(load("serving", PROFILE)[0]))
        host.run("sh", "-c", "echo 1 > /proc/sys/net/ipv4/conf/users/route_localnet")
        host.run("nft", TO_LOOPBACK)
        serve = ["env", "-C", str(home), sys.executable, "-m", "live_bridge", "serve", "--engine=fake", f"--profile={name}.yaml"]
        host.start([*serve, f"--name={name}", "--policy=constant:4-0-4", *words], self.folder / f"{name}.log")

        async def is_ready() -> bool:
            with suppress(HttpError), await self.client.request("GET", f"http://{host.user_address}:9000/ready") as reply:
                return reply.status == 200
            return False

        await self.until(is_ready)

    async def serve_in_public(self, name: str, *words: str) -> None:
        invite = [] if name == "founder" else ["--join", await self.command("founder", "invite")]
        await self.serve(name, f"--public={self.hosts[name].address}:9443", *invite, *words)

    async def ask(self, origin: str, executor: str, tokens: int = 4, patience_s: float = 3.0) -> bool:
        body = {"model": executor, "prompt": PROMPT, "max_tokens": tokens, "ignore_eos": True, "stream": True}
        url = f"http://{self.hosts[origin].user_address}:9000/v1/completions"
        with suppress(OSError):
            async with asyncio.timeout(patience_s):
                with await self.client.request("POST", url, JSON, json.dumps(body).encode()) as reply:
                    return b"[DONE]" in await reply.body(1 << 24)
        return False

    async def until(self, is_true: Callable[[], Awaitable[bool]]) -> None:
        until_s = time.monotonic() + PATIENCE_S
        while not await is_true():
            if time.monotonic() > until_s:
                logs = "\n".join(f"{log.name}:\n{log.read_text()[-2000:]}" for log in self.folder.glob("*.log"))
                raise UserError(f"no success within {PATIENCE_S:g} s\n{logs}")
            await asyncio.sleep(0.1)

    async def traded_s(self, since_s: float) -> float:
        """Wait until each node behind NAT has bought from the other."""
        await asyncio.gather(self.until(lambda: self.ask("buyer", "seller")), self.until(lambda: self.ask("seller", "buyer")))
        return time.monotonic() - since_s

    async def join(self) -> dict[str, float]:
        """The capture at the buyer, which includes its user's plain HTTP, shows that a prompt would be found."""
        await self.serve_in_public("founder", "members.relay_mbps=0")  # so that a relay can die without the ledger
        await self.serve_in_public("relay")
        dump = "tcpdump", "--immediate-mode", "-U", "-Z", "root", "-i", "any", "-w"
        files = {name: self.folder / f"{name}.pcap" for name in ("relay", "buyer")}
        captures = [self.hosts[name].start([*dump, str(file)], self.folder / "tcpdump.log") for name, file in files.items()]
        tokens = {name: await self.command("founder", "invite") for name in ("buyer", "seller")}
        start_s = time.monotonic()
        await asyncio.gather(*(self.serve(name, "--join", token) for name, token in tokens.items()))
        figures = {"first_trade_s": await self.traded_s(start_s)}
        for capture in captures:
            capture.terminate()
            capture.wait()
        figures |= {f"prompts_at_{name}": file.read_bytes().count(PROMPT.encode()) for name, file in files.items()}
        return figures | {"captured_bytes": files["relay"].stat().st_size}

    async def throughput(self) -> dict[str, float]:
        await self.serve_in_public("successor")
        await self.command("founder", "members", "successor", "successor")
        await self.until(lambda: self.ask("buyer", "successor"))
        rates = []
        for executor in ("successor", "seller", "seller", "successor"):  # neither always follows the payments of the other
            start_s = time.monotonic()
            answers = await asyncio.gather(*(self.ask("buyer", executor, TOKENS, PATIENCE_S) for _ in range(STREAMS)))
            rates.append(sum(answers) * TOKENS / (time.monotonic() - start_s))
        direct, relayed = statistics.mean(rates[::3]), statistics.mean(rates[1:3])
        return {"direct_tokens_s": direct, "relayed_tokens_s": relayed, "relayed_share": relayed / direct}

    async def dead_relay(self) -> dict[str, float]:
        self.hosts["relay"].power_off()
        return {"after_relay_s": await self.traded_s(time.monotonic())}

    async def takeover(self) -> dict[str, float]:
        answers: list[bool] = []
        done = asyncio.Event()

        async def user(origin: str, executor: str) -> None:
            while not done.is_set():
                answered = await self.ask(origin, executor, 32, 10.0)
                if origin == executor:
                    answers.append(answered)
                await asyncio.sleep(0.1)

        survivors = "buyer", "seller", "successor"
        users = asyncio.gather(*(user(origin, executor) for origin in survivors for executor in survivors))
        await asyncio.sleep(3.0)
        self.hosts["founder"].power_off()
        shutil.rmtree(self.folder / "founder")
        start_s = time.monotonic()
        print(await self.command("successor", "members", "takeover"), file=sys.stderr)
        figures = {"after_takeover_s": await self.traded_s(start_s)}
        done.set()
        await users
        print(await self.command("buyer", "ledger", "audit", "http://127.0.0.1:9000"), file=sys.stderr)  # or it raises
        return figures | {"own_requests": len(answers), "own_requests_failed": answers.count(False)}


async def measure(*, is_quick: bool) -> dict[str, float]:
    with tempfile.TemporaryDirectory() as name, World(Path(name)) as world:
        async with HttpClient() as client:
            scene = Scene(world, Path(name), client)
            figures = await scene.join()
            for experiment in () if is_quick else (scene.throughput, scene.dead_relay, scene.takeover):
                figures |= await experiment()
        return figures | {"errors_logged": sum(log.read_text().count('"level":"error"') for log in Path(name).glob("*.log"))}


def main() -> None:
    parser = argparse.ArgumentParser(COMMAND, description=__doc__, epilog="It needs root on Linux, and over a minute per run.")
    parser.add_argument("--quick", action="store_true", help="only join and trade")
    parser.add_argument("--runs", type=int, default=1, choices=range(1, 21), metavar="1..20")
    parser.add_argument("--json", type=Path, metavar="PATH", help="keep all runs here")
    args = parser.parse_args()
    try:
        isolate(NEEDS)
        runs = [uvloop.run(measure(is_quick=args.quick)) for _ in range(args.runs)]
    except UserError as error:
        parser.exit(1, f"{COMMAND}: {error}\n")
    for key in runs[0]:
        values = [run[key] for run in runs]
        print(f"{key:<20} {statistics.median(values):<10.5g} [{min(values):.5g}, {max(values):.5g}]")
    if args.json:
        report("scale.nat", {"runs": runs}, args.json)


if __name__ == "__main__":
    main()
