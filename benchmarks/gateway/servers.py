"""Starts the servers that benchmarks compare, each as a process group."""

import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import NamedTuple

from benchmarks.measure import ROOT, resident_bytes
from live_bridge.engine.process import last_lines
from live_bridge.tools.cluster.local_cluster import reserve_ports

BRIDGE = (sys.executable, "-m", "live_bridge")
ROUTER = "vllm-router==0.1.17"
ROUTER_FOLDER = Path.home() / ".cache" / "wwwserve_bench" / ROUTER.replace("==", "-")
READY_S, END_S = 900.0, 40.0
ALLOWED_CORES = os.sched_getaffinity(0) if hasattr(os, "sched_getaffinity") else {0}
CORES = min(ALLOWED_CORES), max(ALLOWED_CORES)
"""Of the server that is measured, and of its load and its engine."""
NAMES = ("direct", "node", "four-engines", "quoted", "vllm-router")
"""`four-engines` is a node that compares the quotes of four engines for every request.
`quoted` is a node that asks a peer for a quote for every request, and delegates it if the peer is cheaper."""
ON_REQUEST = ("plain",)
"""`plain` is our HTTP server and client as a bare proxy."""


class Missing(Exception):  # noqa: N818 - a reason to leave a row out
    """A server is not available; the text gives the reason."""


class Running(NamedTuple):
    """A server that is ready."""

    url: str
    pid: int
    ready_s: float
    rss_mb: float  # before the first request


@contextmanager
def running(args: Sequence[str], path: str = "/health", core: int | None = None, *, checkout: Path = ROOT) -> Iterator[Running]:
    """Run a server on a free port, which replaces {port} in `args`; it is ready when `path` answers 200.

    errors   Missing, with the end of its output
    """
    [port], start_s = reserve_ports(1), time.perf_counter()
    args = [*(() if core is None else ("taskset", "--cpu-list", str(core))), *(arg.replace("{port}", str(port)) for arg in args)]
    with tempfile.NamedTemporaryFile() as log:
        process = subprocess.Popen(args, cwd=checkout, stdout=log, stderr=log, start_new_session=True)
        try:
            while not _answers(port, path):
                if process.poll() is not None or time.perf_counter() - start_s > READY_S:
                    what = f"is not ready after {READY_S:g} s" if process.returncode is None else f"ended with {process.returncode}"
                    raise Missing(f"{what}: {last_lines(Path(log.name), 3)}")
                time.sleep(0.02)
            url, ready_s = f"http://127.0.0.1:{port}", time.perf_counter() - start_s
            yield Running(url, process.pid, ready_s, resident_bytes("VmRSS", process.pid) / 1e6)
        finally:
            for ending in (signal.SIGTERM, signal.SIGKILL):
                with suppress(ProcessLookupError, subprocess.TimeoutExpired):
                    os.killpg(process.pid, ending)
                    process.wait(END_S)


def _answers(port: int, path: str) -> bool:
    connection = HTTPConnection("127.0.0.1", port, timeout=1.0)
    try:
        connection.request("GET", path)
        return connection.getresponse().status == 200
    except OSError, HTTPException:
        return False
    finally:
        connection.close()


def router(urls: Sequence[str], policy: str) -> list[str]:
    """Return the command of vllm-router, which is installed into an environment of its own on first use.

    errors   Missing
    """
    program = ROUTER_FOLDER / "bin" / "vllm-router"
    if not program.exists():
        print(f"installing {ROUTER} into {ROUTER_FOLDER}", file=sys.stderr)
        for args in ([sys.executable, "-m", "venv", str(ROUTER_FOLDER)], [str(program.with_name("pip")), "install", ROUTER]):
            if (done := subprocess.run(args, capture_output=True, text=True, check=False)).returncode:
                raise Missing(f"{ROUTER} cannot be installed: {done.stderr.strip().splitlines()[-1]}")
    ports = ["--host", "127.0.0.1", "--port", "{port}", "--prometheus-port", str(reserve_ports(1)[0])]
    return [str(program), "--worker-urls", *urls, "--policy", policy, "--log-level", "error", *ports]


def node(urls: Sequence[str], data_dir: Path, *settings: str) -> list[str]:
    """Return the command of a node in front of engines."""
    own = "listen=127.0.0.1:{port}", f"data_dir={data_dir}", "market=quotes"
    return [*BRIDGE, "serve", *(f"--engine={url}" for url in urls), *own, *settings]


@contextmanager
def engine() -> Iterator[str]:
    """Run the instant engine; yields its URL."""
    with running([sys.executable, "-m", "benchmarks.gateway.stub_engine", "{port}"], core=CORES[1]) as stub:
        yield stub.url


@contextmanager
def server(name: str, url: str) -> Iterator[Running]:
    """Run one of NAMES or ON_REQUEST in front of the engine at `url`.

    errors   Missing
    """
    with ExitStack() as stack:
        folder, urls = Path(stack.enter_context(tempfile.TemporaryDirectory())), [url]
        settings = ["engine.kind=openai", "log.level=warning"]
        if name == "four-engines":
            urls += [stack.enter_context(engine()) for _ in range(3)]
        elif name == "quoted":
            founder = node(urls, folder / "peer", *settings, "market=pool", "policy=constant:4-0-4")
            peer = stack.enter_context(running(founder, "/ready", CORES[1]))
            settings += ["market=pool", "policy=constant:4-4-4", f"join=[{peer.url}]"]
        if name == "direct":
            yield Running(url, 0, 0.0, 0.0)
        elif name == "plain":
            yield stack.enter_context(
                running([sys.executable, "-m", "benchmarks.gateway.proxy", "{port}", url], "/ready", CORES[0])
            )
        elif name == "vllm-router":
            yield stack.enter_context(running(router(urls, "round_robin"), core=CORES[0]))
        else:
            yield stack.enter_context(running(node(urls, folder / "node", *settings), "/ready", CORES[0]))
