"""Lets whole nodes run in virtual time. The patches last as long as the interpreter, so never apply them inside pytest."""
# mypy: disable-error-code="assignment, misc"

import asyncio
import os
import time
from collections.abc import Callable
from functools import lru_cache
from typing import Any


def patch(monotonic: Callable[[], float], unix_time: Callable[[], float]) -> None:
    """Call this before importing live_bridge, which binds clocks as default arguments."""
    time.monotonic = time.perf_counter = monotonic
    time.time = unix_time
    time.time_ns = lambda: round(unix_time() * 1e9)
    _replace_threads()
    _save_cpu_time()


def _replace_threads() -> None:
    from live_bridge.scheduler import policy_runner

    class InlineInference:
        def ask(self, policy: Any, seen: tuple[Any, Any]) -> Any:
            return asyncio.get_running_loop().run_in_executor(None, policy_runner.ask, policy, *seen)

        def close(self) -> None:
            """There is no thread to stop."""

    policy_runner.InferenceThread = InlineInference


def _save_cpu_time() -> None:
    """Poll less often, and share the results of pure functions among the nodes."""
    from live_bridge import identity
    from live_bridge.engine import prometheus
    from live_bridge.engine.fake import engine
    from live_bridge.http import client

    os.fsync = lambda _: None  # no host loses power
    engine.GAP_S = 1.0  # between two pieces of a stream
    client.SWEEP_S = 0.5  # between two checks for timeouts
    vars(identity)["crypto_sign_open"] = lru_cache(1024)(vars(identity)["crypto_sign_open"])
    parse = prometheus.samples
    prometheus.samples = lru_cache(4096)(lambda *args: list(parse(*args)))
