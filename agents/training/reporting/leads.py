"""A trained policy against the game's rival: what one owner gains, and its lead in welfare with and without a node's limits."""

import time
from dataclasses import dataclass, replace
from itertools import product
from pathlib import Path
from typing import Any

from wwwserve.agents.evaluation.episodes import welfare_by_episode
from wwwserve.agents.evaluation.report.summary import Comparison, describe_lead, describe_owner_gain
from wwwserve.agents.evaluation.results import rounded
from wwwserve.agents.evaluation.served import Deployment, play_served
from wwwserve.agents.evaluation.statistics import Estimate
from wwwserve.agents.policies.policy import load
from wwwserve.agents.progress import progress_bar
from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.agents.training.reporting.advice import VALIDATION_SEED, Advice, leaves_make_or_buy_open
from wwwserve.reserve_model import FALLBACK

RIVAL_ROLE = "the best rule that a node can run"


@dataclass(frozen=True)
class Leads:
    """A policy and the game's rival on the episodes of the verdict."""

    owner: Comparison  # of the first provider's own reward, while all others play the rival
    as_trained: Comparison
    unlimited: Comparison  # in the run's own scenario, which also has the game's best rule
    rival: Deployment  # with its best limits

    def sentences(self) -> list[str]:
        return [describe_owner_gain(self.owner), describe_lead(self.as_trained)]

    def metrics(self) -> dict[str, float]:
        """Return what the tracker logs."""
        points: dict[str, float] = {}
        for name, lead in self._estimates().items():
            points |= {f"eval/{name}": lead.point, f"eval/{name}_low": lead.low, f"eval/{name}_high": lead.high}
        return points

    def to_json(self) -> dict[str, Any]:
        return {
            "rule": self.as_trained.reference,
            "episodes": self.as_trained.episodes,
            **{name: rounded(lead) for name, lead in self._estimates().items()},
            "rule_as_trained": self.rival.as_trained,
            "rule_make_or_buy": self.rival.make_or_buy,
        }

    def _estimates(self) -> dict[str, Estimate]:
        return {"lead_as_trained": self.as_trained.lead, "lead_without_limits": self.unlimited.lead, "owner_gain": self.owner.lead}


def play_rival(run: RunConfig, policy: Path, verdict: Comparison | None, advice: Advice) -> Leads | None:
    """Play the policy as a node will serve it. A fine-tuning has a comparison of its own, with the shipped provider."""
    rule, advised = run.game.rival, advice.card_entries.get("advice")
    if not (verdict and advised and rule in run.baselines) or advice.comparison or rule == verdict.subject:
        return None
    began_s = time.process_time()
    seed, episodes, name = run.eval_first_seed, verdict.episodes, verdict.subject
    subject = Deployment(name, str(policy.resolve()), advised["reserve"], as_trained=True, make_or_buy=advised.get("make_or_buy"))
    with progress_bar("lead as trained", 5) as advance:
        rival = _with_best_limits(run, rule)
        advance()
        served = []
        for deployment, among in (subject, None), (subject, rival), (rival, None):
            served.append(play_served(run, deployment, episodes, seed, among=among))
            advance()
        metrics = {**verdict.metrics, rule: {"welfare": welfare_by_episode(run, load(rule, seed=seed), seed, episodes)}}
        advance()
    print(f"lead over {rule}: {episodes} episodes took {time.process_time() - began_s:.1f} CPU seconds")
    everyone, alone, rivals = served
    own_rewards = {name: {"welfare": alone.rewards[:, 0]}, rule: {"welfare": rivals.rewards[:, 0]}}
    condition = "Under the scenario's limits" if run.env.limits.target_attainment else "Without limits"
    return Leads(
        Comparison(own_rewards, name, rule, RIVAL_ROLE, condition="One owner"),
        Comparison({name: everyone.metrics(), rule: rivals.metrics()}, name, rule, RIVAL_ROLE, condition="Served as trained"),
        replace(verdict, metrics=metrics, reference=rule, reference_role=RIVAL_ROLE, condition=condition),
        rival,
    )


def _with_best_limits(run: RunConfig, rule: str) -> Deployment:
    """Choose by welfare on validation episodes, among the limits that a trained policy may get."""
    make_or_buy = (True, False) if leaves_make_or_buy_open(run) else (run.env.limits.make_or_buy is True,)
    candidates = [Deployment(rule, rule, FALLBACK, *limits) for limits in product((True, False), make_or_buy)]
    return max(candidates, key=lambda one: play_served(run, one, max(run.eval_seeds // 2, 2), VALIDATION_SEED).rewards.sum())
