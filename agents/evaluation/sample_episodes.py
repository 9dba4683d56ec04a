"""Totals of many episodes, from which `live_bridge check` sizes its experiment.

It runs as a process of its own: `python -m wwwserve.agents.evaluation.sample_episodes EPISODES KEY=VALUE ...`, with the settings
of `wwwserve record`. The first episode is the one that `record` plays.
"""

import json
import sys
from collections.abc import Sequence
from dataclasses import asdict, replace

import numpy as np

from wwwserve.agents.cpus import available_cpus
from wwwserve.agents.evaluation.episodes import play_episodes
from wwwserve.agents.evaluation.record_episode import EpisodeSetup, prepare, read_record_settings, restore_histories
from wwwserve.agents.evaluation.scoring import Scores
from wwwserve.agents.policies.policy import LoadedPolicy, load
from wwwserve.conf import ConfigError
from wwwserve.envs.batch import BatchedMarket
from wwwserve.market.action import middle_price
from wwwserve.market.power import WARM_UP_ACTION


def make_batch(setup: EpisodeSetup, policy: LoadedPolicy, episodes: int) -> BatchedMarket:
    batch = BatchedMarket(
        replace(setup.scenario.for_evaluation(), buyers=None).for_policy(policy.name),  # nodes have no paying users
        setup.terms,
        setup.profiles,
        networks=episodes,
        seed=setup.seed,
        dispatch=policy.dispatch,
        autoreset=False,
        threads=available_cpus(),
    )
    restore_histories(batch, setup.histories)
    return batch


def totals(batch: BatchedMarket, policy: LoadedPolicy, *, warm_up: bool) -> dict[str, list[float]]:
    """Return welfare, attainment, dollars and the share of decisions that were handed over, by episode."""
    first_levels = (*WARM_UP_ACTION, middle_price(len(batch.terms.markups))) if warm_up and batch.terms.elastic else None
    scores = Scores.of(batch, play_episodes(batch, policy, first_levels=first_levels))
    dollars = scores.dollars.sum(axis=1) if batch.terms.elastic else np.zeros(batch.networks)
    columns = {
        "welfare": scores.welfare,
        "slo_attainment": scores.attainment,
        "dollars": dollars,
        "handed_over": scores.handed_over,
    }
    return {name: values.tolist() for name, values in columns.items()}


def main(arguments: Sequence[str]) -> int:
    """Print the reward of a request, the target, the totals of each policy, the scenario and the market, as one line of JSON."""
    episodes, *overrides = arguments
    try:
        settings = read_record_settings(overrides)
        setup = prepare(settings)
        policies = [load(name, seed=settings.seed) for name in settings.policies]
        played = [totals(make_batch(setup, policy, int(episodes)), policy, warm_up=setup.warm_up) for policy in policies]
    except ConfigError as error:
        print(error, file=sys.stderr)
        return 2
    target = setup.scenario.limits.target_attainment
    simulation = {"env": asdict(setup.scenario), "market": asdict(setup.terms)}
    print(json.dumps({"slo_met": setup.scenario.reward.slo_met, "target": target, "played": played} | simulation))
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
