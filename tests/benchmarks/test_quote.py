"""The stored study of the learned quote supports what its page says."""

import numpy as np

from benchmarks.baselines.report import NODE_RULE, lead
from benchmarks.published import kept
from benchmarks.quote.report import CENTRAL_RULE, ROUTER, metrics_of
from wwwserve.agents.evaluation.statistics import margin_of_error


def test_learned_policies_beat_the_central_rule_only_with_their_quotes():
    results = kept("simulator/quote")
    scores = {"rule": metrics_of(results, CENTRAL_RULE, "formula"), "formula": metrics_of(results, "ppo", "formula")}
    scores |= {name: metrics_of(results, name, "learned") for name in ("ppo", ROUTER)}
    assert lead(scores, "ppo", "rule").low > 0 > lead(scores, "formula", "rule").low
    assert lead(scores, ROUTER, "rule").low > 0


def leads_on_schedulers_and_simulated(name, policy):
    episodes = kept(name)["episodes"]
    assert [run["policy"] for run in episodes[0]["runs"]] == [policy, NODE_RULE]
    return (
        np.array([one["runs"][0][world]["welfare"] - one["runs"][1][world]["welfare"] for one in episodes])
        for world in ("nodes", "simulator")
    )


def test_the_router_keeps_its_lead_on_the_schedulers():
    live, simulated = leads_on_schedulers_and_simulated("live/leads-schedulers", ROUTER)
    assert live.mean() > max(margin_of_error(live), 0.8 * simulated.mean())


def test_the_default_training_scores_on_the_schedulers_as_simulated():
    runs = [episode["runs"][0] for episode in kept("live/leads-waves")["episodes"]]
    differences = np.array([run["nodes"]["welfare"] - run["simulator"]["welfare"] for run in runs])
    assert abs(differences.mean()) < margin_of_error(differences)


def test_self_play_leads_on_the_schedulers_as_simulated():
    live, simulated = leads_on_schedulers_and_simulated("live/leads-as-trained", "ppo_wwwserve")
    assert abs((live - simulated).mean()) < margin_of_error(live - simulated)
