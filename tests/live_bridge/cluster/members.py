"""A member of the network: one host with a real node and a fake engine, each in its own simulated process."""

import argparse
import asyncio
import io
import signal
import sqlite3
from contextlib import closing, redirect_stdout
from pathlib import Path

import orjson

from live_bridge.clock import Clock
from live_bridge.config import engine_profile
from live_bridge.engine.fake.server import FakeEngineServer
from live_bridge.http.client import HttpClient
from live_bridge.http.server import HttpServer, send_error
from live_bridge.ledger import cli as ledger_cli
from live_bridge.network.joining import enrol
from live_bridge.node import control
from live_bridge.node.deployment.setup import node_settings
from live_bridge.node.node import Node
from live_bridge.node.stored_settings import command_settings
from live_bridge.trade import credit_cli, statement
from live_bridge.trade.books import Books

from .network import ADDRESS
from .processes import Host, Process

POLL_S = 0.1
START_S = 120
STOP_S = 30
WAKE_S = 4


class Engine:
    def __init__(self, kernel, host, port, model):
        self.name = f"engine of {host.name}"
        self.url = f"http://{ADDRESS}:{port}"
        self.lock = asyncio.Lock()  # held by the fault that controls the process
        self.process = None
        self.error_status = None  # its answer to all completions, while its health check passes
        self.is_stalled = False  # it takes completions and never answers them, while its health check passes
        self.releases = 0
        self._kernel = kernel
        self._host = host
        self._port = port
        self._model = model

    async def start(self):
        self.process = Process(self._kernel, self._host)
        self.process.spawn(self._listen())

    async def _listen(self):
        fake = FakeEngineServer(engine_profile(node_settings(None, {}).engine), Clock(), self._model, wake_s=WAKE_S)

        async def handle(request, response):
            self.releases += request.path == "/sleep"
            while self.is_stalled and request.path.endswith("/completions"):
                await asyncio.sleep(1)
            if self.error_status and request.path.endswith("/completions"):
                send_error(response, self.error_status, "injected fault", "injected")
            else:
                await fake.handle(request, response)

        await HttpServer(handle).listen(ADDRESS, self._port)


class Member:
    def __init__(self, kernel, index, model, settings, *, is_public):
        self.name = f"n{index}"
        self.id = None  # once it has started
        self.model = model
        self.is_public = is_public
        self.host = Host(self.name)
        self.engine = Engine(kernel, self.host, 8000 + index, model)
        self.lock = asyncio.Lock()  # held by the fault that controls the process
        self.process = None
        self.data_dir = Path(self.name)
        self.lost_periods = []  # from each backup to its restore
        self.url = f"http://{ADDRESS}:{9000 + index}"
        self.settings = settings | {
            "name": self.name,
            "data_dir": self.name,
            "listen": self.url.removeprefix("http://"),
            "engine.url": self.engine.url,
            "members.address": f"{ADDRESS}:{9500 + index}" if is_public else None,
        }
        self._kernel = kernel
        self._node = None
        self._main = None

    async def start(self):
        """Return when the node is ready."""
        self._node = None
        self.process = Process(self._kernel, self.host)
        self._main = self.process.spawn(self._serve())
        async with asyncio.timeout(START_S):
            while not (self._node and self._node.ready):
                if self._main.done():
                    raise AssertionError(f"{self.name} did not start") from self._main.exception()
                await asyncio.sleep(POLL_S)
        self.id = self._node.identity.id

    async def _serve(self):
        def read_settings():
            return node_settings(None, self.settings)

        await enrol(read_settings())
        self._node = Node(read_settings(), read_settings)
        await self._node.run()

    async def stop(self):
        self.process.send_signal(signal.SIGTERM)
        async with asyncio.timeout(STOP_S + POLL_S):
            while not self._main.done():
                await asyncio.sleep(POLL_S)
        self._main.result()
        self.process.kill()

    @property
    def offers_flex(self):
        """Whether its engine runs, and its policy wants such work."""
        return bool(self._node.runner.view.gossip_row().hosts[-1])

    @property
    def keeps_at_home(self):
        """Whether its policy's forward level is `never`, and it knows of no failure of its engine."""
        return bool(self._node and self._node.ready) and self._node.runner.view.keeps_at_home(())

    async def back_up(self, folder):
        await ledger_cli._backup(argparse.Namespace(where=self.data_dir, to=folder))

    async def command(self, *words):
        return await control.command(self.data_dir, *words)

    async def statement(self, month):
        """Return the rows and the notes of `live_bridge statement` for a month."""
        period = statement.parse_period(argparse.Namespace(since=month, until=month))
        with closing(Books(self.data_dir)) as books:
            result = await statement.read_statement(command_settings(None, self.data_dir), self.data_dir, books, *period)
            columns = "model", "peer", *statement.COUNTS, *statement.MONEY
            return [dict(zip(columns, row, strict=True)) for row in result.rows(columns[:2])], result.notes()

    async def settle(self, month):
        """Return what `live_bridge ledger settle` prints for a month."""
        args = argparse.Namespace(since=month, until=month, data_dir=self.data_dir, config=None, rate=None)
        vars(args).update(csv=False, excel=False, json=False)
        with redirect_stdout(io.StringIO()) as output:
            await credit_cli.settle(args)
        return output.getvalue()

    async def status(self):
        async with HttpClient() as client:
            with await client.request("GET", f"{self.url}/status") as reply:
                return orjson.loads(await reply.body(1 << 20))

    def table(self, database, name):
        """Return the rows of a table in the node's `books` or `ledger`."""
        with closing(sqlite3.connect(self.data_dir / f"{database}.sqlite")) as connection:
            connection.row_factory = sqlite3.Row
            return [dict(row) for row in connection.execute(f"SELECT * FROM {name}")]
