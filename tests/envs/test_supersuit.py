"""SuperSuit's wrappers, and the generator that they draw from."""

import copy
import pickle

import numpy as np
import pytest

import wwwserve
from wwwserve import market_v4
from wwwserve.agents.policies.registry import read_card

supersuit = pytest.importorskip("supersuit", reason="needs `make supersuit`, and a C compiler for that")

STEPS = 6
ACTION = 125 * 4 + 25 * 2 + 5 * 4 + 2
WRAPPERS = {
    "action_lambda_v1": (lambda action, space: action, lambda space: space),
    "agent_indicator_v0": (),
    "black_death_v3": (),
    "clip_reward_v0": (-1e9, 1e9),
    "delay_observations_v0": (2,),
    "dtype_v0": (np.float64,),
    "flatten_v0": (),
    "frame_skip_v0": (4,),
    "frame_stack_v1": (3,),
    "frame_stack_v2": (3,),
    "max_observation_v0": (2,),
    "nan_noop_v0": (0,),
    "nan_random_v0": (),
    "nan_zeros_v0": (),
    "normalize_obs_v0": (),
    "observation_lambda_v0": (lambda seen, space: seen, lambda space: space),
    "pad_action_space_v0": (),
    "pad_observations_v0": (),
    "reshape_v0": ((2, 53),),
    "reward_lambda_v0": (lambda reward: reward,),
    "sticky_actions_v0": (0.5,),
}
"""All but those for images and for continuous actions, with arguments that leave the rewards as they are."""


def market(make=market_v4.parallel_env):
    return make("tiny", actions="flat", max_cycles=STEPS)


def total_in_parallel(env):
    env.reset(seed=0)
    total = 0.0
    while env.agents:
        observations, rewards, *_ = env.step(dict.fromkeys(env.agents, ACTION))
        assert all(env.observation_space(agent).contains(seen) for agent, seen in observations.items())
        total += sum(rewards.values())
    return total


def total_in_turns(env):
    env.reset(seed=0)
    total = 0.0
    for _ in env.agent_iter(100):
        _, reward, terminated, truncated, _ = env.last()
        total += reward
        env.step(None if terminated or truncated else ACTION)
    assert not env.agents
    return total


@pytest.fixture(scope="module")
def unwrapped_total():
    return total_in_parallel(market())


@pytest.mark.filterwarnings("ignore:.*Step received an None action")
@pytest.mark.parametrize(("make", "total"), [(market_v4.parallel_env, total_in_parallel), (market_v4.env, total_in_turns)])
@pytest.mark.parametrize("name", WRAPPERS)
def test_a_wrapper_plays_the_same_episode(name, make, total, unwrapped_total):
    assert total(getattr(supersuit, name)(market(make), *WRAPPERS[name])) == pytest.approx(unwrapped_total)


def test_vectors_of_copies_play_the_same_episode(unwrapped_total):
    vector = supersuit.concat_vec_envs_v1(supersuit.pettingzoo_env_to_vec_env_v1(supersuit.black_death_v3(market())), 2)
    vector.reset(seed=0)
    rewards = np.array([vector.step(np.full(vector.num_envs, ACTION))[1] for _ in range(STEPS + 3)])
    assert rewards[:STEPS, :3].sum() == pytest.approx(unwrapped_total, rel=1e-5)

    in_turns = supersuit.vectorize_aec_env_v0(market(market_v4.env), 2)
    in_turns.reset(seed=0)
    total = 0.0
    for _ in range(3 * STEPS):
        in_turns.step([ACTION] * 2)
        total += sum(reward[0] for reward in in_turns.rewards.values())
    assert total == pytest.approx(unwrapped_total, rel=1e-5)


@pytest.mark.parametrize("make", [market_v4.parallel_env, market_v4.raw_env])
def test_a_seed_sets_the_generator_and_copies_continue_its_draws(make):
    env = market(make)
    env.reset(seed=5)
    first = env.np_random.random()
    copies = copy.deepcopy(env), pickle.loads(pickle.dumps(env))
    env.reset()
    second = env.np_random.random()
    assert [one.np_random.random() for one in copies] == [second] * 2 and second != first
    env.reset(seed=np.int64(5))
    assert env.np_random.random() == first


def test_a_reset_keeps_a_generator_that_the_user_has_set():
    env = market(market_v4.parallel_env)
    env.np_random = own = np.random.RandomState(0)
    env.reset(seed=5)
    assert env.np_random is own and own.random() == np.random.RandomState(0).random()


@pytest.mark.e2e
def test_a_model_that_learns_in_concatenated_markets_is_exported_with_their_interval(tmp_path):
    from stable_baselines3 import PPO

    markets = supersuit.pettingzoo_env_to_vec_env_v1(market_v4.parallel_env(decision_interval_s=30))
    markets = supersuit.concat_vec_envs_v1(markets, 2, base_class="stable_baselines3")
    markets.venv.reset(seed=0)
    folder = wwwserve.export(PPO("MlpPolicy", markets, n_steps=2, batch_size=48, n_epochs=1).learn(1), tmp_path / "policy")
    assert read_card(folder)["action"]["interval_s"] == 30
