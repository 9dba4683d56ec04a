"""After `restore`, every interface acts as a deep copy would, and other settings are followed or named."""

import copy
import io
import threading
import warnings
from dataclasses import replace
from typing import Any

import gymnasium
import numpy as np
import pytest

import wwwserve
from wwwserve import BatchedMarket, MarketVecEnv, MarketVectorEnv, market_v4
from wwwserve.envs import saved_state
from wwwserve.market.autoscaler.reserve_state import ON, WATCHES
from wwwserve.market.provider import PROVIDER
from wwwserve.market.quote_function import QuoteFunction
from wwwserve.market.quote_weights import formula_cost

SHORT = {"env.horizon_s": 160, "env.arrivals_until_s": 160, "env.providers.0.demand": {"schedule": [[160, 0.3, 0.9]], "shift_s": 0}}
HANDS_OVER = {"env.limits.as_trained": True, "env.engine_slowdown": 3, "env.horizon_s": 900, "env.arrivals_until_s": 900}
HANDS_OVER["env.providers.0.demand"] = {"schedule": [[900, 0.3, 0.6]], "shift_s": 0}
TARGET = {"env.limits.target_attainment": 0.99}
KEEP = [4, 2, 4, 2]
SETTINGS = [
    {},
    {"env.reward.gpu_cost_spread": 3},
    {"env.reward.team_share": 0.5, "env.reward.latency": 0},
    {"env.limits.target_attainment": 0.99},
    {"env.limits.as_trained": True},
    {"env.providers.0.availability.mtbf_s": 60},
    {"env.buyers": {"value": [1, 2], "share": 0.5}},
]
POLICIES = [None, "ppo_router", "pricing_rule", "paper"]


def made(kind=market_v4.parallel_env, overrides=None, **arguments):
    return kind(providers=3, overrides=SHORT | (overrides or {}), **arguments)


def stored(state):
    file = io.BytesIO()
    np.savez(file, **state)
    file.seek(0)
    return np.load(file, allow_pickle=False)


def levels(random, *shape):
    return random.integers(5, size=(*shape, 4))


def turn_of_parallel(env, random):
    if not env.agents:
        return env.reset()
    return env.step(dict(zip(env.agents, levels(random, 3), strict=True))), env.render()


def turn_of_aec(env, random):
    """Take one step of the market, or the last turn of one agent."""
    seen = [dict(env.rewards), list(env.agents)] if env.agents else [env.reset()]
    for _ in range(1 if any(env.truncations.values()) else 3):
        seen.append((env.agent_selection, env.last()))
        env.step(None if env.truncations[env.agent_selection] else levels(random))
    return seen


def turn_of_batch(batch, random):
    seen = batch.named_parts(), batch.unshaped_rewards, batch.reward_terms, batch.observations.copy()
    actions = levels(random, batch.rewards.size)
    batch.replace_masked(actions)
    batch.step(actions)
    return seen, batch.rewards.copy(), batch.truncated.copy()


def turn_of_vector(env, random):
    return env.step(levels(random, env.num_envs)), env.action_masks()


def turn_of_provider(env, random):
    return env.step(levels(random)) if env.market.agents else env.reset()


def batch_of(overrides, seed):
    env = made(overrides=overrides).batch
    return wwwserve.Simulation(env=env.scenario, market=env.terms).batch(networks=2, seed=seed, stagger=True)


def started(env, seed):
    env.reset(seed=seed)
    return env


# by interface: how to make it, what has `save` and `restore`, and a step with drawn actions
INTERFACES: dict[str, Any] = {
    "parallel": (lambda one, seed: started(made(overrides=one, render_mode="ansi"), seed), lambda env: env, turn_of_parallel),
    "aec": (lambda one, seed: started(made(market_v4.env, one), seed), lambda env: env, turn_of_aec),
    "batch": (batch_of, lambda batch: batch, turn_of_batch),
    "gymnasium": (lambda one, seed: MarketVectorEnv(batch_of(one, seed)), lambda env: env.batch, turn_of_vector),
    "sb3": (lambda one, seed: MarketVecEnv(batch_of(one, seed)), lambda env: env.batch, turn_of_vector),
    "provider": (
        lambda one, seed: started(made(wwwserve.ProviderEnv, one, market="open", others="constant:4-2-4-2"), seed),
        lambda env: env.market,
        turn_of_provider,
    ),
}


def line(turn, env, seed, steps):
    random = np.random.default_rng(seed)
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "reset: all copies")
        return repr_of([turn(env, random) for _ in range(steps)])


def repr_of(value):
    with np.printoptions(threshold=10**6, floatmode="unique"):
        return repr(value)


@pytest.mark.parametrize("draw", range(3))
@pytest.mark.parametrize("interface", INTERFACES)
def test_a_restored_environment_acts_as_a_deep_copy(interface, draw):
    make, holder, turn = INTERFACES[interface]
    random = np.random.default_rng((draw, *interface.encode()))
    settings = {key: value for index in random.permutation(len(SETTINGS))[:2] for key, value in SETTINGS[index].items()}
    env = make(settings, draw)
    if name := POLICIES[random.integers(len(POLICIES))]:
        wwwserve.load(name).install(env)
    line(turn, env, 0, (random.integers(1, 8), 8, 9)[draw])  # within an episode, at its end, and after it
    state = stored(holder(env).save())
    expected = line(turn, copy.deepcopy(env), 1, 10)
    assert line(turn, env, 1, 10) == expected
    if name:
        wwwserve.load("ppo_provider_v4" if name == "ppo_router" else "ppo_router").install(env)
    line(turn, env, 2, 5)
    for restored in env, make(settings, 99):
        holder(restored).restore(state)
        assert line(turn, restored, 1, 10) == expected


@pytest.mark.parametrize("saved", [None, "always_on", "ppo_router"])
def test_restore_replaces_the_installed_policy_and_a_later_install_replaces_the_restored_one(saved):
    teacher, env = (started(made(overrides=TARGET | {"env.limits.as_trained": True}), 0) for _ in range(2))
    if saved:
        wwwserve.load(saved).install(teacher)
    wwwserve.load("paper").install(env)
    env.restore(stored(teacher.save()))
    assert line(turn_of_parallel, env, 1, 10) == line(turn_of_parallel, teacher, 1, 10)
    wwwserve.load("pricing_rule").install(env)
    new = made(overrides=TARGET | {"env.limits.as_trained": True})
    wwwserve.load("pricing_rule").install(new)
    assert line(turn_of_parallel, started(env, 1), 1, 4) == line(turn_of_parallel, started(new, 1), 1, 4)


def test_a_policy_that_is_installed_after_a_state_from_play_plays_the_rest_of_its_episode():
    played, env, expected = made(), made(), started(made(), 1)
    wwwserve.play("ppo_router", played, seed=1)
    env.restore(played.save())
    wwwserve.load("pricing_rule").install(env)
    assert line(turn_of_parallel, env, 1, 4) == line(turn_of_parallel, expected, 1, 4)


def test_rollouts_from_one_state_draw_on_from_np_random():
    env, twin = (started(made(), 0) for _ in range(2))
    state = env.save()
    for expected in twin.np_random.random(2):
        env.restore(state)
        assert env.np_random.random() == expected


def test_a_state_has_no_unicode_array_which_hdf5_would_refuse():
    assert "U" not in {array.dtype.kind for array in started(made(), 0).save().values()}


@pytest.mark.parametrize("steps", [0, 8])
def test_a_state_between_episodes_continues_under_another_interval(steps):
    saved, own, env = started(made(), 0), started(made(decision_interval_s=10), 0), made(decision_interval_s=10)
    line(turn_of_parallel, saved, 0, steps)
    line(turn_of_parallel, own, 0, 2 * steps)
    env.restore(saved.save())
    assert line(turn_of_parallel, env, 1, 17) == line(turn_of_parallel, own, 1, 17)


def test_a_handover_returns_to_its_saved_moment_and_leaves_the_policy_alone():
    env, policy = made(overrides=HANDS_OVER), wwwserve.load("ppo_router")
    policy.install(env)
    env.reset(seed=0)

    def rewards(env, steps):
        for _ in range(steps):
            yield env.step(env.actions_of(policy.player.act(env.batch.observations[0], env.batch.masks[0])))[1]

    list(rewards(env, 15))
    state, twin = stored(env.save()), copy.deepcopy(env)
    list(rewards(env, 29))
    assert twin.batch.supervisor.shares(1)["handed_over_share"] == 0 < env.batch.supervisor.shares(1)["handed_over_share"]
    expected, draws = line(turn_of_parallel, twin, 1, 29), policy.policy.state
    for restored in env, made(overrides=HANDS_OVER):
        restored.restore(state)
        assert line(turn_of_parallel, restored, 1, 29) == expected
        assert restored.batch.supervisor.shares(1)["handed_over_share"] == twin.batch.supervisor.shares(1)["handed_over_share"]
    assert policy.policy.state == draws


@pytest.mark.parametrize("policy", ["ppo_router", "round_robin", "local_only"])
def test_a_state_from_play_continues_in_an_equal_environment_until_its_reset(policy):
    env, other = (made(overrides={"env.limits.target_attainment": 0.99}) for _ in range(2))
    before = started(env, 5).save()
    expected_before = line(turn_of_parallel, copy.deepcopy(env), 1, 3)
    for _, actions in zip(range(3), wwwserve.play(policy, env, seed=1, episode=2), strict=False):
        env.step(actions)
    other.restore(stored(env.save()))
    assert line(turn_of_parallel, other, 1, 9) == line(turn_of_parallel, copy.deepcopy(env), 1, 9)
    env.restore(before)
    assert line(turn_of_parallel, env, 1, 3) == expected_before


def test_the_order_check_takes_a_restore_for_a_reset():
    env, other = started(made(market_v4.env), 0), made(market_v4.env)
    other.restore(env.save())
    assert line(turn_of_aec, other, 0, 1) == line(turn_of_aec, env, 0, 1)


@pytest.mark.parametrize(
    ("flags", "expected"),
    [  # handed_over, keeps_headroom, as_trained, formula_inside
        ((0, 0, 1, 1), (0.4, 0.0, 0, 0, WATCHES)),
        ((1, 0, 1, 1), (1.1, 0.0, 1, 1, ON)),
        ((1, 1, 1, 1), (0.4, 0.4, 1, 1, ON)),
        ((0, 1, 0, 0), (0.4, 0.4, 1, 1, WATCHES)),
    ],
)
def test_the_flags_of_0_18_0_become_the_limits_in_force(flags, expected):
    fields = [
        ("headroom", float),
        *((name, int) for name in "make_or_buy handed_over keeps_headroom as_trained formula_inside".split()),
    ]
    old = {"node": np.array([(0.4, WATCHES, *flags)], fields)}
    [node] = saved_state.upgrade_state(old, {"node": np.zeros(1, PROVIDER)})["node"]
    assert node[["headroom", "min_headroom", "uses_learned", "discounts_prices", "make_or_buy"]].item() == expected


def as_tables_only(state):
    """Reduce a state to what earlier releases saved."""
    names = [*wwwserve.envs.sim.state.STATE, "wake", "observations", "final", "masks", "rewards", "parts", "truncated"]
    return {name: state[name] for name in (*names, "view_cycles")}


def stepped(**arguments):
    env = started(made(**arguments), 0)
    env.step(dict.fromkeys(env.agents, KEEP))
    return env


@pytest.mark.parametrize("form", [dict, as_tables_only])
def test_a_restored_episode_follows_the_weights_of_its_environment(form):
    reward = {"gpu_cost": 100, "gpu_cost_spread": 2, "slo_missed": 3, "latency": 0.5}
    env, own = made(reward=reward), stepped(reward=reward)
    env.restore(form(stepped().save()))
    assert env.batch.world.node["cost_per_s"].tolist() == own.batch.world.node["cost_per_s"].tolist()
    for one in env, own:
        one.step(dict.fromkeys(one.agents, KEEP))
    assert env.batch.reward_terms["gpu"].tolist() == own.batch.reward_terms["gpu"].tolist()


@pytest.mark.parametrize(
    ("key", "value", "form"),
    [
        ("env.engine_jitter", 0.3, dict),
        ("env.limits.target_attainment", 0.9, dict),
        ("env.limits.target_attainment", 0.9, as_tables_only),
        ("env.providers.0.cost_per_hour", 7.0, dict),
    ],
)
def test_a_setting_that_a_restored_episode_cannot_follow_is_named(key, value, form):
    with pytest.warns(UserWarning, match=rf"{key} is \S+ in the state and {value} here"):
        made(overrides={key: value}).restore(form(stepped().save()))


@pytest.mark.parametrize(("key", "saved", "own"), [("env.decision_interval_s", 20, 10), ("env.wave", None, "default")])
def test_a_state_that_cannot_continue_is_refused_by_its_setting(key, saved, own):
    state = stepped(overrides={key: saved}, fixed_tables=True).save()
    env = made(overrides={} if own == "default" else {key: own}, fixed_tables=True)
    with pytest.raises(ValueError, match=f"cannot continue under these settings; {key} is"):
        env.restore(state)


def test_a_batch_takes_a_state_with_a_record_that_it_does_not_keep():
    simulation = wwwserve.Simulation(env=made().batch.scenario, market=made().batch.terms)
    recording, plain = simulation.batch(record=True), simulation.batch()
    line(turn_of_batch, recording, 0, 2)
    plain.restore(recording.save())
    assert line(turn_of_batch, plain, 1, 3) == line(turn_of_batch, recording, 1, 3)
    with pytest.raises(ValueError, match="record must be False"):
        recording.restore(plain.save())


def test_a_state_tells_quote_functions_of_one_name_apart_and_refuses_an_unknown_one(monkeypatch):
    def scaled(factor):
        return QuoteFunction(function=lambda features: factor * formula_cost(features))

    env = made().batch
    batch = BatchedMarket(env.scenario, env.terms, wwwserve.profiles(), compiled=False)
    batch.set_quote(scaled(1.0))
    state, expected = batch.save(), line(turn_of_batch, batch, 0, 2)
    batch.set_quote(scaled(9.0))
    line(turn_of_batch, batch, 0, 1)
    batch.restore(state)
    assert line(turn_of_batch, batch, 0, 2) == expected
    monkeypatch.setattr(saved_state, "_FUNCTIONS", {})
    with pytest.raises(ValueError, match="<lambda>.*has not installed"):
        env.restore(state)


def test_a_provider_understates_as_the_group_of_its_restored_episode():
    scenario = wwwserve.scenario("providers")
    groups = [
        replace(group, endowment=replace(group.endowment, understatement=0.01 * i)) for i, group in enumerate(scenario.providers)
    ]
    simulation = wwwserve.Simulation(env=replace(scenario, providers=groups), market=wwwserve.terms("open"))
    batch, other = (simulation.batch(networks=3, seed=seed) for seed in (0, 1))
    assert (other.world.quoter["understatement"] != batch.world.quoter["understatement"]).any()
    other.restore(batch.save())
    assert (other.world.quoter["understatement"] == batch.world.quoter["understatement"]).all()


def test_a_reset_without_a_seed_staggers_all_networks_but_not_a_part_of_them():
    batch = batch_of({}, 0)
    batch.reset()
    assert batch.world.net["end_step"].tolist() == [4, 8]
    batch.reset(only=np.array([True, False]))
    assert batch.world.net["end_step"].tolist() == [8, 8]


def test_without_autoreset_only_the_first_episodes_of_a_seed_are_staggered():
    env = made().batch
    batch = wwwserve.Simulation(env=env.scenario, market=env.terms).batch(networks=2, stagger=True, autoreset=False)
    assert batch.world.net["end_step"].tolist() == [4, 8]
    batch.reset()
    assert batch.world.net["end_step"].tolist() == [8, 8]


def held_after(batch, policy, steps):
    for _ in range(steps):
        batch.step(policy.player_in(batch).act(batch.observations.reshape(6, -1), batch.masks.reshape(6, -1)))
    return np.isinf(batch.world.node["keep_until_s"]).tolist()


def restored_anew(batch):
    other = batch_of(TARGET, 9)
    other.restore(stored(batch.save()))
    return other


@pytest.mark.parametrize("form", [lambda batch: batch, copy.deepcopy, restored_anew])
@pytest.mark.parametrize("successor", [None, "constant:4-2-4-2", "constant:4-1-0-2"])
def test_the_engines_of_always_on_are_exempt_from_release_in_the_episodes_that_it_plays(form, successor):
    batch, mix = batch_of(TARGET, 0), wwwserve.mix_policies("random", {1: "always_on"}, 3)
    mix.install(batch)
    batch.reset(1)
    assert held_after(batch, mix, 4)[3:] == [False, True, False]  # and the first network's episode has ended
    player = wwwserve.load(successor) if successor else mix
    assert held_after(form(batch), player, 1) == [False, not successor, False, False, True, False]


@pytest.mark.parametrize("steps_before_copy", [0, 1, 2])
@pytest.mark.parametrize("player", ["always_on", "constant:4-1-0-2"])
def test_in_a_copy_a_provider_that_joins_late_is_held_if_it_plays_always_on(player, steps_before_copy):
    batch, policy = batch_of(TARGET | {"env.providers.0.availability.join_s": 15}, 0), wwwserve.load(player)
    wwwserve.load("always_on").install(batch)
    batch.reset(1)
    held_after(batch, policy, steps_before_copy)
    assert held_after(copy.deepcopy(batch), policy, 4 - steps_before_copy)[3:] == [player == "always_on"] * 3


def test_a_policy_installed_in_a_shallow_copy_stays_out_of_the_original():
    batch = batch_of(TARGET, 0)
    wwwserve.load("paper").install(copy.copy(batch))
    batch.restore(batch.save())
    batch.reset(1)
    assert not batch.world.node["paper_rules"].any()


def test_a_hold_of_the_caller_lasts_whoever_plays():
    batch = batch_of(TARGET, 0)
    batch.hold_engines([True, False, False])
    for one in copy.deepcopy(batch), restored_anew(batch):
        assert held_after(one, wwwserve.load("random"), 9) == [True, False, False] * 2


class Locked:
    """A policy and a reward function that allow no copy."""

    observation_version = 5

    def __init__(self):
        self.lock, self.calls = threading.Lock(), 0

    def reset(self, decision_interval_s):
        pass

    def act(self, observation, mask):
        self.calls += 1
        return 4 - mask.reshape(-1, 4, 5)[:, :, ::-1].argmax(axis=2)

    def __call__(self, parts):
        return parts["attained"]


def test_objects_that_allow_no_copy_play_and_others_are_still_copied():
    locked, unlocked = Locked(), Locked()
    unlocked.lock = None
    mix = wwwserve.mix_policies(wwwserve.load(locked), {0: unlocked, 1: "random"}, 3)
    env = made(reward=Locked(), overrides={"env.limits.as_trained": True})
    for actions in wwwserve.play(mix, env):
        env.step(actions)
        env.restore(env.save())
    assert (locked.calls, unlocked.calls) == (8, 0)

    env = made(overrides={"env.limits.as_trained": True})
    mix.install(env)
    copy.deepcopy(env)
    provider = gymnasium.make("wwwserve/provider-v4", others=wwwserve.load(locked), providers=3)
    provider.reset(seed=0)
    provider.step(KEEP)
    assert locked.calls == 9


def test_a_sampling_policy_with_a_lock_keeps_its_seed_when_it_is_loaded():
    policy = wwwserve.load("random").policy
    policy.lock = threading.Lock()
    assert (wwwserve.load(policy, seed=3).policy.sample_seed, policy.sample_seed) == (3, 0)
