"""A rehearsal plays one demand under every policy, replays differ by chance in the market alone, and the file holds all of it."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import yaml

from wwwserve.agents.evaluation.record_episode import FORMAT, EpisodeSetup, Settings, main, prepare, record_episode
from wwwserve.agents.policies.policy import load
from wwwserve.conf import ConfigError
from wwwserve.conf.compose import configure
from wwwserve.envs.batch import BatchedMarket

DELEGATING = "constant:4-3-3"


def stage(*overrides: str) -> EpisodeSetup:
    return prepare(configure(Settings, overrides, "record_episode"))


def staged(*overrides: str) -> dict[str, Any]:
    settings = configure(Settings, ["env=tiny", "market=wwwserve", "replays=4", *overrides], "record_episode")
    return record_episode(prepare(settings), [load(name, seed=settings.seed) for name in settings.policies])


@pytest.fixture(scope="module")
def found() -> dict[str, Any]:
    return staged(f"policies=[local_only,paper,{DELEGATING}]", "seed=5")


def lead(found: dict[str, Any], name: str) -> dict[str, Any]:
    return found["policies"][name]["replays"][0]


def test_every_policy_meets_the_demand_that_a_batch_of_one_meets(found: dict[str, Any]) -> None:
    played = stage("env=tiny", "market=wwwserve", "seed=5")
    for name in found["policies"]:
        baseline = load(name)
        batch = BatchedMarket(played.scenario, played.terms, played.profiles, seed=5, record=True, autoreset=False)
        batch.set_controller(baseline.controller)
        for _ in range(batch.steps_per_episode):
            rows = batch.providers
            batch.step(baseline.player.act(batch.observations.reshape(rows, -1), batch.masks.reshape(rows, -1))[None])
        alone = batch.outcomes()
        for column, values in found["demand"].items():
            assert values == alone["origin" if column == "provider" else column].tolist()
        assert lead(found, name)["executor"] == alone["executor"].tolist()
        assert [np.inf if x is None else x for x in lead(found, name)["latency_s"]] == alone["latency_s"].tolist()
        assert lead(found, name)["accounts"]["wealth"] == batch.accounts()["wealth"][0].tolist()


def test_the_policies_decided_differently_over_that_demand(found: dict[str, Any]) -> None:
    assert lead(found, "local_only")["executor"] == found["demand"]["provider"]
    assert lead(found, DELEGATING)["executor"] != found["demand"]["provider"]


def test_replays_differ_by_chance_in_the_market_and_an_isolated_provider_has_none(found: dict[str, Any]) -> None:
    alone = [replay["latency_s"] for replay in found["policies"]["local_only"]["replays"]]
    traded = [replay["latency_s"] for replay in found["policies"][DELEGATING]["replays"]]
    assert alone[0] == alone[1] == alone[2] == alone[3]
    assert len({tuple(map(str, latencies)) for latencies in traded}) == 4


def test_a_demand_that_a_decision_has_changed_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    step, calls = BatchedMarket.step, []

    def meddle(self: BatchedMarket, actions: Any) -> None:
        step(self, actions)
        calls.append(1)
        if len(calls) == 90:  # in the middle of the second policy's play
            for g in range(self.world.driver.shape[0] if hasattr(self.world.driver, "shape") else len(self.world.driver)):
                node = self.world.node[g]
                (node["draws"] if hasattr(node, "dtype") else node.draws)[1] += 1

    monkeypatch.setattr(BatchedMarket, "step", meddle)
    with pytest.raises(ValueError, match=r"paper, replay 0|paper: .* of the demand differs from that of the first policy"):
        staged("policies=[local_only,paper]")


def test_forecasts_are_what_a_node_may_know_and_not_the_truth(found: dict[str, Any]) -> None:
    demand = found["demand"]
    uncut = [pair for pair in zip(demand["output_tokens"], demand["forecast_tokens"], strict=True) if max(pair) < 2048]
    assert len(uncut) > 30 and all(truth != forecast >= 1 for truth, forecast in uncut)
    assert np.corrcoef(np.log(uncut).T)[0, 1] > 0.5
    exact = staged("policies=[]", "seed=5", "env.length_forecast_sigma=null")["demand"]["forecast_tokens"]
    assert set(exact) == {2048}


def test_profiles_carry_the_coefficients_drawn_for_this_episode(found: dict[str, Any]) -> None:
    source = yaml.safe_load((Path(__file__).parents[3] / "conf/serving/cpu_tiny.yaml").read_text())
    drawn = [place["profile"] for place in found["providers"]]
    assert [place["profile_name"] for place in found["providers"]] == ["cpu_tiny"] * 3
    assert all(set(profile) == set(source) for profile in drawn)
    assert all(profile["kv_blocks"] == source["kv_blocks"] for profile in drawn)
    speeds = [profile["weight_read_s"] / source["weight_read_s"] for profile in drawn]
    assert len(set(speeds)) == 3 and all(0.9 <= speed <= 1.1 for speed in speeds)


def test_actions_are_counted_for_a_policy_and_not_for_rules(found: dict[str, Any]) -> None:
    decisions = 60 * 3
    assert lead(found, "paper")["actions"] is None
    assert lead(found, "local_only")["actions"] == [[decisions, 0, 0, 0, 0]] * 3
    counted = lead(found, DELEGATING)["actions"]
    assert counted[0] == [0, 0, 0, 0, decisions] and [sum(row) for row in counted] == [decisions] * 3


def test_money_is_conserved_in_every_replay(found: dict[str, Any]) -> None:
    given = found["terms"]["initial_credit"] + found["terms"]["initial_stake"]
    for played in found["policies"].values():
        for replay in played["replays"]:
            assert sum(replay["accounts"]["wealth"]) == pytest.approx(3 * given, abs=1e-6)


def test_delays_and_objectives_are_those_of_the_scenario() -> None:
    found = staged("env=wwwserve", "env.horizon_s=100", "policies=[]", "seed=3")
    regions = [place["region"] for place in found["providers"]]
    assert len(set(regions)) > 1
    for p, origin in enumerate(regions):
        for q, other in enumerate(regions):
            assert found["delay_s"][p][q] == found["delay_s"][q][p]
            assert (found["delay_s"][p][q] < 0.03) == (origin == other)
    assert [place["slo_s"] for place in found["providers"]] == [[35.0, 0.0, 300.0]] * len(regions)
    assert set(zip(found["demand"]["tier"], found["demand"]["slo_s"], strict=True)) == {(0, 35.0), (2, 300.0)}


def test_without_a_policy_the_demand_alone_is_worked_out(found: dict[str, Any]) -> None:
    bare = staged("policies=[]", "seed=5")
    assert bare["demand"] == found["demand"] and bare["policies"] == {}


def test_a_shorter_horizon_cuts_the_schedule() -> None:
    whole, short = staged("policies=[]"), staged("policies=[]", "env.horizon_s=20")
    assert short["horizon_s"] == short["arrivals_until_s"] == 20
    assert max(short["demand"]["arrival_s"]) < 20 < max(whole["demand"]["arrival_s"])
    assert short["demand"]["arrival_s"] == [t for t in whole["demand"]["arrival_s"] if t < 20]


def test_load_multiplies_the_rates() -> None:
    once, thrice = staged("policies=[]"), staged("policies=[]", "load=3")
    ratio = len(thrice["demand"]["arrival_s"]) / len(once["demand"]["arrival_s"])
    assert 2.4 < ratio < 3.6


def test_more_providers_than_the_scenario_has_take_its_places_in_turn() -> None:
    found = staged("env=paper-2", "env.horizon_s=60", "policies=[]", "providers=6")
    names = [place["profile_name"] for place in found["providers"]]
    assert names == ["rtx6000ada_qwen3_8b"] * 2 + ["rtx3090_qwen3_4b"] * 2 + ["rtx6000ada_qwen3_8b"] * 2


def test_given_profiles_replace_those_of_the_scenario_as_they_are(tmp_path: Path) -> None:
    values = yaml.safe_load((Path(__file__).parents[3] / "conf/serving/cpu_tiny.yaml").read_text())
    file = tmp_path / "measured.yaml"
    file.write_text(yaml.safe_dump(values | {"weight_read_s": 0.0123, "provenance": "measured"}))
    found = staged("policies=[]", f"profiles=[{file},l4_qwen3_4b]")
    assert [place["profile_name"] for place in found["providers"]] == [str(file), "l4_qwen3_4b", str(file)]
    assert found["providers"][0]["profile"]["weight_read_s"] == found["providers"][2]["profile"]["weight_read_s"] == 0.0123


def test_a_pace_changes_how_fast_engines_are_and_nothing_else(tmp_path: Path, found: dict[str, Any]) -> None:
    file, steps = tmp_path / "pace.json", stage("env=tiny").scenario.steps
    latency_s = {}
    for pace in (1.0, 1.5):
        file.write_text(json.dumps([[pace] * len(found["providers"])] * steps))
        played = staged("policies=[local_only]", "seed=5", f"pace={file}")
        assert played["demand"] == found["demand"]
        latency_s[pace] = lead(played, "local_only")["latency_s"]
    assert latency_s[1.0] == pytest.approx(lead(found, "local_only")["latency_s"])
    assert all(slow is None or slow > fast for slow, fast in zip(latency_s[1.5], latency_s[1.0], strict=True))


def test_all_stay_when_told_to() -> None:
    stay, free = stage("env=leave", "stay=true").scenario, stage("env=leave").scenario
    assert any(group.availability.leave_s is not None for group in free.providers)
    assert all((g.availability.leave_s, g.availability.mtbf_s, g.availability.join_s) == (None, None, 0.0) for g in stay.providers)


def test_a_schedule_is_cut_to_a_shorter_horizon() -> None:
    scenario = stage("env=wwwserve", "env.horizon_s=400").scenario
    assert scenario.arrivals_until_s == 400 and [row[0] for row in scenario.providers[0].demand.schedule] == [300, 400]


@pytest.mark.parametrize(
    ("overrides", "said"),
    [
        (["policies=[papr]"], "there is no papr; did you mean paper?"),
        (["policies=[paper,paper]"], "command line: policies must name each policy once"),
        (
            ["load=2", "env.providers.0.demand.trace=azure-conversation"],
            "command line: load must be 1 with a recorded trace, got 2",
        ),
        (["profiles=[nowhere.yaml]"], "nowhere.yaml: cannot be read"),
        (["pace=nowhere.json"], "pace: nowhere.json is not a JSON table of numbers"),
        (["env.providers.0.profiles=[l4]"], "conf/env/tiny.yaml: providers.0.profiles names l4, which does not exist"),
    ],
)
def test_what_cannot_be_played_is_refused_by_name(overrides: list[str], said: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["env=tiny", *overrides]) == 2
    assert said in capsys.readouterr().err


def test_the_command_writes_one_strict_json_file(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], write_folder: Callable[..., Path]
) -> None:
    file = tmp_path / "deep" / "r.json"
    folder = write_folder()
    assert main(["env=tiny", f"policies=[paper,{folder}]", "replays=2", f"out={file}"]) == 0
    assert capsys.readouterr().out == f"wrote {file}\n"
    found = json.loads(file.read_text(), parse_constant=lambda word: pytest.fail(f"{word} is not JSON"))
    assert list(found["policies"]) == ["paper", "tiny"] and found["format"] == FORMAT
    assert found["terms"]["duel_rate"] == 0 and set(found["source"]) == {"commit", "dirty"}
    lengths = {len(column) for column in found["demand"].values()}
    assert lengths == {len(found["policies"]["tiny"]["replays"][1]["latency_s"])}


@pytest.mark.parametrize("warm_up", [False, True])
def test_with_a_warm_up_the_first_decision_releases_no_engine(warm_up: bool) -> None:
    replay = lead(staged("market=elastic", "policies=[constant:4-2-0]", f"warm_up={warm_up}"), "constant:4-2-0")
    assert replay["actions"][2][4] == (3 if warm_up else 0)


def test_providers_that_share_a_trace_stay_one_group() -> None:
    assert [group.count for group in stage("env=trace-azure", "stay=true").scenario.providers] == [8]
    with pytest.raises(ConfigError, match="its 8 providers share a trace"):
        stage("env=trace-azure", "providers=2")
