"""What training adds in a market with quotes: a cloned start, a mixture of scenarios, a learned quote function."""

from dataclasses import asdict
from unittest.mock import Mock

import numpy as np
import pytest
import torch
import yaml

from wwwserve.agents.policies.policy import load
from wwwserve.agents.training import quote_stage
from wwwserve.agents.training.former_defaults import FORMER_DEFAULTS, with_former_defaults
from wwwserve.agents.training.imitation import imitate
from wwwserve.agents.training.learning import learn
from wwwserve.agents.training.loop import read_checkpoint
from wwwserve.agents.training.quote_search import _returns, search
from wwwserve.agents.training.recipes import recipe_of
from wwwserve.agents.training.run import RunConfig
from wwwserve.agents.training.settings import Imitation, QuoteSearch
from wwwserve.conf.compose import configure
from wwwserve.market.action import MASK_SIZE
from wwwserve.market.observation import AT, OBSERVATION_SIZE
from wwwserve.market.quote_function import QuoteFunction
from wwwserve.market.quote_weights import ALL_WEIGHT_NAMES
from wwwserve.market.quotes import WEIGHT_NAMES


def test_the_search_repairs_a_quote_function_that_keeps_too_much():
    market = configure(RunConfig, ["env=tiny", "market=quotes", "env.decision_interval_s=20"]).batch(
        networks=16, copies=2, autoreset=False
    )
    levels, start = (
        load("constant:4-2-4").policy,
        QuoteFunction(tuple({"own": -2.0, "latency": 4.0}.get(name, 0.0) for name in WEIGHT_NAMES)),
    )
    learned = search([market], levels, start, QuoteSearch(1.0, 8, 0.3, 0.3), 6000, 0)

    def reward(quote):
        market.set_quote(quote)
        market.reset(1)
        return _returns(market, levels).mean()

    assert reward(learned) > reward(start)


@pytest.mark.long
def test_a_clone_follows_the_better_teacher_in_each_scenario_of_a_mixture():
    words = ["env=mix-chat", "market=quotes", "mixture=[mix-reasoning]", "agents.networks=1"]
    mixture = configure(RunConfig, words).training_batch(0, 1)
    torch.manual_seed(0)
    actor = torch.nn.Linear(OBSERVATION_SIZE, MASK_SIZE)
    assert imitate(Imitation(("local_only", "specialist"), 1, 300, 0.1), actor, mixture.batches, 0) == ["specialist"] * 2
    mixture.reset(1)
    teacher = load("specialist")
    teacher.adapt(mixture.terms)
    for _ in range(30):
        mixture.step(teacher.policy.act(mixture.observations[0], mixture.masks[0])[None])
    seen = mixture.observations[0, [0, 6]]
    assert seen[:, AT.online].all()
    assert actor(torch.from_numpy(seen)).reshape(2, 3, -1).argmax(2).tolist() == [[2, 1, 4], [3, 1, 4]]


STAGE = "env=tiny tracking=none curve_seeds=0 agents.networks=2 agents.rollout=4 agents.steps=144 quote_search.pairs=2"


def learned_quote(folder, tracker, *overrides, resumed=None):
    """Four generations; returns the quote and the steps of their log."""
    recipe = recipe_of(configure(RunConfig, [*STAGE.split(), *overrides]))
    quote = learn(recipe, recipe.agents, recipe.batch(0, 1), tracker, seed=0, folder=folder, resumed=resumed)[1]
    return quote, [call.args[1] for call in tracker.log.call_args_list if "quote/reward_mean" in call.args[0]]


@pytest.fixture
def validation(monkeypatch):
    """The welfare with the formula is 0, and that with a learned quote is `gain`."""
    welfare = Mock(gain=1.0, side_effect=lambda _, policy, *__: np.full(2, welfare.gain * any(policy.quote.weights)))
    monkeypatch.setattr(quote_stage, "welfare_by_episode", welfare)
    monkeypatch.setattr("wwwserve.agents.training.learning.draw_curves", Mock(return_value=None))
    return welfare


def test_a_preempted_search_continues_to_the_same_quote(validation, tmp_path):
    def stop(values, step):
        if "quote/reward_mean" in values and step > 200:
            raise KeyboardInterrupt

    whole = learned_quote(tmp_path / "whole", Mock(id=None))
    with pytest.raises(KeyboardInterrupt):
        learned_quote(tmp_path, Mock(id=None, log=Mock(side_effect=stop)))
    checkpoint = read_checkpoint(tmp_path)
    assert len(checkpoint.states["quote_search"]["log"]) == 2
    assert learned_quote(tmp_path, Mock(id=None), resumed=checkpoint) == whole
    assert whole[1] == [180, 216, 252, 288]


def test_only_the_tiers_that_have_demand_get_weights(validation, tmp_path):
    weights = dict(zip(ALL_WEIGHT_NAMES, learned_quote(tmp_path, Mock(id=None))[0].weights, strict=True))
    [tier] = {workload.service_tier for workload in configure(RunConfig, ["env=tiny"]).env.workloads.values()}
    assert {name.removesuffix("_room") for name, weight in weights.items() if weight and name.endswith("_room")} == {tier}


def test_the_formula_stays_unless_validation_favours_the_learned_quote(validation, tmp_path):
    validation.gain = -1.0
    assert learned_quote(tmp_path, Mock(id=None))[0] == QuoteFunction()


@pytest.mark.parametrize(
    ("overrides", "heads"),
    [
        ([], ("accept", "forward", "commit")),
        (["agents.heads=null"], None),
        (["agents.fixed_levels={forward:0}"], ("accept", "commit")),
        (["env=buyers"], None),
        (["market=elastic"], None),
    ],
)
def test_cooperating_traders_do_not_set_prices_unless_asked_to(overrides, heads):
    assert configure(RunConfig, ["agents.peer_weight=0.6", *overrides]).agents.heads == heads


@pytest.mark.parametrize("overrides", [[], ["agents.peer_weight=0.6"], ["preset=finetune"]])
@pytest.mark.long
def test_a_run_that_began_without_a_quote_search_continues_with_its_defaults(overrides, tmp_path):
    former = configure(RunConfig, [*FORMER_DEFAULTS, *overrides])
    (tmp_path / "config.yaml").write_text(yaml.safe_dump(asdict(former)))
    assert with_former_defaults(configure(RunConfig, overrides), tmp_path) == former
