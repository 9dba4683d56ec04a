"""Fixtures for the tools that start processes."""

import io
import os
import signal
import uuid
from contextlib import redirect_stderr, redirect_stdout
from subprocess import CompletedProcess
from types import SimpleNamespace

import pytest

from live_bridge.tools.traffic import scenario
from tests.live_bridge.tools.processes import marked
from wwwserve.agents.evaluation import record_episode


def record_here(command, **_):
    with redirect_stdout(io.StringIO()), redirect_stderr(io.StringIO()) as errors:
        status = record_episode.main(command[command.index("record") + 1 :])
    return CompletedProcess(command, status, "", errors.getvalue())


@pytest.fixture(autouse=True)
def _record_in_process(request, monkeypatch):
    """Starting `wwwserve record` takes seconds, so only end-to-end tests start it."""
    if not any(map(request.node.get_closest_marker, ("e2e", "slow"))):
        monkeypatch.setattr(scenario, "subprocess", SimpleNamespace(run=record_here))


@pytest.fixture
def mark():
    """Identifies a test's processes, none of which may outlive it. `tmp_path.name` would not: it repeats across workers."""
    value = uuid.uuid4().hex
    yield value
    left = marked(value)
    for pid in left:
        os.kill(pid, signal.SIGKILL)
    assert left == set()
