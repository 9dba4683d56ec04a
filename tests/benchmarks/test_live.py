"""The market on real engines: its scenario, the order of runs, the measure, and the command."""

import asyncio
import json
from pathlib import Path

import numpy as np
import pytest
import yaml

from benchmarks.live import __main__ as command
from benchmarks.live import engines, power, steps, summary, world
from benchmarks.live.summary import BASELINE, LEARNED
from benchmarks.measure import ROOT
from wwwserve.agents.policies.policy import ConstantPolicy
from wwwserve.envs import config_files
from wwwserve.envs.scenario import check


def test_a_step_runs_once_and_one_that_fails_shows_its_output(tmp_path):
    file, writes = tmp_path / "result.txt", "import sys; open(sys.argv[1], 'a').write('x')"
    for _ in range(2):
        asyncio.run(steps.step(file, "-c", writes, str(file)))
    assert file.read_text() == "x"
    with pytest.raises(steps.StepError, match=r"other.log: status 3\nno such engine"):
        asyncio.run(steps.step(tmp_path / "other.yaml", "-c", "import sys; print('no such engine'); sys.exit(3)"))


def write_world(folder, profiles):
    (folder / "world.yaml").write_text(world.scenario(profiles), encoding="utf-8")
    return folder / "world.yaml"


@pytest.mark.parametrize(
    "profiles", [command.PROFILES, [ROOT / f"conf/serving/h100_qwen3_{size}.yaml" for size in ("0_6b", "8b")]], ids=["cpu", "gpu"]
)
def test_the_scenario_fits_the_engines_and_a_request_costs_less_than_its_price(profiles, tmp_path):
    scenario = config_files.scenario(str(write_world(tmp_path, profiles)))
    check(scenario, config_files.profiles(scenario.profile_names))
    lengths = [kind.max_tokens for kind in scenario.workloads.values()]
    assert 15 * min(lengths) < max(lengths) <= engines.CONTEXT - world.MAX_PROMPT
    requests_per_hour = 3600 * sum(group.demand.schedule[0][1] for group in scenario.providers)
    cost = scenario.reward.gpu_cost * sum(group.cost_per_hour for group in scenario.providers) / requests_per_hour
    assert 0.7 < cost / config_files.terms("elastic").price_flex < 1.0


def test_an_episode_is_long_enough_for_engines_that_start_slowly(tmp_path):
    profile = yaml.safe_load(command.PROFILES[0].read_text()) | {"start_s": 200}
    (tmp_path / "slow.yaml").write_text(yaml.safe_dump(profile))
    assert yaml.safe_load(world.scenario([command.PROFILES[1], tmp_path / "slow.yaml"]))["horizon_s"] == 1000


def report_of(welfare):
    """What `live_bridge compare` reports, as far as it is published."""
    lines = [{"metric": metric, "live": welfare if metric == "welfare" else 0.9, "simulated": 1.0} for metric in summary.METRICS]
    live = {"starts": [0, 1], "rewards": [welfare, 0.0], "ruled": 0, "audit": {"passed": True}}
    live |= {"outcomes": {"status": [1, 2]}, "punctuality": {"p99_ms": 1.0}}
    return {"requests": 2, "policies": {"any": {"lines": lines, "plays": [live]}}}


@pytest.fixture
def runs(tmp_path, monkeypatch):
    """Four episodes that differ far more than the policies do: the trained one gains 10, 20, 30 and 40."""

    async def step(result, *args):
        episode = int(args[args.index("--seed") + 1]) - steps.FIRST_SEED
        gain = 0 if args[args.index("--policies") + 1] == BASELINE else 10 * (episode + 1)
        result.parent.mkdir(parents=True)
        result.write_text(json.dumps(report_of(1000.0 * episode + gain)), encoding="utf-8")

    monkeypatch.setattr(steps, "step", step)
    return asyncio.run(steps.compare(tmp_path / "world.yaml", tmp_path / "engines.yaml", tmp_path / "policy", range(4), 1.0))


def test_the_policies_take_turns_to_run_an_episode_first(runs):
    assert [run["episode"] for run in runs] == [0, 0, 1, 1, 2, 2, 3, 3]
    assert [run["policy"] for run in runs] == [LEARNED, BASELINE, BASELINE, LEARNED] * 2


def test_the_measure_is_the_paired_difference_with_students_interval(runs):
    prediction = [{"slowdown": 1.0, "gains": {LEARNED: [2, 1, 3]}, "power": 0.5}]
    results = {"runs": runs, "host": "a host", "command": "a command", "prediction": prediction}
    text = " ".join(summary.table(results).split())
    assert "**difference, real** | +25 [+4, +46] |" in text  # 3.182 x 12.91 / 2 = 20.5
    assert "+0.100 [+0.100, +0.100]" in text
    assert "4 episodes and 8 requests per policy" in text and "failed requests: 8" in text
    with pytest.raises(ValueError, match=f"{LEARNED}: has no run of episode 3"):
        summary.table(results | {"runs": runs[:-1]})


def test_the_prediction_overrules_only_the_first_decision():
    policy, mask = power.WarmUp(ConstantPolicy("releases", (4, 1, 0))), np.ones((1, 15), bool)
    policy.reset(10.0)
    assert [policy.act(np.zeros((1, 95), np.float32), mask).tolist() for _ in range(2)] == [[[0, 0, 4]], [[4, 1, 0]]]


@pytest.mark.parametrize(("gain", "expected"), [(0.0, 0.025), (2.128, 0.8)])
def test_power_is_that_of_the_t_test(gain, expected):
    gains = np.random.default_rng(0).normal(gain, 1.0, 100_000)
    assert power.power(gains, 4) == pytest.approx(expected, abs=0.015)


@pytest.mark.parametrize(
    ("args", "text"),
    [
        (["--repetitions", "1"], "command line: --repetitions must be >= 2, as an interval needs, got 1"),
        (["--add", "--loads", "2"], "command line: --add repeats the published runs, so it cannot go with --fake, --quick or"),
        (["--add"], "command line: --add needs the scenario of the published runs, but"),
        (["--python", "/no/python"], "command line: --python must be a Python that has vLLM, got /no/python"),
    ],
)
def test_a_mistake_on_the_command_line_is_one_line(args, text, tmp_path, capsys):
    assert command.main([*args, "--keep", str(tmp_path)]) == 2
    assert text in capsys.readouterr().err


@pytest.mark.parametrize(
    ("visible", "expected"),
    [("3,5", (["env", "CUDA_VISIBLE_DEVICES=5"], [])), ("3", ([], ["--gpu-memory-utilization", "0.45"]))],
)
def test_engines_share_a_gpu_only_if_there_are_too_few(visible, expected, monkeypatch):
    monkeypatch.setattr(engines, "kind", lambda: "gpu")
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", visible)
    assert engines.placement(1, 2) == expected


def test_a_model_that_is_there_is_not_made_again(tmp_path: Path) -> None:
    for hidden, layers in engines.SIZES[engines.kind()]:
        place = tmp_path / f"llama-{hidden}x{layers}"
        place.mkdir()
        (place / "generation_config.json").write_text("{}")
    assert len(engines.random_models(tmp_path / "no-python", tmp_path)) == 2, "the interpreter could not have been run"


@pytest.mark.slow
def test_a_policy_learns_and_runs_from_end_to_end(tmp_path):
    """On real engines this is `make gpu-proof`."""
    assert command.main(["--quick", "--repetitions", "2", "--keep", str(tmp_path), "--fake"]) == 0
    runs = json.loads((tmp_path / "market.json").read_text(encoding="utf-8"))["runs"]
    assert len(runs) == 4 and all(run["requests"] > 0 and not run["failed_audits"] for run in runs)
    assert [run["live"]["gpu_cost"] for run in runs if run["policy"] == BASELINE] == pytest.approx([1.0, 1.0], abs=0.01)
    assert LEARNED in (tmp_path / "market.md").read_text(encoding="utf-8")
