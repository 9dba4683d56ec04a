"""The stored study of the learned quote supports what the README says."""

from benchmarks.baselines.report import lead
from benchmarks.published import kept
from benchmarks.quote.report import CENTRAL_RULE, ROUTER, metrics_of


def test_learned_policies_beat_the_central_rule_only_with_their_quotes():
    results = kept("simulator/quote")
    scores = {"rule": metrics_of(results, CENTRAL_RULE, "formula"), "formula": metrics_of(results, "ppo", "formula")}
    scores |= {name: metrics_of(results, name, "learned") for name in ("ppo", ROUTER)}
    assert lead(scores, "ppo", "rule").low > 0 > lead(scores, "formula", "rule").low
    assert lead(scores, ROUTER, "rule").low > 0
