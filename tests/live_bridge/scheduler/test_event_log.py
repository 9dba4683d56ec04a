"""The event log: on its way to the OS before any effect, whole after a crash, and nothing lost when it goes on in another file."""

import asyncio
import errno
import os
import random
import resource
import signal
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest
import uvloop
from hypothesis import given
from hypothesis import strategies as st

from live_bridge.errors import UserError
from live_bridge.scheduler import event_log as event_logs
from live_bridge.scheduler.event_log import EventLog, read, versions

HEADER = {"format": 1, "me": "ab" * 20, "key": (1 << 63) - 25, "terms": {"duel_rate": 0.1, "judges": 3}, "slo_s": 200.0}
ROOT = Path(__file__).parents[3]


def broken(error):
    raise AssertionError(f"the disk was well, and yet: {error}")


def begin(path, **more):
    return EventLog(path, lambda: HEADER, **{"soon": None, "failed": broken, **more})


def event(k):
    return [["arrive", k / 3, f"ab.1.{k}", 100 + k, 20], [["start", f"ab.1.{k}"]]]


def test_what_is_written_is_read_back_bit_for_bit(tmp_path):
    path = tmp_path / "data" / "event_log.jsonl"
    lines = [event(k) for k in range(50)] + [
        [["load", 1e-308, 0, 0.1 + 0.2], []],
        [["tick", 1.0, 2.0, {"é\n": 3}], [["unstake", 1 << 62]]],
    ]
    event_log = begin(path)
    for line in lines:
        event_log.write(line)
    event_log.close()
    head, *found = read(path)
    assert {name: head[name] for name in HEADER} == HEADER
    assert found == lines
    assert [type(value) for value in found[50][0]] == [str, float, int, float]


def test_the_header_says_what_wrote_it(tmp_path):
    begin(tmp_path / "event_log.jsonl").close()
    head = next(read(tmp_path / "event_log.jsonl"))
    assert head["versions"] == versions()
    assert set(head["versions"]) == {"wwwserve", "python"}
    assert head["key"] == HEADER["key"]


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
def test_a_line_is_with_the_os_before_any_task_that_follows_it_runs(tmp_path, run):
    path = tmp_path / "event_log.jsonl"
    seen = []

    async def effect(k):
        seen.append((k, [line[0][2] for line in list(read(path))[1:]]))

    async def life():
        event_log = begin(path, soon=asyncio.get_running_loop().call_soon)
        woken = asyncio.get_running_loop().create_future()

        async def waiter():
            await woken
            await effect("woken")

        waiting = asyncio.create_task(waiter())
        await asyncio.sleep(0)
        for k in range(3):
            event_log.write(event(k))
            if k == 1:
                woken.set_result(None)
        tasks = [asyncio.create_task(effect(k)) for k in range(2)]
        await asyncio.gather(waiting, *tasks)
        event_log.write(event(9))
        await asyncio.create_task(effect("later"))
        event_log.close()

    run(life())
    first = ["ab.1.0", "ab.1.1", "ab.1.2"]
    assert dict(seen[:3]) == {0: first, 1: first, "woken": first}
    assert seen[3] == ("later", [*first, "ab.1.9"])


def test_one_turn_of_the_loop_is_one_write(tmp_path, monkeypatch):
    calls = []
    write = os.write
    monkeypatch.setattr(event_logs.os, "write", lambda file, raw: calls.append(len(raw)) or write(file, raw))

    async def life():
        event_log = begin(tmp_path / "event_log.jsonl", soon=asyncio.get_running_loop().call_soon)
        for k in range(200):
            event_log.write(event(k))
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        assert len(calls) == 1
        event_log.close()

    asyncio.run(life())
    assert len(list(read(tmp_path / "event_log.jsonl"))) == 201


@pytest.mark.parametrize("cut", [1, 7, 30])
def test_a_torn_last_line_is_left_out_with_a_warning(tmp_path, caplog, cut):
    path = tmp_path / "event_log.jsonl"
    event_log = begin(path)
    for k in range(5):
        event_log.write(event(k))
    event_log.close()
    path.write_bytes(path.read_bytes()[:-cut])
    assert list(read(path))[1:] == [event(k) for k in range(4)]
    assert [record.levelname for record in caplog.records] == ["WARNING"]
    assert caplog.records[0].line == 6


@given(cut=st.integers(0, 2_000))
def test_however_short_the_file_is_cut_the_lines_before_the_cut_are_read(tmp_path_factory, cut):
    path = tmp_path_factory.mktemp("cut") / "event_log.jsonl"
    event_log = begin(path)
    lines = [event(k) for k in range(20)]
    for line in lines:
        event_log.write(line)
    event_log.close()
    raw = path.read_bytes()
    kept = raw[: min(cut, len(raw))]
    path.write_bytes(kept)
    whole = kept.count(b"\n")
    assert list(read(path))[1:] == lines[: max(whole - 1, 0)]


def test_a_damaged_line_in_the_middle_is_an_error_that_names_it(tmp_path):
    path = tmp_path / "event_log.jsonl"
    event_log = begin(path)
    for k in range(4):
        event_log.write(event(k))
    event_log.close()
    lines = path.read_bytes().splitlines(keepends=True)
    lines[2] = b'[["arrive",0.3\n'
    path.write_bytes(b"".join(lines))
    with pytest.raises(UserError, match=r"event_log.jsonl: line 3 is damaged .*only up to there"):
        list(read(path))


@pytest.mark.parametrize("value", [float("inf"), float("-inf"), float("nan")])
@pytest.mark.parametrize(
    "wrap", [lambda x: [["load", 1.0, x], []], lambda x: [["tick", 1.0, {"a": [x]}], []], lambda x: [["a"], [("b", x)]]]
)
def test_a_number_that_json_would_lose_is_refused(tmp_path, value, wrap):
    event_log = begin(tmp_path / "event_log.jsonl")
    with pytest.raises(ValueError, match="event log: a number must be finite"):
        event_log.write(wrap(value))
    event_log.write([["answer", None, "null"], []])
    event_log.close()
    assert list(read(tmp_path / "event_log.jsonl"))[1:] == [[["answer", None, "null"], []]]


def test_a_value_that_json_has_no_form_for_is_refused_and_leaves_no_half_line(tmp_path):
    event_log = begin(tmp_path / "event_log.jsonl")
    with pytest.raises(TypeError):
        event_log.write([["arrive", object()], []])
    event_log.write(event(1))
    event_log.close()
    assert list(read(tmp_path / "event_log.jsonl"))[1:] == [event(1)]


def test_each_run_has_files_of_its_own_and_earlier_ones_stay(tmp_path):
    path = tmp_path / "event_log.jsonl"
    for run in range(1, 4):
        event_log = begin(path)
        event_log.write(event(run))
        event_log.close()
    assert sorted(file.name for file in tmp_path.glob("*.jsonl")) == ["event_log.1.jsonl", "event_log.2.jsonl", "event_log.jsonl"]
    for name, run in (("event_log.1.jsonl", 1), ("event_log.2.jsonl", 2), ("event_log.jsonl", 3)):
        assert list(read(tmp_path / name))[1:] == [event(run)]


def test_a_run_begins_beside_a_torn_or_foreign_file_and_those_of_an_earlier_version(tmp_path):
    path = tmp_path / "event_log.jsonl"
    (tmp_path / "event_log.3.0.jsonl").write_bytes(b"")
    for k, left in enumerate([b'{"life":', b"", b"[1]\n", b"\0" * 50], 4):
        path.write_bytes(left)
        begin(path).close()
        assert len(list(read(path))) == 1
        assert (tmp_path / f"event_log.{k}.jsonl").read_bytes() == left


def numbered(folder):
    return sorted(folder.glob("event_log.[0-9]*.jsonl"), key=lambda file: int(file.name.split(".")[1]))


def test_a_full_file_is_followed_by_one_that_begins_with_the_state_after_it(tmp_path, monkeypatch):
    monkeypatch.setattr(event_logs, "FILE_BYTES", 2_000)
    path = tmp_path / "event_log.jsonl"
    written = []
    event_log = EventLog(path, lambda: {"state": len(written), "long": "x" * 5_000}, None, broken)
    for k in range(300):
        written.append(event(k))
        event_log.write(event(k))
    event_log.close()
    files = [*numbered(tmp_path), path]
    assert len(files) > 8
    found = []
    for file in files:
        head, *lines = read(file)
        assert head["state"] == len(found)
        assert 0 < file.stat().st_size <= 5_000 + 2_000 + 400
        found += lines
    assert found == written
    assert not list(tmp_path.glob("*.next"))


def test_closed_files_are_compressed_and_keep_their_lines_number_and_age(tmp_path):
    path = tmp_path / "event_log.jsonl"
    for run in range(3):
        event_log = begin(path)
        event_log.write(event(run))
        event_log.close()
    first, second = numbered(tmp_path)
    os.utime(first, (1000, 1000))
    second.with_name(f"{second.name}.zst").write_bytes(b"left by a crash")
    assert event_logs.closed_files(path) == {first: 1, second: 2}
    event_log.compress()
    assert not numbered(tmp_path)
    assert [list(read(file))[1:] for file in (first, tmp_path / "event_log.2.jsonl.zst")] == [[event(0)], [event(1)]]
    begin(path).close()
    assert numbered(tmp_path) == [tmp_path / "event_log.3.jsonl"]
    assert event_log.prune(2000.0) == 1


def test_a_file_is_followed_by_another_when_it_is_a_day_old(tmp_path):
    path = tmp_path / "event_log.jsonl"
    event_log = begin(path)
    event_log.write(event(1))
    event_log._begun_s -= event_logs.FILE_S
    event_log.write(event(2))
    event_log.write(event(3))
    event_log.close()
    assert list(read(tmp_path / "event_log.1.jsonl"))[1:] == [event(1), event(2)]
    assert list(read(path))[1:] == [event(3)]


def test_old_files_are_deleted_those_of_the_run_under_way_too(tmp_path, monkeypatch):
    monkeypatch.setattr(event_logs, "FILE_BYTES", 400)
    path = tmp_path / "event_log.jsonl"
    begin(path).close()
    event_log = begin(path)
    for k in range(50):
        event_log.write(event(k))
    files = numbered(tmp_path)
    for k, file in enumerate(files):
        os.utime(file, (1000 * k, 1000 * k))
    os.utime(path, (0, 0))
    (tmp_path / "event_log.mine.jsonl").touch()
    assert event_log.prune(3500.0) == 4
    assert [file for file in files if file.exists()] == files[4:]
    assert event_log.prune(1e12) == len(files) - 4
    event_log.write(event(99))
    event_log.close()
    assert list(read(path))[-1] == event(99)
    assert (tmp_path / "event_log.mine.jsonl").exists()


def test_the_oldest_files_are_deleted_when_there_are_too_many_but_none_of_an_earlier_version(tmp_path, monkeypatch):
    monkeypatch.setattr(event_logs, "FILE_BYTES", 2_000)
    released = [tmp_path / f"event_log.{k}.jsonl" for k in (1, 2)]
    for file in released:
        file.write_bytes(b'{"format":9}\n' + b"[]\n" * 3_000)
    event_log = begin(tmp_path / "event_log.jsonl", most_bytes=10_000)
    for k in range(500):
        event_log.write(event(k))
    event_log.close()
    *old, oldest = sorted(set(numbered(tmp_path)) - set(released), key=lambda file: -file.stat().st_mtime_ns)
    assert 3 <= len(old) <= 5 and int(oldest.name.split(".")[1]) > 10
    assert all(file.exists() for file in released)


def test_a_log_that_is_not_kept_leaves_no_file_and_an_earlier_one_in_its_place(tmp_path):
    path = tmp_path / "event_log.jsonl"
    first = begin(path)
    first.write(event(1))
    first.close()
    second = begin(path, soon=lambda _: None)
    second.write(event(2))
    second.close(is_kept=False)
    assert list(read(path))[1:] == [event(1)]
    assert not numbered(tmp_path)


def test_a_header_that_fails_leaves_the_full_file_in_use_and_is_not_made_again_at_once(tmp_path, monkeypatch):
    monkeypatch.setattr(event_logs, "FILE_BYTES", 2_000)
    calls = []

    def header():
        calls.append(1)
        if len(calls) == 2:
            raise LookupError("a bug")
        return HEADER

    event_log = EventLog(tmp_path / "event_log.jsonl", header, None, broken)
    failed = 0
    for k in range(45):
        try:
            event_log.write(event(k))
        except LookupError:
            failed += 1
    event_log.close()
    assert failed == 1
    assert [line for file in [*numbered(tmp_path), tmp_path / "event_log.jsonl"] for line in list(read(file))[1:]] == [
        event(k) for k in range(45)
    ]


def test_a_file_that_a_log_rotation_moves_away_loses_no_line(tmp_path):
    path = tmp_path / "event_log.jsonl"
    event_log = begin(path)
    event_log.write(event(1))
    path.rename(tmp_path / "taken.jsonl")
    event_log.write(event(2))
    event_log.close()
    assert list(read(tmp_path / "taken.jsonl"))[1:] == [event(1), event(2)]


@pytest.mark.parametrize("operation", ["rename", "unlink"])
def test_a_full_file_that_cannot_be_renamed_or_an_old_one_that_cannot_be_deleted_loses_no_line(tmp_path, monkeypatch, operation):
    path, failures, original = tmp_path / "event_log.jsonl", [], getattr(Path, operation)

    def refuse(file, *args, **keywords):
        if file.suffix == ".jsonl":
            raise PermissionError(file)
        return original(file, *args, **keywords)

    event_log = begin(path, failed=failures.append, most_bytes=1 if operation == "unlink" else 1e9)
    event_log.flush()
    monkeypatch.setattr(Path, operation, refuse)
    for k in range(4):
        event_log._begun_s -= event_logs.FILE_S
        event_log.write(event(k))
    event_log.close()
    assert failures
    assert [line for file in [*numbered(tmp_path), path] for line in list(read(file))[1:]] == [event(k) for k in range(4)]


def test_two_nodes_cannot_share_a_journal(tmp_path):
    path = tmp_path / "event_log.jsonl"
    event_log = begin(path)
    with pytest.raises(UserError, match=r"event_log\.jsonl: another node writes here; give each node a separate data_dir"):
        begin(path)
    event_log.write(event(1))
    event_log.close()
    begin(path).close()
    assert list(read(tmp_path / "event_log.1.jsonl"))[1:] == [event(1)]


def test_a_full_disk_is_told_and_what_was_held_follows_when_there_is_room(tmp_path, monkeypatch):
    path = tmp_path / "event_log.jsonl"
    told = []
    event_log = begin(path, failed=told.append)
    event_log.write(event(0))
    write = os.write
    room = [11]

    def short(file, raw):
        if room[0] == 0:
            raise OSError(errno.ENOSPC, "No space left on device")
        taken = write(file, bytes(raw[: room[0]]))
        room[0] -= taken
        return taken

    monkeypatch.setattr(event_logs.os, "write", short)
    event_log.write(event(1))
    event_log.write(event(2))
    assert [error.errno for error in told] == [errno.ENOSPC] * 2
    assert list(read(path))[1:] == [event(0)]  # eleven bytes of the next line are there: torn, and left out
    monkeypatch.setattr(event_logs.os, "write", write)
    event_log.write(event(3))
    event_log.close()
    assert list(read(path))[1:] == [event(k) for k in range(4)]


@pytest.mark.linux
def test_a_file_that_cannot_be_begun_leaves_the_full_one_in_use(tmp_path, monkeypatch):
    monkeypatch.setattr(event_logs, "FILE_BYTES", 2_000)
    path = tmp_path / "event_log.jsonl"
    told = []
    event_log = begin(path, failed=told.append)
    event_log.flush()
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    in_use = len(list(Path("/proc/self/fd").iterdir()))
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(int(name.name) for name in Path("/proc/self/fd").iterdir()), hard))
    try:
        for k in range(40):
            event_log.write(event(k))
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
    assert told and {error.errno for error in told} == {errno.EMFILE}
    assert list(read(path))[1:] == [event(k) for k in range(40)]
    for k in range(40):
        event_log.write(event(k))
    event_log.close()
    assert len(numbered(tmp_path)) > 0
    assert len(list(Path("/proc/self/fd").iterdir())) <= in_use


@pytest.mark.long
def test_after_kill_9_every_line_that_had_an_effect_is_there(tmp_path):
    program = f"""
        import asyncio, itertools, os
        from pathlib import Path
        from live_bridge.scheduler.event_log import EventLog

        async def say(k):
            os.write(1, b"%d\\n" % k)

        async def life():
            soon = asyncio.get_running_loop().call_soon
            journal = EventLog(Path({str(tmp_path / "event_log.jsonl")!r}), lambda: {{"format": 1}}, soon, print)
            for k in itertools.count():
                journal.write([["arrive", float(k)], []])
                await asyncio.create_task(say(k))

        asyncio.run(life())
    """
    chance = random.Random(3)
    for _ in range(2):
        child = subprocess.Popen([sys.executable, "-c", textwrap.dedent(program)], cwd=ROOT, stdout=subprocess.PIPE)
        seen = child.stdout.readline() and child.stdout.read(chance.randrange(50, 4_000))
        child.send_signal(signal.SIGKILL)
        seen += child.stdout.read()
        child.wait()
        child.stdout.close()
        effects = int(seen.splitlines()[-2])
        _, *lines = read(tmp_path / "event_log.jsonl")
        assert len(lines) > effects
        assert [line[0][1] for line in lines] == [float(k) for k in range(len(lines))]
