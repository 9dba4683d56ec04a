"""A node's fleet and scheduler in virtual time, without sockets or processes, in front of modelled machines."""

import asyncio
import json
import math
from contextlib import asynccontextmanager, nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock, patch

from live_bridge.clock import Clock
from live_bridge.config import load_terms
from live_bridge.engine.fleet import EngineManager
from live_bridge.engine.periodic import PeriodicTasks, every
from live_bridge.engine.process import DeepGemmFallback
from live_bridge.errors import UserError
from live_bridge.execution.assignment import Local
from live_bridge.http.types import ConnectFailed
from live_bridge.node.deployment.setup import node_settings
from live_bridge.scheduler import events as on
from tests.live_bridge.schedulers import PATIENT, context, fail, runner_of, scheduler

GAUGES = b"vllm:num_requests_running 0\nvllm:num_requests_waiting 0\nvllm:kv_cache_usage_perc 0\n"


def now():
    return asyncio.get_running_loop().time()


class Machine:
    """It is billed from a start to the end of a stop, also while its engine is dead or hangs.

    faults   of the next commands: `dies` while loading, `refused` with no effect, `under way` although the command fails
    """

    def __init__(self, name, model="m", *, load_s=10.0, is_on=True, **settings):
        self.name, self.model, self.load_s, self.settings = name, model, load_s, settings
        self.on_since_s, self.ready_s = (now(), now()) if is_on else (None, math.inf)
        self.hangs, self.faults, self.stop_fails = False, [], False
        self.health = 200
        self.commands, self.spans, self.on_start = [], [], lambda: None

    @property
    def entry(self):
        commands = {"start_command": ["true", self.name], "stop_command": ["false", self.name]}
        return {"name": self.name, "url": f"http://{self.name}", "kind": "vllm", "learn_profile": False} | commands | self.settings

    @property
    def is_on(self):
        return self.on_since_s is not None

    @property
    def serves(self):
        return now() >= self.ready_s and not self.hangs

    @property
    def on_s(self):
        return sum(self.spans) + (now() - self.on_since_s if self.is_on else 0.0)

    def switch_on(self, load_s):
        if not self.is_on:
            self.on_since_s, self.ready_s = now(), now() + load_s

    def suffer(self, fault):
        if fault == "death":
            self.ready_s = math.inf
        elif fault == "hang":
            self.hangs = self.serves
        else:
            self.faults = [fault]

    async def start(self):
        self.commands.append("start")
        self.on_start()
        fault = self.faults.pop(0) if self.faults else None
        if fault != "refused":
            self.switch_on(math.inf if fault == "dies" else self.load_s)
        if fault in ("refused", "under way"):
            raise UserError("start_command ended with status 1")

    async def stop(self, **_):
        self.commands.append("stop")
        if self.stop_fails:
            raise UserError("stop_command ended with status 1")
        self.ready_s, self.hangs = math.inf, False
        self.health = 200
        await asyncio.sleep(2.0 if self.is_on else 0.0)
        if self.is_on:
            self.spans.append(now() - self.on_since_s)
        self.on_since_s = None

    async def get(self, path):
        if self.hangs:
            await asyncio.Event().wait()
        if not self.serves:
            raise ConnectFailed("connection refused")
        body = GAUGES if path == "metrics" else json.dumps({"data": [{"id": self.model}]}).encode()
        return nullcontext(SimpleNamespace(status=self.health if path == "health" else 200, body=lambda _: asyncio.sleep(0, body)))


class VirtualNode:
    def __init__(self, folder, machines, overrides):
        self.machines, self._overrides = {one.name: one for one in machines}, {"data_dir": str(folder)} | overrides
        self.runner = runner_of(scheduler(peers=(), terms=load_terms("quotes"), max_waiting=1000), Clock(1.0, now))
        self.events = []
        self.node = context(runner=self.runner, settings=self.settings(), history=Mock(event=self.events.append))
        self.fleet = EngineManager(self.node, SimpleNamespace(request=self._request), fail)

    def settings(self):
        return node_settings(None, self._overrides | {"engines": [one.entry for one in self.machines.values()]})

    def _request(self, _method, url, *_, **__):
        _, _, host, path = url.split("/", 3)
        return self.machines[host.removesuffix(".moved")].get(path)

    def driver(self, settings, *_):
        machine, idle = self.machines[settings.engine.name], lambda **_: asyncio.sleep(0)
        parts = {"start": machine.start, "stop": machine.stop, "close": idle, "tidy": idle, "exit_error": lambda: None}
        return SimpleNamespace(settings=settings, may_run=True, fallback=DeepGemmFallback(), **parts)

    def report(self, key):
        return {engine["name"]: engine[key] for engine in self.fleet.report()["engines"]}

    def decide(self, *commits):
        first, *others = [(4, 2, commit) for commit in commits]
        self.runner.dispatch(on.PolicyDecided(*first, others))

    async def reload(self, **capacity):
        self._overrides |= {f"capacity.{key}": value for key, value in capacity.items()}
        settings = self.settings()
        return await self.fleet.reload(settings, settings.capacity.load_reserve(), AsyncMock())

    async def ask(self, model="m", takes_s=1.0):
        """Return the machine that has answered, or None for an error."""
        pool, assignments, request = self.fleet.pool, asyncio.Queue(), self.runner.next_id()
        if await pool.discover(model) or not pool.lists(model):
            return None
        job = self.runner.jobs[request] = Mock(set_assignment=assignments.put_nowait, tokens=0, id=request)
        job.facts.choices = job.samples = 1
        self.runner.dispatch(on.RequestArrived(request, PATIENT, 100, 10, is_patient=True, engines=pool.able(model)))
        answerer = None
        if await assignments.get() == Local():
            answerer = await self.execute(pool.monitors[job.engine], takes_s)
        del self.runner.jobs[request]
        self.runner.dispatch(on.RequestFinished(request, answerer is not None, 1.0))
        return answerer

    async def execute(self, monitor, takes_s):
        machine = self.machines[monitor.settings.engine.name]
        stops = machine.commands.count("stop")
        with monitor.traffic.in_use():
            await asyncio.sleep(takes_s)
            while machine.hangs:
                await asyncio.sleep(1.0)
        return machine.name if machine.serves and machine.commands.count("stop") == stops else None


@asynccontextmanager
async def virtual_node(folder, *machines, **capacity):
    made = VirtualNode(folder, machines, {f"capacity.{key}": value for key, value in capacity.items()})
    with patch("live_bridge.engine.fleet.EngineDriver", made.driver):
        async with running_node(made):
            yield made


@asynccontextmanager
async def running_node(made):
    with patch("os.fsync"):
        await made.fleet.open()
        periodic = PeriodicTasks(made.node, made.fleet.pool, report_states=made.fleet.look)
        await asyncio.sleep(0.01)
        async with asyncio.TaskGroup() as group, asyncio.timeout(20_000.0):
            ticks = [group.create_task(every(made.runner, 1.0, work, fail)) for work in (periodic.tick, made.fleet.tick)]
            yield
            for task in ticks:
                task.cancel()
        await made.fleet.close()
