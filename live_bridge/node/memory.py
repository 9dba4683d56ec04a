"""Returns a node's unused memory to the system, so that it levels off in a long run."""

import asyncio
import ctypes
import gc
from collections.abc import Awaitable

INTERVAL_S = 60.0


def release_memory() -> None:
    """Closed connections are reference cycles, and glibc keeps the free space between live allocations until it is trimmed."""
    gc.collect()
    if malloc_trim := getattr(ctypes.CDLL(None), "malloc_trim", None):
        malloc_trim(0)


async def releasing_memory[T](main: Awaitable[T]) -> T:
    """Await `main`, and release memory every INTERVAL_S meanwhile."""

    async def repeat() -> None:
        while True:
            await asyncio.sleep(INTERVAL_S)
            release_memory()

    task = asyncio.create_task(repeat())
    try:
        return await main
    finally:
        task.cancel()
