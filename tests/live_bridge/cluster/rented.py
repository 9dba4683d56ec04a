"""Owners of rented machines. The machines and the users keep their own count of rent and tokens."""

import asyncio
import math
import re
import time
from contextvars import ContextVar
from dataclasses import dataclass, field
from hashlib import sha256
from pathlib import Path
from types import SimpleNamespace

import orjson

from live_bridge.clock import Clock
from live_bridge.config import load_profile
from live_bridge.engine import driver
from live_bridge.engine.fake.server import FakeEngineServer
from live_bridge.http.server import HttpServer
from live_bridge.http.types import JSON

from .members import Member
from .network import ADDRESS
from .processes import Process

MODEL, PROFILE = "m", "a100_qwen3_8b"
LOAD_S = 20
SILENCE_S = 10
SETTINGS = {
    "engine.profile": PROFILE,
    "engine.silence_timeout_s": SILENCE_S,
    "engine.metrics_interval_s": 4,  # this and the next save CPU time
    "tick_s": 3,
    "log.level": "info",
}
_executed = ContextVar("executed")


class Spans:
    """The periods in which something holds, on the monotonic clock."""

    def __init__(self):
        self.periods = []

    def __bool__(self):
        return bool(self.periods) and self.periods[-1][1] == math.inf

    def __contains__(self, at_s):
        return any(start_s <= at_s < end_s for start_s, end_s in self.periods)

    def begin(self):
        if not self:
            self.periods.append([time.monotonic(), math.inf])

    def end(self):
        if self:
            self.periods[-1][1] = time.monotonic()


@dataclass(eq=False)
class Order:
    """A user's request. Its engine writes the last two fields."""

    owner: Owner
    key: str
    tokens: int
    samples: int = 1
    is_streamed: bool = False
    patience_s: float | None = None  # after which its client hangs up
    sent_s: float = 0.0
    ended_s: float = math.inf
    is_complete: bool = False
    is_closed: bool = False
    executors: list[Owner] = field(default_factory=list)
    made_tokens: int = 0

    @property
    def has_awaited_start(self):
        return not any(self.sent_s in machine.serving for owner in self.executors for machine in owner.machines)

    @property
    def is_cut(self):
        """Whether it has lost its engine or its seller."""
        return len(self.executors) > 1 or not (self.is_complete or self.is_closed)

    def __str__(self):
        kind = f"{'stream' if self.is_streamed else 'request'} of {self.key}, {self.sent_s:.1f} to {self.ended_s:.1f} s"
        result = f"{self.made_tokens} of {self.samples} x {self.tokens} tokens by {[owner.name for owner in self.executors]}"
        return f"{kind}: {result}, {'complete' if self.is_complete else 'closed' if self.is_closed else 'failed'}"

    async def send(self, client, number):
        body = {"model": MODEL, "prompt": f"#{number} " + "word " * 50, "max_tokens": self.tokens, "ignore_eos": True}
        body |= {"n": self.samples, "stream": self.is_streamed}
        headers = [*JSON, (b"x-api-key", self.key.encode())]
        self.sent_s = time.monotonic()
        try:
            async with asyncio.timeout(self.patience_s or 300) as limit:
                with await client.request("POST", f"{self.owner.url}/v1/completions", headers, orjson.dumps(body)) as reply:
                    answer = await reply.body(1 << 24)
                    self.is_complete = reply.status == 200 and b'"error":' not in answer
        except OSError:
            self.is_closed = limit.expired()
        self.ended_s = time.monotonic()


class Machine:
    """It costs rent from a start that the cloud accepts until its stop."""

    def __init__(self, kernel, owner, port, rent, tokens_per_event, orders):
        self.url = f"http://{ADDRESS}:{port}"
        self.rent = rent  # per hour
        self.on = Spans()
        self.serving = Spans()
        self.is_refused = False
        self._kernel = kernel
        self._owner = owner
        self._port = port
        self._tokens_per_event = tokens_per_event
        self._orders = orders
        self._process = None

    def start(self, load_s=LOAD_S):
        """Return the status of the command."""
        if not (self.on or self.is_refused):
            self.on.begin()
            self._process = Process(self._kernel, self._owner.host)
            self._process.spawn(self._serve(load_s))
        return int(self.is_refused)

    def stop(self):
        if self.on:
            self._process.kill()
        self.on.end()
        self.serving.end()
        return 0

    async def _serve(self, load_s):
        await asyncio.sleep(load_s)
        fake = FakeEngineServer(load_profile(PROFILE), Clock(), MODEL, stream_interval=self._tokens_per_event)
        abort = fake.engine.abort

        def count(ticket):
            """The server calls this at the end of every answer."""
            fake.engine.load()
            made = sum(job.visible for job in ticket.jobs) - fake.engine.totals.generated
            abort(ticket)
            if order := _executed.get():
                order.made_tokens = made + fake.engine.totals.generated

        async def handle(request, response):
            number = re.search(rb'"#(\d+) ', request.body)
            _executed.set(order := number and self._orders[int(number[1])])
            if order:
                order.executors.append(self._owner)
            await fake.handle(request, response)

        fake.engine.abort = count
        await HttpServer(handle).listen(ADDRESS, self._port)
        self.serving.begin()


class Owner(Member):
    def __init__(self, kernel, index, rents, *, can_stop, tokens_per_event, orders):
        super().__init__(kernel, index, MODEL, SETTINGS, is_public=True)
        ports = range(8100 + 10 * index, 8200)
        self.machines = [Machine(kernel, self, *pair, tokens_per_event, orders) for pair in zip(ports, rents, strict=False)]
        self.can_stop = can_stop
        self.keys = [f"{self.name}-{user}" for user in "ab"]
        self.up = Spans()  # its node
        self.failing = Spans()  # the cloud has taken its machines away
        self.left_s = math.inf
        self.crashes = []
        Path(f"{self.name}.keys").write_text("".join(f"{sha256(key.encode()).hexdigest()} {key} - -\n" for key in self.keys))
        commands = {"start_command": ["true"], "stop_command": ["true"]} if can_stop else {}
        del self.settings["engine.url"]
        self.settings |= {
            "api.keys_file": f"{self.name}.keys",
            "engines": [{"url": one.url, "cost_per_hour": one.rent, **commands} for one in self.machines],
        }

    async def start(self):
        self.up.begin()
        await super().start()

    async def stop(self):
        await super().stop()
        self.up.end()

    def crash(self):
        self.process.kill()
        self.up.end()
        self.crashes.append(time.monotonic())


def connect_commands(owners):
    """Let the nodes' start and stop commands act on the machines."""
    machines = {machine.url: machine for owner in owners for machine in owner.machines}

    def run(settings, key, *_):
        machine = machines[settings.engine.url]
        status = machine.start() if key == "start_command" else machine.stop()
        return SimpleNamespace(returncode=status, poll=lambda: status)

    driver._spawn = run
