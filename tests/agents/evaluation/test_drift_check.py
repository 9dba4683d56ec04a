"""Whatever plays a policy outside its training warns of it once."""

import json

import numpy as np
import pytest

import wwwserve
from wwwserve import cli
from wwwserve.agents.baselines.rules import within_mask
from wwwserve.agents.benchmark.entries import enter_policy
from wwwserve.agents.benchmark.task import Entrant, Task
from wwwserve.agents.evaluation.drift_check import warning_once
from wwwserve.agents.jobs import Job

POLICY, OF_OTHER_MARKET = "ppo_provider_v4", "ppo_general"
TRAINING = "agents.networks=2", "agents.decision_interval_s=1"


def market(load):
    return ["env=tiny", "market=open", f"env.providers.0.demand.schedule=[[45,{load},{load}]]"]


def counts(capsys):
    text = capsys.readouterr().err
    return text.count("stay far outside"), text.count(f"{OF_OTHER_MARKET}: was trained for")


def step(batch):
    batch.step(within_mask(np.array([4, 1, 4, 2]), batch.masks.reshape(-1, 20) != 0).reshape(*batch.rewards.shape, 4))


@pytest.fixture(autouse=True)
def _in_folder_without_plots(tmp_path, monkeypatch, without_figures):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(("load", "warnings"), [(2.0, 1), (0.1, 0)])
@pytest.mark.parametrize("command", ["evaluate seeds=2", "crossplay seeds=2", "record replays=2"])
def test_a_command_warns_once(command, load, warnings, capsys):
    assert cli.main([*command.split(), *market(load), f"policies=[{POLICY},{OF_OTHER_MARKET}]"]) == 0
    assert counts(capsys) == (warnings, 1)


def test_the_jobs_of_a_benchmark_warn_once_together(tmp_path, capsys):
    task = Task("?", market(2.0), 2, others=OF_OTHER_MARKET)
    measured = Task("?", market(3.0), 2, entrants={"renamed": Entrant(POLICY)}, groups={})
    entrant = Job("entrant", tmp_path / "entrant.json", lambda path: enter_policy("renamed", measured, {}, path))
    entry = Job("entry", tmp_path / "entry.json", lambda path: enter_policy(POLICY, task, {}, path))
    with warning_once([entry, entrant]) as jobs:
        for job in jobs:
            job.work(job.path)
        assert counts(capsys) == (0, 0)
    assert counts(capsys) == (1, 1)
    assert len(json.loads(entry.path.read_text())["welfare"]) == 2


def test_a_loop_over_episodes_warns_once(capsys):
    overrides = {"env.name": "overloaded", "env.providers.0.demand.schedule": [[45, 2, 2]]}
    env = wwwserve.market_v4.parallel_env("tiny", overrides=overrides)
    for seed in range(2):
        for actions in wwwserve.play(POLICY, env, seed=seed):
            env.step(actions)
    assert counts(capsys) == (1, 0)


@pytest.mark.parametrize(("load", "warnings"), [(2.0, 1), (0.1, 0)])
def test_a_league_warns_once_of_an_opponent(load, warnings, capsys):
    from wwwserve.agents.training.algorithms.mappo import MappoAlgorithm

    settings = ["agents=league", f"agents.league.pool=[{POLICY},{OF_OTHER_MARKET}]", *TRAINING]
    run = wwwserve.configure(wwwserve.RunConfig, [*market(load), *settings])
    batch = run.training_batch(0, 1)
    league = MappoAlgorithm(batch, run.agents, 0).league
    for _ in range(2 * batch.steps_per_episode):
        league.overrule(None, None, None)  # no network has drawn its opponents
        step(batch)
    assert counts(capsys) == (warnings, 1)


def test_drawn_markets_warn_once_of_an_opponent(capsys):
    drawn = (f"drawn_markets.{one}" for one in ("env_share=1", "synthetic_share=0"))
    league = f"agents.league={{networks:1,pool:[{POLICY}]}}"
    run = wwwserve.configure(wwwserve.RunConfig, ["preset=node", *market(2.0), *TRAINING, *drawn, league])
    batch = run.training_batch(0, 1)
    for _ in range(2 * run.env.steps):
        step(batch)
    assert counts(capsys) == (1, 0)


class WithNotes(wwwserve.ConstantPolicy):
    card = "notes"


def test_a_card_without_ranges_or_of_another_kind_is_not_checked(capsys):
    trained = wwwserve.load(POLICY)
    trained.policy.card["observation"]["ranges"] = None
    env = wwwserve.market_v4.parallel_env("tiny", overrides={"env.providers.0.demand.schedule": [[45, 2, 2]]})
    for policy in (trained, WithNotes("mine")):
        for actions in wwwserve.play(policy, env):
            env.step(actions)
        assert not env.agents
    assert counts(capsys) == (0, 0)
