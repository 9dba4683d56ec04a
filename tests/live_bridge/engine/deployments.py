"""A modelled Kubernetes Deployment behind a headless Service, for a node in virtual time."""

import asyncio
import json
import math
import socket
from contextlib import asynccontextmanager, nullcontext
from itertools import count
from types import SimpleNamespace
from unittest.mock import patch

from live_bridge.errors import UserError
from live_bridge.http.types import ConnectFailed
from tests.live_bridge.engine.machines import GAUGES, VirtualNode, now, running_node

SCALED = {"max_replicas": 3, "scale_command": ["true", "{replicas}"]}


class Deployment:
    """It ends its oldest pods first, which the node would keep. A pod that ends leaves DNS at once, and answers for `drain_s`."""

    name = "vllm"

    def __init__(self, replicas=3, *, load_s=10.0, drain_s=5.0, **settings):
        self.settings, self.load_s, self.drain_s, self.model = settings, load_s, drain_s, "m"
        self.ready_s, self.gone_s, self.models = {}, {}, {}  # by address
        self.adapters = {}  # likewise
        self.commands, self.refuses, self.lookup = [], False, self.listed
        self.lookup_failure, self._answer = None, []
        self._numbers = count(1)
        self.set_replicas(replicas, load_s=0.0)

    @property
    def entry(self):
        return {"name": self.name, "url": "dns+http://vllm:8000", "kind": "vllm"} | self.settings

    @property
    def pods(self):
        return [address for address in self.ready_s if address not in self.gone_s]

    def listed(self):
        return [address for address in self.pods if now() >= self.ready_s[address]]

    def add_pod(self, load_s):
        number = next(self._numbers)
        address = f"10.0.{number // 256}.{number % 256}"
        self.ready_s[address], self.models[address] = now() + load_s, self.model

    def set_replicas(self, replicas, load_s=None):
        for _ in range(replicas - len(self.pods)):
            self.add_pod(self.load_s if load_s is None else load_s)
        pending_first = sorted(self.pods, key=lambda address: now() >= self.ready_s[address])
        for address in pending_first[: len(self.pods) - replicas]:
            self.gone_s[address] = now() + self.drain_s

    async def roll_out(self):
        for old in self.pods:
            self.add_pod(self.load_s)
            await asyncio.sleep(self.load_s)
            self.gone_s[old] = now() + self.drain_s

    async def scale(self, _settings, replicas):
        self.commands.append(replicas)
        if self.refuses:
            raise UserError("scale_command ended with status 1")
        self.set_replicas(replicas)

    async def resolve(self, _host, _patience_s):
        if not self.lookup_failure:
            self._answer = self.lookup()
        if self._answer:
            return self._answer
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    def answers(self, address):
        return self.ready_s.get(address, math.inf) <= now() < self.gone_s.get(address, math.inf)

    async def get(self, path, address):
        address = address.removeprefix("::ffff:")
        if not self.answers(address):
            raise ConnectFailed("connection refused")
        models = [{"id": name} for name in (self.models[address], *self.adapters.get(address, ()))]
        body = GAUGES if path == "metrics" else json.dumps({"data": models}).encode()
        return nullcontext(SimpleNamespace(status=200, body=lambda _: asyncio.sleep(0, body)))


class NodeOfDeployment(VirtualNode):
    def _request(self, _method, url, *_, address, **__):
        return self.machines["vllm"].get(url.split("/", 3)[3], address)

    async def execute(self, monitor, takes_s):
        with monitor.traffic.in_use():
            await asyncio.sleep(takes_s)
        return monitor.address if self.machines["vllm"].answers(monitor.address) else None

    @property
    def replicas(self):
        [row] = self.fleet.report()["replica_sets"]
        return row

    @property
    def addresses(self):
        return sorted(filter(None, self.report("address").values()))

    def told(self, text):
        return [event for event in self.events if text in event]

    async def keep(self, replicas, for_s):
        """Decide for so many replicas, again and again."""
        for _ in range(round(for_s / 5.0)):
            self.decide(*[4] * replicas, *[0] * (len(self.fleet.engines) - replicas))
            await asyncio.sleep(5.0)


@asynccontextmanager
async def node_of(folder, deployment, **capacity):
    limits = {"all_on_s": 0, "miss_worth_s": 1.0, "max_starts_per_hour": 100} | capacity
    made = NodeOfDeployment(folder, [deployment], {f"capacity.{key}": value for key, value in limits.items()})
    with (
        patch("live_bridge.engine.replicas.discovery.resolve", deployment.resolve),
        patch("live_bridge.engine.replicas.discovery.lookup_failure", lambda _: deployment.lookup_failure),
        patch("live_bridge.engine.replicas.replica_set.scale", deployment.scale),
    ):
        async with running_node(made):
            yield made
