"""A suite plays every entrant once, goes on where it stopped, and says by name what cannot be played."""

import json
import re
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from wwwserve.agents import jobs
from wwwserve.agents.evaluation import evaluate, suite
from wwwserve.agents.evaluation.metrics import FIRST_SEED, PROTOCOL_VERSION, SEEDS
from wwwserve.agents.evaluation.suite import Entrant, Experiment, Settings, Suite, plan, publish, run
from wwwserve.agents.fingerprint import WORLD
from wwwserve.agents.jobs import digest
from wwwserve.agents.training.run import RunConfig
from wwwserve.conf import ConfigError, names
from wwwserve.conf.compose import configure

PLAIN = Experiment(
    title="a small one",
    set=["env=tiny"],
    seeds=None,
    policies=["local_only", "paper"],
    entrants={"bold": Entrant("constant:4-3-2", {"constant:0-4-0": [0]}, ["market.duel_rate=0.5"])},
    groups={"override": [0], "default": [1, 2]},
    reported={"paper": {"latency_s_mean": 9.0}},
)


def settings(folder: Path, seeds: int | None = 2) -> Settings:
    """Where a test plays."""
    return Settings(Suite("a small one"), [], seeds, output=str(folder / "out"), cells=str(folder / "cells"), workers=1)


def test_every_entrant_is_one_job_with_the_seeds_of_the_protocol(tmp_path: Path) -> None:
    found = plan("s", "e", PLAIN, tmp_path)
    assert list(found) == ["local_only", "paper", "bold"]
    assert [job.weight for job in found.values()] == [SEEDS * 60 * 3] * 3
    assert plan("s", "e", replace(PLAIN, seeds=20), tmp_path)["paper"].weight == 20 * 60 * 3


def test_a_result_is_named_by_all_that_it_depends_on(tmp_path: Path) -> None:
    def paths(experiment: Experiment, seeds: int = 2) -> list[Path]:
        return [job.path for job in plan("s", "e", experiment, tmp_path, seeds).values()]

    first = paths(PLAIN)
    assert paths(replace(PLAIN, title="another", groups={}, reported={})) == first
    assert not set(paths(replace(PLAIN, set=["env=tiny", "market.judges=1"]))) & set(first)
    assert not set(paths(PLAIN, seeds=3)) & set(first)
    moved = replace(PLAIN, entrants={"bold": Entrant("constant:4-3-2", {"constant:0-4-0": [1]}, ["market.duel_rate=0.5"])})
    assert paths(moved)[2] != first[2] and paths(moved)[:2] == first[:2]


def test_a_changed_rule_makes_a_result_stale(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(jobs, "files", lambda _package: tmp_path)
    rule = tmp_path / "ledger.py"
    rule.write_text("x = 1")
    before = digest({}, WORLD[:1])
    rule.write_text("x = 2")
    assert digest({}, WORLD[:1]) != before


@pytest.mark.e2e
def test_a_suite_that_was_stopped_plays_what_is_missing_and_gives_the_same_bytes(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    run({"e": ("s", PLAIN)}, settings(tmp_path))
    lines = capsys.readouterr().err.splitlines()
    assert sorted(lines) == [f"done: s/e: {name}" for name in ("bold", "local_only", "paper")]
    path = tmp_path / "out" / "s" / "e.json"
    content = path.read_bytes()
    path.unlink()
    next((tmp_path / "cells").glob("e.paper.*")).unlink()
    run({"e": ("s", PLAIN)}, settings(tmp_path))
    assert capsys.readouterr().err == "done: s/e: paper\n" and path.read_bytes() == content


def test_a_star_in_a_policys_name_stands_for_one_entrant_of_each_level() -> None:
    names = list(suite.entrants(replace(PLAIN, policies=["paper", "constant:*-3-*"])))
    assert names == ["paper", *(f"constant:{accept}-3-{commit}" for accept in range(5) for commit in range(5)), "bold"]


def published(experiment: Experiment, folder: Path) -> dict[str, Any]:
    """Play an experiment here, and read what is published of it."""
    found = plan("s", "e", experiment, folder, seeds=2)
    for job in found.values():
        job.work(job.path)
    return suite.read_results(publish("s", "e", experiment, found, folder))


def test_of_one_of_many_entrants_its_estimates_and_its_difference_from_the_others_are_told(tmp_path: Path) -> None:
    told = published(replace(PLAIN, policies=["paper", "constant:0-0-*"], entrants={}, groups={}), tmp_path)["entrants"]
    assert list(told) == ["paper", *(f"constant:0-0-{commit}" for commit in range(5))]
    assert set(told["paper"]) > set(told["constant:0-0-0"]) == {"summary", "difference", "policy", "overrides", "set"}
    one, other = told["constant:0-0-4"], told["paper"]
    assert set(one["difference"]) == {"paper"}
    for metric, (point, low, high) in one["difference"]["paper"].items():
        assert low <= point <= high
        # of two seeds the interquartile mean is the mean, and that of differences the difference of means
        assert point == pytest.approx(one["summary"][metric][0] - other["summary"][metric][0], abs=1e-4)


def test_what_is_published_tells_of_entrants_groups_and_the_paper(tmp_path: Path) -> None:
    found = published(PLAIN, tmp_path)
    assert found["command"] == "wwwserve evaluate --suite s only=[e]"
    assert found["reported"] == {"paper": {"latency_s_mean": 9.0}} and found["seeds"] == 2
    bold = found["entrants"]["bold"]
    assert (bold["policy"], bold["overrides"]) == ("constant:4-3-2", {"constant:0-4-0": [0]})
    assert bold["set"] == ["env=tiny", "market.duel_rate=0.5"]
    assert set(bold["groups"]) == {"override", "default"} and set(bold["difference"]) == {"paper", "local_only"}
    point, low, high = bold["summary"]["slo_attainment"]
    assert 0 <= low <= point <= high <= 1
    assert bold["groups"]["override"]["stake"][0] < bold["groups"]["default"]["stake"][0], "a free rider stakes nothing"
    assert len(bold["curve"]) == len(found["thresholds"]["values"])


def test_programs_evaluate_by_the_protocol_where_nothing_else_is_said() -> None:
    trained, evaluated = configure(RunConfig), configure(evaluate.Settings, config="evaluate")
    assert trained.eval_first_seed == evaluated.first_seed == FIRST_SEED


@pytest.mark.parametrize(
    ("experiment", "said"),
    [
        (
            replace(PLAIN, set=["env=tiny", "market.duel_rates=1"]),
            "s/e: local_only: command line: market.duel_rates is not a setting",
        ),
        (replace(PLAIN, policies=["papr"]), "s/e: papr: policies: there is no papr; did you mean paper?"),
        (
            replace(PLAIN, entrants={"x": Entrant("local_only", {"paper": [3]})}),
            "s/e: x: paper: provider must be in [0, 2], got 3",
        ),
    ],
)
def test_an_entrant_that_cannot_be_played_is_refused_before_anything_is_played(
    experiment: Experiment, said: str, tmp_path: Path
) -> None:
    with pytest.raises(ConfigError, match=re.escape(said)):
        run({"e": ("s", experiment)}, settings(tmp_path))
    assert not (tmp_path / "cells").exists()


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (["papr"], "conf/suite: has no papr.yaml; did you mean paper?"),
        (["paper", "only=[setting-9]"], "command line: only names setting-9; did you mean setting"),
        (["paper", "worker=2"], "command line: worker is not a setting; did you mean workers?"),
    ],
)
def test_a_wrong_command_line_is_refused_in_one_line(arguments: list[str], said: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert evaluate.main(["--suite", *arguments]) == 2
    told = capsys.readouterr().err
    assert said in told and told.count("\n") == 1


@pytest.mark.slow
@pytest.mark.parametrize("name", names("suite"))
def test_every_entrant_of_a_shipped_suite_can_be_played(name: str, tmp_path: Path) -> None:
    for key, (whose, experiment) in suite.experiments_of(name).items():
        entrants = plan(whose, key, experiment, tmp_path)
        assert entrants and max(len(entrants), len(experiment.groups)) >= 2, f"{key} compares nothing"
        assert set(experiment.reported) <= set(entrants) | set(experiment.groups), key


@pytest.mark.parametrize(
    ("content", "text"),
    [
        ("", "cannot be read as results"),
        ("[]", "is not a file of results"),
        (json.dumps({"protocol": 2}), "is not a file of results"),
        (
            json.dumps({"kind": suite.RESULT_KIND, "protocol": 1, "suite": "paper"}),
            f"protocol is 1, this build's is {PROTOCOL_VERSION}; play it",
        ),
    ],
)
def test_results_of_another_version_or_kind_are_refused_with_the_way_out(content: str, text: str, tmp_path: Path) -> None:
    path = tmp_path / "x.json"
    path.write_text(content)
    with pytest.raises(ValueError, match=text):
        suite.read_results(path)
