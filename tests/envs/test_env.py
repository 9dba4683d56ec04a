"""PettingZoo's view: its own tests on every scenario, the registry, the end of episodes, and hostile input."""

import subprocess
import sys
import types
import warnings
from collections.abc import Iterator
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pettingzoo
import pytest
import yaml
from gymnasium.spaces import Box

import wwwserve as package
from tests.envs.play import draw_legal
from wwwserve.conf import ConfigError
from wwwserve.envs import config_files
from wwwserve.envs.env import MarketAECEnv
from wwwserve.envs.scenario import Scenario
from wwwserve.market.action import MASK_SIZE, NOOP
from wwwserve.market.observation import OBSERVATION_SIZE
from wwwserve.market_v0 import env, parallel_env, raw_env

with warnings.catch_warnings():  # PettingZoo's tests import an environment of its own in the way that it has itself deprecated
    warnings.simplefilter("ignore", DeprecationWarning)
    from pettingzoo.test import (
        api_test,
        max_cycles_test,
        parallel_api_test,
        parallel_seed_test,
        render_test,
        seed_test,
        state_test,
    )

PLAIN = {"actions": "flat", "mask": "info"}
"""Spaces of the kinds that PettingZoo's api_test knows."""
KNOWN_WARNINGS = {
    "Observation is not a NumPy array",
    "Observation space for each agent probably should be gymnasium.spaces.box or gymnasium.spaces.discrete",
    "Action space for each agent probably should be gymnasium.spaces.box or gymnasium.spaces.discrete",
}
"""What api_test says of every observation that holds a mask, and of MultiDiscrete, but of some environments of its own by name."""

# the garbage collector may find an open file of any earlier test
pytestmark = pytest.mark.filterwarnings("error", "ignore::ResourceWarning")


@pytest.fixture(autouse=True)
def _quiet(capsys: pytest.CaptureFixture[str]) -> Iterator[None]:
    yield
    capsys.readouterr()


@pytest.mark.parametrize(
    "name",
    [
        "tiny",
        "join",
        *(
            pytest.param(name, marks=pytest.mark.slow)
            for name in config_files.names("env")
            if name not in ("tiny", "join", "buyers")
        ),
    ],
)
def test_a_scenario_passes_pettingzoos_own_tests(name: str) -> None:
    scenario = config_files.scenario(name)
    market = {"market": "open"} if scenario.limits.target_attainment else {"market": "elastic"} if scenario.front_door else {}
    by_turns, parallel = (partial(make, name, fixed_tables=False, **market) for make in (env, parallel_env))
    parallel_api_test(parallel(max_cycles=12), num_cycles=30)
    parallel_api_test(parallel(max_cycles=4, actions="flat"), num_cycles=30)
    api_test(by_turns(max_cycles=5, **PLAIN), num_cycles=12)
    parallel_seed_test(parallel)
    seed_test(lambda: by_turns(max_cycles=12), num_cycles=8)
    seed_test(lambda: by_turns(max_cycles=12, **PLAIN), num_cycles=8)
    max_cycles_test(types.SimpleNamespace(env=by_turns, parallel_env=parallel))
    render_test(by_turns)
    state_test(by_turns(max_cycles=5), parallel(), num_cycles=5)


@pytest.mark.parametrize("arguments", [{}, {"actions": "flat"}, {"mask": "info"}])
def test_every_form_passes_api_test_with_warnings_about_its_spaces_only(arguments: dict[str, str]) -> None:
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        api_test(env("tiny", market="wwwserve", max_cycles=5, **arguments), num_cycles=12)
    assert {str(warning.message) for warning in caught} <= KNOWN_WARNINGS


def test_the_elastic_market_passes_pettingzoos_own_tests() -> None:
    parallel, aec = (
        partial(pettingzoo.make, kind, "wwwserve/market-v4", market="elastic", max_cycles=6) for kind in ("parallel", "aec")
    )
    assert isinstance(parallel().observation_space("provider_0"), Box)
    parallel_api_test(parallel(), num_cycles=12)
    api_test(aec(actions="flat"), num_cycles=12)
    seed_test(aec, num_cycles=8)
    state_test(aec(), parallel(), num_cycles=5)


def test_the_registry_makes_both_interfaces() -> None:
    for kind, cls in (("parallel", pettingzoo.ParallelEnv), ("aec", pettingzoo.AECEnv)):
        made = pettingzoo.make(kind, "wwwserve/market-v0", scenario="paper-2", max_cycles=7)
        assert isinstance(made, cls) and str(made) == "wwwserve_market_v0"
        made.reset(seed=1)
        assert made.agents == made.possible_agents == [f"provider_{p}" for p in range(4)]
    assert pettingzoo.spec("parallel", "wwwserve/market").entry_point == "wwwserve.envs.env:parallel_env"


def test_importing_the_package_brings_in_no_simulator() -> None:
    words = "import sys, wwwserve.envs; print(sorted(sys.modules))"
    found = subprocess.run([sys.executable, "-c", words], capture_output=True, text=True, check=True)
    assert "wwwserve.envs" in found.stdout
    assert not [name for name in ("numba", "torch", "stable_baselines3", "wwwserve.envs.sim.step") if f"'{name}'" in found.stdout]


def test_spaces_are_the_tables() -> None:
    market = parallel_env("tiny")
    space = market.observation_space("provider_0")
    assert space is market.observation_space("provider_0") and space is not market.observation_space("provider_1")
    assert space["observation"] == Box(0.0, 1.0, (OBSERVATION_SIZE,), np.float32)
    assert space["action_mask"].shape == (MASK_SIZE,) and market.action_space("provider_0").nvec.tolist() == [5, 5, 5]
    flat = parallel_env("tiny", actions="flat", mask="info")
    assert flat.action_space("provider_0").n == 125 and flat.observation_space("provider_0").shape == (OBSERVATION_SIZE,)
    assert market.state_space.shape == (3 * OBSERVATION_SIZE,) and market.state_space.contains(market.state())


@pytest.mark.parametrize("arguments", [{}, PLAIN])
def test_an_episode_is_truncated_at_the_horizon_for_all_at_once(arguments: dict[str, str]) -> None:
    market, random = parallel_env("tiny", **arguments), np.random.default_rng(0)
    seen, infos = market.reset(seed=3)
    assert [list(info)[:5] for info in infos.values()] == [["attained", "missed", "wealth", "energy", "invalid_action"]] * 3
    steps = 0
    while market.agents:
        if arguments:
            masks = np.stack([infos[agent]["action_mask"] for agent in market.agents])
            assert (masks == market.action_masks()).all()
            actions = {agent: market.action_space(agent).sample(mask) for agent, mask in zip(market.agents, masks, strict=True)}
        else:
            masks = np.stack([seen[agent]["action_mask"] for agent in market.agents])
            assert (masks == market.action_masks()).all()
            actions = dict(zip(market.agents, draw_legal(masks, random), strict=True))
        seen, _, terminations, truncations, infos = market.step(actions)
        steps += 1
        assert not any(terminations.values())
        assert set(truncations.values()) == {steps == config_files.scenario("tiny").steps}
    assert steps == 60 and set(seen) == set(market.possible_agents)
    assert market.step({}) == ({}, {}, {}, {}, {})
    with pytest.raises(RuntimeError, match=r"no episode is running; call reset\(\) first"):
        market.step({})


def test_a_scenario_may_name_an_engines_profile_by_its_file(tmp_path: Path) -> None:
    def scenario_of(profile: Path) -> Scenario:
        tiny = config_files.scenario("tiny")
        return replace(tiny, providers=[replace(group, profiles=[str(profile)]) for group in tiny.providers])

    mine = tmp_path / "mine.yaml"
    slow = replace(config_files.profiles({"cpu_tiny"})["cpu_tiny"], max_num_seqs=3)
    mine.write_text(yaml.safe_dump(asdict(slow)), encoding="utf-8")
    market = parallel_env(scenario_of(mine))
    assert {place["max_num_seqs"] for place in market.unwrapped.batch.world.profile} == {3}
    with pytest.raises(ConfigError, match=r"nowhere.yaml: cannot be read"):
        parallel_env(scenario_of(tmp_path / "nowhere.yaml"))


def test_the_reward_is_the_sum_of_its_parts_by_the_scenarios_weights() -> None:
    reward = replace(config_files.scenario("tiny").reward, token_cost=1e-4)
    market, random = parallel_env(replace(config_files.scenario("tiny"), reward=reward)), np.random.default_rng(0)
    market.reset(seed=3)
    total = 0.0
    while market.agents:
        agents = market.agents
        _, rewards, _, _, infos = market.step(dict(zip(agents, draw_legal(market.action_masks(), random), strict=True)))
        for agent in agents:
            part = infos[agent]
            gain = reward.slo_met * part["attained"] - reward.slo_missed * part["missed"]
            assert rewards[agent] == pytest.approx(
                gain + reward.credit * part["wealth"] - reward.token_cost * part["energy"], abs=1e-12
            )
        total += sum(part["attained"] + part["missed"] for part in infos.values())
    assert total > 20


def test_rows_handed_out_stay_as_they_are() -> None:
    market = parallel_env("tiny")
    seen, _ = market.reset(seed=3)
    before = {agent: sight["observation"].copy() for agent, sight in seen.items()}
    for _ in range(20):
        market.step(dict.fromkeys(market.agents, NOOP))
    assert all((seen[agent]["observation"] == row).all() for agent, row in before.items())


def test_a_provider_that_is_offline_stays_a_live_agent_that_may_only_idle() -> None:
    market = parallel_env("join")
    market.reset(seed=0)
    masks = market.action_masks()
    assert masks[0].all() and np.flatnonzero(masks[1]).tolist() == [0, 5, 10]
    market.step(dict.fromkeys(market.agents, NOOP))
    assert len(market.agents) == 4


@pytest.mark.parametrize("arguments", [{}, PLAIN])
def test_actions_sampled_without_the_mask_run_through_an_episode(arguments: dict[str, str]) -> None:
    market = parallel_env("join", decision_interval_s=50, **arguments)
    market.reset(seed=0)
    steps = 0
    while market.agents:
        market.step({agent: market.action_space(agent).sample() for agent in market.agents})
        steps += 1
    assert steps == market.batch.scenario.horizon_s / 50


def test_a_masked_level_does_nothing_and_the_info_says_so() -> None:
    market, careful = parallel_env("join"), parallel_env("join")
    market.reset(seed=0)
    careful.reset(seed=0)
    assert not any(info["invalid_action"] for info in market.reset(seed=0)[1].values())
    infos = market.step(dict.fromkeys(market.agents, (4, 4, 4)))[-1]
    careful.step(dict.fromkeys(careful.agents, NOOP) | {"provider_0": (4, 4, 4)})
    assert [info["invalid_action"] for info in infos.values()] == [False, True, True, True]
    assert (market.state() == careful.state()).all()


def test_a_masked_level_is_refused_on_request() -> None:
    market, turns = parallel_env("join", invalid_action="raise"), raw_env("join", invalid_action="raise")
    market.reset(seed=0)
    with pytest.raises(
        ValueError, match=r"provider 2: accept must be one of the levels \[0\] that its action mask allows now, got 4"
    ):
        market.step(dict.fromkeys(market.agents, NOOP) | {"provider_2": (4, 0, 0)})
    turns.reset(seed=0)
    turns.step([4, 4, 4])
    with pytest.raises(
        ValueError, match=r"provider_1: accept must be one of the levels \[0\] that its action mask allows now, got 2"
    ):
        turns.step([2, 0, 0])


def test_a_scenario_is_given_by_the_path_of_a_file(tmp_path: Path) -> None:
    file = tmp_path / "mine.yaml"
    file.write_text("defaults: [tiny]\nname: mine\nhorizon_s: 90\nmax_idle_s: 45\n")
    for scenario in (file, str(file)):
        assert parallel_env(scenario, decision_interval_s=30).batch.steps_per_episode == 3


def test_an_unseeded_environment_begins_by_chance_and_a_seeded_one_goes_on() -> None:
    def first_row(market: Any, seed: int | None) -> bytes:
        return b"".join(sight["observation"].tobytes() for sight in market.reset(seed=seed)[0].values())

    one, two = parallel_env("tiny"), parallel_env("tiny")
    assert first_row(one, None) != first_row(two, None)
    assert first_row(one, 4) == first_row(two, 4)
    assert first_row(one, None) == first_row(two, None) != first_row(two, None)


IDLES = {"provider_0": [0, 0, 0], "provider_1": [0, 0, 0], "provider_2": [0, 0, 0]}


@pytest.mark.parametrize(
    ("actions", "words"),
    [
        ({"provider_0": [0, 0, 0]}, "one action for every agent in env.agents; provider_1, provider_2 missing"),
        (IDLES | {"provider_9": [0, 0, 0]}, "provider_9 unknown; they are provider_0, provider_1, provider_2"),
        ([[0, 0, 0]] * 3, "a dict of one action per agent, got list"),
        (IDLES | {"provider_1": [0, 0, 5]}, r"provider 1: commit must be one of the levels .* got 5"),
        (IDLES | {"provider_1": [-1, 0, 0]}, r"provider 1: accept must be one of the levels .* got -1"),
        (
            IDLES | {"provider_1": [0, 0]},
            r"provider_1: action must be 3 integers \(accept, forward, commit\), each in \[0, 5\), got ",
        ),
        (IDLES | {"provider_2": [0.0, float("nan"), 0.0]}, "provider_2: action must be 3 integers .* got .0.0, nan, 0.0."),
        (IDLES | {"provider_2": None}, "provider_2: action must be 3 integers .* got None"),
        (IDLES | {"provider_2": "abc"}, "provider_2: action must be 3 integers .* got 'abc'"),
    ],
)
def test_hostile_actions_are_refused_and_nothing_moves(actions: Any, words: str) -> None:
    market = parallel_env("tiny")
    market.reset(seed=0)
    before = market.state().tobytes()
    with pytest.raises(ValueError, match=words):
        market.step(actions)
    assert market.state().tobytes() == before and len(market.agents) == 3


@pytest.mark.parametrize("action", [125, -1, 0.5, float("nan"), None, [0, 0, 0]])
def test_hostile_flat_actions_are_refused(action: Any) -> None:
    market = parallel_env("tiny", actions="flat")
    market.reset(seed=0)
    with pytest.raises(ValueError, match=r"provider_1: action must be one integer in \[0, 125\), got"):
        market.step({"provider_0": 0, "provider_1": action, "provider_2": 0})
    turns = raw_env("tiny", actions="flat")
    turns.reset(seed=0)
    with pytest.raises(ValueError, match=r"provider_0: action must be one integer in \[0, 125\), got"):
        turns.step(action)


@pytest.mark.parametrize("action", [[0, 0, 5], [0, -1, 0], [0, 0], [0.0, float("nan"), 0.0], None, "abc", 7])
def test_hostile_turns_are_refused_at_once_and_by_name(action: Any) -> None:
    market = raw_env("tiny")
    market.reset(seed=0)
    market.step([0, 0, 0])
    with pytest.raises(ValueError, match=r"provider_1: action must be 3 integers .* got"):
        market.step(action)
    assert market.agent_selection == "provider_1"


def test_the_market_moves_when_the_last_has_acted() -> None:
    market = raw_env("tiny")
    market.reset(seed=0)
    first = market.observe("provider_0")
    market.step([0, 0, 0])
    market.step([0, 0, 0])
    assert market.observe("provider_0") is first and not any(market.rewards.values())
    market.step([0, 0, 0])
    assert market.observe("provider_0") is not first and market.agent_selection == "provider_0"
    assert market.last()[1] == market.rewards["provider_0"] == market.batch.rewards[0, 0]


def test_turns_are_saved_between_steps_of_the_market_only() -> None:
    market = raw_env("tiny")
    market.reset(seed=0)
    market.step([0, 0, 0])
    with pytest.raises(RuntimeError, match="it is the turn of provider_1; save between two steps"):
        market.save()


@pytest.mark.parametrize("kind", [parallel_env, raw_env])
@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        ({"actions": "deep"}, "actions must be one of levels, flat, got 'deep'"),
        ({"mask": "both"}, "mask must be one of observation, info, got 'both'"),
        ({"invalid_action": "clip"}, "invalid_action must be one of noop, raise, got 'clip'"),
        ({"decision_interval_s": 0}, "decision_interval_s must be a multiple of tick_s = 1 that divides horizon_s = 60, got 0"),
        ({"max_cycles": 0}, "max_cycles must be >= 1 or None, got 0"),
        ({"render_mode": "opengl"}, "render_mode must be one of ansi, human, rgb_array or None, got 'opengl'"),
    ],
)
def test_hostile_arguments_are_refused(kind: Any, arguments: dict[str, Any], words: str) -> None:
    with pytest.raises(ValueError, match=words):
        kind("tiny", **arguments)


def test_an_unknown_scenario_and_a_negative_seed_are_refused() -> None:
    with pytest.raises(ConfigError, match=r"conf/env: has no wwserve.yaml; did you mean .?wwwserve"):
        parallel_env("wwserve")
    with pytest.raises(ValueError, match="seed must be >= 0, got -1"):
        parallel_env("tiny").reset(seed=-1)
    with pytest.raises(RuntimeError, match="call reset"):
        raw_env("tiny").step([0, 0, 0])
    assert isinstance(env("tiny").unwrapped, MarketAECEnv)


@pytest.mark.parametrize("version", ["v0", "v4"])
def test_a_versioned_module_makes_the_registered_environment_with_dicts_of_spaces(version: str) -> None:
    module, registered = getattr(package, f"market_{version}"), pettingzoo.make("parallel", f"wwwserve/market-{version}")
    for made in (module.parallel_env(), module.raw_env(), module.env().unwrapped):
        assert made.metadata["name"] == f"wwwserve_market_{version}"
        assert made.observation_spaces == {agent: registered.observation_space(agent) for agent in registered.possible_agents}
        assert made.action_spaces == {agent: registered.action_space(agent) for agent in registered.possible_agents}
