"""Every public function takes a policy as a name, a folder or an object."""

import re
import shutil
from dataclasses import dataclass
from functools import partial

import numpy as np
import pytest

import wwwserve
from wwwserve import PolicyError, cli, market_v4
from wwwserve.agents.policies.registry import folder_of

NAME = "ppo_router"
FOLDER = folder_of(NAME).resolve()
SIMULATION = wwwserve.Simulation(env=wwwserve.scenario("tiny"), market=wwwserve.terms("open"))
evaluate = partial(wwwserve.evaluate, partial(SIMULATION.batch, record=True, autoreset=False), seeds=2, first_seed=3)


@dataclass
class Priced:
    price: int = 3
    calls: int = 0
    observation_version = 5

    def reset(self, decision_interval_s):
        pass

    def act(self, observation, mask):
        self.calls += 1
        return wwwserve.ConstantPolicy("priced", (4, 2, 4, self.price)).act(observation, mask)


def by_play(policy):
    env = market_v4.parallel_env("tiny", max_cycles=8)
    return [env.step(actions)[1] for actions in wwwserve.play(policy, env, seed=3)]


def by_evaluate(policy):
    [result] = evaluate([policy]).played.values()
    return result.metrics["welfare"].tolist()


def by_mix(policy):
    return by_play(wwwserve.mix_policies(policy, {1: "random", 2: policy}, 3))


def by_load_trained(policy):
    return by_play(wwwserve.load_trained(policy, sample_seed=None))


def as_others(policy):
    env = wwwserve.ProviderEnv("tiny", market="open", others=policy)
    env.reset(seed=3)
    return [env.step(np.array([4, 2, 4, 2]))[0].tolist() for _ in range(8)]


@pytest.mark.parametrize("play", [by_play, by_evaluate, by_mix, by_load_trained, as_others])
def test_all_forms_of_a_policy_play_alike(play):
    trained, constant = play(NAME), play("constant:4-2-4-3")
    assert trained != constant
    assert [play(form) for form in (str(FOLDER), FOLDER, wwwserve.load(NAME).policy)] == [trained] * 3
    assert [play(form) for form in (Priced(), Priced)] == [constant] * 2
    with pytest.raises(PolicyError, match=r"a name, a folder, or an object with reset.* got dict"):
        play({})


def test_an_object_acts_itself_and_once_for_all_its_providers():
    own = Priced()
    by_play(own)
    assert own.calls == 8
    mixed = wwwserve.mix_policies("always_on", {0: own, 1: own}, 3)
    mixed.policy.act(np.zeros((3, 106), np.float32), np.ones((3, 20), np.int8))
    assert own.calls == 9


def test_objects_of_one_class_are_numbered():
    assert list(evaluate([Priced(0), Priced(4)]).played) == ["Priced", "Priced_2"]


def test_the_others_of_a_provider_may_be_a_mix_with_a_quote_for_each():
    env = wwwserve.ProviderEnv("tiny", market="open", others=wwwserve.mix_policies("always_on", {0: NAME, 2: NAME}, 3))
    env.reset(seed=0)
    assert np.flatnonzero(env.market.batch.world.quoter["is_learned"]).tolist() == [2]


def test_export_copies_a_trained_policy_and_refuses_one_without_a_network(tmp_path):
    copied = wwwserve.export(NAME, tmp_path / "mine")
    assert wwwserve.load(copied).policy.card["name"] == "mine" and by_play(copied) == by_play(NAME)
    for policy in (Priced(), "hpa", f"{NAME}+formula", f"{NAME}:x-x-4"):
        with pytest.raises(PolicyError, match="without an export"):
            wwwserve.export(policy, tmp_path / "other")
    assert not (tmp_path / "other").exists()


def test_the_error_for_a_runs_folder_names_the_policy_inside(tmp_path, capsys):
    run = tmp_path / "run"
    inside = shutil.copytree(FOLDER, run / "mine")
    shutil.copytree(FOLDER, run / ".warm_start")
    for play, folder in ((by_play, run), (by_load_trained, run), (by_play, tmp_path)):
        with pytest.raises(PolicyError, match=f"name the policy inside it: {re.escape(str(inside))}$"):
            play(folder)
    for command in ("evaluate", "crossplay", "record"):
        assert cli.main([command, f"policies=[{run},random]"]) == 2
        assert f"inside it: {inside}" in capsys.readouterr().err
