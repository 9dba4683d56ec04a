"""A single environment starts in plain Python when nothing is cached, and plays the same episodes as a compiled one."""

import os
import pickle
import subprocess
import sys

import numpy as np
import pytest

import wwwserve
from wwwserve import market_v4
from wwwserve.envs import warm_up

SMALL = {"providers": 3, "max_cycles": 6, "overrides": {"env.limits.target_attainment": 0.99, "env.limits.reserve": "learned"}}


@pytest.fixture(autouse=True)
def nothing_cached(monkeypatch):
    monkeypatch.setattr(warm_up, "is_cached", lambda _: False)
    monkeypatch.setattr(warm_up, "MODE", None)
    monkeypatch.setattr(warm_up.WARM_UP, "_plain_s", 0.0)


def leave_no_time(monkeypatch):
    monkeypatch.setattr(warm_up.WARM_UP, "_plain_s", 0.0)
    monkeypatch.setattr(warm_up, "BETWEEN_EPISODES_S", 1e-9)


def is_compiled(env):
    return isinstance(env.batch.records.node, np.ndarray)


@pytest.mark.parametrize("policy", ["ppo_general", "tuned_autoscaler"])
@pytest.mark.long
def test_a_switch_within_an_episode_changes_no_result(monkeypatch, policy):
    def play(switch_at):
        env, results, forms = market_v4.parallel_env(**SMALL), [], []
        for step, actions in enumerate(wwwserve.play(policy, env, seed=1)):
            monkeypatch.setattr(warm_up, "WITHIN_EPISODE_S", 0.0 if step == switch_at else np.inf)
            results.append((env.step(actions)[1], env.state().tobytes()))
            forms.append(is_compiled(env))
        assert forms.index(True) == switch_at
        return results

    switched = play(3)
    monkeypatch.setattr(warm_up, "MODE", "compiled")
    assert play(0) == switched


def test_plain_steps_of_all_environments_lead_to_compiled_rules_at_the_next_reset(monkeypatch):
    env = market_v4.parallel_env(**SMALL)
    env.reset(seed=0)
    copy = pickle.loads(pickle.dumps(env))
    leave_no_time(monkeypatch)
    while env.agents:
        env.step(dict.fromkeys(env.agents, (4, 1, 4, 2)))
    assert not is_compiled(env) and not is_compiled(copy)
    copy.reset(seed=1)
    assert is_compiled(copy)


WORK = {
    "pickle": lambda env, _: pickle.dumps(env),
    "restore": lambda env, state: env.restore(state),
    "reset": lambda env, _: env.reset(seed=0),
    "new environment": lambda *_: market_v4.parallel_env(**SMALL),
}


@pytest.mark.parametrize("work", WORK)
def test_work_without_steps_leads_to_compiled_rules_for_all_environments(monkeypatch, work):
    env = market_v4.parallel_env(**SMALL)
    env.reset(seed=0)
    state = env.save()
    leave_no_time(monkeypatch)
    for _ in range(2):
        WORK[work](env, state)
    env.step(dict.fromkeys(env.agents, (4, 1, 4, 2)))
    assert is_compiled(env)


def test_programs_that_read_the_world_get_arrays():
    assert market_v4.parallel_env(**SMALL).batch.world.node["online"].tolist() == [1, 1, 1]


def test_the_first_step_needs_no_compiler_and_says_so_once(tmp_path):
    program = (
        "import sys; from wwwserve.market_v4 import parallel_env\n"
        "for _ in range(2): env = parallel_env(providers=2); env.reset(); env.step(dict.fromkeys(env.agents, (4, 1, 4, 2)))\n"
        "assert 'numba' not in sys.modules"
    )
    variables = {key: value for key, value in os.environ.items() if key != "RULES"} | {"NUMBA_CACHE_DIR": str(tmp_path)}
    done = subprocess.run([sys.executable, "-c", program], env=variables, capture_output=True, text=True, check=True)
    assert done.stderr.count("plain Python") == 1
