"""A file is there whole or not at all, also when the process is killed in the middle."""

import fcntl
import os
import signal
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest

from wwwserve.atomic_io import remove_leftovers, write_results, write_whole

ROOT = Path(__file__).parents[1]
WRITER = """
import sys
from pathlib import Path
from wwwserve.atomic_io import write_whole
for generation in range(1_000_000):
    write_whole(Path(sys.argv[1]), b"%09d" % generation * 100_000)
    print(generation, flush=True)
"""
STALLED_WRITER = """
import sys
from pathlib import Path
from wwwserve.atomic_io import temporary_file, temporary_folder
with temporary_file(Path(sys.argv[1], "x")), temporary_folder(Path(sys.argv[1], "y")) as folder:
    (folder / "part").touch()
    print(flush=True)
    sys.stdin.read()
"""
LEFTOVER = ".x.0123456789abcdef"


def test_a_file_is_replaced_and_nothing_is_left_beside_it(tmp_path: Path) -> None:
    write_whole(tmp_path / "x.json", b"1")
    write_whole(tmp_path / "x.json", b"22")
    assert (tmp_path / "x.json").read_bytes() == b"22"
    assert [path.name for path in tmp_path.iterdir()] == ["x.json"]


def test_results_with_a_value_that_is_not_finite_are_never_written(tmp_path: Path) -> None:
    with pytest.raises(ValueError, match="JSON compliant"):
        write_results(tmp_path / "x.json", {"value": float("nan")})
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("until", [1, 4, 9])
def test_a_killed_writer_leaves_a_whole_file(tmp_path: Path, until: int) -> None:
    target = tmp_path / "x"
    writer = subprocess.Popen([sys.executable, "-c", WRITER, str(target)], cwd=ROOT, stdout=subprocess.PIPE, text=True)
    assert writer.stdout is not None
    for line in writer.stdout:
        if int(line) == until:
            break
    os.kill(writer.pid, signal.SIGKILL)
    writer.stdout.close()
    writer.wait()
    content = target.read_bytes()
    assert content == content[:9] * 100_000


def test_temporary_files_and_folders_are_removed_only_once_their_writer_is_dead(tmp_path: Path) -> None:
    others = {tmp_path / name for name in ("x", ".x.swp", LEFTOVER[1:])}
    for other in others:
        other.touch()
    command = [sys.executable, "-c", STALLED_WRITER, str(tmp_path)]
    with subprocess.Popen(command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as writer:
        assert writer.stdout and writer.stdout.readline()
        in_use = set(tmp_path.rglob("*"))
        remove_leftovers(tmp_path)
        assert set(tmp_path.rglob("*")) == in_use > others
        writer.kill()
    remove_leftovers(tmp_path)
    assert set(tmp_path.rglob("*")) == others


def test_a_write_removes_the_leftovers_of_its_own_file(tmp_path: Path) -> None:
    other = ".y.0123456789abcdef"
    for name in LEFTOVER, other:
        (tmp_path / name).touch()
    write_whole(tmp_path / "x", b"1")
    assert {path.name for path in tmp_path.iterdir()} == {"x", other}


def test_a_write_survives_a_removal_just_before_its_lock(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def late_lock(handle: int, operation: int) -> None:
        monkeypatch.undo()
        remove_leftovers(tmp_path)
        fcntl.flock(handle, operation)

    monkeypatch.setattr(fcntl, "flock", late_lock)
    write_whole(tmp_path / "x", b"1")
    assert [path.read_bytes() for path in tmp_path.iterdir()] == [b"1"]


def test_without_locks_only_old_temporary_files_are_removed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fcntl, "flock", Mock(side_effect=OSError))
    leftover = tmp_path / LEFTOVER
    leftover.touch()
    write_whole(tmp_path / "x", b"1")
    os.utime(leftover, (0, 0))
    remove_leftovers(tmp_path)
    assert not leftover.exists()
