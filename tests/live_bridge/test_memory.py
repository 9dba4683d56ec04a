"""A node returns unused memory to the system."""

import asyncio
import platform

import pytest

from benchmarks.measure import resident_bytes
from live_bridge.node.memory import INTERVAL_S, releasing_memory
from tests.live_bridge.engine.virtual_clock import in_virtual_time


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="needs glibc")
@in_virtual_time
@pytest.mark.linux
async def test_garbage_between_live_allocations_is_returned():
    async def freed_bytes():
        buffers = [b"x" * 50_000 for _ in range(2000)]
        garbage = buffers[::2]
        garbage.append(garbage)
        before = resident_bytes("RssAnon")
        del buffers[::2], garbage
        await asyncio.sleep(INTERVAL_S + 1.0)
        return before - resident_bytes("RssAnon")

    assert await releasing_memory(freed_bytes()) > 30e6
