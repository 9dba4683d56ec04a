"""`live_bridge check`: its control, and `--fine-tune`."""

import asyncio
import json
import re
import shutil
import sys
from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import numpy as np
import pytest
import yaml

from benchmarks.live.report import check_tables
from live_bridge import cli
from live_bridge.tools.calibration import sweep
from live_bridge.tools.check import fine_tuning, planning, report, sizing
from live_bridge.tools.check.cli import _split_settings
from live_bridge.tools.check.experiment import FineTuning
from live_bridge.tools.check.power import CONTROL_LEVEL, verdicts
from live_bridge.tools.check.steps import Steps
from tests.live_bridge.forked_nodes import ForkedCluster
from tests.live_bridge.tools import gpu_host
from tests.live_bridge.tools.helpers import experiment, samples, steps_taken, summary_of
from wwwserve.agents.policies.registry import CARD_FILE, folder_of, read_card


@pytest.mark.parametrize(
    ("gains", "over_control", "answer"),
    [([10, 11], [5, 6], "Yes"), ([10, 11], [-5, 6], "Not shown"), ([10, 11], [-5, -6], "No"), ([-10, 11], [5, 6], "Not shown")],
)
@pytest.mark.parametrize("is_live", [False, True])
def test_a_policy_is_credited_only_if_it_beats_baseline_and_control(gains, over_control, answer, is_live):
    summary = replace(summary_of(gains), control={"name": "random", "gains": [0, 0] if is_live else over_control})
    if is_live:
        for run, gain in zip(summary.runs[::2], over_control, strict=True):
            summary.runs.append(run | {"role": "control", "real": {"welfare": run["real"]["welfare"] - gain}})
    assert summary.attribution.startswith(f"{answer}:" if is_live else f"{answer}, in simulation:")
    assert summary.is_due_to_policy == (answer == "Yes")


def test_a_policy_that_equals_the_control_beats_it_in_one_check_of_twenty():
    gains = np.random.default_rng(0).normal(size=(20_000, 3))
    assert np.mean(verdicts(gains, 0.0, CONTROL_LEVEL) > 0) == pytest.approx(0.05, abs=0.005)


async def design_for(folder, gain, control_gain, episodes=None):
    sample = AsyncMock(return_value=samples(gain) | {"control": {"welfare": [gain - control_gain] * 64}})
    plan = experiment(folder, episodes=episodes, episode_s=None, fine_tuning=FineTuning())
    return sizing.choose(plan, await sizing.candidates(plan, 60.0, sample))


@pytest.mark.long
async def test_the_harder_comparison_sets_the_size(tmp_path):
    easy, *hard = [await design_for(tmp_path, *gains) for gains in ((9, 9), (9, 2), (2, 9))]
    assert easy.episodes == 3 < min(design.episodes for design in hard)


@pytest.mark.long
async def test_the_baseline_gets_only_the_episodes_that_it_needs(tmp_path):
    design = await design_for(tmp_path, 9, 2)
    fixed = await design_for(tmp_path, 9, 2, episodes=design.episodes)
    assert design.baseline_episodes == 3 < design.episodes and design.is_decisive
    assert fixed.baseline_episodes is None and fixed.hours > design.hours
    close = await design_for(tmp_path, 2, 9)
    assert (close.baseline_episodes or close.episodes) > 3


async def test_policy_and_control_alternate_after_the_last_episode_of_the_baseline(tmp_path, monkeypatch):
    design = replace(await design_for(tmp_path, 9, 9), episodes=4, baseline_episodes=2)
    monkeypatch.setattr(fine_tuning, "train", AsyncMock(return_value={"start": "ppo_provider", "wall_s": 1.0, "scores": [1.0]}))
    monkeypatch.setattr(planning.Planner, "plan", AsyncMock(return_value=planning.Plan(design, [], {"name": "random"}, None)))
    _, results = await steps_taken(experiment(tmp_path, fine_tuning=FineTuning()))
    assert [run["role"] for run in results["runs"] if run["episode"] > 2] == ["control", "policy", "policy", "control"]


@pytest.mark.long
def test_the_verdict_uses_only_the_episodes_that_the_baseline_ran():
    summary = summary_of([10, 11, -500])
    summary.runs.pop()
    assert summary.verdict == "better" and "over 2 episodes" in report.html(summary)


async def test_the_steadiest_good_candidate_is_chosen_on_episodes_of_its_own(tmp_path, monkeypatch):
    async def train(args, log, _group):
        card = {"config": {"agents": {"warm_start": "ppo_provider", "steps": 1, "heads": None}}, "args": args}
        card["config"]["env"] = {"reward": {"gpu_cost": 600.0}}
        (log.parent / "finetuned").mkdir(parents=True)
        (log.parent / "finetuned/card.yaml").write_text(yaml.safe_dump(card))

    always_on, erratic, steady = [0, 1000], [30, 1000], [12, 1011]
    played = [{"welfare": welfare, "dollars": [1], "slo_attainment": [1]} for welfare in (erratic, steady, always_on)]
    simulate = AsyncMock(return_value={"played": played})
    monkeypatch.setattr(sizing, "simulate", simulate)
    monkeypatch.setattr(fine_tuning, "write_twins", AsyncMock(return_value=[{}] * 2))
    monkeypatch.setattr(fine_tuning, "_run_trainer", train)
    monkeypatch.setattr(fine_tuning, "read_card", lambda folder: yaml.safe_load((folder / "card.yaml").read_text()))
    await fine_tuning.train(experiment(tmp_path, fine_tuning=FineTuning(seed=1), workload_s=600), [gpu_host.PROFILE], {}, tmp_path)
    card = fine_tuning.read_card(tmp_path / "finetuned")
    assert "seed=3" in card["args"] and card["config"]["env"]["reward"]["gpu_cost"] == 400.0, "the check counts the rent once"
    assert simulate.call_args.kwargs["episode"] < sizing.SAMPLE_EPISODE < 0


@pytest.mark.parametrize(("gain", "reason"), [(0, "Releasing them does not pay"), (9, "against the control")])
async def test_a_declined_check_names_the_comparison_that_fails(tmp_path, gain, reason):
    with pytest.raises(sizing.DeclinedError, match=reason):
        await design_for(tmp_path, gain, 0)


async def test_training_resumes_and_the_best_control_runs_in_rotation(tmp_path, monkeypatch):
    async def train(_experiment, _profiles, about, folder):
        if not (folder / "checkpoint").exists():
            (folder / "checkpoint").touch()
            raise asyncio.CancelledError
        return about | {"start": "ppo_provider", "wall_s": 1800.0, "scores": [1.0]}

    monkeypatch.setattr(fine_tuning, "train", train)
    plan = experiment(tmp_path, fine_tuning=FineTuning())
    with pytest.raises(asyncio.CancelledError):
        await steps_taken(plan)
    taken, results = await steps_taken(plan)
    trained = str(tmp_path / results["fine_tuning"]["folder"] / "finetuned")
    assert taken == [trained, "always_on", "random", "always_on", "random", trained]
    assert results["design"].hours == pytest.approx(plan.hours(2, 200.0, 60.0))
    assert not (await steps_taken(plan))[0]


@pytest.mark.long
def test_the_card_of_a_candidate_with_a_higher_rent_covers_the_true_one(tmp_path):
    card = read_card(folder_of("ppo_waves"))
    card["observation"]["ranges"]["miss_worth"] = [0.4, 0.4]  # a miss is worth 10 / 1.5 s of the engine, and truly 10 s
    (tmp_path / CARD_FILE).write_text(yaml.safe_dump(card))
    assert fine_tuning._complete_card(tmp_path, 1.5)["observation"]["ranges"]["miss_worth"] == [0.4, 0.5]


def test_a_missing_torch_is_reported_before_a_launch(tmp_path, monkeypatch, capsys):
    monkeypatch.setitem(sys.modules, "torch", None)
    assert cli.main(["check", "--profiles=l4_qwen3_8b", "--dry-run", f"--out={tmp_path}"]) == 2
    assert "needs the package torch. Copy the folder of a --dry-run" in capsys.readouterr().err and not any(tmp_path.iterdir())


@pytest.mark.e2e
def test_a_wrong_setting_of_the_learner_is_reported_before_a_launch(tmp_path, monkeypatch, capsys):
    python = gpu_host.install(tmp_path, monkeypatch, 2)
    assert cli.main(["check", "--fine-tune", "--model=m", f"--python={python}", f"--out={tmp_path}", "agents.gamma=7"]) == 2
    assert "gamma" in capsys.readouterr().err and not gpu_host.launches(tmp_path)


@pytest.mark.slow
def test_a_dry_run_keeps_a_policy_that_saves_a_quarter_within_twenty_minutes(tmp_path, capsys):
    assert cli.main(["check", "--dry-run", "--profiles=a100_qwen3_32b", f"--out={tmp_path}"]) == 0
    output = capsys.readouterr().out
    gain_share, cost = re.search(r"x 1 +47 .* (\d+)% +(\d+)% ", output).groups()
    assert int(gain_share) >= 90 and int(cost) <= 75 and int(re.search(r"takes about (\d+) minutes", output)[1]) <= 20
    assert list(tmp_path.glob("fine-tuning-*/finetuned/policy.onnx"))


@pytest.mark.slow
def test_the_whole_loop_runs_and_links_its_wandb_runs(tmp_path, monkeypatch):
    monkeypatch.setattr(Steps, "_fit", gpu_host.write_profile)
    monkeypatch.setattr(sweep, "REPEATS", 1)
    monkeypatch.setattr("live_bridge.tools.traffic.replay.LocalCluster", ForkedCluster)
    monkeypatch.setenv("WANDB_MODE", "offline")
    monkeypatch.setattr(sizing, "SAMPLES", 2)
    python, out = gpu_host.install(tmp_path, monkeypatch, 2), tmp_path / "a folder, with a comma"
    args = ["check", "--wandb", "--model=m", f"--python={python}", "--vllm-args=--max-num-seqs 2", f"--out={out}"]
    settings = ["env.decision_interval_s=1", "market.gossip_s=0.5", "agents.steps=4096", "agents.decision_interval_s=1"]
    assert cli.main([*args, "--episodes=2", "--episode-s=3", "--retries=0", *settings]) == 0
    content = json.loads((out / "check.json").read_text())
    training = content["fine_tuning"]
    assert set(content["behaviour"]) == {"policy", "baseline", "control"}
    assert "Behaviour over time" in (out / "report.html").read_text() and content["control"]["name"] in check_tables(content)
    assert {yaml.safe_load(file.read_text())["capacity"]["reserve"] for file in out.glob("*/nodes/*/config.yaml")} == {"fallback"}
    assert "curves" not in yaml.safe_load((out / training["folder"] / "candidate-1/twin.yaml").read_text())["wave"]
    logs = [file.read_bytes() for file in out.glob("**/offline-run-*/*.wandb")]
    assert len(logs) == len(fine_tuning.CANDIDATES) + 1 and all(training["wandb_group"].encode() in log for log in logs)
    assert sum(training["wandb_run"].encode() in log for log in logs) == 2


def test_settings_of_the_quote_search_go_to_the_training():
    args = Mock(settings=["quote_search.share=1", "market.duel_rate=0"], policy=None)
    settings, tuning = _split_settings(args)
    assert tuning.settings == ["quote_search.share=1"] and "quote_search.share=1" not in settings


def test_the_report_counts_the_requests_that_the_learned_quote_compared_on_nodes():
    summary = summary_of([10, 11])
    assert "learned quote" not in report.html(summary)
    for run in summary.runs:
        run["quotes"] = {"by_tier": 7, "none": 3}
    assert "14 were compared by its learned quote" in report.html(summary)


async def test_a_stored_check_gains_the_lead_over_the_tuned_rule_without_new_runs(tmp_path):
    _, results = await steps_taken(experiment(tmp_path))
    shutil.rmtree(tmp_path / results["tuned_rule"]["folder"])
    taken, results = await steps_taken(experiment(tmp_path))
    [note] = replace(summary_of([10, 11]), tuned_rule=results["tuned_rule"]).control_notes()
    assert not taken and "tuned_pricing_rule is +1.5 [+1.3, +1.7]" in note
