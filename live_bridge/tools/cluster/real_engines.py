"""The real engines of a local market: checked and placed before nodes start, and left as they were found."""

import asyncio
import sys
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from live_bridge.clock import Clock
from live_bridge.engine.driver import SLEEP_ADVICE, EngineDriver
from live_bridge.engine.monitor import monitor_of
from live_bridge.engine.process import check_paced, launch_args
from live_bridge.engine.vllm_args import option
from live_bridge.errors import UserError
from live_bridge.http.client import HttpClient
from live_bridge.ledger.client import read_json
from live_bridge.node.deployment.setup import node_settings
from live_bridge.node_plan import NodePlan
from live_bridge.redaction import without_secrets
from live_bridge.tools.calibration.probe import HttpProbe, ProbeError
from live_bridge.tools.cluster import hardware
from live_bridge.tools.cluster.cluster_config import ClusterConfig, can_sleep, engine_of
from live_bridge.tools.cluster.local_cluster import NodeProcess
from live_bridge.tools.traffic.clients import ChatSize, OrdinaryClients, probe
from live_bridge.tools.traffic.scenario import Episode

POLL_S = 0.2
ATTEMPTS, RETRY_S = 3, 2.0
"""Of a start or a stop that fails."""
EXACT_REQUESTS = (
    "Clients tell the nodes each answer's length and the simulator's forecast, so the nodes' own forecasts are not tested"
)


class Server:
    """An engine that outlives the nodes: they release it by sleep mode or by commands."""

    def __init__(self, settings: NodePlan, client: HttpClient) -> None:
        self.engine = settings.engine
        self.monitor = monitor_of(settings, client, self.engine.url, Clock(), lambda _: None)
        self._driver = EngineDriver(settings, client, self.monitor)

    async def is_running(self) -> bool:
        await self.monitor.poll()
        return self.monitor.serves and not await self.monitor.is_sleeping()

    async def set_running(self, *, running: bool) -> None:
        """Start or release it as a node would, and wait for the result.

        errors   UserError
        """
        timeout_s = self.engine.start_timeout_s if running else self.engine.stop_timeout_s
        for attempts_left in reversed(range(ATTEMPTS)):
            try:
                return await asyncio.wait_for(self._switch(running=running), timeout_s)
            except TimeoutError:
                verb = "started" if running else "stopped"
                raise UserError(f"{self.engine.url}: has not {verb} within {timeout_s:g} s; its own log says why") from None
            except UserError as error:
                if not attempts_left:
                    raise UserError(f"{self.engine.url}: {error}") from None
                await asyncio.sleep(RETRY_S)
        return None

    async def _switch(self, *, running: bool) -> None:
        if await self.is_running() == running:
            return
        action = asyncio.create_task(self._driver.start() if running else self._driver.stop(has_served=True, may_sleep=True))
        try:
            while await self.is_running() != running:
                if action.done():
                    action.result()
                await asyncio.sleep(POLL_S)
            if not running:  # a start command may stay in the foreground
                await action
        finally:
            action.cancel()


def settings_of(engine: dict[str, Any], overrides: dict[str, Any], folder: Path) -> NodePlan:
    """Return the settings of a node with this engine; `folder` receives the logs of its commands."""
    own = {key: value for key, value in overrides.items() if key.partition(".")[0] == "engine"}
    return node_settings(None, {f"engine.{key}": value for key, value in engine.items()} | own | {"data_dir": str(folder)})


def servers_of(config: ClusterConfig, client: HttpClient, folder: Path) -> list[Server]:
    nodes = [settings_of(engine_of(config, i), config.overrides, folder) for i in range(len(config.engines or config.urls))]
    return [Server(one, client) for one in nodes if one.engine.can_start and not (one.engine.is_launched or one.engine.is_fake)]


@asynccontextmanager
async def restored(servers: Sequence[Server]) -> AsyncIterator[None]:
    """Put servers back into the state that they had, also after an error or Ctrl-C."""
    before = {server: await server.is_running() for server in servers if server.engine.can_stop}
    try:
        yield
    finally:
        await asyncio.gather(*(_restore(server, running=running) for server, running in before.items()))


async def _restore(server: Server, *, running: bool) -> None:
    try:
        if await server.is_running() != running:
            sys.stderr.write(f"{server.engine.url}: {'starting' if running else 'releasing'} it again, as it was found\n")
            await server.set_running(running=running)
    except UserError as error:
        sys.stderr.write(f"a server is NOT as it was found: {error}\n")


def check_sleep_mode(url: str) -> None:
    if not can_sleep(url):
        raise UserError(
            f"{url}: an elastic market releases this engine by sleep mode, but that is off or does not answer; {SLEEP_ADVICE}"
        )


def prepare(config: ClusterConfig, episode: Episode) -> ClusterConfig:
    """Check what can be known before a launch, and give each engine of --launch-model its own GPUs.

    errors   ConfigError, UserError
    """
    if config.engine == "fake":
        return config
    entries = [engine_of(config, i) for i in range(len(episode.places))]
    engines = [settings_of(entry, config.overrides, Path()).engine for entry in entries]
    for engine in engines:
        _check_context(option([*engine.launch_command, *engine.launch_args], "--max-model-len"), episode)
        if engine.release == "sleep" and not (engine.can_restart or engine.is_fake):
            check_sleep_mode(engine.url)
    for python in {engine.python for engine in engines if engine.kind == "paced"}:
        check_paced(python)
    if not config.launch_model:
        return config
    host = hardware.detect(engines[0].python)
    if not host.gpus:
        return config
    args = [*map(str, engines[0].launch_args)]
    placed = []
    for number, engine in enumerate(engines):
        placement = host.place(number, len(engines), hardware.gpus_per_engine(args))
        if placement.sharers > 1 and not option(args, "--kv-cache-memory-bytes"):
            raise UserError(
                f"command line: --launch-model has {len(host.gpus)} GPUs for {len(engines)} engines, and engines that load on one "
                "GPU at once take each other's memory; lower --nodes, add --kv-cache-memory-bytes to node.engine.launch_args, "
                "or describe them with --engines"
            )
        hardware.select_devices(placement.gpus, args)
        host.check_launch(config.launch_model, args, placement)
        share = placement.args_beside(args)
        placed.append({"kind": engine.kind, "url": engine.url, "launch_command": [*placement.prefix, *launch_args(engine), *share]})
    return config._replace(engines=tuple(placed), launch_model=None)


async def check_contexts(client: HttpClient, urls: Sequence[str], episode: Episode) -> None:
    """Refuse demand that exceeds the context length of a node's engine."""
    for url in urls:
        _check_context(await _context_of(client, url), episode)


async def _context_of(client: HttpClient, url: str) -> Any:
    return (await read_json(client, "GET", f"{url}/v1/models", b""))["data"][0].get("max_model_len")


async def choose_clients(
    client: HttpClient, members: Sequence[NodeProcess], episode: Episode
) -> tuple[OrdinaryClients | None, str]:
    """Return ordinary clients if all engines can serve them, since any may execute a request; else None, and a note for the report.

    Engines are asked directly, so that no node sees demand before its episode.
    """
    if episode.demand and not episode.demand[0].client.application:
        return None, f"{EXACT_REQUESTS}: the episode does not say who sends its requests."
    contexts, sizes = [], []
    for member in members:
        contexts.append(await _context_of(client, member.url))
        settings = node_settings(Path(member.words[-1]), {}).per_engine()[0]
        if settings.engine.is_fake:
            continue
        monitor = monitor_of(settings, client, settings.engine.url, Clock(), lambda _: None)
        try:
            model, _ = await HttpProbe(client, monitor.root, "", Clock(), monitor.headers, monitor.adapter.kind).served_model()
            sizes.append(await probe(client, monitor.root, monitor.headers, model, chats=episode.has_unlimited_requests))
        except ProbeError as error:
            reason = f"the engine of {member.name} does not end an answer by min_tokens, stop_token_ids and logit_bias"
            return None, f"{EXACT_REQUESTS}: {reason} ({without_secrets(str(error))})."
    return OrdinaryClients(min(filter(None, contexts), default=None), max(sizes, default=ChatSize())), ""


def _check_context(context: float | None, episode: Episode) -> None:
    longest = max((ask.prompt_tokens + ask.output_tokens for ask in episode.demand), default=0)
    if context and 0 < context < longest:
        raise UserError(
            f"env={episode.scenario}: a request has {longest} tokens, but an engine's context length is {context:.0f}; raise "
            "--max-model-len, lower env.workloads.NAME.max_tokens, or use `live_bridge check`, which fits the demand to the engines"
        )
