"""What training adds in a market with quotes: a cloned start, a mixture of scenarios, a learned quote function."""

import pytest
import torch

from wwwserve.agents.policies.policy import load
from wwwserve.agents.training.imitation import imitate
from wwwserve.agents.training.quote_search import _returns, search
from wwwserve.agents.training.run import RunConfig
from wwwserve.agents.training.settings import Imitation, QuoteSearch
from wwwserve.conf.compose import configure
from wwwserve.market.action import MASK_SIZE
from wwwserve.market.observation import AT, OBSERVATION_SIZE
from wwwserve.market.quote_function import QuoteFunction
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
