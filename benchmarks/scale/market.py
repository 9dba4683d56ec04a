"""The nodes of an episode on hosts of their regions, and a ledger with PostgreSQL on a host of its own."""

import asyncio
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import cycle
from pathlib import Path
from typing import Any

import yaml

from benchmarks.scale.hosts import POSTGRES, REGIONS, WAN, Host, World
from live_bridge.errors import UserError
from live_bridge.http.client import HttpClient
from live_bridge.http.types import HttpError
from live_bridge.ledger.chain import ChainError
from live_bridge.ledger.client import PREFIX, read_json
from live_bridge.tools.cluster.cluster_config import ClusterConfig, write_node_configs
from live_bridge.tools.cluster.local_cluster import NodeProcess, tail
from live_bridge.tools.traffic.scenario import Episode
from wwwserve.conf import read_yaml

POLICY = "ppo_general"
NETWORK = "scale"
CLOCK_LEADS_S = (0, 12, 0, -12)
"""Of the hosts in turn. Signatures last 30 s."""
FIRST_PORT, LEDGER_PORT = 9000, 9100
PATIENCE_S, LOOK_S = 300.0, 0.1
AS_POSTGRES = ("runuser", "-u", "postgres", "--")


@dataclass
class Node:
    host: Host
    port: int
    config: NodeProcess
    id: str = ""
    process: subprocess.Popen[bytes] = field(init=False)

    @property
    def url(self) -> str:
        """For users."""
        return f"http://{self.host.user_address}:{self.port}"

    @property
    def address(self) -> str:
        """For peers."""
        return f"http://{self.host.address}:{self.port}"

    @property
    def data_dir(self) -> Path:
        return self.config.log.parent / "data"


class Market:
    def __init__(self, world: World, hosts: int, episode: Episode, time_scale: float, folder: Path, client: HttpClient) -> None:
        """Add the hosts, and write the settings of the nodes into `folder`; nothing runs yet."""
        self.episode, self.time_scale, self.client, self._folder = episode, time_scale, client, folder
        self.ledger_host = world.add(REGIONS[0])
        self.ledger_url = f"http://{self.ledger_host.user_address}:{LEDGER_PORT}"
        self.hosts = [world.add(region, lead_s) for _, region, lead_s in zip(range(hosts), cycle(REGIONS), cycle(CLOCK_LEADS_S))]
        for host in self.hosts:
            host.count_bytes(self.ledger_host.address, WAN)
        settings = {
            "network": NETWORK,
            "ledger.url": f"http://{self.ledger_host.address}:{LEDGER_PORT}",
            "peers.allowed_networks": [WAN],
            "limits.max_waiting": None,  # as in the simulator
        }
        configs = write_node_configs(ClusterConfig("fake", time_scale, None, (), None, settings, ()), episode, POLICY, folder)
        in_turn = {region: cycle([host for host in self.hosts if host.region == region] or self.hosts) for region in REGIONS}
        self.nodes = [Node(next(in_turn[spec.region]), FIRST_PORT + k, configs[k]) for k, spec in enumerate(episode.places)]

    async def start_ledger(self) -> None:
        """Start PostgreSQL, which recovers if it was killed, and then the ledger."""
        assert POSTGRES is not None
        host, database = self.ledger_host, self._folder / "postgres"
        if not database.exists():
            database.mkdir()
            shutil.chown(database, "postgres")
            host.run(*AS_POSTGRES, str(POSTGRES), "-D", str(database), "-A", "trust", "--no-sync", "-E", "UTF8")
        control = str(POSTGRES.with_name("pg_ctl")), "-D", str(database), "-l", str(database / "output.log")
        await asyncio.to_thread(host.run, *AS_POSTGRES, *control, "-o", f"-k {database}", "start")
        words = [sys.executable, "-m", "live_bridge", "ledger", "serve", f"--listen=0.0.0.0:{LEDGER_PORT}", f"--network={NETWORK}"]
        words += [f"--data-dir={self._folder}/ledger", f"--market={self._folder}/terms.yaml", f"--time-scale={self.time_scale}"]
        host.start([*words, "--storage=postgres", "--dsn=postgresql://postgres@127.0.0.1/postgres"], self._folder / "ledger.log")
        await self.until(f"{self.ledger_url}{PREFIX}head")

    def launch(self, node: Node, *settings: str) -> None:
        """Start the process of a node; all join the first."""
        words = [*node.config.words, f"--listen=0.0.0.0:{node.port}", f"--advertise={node.address}"]
        words += [] if node is self.nodes[0] else [f"--join={self.nodes[0].address}"]
        node.process = node.host.start([*words, "api.keys_file=null", *settings], node.config.log)

    async def start(self, nodes: Sequence[Node]) -> None:
        """Start nodes at once, and wait until they are ready."""
        for node in nodes:
            self.launch(node)
        for node in nodes:
            node.id = (await self.until(f"{node.url}/ready", node=node))["id"]

    def switch_policy(self, policy: str) -> None:
        for node in self.nodes:
            file = node.config.log.with_name("config.yaml")
            file.write_text(yaml.safe_dump(read_yaml(file) | {"policy": policy}), encoding="utf-8")
            node.process.send_signal(signal.SIGHUP)

    async def until(self, url: str, is_true: Callable[[Any], bool] = bool, node: Node | None = None) -> Any:
        """Read a page until something is true of it, and return it.

        errors   UserError after PATIENCE_S, or when `node` has ended
        """
        until_s = time.monotonic() + PATIENCE_S
        while time.monotonic() < until_s and (node is None or node.process.poll() is None):
            with suppress(HttpError, ChainError):
                if is_true(page := await read_json(self.client, "GET", url, b"")):
                    return page
            await asyncio.sleep(LOOK_S)
        raise UserError(f"{url}: has ended, or is not as expected after {PATIENCE_S:g} s\n{tail(node.config) if node else ''}")

    async def until_known(self, observers: Iterable[Node], *, alive: Iterable[Node] = (), lost: Iterable[Node] = ()) -> None:
        """Wait until each observer has believed some nodes alive, and has stopped offering work to others."""
        wanted, unwanted = {node.id for node in alive}, {node.id for node in lost}
        for node in observers:
            await self.until(
                f"{node.url}/status",
                lambda status: wanted <= {status["id"], *status["alive"]} and unwanted.isdisjoint(status["alive"]),
                node,
            )

    async def total(self, metric: str) -> float:
        """Sum a metric, with its labels as /metrics writes them, over all nodes."""
        total = 0.0
        for node in self.nodes:
            with await self.client.request("GET", f"{node.url}/metrics") as reply:
                total += float((await reply.body(1 << 20)).decode().partition(f"\n{metric} ")[2].partition("\n")[0])
        return total
