"""The members of an invite-only network, in one process."""

import asyncio
import time
from contextlib import AsyncExitStack
from pathlib import Path
from unittest.mock import Mock

import pytest

from live_bridge.cli import main
from live_bridge.identity import Identity, load
from live_bridge.network import link
from live_bridge.network.joining import enrol
from live_bridge.network.mesh import Mesh
from live_bridge.node.deployment.setup import node_settings
from live_bridge.tools.cluster.local_cluster import reserve_ports

EVE = Identity(b"e" * 32)


@pytest.fixture(autouse=True)
def keep_logging(monkeypatch) -> None:
    monkeypatch.setattr("live_bridge.observability.json_logs.configure", Mock())


class Echo(asyncio.Protocol):
    def connection_made(self, transport) -> None:
        self.data_received = transport.write


class Members(AsyncExitStack):
    def __init__(self, folder: Path) -> None:
        super().__init__()
        self.folder, self.keeper = folder, None

    def invite(self, valid_s: float = 600.0):
        return self.keeper.invites.issue(self.keeper.roster, time.time(), valid_s)

    async def add(self, name: str, token: str = "", *, is_public: bool = False, relay_mbps: float = 100, **more) -> Mesh:
        address = f"127.0.0.1:{reserve_ports(1)[0]}" if is_public or not self.keeper else None
        values = {"data_dir": str(self.folder / name), "members.address": address, "members.relay_mbps": relay_mbps}
        settings = node_settings(None, values | more | {"join": [token or self.invite().encode()] if self.keeper else []})
        await enrol(settings)
        mesh = Mesh(settings, load(self.folder / name / "node.key"), lambda _: Echo(), Mock(), Mock())
        self.push_async_callback(mesh.close)
        await mesh.listen(address)
        await mesh.keep_relays()
        self.keeper = self.keeper or mesh
        return mesh


def send(over: link.Link, data: bytes) -> asyncio.StreamReader:
    reader = asyncio.StreamReader()
    over.open(
        link.HTTP,
        Mock(connection_made=reader.set_transport, data_received=reader.feed_data, connection_lost=lambda _: reader.feed_eof()),
    )
    reader._transport.write(data)
    return reader


async def run_command(capsys, *args):
    assert await asyncio.to_thread(main, [*map(str, args)]) == 0, capsys.readouterr()
    return "".join(capsys.readouterr())
