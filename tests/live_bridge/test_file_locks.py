"""Some cluster file systems have no flock, or no locks at all."""

import errno
import fcntl
import os
import subprocess
import sys
from contextlib import closing
from unittest.mock import Mock

import pytest

from live_bridge.errors import UserError
from live_bridge.ledger.sqlite import SqliteStore
from live_bridge.scheduler.event_log import EventLog, read


@pytest.fixture(autouse=True)
def without_flock(monkeypatch):
    monkeypatch.setattr(fcntl, "flock", Mock(side_effect=OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))))


def test_a_second_node_is_refused_without_flock(tmp_path):
    program = "import fcntl, sys; fcntl.lockf(file := open('log.lock', 'w'), fcntl.LOCK_EX); print(flush=True); sys.stdin.read()"
    with subprocess.Popen([sys.executable, "-c", program], cwd=tmp_path, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as first:
        first.stdout.readline()
        with pytest.raises(UserError, match="another node"):
            EventLog(tmp_path / "log.jsonl", dict, None, print)
    EventLog(tmp_path / "log.jsonl", dict, None, print).close()


def test_the_event_log_warns_and_works_without_any_locks(tmp_path, monkeypatch):
    monkeypatch.setattr(fcntl, "lockf", fcntl.flock)
    warning = Mock()
    monkeypatch.setattr("live_bridge.scheduler.event_log._LOG.warning", warning)
    with closing(EventLog(tmp_path / "log.jsonl", dict, None, print)) as log:
        log.write([1])
    assert list(read(tmp_path / "log.jsonl"))[1:] == [[1]]
    assert tmp_path in warning.call_args.args


async def test_a_ledger_is_written_without_flock(tmp_path):
    await SqliteStore(tmp_path / "ledger.sqlite").close()
    await SqliteStore(tmp_path / "ledger.sqlite", make=False).close()  # refuses a file without tables
    fcntl.flock.assert_called()
