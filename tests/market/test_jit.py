"""Rules in two forms: records for both, what the simulator is told to use, and which text a compiled rule stands for."""

import os
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest

from wwwserve.market.jit import allocate_records, compiled, copy_into, jit, record_class, record_dtype, to_array

ROOT = Path(__file__).parents[2]
KIND = record_dtype(credit_micro=int, mean_s=float, heap=(int, 4), marks=(float, 2))


def rows() -> np.ndarray:
    """Three records with different values in every field."""
    table = np.zeros(3, KIND)
    table["credit_micro"] = [1, -2, 2**62]
    table["mean_s"] = [0.5, -0.25, 1e300]
    table["heap"] = np.arange(12).reshape(3, 4)
    table["marks"] = np.arange(6).reshape(3, 2) + 0.5
    return table


@jit
def earn(table, amount):
    """Pay every record, count in its heap, and mark it."""
    for i in range(len(table)):
        record = table[i]
        record.credit_micro += amount
        record.heap[i] += 1
        record.marks[0] = record.mean_s


def test_a_layout_has_64_bit_numbers_in_order() -> None:
    assert KIND.names == ("credit_micro", "mean_s", "heap", "marks")
    assert [KIND[name].base for name in KIND.names] == [np.int64, np.float64, np.int64, np.float64]
    assert KIND["heap"].shape == (4,) and KIND.itemsize == 8 * (1 + 1 + 4 + 2)


def test_records_start_at_zero_and_share_nothing() -> None:
    table = allocate_records(KIND, 2)
    assert to_array(table, KIND).tobytes() == np.zeros(2, KIND).tobytes()
    earn(table, 5)
    assert to_array(table, KIND)["heap"].tolist() == [[1, 0, 0, 0], [0, 1, 0, 0]]


def test_records_survive_the_way_to_an_array_and_back() -> None:
    table = allocate_records(KIND, 3)
    copy_into(table, rows())
    assert to_array(table, KIND).tobytes() == rows().tobytes()
    earn(table, 10)
    expected = rows()
    expected["credit_micro"] += 10
    expected["heap"] += np.eye(3, 4, dtype=np.int64)
    expected["marks"][:, 0] = expected["mean_s"]
    assert to_array(table, KIND).tobytes() == expected.tobytes()


def test_an_array_of_records_is_a_copy() -> None:
    table = allocate_records(KIND, 3)
    to_array(table, KIND)["credit_micro"] = 7
    assert to_array(table, KIND)["credit_micro"].tolist() == [0, 0, 0]


def test_fill_refuses_another_number_of_rows() -> None:
    with pytest.raises(ValueError, match="5 records cannot take 1 rows"):
        copy_into(allocate_records(KIND, 5), rows()[:1])


def test_a_plain_record_has_its_fields_and_no_others() -> None:
    record = record_class(KIND)()
    with pytest.raises(AttributeError):
        record.debit = 1
    assert (record.credit_micro, record.mean_s, record.heap) == (0, 0.0, [0, 0, 0, 0])


def test_a_fraction_in_an_integer_field_of_a_plain_record_is_refused() -> None:
    """Compiled rules would have cut it off, so the modes would part in silence."""
    for name, value in (("credit_micro", 1.5), ("heap", [0, 0, 0.5, 0])):
        record = record_class(KIND)()
        setattr(record, name, value)
        with pytest.raises(TypeError, match=f"{name}: an integer field holds a fraction"):
            to_array([record], KIND)


def test_the_same_rule_gives_the_same_bytes_in_both_forms() -> None:
    tables = [allocate_records(KIND, 3, form) for form in (False, True)]
    for table, rule in zip(tables, (earn, compiled(earn)), strict=True):
        copy_into(table, rows())
        rule(table, 3)
    assert to_array(tables[0], KIND).tobytes() == to_array(tables[1], KIND).tobytes() != rows().tobytes()


@pytest.mark.long
def test_the_simulator_is_compiled_by_two_threads_in_a_process_that_imported_a_node_first() -> None:
    program = (
        "import live_bridge.scheduler.state_machine; from wwwserve import parallel_env; from wwwserve.market import rng\n"
        "from concurrent.futures import ThreadPoolExecutor\n"
        "env, _ = ThreadPoolExecutor(2).map(parallel_env, ['tiny'] * 2); env.reset(0); world = env.batch.world\n"
        "print(hasattr(env.batch._step_networks, 'py_func'), type(world.node).__name__, hasattr(rng.uniform, 'py_func'))"
    )
    run = subprocess.run([sys.executable, "-c", program], cwd=ROOT, check=True, capture_output=True, text=True)
    assert run.stdout.split() == ["True", "ndarray", "False"]


def test_an_unknown_mode_is_refused_by_name() -> None:
    words, environment = [sys.executable, "-c", "import wwwserve.market.jit"], {**os.environ, "RULES": "nonsense"}
    run = subprocess.run(words, cwd=ROOT, env=environment, check=False, capture_output=True)
    assert run.returncode != 0
    assert b"environment variable RULES: must be one of compiled, python, got 'nonsense'" in run.stderr
