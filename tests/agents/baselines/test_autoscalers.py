"""Policies in the elastic market: autoscalers, older policies, and those of observation version 3."""

import io
import shutil
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch
from learners import MAPPO
from rich.console import Console

from tests.envs.small_market import PROFILES, market, who
from wwwserve.agents.evaluation.episodes import play_episodes
from wwwserve.agents.evaluation.evaluate import evaluate_in
from wwwserve.agents.evaluation.results import ResultsTable
from wwwserve.agents.policies.policy import load
from wwwserve.agents.policies.registry import PolicyError, folder_of
from wwwserve.agents.training.algorithms.mappo import Actor
from wwwserve.agents.training.algorithms.warm_start import put_start
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.config_files import Simulation, terms
from wwwserve.games import TUNED_OPEN_RULES
from wwwserve.market.market_config import put
from wwwserve.market.observation import OBSERVATION_SIZE, SIZE_BY_VERSION
from wwwserve.market.power import START

QUIET = market(who(0.05, count=4), horizon_s=400.0, decision_interval_s=20.0)


class Idle:
    """A user's policy of observation version 2."""

    def reset(self, decision_interval_s: float) -> None: ...

    def act(self, observation: np.ndarray, mask: np.ndarray) -> np.ndarray:
        assert observation.shape[1] == OBSERVATION_SIZE
        return np.zeros((len(observation), 3), np.int64)


def gpu_cost(name: str, market_name: str = "elastic") -> float:
    """Play an episode with little demand; returns the share of the cost of always on."""
    policy = load(name)
    batch = BatchedMarket(QUIET, terms(market_name), PROFILES, dispatch=policy.dispatch, autoreset=False)
    play_episodes(batch, policy)
    return float(batch.engines()["dollars"].sum() / max(batch.engines()["always_on_dollars"].sum(), 1e-9))


@pytest.mark.parametrize(
    "name",
    ["ppo_general", "ppo_wwwserve:x-x-0", "specialist", "always_on", "local_only", "paper", "least_requests", f"{__name__}:Idle"],
)
def test_older_policies_rules_and_load_balancers_never_release(name: str) -> None:
    assert gpu_cost(name) == 1.0


@pytest.mark.parametrize("name", ["hpa", "knative", "idle_timeout", "merit_order", "tuned_autoscaler", *TUNED_OPEN_RULES])
def test_an_autoscaler_releases_idle_engines_and_is_refused_in_an_older_market(name: str) -> None:
    assert 0.0 < gpu_cost(name) < 1.0
    with pytest.raises(PolicyError, match="market=elastic"):
        gpu_cost(name, "quotes")


@pytest.mark.parametrize("name", TUNED_OPEN_RULES)
@pytest.mark.parametrize(("markups", "level"), [((0.5, 1.0, 2.0, 4.0, 8.0), 3), ((2.0, 4.0, 8.0, 16.0, 32.0, 64.0), 1)])
def test_tuned_rules_choose_among_the_markups_of_their_market(name, markups, level):
    batch = BatchedMarket(QUIET, replace(terms("open"), price_levels=markups), PROFILES)
    rule = load(name)
    rule.policy.markup = 4.2
    rule.policy.elasticity = 0.0
    rule.install(batch)
    player = rule.player_in(batch)
    player.reset(20.0)
    assert player.act(batch.observations[0], batch.masks[0])[:, -1].tolist() == [level] * 4


def running_under_hpa(name: str, loads: list[float]) -> list[int]:
    """Engines that should run after each 20 s; a load is the requests in flight over the places of one engine."""
    batch, policy, counts = BatchedMarket(QUIET, terms("elastic"), PROFILES), load(name), []
    policy.install(batch)
    policy.player.reset(20.0)
    for load_now in loads:
        for node in batch.world.node:
            put(node, "places", 40.0)
            put(node, "queued", round(10 * load_now))
        counts.append(int((policy.player.act(batch.observations[0], batch.masks[0])[:, 2] == START).sum()))
    return counts


def test_the_hpa_scales_up_at_once_and_down_after_300_s() -> None:
    assert running_under_hpa("hpa:0.5", [0.0] * 3 + [1.4] + [0.0] * 15)[2:] == [1, *[3] * 15, 1]


def test_a_number_after_the_name_sets_the_target() -> None:
    assert [running_under_hpa(name, [0.7] * 3)[-1] for name in ("hpa:0.25", "hpa:0.5", "hpa:1")] == [3, 2, 1]
    with pytest.raises(PolicyError, match="hpa:0"):
        load("hpa:0")


def test_the_table_has_one_line_a_policy_in_100_columns() -> None:
    names = ["tuned_autoscaler", "least_requests", "constant:4-2-4"]
    evaluation = evaluate_in(Simulation(env=QUIET, market=terms("elastic")), [load(name) for name in names], 4, 0)
    Console(file=(text := io.StringIO()), width=300).print(ResultsTable(evaluation))
    lines = text.getvalue().splitlines()
    assert max(map(len, lines)) <= 100
    assert all(any(line[1:].split()[:1] == [name] for line in lines) for name in names)


def test_an_older_policy_warns_in_the_elastic_market_only(capsys: pytest.CaptureFixture[str]) -> None:
    for market_name in ("quotes", "elastic"):
        gpu_cost("ppo_general", market_name)
        assert ("market=quotes" in capsys.readouterr().err) == (market_name == "elastic")


def test_a_policy_of_version_3_releases_and_warns_in_an_older_market(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    folder = str(shutil.copytree(folder_of("ppo_elastic"), tmp_path / "elastic"))
    assert gpu_cost(folder) < 1.0 and "market=" not in capsys.readouterr().err
    gpu_cost(folder, "quotes")
    assert "market=elastic" in capsys.readouterr().err


def test_a_warm_start_from_version_2_ignores_the_newer_entries() -> None:
    actor = Actor((64, 64), inputs=SIZE_BY_VERSION[3])
    put_start(replace(MAPPO, warm_start="ppo_wwwserve", hidden=(64, 64)), actor.hidden, actor.heads)
    rows = torch.rand(5, SIZE_BY_VERSION[3])
    expected = load("ppo_wwwserve").policy.logits(rows[:, :OBSERVATION_SIZE].numpy())
    np.testing.assert_allclose(actor(rows).detach(), expected, atol=1e-4)
