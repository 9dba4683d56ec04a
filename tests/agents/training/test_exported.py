"""`agents=exported` takes any export through the stages that follow PPO, and leaves its network and its folder as they are."""

import shutil
import sys
from pathlib import Path
from unittest.mock import Mock, patch

import numpy as np
import pytest
import torch
import yaml

import wwwserve
from wwwserve.agents.policies.registry import folder_of, read_card, stage_steps, total_steps
from wwwserve.agents.policies.serving_setup import PolicyCard
from wwwserve.agents.training import cli, quote_stage
from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.agents.training.reporting.tracking import MetricsFile
from wwwserve.agents.training.run import train
from wwwserve.conf import ConfigError
from wwwserve.conf.compose import configure
from wwwserve.errors import warn_once

SMALL = "env=tiny agents=exported agents.policy=mine agents.steps=144 quote_search.pairs=2 eval_seeds=2 curve_seeds=2 tracking=none"
"""Four generations."""


class Killed(BaseException):
    """Like SIGKILL, it ends a run without a checkpoint."""


class Recurrent(torch.nn.Module):
    memory_size = 4

    def __init__(self):
        super().__init__()
        self.cell, self.heads = torch.nn.GRUCell(106, 4), torch.nn.Linear(4, 20)

    def forward(self, observation, memory):
        memory = self.cell(observation, memory)
        return self.heads(memory), memory


@pytest.fixture(autouse=True)
def source(tmp_path, monkeypatch, quick_training):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "argv", ["train.py"])
    warn_once.cache_clear()
    return Path(shutil.copytree(folder_of("ppo_provider"), "mine"))


def run(*overrides, folder="job", watch=None):
    return train(configure(RunConfig, [*SMALL.split(), *overrides]), Path(folder), watch)


def contents(folder):
    return {file: file.is_file() and file.read_bytes() for file in Path(folder).rglob("*")}


def searched(folder):
    history = MetricsFile(Path(folder, "metrics.csv")).history()
    return [(step, values) for values, step in history if any(name.startswith(("quote/", "curve/")) for name in values)]


def kill_in_search(*overrides):
    def watch(values, _step):
        if "quote/reward_mean" in values and next(generations) == 2:
            raise Killed

    generations = iter(range(1, 5))
    with pytest.raises(Killed):
        run(*overrides, watch=watch)


@pytest.mark.long
def test_an_export_gets_what_a_node_needs_and_keeps_its_network(source, monkeypatch):
    monkeypatch.setattr(RunConfig, "baselines", ["pricing_autoscaler", "tuned_pricing_rule"])
    monkeypatch.setattr("wwwserve.agents.policies.input_ranges._MIN_VARIATION_SAMPLES", 1)
    monkeypatch.setattr(quote_stage, "score", lambda _, policy, *__: Mock(welfare=np.float64(any(policy.quote.weights))))
    wwwserve.export(Recurrent(), source)
    before = contents(source)
    policy = run("env.horizon_s=400", "env.max_idle_s=400", "agents.steps=480", "output=out").policy
    card = read_card(policy)
    assert contents(source) == before
    assert (policy / "policy.onnx").read_bytes() == before[source / "policy.onnx"]
    assert {"queue", "demand_variation"} <= card["observation"]["ranges"].keys()
    assert card["quote_weights"]
    assert "make_or_buy" in card["advice"]
    assert (card["training"]["agent_steps"], card["training"]["quote_steps"]) == (0, 480)
    assert (card["network"]["folder"], card["network"]["config"]) == ("mine", read_card(source)["config"])
    assert "agents.policy=mine" in card["reproduce"]
    assert PolicyCard.read(str(policy)).market == "open"
    assert {"eval/lead", "eval/owner_gain"} <= MetricsFile(Path("job/metrics.csv")).history()[-1][0].keys()


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "settings"),
    [("ppo_router", ""), ("ppo_wwwserve", "market=wwwserve"), ("ppo_general", "market=quotes"), ("ppo_elastic", "market=elastic")],
)
def test_a_shipped_policy_keeps_its_quote_its_steps_and_its_goal_without_a_search(name, settings):
    policy = run(f"agents.policy={name}", "quote_search.share=0", *settings.split()).policy
    card, shipped = read_card(policy), read_card(folder_of(name))
    assert card.get("quote_weights") == shipped.get("quote_weights")
    assert (total_steps(card), stage_steps(card)["agent_steps"]) == (total_steps(shipped), stage_steps(shipped)["agent_steps"])
    assert PolicyCard.read(str(policy)).training.is_selfish == PolicyCard.read(name).training.is_selfish
    assert card["network"]["reproduce"] == shipped["reproduce"]
    assert list(card["scores"]) == ["tiny"]


@pytest.mark.long
@pytest.mark.parametrize("q_values", [False, True])
def test_an_export_over_flat_actions_of_some_heads_stays_one(source, q_values):
    wwwserve.export(torch.nn.Linear(106, 25), source, heads=["commit", "price"], q_values=q_values)
    card, given = read_card(run().policy), read_card(source)
    assert all(card[key] == given[key] for key in ("format", "action", "policy_sha256"))


@pytest.mark.parametrize(("market", "name"), [("open", "mine"), ("elastic", "ppo_elastic"), ("quotes", "ppo_general")])
def test_the_search_has_the_budget_that_follows_ppo(market, name):
    ppo = configure(RunConfig, [f"market={market}", *(["agents.steps=3_000_000"] if market == "open" else [])])
    exported = configure(RunConfig, [f"market={market}", "agents=exported", f"agents.policy={name}"])
    assert (exported.agents.steps, exported.quote_search) == (ppo.agents.steps, ppo.quote_search)
    assert exported.training_env == ppo.training_env


def test_the_search_has_the_interval_of_the_training(source):
    (source / "card.yaml").write_text(yaml.safe_dump(read_card(source) | {"config": {"decision_interval_s": 5.0}}))
    assert configure(RunConfig, SMALL.split()).training_env.decision_interval_s == 5


@pytest.mark.long
def test_a_killed_search_continues_to_the_same_policy():
    whole = read_card(run(folder="whole").policy)
    kill_in_search("resume=auto")
    for folder, resume in ("second", "job"), ("job", "auto"):
        with patch.object(quote_stage.quote_search, "_returns", wraps=quote_stage.quote_search._returns) as generation:
            card = read_card(run(f"resume={resume}", folder=folder).policy)
        assert generation.call_count == 2
        assert searched(folder) == searched("whole")
        assert all(card.get(key) == whole.get(key) for key in ("quote_weights", "observation", "scores", "reproduce"))


@pytest.mark.long
def test_a_kept_quote_lists_the_command_that_learned_it():
    kill_in_search()
    run("resume=job", "quote_search.share=0", folder="second")
    card = read_card(run("resume=second", "quote_search.share=0", folder="third").policy)
    search, keep = card["reproduce"].split(" && ")
    assert "checkpoint_every" not in search
    assert f"resume={search.rpartition('hydra.run.dir=')[2]} " in keep


@pytest.mark.long
def test_a_changed_source_is_refused_by_auto_and_searched_again_by_path(source, caplog):
    kill_in_search("resume=auto")
    with pytest.raises(ConfigError, match="changes settings"):
        run("resume=job", "market.miss_price=3", folder="other")
    wwwserve.export("ppo_provider_v4", source)
    with pytest.raises(ConfigError, match="the content of agents.policy=mine has changed"):
        run("resume=auto")
    run("resume=job", folder="second")
    assert "is not the network of job" in caplog.text
    assert searched("second")[0][0] == read_card(source)["training"]["agent_steps"]


@pytest.mark.parametrize(
    ("settings", "way_out"),
    [
        ("agents.policy=null", "add agents.policy=FOLDER"),
        ("agents.policy=hpa", "wwwserve.export"),
        ("agents.policy=mine+formula", "quote_search.start=always_on"),
        ("agents.policy=lineup", "name one, such as lineup/provider_0"),
        ("agents.policy=ppo_elastic market=open", "version 3, and this run has version 5; .* market=elastic"),
        ("market.price_levels=[1,2,3]", r"this market has \[1.0,2.0,3.0\]; set 'market.price_levels="),
    ],
)
def test_an_unfit_source_is_refused_with_a_way_out(source, settings, way_out):
    Path("lineup").mkdir()
    Path("lineup/card.yaml").write_text(yaml.safe_dump(read_card(source) | {"members": 3}))
    with pytest.raises(ConfigError, match=way_out):
        configure(RunConfig, [*SMALL.split(), *settings.split()])


@pytest.mark.parametrize(
    "settings",
    ["output=. name=mine", "output=mine", "hydra.run.dir=mine/run", "hydra.run.dir=. name=mine", "-m hydra.sweep.dir=mine"],
)
def test_a_run_that_would_write_into_its_source_is_refused(settings, capsys):
    before = contents(".")
    with pytest.raises(SystemExit):
        cli.main([*SMALL.split(), *settings.split()])
    assert "would write into agents.policy=mine" in capsys.readouterr().err
    assert contents(".") == before


def test_a_program_cannot_run_in_the_source_either(source):
    with pytest.raises(ConfigError, match="would write into"):
        run(folder=source)


def test_a_search_without_quotes_is_reported(caplog):
    configure(RunConfig, [*SMALL.split(), "agents.policy=ppo_wwwserve", "market=wwwserve"])
    assert "quote_search.pairs has no effect" in caplog.text
