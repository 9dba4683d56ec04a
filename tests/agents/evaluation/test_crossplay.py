"""`wwwserve crossplay`: each cell is the market in which its policies meet."""

import json
from dataclasses import asdict
from pathlib import Path

import numpy as np
import pytest

from wwwserve import Simulation, cli, load, market_v4, play, scenario, terms
from wwwserve.agents.evaluation import crossplay
from wwwserve.agents.evaluation.episodes import play_episodes
from wwwserve.agents.policies.policy import mix_policies
from wwwserve.agents.policies.rule_cards import rule_card
from wwwserve.atomic_io import write_results
from wwwserve.errors import warn_once

BOLD = "constant:4-4-4"


def test_a_cell_is_the_reward_of_the_focal_provider_among_the_others(tmp_path: Path) -> None:
    words = ["env=tiny", "market=wwwserve", f"policies=[{BOLD},paper]", "focal=[1]", "seeds=3", "first_seed=7"]
    assert cli.main(["crossplay", *words, f"output={tmp_path}"]) == 0
    tables = json.loads((tmp_path / "crossplay.json").read_text())
    simulation = Simulation(env=scenario("tiny"), market=terms("wwwserve"))

    def reward(*names: str) -> np.ndarray:
        lineup = mix_policies(load("local_only"), dict(enumerate(map(load, names))), 3)
        return play_episodes(simulation.batch(networks=3, seed=7, autoreset=False), lineup).rewards[:, 1]

    deviating = reward(BOLD, "paper", BOLD)
    assert tables["per_seed"]["paper"][BOLD] == deviating.tolist() != tables["per_seed"][BOLD]["paper"]
    assert tables["per_seed"][BOLD]["(mixed)"] == reward(BOLD, BOLD, "paper").tolist()
    assert tables["gain"]["paper"][BOLD][0] == pytest.approx((deviating - reward(BOLD, BOLD, BOLD)).mean(), rel=1e-5)


@pytest.mark.parametrize(
    ("word", "error"),
    [("policies=[paper]", "at least two"), ("policies=[paper,central]", "central"), ("focal=[9]", "min_providers")],
)
@pytest.mark.long
def test_an_impossible_table_is_refused(word: str, error: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["crossplay", word]) == 2
    assert error in capsys.readouterr().err


def test_the_reward_is_that_of_step_without_the_latency_term_and_says_so(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    words = ["env=tiny", "market=open", "policies=[pricing_rule,always_on]", "seeds=2", "first_seed=7", f"output={tmp_path}"]
    assert cli.main(["crossplay", *words, "env.limits.target_attainment=null"]) == 0
    tables = json.loads((tmp_path / "crossplay.json").read_text())
    env = market_v4.parallel_env("tiny")
    steps = [env.step(actions) for actions in play("pricing_rule", env, seed=7)]
    total = sum(rewards["provider_0"] + 0.2 * infos["provider_0"]["latency"] for _, rewards, _, _, infos in steps)
    assert tables["per_seed"]["pricing_rule"]["pricing_rule"][0] == pytest.approx(total)
    assert "without the latency term" in tables["titles"]["reward"] and tables["titles"]["reward"] in capsys.readouterr().out
    assert set(tables["played_under"].values()) == {"without limits"}


def test_each_column_has_the_limits_of_its_card_even_if_the_scenarios_differ_in_theirs(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    warn_once.cache_clear()
    for name, target in ("strict", 0.999), ("lax", 0.9):
        env = asdict(scenario("tiny")) | {"limits": {"target_attainment": target}}
        card = rule_card("constant:4-1-4-2", {}, terms("open")) | {"config": {"env": env, "market": asdict(terms("open"))}}
        write_results(tmp_path / name / "card.yaml", card)
    _, columns = crossplay.read_settings([f"policies=['{tmp_path}/strict','{tmp_path}/lax']"])
    assert [peers.limits for peers in columns.values()] == [
        f"under the limits target_attainment={one}" for one in (0.999, 0.9, 0.999)
    ]
    assert [note.partition(":")[0] for note in caplog.messages] == ["market", "env"]
