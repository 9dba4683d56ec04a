"""Starts nodes with an operator's mistakes on hosts of their own, and prints what each says within its first minute, as JSON."""

import asyncio
import json
import tempfile
from pathlib import Path

from benchmarks.scale.__main__ import simulate
from benchmarks.scale.hosts import World, ip, isolate
from benchmarks.scale.market import Market
from live_bridge.http.client import HttpClient
from live_bridge.http.types import ConnectionBroken

TIME_SCALE = 4


def has_doubted_its_address(status: dict) -> bool:
    """Or a minute has passed. Gossip follows the wall clock, whatever the market's does."""
    return "advertise" in str(status["faults"]) or status["now_s"] > 60 * TIME_SCALE


async def mistakes(world: World, folder: Path) -> dict[str, str]:
    async with HttpClient() as client:
        market = Market(world, 3, simulate(6, folder / "episode.json"), TIME_SCALE, folder, client)
        first, second, ahead, hidden, founder, torn = market.nodes
        await market.start_ledger()
        await market.start([first])
        await market.start([second])
        ahead.host, hidden.host = world.add("asia", clock_lead_s=3600), world.add("america")
        market.launch(ahead)
        market.launch(hidden, "--advertise=http://127.0.0.1:8999")
        market.launch(founder, "join=[]", "ledger.url=null")
        await market.until(f"{founder.url}/ready", node=founder)
        market.launch(torn, f"--join={founder.address}")
        await market.until(f"{hidden.url}/status", has_doubted_its_address, hidden)
        assert torn.process.wait(60) == 2
        await market.until(f"{ahead.url}/status", lambda status: "peers" in status["faults"], ahead)
        ahead.process.terminate()
        ahead.process.wait(60)
        said = {name: node.config.log.read_text() for name, node in (("clock", ahead), ("address", hidden), ("networks", torn))}
        ahead.host = ahead.host._replace(clock_lead_s=0)
        await market.start([ahead])
        await market.until_known([first, second], alive=[ahead])
        with await client.request("GET", f"{ahead.url}/dashboard/events") as endless:
            ip(f"link set users-{ahead.host.number} down")
            try:
                await asyncio.wait_for(endless.body(1 << 30), 60)
            except ConnectionBroken as error:
                said["dead host"] = str(error)
        return said


if __name__ == "__main__":
    isolate()
    with tempfile.TemporaryDirectory(dir="/tmp") as name, World(Path(name)) as hosts:
        Path(name).chmod(0o711)
        print(json.dumps(asyncio.run(mistakes(hosts, Path(name)))))
