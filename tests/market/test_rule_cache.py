"""The disk cache of compiled rules."""

import os
import subprocess
import sys
from pathlib import Path

import numba
import pytest

from wwwserve import rule_cache
from wwwserve.envs.sim import reserve, step
from wwwserve.market.jit import compiled


def double(value: int) -> int:
    return 2 * value


@pytest.mark.parametrize("suffix", ["nbc", "nbi"])
def test_a_damaged_cache_is_replaced(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, suffix: str) -> None:
    monkeypatch.setenv("NUMBA_CACHE_DIR", str(tmp_path))
    monkeypatch.setattr(numba.config, "CACHE_DIR", numba.config.CACHE_DIR)
    compiled.__wrapped__(double)(1)
    [file] = tmp_path.rglob(f"*.{suffix}")
    file.write_bytes(b"")
    assert compiled.__wrapped__(double)(2) == 4
    again = compiled.__wrapped__(double)
    assert again(3) == 6 and again.stats.cache_hits


def test_the_cache_key_covers_the_simulators_rules_and_no_wrapper() -> None:
    keyed = {path for module in (step, reserve) for path in rule_cache.sources_of(module.__name__)}
    rules = {path for path in Path(step.__file__).parents[1].rglob("*.py") if "@jit" in path.read_text()}
    assert keyed >= rules | set(rule_cache.MARKET.rglob("*.py"))
    assert not {path.stem for path in keyed} & {"env", "batch", "scenario", "traces"}


def test_a_cache_folder_is_created_and_an_unusable_one_is_reported(tmp_path, monkeypatch, caplog):
    monkeypatch.setenv("HOME", os.devnull)
    monkeypatch.setenv("NUMBA_CACHE_DIR", str(tmp_path / "not" / "yet"))
    assert rule_cache.folder_of(double).is_relative_to(tmp_path) and not caplog.text
    monkeypatch.setenv("NUMBA_CACHE_DIR", f"{os.devnull}/cache")
    assert not rule_cache.folder_of(double).is_relative_to(os.devnull) and "set NUMBA_CACHE_DIR" in caplog.text


JOB = """
import sys
import numba.core.dispatcher
from elsewhere.constants import FACTOR
from wwwserve.market.jit import compiled

def scale(value):
    return FACTOR * value

if "stall" in sys.argv:
    numba.core.dispatcher._FunctionCompiler.compile = lambda *_: input("compiling\\n")
print("started", flush=True)
print(compiled(scale)(1), "loaded" if compiled(scale).stats.cache_hits else "compiled")
"""


def start_job(folder, *args):
    environment = os.environ | {"NUMBA_CACHE_DIR": str(folder / "cache")}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    job = subprocess.Popen([sys.executable, "-B", folder / "job.py", *args], env=environment, **pipes)
    assert job.stdout.readline() == "started\n"
    return job


def output_of(job):
    with job:
        return job.stdout.read()


@pytest.fixture
def constants(tmp_path):
    (tmp_path / "job.py").write_text(JOB)
    (tmp_path / "elsewhere").mkdir()
    (tmp_path / "elsewhere" / "constants.py").write_text("FACTOR = 2")
    return tmp_path / "elsewhere" / "constants.py"


@pytest.mark.long
def test_editing_a_constant_in_another_folder_recompiles(tmp_path, constants):
    assert output_of(start_job(tmp_path)) == "2 compiled\n"
    constants.write_text("FACTOR = 3")
    assert output_of(start_job(tmp_path)) == "3 compiled\n"


@pytest.mark.e2e
def test_jobs_compile_once_and_survive_the_death_of_the_one_that_compiles(tmp_path, constants):
    with start_job(tmp_path, "stall") as first:
        assert first.stdout.readline() == "compiling\n"
        others = [start_job(tmp_path) for _ in range(3)]
        first.kill()
    assert sorted(output_of(job) for job in others) == ["2 compiled\n", "2 loaded\n", "2 loaded\n"]
