"""`train.py agents=ppo`, up to the end of PPO. It cooperates through `peer_weight`, so its rewards stay its own."""

import tempfile
from pathlib import Path

import torch

import wwwserve
from benchmarks.algorithms.design import OnUpdate, Training
from wwwserve.agents.training.algorithms.learners import learner_of
from wwwserve.agents.training.algorithms.loop import Trained
from wwwserve.agents.training.recipes import PolicyRecipe, recipe_of
from wwwserve.agents.training.reporting.tracking import NoTracker


def train(training: Training, on_update: OnUpdate) -> None:
    def report(trained: Trained) -> None:
        with torch.no_grad():  # keeps the hooks of the whitening out of an export
            on_update(trained.steps, trained.policy)

    agents = {"steps": training.steps, "learning_rate": training.rate, **training.algorithm.settings}
    market = wwwserve.MARKETS[training.task.version]["market"]
    overrides = [f"market={market}", "agents=ppo", *(f"agents.{key}={value}" for key, value in agents.items())]
    recipe = recipe_of(wwwserve.configure(wwwserve.RunConfig, overrides))
    assert isinstance(recipe, PolicyRecipe)
    batch = recipe.batch(training.seed, threads=1)
    settings = recipe.learner_settings(batch)
    with tempfile.TemporaryDirectory() as folder:
        learner_of(settings)(batch, settings, NoTracker(), seed=training.seed, folder=Path(folder), on_update=report)
