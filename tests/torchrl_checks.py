"""Checks of MarketTorchEnv and MarketTask. tests/test_adapters.py runs them in TorchRL's environment, which has no pytest."""

import copy
import multiprocessing
import pickle
import unittest
from pathlib import Path
from typing import Any

import numpy as np
import torch
from benchmarl.algorithms import MappoConfig, QmixConfig
from benchmarl.experiment import Experiment, ExperimentConfig
from benchmarl.models.mlp import MlpConfig
from tensordict import TensorDict
from torchrl.envs.utils import check_env_specs
from torchrl.modules import RandomPolicy

import wwwserve
from wwwserve import MarketTask, MarketTorchEnv, market_v4

ACTION, MASK, OBSERVATION, REWARD = (("providers", key) for key in ("action", "action_mask", "observation", "reward"))
SHORT = {"env.decision_interval_s": 480}
"""Episodes of five steps."""
ARGUMENTS: list[dict[str, Any]] = [
    {},
    wwwserve.MARKETS["v0"],
    {"market": "elastic", "front_door": True},
    {"actions": "levels", "providers": 3, "decision_interval_s": 10, "mask": "observation"},
    {"heads": ["commit", "price"], "fixed_levels": {"forward": 0}, "entries": ["peers_markup", "markup"]},
    {"heads": ["commit"], "actions": "levels", "reward": {"team_share": 1}},
    {"overrides": {"market.price_levels": [1, 2, 3]}, "reward": lambda parts: parts["attained"]},
]


def batch_like(env: MarketTorchEnv, seed: int) -> wwwserve.BatchedMarket:
    made_of = env.batch.scenario, env.batch.terms, wwwserve.profiles()
    return wwwserve.BatchedMarket(*made_of, networks=env.batch.networks, seed=seed)


def experiment_of(task: MarketTask, algorithm: Any, **changes: Any) -> Experiment:
    settings = ExperimentConfig.get_from_yaml()
    settings.max_n_iters, settings.loggers, settings.save_folder, settings.checkpoint_at_end = 1, [], ".", True
    settings.evaluation_episodes, settings.evaluation_interval = 2, 16
    settings.on_policy_collected_frames_per_batch = settings.off_policy_collected_frames_per_batch = 16
    settings.on_policy_n_envs_per_worker = settings.off_policy_n_envs_per_worker = 2
    settings.on_policy_minibatch_size = settings.off_policy_train_batch_size = settings.off_policy_memory_size = 16
    settings.on_policy_n_minibatch_iters = settings.off_policy_n_optimizer_steps = 1
    vars(settings).update(changes)
    return Experiment(task, algorithm.get_from_yaml(), MlpConfig.get_from_yaml(), 0, settings)


def next_episodes(env):
    return {state.numpy().tobytes() for state in env.reset()["state"]}


class Environment(unittest.TestCase):
    def test_copies_play_the_same_episodes_only_with_a_seed(self):
        for seed, different in ((None, 4), (1, 1)):
            env = MarketTorchEnv(seed=seed)
            env.reset()
            fork = multiprocessing.get_context("fork")
            queue = fork.SimpleQueue()
            child = fork.Process(target=lambda env=env, queue=queue: queue.put(next_episodes(env)))
            child.start()
            child.join()
            assert child.exitcode == 0
            copies = [copy.deepcopy(env), pickle.loads(pickle.dumps(env)), env]
            assert len(queue.get().union(*map(next_episodes, copies))) == different

    def test_arguments_mean_what_they_do_in_the_parallel_environment(self) -> None:
        for arguments in ARGUMENTS:
            with self.subTest(arguments):
                env = MarketTorchEnv(networks=2, max_cycles=4, **arguments)
                check_env_specs(env)
                env.set_seed(3)
                steps = env.rollout(9, RandomPolicy(env.full_action_spec))[0]  # also masked ones
                parallel = market_v4.parallel_env(max_cycles=4, **{"actions": "flat"} | arguments | {"mask": "info"})
                parallel.reset(seed=3)
                for step in steps:
                    seen, rewards, _, truncations, infos = parallel.step(
                        dict(zip(parallel.agents, step[ACTION].numpy(), strict=True))
                    )
                    after = step["next"]
                    assert np.array_equal(after[OBSERVATION], list(seen.values()))
                    assert np.array_equal(after[REWARD][:, 0], np.float32(list(rewards.values())))
                    assert np.array_equal(after[MASK], parallel.action_masks())
                    assert np.array_equal(after["state"], parallel.state())
                    assert after["providers", "online"][:, 0].tolist() == [info["online"] for info in infos.values()]
                    assert after["truncated"].item() == after["done"].item() == truncations["provider_0"]
                assert not parallel.agents

    def test_a_restored_batch_continues_as_the_saved_one_also_after_a_reset(self) -> None:
        env, other = (MarketTorchEnv(networks=2, seed=seed, providers=3, max_cycles=3) for seed in (1, 2))
        start = env.rollout(2)[:, -1]["next"].exclude(REWARD)
        other.batch.restore(env.batch.save())
        rewards = []
        for one in env, other:
            torch.manual_seed(0)
            rewards.append(one.rollout(4, auto_reset=False, tensordict=start.clone(), break_when_any_done=False)["next"][REWARD])
        assert torch.equal(*rewards)

    def test_episodes_are_those_of_a_batch_and_end_with_their_last_observation(self) -> None:
        env = MarketTorchEnv(networks=3, seed=5, actions="levels", invalid_action="raise", overrides=SHORT)
        batch, steps = batch_like(env, 5), env.rollout(12, break_when_any_done=False)
        for step in steps.unbind(1):
            assert np.array_equal(step[OBSERVATION], batch.observations)
            batch.step(step[ACTION].numpy())
            assert np.array_equal(step["next", "truncated"][:, 0], batch.truncated)
            assert np.array_equal(step["next"][OBSERVATION], batch.final_observations if batch.truncated[0] else batch.observations)
        assert steps["next", "truncated"].sum() == 6 and not steps["next", "terminated"].any()

    def test_a_reset_of_one_market_leaves_the_others_running(self) -> None:
        env = MarketTorchEnv(networks=2, seed=5, overrides=SHORT)
        before = env.rollout(2)[:, -1]["next"].exclude(REWARD)
        after = env.reset(before.clone().set("_reset", torch.tensor([[False], [True]])))
        second_episodes = batch_like(env, 5)
        second_episodes.reset()
        assert np.array_equal(after[OBSERVATION], [before[OBSERVATION][0].numpy(), second_episodes.observations[1]])
        ends = env.rollout(5, tensordict=after, auto_reset=False, break_when_any_done=False)["next", "done"]
        assert ends[..., 0].nonzero().tolist() == [[0, 2], [1, 4]]

    def test_wrong_steps_are_refused(self) -> None:
        env = MarketTorchEnv(networks=2, seed=0, invalid_action="raise")
        for action, message in ((torch.full((2, 12), 624), "action mask allows"), (torch.full((2, 12), 625), r"\[0, 625\)")):
            with self.assertRaisesRegex(ValueError, message):
                env.step(env.reset().set(ACTION, action))
        with self.assertRaisesRegex(ValueError, "integers of shape"):
            env.step(TensorDict({ACTION: torch.zeros(2, 12)}, [2]))
        with self.assertRaisesRegex(ValueError, "_step must be True"):
            env.step(env.rand_action(env.reset()).set("_step", torch.tensor([True, False])))


class Task(unittest.TestCase):
    def test_experiments_train_with_masks_evaluate_and_reload(self) -> None:
        for algorithm, game in ((MappoConfig, "v0"), (QmixConfig, "v4")):
            arguments = wwwserve.MARKETS[game] | {"heads": ["forward", "commit"], "invalid_action": "raise", "max_cycles": 3}
            experiment = experiment_of(MarketTask(render_mode="rgb_array", **arguments), algorithm)
            experiment.run()
            (checkpoint,) = Path(experiment.folder_name).glob("checkpoints/*.pt")
            reloaded = Experiment.reload_from_file(str(checkpoint))
            assert reloaded.total_frames == 16
            assert reloaded.test_env.action_space.selection.learned == ["forward", "commit"]

    def test_training_evaluation_and_a_resumed_run_have_episodes_of_their_own(self):
        first = experiment_of(MarketTask(max_cycles=3), MappoConfig, evaluation_static=True)
        trained = next_episodes(MarketTorchEnv(networks=2, seed=0))
        evaluated = next_episodes(first.test_env)
        first.test_env.set_seed(0)  # as a static evaluation does
        assert next_episodes(first.test_env) == evaluated and not evaluated & trained
        first.run()
        (checkpoint,) = Path(first.folder_name).glob("checkpoints/*.pt")
        resumed = Experiment.reload_from_file(str(checkpoint), {"max_n_iters": 2})
        assert next_episodes(resumed.test_env) == evaluated
        states = next(iter(resumed.collector))["state"][:, 0]
        assert not {state.numpy().tobytes() for state in states} & (trained | evaluated)

    def test_only_equal_tasks_share_a_name(self):
        assert MarketTask().name == MarketTask(reward_scale=1, render_mode="ansi", **wwwserve.MARKETS["v4"]).name == "market"
        others = [{"reward": {"team_share": 1}}, {"reward": {"team_share": 0.5}}, {"reward": next_episodes}, {"reward_scale": 2}]
        tasks = [MarketTask(**arguments) for arguments in [*ARGUMENTS[:3], ARGUMENTS[4], *others]] + [
            MarketTask(wwwserve.scenario("tiny"))
        ]
        assert len({task.name for task in tasks}) == len(tasks)
        assert [pickle.loads(pickle.dumps(task)).name for task in tasks] == [task.name for task in tasks]

    def test_assignments_apply_and_can_be_deleted(self):
        task, env = MarketTask(), MarketTorchEnv()
        env.render_mode = "ansi"
        assert "waves" in env.render()
        for target, name in (task, "name"), (task, "heads"), (env, "heads"), (env, "current_seed"):
            setattr(target, name, "own")
            assert getattr(target, name) == "own"
            delattr(target, name)
        assert task.name == "market" and env.current_seed is None

    def test_rewards_are_scaled(self) -> None:
        envs = [experiment_of(MarketTask(reward_scale=scale), MappoConfig).env_func() for scale in (1, 0.5)]
        whole, half = (env.step(env.reset().update(env.full_action_spec.zero()))["next"][REWARD] for env in envs)
        assert whole.any() and torch.equal(whole, 2 * half)

    def test_arguments_that_benchmarl_cannot_take_are_refused(self) -> None:
        for key, value in {"actions": "levels", "reward": lambda parts: 0, "networks": 2, "reward_scale": 0}.items():
            with self.assertRaisesRegex(ValueError, f"MarketTask: {key} must"):
                MarketTask(**{key: value})


if __name__ == "__main__":
    unittest.main()
