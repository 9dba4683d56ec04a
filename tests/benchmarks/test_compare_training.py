"""Variants are trained once from every seed, and judged on the same episodes with intervals over both."""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import yaml
from stand_ins import card_of, linear_onnx

from benchmarks import compare_training
from benchmarks.compare_training import Settings, Study, compare, main
from wwwserve.agents import jobs
from wwwserve.conf import ConfigError, names
from wwwserve.conf.compose import configure
from wwwserve.market.action import MASK_SIZE
from wwwserve.market.observation import OBSERVATION_SIZE

pytestmark = pytest.mark.e2e

STUDY = Study(
    title="a small one",
    variants={"selfish": ["agents=ppo", "env.reward.team_share=0"], "team": ["agents=mappo", "env.reward.team_share=1"]},
    evaluate=["env=tiny"],
    train=["env=tiny"],
)


@pytest.fixture
def trained(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Do jobs here, with a stand-in for training; the labels of what was done."""
    done: list[str] = []

    def leave_policy(overrides: Sequence[str], path: Path) -> None:
        bias = float(overrides[-1].removeprefix("seed="))
        content = linear_onnx(np.zeros((OBSERVATION_SIZE, MASK_SIZE)), np.linspace(0, bias, MASK_SIZE))
        path.mkdir(parents=True)
        (path / "policy.onnx").write_bytes(content)
        card = card_of(content) | {"name": path.name, "training": {"agent_steps": 1024, "wall_s": 2.0 + bias}}
        (path / "card.yaml").write_text(yaml.safe_dump(card))

    def run_here(title: str, work: Any, workers: int | None = None) -> None:
        for job in work:
            if not job.path.exists():
                job.work(job.path)
                done.append(job.label)

    monkeypatch.setattr(compare_training, "_train", leave_policy)
    monkeypatch.setattr(compare_training, "run_jobs", run_here)
    return done


def test_every_variant_is_trained_once_from_every_seed_and_compared_with_the_first(tmp_path: Path, trained: list[str]) -> None:
    settings = Settings(STUDY, only=[], seeds=[3, 5], steps=1000, episodes=2, folder=str(tmp_path))
    found = compare(settings)
    assert trained[:4] == ["selfish from seed 3", "team from seed 3", "selfish from seed 5", "team from seed 5"]
    assert found["selfish"]["difference"]["slo_attainment"][0] == 0.0
    point, low, high = found["team"]["summary"]["slo_attainment"]
    assert low <= point <= high and found["team"]["learning_s"] == (6.0, 5.0, 7.0)
    before = len(trained)
    assert compare(settings) == found and len(trained) == before, "what is there is taken as it is"
    compare(replace(settings, steps=2000, only=["team"]))
    assert trained[before : before + 2] == ["team from seed 3", "team from seed 5"], "other settings are trained anew"


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (["social", "seeds=[1,1]"], "command line: seeds must be at least 2 different ones"),
        (["social", "only=[sociall]"], "command line: only names sociall; did you mean social-"),
    ],
)
def test_a_wrong_command_line_is_refused(arguments: list[str], said: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(arguments) == 2
    assert said in capsys.readouterr().err


def test_a_variant_that_cannot_be_trained_is_refused_before_anything_is(tmp_path: Path, trained: list[str]) -> None:
    study = replace(STUDY, variants={**STUDY.variants, "lost": ["agents=ppoo"]})
    with pytest.raises(ConfigError, match="variant lost: conf/agents: has no ppoo.yaml; did you mean ppo"):
        compare(Settings(study, only=[], seeds=[3, 5], steps=1000, episodes=2, folder=str(tmp_path)))
    assert not trained


@pytest.mark.slow
def test_a_variant_is_trained_by_train_itself(tmp_path: Path) -> None:
    small = ["agents.networks=2", "agents.rollout=8", "agents.minibatch=32", "agents.hidden=[8]"]
    study = replace(STUDY, variants={"selfish": ["agents=ppo", *small]})
    found = compare(Settings(study, only=[], seeds=[3, 5], steps=1000, episodes=2, folder=str(tmp_path)))
    assert found["selfish"]["learning_s"][0] > 0


@pytest.mark.parametrize("name", names("learning"))
def test_the_variants_of_a_shipped_study_can_be_trained(name: str, tmp_path: Path) -> None:
    settings = configure(Settings, [f"learning={name}"], "learning")
    assert all(isinstance(compare_training._training(settings, variant, 0), jobs.Job) for variant in settings.learning.variants)
