"""A search goes on where it was stopped, prunes what is poor, and ends in a command that can be pasted."""

import shlex
import tarfile
from collections.abc import Callable, Mapping
from dataclasses import asdict
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import yaml

from wwwserve.agents.training import tune
from wwwserve.agents.training.run import RunConfig
from wwwserve.agents.training.stored.run_state import read_variant
from wwwserve.conf.compose import configure

pytest.importorskip("optuna")
SPACE = "space={agents.gamma: {low: 0.9, high: 0.99}, agents.hidden: {choices: [[8], [16, 16]]}}"


class FakeRuns:
    """Stands in for train(): keeps what it was asked for, and reports a reward after each part of a run."""

    def __init__(self, stop_at: int | None = None) -> None:
        self.asked: list[Any] = []
        self.variants: list[str] = []
        self._stop_at = stop_at

    def __call__(self, run: RunConfig, folder: Path, watch: Callable[[Mapping[str, float], int], None]) -> Any:
        if len(self.asked) == self._stop_at:
            raise KeyboardInterrupt
        self.asked.append(run)
        self.variants.append(read_variant(folder))
        for tick in range(1, tune.TICKS + 1):  # each run worse than all before
            watch({"train/reward_mean": -float(len(self.asked))}, tick * run.agents.steps // tune.TICKS)  # type: ignore[union-attr]
        return SimpleNamespace(score=1 - abs(run.agents.gamma - 0.95))  # type: ignore[union-attr]


def search(monkeypatch: pytest.MonkeyPatch, folder: Path, runs: FakeRuns, *overrides: str) -> int:
    monkeypatch.setattr(tune, "train", runs)
    space = [] if any(override.startswith("space=") for override in overrides) else [SPACE]
    return tune.main(["env=tiny", "agents=ppo", "tracking=none", *space, f"folder={folder}", *overrides])


@pytest.mark.long
def test_trials_of_all_searches_have_different_names(tmp_path, monkeypatch) -> None:
    runs = FakeRuns()
    search(monkeypatch, tmp_path, runs, "trials=2")
    search(monkeypatch, tmp_path, runs, "trials=1", "agents.epochs=5")
    assert len(set(runs.variants)) == 3


@pytest.mark.long
def test_a_command_that_joins_a_running_search_draws_other_settings_and_both_stop_at_the_total(tmp_path, monkeypatch) -> None:
    first, second = FakeRuns(), FakeRuns()

    def joined_meanwhile(*args):
        search(monkeypatch, tmp_path, second, "trials=3")
        return first(*args)

    search(monkeypatch, tmp_path, joined_meanwhile, "trials=3")
    assert len({run.agents.gamma for run in first.asked + second.asked}) == len(first.asked + second.asked) == 4


@pytest.mark.e2e
def test_a_search_that_was_stopped_goes_on_and_other_settings_are_another_search(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stopped, rest, other = FakeRuns(stop_at=1), FakeRuns(), FakeRuns()
    assert search(monkeypatch, tmp_path, stopped, "trials=3") == 130
    assert search(monkeypatch, tmp_path, rest, "trials=3") == 0
    assert (len(stopped.asked), len(rest.asked)) == (1, 2)
    search(monkeypatch, tmp_path, other, "trials=1", "agents.steps=5_000")
    assert len(other.asked) == 1 and {run.eval_first_seed for run in other.asked} == {2_000_000}, "judged on validation seeds"


@pytest.mark.e2e
def test_the_best_settings_are_a_command_of_train(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    runs = FakeRuns()
    search(monkeypatch, tmp_path, runs, "trials=3", "prune_from=1")
    program, command, *overrides = shlex.split(capsys.readouterr().out.splitlines()[-1])
    assert (program, command) == ("wwwserve", "train")
    found, best = configure(RunConfig, overrides), min(runs.asked, key=lambda run: abs(run.agents.gamma - 0.95))
    assert found.agents == best.agents and found.eval_first_seed == 4_000_000, "judged anew on seeds that the search has not seen"


@pytest.mark.e2e
def test_a_search_of_0_5_0_continues_with_its_settings(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    with tarfile.open(Path(__file__).parents[2] / "released" / "8ddb45e" / "tune.tar.gz") as archive:
        archive.extractall(filter="data")
    (folder,) = Path("tune").iterdir()
    command = ["agents.steps=96", "agents.networks=2", "curve_seeds=0", "validation_seeds=2"]
    for overrides in ([*command, "trials=2"], [f"resume={folder}", "trials=3"]):
        runs = FakeRuns()
        assert search(monkeypatch, folder.parent, runs, *overrides) == 0
        (run,) = runs.asked
        assert (run.scored_metric, run.agents.steps, run.eval_seeds, run.market.observation_version) == ("slo_attainment", 96, 2, 3)
    assert search(monkeypatch, folder.parent, runs, f"resume={folder}", "sweep_metric=welfare") == 2
    assert search(monkeypatch, folder.parent, runs, *command, "trials=1", "sweep_metric=welfare") == 0
    assert len(list(folder.parent.iterdir())) == 2


@pytest.mark.e2e
@pytest.mark.parametrize(("commit", "payment", "peer_weight"), [("067561d", None, 0.6), ("5e14302", "asks", 0)])
def test_the_default_search_of_a_release_continues(tmp_path, monkeypatch, capsys, commit, payment, peer_weight) -> None:
    monkeypatch.chdir(tmp_path)
    with tarfile.open(Path(__file__).parents[2] / "released" / commit / "tune.tar.gz") as archive:
        archive.extractall(filter="data")
    (folder,) = Path("runs/tune").iterdir()
    runs = FakeRuns()
    monkeypatch.setattr(tune, "train", runs)
    assert tune.main(["trials=2"]) == 0
    assert [(run.market.payment, run.agents.peer_weight) for run in runs.asked] == [(payment, peer_weight)]
    assert not runs.asked[0].quote_search.share, "its earlier trials did not learn the quote"
    assert tune.main(["trials=3", f"resume={folder}", "space={agents.peer_weight: {low: 0.2, high: 0.8}}"]) == 0
    assert runs.asked[1].market.payment == payment
    assert tune.main(["trials=1", "seed=1"]) == 0
    assert f"resume={folder}" in capsys.readouterr().err, "a search with other settings names the earlier one"


@pytest.mark.e2e
def test_a_poor_trial_is_pruned(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    search(monkeypatch, tmp_path, FakeRuns(), "trials=7", "prune_from=0.5")
    import optuna

    (file,) = tmp_path.glob("*/study.db")
    study = optuna.load_study(study_name=file.parent.name, storage=f"sqlite:///{file}")
    states = [trial.state.name for trial in study.trials]
    assert states == ["COMPLETE"] * 5 + ["PRUNED"] * 2 and max(study.trials[-1].intermediate_values) == tune.TICKS // 2


@pytest.mark.parametrize(
    ("override", "said"),
    [
        ("agents=paper", "agents is paper, which has nothing to learn"),
        ("sweep_metric=cache_hit_rate", "sweep_metric must be a metric of this run, got cache_hit_rate"),
        ("space={}", "space must name at least one setting"),
        ("space={agents.gama: {choices: [0.9]}}", "agents.gama is not a setting; did you mean gamma?"),
        ("space={agents.gamma: {low: 0.9, high: 1.5}}", "agents.gamma must be less than or equal to 1, got 1.5"),
        ("space={agents.gamma: {low: 1, high: 0.5}}", "low must be below high"),
    ],
)
@pytest.mark.long
def test_what_cannot_be_searched_is_refused_before_the_first_trial(
    override: str, said: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    runs = FakeRuns()
    assert search(monkeypatch, tmp_path, runs, override) == 2
    assert said in capsys.readouterr().err and not runs.asked


def test_the_shipped_space_fits_the_learners_that_it_is_made_for() -> None:
    assert (
        configure(tune.Search, ["agents=ppo"], "tune").space.keys() == configure(tune.Search, ["agents=mappo"], "tune").space.keys()
    )


@pytest.mark.long
def test_a_search_refuses_to_continue_with_a_changed_log(monkeypatch, tmp_path, capsys):
    def store_settings(run, folder, watch):
        folder.mkdir(exist_ok=True)
        (folder / "config.yaml").write_text(yaml.safe_dump(asdict(run)))
        return SimpleNamespace(score=0.0)

    def start(tokens, *overrides):
        log = tmp_path / "log.csv"
        log.write_text(f"prompt_tokens,output_tokens\n{tokens},10\n")
        return search(monkeypatch, tmp_path, store_settings, f"env.workloads.reasoning.lengths={log}", "trials=1", *overrides)

    start(100)
    (study,) = tmp_path.glob(f"*/{tune.STUDY_FILE}")
    assert start(100, f"resume={study.parent}") == 0
    assert start(2000, f"resume={study.parent}") == 2
    assert "lengths has changed" in capsys.readouterr().err
