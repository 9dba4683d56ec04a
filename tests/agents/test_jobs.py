"""The processes of a command end with it, and lose no warning."""

import os
import signal
import subprocess
import sys
import time
import warnings
from pathlib import Path

import pytest

from wwwserve.agents.jobs import in_idle_time

POOL = """
import signal, time
from wwwserve.agents.jobs import worker_pool
signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell's background jobs ignore it
try:
    with worker_pool(2) as pool:
        job = pool.submit(time.sleep, 600)
        print(flush=True)
        job.result()
except KeyboardInterrupt:
    pass
"""


def work(job):
    if job == "warns":
        warnings.warn("mind this", stacklevel=1)
    if isinstance(job, Path):
        job.touch()
        time.sleep(600)
    return job.upper()


@pytest.mark.long
def test_a_job_in_idle_time_that_warns_or_is_unfinished_is_left_to_the_caller(tmp_path):
    results, begun = {}, tmp_path / "begun"
    with in_idle_time(work, ["first", "warns", "third", begun], results):
        deadline = time.monotonic() + 120
        while not begun.exists() and time.monotonic() < deadline:
            time.sleep(0.05)
    assert results == {"first": "FIRST", "third": "THIRD"}


@pytest.mark.long
@pytest.mark.skipif(os.name != "posix", reason="needs process groups")
@pytest.mark.parametrize("stop", ["ctrl-c", "kill"])
def test_workers_that_still_import_end_silently_with_their_parent(stop):
    with subprocess.Popen([sys.executable, "-c", POOL], stdout=subprocess.PIPE, stderr=subprocess.PIPE, process_group=0) as parent:
        parent.stdout.readline()
        if stop == "kill":
            parent.kill()
        else:
            os.killpg(parent.pid, signal.SIGINT)
        assert parent.communicate(timeout=60) == (b"", b"")  # the pipes close with the last process
