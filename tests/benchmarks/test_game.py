"""The planted weakness and the payoffs of the Schelling diagram."""

import numpy as np
import pytest

from benchmarks.elastic import game
from wwwserve.agents.policies.policy import OnnxPolicy, load


def test_payoffs_recover_a_dilemma_among_unequal_providers() -> None:
    providers = 4
    own_level = np.random.default_rng(0).normal(500.0, 300.0, (16, providers))
    cooperates = np.tri(providers + 1, providers, -1)[:, None, :]
    others = cooperates.sum(axis=2, keepdims=True) - cooperates
    payoffs = game.payoffs(own_level + 10.0 * others - 7.0 * cooperates)
    assert payoffs["temptation"] == pytest.approx([7.0] * 3)
    assert payoffs["all_cooperate"] == pytest.approx([23.0] * 3)
    assert np.diff(np.array(payoffs["selfish"])[:, 0]) == pytest.approx([10.0] * 3, abs=0.01)


@pytest.mark.slow
def test_the_planted_weakness_changes_only_the_logit_of_a_release(tmp_path) -> None:
    planted = OnnxPolicy(game.plant_weakness(game.SELFISH, tmp_path / "planted"))
    observations = np.random.default_rng(0).random((3, 95), np.float32)
    change = planted.logits(observations) - load(game.SELFISH).policy.logits(observations)
    assert change == pytest.approx(np.tile(game.EAGERNESS * np.eye(15)[10], (3, 1)), abs=1e-4)
