"""What training adds in a market with quotes: a cloned start, a mixture of scenarios, a learned quote function."""

import pickle
import shutil
from dataclasses import replace
from unittest.mock import Mock

import numpy as np
import pytest
import torch

from wwwserve.agents.policies.policy import load
from wwwserve.agents.policies.registry import folder_of, read_card, total_steps
from wwwserve.agents.training import quote_stage
from wwwserve.agents.training.algorithms.imitation import imitate
from wwwserve.agents.training.algorithms.loop import read_checkpoint
from wwwserve.agents.training.algorithms.quote_search import _returns, search
from wwwserve.agents.training.config.settings import Imitation, QuoteSearch
from wwwserve.agents.training.learning import _steps_before, export_policy, learn
from wwwserve.agents.training.recipes import recipe_of
from wwwserve.agents.training.reporting.tracking import NoTracker
from wwwserve.agents.training.run import RunConfig
from wwwserve.conf.compose import configure
from wwwserve.market.action import MASK_SIZE
from wwwserve.market.observation import AT, OBSERVATION_SIZE
from wwwserve.market.quote_function import QuoteFunction
from wwwserve.market.quote_weights import ALL_WEIGHT_NAMES, WEIGHT_NAMES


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
def validation(monkeypatch, without_figures):
    """The welfare with the formula is 0, and that with a learned quote is `gain`."""
    welfare = Mock(gain=1.0, side_effect=lambda _, policy, *__: Mock(welfare=np.full(2, welfare.gain * any(policy.quote.weights))))
    monkeypatch.setattr(quote_stage, "score", welfare)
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


@pytest.fixture(scope="module")
def cooperative():
    return configure(RunConfig, ["env=tiny", "agents.peer_weight=0.6"])


@pytest.mark.parametrize(
    ("changes", "share", "heads"),
    [
        ({"independent": True, "peer_weight": 0.0}, 0, None),
        ({"peer_weight": 0.0}, 0.55, None),
        ({"fixed_levels": {"forward": 0}}, 1, ("accept", "commit")),
        ({"peer_weight": 0.0, "heads": ("accept", "forward")}, 0.55, ("accept", "forward")),
    ],
)
def test_defaults_yield_to_what_a_program_replaces(cooperative, changes, share, heads):
    for run in cooperative, pickle.loads(pickle.dumps(cooperative)):
        derived = replace(run, agents=replace(run.agents, **changes))
        assert (derived.quote_search.share, derived.agents.heads) == (share, heads)


def test_a_search_that_was_asked_for_does_not_yield():
    run = configure(RunConfig, ["env=tiny", "quote_search.share=1"])
    with pytest.raises(ValueError, match="quote_search.share"):
        replace(run, agents=replace(run.agents, independent=True))


@pytest.mark.long
def test_more_steps_without_a_search_keep_the_quote_and_its_steps(validation, tmp_path):
    def card(name, *overrides, earlier=None):
        run = replace(configure(RunConfig, [*STAGE.split(), *overrides]), resume=earlier and str(tmp_path / earlier))
        recipe, folder, resumed = recipe_of(run), tmp_path / name, earlier and read_checkpoint(tmp_path / earlier)
        learned = learn(recipe, recipe.agents, recipe.batch(0, 1), NoTracker(), seed=0, folder=folder, resumed=resumed)
        return read_card(export_policy(run, *learned, NoTracker(), folder=folder, command=None))

    more = "agents.steps=168", "quote_search.share=0"
    first, second = card("first"), card("second", *more, earlier="first")
    assert (total_steps(first), total_steps(second)) == (144 + 144, 168 + 144)
    assert second["quote_weights"] == first["quote_weights"]
    (tmp_path / "second/ppo_tiny/card.yaml").unlink()  # as after a kill before the export
    assert card("third", *more, earlier="second")["quote_weights"] == first["quote_weights"]
    assert "quote_weights" not in card("plain", *more, "quote_search.start=always_on", earlier="first")


def test_the_steps_of_the_router_include_its_search_and_its_warm_start():
    router, provider = (read_card(folder_of(name)) for name in ("ppo_router", "ppo_provider"))
    assert total_steps(router) == total_steps(provider) + 101 * 245_760
    assert total_steps(router | {"training": {"agent_steps": 10}}) == 1010, "a card of 0.12.0"


def test_the_steps_of_a_clone_include_its_teachers_and_their_trials():
    run = configure(RunConfig, ["env=tiny", "market=quotes", "agents.imitation.teachers=[specialist,ppo_wwwserve]"])
    batch = run.batch(networks=2, seed=0)
    assert _steps_before(run, run.agents, batch, None) == (10_010_624, (1 + 2) * 2 * batch.providers * batch.steps_per_episode)


def test_a_resumed_run_that_has_replaced_its_warm_start_counts_its_own_steps_once(tmp_path):
    run = configure(RunConfig, ["env=tiny", "agents.warm_start=ppo_router", "agents.hidden=[]"])
    assert _steps_before(run, run.agents, None, tmp_path) == (66_883_840, 0)
    shutil.copytree(folder_of("ppo_router"), tmp_path / "ppo_router")
    assert _steps_before(run, run.agents, None, tmp_path) == (42_062_080, 0)
