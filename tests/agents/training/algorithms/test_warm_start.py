"""Learning starts from a policy on disk, whichever learner made it, and refuses one that does not fit by name."""

from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch
from learners import MAPPO, ORIGIN, train

from wwwserve.agents.export.export import export
from wwwserve.agents.export.selection_layers import PartlyFixedHeads
from wwwserve.agents.policies.policy import load
from wwwserve.agents.policies.registry import PolicyError
from wwwserve.agents.training.algorithms.loop import read_checkpoint
from wwwserve.agents.training.algorithms.mappo import Actor
from wwwserve.agents.training.algorithms.warm_start import put_start
from wwwserve.market.observation import FLEET_VERSION, SIZE_BY_VERSION


def published(
    folder: Path, hidden: tuple[int, ...] = (16, 16), activation: type[torch.nn.Module] = torch.nn.Tanh
) -> tuple[Actor, str]:
    torch.manual_seed(1)
    actor = Actor(hidden)
    for place, part in enumerate(actor.hidden):
        if isinstance(part, torch.nn.Tanh):
            actor.hidden[place] = activation()
    return actor, str(export(actor, folder / "trained" / "expert", ORIGIN))


@pytest.fixture(scope="module")
def start(tmp_path_factory: pytest.TempPathFactory) -> tuple[Actor, str]:
    return published(tmp_path_factory.mktemp("start"))


def test_an_actor_starts_as_the_policy_on_disk(tmp_path: Path) -> None:
    expert, folder = published(tmp_path, (16, 8, 4))
    actor = Actor((16, 8, 4))
    put_start(replace(MAPPO, warm_start=folder, hidden=(16, 8, 4)), actor.hidden, actor.heads)
    assert all(torch.equal(value, actor.state_dict()[name]) for name, value in expert.state_dict().items())


def test_an_actor_starts_as_another_trainers_network_of_one_head(tmp_path: Path) -> None:
    expert = torch.nn.Sequential(torch.nn.Linear(73, 8), torch.nn.Tanh(), torch.nn.Linear(8, 5))
    folder = export(expert, tmp_path / "expert", heads=["commit"])
    actor = Actor((8,))
    put_start(replace(MAPPO, warm_start=str(folder), hidden=(8,)), actor.hidden, actor.heads)
    assert torch.equal(actor.heads.weight[10:], expert[2].weight)


@pytest.mark.long
def test_ppo_starts_from_a_policy_of_mappo_and_mappo_from_one_of_ppo(tmp_path: Path, start: tuple[Actor, str]) -> None:
    expert, folder = start
    ppo = train(tmp_path / "ppo", "ppo", warm_start=folder, learning_rate=1e-9)
    np.testing.assert_allclose(ppo.policy.action_net.weight.detach(), expert.heads.weight.detach(), rtol=0, atol=1e-6)
    back = str(export(ppo.policy, tmp_path / "trained" / "back", ORIGIN))
    mappo = train(tmp_path / "mappo", warm_start=back, warmup=10**6)
    assert torch.equal(mappo.policy.heads.weight, ppo.policy.action_net.weight)


def test_a_resumed_run_takes_its_checkpoint_and_not_the_start(tmp_path: Path, start: tuple[Actor, str]) -> None:
    expert, folder = start
    train(tmp_path / "part", steps=1, learning_rate=0.05)
    rest = train(tmp_path / "rest", warm_start=folder, warmup=10**6, resumed=read_checkpoint(tmp_path / "part"))
    weight = read_checkpoint(tmp_path / "part").states["actor"]["heads.weight"]
    assert torch.equal(rest.policy.heads.weight, weight) and not torch.equal(weight, expert.heads.weight)


def test_a_policy_with_other_layers_is_refused_with_the_way_out(tmp_path: Path) -> None:
    with pytest.raises(PolicyError, match=r"agents\.warm_start: .*agents\.hidden=\[64, ?64\]"):
        train(tmp_path / "run", warm_start="ppo_wwwserve")


def test_a_policy_whose_layers_mean_something_else_is_refused(tmp_path: Path) -> None:
    _, folder = published(tmp_path, activation=torch.nn.ReLU)
    with pytest.raises(PolicyError, match=r"agents\.warm_start: the layers of expert compute something else in this learner"):
        train(tmp_path / "run", warm_start=folder)


def test_an_actor_with_a_view_starts_as_the_policy_with_that_view() -> None:
    actor = Actor((64, 64), "wwwserve.agents.training.fleet_view:view", SIZE_BY_VERSION[FLEET_VERSION])
    put_start(replace(MAPPO, warm_start="ppo_fleet_v2", hidden=(64, 64)), actor.hidden, actor.heads, actor.view)
    rows = np.random.default_rng(1).random((5, SIZE_BY_VERSION[FLEET_VERSION]), np.float32)
    assert actor(torch.from_numpy(rows)).detach().numpy() == pytest.approx(load("ppo_fleet_v2").policy.logits(rows), abs=1e-3)


def test_a_policy_with_three_heads_gets_a_uniform_price_head() -> None:
    actor = Actor((64, 64), inputs=SIZE_BY_VERSION[5])
    put_start(replace(MAPPO, warm_start="ppo_selfish", hidden=(64, 64)), actor.hidden, actor.heads)
    rows = np.random.default_rng(1).random((5, SIZE_BY_VERSION[5]), np.float32)
    older, price = np.split(actor(torch.from_numpy(rows)).detach().numpy(), [15], axis=1)
    assert older == pytest.approx(load("ppo_selfish").policy.logits(rows[:, : SIZE_BY_VERSION[3]]), abs=1e-3) and not price.any()


def test_a_network_of_another_trainer_is_found_in_a_run_and_gives_its_sizes(tmp_path: Path) -> None:
    linear, tanh = torch.nn.Linear, torch.nn.Tanh()
    network = torch.nn.Sequential(linear(106, 8), tanh, linear(8, 8, bias=False), tanh, linear(8, 20))
    torch.nn.init.zeros_(network[0].bias)
    export(network, tmp_path / "mine")
    (tmp_path / "config.yaml").touch()
    settings = replace(MAPPO, warm_start=str(tmp_path), hidden=())
    actor = Actor(settings.hidden, inputs=106)
    put_start(settings, actor.hidden, actor.heads)
    rows = torch.rand(5, 106)
    torch.testing.assert_close(actor(rows), network(rows))


@pytest.mark.parametrize(("fixed", "suffix"), [({"accept": 2, "forward": 3}, ""), (None, ":2-3-x"), ({"accept": 2}, ":x-3-x")])
def test_heads_that_the_start_holds_begin_at_its_levels(fixed, suffix, tmp_path):
    network = torch.nn.Sequential(torch.nn.Linear(73, 8), torch.nn.Tanh(), torch.nn.Linear(8, 15 - 5 * len(fixed or ())))
    folder = export(network, tmp_path / "expert", fixed_levels=fixed)
    actor, rows = Actor((8,)), torch.rand(5, 73)
    put_start(replace(MAPPO, warm_start=f"{folder}{suffix}", hidden=(8,)), actor.hidden, actor.heads)
    chances = actor(rows).reshape(5, 3, 5).softmax(-1)
    assert (chances[:, [0, 1], [2, 3]] > 0.98).all()
    torch.testing.assert_close(chances[:, 2], network(rows)[:, -5:].softmax(-1))


def test_a_run_that_fixes_a_head_at_another_level_than_its_start_is_told(start, caplog):
    actor = Actor((16, 16))
    put_start(replace(MAPPO, warm_start=f"{start[1]}:2-x-x"), actor.hidden, PartlyFixedHeads(actor.heads, {"accept": 4}))
    assert "set agents.fixed_levels.accept=2" in caplog.text
