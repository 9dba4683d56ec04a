"""Rules that rules call are parts of the whole that Python calls: the same results, one assembly, one file in the cache."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from wwwserve.market import ledger
from wwwserve.market.jit import allocate_records, compiled, jit

pytestmark = pytest.mark.e2e

CHAIN = """
from wwwserve.market.jit import compiled, jit


@jit
def inner(x):
    return x + 1


@jit
def outer(x):
    return inner(inner(x))


whole = compiled(outer)
print(whole(1), sum(whole.stats.cache_hits.values()))
"""


@jit
def third(x):
    """Take a third."""
    return x // 3


@jit
def ninth(x):
    """Take a ninth."""
    return third(third(x))


@jit
def both(x):
    """Call a part that another part calls too."""
    return third(x) + ninth(x)


@jit
def overpay(accounts, amount):
    """Call a rule that asserts."""
    return ledger.pay(accounts, 0, 1, amount)


def test_a_rule_gives_the_same_as_whole_and_as_part() -> None:
    assert compiled(ninth)(81) == 9 == compiled(third)(27)
    assert compiled(both)(81) == 27 + 9


def test_an_assertion_in_a_part_reaches_python() -> None:
    accounts, pay = allocate_records(ledger.ACCOUNT, 2, compiled=True), compiled(overpay)
    accounts["credit_micro"] = 5
    assert pay(accounts, 5) and not pay(accounts, 5)
    with pytest.raises(AssertionError):
        pay(accounts, -1)


def test_a_process_finds_wholes_in_the_cache_and_keeps_no_parts(tmp_path: Path) -> None:
    module = tmp_path / "chain.py"
    module.write_text(CHAIN)
    environment = {**os.environ, "NUMBA_CACHE_DIR": str(tmp_path / "cache"), "PYTHONPATH": os.pathsep.join(sys.path)}
    said = [
        subprocess.run([sys.executable, module], env=environment, capture_output=True, text=True, check=True).stdout for _ in "12"
    ]
    assert said == ["3 0\n", "3 1\n"]
    assert [path.name.split("-")[0] for path in tmp_path.glob("cache/**/*.nbc")] == ["outer"]


def test_a_numba_of_another_version_compiles_in_its_own_way(tmp_path: Path) -> None:
    module = tmp_path / "chain.py"
    module.write_text("import wwwserve.market.jit as rules\nrules.PIPELINE = (99, 0), (99, 0)\n" + CHAIN)
    environment = {**os.environ, "NUMBA_CACHE_DIR": str(tmp_path / "cache"), "PYTHONPATH": os.pathsep.join(sys.path)}
    said = subprocess.run([sys.executable, module], env=environment, capture_output=True, text=True, check=True).stdout
    assert said == "3 0\n"
