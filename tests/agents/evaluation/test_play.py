"""A loop over the PettingZoo environment reproduces `evaluate`: every policy, in any episode."""

from dataclasses import dataclass
from typing import Any

import gymnasium
import numpy as np
import pytest

import wwwserve
from wwwserve.agents.evaluation import episodes
from wwwserve.agents.evaluation.scoring import score
from wwwserve.agents.policies.registry import ELASTIC_KINDS, KINDS, trained
from wwwserve.envs.gym import MarketVectorEnv
from wwwserve.envs.mixture import Mixture
from wwwserve.errors import warn_once

SEED = 4_000_000
SHORT = ["env.horizon_s=300", "env.arrivals_until_s=300", "env.providers.0.demand.schedule=[[300,1,2]]"]
SCENARIO = wwwserve.configure(episodes.Settings, SHORT, "evaluate").env


def evaluated(policy: wwwserve.LoadedPolicy, env: Any, episode: int) -> dict[str, float]:
    simulation = wwwserve.Simulation(env=env.batch.scenario, market=env.batch.terms)
    played = score(simulation, policy, episode + 1, SEED, record=True).evaluation.played[policy.name]
    return {name: values[episode] for name, values in played.metrics.items()}


def played(policy: str | wwwserve.LoadedPolicy, env: Any, episode: int) -> dict[str, float]:
    loop = wwwserve.play(policy, env, seed=SEED, episode=episode)
    for actions in loop:
        env.step(actions)
    return loop.metrics()


@pytest.fixture(scope="module")
def env() -> Any:
    """One for all tests: no policy may leave anything behind in it."""
    return wwwserve.parallel_env(SCENARIO, market="elastic")


@pytest.mark.parametrize("name", [*KINDS, *ELASTIC_KINDS, *trained(), "specialist+examples.own_quote:quote"])
@pytest.mark.e2e
def test_a_policy_has_the_metrics_of_its_evaluation(env: Any, name: str) -> None:
    np.testing.assert_equal(played(name, env, 2), evaluated(wwwserve.load(name, seed=SEED), env, 2))


@pytest.mark.parametrize("name", ["ppo_general", "random"])
def test_an_episode_of_a_later_chunk_has_its_draws_also_with_flat_actions(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(episodes, "_CHUNK_PROVIDERS", 2 * SCENARIO.population)
    env = wwwserve.parallel_env(SCENARIO, actions="flat", market="quotes")
    np.testing.assert_equal(played(name, env, 3), evaluated(wwwserve.load(name, seed=SEED), env, 3))


def test_a_mix_of_policies_plays_as_in_its_evaluation_and_stays_unchanged(env: Any) -> None:
    default, other = (wwwserve.load(name, seed=SEED) for name in ("random", "ppo_general"))
    mixed = wwwserve.mix_policies(default, {1: other}, SCENARIO.population)
    np.testing.assert_equal(played(mixed, env, 1), evaluated(mixed, env, 1))


def test_another_seed_gives_a_loaded_policy_other_draws() -> None:
    env = wwwserve.parallel_env("tiny", market="elastic")

    def first_actions(policy, seed):
        return str(next(iter(wwwserve.play(policy, env, seed=seed))))

    assert len({first_actions(wwwserve.load("random", seed=7), seed) for seed in (0, 1, 7)}) == 3
    assert first_actions(wwwserve.load("random"), 2) == first_actions("random", 2)


def test_reset_reaches_an_evaluated_episode_and_ends_a_policys_dispatch(env: Any) -> None:
    played("least_requests", env, 0)
    env.reset(seed=SEED, options={"episode": 2})
    welfare = 0.0
    while env.agents:
        _, rewards, _, _, infos = env.step(dict.fromkeys(env.agents, (4, 1, 4)))
        welfare += sum(rewards[agent] + 0.2 * info["latency"] for agent, info in infos.items())
    assert welfare == pytest.approx(evaluated(wwwserve.load("constant:4-1-4"), env, 2)["welfare"])


@pytest.mark.parametrize(("seed", "episode", "rule"), [(None, 1, "needs a seed"), (0, -1, ">= 0"), (0, 1.5, "an integer")])
def test_an_impossible_episode_is_refused(env: Any, seed: int | None, episode: float, rule: str) -> None:
    with pytest.raises(ValueError, match=rule):
        env.reset(seed=seed, options={"episode": episode})


def test_mistakes_in_the_loop_are_named(env: Any) -> None:
    with pytest.raises(RuntimeError, match=r"call env\.step"):
        list(wwwserve.play("random", env))
    with pytest.raises(RuntimeError, match="finish the loop"):
        wwwserve.play("random", env).metrics()
    with pytest.raises(TypeError, match="parallel_env"):
        wwwserve.play("random", wwwserve.env("tiny", market="elastic"))


@pytest.mark.parametrize("name", ["ppo_general", "specialist"])
def test_a_policy_that_acts_without_its_quotes_warns(env: Any, name: str) -> None:
    env.reset(seed=0)
    with pytest.warns(UserWarning, match=r"wwwserve\.play"):
        wwwserve.load(name).policy.act(env.batch.observations[0], env.batch.masks[0])


@pytest.mark.parametrize("name", ["ppo_router", "ppo_router:x-x-4", "examples.own_quote:quote", "random+examples.own_quote:quote"])
def test_a_policy_that_acts_for_one_agent_without_its_quote_warns(name: str) -> None:
    with pytest.warns(UserWarning, match=r"install\(env\)"):
        wwwserve.load(name).policy.act(np.zeros((1, 106), np.float32), np.ones((1, 20), np.int8))


@pytest.mark.filterwarnings("error::UserWarning")
def test_a_loop_over_agents_with_an_installed_policy_earns_what_play_does() -> None:
    router = wwwserve.load("ppo_router")
    router.take_most_probable()
    env = wwwserve.market_v4.parallel_env(max_cycles=5)
    expected = sum(sum(env.step(actions)[1].values()) for actions in wwwserve.play(router, env, seed=3))
    env = wwwserve.market_v4.env(max_cycles=5, mask="observation")
    router.install(env)
    env.reset(seed=3)
    total = 0.0
    for _ in env.agent_iter():
        seen, reward, _, is_over, _ = env.last()
        total += reward
        env.step(None if is_over else router.policy.act(seen["observation"][None], seen["action_mask"][None])[0])
    assert total == pytest.approx(expected)


@dataclass(frozen=True)
class Idle:
    def reset(self, decision_interval_s: float) -> None:
        pass

    def act(self, observation: np.ndarray, mask: np.ndarray) -> np.ndarray:
        return np.zeros((len(observation), 3), np.int64)


@dataclass(frozen=True, slots=True)
class Slotted:
    reset = Idle.reset
    act = Idle.act


class Subclass(wwwserve.ConstantPolicy):
    def __init__(self) -> None:
        super().__init__("mine", (4, 1, 4))


class WithOwnFlag(Idle):
    lacks_market = "its own meaning"


@pytest.mark.filterwarnings("error::UserWarning")
@pytest.mark.parametrize("quote", ["", "+examples.own_quote:quote"])
@pytest.mark.parametrize("kind", [Idle, Slotted, Subclass, WithOwnFlag])
def test_a_users_object_and_class_stay_unchanged_and_an_installed_one_does_not_warn(kind: type, quote: str) -> None:
    classes = [dict(vars(base)) for base in kind.__mro__]
    loaded = wwwserve.load(f"{__name__}:{kind.__name__}{quote}")
    env = wwwserve.market_v4.parallel_env("tiny")
    evaluated(loaded, env, 0)
    loaded.install(env)
    assert type(loaded.policy) is kind
    assert getattr(loaded.policy, "__dict__", None) == getattr(kind(), "__dict__", None)
    for base, before in zip(kind.__mro__, classes, strict=True):
        assert before.items() <= vars(base).items() and vars(base).keys() - before.keys() <= {"__slotnames__"}  # copy's cache


@pytest.mark.filterwarnings("error::UserWarning")
@pytest.mark.parametrize("kind", [Idle, Slotted, Subclass])
def test_loading_a_users_class_with_a_quote_advises_once_to_install_it(kind: type, caplog) -> None:
    warn_once.cache_clear()
    for _ in range(2):
        wwwserve.load(f"{__name__}:{kind.__name__}+examples.own_quote:quote").policy.reset(20)
    assert caplog.text.count("install(env)") == 1


def test_a_provider_env_warns_of_another_market_once_over_seeded_resets(capsys) -> None:
    env = gymnasium.make("wwwserve/provider-v4", scenario="tiny", others="ppo_general")
    warned = capsys.readouterr().err
    for seed in range(2):
        env.reset(seed=seed)
    assert "ppo_general: " in warned
    assert capsys.readouterr().err == ""


@pytest.mark.parametrize("card", ["A100", 0.5, {"gpu": "A100"}, {"config": "mine", "observation": {"ranges": {}}}])
def test_a_card_of_a_users_own_is_ignored(card) -> None:
    class Plain(Idle):
        name = "mine"

        def act(self, observation, mask):
            return mask[:, :15].reshape(-1, 3, 5).argmax(axis=2)

    policy = type("WithCard", (Plain,), {"card": card})()
    gymnasium.make("wwwserve/provider-v4", scenario="tiny", others=policy).reset(seed=0)
    served = wwwserve.configure(episodes.Settings, ["env=tiny", "market=open", "env.limits.as_trained=true"], "evaluate")
    with_card, without = (
        score(served, wwwserve.load(one), 2, SEED, record=True).evaluation.played["mine"] for one in (policy, Plain())
    )
    assert np.array_equal(with_card.metrics["welfare"], without.metrics["welfare"])


@pytest.mark.filterwarnings("error::UserWarning")
@pytest.mark.parametrize("name", ["hpa", "pricing_rule", "floor_only"])
def test_a_built_in_rule_warns_only_when_it_acts_without_its_quote(name: str) -> None:
    policy = wwwserve.load(f"{name}+examples.own_quote:quote").policy
    batch = wwwserve.configure(episodes.Settings, ["env=fleets" if name == "floor_only" else "env=tiny"], "evaluate").batch(seed=0)
    if hasattr(policy, "attach"):
        policy.attach(batch)
    policy.reset(20)
    with pytest.warns(UserWarning, match=r"install\(env\)"):
        policy.act(batch.observations[0], batch.masks[0][:, : 20 if name == "pricing_rule" else 15])


def test_an_installed_quote_reaches_every_market_of_a_vector_and_outlasts_a_reset() -> None:
    from stable_baselines3.common.vec_env import DummyVecEnv, VecMonitor

    from wwwserve.envs.sb3 import MarketVecEnv

    router = wwwserve.load("ppo_router")
    simulation = wwwserve.configure(episodes.Settings, ["env=tiny", "market=open"], "evaluate")
    batches = [simulation.batch(seed=0) for _ in range(4)]
    singles = [gymnasium.make("wwwserve/provider-v4", scenario="tiny", provider=1) for _ in range(3)]
    for env in (
        MarketVectorEnv(batches[0]),
        VecMonitor(MarketVecEnv(batches[1])),
        MarketVecEnv(Mixture(batches[2:])),
        singles[0],
        gymnasium.vector.SyncVectorEnv([lambda: singles[1]]),
        VecMonitor(DummyVecEnv([lambda: singles[2]])),
    ):
        router.install(env)
        env.reset()
    assert all(batch.records.quoter["is_learned"].all() for batch in batches)
    assert [np.flatnonzero(env.unwrapped.market.batch.records.quoter["is_learned"]).tolist() for env in singles] == [[1]] * 3
    with pytest.raises(TypeError, match="the function that makes each environment"):
        router.install(gymnasium.Env())
