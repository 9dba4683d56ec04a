"""Exports the mean of the weights of several stages of one training run, and scores it like the last of them.

A stage drifts in the markets with the weakest signal, and the mean undoes part of that (Izmailov et al. 2018, arXiv 1803.05407).
"""

import argparse
from collections.abc import Sequence
from pathlib import Path

from torch.optim.swa_utils import AveragedModel

from wwwserve.agents.evaluation.evaluate import evaluate_in
from wwwserve.agents.export.export import Origin, add_scores, export
from wwwserve.agents.git_info import source
from wwwserve.agents.policies.policy import load, load_trained, read_card
from wwwserve.agents.training.algorithms.mappo import Actor
from wwwserve.agents.training.algorithms.warm_start import put_start
from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.agents.training.config.settings import Learner
from wwwserve.conf.compose import configure
from wwwserve.market.observation import SIZE_BY_VERSION

EPISODES = 16


def _actor_of(folder: Path) -> Actor:
    card = read_card(folder)
    settings = configure(RunConfig, [f"agents.warm_start={folder}", f"agents.hidden={card['config']['agents']['hidden']}"]).agents
    assert isinstance(settings, Learner)
    actor = Actor(settings.hidden, inputs=SIZE_BY_VERSION[card["observation"]["version"]])
    put_start(settings, actor.hidden, actor.heads)
    return actor


def average(stages: Sequence[Path], output: Path, command: str) -> None:
    """The card has the settings and the steps of the last stage."""
    actors = [_actor_of(stage) for stage in stages]
    mean = AveragedModel(actors[0])
    for actor in actors:
        mean.update_parameters(actor)
    card = read_card(stages[-1])
    config, first_seed = card["config"], card["seeds"]["evaluation"][0]
    card["seeds"]["evaluation"] = [first_seed, EPISODES]
    export(mean.module, output, Origin(config, card["seeds"], source(), **card["training"], wandb=None, command=command, scores={}))
    run = configure(RunConfig, [f"env={config['env']['name']}", f"market.payment={config['market']['payment']}"])
    policies = [load_trained(output, sample_seed=first_seed), *(load(name, seed=first_seed) for name in run.baselines)]
    add_scores(output, evaluate_in(run, policies, EPISODES, first_seed).card_scores())


if __name__ == "__main__":
    parser = argparse.ArgumentParser("python -m benchmarks.markets.average", description=__doc__)
    parser.add_argument("stages", nargs="+", type=Path, help="folders of policies, each warm-started from an earlier one")
    parser.add_argument("--output", type=Path, required=True, help="folder of the new policy")
    parser.add_argument("--command", required=True, help="that reproduces it, for its card")
    average(**vars(parser.parse_args()))
