"""The learned policy on real engines: its steps, the order of plays, what is kept of them, and the command."""

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest

from benchmarks.live import __main__ as command
from benchmarks.live import engines, pace, summary, world
from benchmarks.live.__main__ import StepError
from benchmarks.live.summary import LEARNED
from wwwserve.envs import config_files

OTHERS = ("constant:4-2-0", "paper")


def test_a_step_is_taken_once_and_one_that_fails_shows_what_it_said(tmp_path: Path) -> None:
    file, writes = tmp_path / "found.txt", "import sys; open(sys.argv[1], 'a').write('x')"
    for _ in range(2):
        asyncio.run(command.step(file, "-c", writes, str(file)))
    assert file.read_text() == "x"
    with pytest.raises(StepError, match=r"other.log: status 3\nno such engine"):
        asyncio.run(command.step(tmp_path / "other.yaml", "-c", "import sys; print('no such engine'); sys.exit(3)"))


def test_users_ask_for_what_only_the_idle_faster_engine_serves_in_time(tmp_path: Path) -> None:
    files = [str(file) for file in command.PROFILES]
    (tmp_path / "world.yaml").write_text(world.scenario(files), encoding="utf-8")
    scenario = config_files.scenario(str(tmp_path / "world.yaml"))
    urgent = scenario.workloads["interactive"]
    fast, slow = (config_files.profiles({file})[file] for file in files)
    assert scenario.profile_names == set(files) and urgent.service_tier == "priority"
    assert max(fast.weight_read_s, fast.compute_fixed_s) * urgent.max_tokens < urgent.slo_s
    assert max(slow.weight_read_s, slow.compute_fixed_s + 32 * slow.token_s) * urgent.max_tokens > urgent.slo_s


def report_of(policy: str, attainment: float) -> dict[str, Any]:
    """What `live_bridge compare` reports of a policy, as far as it is kept."""
    lines = [{"metric": metric, "live": attainment, "simulated": 0.5, "difference": 0.0} for metric in summary.METRICS]
    actions = None if policy == "paper" else [[3, 0, 0, 0, 1], [4, 0, 0, 0, 0], [4, 0, 0, 0, 0]]
    play = {"ruled": 2, "actions": actions, "outcomes": {"status": [1, 2]}, "punctuality": {"p99_ms": 1.0}}
    return {"lines": [*lines, {"metric": "money", "difference": 0.0}], "plays": [play]}


def plays_of(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> tuple[list[list[str]], list[dict[str, Any]]]:
    """Play two episodes at two loads with reports that are made up; returns the orders of the policies, and the plays."""
    orders = []

    async def step(result: Path, *words: str) -> None:
        orders.append(words[words.index("--policies") + 1].split(","))
        load, seed = float(words[words.index("--load") + 1]), int(words[words.index("--seed") + 1]) - command.FIRST_SEED
        gain = {LEARNED: 0.2, OTHERS[0]: 0.1, OTHERS[1]: 0.0}
        result.parent.mkdir()
        found = {"policies": {name: report_of(name, 0.1 * load + 0.05 * seed + gain[name]) for name in orders[-1]}}
        result.write_text(json.dumps(found), encoding="utf-8")

    monkeypatch.setattr(command, "step", step)
    policies, episodes = {name: name for name in (LEARNED, *OTHERS)}, [(0, 1.0), (0, 2.0), (1, 1.0), (1, 2.0)]
    plays = command.play([], [], ["a.yaml", "b.yaml"], tmp_path / "world.yaml", policies, episodes, tmp_path)
    return orders, asyncio.run(plays)


def test_each_episode_is_played_under_every_policy_in_an_order_that_changes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    orders, plays = plays_of(tmp_path, monkeypatch)
    assert len(orders) == len(plays) == 12
    assert {policy for [policy] in orders[::3]} == {LEARNED, *OTHERS}


def test_a_summary_has_means_paired_differences_and_the_simulators_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    _, plays = plays_of(tmp_path, monkeypatch)
    found = summary.summarise(plays)
    attainment = {where: metrics["slo_attainment"] for where, metrics in found["loads"].items()}
    assert found["policies"] == [LEARNED, *OTHERS] and list(attainment) == ["1", "2", "all"]
    assert attainment["1"]["live"]["paper"] == pytest.approx([0.125, 0.1, 0.15])
    assert attainment["all"]["live"]["paper"][0] == pytest.approx(0.175)
    assert attainment["all"]["gain"]["paper"] == pytest.approx([0.2, 0.2, 0.2])
    assert attainment["1"]["simulator_error"]["simulated"][0] == pytest.approx(0.125 + 0.1 - 0.5)
    assert found["loads"]["1"]["latency_s_mean"]["simulator_error"]["simulated"][0] == pytest.approx((0.125 + 0.1) / 0.5 - 1.0)
    assert found["totals"] == {
        "plays": 12,
        "requests": 24,
        "failed": 12,
        "decisions": 8 * 6 + 4 * 2,
        "decisions_by_rules": 8 * 2,
        "money_lost": 0,
        "too_busy": 0,
    }
    with pytest.raises(ValueError, match=r"paper: episode 1 was not played at load 2; play all of the series"):
        summary.summarise([play for play in plays if (play["policy"], play["episode"], play["load"]) != ("paper", 1, 2.0)])


@pytest.mark.parametrize(
    ("words", "text"),
    [
        (["--repetitions", "1"], "command line: --repetitions must be >= 2, as an interval needs, got 1"),
        (
            ["--add", "--loads", "2"],
            "command line: --add repeats the published plays, so it cannot go with --fake, --quick or --loads",
        ),
        (["--python", "/no/python"], "command line: --python must be a Python that has vLLM, got /no/python"),
    ],
)
def test_a_mistake_on_the_command_line_is_one_line(
    words: list[str], text: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert command.main([*words, "--keep", str(tmp_path)]) == 2
    assert text in capsys.readouterr().err


def test_the_pace_counts_waits_for_the_core_and_ignores_a_slow_spell_of_the_calibration(tmp_path):
    took_s = [3 if 20 <= at < 30 else 1 if at < 100 else 2 for at in range(200)]
    (file := tmp_path / "pace").write_text("".join(f"{at} {took_s[at]} {at} {max(at - 100, 0) / 4}\n" for at in range(200)))
    assert pace.during([file], [(0, 90)], 150, 3, 2.0).tolist() == [[2 * 1.25]] * 3


def test_a_model_that_is_there_is_not_made_again(tmp_path: Path) -> None:
    for hidden, layers in engines.SIZES[engines.kind()]:
        place = tmp_path / f"llama-{hidden}x{layers}"
        place.mkdir()
        (place / "generation_config.json").write_text("{}")
    assert len(engines.random_models(tmp_path / "no-python", tmp_path)) == 2, "the interpreter could not have been run"


@pytest.mark.slow
def test_a_policy_learns_and_plays_from_end_to_end(tmp_path: Path) -> None:
    """On real engines this is `make gpu-proof`."""
    assert command.main(["--quick", "--repetitions", "2", "--keep", str(tmp_path), "--fake"]) == 0
    found = json.loads((tmp_path / "plays.json").read_text(encoding="utf-8"))
    totals = found["summary"]["totals"]
    assert totals["plays"] == 2 * (2 + len(command.RULES)) and totals["requests"] > 0 and totals["money_lost"] == 0
    assert (tmp_path / "plays.png").stat().st_size > 10_000 and LEARNED in (tmp_path / "plays.md").read_text(encoding="utf-8")
