from contextlib import closing
from unittest.mock import AsyncMock, Mock

import pytest

from live_bridge.config import NETWORK_FILE, read_settings
from live_bridge.engine.state_file import STATE_FILE, StateFile
from live_bridge.node.factory import INCARNATION_FILE, next_incarnation, prepare_data_dir
from live_bridge.node.storage import Storage
from live_bridge.observability.faults import NetworkProblems
from live_bridge.scheduler.event_log import EventLog
from live_bridge.trade.books import FILE, Books, OpenEscrow
from tests.live_bridge.full_disk import unwritable


@pytest.mark.parametrize("content", [b"", b"garbage" * 100])
async def test_damaged_books_are_kept_and_named_once_the_folder_can_be_written(tmp_path, content):
    (tmp_path / FILE).write_bytes(content)
    (tmp_path / INCARNATION_FILE).write_bytes(content)
    problems = NetworkProblems(Mock())
    with closing(Books.detached()) as books:
        with unwritable(tmp_path / INCARNATION_FILE):
            storage = Storage(tmp_path, next_incarnation(tmp_path), Mock(open_books=books.attach), problems, AsyncMock())
            await storage.open()
        assert "disk" in problems.faults_by_check()
        assert not storage.is_open.is_set() and not books.add_gpu_costs({"m": 1.0})
        await storage.open()
        assert storage.is_open.is_set() and books.add_gpu_costs({"m": 1.0})
    [kept] = tmp_path.glob(f"*/{FILE}")
    assert kept.read_bytes() == content and str(kept.parent) in problems.text_of("books")
    assert not problems.faults_by_check() and next_incarnation(tmp_path) == 2


def test_books_catch_up_on_what_they_could_not_write():
    with closing(Books()) as books:
        books._db.execute("PRAGMA query_only = ON")
        assert not books.open_purchase(OpenEscrow("hold", "seller", books.today, 9))
        books.close_purchase("hold", 4)
        books._db.execute("PRAGMA query_only = OFF")
        assert books.add_gpu_costs({})
        assert books.spent_today_micro() == 4 and not books.unsettled()


@pytest.mark.parametrize("content", [b"", b"\0{garbage"])
def test_damaged_settings_and_engine_states_stop_no_start(tmp_path, content):
    for name in NETWORK_FILE, STATE_FILE:
        (tmp_path / name).write_bytes(content)
    assert StateFile(tmp_path).entry(read_settings(None, {"data_dir": str(tmp_path)}).engine) == {}


def test_a_start_removes_what_killed_writers_have_left(tmp_path, monkeypatch):
    monkeypatch.setattr("live_bridge.observability.json_logs.configure", Mock())
    (tmp_path / "ledger-archive").mkdir()
    litter = ".event_log.1.jsonl.zst.0123456789abcdef", "ledger-archive/.0.jsonl.gz.0123456789abcdef", "event_log.next"
    for name in litter:
        (tmp_path / name).touch()
    prepare_data_dir(Mock(log=Mock(file=None)), tmp_path)
    EventLog(tmp_path / "event_log.jsonl", dict, None, print).close(is_kept=False)
    assert not [name for name in litter if (tmp_path / name).exists()]
