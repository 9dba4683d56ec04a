"""Runs jobs in parallel processes and caches their results under a digest of all inputs.

A stopped command continues from the cached results; jobs with changed inputs run again.
"""

import hashlib
import json
import sys
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ProcessPoolExecutor, as_completed
from concurrent.futures.process import BrokenProcessPool
from dataclasses import dataclass
from functools import wraps
from importlib.resources import files
from multiprocessing import active_children, get_context
from pathlib import Path
from typing import Any

from wwwserve.agents.cpus import available_cpus
from wwwserve.agents.progress import progress_bar
from wwwserve.agents.signals import exit_status, interrupt_on_sigterm
from wwwserve.conf import ConfigError


@dataclass(frozen=True)
class Job:
    """A function that writes its result to `path` atomically."""

    label: str
    path: Path  # its name holds a `digest`
    work: Callable[[Path], None]  # is sent to another process
    weight: int = 1  # the heaviest begin first


def resumable(main: Callable[[Sequence[str]], int]) -> Callable[[Sequence[str]], int]:
    """Let a command that continues where it was stopped end without a traceback on Ctrl-C, SIGTERM or wrong settings."""

    @wraps(main)
    def run(arguments: Sequence[str]) -> int:
        try:
            with interrupt_on_sigterm():
                return main(arguments)
        except ConfigError as error:
            print(error, file=sys.stderr)
            return 2
        except (OSError, BrokenProcessPool) as error:  # a full disk, or a process that the system has killed
            print(f"{error}\nfinished results are kept; run the same command again to continue", file=sys.stderr)
            return 1
        except KeyboardInterrupt as stop:
            print("stopped; run the same command again to continue", file=sys.stderr)
            return exit_status(stop)

    return run


def digest(depends: Any, sources: Sequence[str]) -> str:
    """Digest plain values, and source files as patterns in the packages of `wwwserve`. Caches use `fingerprint`."""
    found = hashlib.sha256(json.dumps(depends, sort_keys=True, default=str).encode())
    for pattern in sources:
        package, _, rest = pattern.partition("/")
        paths = sorted(Path(str(files(f"wwwserve.{package}" if package else "wwwserve"))).glob(rest))
        assert paths, f"{pattern} names no file"
        for path in paths:
            found.update(path.name.encode() + path.read_bytes())
    return found.hexdigest()[:20]


def run_jobs(title: str, jobs: Iterable[Job], workers: int | None = None) -> None:
    """Run the jobs without cached results, in `workers` processes; None: one per core, at most 8."""
    missing = sorted({job.path: job for job in jobs if not job.path.exists()}.values(), key=lambda job: -job.weight)
    if not missing:
        return
    others = set(active_children())
    pool = ProcessPoolExecutor(workers or min(available_cpus(), 8), mp_context=get_context("spawn"))
    try:
        with progress_bar(title, sum(job.weight for job in missing)) as advance:
            running = {pool.submit(job.work, job.path): job for job in missing}
            for done in as_completed(running):
                done.result()
                advance(running[done].weight)
                print(f"done: {running[done].label}", file=sys.stderr, flush=True)
    except KeyboardInterrupt:
        for worker in set(active_children()) - others:
            worker.terminate()
        raise
    finally:
        pool.shutdown(cancel_futures=True)
