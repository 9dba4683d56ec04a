"""A file is there whole or not at all, also when the process is killed in the middle."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from wwwserve.atomic_io import write_results, write_whole

ROOT = Path(__file__).parents[1]
WRITER = """
import sys
from pathlib import Path
from wwwserve.atomic_io import write_whole
for generation in range(1_000_000):
    write_whole(Path(sys.argv[1]), b"%09d" % generation * 100_000)
    print(generation, flush=True)
"""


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
