"""Scenarios: what ships can be played, and every error is refused with its place, rule, value and way out."""

import copy
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from tests.envs.play import SCENARIOS, make
from wwwserve import conf
from wwwserve.conf import validate
from wwwserve.envs import config_files
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.scenario import Demand, Scenario, check
from wwwserve.envs.sim.state import STATE
from wwwserve.envs.sim.tables import most_requests
from wwwserve.market.jit import to_array

PROFILES = config_files.profiles()


def refusal(changes: dict[str, Any]) -> str:
    """What is said of the tiny scenario after changes, by their full keys."""
    values = copy.deepcopy(conf.load("env", "tiny")[0])
    for key, value in changes.items():
        place: Any = values
        *path, last = key.split(".")
        for part in path:
            place = place[int(part)] if isinstance(place, list) else place.setdefault(part, {})
        place[last] = value
    with pytest.raises(ValueError) as refused:
        check(validate(Scenario, values, "env/tiny.yaml"), PROFILES)
    return str(refused.value)


CHAT = {"lengths": "chat", "slo_s": 40, "max_tokens": 99, "service_tier": "default"}


@pytest.mark.parametrize(
    ("changes", "said"),
    [
        ({"providers.0.profiles": ["cpu_tny"]}, "providers.0.profiles names cpu_tny, which does not exist; did you mean cpu_tiny?"),
        ({"providers.0.profiles": []}, "providers.0.profiles must name at least one"),
        ({"providers.0.workloads": ["chat"]}, "providers.0.workloads names chat, which does not exist"),
        ({"providers.0.regions": ["mars"]}, "providers.0.regions names mars, which does not exist"),
        ({"delay_s": {"lab": {"lab": 0}, "moon": {"lab": 1, "moon": 0}}}, "delay_s.lab must give the delay to each region"),
        ({"delay_s.lab.lab": -1.0}, "delay_s.lab.lab must be greater than or equal to 0, got -1.0"),
        ({"providers.0.demand.schedule": [[45, -0.5, 2.0]]}, "providers.0.demand.schedule.0.1 must be greater than or equal to 0"),
        ({"providers.0.demand.schedule": [[45, 2.0, 0.5]]}, "schedule must have low <= high, got 2 > 0.5 until 45"),
        ({"providers.0.demand.schedule": [[30, 0, 1], [20, 0, 1]]}, "schedule must increase in time, got [30"),
        ({"providers.0.demand.schedule": [[61, 0, 1]]}, "providers.0.demand.schedule must end within horizon_s = 60, got 61"),
        ({"providers.0.demand.schedule": [[t + 1, 0, 1] for t in range(25)]}, "schedule must have 1 to 24 pieces"),
        ({"providers.0.demand.schedule": []}, "schedule must have 1 to 24 pieces where there is no trace, got 0"),
        ({"providers.0.demand.shift_s": 46}, "providers.0.demand.shift_s must be <= 45, the end of the schedule, got 46"),
        ({"providers.0.demand.trace": "nowhere.csv"}, "demand.trace cannot be used: nowhere.csv: no such trace; give one of"),
        ({"providers.0.availability": {"leave_s": 0}}, "providers.0.availability.leave_s must be > join_s = 0, got 0"),
        ({"providers.0.endowment.coalition": ""}, "providers.0.endowment.coalition must be a name, or null for none"),
        (
            {"providers.0.endowment.engine": 0.1},
            "endowment.engine must leave each profile a request and 8 KV blocks, so be >= 0.125",
        ),
        ({"providers.0.endowment.engine": 0.0}, "providers.0.demand.unit must be requests_per_s where endowment.engine = 0"),
        ({"providers": []}, "providers must name at least one group of providers"),
        ({"horizon_s": 60.5}, "decision_interval_s must be a multiple of tick_s = 1 that divides horizon_s = 60.5, got 1"),
        ({"decision_interval_s": 1.5}, "decision_interval_s must be a multiple of tick_s = 1 that divides horizon_s = 60, got 1.5"),
        ({"arrivals_until_s": 61}, "arrivals_until_s must be <= horizon_s = 60, got 61"),
        ({"workloads.reasoning.lengths": "reasonning"}, "names no length table: reasonning; did you mean reasoning?"),
        (
            {"workloads.chat": CHAT, "providers.0.workloads": ["reasoning", "chat"]},
            "must have one slo_s in a service tier",
        ),
        ({"min_providers": 4}, "min_providers must be <= 3, the number of providers, got 4"),
    ],
)
def test_a_rule_that_is_broken_is_told_with_key_value_and_way_out(changes: dict[str, Any], said: str) -> None:
    assert said in refusal(changes)


def test_a_batch_refuses_a_scenario_that_does_not_fit() -> None:
    with pytest.raises(ValueError, match="arrivals_until_s must be <= horizon_s = 60, got 61"):
        BatchedMarket(replace(config_files.scenario("tiny"), arrivals_until_s=61.0), config_files.terms("wwwserve"), PROFILES)


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        ({"networks": 0}, "Batch: networks must be >= 1, got 0"),
        ({"seed": -1}, "Batch: seed must be >= 0, got -1"),
        ({"threads": 0}, "Batch: threads must be >= 1, got 0"),
        ({"dispatch": "markt"}, "dispatch must be one of market, .*, got 'markt'"),
    ],
)
def test_a_batch_refuses_impossible_arguments(arguments: dict[str, Any], words: str) -> None:
    with pytest.raises(ValueError, match=words):
        make("tiny", **arguments)


@pytest.mark.parametrize(
    ("actions", "words"),
    [
        (np.zeros((2, 3, 3)), r"actions must be integers of shape \(2, 3, 3\), got float64"),
        (np.full((2, 3, 3), np.nan), "must be integers"),
        (np.zeros((2, 3), int), r"got int64 of shape \(2, 3\)"),
        (
            np.array([[[0, 0, 0]] * 3, [[0, 0, 0], [0, 7, 0], [0, 0, 0]]]),
            "network 1, provider 1: forward must be one of the levels .* got 7",
        ),
        (np.full((2, 3, 3), -1), "network 0, provider 0: accept must be one of the levels .* got -1"),
    ],
)
def test_a_batch_refuses_hostile_actions_and_does_not_move(actions: np.ndarray, words: str) -> None:
    batch = make("tiny", networks=2)
    before = batch.observations.tobytes()
    with pytest.raises(ValueError, match=words):
        batch.step(actions)
    assert batch.observations.tobytes() == before


def test_outcomes_are_asked_for_in_advance_and_brains_by_name() -> None:
    with pytest.raises(ValueError, match="make the BatchedMarket with record=True"):
        make("tiny").outcomes()
    with pytest.raises(ValueError, match="controller must be paper or policy, got 'papers'"):
        make("tiny").set_controller("papers")


@pytest.mark.parametrize("name", SCENARIOS)
@pytest.mark.long
def test_a_shipped_scenario_is_sound_and_says_its_own_name(name: str) -> None:
    scenario = config_files.scenario(name)
    check(scenario, PROFILES)
    assert scenario.name == name and scenario.population >= 3 and scenario.steps >= 60


def test_the_papers_settings_have_the_papers_number_of_nodes() -> None:
    assert [config_files.scenario(f"paper-{k}").population for k in (1, 2, 3, 4)] == [4, 4, 4, 8]


def rates_of(demand: Demand, episodes: int) -> np.ndarray:
    """Own requests of one provider that has `demand`, (episodes, tenths of the horizon)."""
    tiny = config_files.scenario("tiny")
    lone = replace(tiny.providers[0], count=1, demand=demand)
    whole = replace(tiny, providers=[lone], horizon_s=1000.0, arrivals_until_s=1000.0, max_requests=4096)
    batch = BatchedMarket(whole, config_files.terms("wwwserve"), PROFILES, networks=episodes, seed=1, record=True, autoreset=False)
    for _ in range(1000):
        batch.step(np.zeros((episodes, 1, 3), np.int64))
    rows = batch.outcomes()
    edges = np.arange(0, 1001, 100)
    return np.stack([np.histogram(rows["arrival_s"][rows["network"] == n], edges)[0] for n in range(episodes)])


@pytest.mark.parametrize("interarrival_cv", [0.5, 1.0, 2.0])
def test_arrivals_have_the_rate_of_the_schedule_and_the_spread_of_their_gaps(interarrival_cv: float) -> None:
    demand = Demand("requests_per_s", [(400.0, 0.2, 0.2), (700.0, 1.0, 1.0), (900.0, 0.0, 0.0)], 0.0, interarrival_cv, None, None)
    counts = rates_of(demand, 8)
    assert counts[:, :4].mean() == pytest.approx(20, abs=4 * interarrival_cv) and counts[:, 4:7].mean() == pytest.approx(
        100, abs=8 * interarrival_cv
    )
    assert not counts[:, 7:].any()
    assert np.sqrt(counts[:, 4:7].var() / counts[:, 4:7].mean()) == pytest.approx(interarrival_cv, rel=0.5)


def test_a_trace_is_dealt_out_row_by_row(tmp_path: Path) -> None:
    file = tmp_path / "trace.csv"
    file.write_text(
        "arrival_s,prompt_tokens,output_tokens\n" + "".join(f"{t},{10 + t},{20 + t}\n" for t in range(30)), encoding="utf-8"
    )
    tiny = config_files.scenario("tiny")
    demand = Demand("requests_per_s", [], 0.0, 1.0, None, str(file))
    batch = BatchedMarket(
        replace(tiny, providers=[replace(tiny.providers[0], count=3, demand=demand)]),
        config_files.terms("wwwserve"),
        PROFILES,
        record=True,
    )
    for _ in range(40):
        batch.step(np.zeros((1, 3, 3), np.int64))
    rows = batch.outcomes()
    assert rows["arrival_s"].tolist() == list(range(30)) and rows["origin"].tolist() == [0, 1, 2] * 10
    assert rows["prompt_tokens"].tolist() == list(range(10, 40)) and rows["output_tokens"].tolist() == list(range(20, 50))


@pytest.mark.slow
def test_hundreds_of_providers_fit_in_memory_and_lose_no_request() -> None:
    default = config_files.scenario("wwwserve")
    (group,) = default.providers
    crowd = replace(default, providers=[replace(group, count=256)], min_providers=None, max_requests=100_000)
    batch = BatchedMarket(
        crowd, config_files.terms("wwwserve"), config_files.profiles(set(group.profiles)), record=True, autoreset=False
    )
    for _ in range(batch.steps_per_episode):
        batch.step(np.full((1, 256, 3), (4, 2, 4), np.int64) * batch.masks.reshape(1, 256, 3, 5)[..., 1])
    rows, totals = batch.outcomes(), batch.totals()
    assert len(rows) == totals["arrived"][0] > 20_000 and (rows["delegated"] == 1).mean() > 0.05
    assert sum(table.nbytes for name, table in batch.save().items() if name != "log") < 100e6


@pytest.mark.parametrize("name", ["quantisation", "backends", "hardware", "random-responders", "ablation"])
def test_whoever_asks_in_an_experiment_of_the_paper_only_asks(name: str) -> None:
    scenario = config_files.scenario(name)
    asker, *workers = scenario.providers
    assert asker.count == 1 and asker.endowment.engine == 0 and asker.endowment.wealth == 100
    assert all(row[1] == row[2] == 0 for group in workers for row in group.demand.schedule)


@pytest.mark.long
def test_the_record_of_demand_by_capacity_is_bounded_closely() -> None:
    scenario = config_files.scenario("wwwserve")
    batch = make("wwwserve", networks=20, seed=3, record=True, autoreset=False)
    for _ in range(batch.steps_per_episode):
        batch.step(np.zeros((20, batch.providers, 3), np.int64))
    most = int(batch.totals()["arrived"].max())
    assert most < most_requests(scenario, PROFILES) < 40 * most


def test_controllers_of_slots_are_set_and_reset_one_by_one() -> None:
    batch = make("tiny", networks=3)

    def pinned() -> list[list[int]]:
        return to_array(batch.world.node, STATE["node"])["paper_rules"].reshape(3, -1).tolist()

    nobody = [[0] * batch.providers] * 3
    batch.set_controller("paper", [0], [1])
    assert pinned() == [nobody[0], [1, *nobody[0][1:]], nobody[0]]
    batch.set_controller("paper")
    batch.set_controller("policy", None, [0, 2])
    assert pinned() == [nobody[0], [1] * batch.providers, nobody[0]]


def test_replaced_slots_size_their_table_unless_its_size_is_fixed() -> None:
    tiny = config_files.scenario("tiny")
    assert replace(tiny, request_slots=999).max_requests == 999
    assert replace(replace(tiny, max_requests=64), request_slots=999).max_requests == 64
    assert type(asdict(tiny)["max_requests"]) is int
