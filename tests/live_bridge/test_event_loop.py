"""Signals after a command's event loop has ended."""

import asyncio
import resource
import signal

import pytest

from live_bridge.event_loop import run_loop


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_a_signal_has_its_earlier_handler_once_the_loop_has_ended(number):
    async def handle_it():
        asyncio.get_running_loop().add_signal_handler(number, print)
        return signal.getsignal(number)

    before = signal.getsignal(number)
    assert run_loop(handle_it()) != before
    assert signal.getsignal(number) == before


def test_a_loop_may_open_more_sockets_than_the_shell_allows():
    resource.setrlimit(resource.RLIMIT_NOFILE, (1000, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
    run_loop(asyncio.sleep(0))
    assert resource.getrlimit(resource.RLIMIT_NOFILE)[0] > 1000
