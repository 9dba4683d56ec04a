"""The lead of a trained policy over the game's rival: as a node will serve it, and without a node's limits."""

import time
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from wwwserve.agents.evaluation.episodes import welfare_by_episode
from wwwserve.agents.evaluation.report.summary import Comparison, describe_lead
from wwwserve.agents.evaluation.results import rounded
from wwwserve.agents.evaluation.served import Deployment, play_served
from wwwserve.agents.policies.policy import load
from wwwserve.agents.progress import progress_bar
from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.agents.training.reporting.advice import VALIDATION_SEED, Advice
from wwwserve.reserve_model import FALLBACK

RIVAL_ROLE = "the best rule that a node can run"


@dataclass(frozen=True)
class Leads:
    """A policy and the game's rival on the episodes of the verdict."""

    as_trained: Comparison
    unlimited: Comparison  # in the run's own scenario, which also has the game's best rule
    rival_as_trained: bool  # otherwise the rival did better under `fallback` alone

    def sentences(self) -> list[str]:
        return [describe_lead(self.as_trained), describe_lead(self.unlimited)]

    def metrics(self) -> dict[str, float]:
        """Return what the tracker logs."""
        points: dict[str, float] = {}
        for name, comparison in ("as_trained", self.as_trained), ("without_limits", self.unlimited):
            lead = comparison.lead
            points |= {f"eval/lead_{name}": lead.point, f"eval/lead_{name}_low": lead.low, f"eval/lead_{name}_high": lead.high}
        return points

    def to_json(self) -> dict[str, Any]:
        return {
            "rule": self.as_trained.reference,
            "episodes": self.as_trained.episodes,
            "lead_as_trained": rounded(self.as_trained.lead),
            "lead_without_limits": rounded(self.unlimited.lead),
            "rule_as_trained": self.rival_as_trained,
        }


def play_rival(run: RunConfig, policy: Path, verdict: Comparison | None, advice: Advice) -> Leads | None:
    """Play the policy as a node will serve it. A fine-tuning has a comparison of its own, with the shipped provider."""
    rival, advised = run.game.rival, advice.card_entries.get("advice")
    if not (verdict and advised and rival in run.baselines) or advice.comparison or rival == verdict.subject:
        return None
    began_s = time.process_time()
    seed, episodes = run.eval_first_seed, verdict.episodes
    with progress_bar("lead as trained", 4) as advance:
        candidates = [Deployment(rival, rival, FALLBACK, as_trained) for as_trained in (True, False)]
        best = max(candidates, key=lambda one: play_served(run, one, max(run.eval_seeds // 2, 2), VALIDATION_SEED).rewards.sum())
        advance()
        served = {}
        for deployment in Deployment(verdict.subject, str(policy.resolve()), advised["reserve"], as_trained=True), best:
            served[deployment.label] = play_served(run, deployment, episodes, seed).metrics()
            advance()
        metrics = {**verdict.metrics, rival: {"welfare": welfare_by_episode(run, load(rival, seed=seed), seed, episodes)}}
        advance()
    print(f"lead over {rival}: {episodes} episodes took {time.process_time() - began_s:.1f} CPU seconds")
    condition = "Under the scenario's limits" if run.env.limits.target_attainment else "Without limits"
    return Leads(
        Comparison(served, verdict.subject, rival, RIVAL_ROLE, condition="Served as trained"),
        replace(verdict, metrics=metrics, reference=rival, reference_role=RIVAL_ROLE, condition=condition),
        best.as_trained,
    )
