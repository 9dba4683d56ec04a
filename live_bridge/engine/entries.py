"""The entries of `engines` in a node's settings. A listed engine and a replica set share one life cycle."""

from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Protocol

from live_bridge.clock import Clock
from live_bridge.config import EngineSettings, load_profile
from live_bridge.context import NodeContext
from live_bridge.engine.controller import EngineController
from live_bridge.engine.monitor import EngineMonitor, monitor_of
from live_bridge.engine.pool import EnginePool
from live_bridge.engine.state_file import StateFile
from live_bridge.http.client import HttpClient
from live_bridge.http.server import HttpServer
from live_bridge.node_plan import NodePlan

Evidence = Callable[[EngineSettings], object]
"""Returns what two descriptions of one engine have in common; [] if they lack it."""


class EntryOwner(Protocol):
    """What an entry asks of the node's engines as a whole."""

    pool: EnginePool
    state_file: StateFile

    def add[Engine: EngineController](
        self, settings: NodePlan, monitor: EngineMonitor, make: Callable[..., Engine], exits: AsyncExitStack
    ) -> Engine: ...

    def run_added(self, engines: Sequence[EngineController], like: Sequence[EngineController]) -> None: ...

    def note_new_monitors(self, engines: Sequence[EngineController], like: Sequence[EngineController]) -> None: ...

    def describe(self, engines: Sequence[EngineController] | None = None) -> None: ...

    def tell(self, text: str, level: int) -> None: ...


class Entry:
    """A subclass adds its engines to the fleet in `open`. The fleet runs, drains and closes them."""

    def __init__(self, settings: NodePlan, node: NodeContext, client: HttpClient, fleet: EntryOwner) -> None:
        """Take the node's settings with this entry as `engine`."""
        self.settings, self._node, self._client, self._fleet = settings, node, client, fleet

    @property
    def label(self) -> str:
        return self.settings.engine.label

    @property
    def all_engines(self) -> Sequence[EngineController]:
        """Those that the scheduler knows."""
        raise NotImplementedError

    @property
    def engines(self) -> Sequence[EngineController]:
        """Those that the operator knows."""
        return self.all_engines

    def is_described_by(self, engine: EngineSettings, evidence: Evidence) -> bool:
        """Return whether an entry of reloaded settings is this one."""
        raise NotImplementedError

    async def open(self) -> None:
        """Add the engines that it begins with.

        errors   UserError
        """
        raise NotImplementedError

    def start(self, failed: Callable[[BaseException], None]) -> None:
        """Begin its own tasks, whose errors `failed` gets."""

    def configure(self, settings: NodePlan) -> None:
        """Take reloaded settings, with those that apply to this entry as `engine`."""
        self.settings = settings

    def look(self) -> None:
        """Act on what the latest probes and requests have shown."""

    async def check_models(self) -> None:
        """Find out whether the models that the node remembers are still right, since a request names another."""

    def leave(self) -> None:
        """The node shuts down, and its successor may run already."""

    async def close(self, *, is_removed: bool = False) -> None:
        """End its own tasks."""


class ListedEngine(Entry):
    """An engine at one URL, which its controller starts and stops."""

    _engine: EngineController

    @property
    def all_engines(self) -> Sequence[EngineController]:
        return [self._engine]

    def is_described_by(self, engine: EngineSettings, evidence: Evidence) -> bool:
        return not engine.is_replica_set and evidence(engine) == evidence(self.settings.engine) != []

    async def open(self) -> None:
        settings, clock = self.settings, self._node.runner.clock
        exits, url = AsyncExitStack(), settings.engine.url
        if settings.engine.kind == "fake":
            url, server = await start_fake_engine(settings, clock)
            exits.callback(server.close)
        monitor = monitor_of(settings, self._client, url, clock, self._node.metrics.reading)
        self._engine = self._fleet.add(settings, monitor, EngineController, exits)
        monitor.may_run = lambda: self._engine.driver.may_run

    def configure(self, settings: NodePlan) -> None:
        super().configure(settings)
        self._engine.configure(settings.engine)


async def start_fake_engine(settings: NodePlan, clock: Clock) -> tuple[str, HttpServer]:
    """Start a fake engine in this process; return its URL and the server to close. The model is named after its profile."""
    from live_bridge.engine.fake.server import FakeEngineServer

    model = Path(settings.engine.profile).name.removesuffix(".yaml")
    profile = load_profile(settings.engine.profile)
    engine = FakeEngineServer(profile, clock, model, settings.engine.fake_seed, wake_s=profile.start_s)
    server = HttpServer(engine.handle)
    port = await server.listen("127.0.0.1", 0)
    return f"http://127.0.0.1:{port}", server
