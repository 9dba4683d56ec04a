"""Reads a node's settings, and reloads those of a real node under load."""

import argparse
import asyncio
import json
import os
import signal
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

import yaml

from live_bridge.node import serve
from live_bridge.node.deployment.setup import node_settings
from tests.live_bridge.real_nodes import RunningNodes
from wwwserve.agents.policies.registry import POLICY_FILE

PUBLIC = {"members.address": "127.0.0.1:9443"}


def settings_in(folder, given=None, of_network=None):
    return node_settings(None, {"data_dir": str(folder), **(given or {})}, of_network)


def command(folder, *words):
    parser = argparse.ArgumentParser()
    serve.add_arguments(parser)
    return parser.parse_args(["--data-dir", str(folder), "--engine", "fake", "--listen", "127.0.0.1:0", *words])


class Users:
    """Users who ask a node all the time."""

    def __init__(self, nodes: RunningNodes, count: int = 2) -> None:
        self.place = nodes
        self.codes: Counter[int | str] = Counter()
        self._tasks = [asyncio.create_task(self._ask_forever()) for _ in range(count)]

    async def _ask_forever(self) -> None:
        while True:
            code, _, _ = await self.place.ask(0)
            self.codes[code] += 1
            await asyncio.sleep(0.05)

    async def stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        for outcome in await asyncio.gather(*self._tasks, return_exceptions=True):
            assert isinstance(outcome, asyncio.CancelledError), outcome


def log_of(nodes: RunningNodes) -> list[dict[str, Any]]:
    """What a node has logged."""
    return [json.loads(line) for line in (nodes.data_dirs[0].parent / "output.log").read_text().splitlines()]


async def reloaded(nodes: RunningNodes, result: str, change: Callable[[], Any]) -> None:
    """Change something, have the node read it, and wait until it has, with the `result` that is expected."""
    counted = {each: await nodes.metric(f'wwwserve_config_reloads_total{{result="{each}"}}') for each in ("success", "rejected")}
    change()
    os.kill(nodes.cluster.pids()["n0"], signal.SIGHUP)

    async def read() -> bool:
        now = {each: await nodes.metric(f'wwwserve_config_reloads_total{{result="{each}"}}') for each in counted}
        assert now == counted or now == counted | {result: counted[result] + 1}, f"must be {result}"
        return now != counted

    await nodes.until(read)


def set_in(config: Path, **changes: Any) -> None:
    """Change settings in a node's file."""
    values = yaml.safe_load(config.read_text())
    config.write_text(yaml.safe_dump(values | changes))


def torn(folder: Path) -> None:
    """Leave half of a policy, as a copy does that is under way."""
    path = folder / POLICY_FILE
    path.write_bytes(path.read_bytes()[:200])
