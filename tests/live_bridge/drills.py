"""Fault drills on an invite-only network of three real nodes. `python -m tests.live_bridge.drills` prints the results.

The buyer's users ask for a model that only the seller has. Promtool evaluates the shipped alerts on the nodes' real scrapes, each
of which stands for one minute.
"""

import asyncio
import io
import os
import re
import resource
import shutil
import signal
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, redirect_stdout
from functools import partial
from pathlib import Path
from typing import NamedTuple

import yaml

from live_bridge import cli
from live_bridge.event_loop import run_loop
from live_bridge.http.client import HttpClient
from live_bridge.http.types import HttpError
from live_bridge.node.control import command
from live_bridge.tools.cluster.local_cluster import node, reserve_ports
from tests.live_bridge.forked_nodes import ForkedCluster
from tests.live_bridge.real_nodes import PATIENCE_S, Engine, RunningNodes, market_file

ROOT = Path(__file__).parents[2]
ALERTS = ROOT / "deploy" / "alerts.yaml"
PROMTOOL = shutil.which("promtool") or shutil.which(ROOT / ".venv-prometheus" / "bin" / "promtool")
NAMES = "keeper", "buyer", "seller"
KEEPER, BUYER, SELLER = range(3)
REQUESTS = 10
SCRAPES = 35
"""After the fault: more than the longest `for` of an alert."""


class Network(NamedTuple):
    nodes: RunningNodes
    engines: list[Engine]

    async def buy(self) -> str:
        status, answer, _ = await self.nodes.ask(BUYER, model="model-of-seller")
        return "200" if status == 200 else f"{status} {answer['error']['code']}"

    async def trades(self) -> bool:
        return await self.buy() == "200"

    async def diagnose(self, at: int) -> list[str]:
        """Return the checks of `doctor` that fail on a node."""
        with redirect_stdout(io.StringIO()) as output:
            status = await asyncio.to_thread(cli.main, ["doctor", "--config", self.nodes.members[at].words[-1]])
        lines = [" ".join(line.split()) for line in output.getvalue().splitlines() if line.split()[1] == "wrong"]
        assert status == (1 if lines else 0)
        return lines

    async def scrape(self) -> dict[str, str]:
        """Return the values of the metrics that the alerts use, with `instance` and `up` as Prometheus adds them."""
        samples, used = {}, set(re.findall(r"wwwserve_\w+", ALERTS.read_text()))
        for at, instance in enumerate(NAMES):
            try:
                page = await self.nodes.get("/metrics", at)
            except HttpError:
                page = ""
            samples[f'up{{instance="{instance}"}}'] = "1" if page else "0"
            for name, labels, value in re.findall(r"^(\w+)(?:\{(.*)\})? \+?(\S+)$", page, re.MULTILINE):
                if name in used:
                    samples[f'{name}{{instance="{instance}",{labels}}}'] = value
        return samples


@asynccontextmanager
async def network_in(folder: Path) -> AsyncIterator[Network]:
    async with AsyncExitStack() as stack:
        client = await stack.enter_async_context(HttpClient())
        cluster = await stack.enter_async_context(ForkedCluster(client, ready_s=PATIENCE_S, stop_s=10.0))
        terms = market_file(folder, defaults=["open"], gossip_s=0.3, suspect_rounds=20, offer_timeout_s=15, stake_rate=0)
        members, engines, data_dirs = [], [], [folder / name / "data" for name in NAMES]
        for at, name in enumerate(NAMES):
            engines.append(await stack.enter_async_context(Engine(model=f"model-of-{name}")))
            port, public = reserve_ports(2)
            values = {"engine": {"url": engines[at].url, "metrics_max_age_s": 30}, "policy": "constant:4-0-4", "tick_s": 0.2}
            if at == KEEPER:
                values |= {"market": str(terms), "members": {"address": f"127.0.0.1:{public}"}}
            else:
                values |= {"join": [await command(data_dirs[KEEPER], "invite", 600.0)]}
            if at == SELLER:
                values |= {"members": {"address": f"127.0.0.1:{public}"}}
            member = node(name, folder / name, port, values)
            if at == BUYER:
                member = member._replace(words=(sys.executable, "-m", "tests.live_bridge.skewed_node", *member.words[3:]))
            members.append(member)
            await cluster.start([member])
        network = Network(RunningNodes(members, data_dirs, cluster, client), engines)
        await network.nodes.until(network.trades)
        yield network


def fired_alerts(scrapes: list[dict[str, str]], folder: Path) -> set[str]:
    """Return `ALERT at NODE` for all that fire at any time. Promtool is told to expect none, and lists those that it finds."""
    series = [{"series": name, "values": " ".join(one.get(name, "stale") for one in scrapes)} for name in set().union(*scrapes)]
    query = {"expr": 'count by (alertname, instance) (max_over_time(ALERTS{alertstate="firing"}[1d]))'}
    test = {"interval": "1m", "input_series": series, "promql_expr_test": [query | {"eval_time": f"{len(scrapes) - 1}m"}]}
    path = folder / "scrapes.yaml"
    path.write_text(yaml.safe_dump({"rule_files": [str(ALERTS)], "tests": [test]}))
    done = subprocess.run([str(PROMTOOL), "test", "rules", path], capture_output=True, text=True, check=False)
    fired = re.findall(r'alertname="WWWServe(\w+)", instance="(\w+)"', done.stdout + done.stderr)
    assert bool(fired) == bool(done.returncode), done
    return {f"{alert} at {instance}" for alert, instance in fired}


@asynccontextmanager
async def no_fault(network: Network) -> AsyncIterator[None]:
    yield


@asynccontextmanager
async def dead_node(at: int, network: Network) -> AsyncIterator[None]:
    await network.nodes.tell(at, signal.SIGKILL)
    yield
    await network.nodes.revive(at)


@asynccontextmanager
async def dead_engine(network: Network) -> AsyncIterator[None]:
    async def is_noticed() -> bool:
        return await network.nodes.metric("wwwserve_engine_up", SELLER) == 0

    network.engines[SELLER].end()
    await network.nodes.until(is_noticed)
    yield
    await network.engines[SELLER].begin()


@asynccontextmanager
async def full_disk(at: int, network: Network) -> AsyncIterator[None]:
    """Limit the size of the node's files to 0, which needs no privileges."""
    pid = network.nodes.cluster.pids()[NAMES[at]]
    limits = resource.prlimit(pid, resource.RLIMIT_FSIZE)
    resource.prlimit(pid, resource.RLIMIT_FSIZE, (0, limits[1]))
    yield
    resource.prlimit(pid, resource.RLIMIT_FSIZE, limits)


@asynccontextmanager
async def ledger_outage(
    fault: Callable[[int, Network], AbstractAsyncContextManager[None]], network: Network
) -> AsyncIterator[None]:
    """Cause a fault at the keeper. No purchase asks the ledger, so members may only notice it when they clear."""

    async def is_noticed() -> bool:
        return all([(await network.nodes.get("/status", at))["ledger"]["is_away"] for at in (BUYER, SELLER)])

    async with fault(KEEPER, network):
        assert await network.trades()
        await network.nodes.until(is_noticed)
        yield


@asynccontextmanager
async def wrong_clock(network: Network) -> AsyncIterator[None]:
    pid = network.nodes.cluster.pids()["buyer"]
    os.kill(pid, signal.SIGUSR1)
    yield
    os.kill(pid, signal.SIGUSR1)


@asynccontextmanager
async def empty_credit(network: Network) -> AsyncIterator[None]:
    nodes = network.nodes

    async def pay(payer: int, payee: int, amount: float) -> None:
        args = ["ledger", "pay", (await nodes.get("/status", payee))["id"], f"{amount:.6f}", "--url", nodes.urls[payer]]
        with redirect_stdout(io.StringIO()):
            await asyncio.to_thread(cli.main, [*args, "--data-dir", str(nodes.data_dirs[payer])])

    async def is_spent() -> bool:
        balances = (await nodes.get("/status", BUYER))["balances"]
        if balances["credit"]:
            await pay(BUYER, KEEPER, balances["credit"])
            await asyncio.sleep(0.5)  # spares the ledger a second attempt before the node has read its balance
        return not (balances["credit"] or balances["escrow"] or balances["unbonding"])

    await nodes.until(is_spent)
    yield
    await pay(KEEPER, BUYER, 40_000)


@asynccontextmanager
async def taken_port(network: Network) -> AsyncIterator[None]:
    """Restart the seller while another program has its public port. The keeper relays for it."""
    nodes = network.nodes
    settings = yaml.safe_load(Path(nodes.members[SELLER].words[-1]).read_text())
    await nodes.tell(SELLER, signal.SIGTERM)
    async with await asyncio.start_server(lambda _, writer: writer.close(), *settings["members"]["address"].split(":")):
        await nodes.revive(SELLER)
        await nodes.until(network.trades)
        yield


class Drill(NamedTuple):
    fault: Callable[[Network], AbstractAsyncContextManager[None]]
    alert: str  # that must fire
    diagnoses: dict[int, str]  # by node: the pattern of a line of `doctor`
    stops_trade: bool = True


DRILLS = {
    "none": Drill(no_fault, "", {}),
    "dead keeper": Drill(
        partial(ledger_outage, dead_node),
        "VouchersUncleared at seller",
        {BUYER: "ledger .*keeper does not answer"},
        stops_trade=False,
    ),
    "dead seller": Drill(partial(dead_node, SELLER), "NodeDown at seller", {BUYER: "users .*(seller does not answer|was seller)"}),
    "dead engine": Drill(dead_engine, "EngineDown at seller", {BUYER: "users .*seller has no engine", SELLER: "engine .*start"}),
    "keeper's disk full": Drill(
        partial(ledger_outage, full_disk),
        "DiskUnwritable at keeper",
        {BUYER: "ledger .*keeper's disk", KEEPER: "disk .*make room"},
        stops_trade=False,
    ),
    "seller's disk full": Drill(
        partial(full_disk, SELLER), "DiskUnwritable at seller", {BUYER: "users .*seller", SELLER: "disk .*make room"}
    ),
    "taken port": Drill(taken_port, "NetworkProblem at seller", {SELLER: "peers .*free it"}, stops_trade=False),
    "wrong clock": Drill(wrong_clock, "ClockSkew at buyer", {BUYER: r"clock .*differs by \+3\d\d s"}),
    "empty credit": Drill(empty_credit, "CreditNearlyExhausted at buyer", {BUYER: "credit .*exhausted"}),
}


class Result(NamedTuple):
    answers: Counter[str]
    missed: float  # by the buyer's metrics
    alerts: set[str]
    diagnoses: list[str]


async def run_drill(drill: Drill, folder: Path) -> Result:
    """Cause a fault and observe it. Then repair it, and wait until trade resumes and `doctor` passes everywhere."""
    async with network_in(folder) as network:

        async def has_recovered() -> bool:
            return await network.trades() and not any([await network.diagnose(at) for at in range(len(NAMES))])

        scrapes = [await network.scrape()]
        async with drill.fault(network):
            before = await network.scrape()  # requests can fail while a node restarts
            answers = Counter(await asyncio.gather(*(network.buy() for _ in range(REQUESTS))))
            diagnoses = []
            for at, pattern in (drill.diagnoses or dict.fromkeys(range(len(NAMES)), "")).items():
                diagnoses += [f"{NAMES[at]}: {line}" for line in await network.diagnose(at) if re.match(pattern, line)]
            scrapes += [await network.scrape() for _ in range(SCRAPES)]
        await network.nodes.until(has_recovered)
    missed = sum(float(value) - float(before[name]) for name, value in scrapes[-1].items() if 'result="missed"' in name)
    return Result(answers, missed, fired_alerts(scrapes, folder), diagnoses)


async def print_table(names: list[str]) -> None:
    print("| fault | what users saw | alerts | `doctor` |\n|---|---|---|---|")
    for name in names:
        with tempfile.TemporaryDirectory() as folder:
            result = await run_drill(DRILLS[name], Path(folder))
        answers = ", ".join(f"{count} x {answer}" for answer, count in result.answers.items())
        diagnoses = "<br>".join(result.diagnoses).replace(f"{folder}/", "")
        print(f"| {name} | {answers} | {', '.join(sorted(result.alerts)) or '-'} | {diagnoses or '-'} |", flush=True)


if __name__ == "__main__":
    if not PROMTOOL:
        sys.exit("the drills need promtool: run `make prometheus`")
    run_loop(print_table(sys.argv[1:] or [*DRILLS]))
