"""Every policy plays the same seeds once, and the command line refuses an error by name before anything is played."""

import json
import re
import shutil
from collections.abc import Callable
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import patch

import numpy as np
import pytest
from stand_ins import SmallMarket

from wwwserve.agents.evaluation import episodes, plots
from wwwserve.agents.evaluation.evaluate import evaluate, evaluate_in, main, run_episodes, write
from wwwserve.agents.evaluation.results import Evaluation
from wwwserve.agents.policies.inference import choose_levels
from wwwserve.agents.policies.policy import ConstantPolicy, LoadedPolicy, load
from wwwserve.conf import ConfigError
from wwwserve.envs.config_files import Simulation, scenario, terms

FIRST_SEED = 1_000_000


def play(*names: str, seeds: int = 6, **market: Any) -> Evaluation:
    return evaluate(partial(SmallMarket, **market), [load(name) for name in names], seeds, FIRST_SEED)


def test_every_policy_plays_one_market_of_all_seeds_under_its_own_brain_and_dispatch() -> None:
    made: list[SmallMarket] = []

    def make(**asked: Any) -> SmallMarket:
        made.append(SmallMarket(**asked))
        return made[-1]

    names = ["local_only", "paper", "paper_central", "central", "random", "constant:4-4-4"]
    evaluate(make, [load(name) for name in names], 3, FIRST_SEED)
    assert [market.dispatch for market in made] == ["market", "market", "paper_central", "central", "market", "market"]
    assert [market.controller for market in made] == ["policy", "paper", "policy", "policy", "policy", "policy"]
    assert {(market.networks, market.steps) for market in made} == {(3, 20)}


def test_all_policies_meet_the_same_requests() -> None:
    found = play("local_only", "paper", "central")
    counts = {name: played.metrics["requests"].tolist() for name, played in found.played.items()}
    assert counts["local_only"] == counts["paper"] == counts["central"]
    assert len(set(counts["local_only"])) > 1


def test_a_seed_has_the_same_scores_however_many_are_played_beside_it() -> None:
    few, many = (play("local_only", "paper", "random", seeds=seeds) for seeds in (3, 8))
    for name in few.played:
        for metric, values in few.played[name].metrics.items():
            assert np.array_equal(values, many.played[name].metrics[metric][:3], equal_nan=True)


def test_chunks_of_seeds_give_the_results_of_one_batch(monkeypatch: pytest.MonkeyPatch) -> None:
    simulation = Simulation(env=scenario("tiny"), market=terms("wwwserve"))
    whole = evaluate(partial(simulation.batch, record=True, autoreset=False), [load("specialist")], 5, FIRST_SEED)
    monkeypatch.setattr(episodes, "_CHUNK_PROVIDERS", 2 * simulation.env.population)
    np.testing.assert_equal(asdict(evaluate_in(simulation, [load("specialist")], 5, FIRST_SEED)), asdict(whole))


def test_more_seeds_than_fit_in_memory_are_refused(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    monkeypatch.setattr("wwwserve.envs.memory.limit_bytes", lambda: 6 << 30)
    assert main(["seeds=100000"]) == 2
    assert "seeds=100000 needs" in capsys.readouterr().err


def test_wealth_is_noted_from_the_first_moment_to_the_last() -> None:
    found = play("paper", seeds=2)
    assert found.times_s[0] == 0 and found.times_s[-1] == found.horizon_s
    assert found.played["paper"].wealth.shape == (len(found.times_s), 2, 3)
    assert found.played["paper"].wealth[0].tolist() == [[101.0] * 3] * 2


def test_progress_is_told_of_every_step() -> None:
    steps: list[int] = []
    evaluate(SmallMarket, [load("local_only"), load("paper")], 2, FIRST_SEED, on_step=lambda: steps.append(1))
    assert len(steps) == 2 * 20


def test_thresholds_are_seconds_around_a_common_slo_and_multiples_of_different_ones() -> None:
    common, mixed = play("paper"), play("paper", slos_s=(4.0, 10.0))
    assert (common.relative, common.slo, mixed.relative, mixed.slo) == (False, 10.0, True, 1.0)
    assert common.thresholds[[0, -1]] == pytest.approx([4.0, 18.0])
    assert mixed.thresholds[[0, -1]] == pytest.approx([0.4, 1.8])


def test_thresholds_that_fall_due_after_the_episode_are_left_out() -> None:
    assert play("paper", slos_s=(30.0,)).thresholds.max() < 0.9 * 40.0


def test_an_episode_without_a_due_request_is_an_error_not_a_zero() -> None:
    with pytest.raises(ValueError, match="none of 120 requests is due within 40 s"):
        play("paper", first_arrival_s=37.0)


@pytest.mark.parametrize(
    ("policies", "seeds", "text"),
    [
        ([], 5, "policies: must name at least one, such as paper, and each once, got none"),
        (["paper", "local_only", "paper"], 5, "each once, got paper, local_only, paper"),
        (["paper"], 1, "seeds: must be >= 2 for an interval, got 1"),
    ],
)
def test_an_evaluation_that_cannot_be_compared_is_refused(policies: list[str], seeds: int, text: str) -> None:
    with pytest.raises(ValueError, match=text):
        play(*policies, seeds=seeds)


def test_a_trained_policy_is_played_and_known_as_learned(write_folder: Callable[..., Path]) -> None:
    folder = write_folder(change=lambda card: card.update(training={"agent_steps": 77}))
    found = evaluate(SmallMarket, [load("paper"), load(folder)], 2, FIRST_SEED)
    assert found.played["tiny"].agent_steps == 77
    assert found.played["paper"].agent_steps is None


def test_the_results_are_written_as_two_json_files_and_a_picture(tmp_path: Path) -> None:
    found = evaluate(
        SmallMarket, [load("paper"), LoadedPolicy("bold", "policy", "market", ConstantPolicy("bold", (4, 0, 0)))], 2, FIRST_SEED
    )
    paths = write(found, tmp_path / "deep" / "x", config={"env": {"name": "small"}})
    assert sorted(path.name for path in (tmp_path / "deep" / "x").iterdir()) == sorted(path.name for path in paths)
    assert [path.name for path in paths] == ["evaluation.json", "marl_eval.json", "report.png"]
    assert json.loads(paths[0].read_text())["config"] == {"env": {"name": "small"}}
    assert list(json.loads(paths[1].read_text())["wwwserve"]["small"]) == ["paper", "bold"]
    assert paths[2].read_bytes().startswith(b"\x89PNG")


@pytest.mark.parametrize(
    ("actions", "said"),
    [
        (np.zeros((3, 3)), "mine: cannot reshape array of size 9 into shape (2,3,3)"),
        (np.zeros((6, 3)), "mine: actions must be integers of shape (2, 3, 3), got float64"),
        (np.full((6, 3), 5), "mine: network 0, provider 0: accept must be one of the levels [0, 1, 2, 3, 4]"),
    ],
)
def test_actions_that_the_market_refuses_are_told_with_their_policy(actions: np.ndarray, said: str) -> None:
    class Mine(ConstantPolicy):
        def act(self, observation: np.ndarray, mask: np.ndarray) -> np.ndarray:
            return actions

    batch = Simulation(env=scenario("tiny"), market=terms("wwwserve")).batch(networks=2, record=True, autoreset=False)
    with pytest.raises(ConfigError, match=re.escape(said)):
        run_episodes(batch, LoadedPolicy("mine", "policy", "market", Mine("mine")), 0)


@pytest.mark.parametrize(
    ("override", "said"),
    [
        ("policies=[papr]", "policies: there is no papr; did you mean paper?"),
        ("policies=[paper,paper]", "policies: must name at least one, such as paper, and each once, got paper, paper"),
    ],
)
def test_a_wrong_command_line_is_refused_in_one_line(override: str, said: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main([override]) == 2
    assert capsys.readouterr().err == f"{said}\n"


def test_the_command_line_plays_a_scenario_and_writes_its_results(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    words = ["env=tiny", "market=quotes", "policies=[local_only,central,constant:3-2-2]", "seeds=2", f"output={tmp_path / 'x'}"]
    assert main(words) == 0
    said = capsys.readouterr().out
    assert (
        "constant:3-2-2 against local_only, seed by seed: slo_attainment" in said
        and f"wrote {tmp_path / 'x' / 'report.png'}" in said
    )
    found = json.loads((tmp_path / "x" / "evaluation.json").read_text())
    assert found["scenario"] == found["config"]["env"]["name"] == "tiny"
    assert found["policies"]["local_only"]["summary"]["delegated_share"] == [0, 0, 0]
    assert found["policies"]["central"]["summary"]["delegated_share"][0] > 0


@pytest.mark.parametrize("policies", ["[${oc.env:POLICY}]", "[ppo_${env.name}]"])
def test_interpolated_policies_select_their_market(monkeypatch: pytest.MonkeyPatch, policies: str) -> None:
    monkeypatch.setenv("POLICY", "ppo_provider")
    overrides = ["env=tiny", "env.name=provider", f"policies={policies}"]
    settings = episodes.configure_for_policies(episodes.Settings, overrides, "evaluate")
    assert (settings.policies, settings.market.payment) == (["ppo_provider"], "asks")


@pytest.mark.e2e
def test_policies_of_the_same_name_are_told_apart_by_their_folders(tmp_path: Path) -> None:
    names = ["first/ppo", "second/ppo"]
    folders = [
        str(shutil.copytree(Path(__file__).parents[3] / "policies_trained/other/ppo_provider", tmp_path / name)) for name in names
    ]
    assert main(["env=tiny", f"policies=[{','.join(folders)}]", "seeds=2", f"output={tmp_path}"]) == 0
    assert list(json.loads((tmp_path / "evaluation.json").read_text())["policies"]) == names


@pytest.mark.parametrize("metric", ["gini_wealth", "gini_reward"])
def test_absent_providers_do_not_count_in_inequality(monkeypatch: pytest.MonkeyPatch, metric: str) -> None:
    monkeypatch.setattr(SmallMarket, "latency_penalties", np.arange(3.0), raising=False)  # so that rewards differ
    assert play("paper").played["paper"].metrics[metric].all()
    monkeypatch.setattr(SmallMarket, "present", lambda market: np.ones(market.networks, int), raising=False)
    assert not play("paper").played["paper"].metrics[metric].any()


def test_deterministic_policies_take_their_most_probable_levels(tmp_path: Path) -> None:
    words = ["env=tiny", "market=open", "policies=[ppo_provider,random]", "seeds=2", "deterministic=true", f"output={tmp_path}"]
    with (
        patch("wwwserve.agents.policies.inference.choose_levels", wraps=choose_levels) as choose,
        patch.object(plots, "draw", return_value=None),
    ):
        assert main(words) == 0
    assert {call.args[2] for call in choose.call_args_list} == {None}  # the seed of the draws
