"""Keeps a shared device busy in place of an engine that is idle or released: `python ballast.py cpu|gpu URL`.

A GPU, like a core, serves its busy processes in turn. With one ballast for each engine, their number never changes, so each
engine gets the same share whatever the others do. This file runs in vLLM's Python, which has torch and not this project.
"""

import hashlib
import http.client
import importlib
import json
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from typing import Any
from urllib.parse import urlsplit

POLL_S = 0.02
CYCLES = 4_000_000
"""Of one kernel: about 2 ms."""


def watch(url: str, is_idle: threading.Event) -> None:
    """Follow the engine's count of open requests. One that does not answer is released, or starts."""
    while True:
        connection = http.client.HTTPConnection(urlsplit(url).netloc, timeout=10.0)
        with suppress(OSError, http.client.HTTPException), closing(connection):
            while True:
                connection.request("GET", "/load")
                response = connection.getresponse()
                body = response.read()
                if response.status == 200 and json.loads(body)["server_load"] > 0:
                    is_idle.clear()
                else:
                    is_idle.set()
                time.sleep(POLL_S)
        is_idle.set()
        time.sleep(10 * POLL_S)


def gpu_work() -> Iterator[None]:
    """Run kernels that only wait. The next ones are queued before these end, so that no time slice is cut short."""
    cuda = importlib.import_module("torch").cuda
    running: list[Any] = []
    while True:
        queued = [cuda.Event(blocking=True) for _ in range(cuda.device_count())]
        for device, event in enumerate(queued):
            with cuda.device(device):
                cuda._sleep(CYCLES)  # noqa: SLF001 - no public kernel takes time without power and memory bandwidth
                cuda._sleep(CYCLES)  # noqa: SLF001
                event.record()
        for event in running:
            event.synchronize()
        running = queued
        yield


def cpu_work() -> Iterator[None]:
    block = bytes(2**20)
    while True:
        hashlib.sha256(block)  # lets the other thread run
        yield


def main(device: str, url: str) -> None:
    is_idle = threading.Event()
    is_idle.set()
    threading.Thread(target=watch, args=(url, is_idle), daemon=True).start()
    for _ in gpu_work() if device == "gpu" else cpu_work():
        is_idle.wait()


if __name__ == "__main__":
    main(*sys.argv[1:])
