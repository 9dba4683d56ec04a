"""BenchMARL's algorithms, with one network for all providers."""

import tempfile
from dataclasses import replace
from typing import Any

import torch
from benchmarl.algorithms import algorithm_config_registry
from benchmarl.experiment import Callback, Experiment, ExperimentConfig
from benchmarl.models.mlp import MlpConfig

import wwwserve
from benchmarks.algorithms.design import INTERVAL_S, OnUpdate, Training


class Report(Callback):  # type: ignore[misc]  # BenchMARL has an environment of its own
    def __init__(self, on_update: OnUpdate, providers: int) -> None:
        super().__init__()
        self._on_update, self._providers = on_update, providers

    def __getstate__(self) -> dict[str, object]:
        """An experiment pickles its callbacks."""
        return {}

    def on_train_end(self, training_td: object, group: str) -> None:
        self._on_update(self.experiment.total_frames * self._providers, self.experiment)


def train(training: Training, on_update: OnUpdate) -> None:
    torch.set_num_threads(1)
    settings = training.algorithm.settings
    arguments: dict[str, Any] = {
        **wwwserve.MARKETS[training.task.version],
        "heads": training.algorithm.heads,
        "decision_interval_s": INTERVAL_S,
    }
    task = wwwserve.MarketTask(reward_scale=settings["reward_scale"], reward={"team_share": training.task.team_share}, **arguments)
    providers = wwwserve.MarketTorchEnv(**arguments).batch.providers
    algorithm = replace(algorithm_config_registry[settings["name"]].get_from_yaml(), **settings["algorithm"])
    model = replace(MlpConfig.get_from_yaml(), **settings["model"])
    with tempfile.TemporaryDirectory() as folder:
        config = replace(
            ExperimentConfig.get_from_yaml(),
            lr=training.rate,
            max_n_frames=-(-training.steps // providers),
            evaluation=False,
            loggers=[],
            save_folder=folder,
            **settings["experiment"],
        )
        callbacks = [Report(on_update, providers)]
        Experiment(task, algorithm, model, training.seed, config, critic_model_config=model, callbacks=callbacks).run()
