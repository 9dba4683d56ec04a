"""Which defaults a stored run, sweep, search or benchmark gets back, from Python and from the command line."""

import json
import sys
from dataclasses import asdict, replace
from pathlib import Path
from types import SimpleNamespace

import pytest
import yaml

from wwwserve import RunConfig, configure, terms, train
from wwwserve.agents.benchmark import run as benchmark
from wwwserve.agents.training import cli, tune
from wwwserve.agents.training.config.derived_defaults import SHORT_SEARCH
from wwwserve.conf.validation import warn_once

pytestmark = pytest.mark.e2e

LINE = ["env=tiny", "tracking=none"]
NO_SEARCH = "quote_search.share=0"


@pytest.fixture(autouse=True)
def starts(tmp_path, monkeypatch):
    """Replace training, and list the share of the quote search and the command of each start."""
    started = []

    def start(run, _folder, _watch, command, *_):
        started.append((run.quote_search.share, command))
        return SimpleNamespace(score=0.0)

    warn_once.cache_clear()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "argv", ["train.py"])
    monkeypatch.setattr("wwwserve.agents.training.run.train_in", start)
    monkeypatch.setattr(cli, "train_in", start)
    return started


def store(folder, run, share, *, is_of_0_11=False):
    """Store a run without a stamp. It has the keys of 0.13.0, or lacks those that came after 0.11.0."""
    newer = {"size_estimator", "activation", "format"} if is_of_0_11 else set()
    settings = json.loads(json.dumps(asdict(run)), object_hook=lambda values: {key: values[key] for key in values.keys() - newer})
    settings["quote_search"]["share"] = share
    Path(folder).mkdir(parents=True)
    Path(folder, "config.yaml").write_text(yaml.safe_dump(settings))


@pytest.mark.parametrize(("resume", "shares"), [("auto", [0, 1, 0]), ("job", [SHORT_SEARCH, 1, 1]), (None, [SHORT_SEARCH, 0, 1])])
def test_python_repairs_more_under_resume_auto_than_for_a_path(starts, resume, shares):
    default = replace(configure(RunConfig, LINE), resume=resume)
    yielded = replace(default, market=terms("elastic"))
    own_search = replace(yielded, quote_search=replace(default.quote_search, pairs=4))
    for number, (run, stored_share) in enumerate([(default, 0.0), (yielded, 1.0), (own_search, 0.0)]):
        folder = Path(f"job_{number}")
        store(folder, run, stored_share)
        train(replace(run, resume=str(folder)) if resume == "job" else run, folder)
    assert [share for share, _ in starts] == shares


@pytest.mark.parametrize(("given", "share"), [([], 0), (["quote_search.share=1"], 1)])
def test_the_command_line_restores_only_a_default_that_is_not_given(starts, caplog, given, share):
    store("job", configure(RunConfig, LINE), 0.0)
    cli.main([*LINE, *given, "resume=auto", "hydra.run.dir=job"])
    assert starts == [(share, " ".join(["wwwserve train", *LINE, *(given or [NO_SEARCH])]))]
    assert ("continues with its own defaults" in caplog.text) == (not given)


@pytest.mark.parametrize(("resume", "is_of_0_11"), [("auto", True), ("null", True), ("auto", False)])
def test_a_new_run_gets_the_defaults_with_which_its_sweep_began(starts, caplog, resume, is_of_0_11):
    store("sweep/first", configure(RunConfig, LINE), 0.0, is_of_0_11=is_of_0_11)
    cli.main(["-m", *LINE, "seed=1", f"resume={resume}", "hydra.sweep.dir=sweep"])
    [(share, command)] = starts
    assert (share == 0) == command.endswith(NO_SEARCH) == (f"new runs get {NO_SEARCH}" in caplog.text) == is_of_0_11


@pytest.mark.parametrize("is_of_0_11", [True, False])
def test_a_new_trial_gets_the_defaults_with_which_its_search_began(starts, is_of_0_11):
    pytest.importorskip("optuna")
    store("search/trial_first", configure(RunConfig, LINE), 0.0, is_of_0_11=is_of_0_11)
    study = tune.tune(configure(tune.Search, [*LINE, "trials=1"], "tune"), LINE, Path("search"))
    assert (starts[0][0] == 0) == (NO_SEARCH in study.best_trial.user_attrs["drawn"]) == is_of_0_11


def test_a_search_whose_trial_is_damaged_is_not_started_again(capsys):
    search = configure(tune.Search, LINE, "tune")
    folder = Path(search.folder, f"{search.title}.earlier")
    store(folder / "trial_000", configure(RunConfig, LINE), 0.0)
    (folder / tune.STUDY_FILE).touch()
    (folder / "trial_000" / ".releases.json").write_text("{")
    assert tune.main(LINE) != 0
    assert ".releases.json: is damaged" in capsys.readouterr().err


@pytest.mark.parametrize("first", [[NO_SEARCH], []])
def test_new_seeds_and_learners_get_the_defaults_with_which_their_benchmark_began(first):
    def planned(**learners):
        tasks = {"tiny": {"question": "?", "set": ["env=tiny", "market=open"], "episodes": 2}}
        table = {"name": "mine", "report": "prices", "seeds": 2, "policies": [], "learners": learners, "tasks": tasks}
        Path("mine.yaml").write_text(yaml.safe_dump(table))
        return list(benchmark.training_jobs(configure(benchmark.Settings, ["benchmark=mine.yaml", "output=."], "benchmark"), 1))

    job = planned(ppo=first)[0]
    [(_, facts)] = job.work.args[1].values()
    job.path.parent.mkdir(parents=True)
    job.path.write_text(json.dumps(facts | {"welfare": [0, 0], "command": "wwwserve train env=tiny market=open seed=0"}))
    jobs = planned(ppo=[], other=["agents.gamma=0.9"])
    assert [NO_SEARCH in job.work.args[0] for job in jobs] == [bool(first)] * 3
