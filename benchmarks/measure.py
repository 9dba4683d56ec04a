"""Common parts of the benchmarks: command line, wall-clock and CPU time, spreads, fresh processes, and a JSON report."""

import argparse
import json
import os
import platform
import re
import statistics
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from rich.console import Console
from rich.table import Table

from wwwserve.agents.git_info import source

ROOT = Path(__file__).parent.parent
WIDTH = 110


def command_line(name: str, about: str | None, quick: str) -> argparse.ArgumentParser:
    """Make the command line that benchmarks share.

    name    of the module below benchmarks
    about   its docstring, whose first line is shown
    quick   what --quick leaves out
    """
    command = f"python -m benchmarks.{name}"
    example = f"examples:\n  {command} --quick\n  {command} --json /tmp/{name}.json"
    line = (about or "").partition("\n")[0]
    parser = argparse.ArgumentParser(command, None, line, example, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quick", action="store_true", help=quick)
    parser.add_argument("--json", type=Path, metavar="PATH", help="keep the last line here too")
    return parser


class Rate(NamedTuple):
    """A rate per second of wall-clock time and per second of CPU time. On a shared machine, compare the latter."""

    wall: float
    cpu: float


def rate(work: Callable[[], int], seconds: float) -> Rate:
    """Repeat `work`, which returns how much it did, for about so long."""
    start_s, start_cpu_s, done = time.perf_counter(), time.process_time(), work()
    while time.perf_counter() - start_s < seconds:
        done += work()
    return Rate(done / (time.perf_counter() - start_s), done / (time.process_time() - start_cpu_s))


class Spread(NamedTuple):
    """Median, least and greatest of repeats."""

    median: float
    low: float
    high: float

    def text(self, form: str = ",.0f") -> str:
        """Write it as `median (low .. high)`."""
        return f"{self.median:{form}} ({self.low:{form}} .. {self.high:{form}})"


def spread(values: Sequence[float]) -> Spread:
    """Sum up repeats."""
    return Spread(statistics.median(values), min(values), max(values))


def ratios(above: Sequence[float], below: Sequence[float]) -> Spread:
    """Sum up the ratios of what was measured in pairs."""
    return spread([a / b for a, b in zip(above, below, strict=True)])


class Child(NamedTuple):
    out: str
    cpu_s: float


def child(args: Sequence[str], **environment: str) -> Child:
    """Run a command in the repository's root with other environment variables; SystemExit with its last words when it fails."""
    before_s = sum(os.times()[2:4])
    done = subprocess.run(args, cwd=ROOT, env=os.environ | environment, capture_output=True, text=True, check=False)
    if done.returncode:
        raise SystemExit(f"{' '.join(args)}: ended with {done.returncode}\n{done.stderr[-2000:]}")
    return Child(done.stdout, sum(os.times()[2:4]) - before_s)


def resident_bytes(field: str, pid: int | str = "self") -> int:
    """Read what a process holds in memory (VmRSS) or has held at most (VmHWM), in bytes; 0 when it is gone. Linux only."""
    try:
        text = Path(f"/proc/{pid}/status").read_text(encoding="utf-8")
    except FileNotFoundError, ProcessLookupError:
        return 0
    found = re.search(rf"^{field}:\s+(\d+) kB", text, re.MULTILINE)
    return 1024 * int(found[1]) if found else 0


def cpu_s(pid: int) -> float:
    """Return the CPU time of all threads of a process; 0 when there is none. Linux only."""
    with suppress(OSError):
        return sum(int(file.read_text().split()[0]) for file in Path(f"/proc/{pid}/task").glob("*/schedstat")) / 1e9
    return 0.0


def show(title: str, columns: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
    """Print a table; the first column is the name of its row."""
    table = Table(title=title, title_justify="left")
    for index, column in enumerate(columns):
        table.add_column(column, justify="right" if index else "left")
    for row in rows:
        table.add_row(*row)
    Console(width=WIDTH).print(table)


def processor() -> str:
    """Name the CPU and its cores."""
    info = Path("/proc/cpuinfo")
    match = re.search(r"^model name\s*: (.+)", info.read_text(encoding="utf-8"), re.MULTILINE) if info.exists() else None
    return f"{os.cpu_count()} x {match[1] if match else platform.machine()}"


def report(name: str, figures: Mapping[str, Any], path: Path | None = None) -> None:
    """Print the figures of a benchmark as its last line, in JSON, with the commit and the machine's load; `path` gets a copy."""
    machine = {"host": processor(), "cpus": os.cpu_count(), "load": list(os.getloadavg())}
    line = json.dumps({"benchmark": name, **machine, **source()._asdict(), **figures})
    if path is not None:
        path.write_text(line + "\n", encoding="utf-8")
    print(line)
