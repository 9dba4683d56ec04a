"""Runs jobs in parallel processes and keeps the result of each in a file.

A stopped command continues from those files. No process outlives its parent.
"""

import hashlib
import io
import json
import mmap
import os
import pickle
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Executor, wait
from concurrent.futures.process import BrokenProcessPool
from contextlib import ExitStack, contextmanager, redirect_stderr, suppress
from dataclasses import dataclass
from functools import cache, partial, wraps
from importlib.resources import files
from multiprocessing import current_process, parent_process, resource_tracker
from pathlib import Path
from tempfile import TemporaryFile
from typing import IO, Any
from unittest.mock import patch

from wwwserve.agents.cpus import available_cpus
from wwwserve.agents.progress import progress_bar
from wwwserve.agents.signals import exit_status, interrupt_on_sigterm
from wwwserve.conf import ConfigError
from wwwserve.type_hints import quote_hints_within

_TICKS = 100
"""Steps of the progress bar for each unit of a job's weight."""


@dataclass(frozen=True)
class Job:
    """A function that writes its result to `path` atomically."""

    label: str
    path: Path  # the job is done once it exists
    work: Callable[[Path], None]  # is sent to another process
    weight: int = 1  # the heaviest begin first


Progress = Callable[[Job], float]
"""Returns the finished share of a job."""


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


def run_jobs(title: str, jobs: Iterable[Job], workers: int | None = None, *, progress: Progress = lambda _: 0.0) -> None:
    """Run the jobs without cached results, in `workers` processes; None: one per core, at most 8; 0: in this process."""
    missing = sorted({job.path: job for job in jobs if not job.path.exists()}.values(), key=lambda job: -job.weight)
    if not missing:
        return
    shown = dict.fromkeys(missing, 0)
    with progress_bar(title, _TICKS * sum(job.weight for job in missing)) as advance:
        for finished in _run_here(missing) if workers == 0 else _run_in_processes(missing, workers):
            for job in list(shown):
                ticks = max(shown[job], round(_TICKS * job.weight * max(progress(job), job in finished)))
                advance(ticks - shown[job])
                shown[job] = ticks
            for job in finished:
                del shown[job]
                print(f"done: {job.label}", file=sys.stderr, flush=True)


def _run_here(jobs: Sequence[Job]) -> Iterator[list[Job]]:
    for job in jobs:
        job.work(job.path)
        yield [job]


def _run_in_processes(jobs: Sequence[Job], workers: int | None) -> Iterator[list[Job]]:
    """Yield the jobs that have just finished, at least once a second."""
    for job in jobs:
        quote_hints_within(job.work)
    with worker_pool(min(workers or min(available_cpus(), 8), len(jobs))) as pool:
        running = {pool.submit(job.work, job.path): job for job in jobs}
        while running:
            done = wait(running, timeout=1.0, return_when=FIRST_COMPLETED).done
            for future in done:
                future.result()
            yield [running.pop(future) for future in done]


@contextmanager
def worker_pool(workers: int) -> Iterator[Executor]:
    """Start processes that an error in the block, or the end of this process, kills. They never run `__main__` again."""
    import loky.backend.resource_tracker  # it takes the name of joblib's start method, which a sweep may need

    with silent_resource_trackers():
        loky.backend.resource_tracker.ensure_running()
        resource_tracker.ensure_running()  # this unblocks Ctrl-C, so it comes first
    pool = loky.ProcessPoolExecutor(workers, initializer=_follow_parent, initargs=(os.getpid(),))
    try:
        with _ctrl_c_blocked():
            pool.submit(int)  # starts all workers
        yield pool
    except BaseException:
        pool.shutdown(kill_workers=True)
        raise
    pool.shutdown()


@contextmanager
def silent_resource_trackers() -> Iterator[None]:
    """Let the trackers that start in the block remove the semaphores of a killed command without a warning."""
    with patch.object(sys, "warnoptions", [*sys.warnoptions, "ignore:resource_tracker"]):
        yield


@contextmanager
def _ctrl_c_blocked() -> Iterator[None]:
    """New processes inherit this, so Ctrl-C does not interrupt their imports."""
    with ExitStack() as stack:
        if hasattr(signal, "pthread_sigmask"):
            before = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])
            stack.callback(signal.pthread_sigmask, signal.SIG_SETMASK, before)
        yield


def _follow_parent(parent: int) -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C reaches the whole group, and the parent answers it
    _when_orphaned(parent, partial(os._exit, 1))


def _when_orphaned(parent: int, stop: Callable[[], object]) -> None:
    def watch() -> None:
        while os.getppid() == parent:
            time.sleep(0.2)
        stop()

    if os.name == "posix":  # elsewhere, a process keeps the id of a dead parent
        threading.Thread(target=watch, daemon=True).start()


@contextmanager
def stopping_with_launcher() -> Iterator[None]:
    """In a worker of joblib, treat the end of the sweep as SIGTERM, and take no further run after it."""
    launcher = parent_process()
    if launcher is None or launcher.pid is None or type(current_process()).__name__ != "LokyProcess" or os.name != "posix":
        yield
        return
    _stop_with(launcher.pid)
    try:
        yield
    finally:
        if os.getppid() != launcher.pid:
            os._exit(1)


@cache
def _stop_with(launcher: int) -> None:
    _when_orphaned(launcher, partial(os.kill, os.getpid(), signal.SIGTERM))


@contextmanager
def in_idle_time(work: Callable[[Any], Any], jobs: Sequence[Hashable], results: dict[Any, Any]) -> Iterator[None]:
    """Call `work(job)` in a process that gets only idle CPU time. The block's end kills it, and adds what it has finished.

    A job that warns or fails has no result: the caller repeats it, and so its user sees the message.
    This is no `worker_pool`, which waits for its workers: on a busy machine, such a process takes long even to die.
    """
    with ExitStack() as stack:
        with suppress(OSError, pickle.PicklingError), TemporaryFile() as given:
            pickle.dump((work, jobs), given)
            given.seek(0)
            finished = stack.enter_context(TemporaryFile())
            env = os.environ | {"PYTHONPATH": os.pathsep.join(map(str, sys.path))}
            command = [sys.executable, "-P", "-m", __name__, str(os.getpid())]
            process = subprocess.Popen(command, stdin=given, stdout=finished, stderr=subprocess.DEVNULL, env=env)
            stack.callback(_collect, process, finished, results)
        yield


def _collect(process: subprocess.Popen[bytes], finished: IO[bytes], results: dict[Any, Any]) -> None:
    """Map the file, since the dying process shares its position."""
    process.kill()
    threading.Thread(target=process.wait, daemon=True).start()
    with suppress(ValueError, EOFError, pickle.UnpicklingError), mmap.mmap(finished.fileno(), 0, access=mmap.ACCESS_READ) as data:
        while True:
            job, result = pickle.load(data)  # noqa: S301 - from our own child
            results[job] = result


def _work_in_idle_time(parent: int) -> None:
    _follow_parent(parent)
    finished, sys.stdout = sys.stdout.buffer, sys.stderr
    work, jobs = pickle.load(sys.stdin.buffer)  # noqa: S301 - from our own parent
    with suppress(AttributeError, OSError):  # only Linux has these
        cpus = sorted(os.sched_getaffinity(0))
        os.sched_setaffinity(0, [cpus[os.getpid() % len(cpus)]])  # otherwise the parent's threads crowd onto one CPU
        os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
    for job in jobs:
        with redirect_stderr(io.StringIO()) as messages:
            result = work(job)
        if not messages.getvalue():
            pickle.dump((job, result), finished)
            finished.flush()


if __name__ == "__main__":
    _work_in_idle_time(int(sys.argv[1]))
