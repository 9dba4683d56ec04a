"""Results by owner add up, and compare each owner with staying alone."""

import json
from dataclasses import asdict

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from wwwserve import scenario, terms
from wwwserve.agents.evaluation import metrics, owners
from wwwserve.agents.evaluation.deviation import configure_peers
from wwwserve.agents.evaluation.episodes import Settings
from wwwserve.agents.evaluation.evaluate import main
from wwwserve.agents.policies.registry import THIS_POLICY
from wwwserve.agents.policies.rule_cards import rule_card
from wwwserve.atomic_io import write_results

PROVIDERS = {"reward": np.array([[5.0, 1.0, 7.0], [3.0, 99.0, 7.0]]), "present": np.array([[1.0, 1.0, 0.0], [1.0, 0.0, 0.0]])}
ALONE = np.array([[1.0, 3.0, 50.0], [4.0, 0.0, 50.0]])


def test_an_owner_counts_only_where_it_is_present():
    first, second, absent = owners.by_owner(PROVIDERS, ALONE)
    names = "episodes", "reward", "reward_alone", "gain", "worse_off_share", "least_gain"
    assert [first[name] for name in names] == [2, 4.0, 2.5, 1.5, 0.5, -1.0]
    assert [second[name] for name in names] == [1, 1.0, 3.0, -2.0, 1.0, -2.0] and second["gain_interval"] is None
    assert [absent[name] for name in names] == [0, None, None, None, None, None]
    assert owners.against_alone(PROVIDERS, ALONE) == pytest.approx(
        {
            "mean_gain": 1 / 3,
            "worse_off_share": 2 / 3,
            "least_gain": -2.0,
            "owners_worse_off_share": 0.5,
            "least_mean_gain": -2.0,
            "gini_gain": 0.25,
        }
    )


@given(st.lists(st.integers(-1000, 1000), min_size=1, max_size=9))
def test_inequality_is_bounded_for_gains_of_any_sign(gains):
    assert 0.0 <= metrics.gini(gains) <= 1 - 1 / len(gains) + 1e-12
    assert (metrics.gini(gains) == 0.0) == (len(set(gains)) == 1)


def test_owners_add_up_under_the_limits_of_a_card_and_alone_is_local_only(tmp_path, capsys):
    words = ["env=tiny", "policies=[ppo_node,local_only]", "seeds=2", "limits=card", "alone=true", f"output={tmp_path}"]
    assert main(words) == 0
    stored = json.loads((tmp_path / "evaluation.json").read_text())
    served, alone = stored["policies"].values()
    weights = stored["config"]["env"]["reward"]
    for owner, twin in zip(served["owners"], alone["owners"], strict=True):
        users = weights["slo_met"] * owner["attained"] - weights["slo_missed"] * owner["missed"]
        money = weights["credit"] * (owner["earnings"] - owner["spending"]) - weights["gpu_cost"] * owner["rent"]
        assert owner["reward"] == pytest.approx(users + money)
        assert owner["reward_alone"] == twin["reward"] and twin["gain"] == twin["earnings"] == twin["spending"] == 0.0
    earnings, spending = (sum(owner[name] for owner in served["owners"]) for name in ("earnings", "spending"))
    assert earnings == pytest.approx(spending) and earnings > 0.0
    assert served["per_seed"]["requests"] == alone["per_seed"]["requests"]

    _, peers = configure_peers(Settings, "evaluate", words, "ppo_node", ["ppo_node"])
    assert served["owners"][0]["reward"] == peers.rewards(None, 2, stored["first_seed"]).mean()
    assert "target_attainment=0.99" in served["limits"] and alone["limits"] == "without limits"
    assert stored["limits"] in " ".join(capsys.readouterr().out.split())


def test_each_policy_has_the_limits_of_its_own_card_even_if_their_names_are_equal(tmp_path):
    targets, folders = (0.999, 0.9, 0.95), [tmp_path / run / "best" for run in "abc"]
    for folder, target in zip(folders, targets, strict=True):
        env = asdict(scenario("tiny")) | {"limits": {"target_attainment": target}}
        card = rule_card("constant:4-1-4-2", {}, terms("open")) | {"config": {"env": env, "market": asdict(terms("open"))}}
        advice = {"advice": {"policy": THIS_POLICY, "reserve": "learned", "as_trained": False, "reason": "none"}}
        write_results(folder / "card.yaml", card | advice if target == 0.95 else card)
    assert main([f"policies={[str(folder) for folder in folders]}", "seeds=2", "limits=card", f"output={tmp_path}"]) == 0
    limits = [one["limits"].split() for one in json.loads((tmp_path / "evaluation.json").read_text())["policies"].values()]
    assert all(f"target_attainment={target}" in words for target, words in zip(targets, limits, strict=True))
    assert ["reserve=learned" in words for words in limits] == [False, False, True]


def test_the_engines_of_one_owner_are_not_compared_with_staying_alone(tmp_path, capsys):
    assert main(["env=fleets", "market=elastic", "policies=[always_on]", "alone=true", f"output={tmp_path}"]) == 2
    assert "alone: must be false behind a front door" in capsys.readouterr().err
