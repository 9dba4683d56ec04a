"""Episodes are recorded in the tests' own process: starting `wwwserve record` takes seconds. End-to-end tests start it."""

import io
from contextlib import redirect_stderr, redirect_stdout
from subprocess import CompletedProcess
from types import SimpleNamespace

import pytest

from live_bridge.tools import scenario
from wwwserve.agents.evaluation import record_episode


def record_here(command, **_):
    with redirect_stdout(io.StringIO()), redirect_stderr(io.StringIO()) as errors:
        status = record_episode.main(command[command.index("record") + 1 :])
    return CompletedProcess(command, status, "", errors.getvalue())


@pytest.fixture(autouse=True)
def _record_in_process(request, monkeypatch):
    if not any(map(request.node.get_closest_marker, ("e2e", "slow"))):
        monkeypatch.setattr(scenario, "subprocess", SimpleNamespace(run=record_here))
