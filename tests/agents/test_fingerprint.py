"""A cached result is reused only while all that it depends on is unchanged."""

import json
import shutil
from itertools import count
from pathlib import Path

import pytest

from benchmarks.study import ResultFile, cached
from wwwserve.agents import jobs
from wwwserve.agents.benchmark.stored import game_facts
from wwwserve.agents.benchmark.task import Task
from wwwserve.agents.fingerprint import fingerprint
from wwwserve.reserve_model import SHIPPED


@pytest.fixture(autouse=True)
def user_files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    Path("fee_rule.py").write_text("from fee_table import FEE\n\ndef pay(sale):\n    return FEE\n")
    Path("fee_table.py").write_text("FEE = 1.0\n")
    shutil.copytree(SHIPPED, "reserve")


@pytest.mark.parametrize("edited", ["fee_rule.py", "fee_table.py", "reserve/weights.npz"])
@pytest.mark.long
def test_no_cache_reuses_a_result_after_a_named_file_changes(edited):
    limits = ["env.limits.target_attainment=0.99", "env.limits.reserve=reserve"]
    task = Task("?", ["env=tiny", "market=open", "market.payment=fee_rule:pay", *limits], 2)
    calls = count()

    def results():
        file = ResultFile(Path("rows.json"))
        file.update(["row"], [task.simulation], lambda: next(calls))
        return (
            file.current,
            cached(Path("cell"), [task.simulation], lambda: {"call": next(calls)}),
            game_facts(task),
        )

    before = results()
    assert results() == before
    Path(edited).write_bytes(Path(edited).read_bytes() + b"# edited\n")
    assert all(new != old for new, old in zip(results(), before, strict=True))


def test_a_named_scenario_counts_by_its_settings():
    digests = set()
    for cost in (100, 200):
        Path("drawn.yaml").write_text(f"defaults: [tiny]\nreward: {{gpu_cost: {cost}}}\n")
        digests.add(fingerprint({"drawn_markets": {"scenario": "drawn.yaml"}}))
    assert len(digests) == 2


@pytest.mark.parametrize("source", ["autoscaler/reserve.py", "baselines/autoscalers.py", "reserve_model.py", "days/splits.yaml"])
def test_our_source_counts(source, monkeypatch):
    before = fingerprint()
    read = Path.read_bytes
    monkeypatch.setattr(jobs.Path, "read_bytes", lambda path: b"edited" if path.match(source) else read(path))
    assert fingerprint() != before


def test_rows_of_an_older_file_keep_their_commit_until_they_are_computed_again():
    path = Path("rows.json")
    path.write_text(json.dumps({"commit": "older", "days": {"first": 1, "second": 2}}))
    file = ResultFile(path)
    file.update(["days", "first"], [], lambda: 3)
    stored = json.loads(path.read_text())
    assert file.current == {"days": {"first": 3}}
    assert stored["days"] == {"first": 3, "second": 2}
    assert stored["commit"] == "older" != stored["origins"]["days/first"]["commit"]
