"""Sends two servers SIGTERM under chats: paced vLLM behind a node, in turn or together, or nodes behind HAProxy in TCP mode."""

import asyncio
import os
import re
import shutil
import signal
import tempfile
from collections import Counter
from collections.abc import AsyncIterator, Coroutine, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from itertools import count
from pathlib import Path

import openai
from openai.types.chat import ChatCompletionMessageParam

from benchmarks.gateway.servers import BRIDGE, node
from benchmarks.live.engines import INTERPRETER
from benchmarks.measure import ROOT, command_line, report, show
from live_bridge.config import load_profile
from live_bridge.engine.paced.pace import Pace
from live_bridge.engine.process import paced_command
from live_bridge.http.client import HttpClient
from live_bridge.tools.cluster.local_cluster import reserve_ports

PROFILE, CLIENTS, READY_S, PAUSE_S = "l40s_qwen3_4b", 12, 300.0, 4.0
LENGTHS = 20, 50, 100, 150, 400
"""Of the answers in turn, in tokens."""
HAPROXY = """
defaults
    mode tcp
    timeout connect 2s
    timeout client 600s
    timeout server 600s
listen nodes
    bind 127.0.0.1:{}
    option httpchk GET /ready
    server a 127.0.0.1:{} check inter 250ms fall 1
    server b 127.0.0.1:{} check inter 250ms fall 1
"""


async def page(port: int, path: str) -> str:
    """Wait until it has status 200."""
    async with HttpClient() as client, asyncio.timeout(READY_S):
        while True:
            with suppress(OSError), await client.request("GET", f"http://127.0.0.1:{port}{path}") as reply:
                if reply.status == 200:
                    return (await reply.body(1 << 24)).decode()
            await asyncio.sleep(0.1)


class Server:
    def __init__(self, command: Sequence[str], port: int, path: str, checkout: Path) -> None:
        self._command = [word.replace("{port}", str(port)) for word in command]
        self._port, self._path, self._checkout = port, path, checkout

    async def start(self) -> None:
        silent = asyncio.subprocess.DEVNULL
        self._process = await asyncio.create_subprocess_exec(
            *self._command, cwd=self._checkout, stdout=silent, stderr=silent, start_new_session=True
        )
        await page(self._port, self._path)

    async def stop(self) -> None:
        """Signal all of its processes, as systemd does. vLLM then aborts its requests."""
        with suppress(ProcessLookupError):
            os.killpg(self._process.pid, signal.SIGTERM)
        await self._process.wait()


@asynccontextmanager
async def serving(*servers: Server) -> AsyncIterator[None]:
    async with AsyncExitStack() as stack:
        for server in servers:
            stack.push_async_callback(server.stop)
        await asyncio.gather(*(server.start() for server in servers))
        yield


async def chat(client: openai.AsyncOpenAI, model: str, tokens: int, *, is_streamed: bool) -> str:
    """Return how the answer looks to its client."""
    text, reason, create = "", None, client.chat.completions.create
    messages: list[ChatCompletionMessageParam] = [{"role": "user", "content": "Tell me a story."}]
    exact = {"ignore_eos": True}
    try:
        if is_streamed:
            async for chunk in await create(model=model, messages=messages, max_tokens=tokens, extra_body=exact, stream=True):
                for part in chunk.choices:
                    text += part.delta.content or ""
                    reason = part.finish_reason
        else:
            [choice] = (await create(model=model, messages=messages, max_tokens=tokens, extra_body=exact)).choices
            text, reason = choice.message.content or "", choice.finish_reason
    except openai.APIError:
        return "error in a stream" if text else "error"
    return "complete" if reason in ("stop", "length") else "cut, without an error" if text else "empty, without an error"


async def restart_each(servers: Sequence[Server]) -> None:
    for server in servers:
        await asyncio.sleep(PAUSE_S)
        await server.stop()
        await server.start()


async def stop_together(servers: Sequence[Server]) -> None:
    await asyncio.sleep(PAUSE_S)
    await asyncio.gather(*(server.stop() for server in servers))


async def roll(port: int, disturbance: Coroutine[None, None, None], chats: int, retries: int) -> Counter[str]:
    """Send at least so many chats, half of them streamed, and go on until the disturbance is over."""
    seen: Counter[str] = Counter()
    serials = count()

    async def keep_asking() -> None:
        async with openai.AsyncOpenAI(base_url=f"http://127.0.0.1:{port}/v1", api_key="none", max_retries=retries) as client:
            model = (await client.models.list()).data[0].id
            while (serial := next(serials)) < chats or not restarting.done():
                outcome = await chat(client, model, LENGTHS[serial % len(LENGTHS)], is_streamed=serial % 2 == 1)
                seen[outcome] += 1

    restarting = asyncio.create_task(disturbance)
    await asyncio.gather(restarting, *(keep_asking() for _ in range(CLIENTS)))
    return seen


async def roll_engines(checkout: Path, folder: Path, chats: int, *args: str, together: bool) -> Counter[str]:
    """Each engine has places for four requests, so that some wait inside it. Clients do not retry."""
    port, *ports = reserve_ports(4 if together else 3)
    urls, pace = [f"http://127.0.0.1:{one}" for one in ports], Pace(load_profile(PROFILE))
    commands = [paced_command(str(INTERPRETER), pace, url, ["--max-num-seqs", "4", *args]) for url in urls]
    engines = [Server(command, one, "/health", ROOT) for command, one in zip(commands, ports, strict=True)]
    front = Server(node(urls, folder, f"engine.profile={PROFILE}", "policy=local_only"), port, "/ready", checkout)
    async with serving(*engines), serving(front):
        seen = await roll(port, stop_together(engines[:2]) if together else restart_each(engines), chats, retries=0)
        successes = re.findall(
            r'^wwwserve_requests_total\{.*outcome="success".*\} (\S+)', await page(port, "/metrics"), re.MULTILINE
        )
    return seen + Counter({"successes in the metrics": round(sum(map(float, successes)))})


async def roll_nodes(checkout: Path, folder: Path, chats: int) -> Counter[str]:
    """Clients retry as the package openai does by default."""
    port, engine_port, *ports = reserve_ports(4)
    engine = Server([*BRIDGE, "fake-engine", "--profile", PROFILE, "--port", "{port}"], engine_port, "/health", ROOT)
    urls = [f"http://127.0.0.1:{engine_port}"]
    nodes = [Server(node(urls, folder / str(one), "policy=local_only"), one, "/ready", checkout) for one in ports]
    (folder / "haproxy.cfg").write_text(HAPROXY.format(port, *ports), encoding="utf-8")
    balancer = Server(["haproxy", "-f", str(folder / "haproxy.cfg")], port, "/ready", ROOT)
    async with serving(engine), serving(*nodes), serving(balancer):
        return await roll(port, restart_each(nodes), chats, openai.DEFAULT_MAX_RETRIES)


def main() -> None:
    parser = command_line("gateway.restarts", __doc__, "only the chats that the restarts take")
    parser.add_argument("servers", choices=("engines", "together", "nodes"), help="together: two of three engines stop at once")
    parser.add_argument("--shutdown-timeout", type=int, metavar="S", help="let vLLM finish its requests")
    parser.add_argument("--checkout", type=Path, default=ROOT, help="of the nodes, such as that of the last release")
    args = parser.parse_args()
    if args.servers != "nodes" and not INTERPRETER.exists():
        parser.error(f"{args.servers}: needs {INTERPRETER}; run `make vllm`")
    if args.servers == "nodes" and not shutil.which("haproxy"):
        parser.error("nodes: needs haproxy on the PATH; install it")
    with tempfile.TemporaryDirectory() as folder:
        given = args.checkout, Path(folder), 0 if args.quick else 200
        drain = ["--shutdown-timeout", str(args.shutdown_timeout)] if args.shutdown_timeout else []
        run = roll_nodes(*given) if args.servers == "nodes" else roll_engines(*given, *drain, together=args.servers == "together")
        seen = asyncio.run(run)
    show("Two servers get SIGTERM", ("chats", "count"), [(name, str(number)) for name, number in seen.items()])
    report("gateway.restarts", {"servers": args.servers, "chats": seen}, args.json)


if __name__ == "__main__":
    main()
