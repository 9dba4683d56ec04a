"""Opponents take their share of providers, play as they are, and teach nothing."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from fake_batch import FakeBatch
from learners import LEAGUE, MAPPO, ROWS, Notes, same, train, weights
from stable_baselines3 import PPO

from wwwserve import ConfigError, ProviderEnv, ProviderVecEnv, RunConfig, Simulation, configure, export, load, scenario, terms
from wwwserve.agents.baselines.autoscalers import TunedPricingRule
from wwwserve.agents.baselines.rules import specialist, within_mask
from wwwserve.agents.training.algorithms.imitation import imitate
from wwwserve.agents.training.algorithms.league import NOBODY, League
from wwwserve.agents.training.algorithms.learners import learner_of
from wwwserve.agents.training.algorithms.loop import TrainingLoop, read_checkpoint, restore
from wwwserve.agents.training.algorithms.mappo import Actor, Batches, MappoAlgorithm
from wwwserve.agents.training.config.settings import Imitation
from wwwserve.market.action import MASK_SIZE
from wwwserve.market.observation import AT, OBSERVATION_SIZE

ALWAYS = replace(LEAGUE, networks=1.0, self_play_prob=0.0)


def league(count: int = 4, providers: int = 4, **changes: Any) -> tuple[League, FakeBatch]:
    batch = FakeBatch(count, providers)
    made = League(replace(LEAGUE, **changes), batch, Actor((4,)), torch.Generator().manual_seed(0))
    made.start()
    return made, batch


def played(learner: MappoAlgorithm, folder: Path) -> Batches:
    """A rollout, judged."""
    assert learner.league
    learner.league.start()
    return learner._compute_advantages(learner._collect(TrainingLoop(learner.settings, Notes(), {}, folder)))[0]


@pytest.mark.parametrize(("fraction", "providers", "opponents"), [(0.5, 8, 4), (0.25, 8, 2), (0.0, 8, 1), (1.0, 8, 7), (0.5, 1, 0)])
def test_opponents_take_their_share_of_providers_and_leave_one_to_the_learner(
    fraction: float, providers: int, opponents: int
) -> None:
    made, _ = league(providers=providers, opponent_fraction=fraction, networks=1.0)
    assert ((~made.own).sum(1) == opponents).all()


def test_opponents_are_drawn_among_the_providers_that_are_there() -> None:
    made, batch = league(50, providers=8, opponent_fraction=0.5, networks=1.0)
    batch.observations[:, 4:, AT.online] = 0
    made.assign(np.ones(50, bool))
    assert ((~made.own[:, :4]).sum(1) == 2).all() and made.own[:, 4:].all()


def test_copies_of_a_network_meet_the_same_opponents() -> None:
    made, batch = league(40)
    batch.copies = 2
    made.assign(np.ones(40, bool))
    assert made.own[::2].equal(made.own[1::2]) and np.array_equal(made.playing[::2], made.playing[1::2])
    assert len(set(made.playing)) > 2


def test_the_policies_of_a_pool_play_as_often_as_their_weights_say() -> None:
    made, _ = league(1000, networks=1.0, self_play_prob=0.0, pool=("paper", "random", "specialist"), weights=(1.5, 0, 0.5))
    assert np.bincount(made.playing) / 1000 == pytest.approx([0.75, 0.0, 0.25], abs=0.05)


@pytest.mark.parametrize("given", ["[1]", "[0,0]", "[1,-1]", "[1,.nan]"])
def test_weights_that_do_not_fit_the_pool_are_refused(given: str) -> None:
    with pytest.raises(ConfigError, match="weights"):
        configure(RunConfig, ["agents.league.pool=[paper,random]", f"agents.league.weights={given}"])


def test_opponents_play_in_their_share_of_networks() -> None:
    made, _ = league(2000)
    assert (made.playing != NOBODY).mean() == pytest.approx(0.5, abs=0.05)
    assert np.array_equal((~made.own).any(1).numpy(), made.playing != NOBODY)
    kinds = np.bincount(made.playing[made.playing != NOBODY], minlength=3) / (made.playing != NOBODY).sum()
    assert kinds == pytest.approx([0.25, 0.25, 0.5], abs=0.05)
    controlled = (~made.own).float().mean(0)
    assert controlled == pytest.approx([0.25] * 4, abs=0.05)


def test_the_papers_rules_are_played_by_the_environment_in_their_slots_alone() -> None:
    made, batch = league(50, pool=("paper",), self_play_prob=0.0)
    assert np.array_equal(batch.pinned, ~made.own.numpy()) and batch.pinned.any()
    made.settings = replace(made.settings, networks=0.0)
    made.assign(np.ones(50, bool))
    assert not batch.pinned.any() and made.own.all() and (made.playing == NOBODY).all()


def test_slots_change_only_where_an_episode_begins() -> None:
    made, batch = league(40, networks=1.0)
    own, playing, pinned = made.own.clone(), made.playing.copy(), batch.pinned.copy()
    anew = np.arange(40) < 10
    made.assign(anew)
    assert torch.equal(made.own[10:], own[10:]) and not torch.equal(made.own[:10], own[:10])
    assert np.array_equal(made.playing[10:], playing[10:]) and np.array_equal(batch.pinned[10:], pinned[10:])


def test_opponents_play_as_they_are_in_their_own_slots_alone() -> None:
    made, _ = league(300, pool=("constant:3-2-1", "specialist"), networks=0.7)
    with torch.no_grad():
        made.snapshots[0].heads.bias[[4, 9, 14]] = 100.0  # this past self takes the highest levels
    seen, masks = torch.rand(300, 4, OBSERVATION_SIZE), torch.ones(300, 4, MASK_SIZE, dtype=torch.bool)
    actions = torch.ones(300, 4, 3, dtype=torch.int64)
    made.overrule(seen, masks, actions)
    assert (actions[made.own] == 1).all()
    constant, rule, past = (~made.own & torch.from_numpy(made.playing == member)[:, None] for member in range(3))
    assert constant.any() and (actions[constant] == torch.tensor([3, 2, 1])).all()
    assert rule.any() and np.array_equal(actions[rule].numpy(), specialist(seen[rule].numpy()))
    assert past.any() and (actions[past] == 4).all()


def test_past_selves_are_taken_when_due_kept_frozen_and_replaced_when_the_pool_is_full() -> None:
    made, _ = league(snapshot_every=100, snapshots=2)
    first = made.snapshots[0].heads.weight.clone()
    made.remember(99)
    assert len(made.snapshots) == 1
    made.remember(100)
    assert len(made.snapshots) == 2
    with torch.no_grad():
        made.actor.heads.weight.add_(1)
    assert all(torch.equal(snapshot.heads.weight, first) for snapshot in made.snapshots)
    made.remember(150)
    made.remember(200)
    assert sum(torch.equal(snapshot.heads.weight, made.actor.heads.weight) for snapshot in made.snapshots) == 1


def test_a_network_that_keeps_a_result_has_past_selves() -> None:
    seating, _ = league(snapshot_every=1)
    seating.actor.kept = seating.actor(torch.ones(1, OBSERVATION_SIZE))
    seating.remember(1)
    assert torch.equal(seating.snapshots[-1].kept, seating.actor.kept)


def test_past_selves_go_on_in_a_resumed_run(tmp_path: Path) -> None:
    train(tmp_path, "league", steps=2 * ROWS)
    stored = read_checkpoint(tmp_path)
    learner = MappoAlgorithm(FakeBatch(4, 2), replace(MAPPO, league=LEAGUE), 0)
    restore(stored, learner.parts)
    assert learner.league
    learner.league.start()
    found = [snapshot.heads.weight for snapshot in learner.league.snapshots]
    kept = [weights["heads.weight"] for weights in stored.states["league"]["snapshots"]]
    assert len(kept) == 2 and all(torch.equal(one, two) for one, two in zip(found, kept, strict=True))


def test_without_past_selves_only_the_pool_plays_and_without_a_pool_only_they() -> None:
    assert set(league(300, snapshots=0)[0].playing) == {NOBODY, 0, 1}
    assert set(league(300, pool=(), self_play_prob=0.0)[0].playing) == {NOBODY, 0}


def test_the_rows_of_opponents_are_left_out_of_the_loss(tmp_path: Path) -> None:
    steps = []
    for noise in (0.0, 50.0):
        learner = MappoAlgorithm(FakeBatch(4, 2), replace(MAPPO, league=ALWAYS), 3)
        batches = played(learner, tmp_path)
        opponents = ~batches.own
        assert opponents.sum() == batches.own.sum() == batches.own.numel() // 2
        actions = torch.where(opponents[..., None] & (noise > 0), 4 - batches.actions, batches.actions)
        marred = {name: getattr(batches, name) + noise * opponents for name in ("advantage", "target", "log_chance")}
        learner._learn(batches._replace(actions=actions, **marred))
        steps.append([*learner.actor.parameters(), *learner.critic.parameters()])
    assert all(torch.equal(one, two) for one, two in zip(*steps, strict=True))


def test_advantages_and_the_scale_of_values_come_from_the_learners_own_rows(tmp_path: Path) -> None:
    class Windfall(FakeBatch):
        def step(self, actions: Any) -> None:
            super().step(actions)
            self.rewards[~league.own.numpy()] = 1e4

    learner = MappoAlgorithm(Windfall(4, 2), replace(MAPPO, league=ALWAYS), 3)
    assert learner.league
    league = learner.league
    batches = played(learner, tmp_path)
    mine = batches.advantage[batches.own]
    assert float(mine.mean()) == pytest.approx(0, abs=1e-4) and float(mine.std()) == pytest.approx(1, abs=1e-3)
    assert float(learner.critic.mean) < 100


def test_the_reward_that_is_logged_is_the_learners_own(tmp_path: Path) -> None:
    notes = Notes()
    only = replace(ALWAYS, pool=("constant:0-0-0",), snapshots=0)
    batch = FakeBatch(4, 2)
    batch.word[:] = batch.word[0, 0]
    train(tmp_path, "league", batch, notes, league=only, steps=1, learning_rate=1e-9)
    taken = np.stack(batch.taken)
    assert (taken == 0).all(axis=-1).any(axis=2).all()  # an opponent in each network
    assert 0.1 < notes.rows[0][1]["train/reward_mean"] < 0.3


def open_market(**arguments):
    env = replace(scenario("tiny"), decision_interval_s=10)
    return Simulation(env=env, market=terms("open")).batch(**{"networks": 3, "stagger": True} | arguments)


class Clock:
    """Asks the highest markup from its third decision on."""

    observation_version = 5

    def reset(self, decision_interval_s):
        self.steps = 0

    def act(self, observation, mask):
        self.steps += 1
        return within_mask(np.tile([4, 1, 4, 4 * (self.steps > 2)], (len(mask), 1)), mask)


def levels_by_step(env, steps):
    """Return each network's step of its episode, and the levels that the market gets."""
    batch, taken = env.batch.whole, []
    step = batch.step
    batch.step = lambda levels: (taken.append((batch.steps_taken(), levels.copy(), batch.masks.copy())), step(levels))
    env.reset()
    for _ in range(steps):
        env.step(np.tile([4, 1, 4, 1], (env.num_envs, 1)))
    return (np.stack(column) for column in zip(*taken, strict=True))


@pytest.mark.parametrize("others", [Clock, Clock()])
def test_each_episode_of_each_network_has_its_own_opponent(others):
    env = ProviderVecEnv(open_market(), others, providers=[1])
    times, levels, _ = levels_by_step(env, 14)
    assert env.num_envs == 3 and len({tuple(row) for row in times.T}) == 3
    assert (levels[..., 0, 3] == 4 * (times >= 2)).all() and (levels[..., 1, 3] == 1).all()


def test_a_shared_rule_warms_up_in_each_episode():
    rule = TunedPricingRule(target=100.0, least=0.0)  # it releases whenever it may
    times, levels, masks = levels_by_step(ProviderVecEnv(open_market(), rule), 14)
    releases = ((levels[..., 1:, 2] == 0) & (masks[..., 1:, 14] == 1)).any(axis=2)
    assert releases[times == 4].any() and not releases[times < 4].any()


def test_each_episode_draws_one_policy_of_a_pool_with_its_quote_and_a_seed_repeats_the_draws():
    env = ProviderVecEnv(open_market(networks=8), ["constant:4-1-4-0", "ppo_router:x-x-x-4"])

    def draws(seed):
        env.seed(seed)
        prices = [*levels_by_step(env, 1)][1][0, :, 1, 3]
        return prices.tolist(), env.batch.whole.world.quoter["is_learned"].reshape(8, -1)

    env.batch.whole.stagger = False
    prices, has_quote = draws(1)
    assert set(prices) == {0, 4} and prices == draws(1)[0] != draws(2)[0]
    prices, has_quote = draws(1)
    assert (has_quote[:, 1] == np.equal(prices, 4)).all() and not has_quote[:, 0].any()


@pytest.mark.parametrize(
    ("others", "providers", "words"),
    [("random", [0, 0], "different"), ("random", [9], "indices"), ([], [0], "name a policy"), ("central", [0], "all providers")],
)
def test_seats_that_cannot_be_played_are_refused(others, providers, words):
    with pytest.raises(ValueError, match=words):
        ProviderVecEnv(open_market(), others, providers)


@pytest.mark.long
def test_a_response_is_exported_without_a_warning_and_with_the_terms_of_its_market(tmp_path):
    model = PPO("MlpPolicy", ProviderVecEnv(open_market(), "tuned_pricing_rule", heads=["price"]), n_steps=8, batch_size=24)
    action = load(export(model.learn(24), tmp_path / "response")).policy.card["action"]
    assert (action["interval_s"], action["heads"]) == (10, ["price"])


@pytest.mark.parametrize("name", ["ppo", "maskable_ppo"])
def test_ppo_learns_nothing_from_the_seats_of_opponents_and_keeps_its_past_selves(name, tmp_path):
    class Windfall(FakeBatch):
        def step(self, actions):
            super().step(actions)
            self.rewards[self.pinned] += self.windfall

    only = replace(ALWAYS, pool=("paper",))
    plain, rich = (train(tmp_path, name, Windfall(windfall=gift), league=only) for gift in (0.0, 1e4))
    assert same(weights(plain), weights(rich))
    assert len(read_checkpoint(tmp_path).states["league_0"]["snapshots"]) == 2


@pytest.mark.long
def test_a_league_seats_opponents_in_each_scenario_of_a_mixture(tmp_path):
    league = "agents.league={pool:[paper],networks:1}"
    run = configure(RunConfig, ["env=tiny", "mixture=[tiny]", league, "agents.networks=2", "agents.steps=1"])
    batch = run.training_batch(0, 1)
    learner_of(run.agents)(batch, run.agents, Notes(), seed=0, folder=tmp_path)
    for market in batch.batches:
        opponents = market.world.node["paper_rules"].reshape(2, -1).sum(axis=1)
        assert ((opponents > 0) & (opponents < market.providers)).all()


@pytest.mark.parametrize("name", ["pricing_rule", "merit_order", "tuned_autoscaler"])
@pytest.mark.long
def test_an_autoscaler_can_be_opponent_teacher_and_rival(name: str) -> None:
    batch = Simulation(env=scenario("tiny"), market=terms("open")).batch(networks=2)
    actor, alone = Actor((4,), inputs=batch.observation_size), load(name)
    made = League(replace(ALWAYS, pool=(name,)), batch, actor, torch.Generator().manual_seed(0))
    made.start()
    alone.install(batch)
    alone.player.reset(batch.scenario.decision_interval_s)
    for _ in range(batch.steps_per_episode):
        expected = alone.player_in(batch).act(np.concatenate(batch.observations), np.concatenate(batch.masks)).reshape(2, -1, 4)
        actions = torch.full(expected.shape, -1)
        made.overrule(torch.from_numpy(batch.observations), torch.from_numpy(batch.masks).bool(), actions)
        assert (actions.numpy() == np.where(made.own[..., None], -1, expected)).all()
        batch.step(expected)
    assert imitate(Imitation((name,), 1, 1, 0.1), actor, [batch], 0) == [name]
    env = ProviderEnv("tiny", market="open", others=name)
    env.reset(seed=0)
    assert env.step(np.array([4, 1, 4, 2]))[0] in env.observation_space
