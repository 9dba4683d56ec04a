"""Every learner and preset exports, scores, tracks and resumes, and ignores no group of settings silently."""

import json
from pathlib import Path
from unittest.mock import Mock

import pytest

from wwwserve import ConfigError, RunConfig, configure, load_trained, train
from wwwserve.agents.training.algorithms.loop import read_checkpoint
from wwwserve.agents.training.config.run_config import announce_test_days
from wwwserve.conf import FOLDER, read_yaml
from wwwserve.errors import warn_once
from wwwserve.reserve_model import load_reserve

TUTORIAL = Path(__file__).parents[3] / "docs" / "algorithm.md"
SMALL = "agents.networks=2 agents.schedule=constant curve_seeds=0"
CLONE = "agents.imitation.epochs=1 agents.imitation.episodes=1"
STUDIES = "hydra.searchpath=[pkg://benchmarks]"
RUNS = {
    **{name: f"agents={name} env=tiny {SMALL}" for name in ("ppo", "maskable_ppo", "recurrent_ppo", "mappo", "league")},
    "independent": f"agents.independent=true env=tiny {SMALL}",
    "tutorial": f"agents=mappo env=tiny {SMALL}",
    "quote_search": f"market=quotes env=tiny quote_search.share=2 quote_search.pairs=2 {SMALL} {CLONE}",
    "ppo_fleet": f"agents=ppo_fleet env=fleets {SMALL} {CLONE}",
    "node": f"preset=node drawn_markets.demand=counts.csv {SMALL}",
    "provider": f"{STUDIES} preset=provider mixture=[drawn-long-limits] {SMALL} {CLONE}",
    "provider_v3": f"{STUDIES} preset=provider_v3 drawn_markets.demand=counts.csv {SMALL}",
    "provider_v4": f"{STUDIES} preset=provider_v4 drawn_markets.demand=counts.csv {SMALL}",
    "finetune": f"preset=finetune env=tiny finetune.validation_episodes=2 {SMALL}",
    "reserve": "preset=reserve agents=ppo_reserve agents.demand=counts.csv agents.markets=1",
}
REPEATS = {"maskable_ppo", "independent", "provider_v3", "provider_v4"}
"""Runs that `finetune`, test_independent.py and `node` cover."""
CHANGES = [
    "seed=1",
    "agents.learning_rate=0.01",
    "env.reward.slo_met=5 env.reward.credit=3 env.reward.gpu_cost=90",
    "env.limits.target_attainment=0.9 env.limits.min_running=1",
    "market.initial_credit=20",
    "mixture=[drawn-long]",
    "drawn_markets.gpu_weight=7",
]


@pytest.fixture(params=[pytest.param(name, marks=[pytest.mark.slow] if name in REPEATS else []) for name in RUNS])
def settings(request, tmp_path, monkeypatch, quick_training):
    """The overrides of a tiny run."""
    monkeypatch.chdir(tmp_path)
    Path("counts.csv").write_text("t_s,requests\n" + "".join(f"{60 * minute},{50 + minute % 7}\n" for minute in range(20)))
    if request.param == "tutorial":
        module = {}
        exec(TUTORIAL.read_text().rpartition("```python")[2].partition("```")[0], module)
        monkeypatch.setattr("wwwserve.agents.training.learning.learner_of", lambda _: module["learn"])
    return [*RUNS[request.param].split(), "agents.steps=100_000", "eval_seeds=2", "tracking=none"]


def test_the_table_has_every_learner_and_preset():
    learners = {f"agents={file.stem}" for file in FOLDER.glob("agents/*.yaml") if {"steps", "defaults"} & read_yaml(file).keys()}
    presets = {f"preset={file.stem}" for file in FOLDER.glob("preset/*.yaml")}
    assert learners | presets <= {*" ".join(RUNS.values()).split(), "agents=exported"}  # which test_exported.py runs


def weights(folder):
    network, *_ = read_checkpoint(Path(folder)).states.values()
    return b"".join(tensor.numpy().tobytes() for tensor in network.values())


def stop_after_one_iteration(overrides, folder):
    with pytest.raises(KeyboardInterrupt):
        train(configure(RunConfig, overrides), Path(folder), Mock(side_effect=KeyboardInterrupt))
    return weights(folder)


@pytest.mark.e2e
def test_a_stopped_run_is_resumed_scored_tracked_and_exported(settings, monkeypatch):
    tracker = Mock(id="tracked", where=None)
    open_tracker = Mock(return_value=tracker)
    monkeypatch.setattr("wwwserve.agents.training.run.open_tracker", open_tracker)
    stop_after_one_iteration(settings, "first")
    steps = read_checkpoint(Path("first")).steps
    result = train(configure(RunConfig, ["resume=first", f"agents.steps={2 * steps}", "output=out"]), Path("second"))

    assert open_tracker.call_args.args[2].resumed_id == "tracked"
    assert [call.args[1] for call in tracker.log.call_args_list if "train/reward_mean" in call.args[0]] == [steps, 2 * steps]
    stored, restored = (read_yaml(Path(folder, "config.yaml")) for folder in ("first", "second"))
    assert restored == stored | {"resume": "first", "output": "out", "agents": stored["agents"] | {"steps": 2 * steps}}
    assert tracker.log.call_args.args[0]["eval/sweep_score"] == float(result.score)
    assert next(iter(json.loads(Path("second/evaluation.json").read_text())["policies"])) == result.subject
    assert tracker.artifact.call_args.args[0] == result.policy == Path("out", result.name)
    card = read_yaml(result.policy / "card.yaml")
    assert card["training"]["agent_steps"] == 2 * steps and card["scores"]
    assert load_reserve("reserve", str(result.policy)) if "preset=reserve" in settings else load_trained(result.policy)


@pytest.mark.slow
def test_resume_auto_continues_in_the_same_folder(settings):
    stop_after_one_iteration([*settings, "resume=auto"], "job")
    steps = read_checkpoint(Path("job")).steps
    stop_after_one_iteration([*settings, "resume=auto"], "job")
    assert read_checkpoint(Path("job")).steps == 2 * steps > 0


@pytest.mark.slow
def test_each_group_of_settings_changes_the_weights_or_is_reported(settings, caplog):
    unchanged = stop_after_one_iteration(settings, "first")
    assert stop_after_one_iteration(settings, "again") == unchanged
    for index, change in enumerate(CHANGES):
        key = change.partition("=")[0]
        warn_once.cache_clear()
        try:
            has_effect = stop_after_one_iteration([*settings, *change.split()], str(index)) != unchanged
        except ConfigError as error:
            assert key.removeprefix("env.").partition(".")[0] in str(error)
        else:
            assert has_effect or f"{key} has no effect" in caplog.text, change


@pytest.mark.e2e
@pytest.mark.parametrize(
    ("overrides", "is_scored", "is_trained"),
    [
        ("env=recorded", True, False),
        ("env=recorded env.recorded.split=all", True, True),
        ("env=recorded env.recorded.split=train", False, False),
        ("preset=reserve", True, False),
        ("preset=reserve agents.eval_split=train", False, False),
    ],
)
def test_a_run_announces_its_use_of_test_days(overrides, is_scored, is_trained, caplog):
    warn_once.cache_clear()
    announce_test_days(configure(RunConfig, overrides.split()))
    assert ("measured on test days" in caplog.text, "trains on test days" in caplog.text) == (is_scored, is_trained)
