"""Tunes a rule for the reserve with Optuna, on the training markets and the cost of `preset=reserve`.

It is a multiple of the load that grows with its spread and with misses, and a multiple of the formula that grows with the trend.
"""

import argparse
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

import numpy as np
import optuna

from wwwserve.agents.policies.policy import load
from wwwserve.agents.reserve.episode import Episode, play_minute
from wwwserve.agents.reserve.objective import Cost, draw_market
from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.agents.training.config.settings import COPIES, ReserveLearner
from wwwserve.atomic_io import write_whole
from wwwserve.conf.compose import configure
from wwwserve.envs.demand.recorded import days
from wwwserve.envs.market_sampler import MarketSampler
from wwwserve.envs.scenario import Scenario
from wwwserve.reserve_model import ReserveModel, linear_rule

RADIUS = {"load": 0.2, "formula": 0.5, "hysteresis": 0.8}
"""Of the search around the weights with which PPO starts, which are the first trial."""
MARKETS = 16


def weights_of(trial: optuna.trial.BaseTrial, start: Mapping[str, Mapping[str, float]]) -> dict[str, dict[str, float]]:
    return {
        output: {name: weight + trial.suggest_float(f"{output}.{name}", -radius, radius) for name, weight in start[output].items()}
        for output, radius in RADIUS.items()
    }


def mean_costs(run: RunConfig, settings: ReserveLearner, markets: Sequence[Scenario], rules: Sequence[ReserveModel]) -> np.ndarray:
    providers = load(settings.providers)
    providers.policy.reset(run.env.decision_interval_s)
    episodes = [Episode(env, run, len(rules), seed) for seed, env in enumerate(markets)]
    meters = {episode: Cost(episode, settings, slot) for slot, episode in enumerate(episodes)}
    costs: dict[Episode, list[np.ndarray]] = {episode: [] for episode in episodes}
    while running := [episode for episode in episodes if episode.minutes_left]:
        play_minute(running, providers)
        for episode in running:
            costs[episode].append(meters[episode].of_last_minute()[0])
            episode.size(np.array([rule(inputs) for rule, inputs in zip(rules, episode.inputs, strict=True)]))
    return np.asarray(np.average([np.mean(one, axis=0) for one in costs.values()], axis=0, weights=settings.market_weights))


def main() -> None:
    parser = argparse.ArgumentParser("python -m benchmarks.reserve.tune", description=__doc__)
    parser.add_argument("folder", type=Path, help="for the best rule, which env.limits.reserve and capacity.reserve take")
    parser.add_argument("cpu_s", type=float, help="CPU time of the search, such as that on the card of a learned reserve")
    args = parser.parse_args()
    run = configure(RunConfig, ["preset=reserve", f"agents.markets={MARKETS}"])
    settings = run.agents
    assert isinstance(settings, ReserveLearner)
    sampler = MarketSampler(run, days(settings.demand, "train"), run.seed)
    markets = [draw_market(sampler, settings, slot) for slot in range(MARKETS)]
    study = optuna.create_study(sampler=optuna.samplers.TPESampler(seed=run.seed))
    study.enqueue_trial({f"{output}.{name}": 0.0 for output, weights in settings.rule.items() for name in weights})
    end_s = time.process_time() + args.cpu_s
    while not study.trials[0].state.is_finished() or time.process_time() < end_s:
        trials = [study.ask() for _ in range(COPIES)]
        rules = [ReserveModel(linear_rule(weights_of(trial, settings.rule))) for trial in trials]
        for trial, cost in zip(trials, mean_costs(run, settings, markets, rules), strict=True):
            study.tell(trial, cost)
        print(f"{len(study.trials)} trials: least cost {study.best_value:.4f}", flush=True)
    best = weights_of(study.best_trial, settings.rule)
    card = {"command": f"{parser.prog} FOLDER {args.cpu_s:g}", "trials": len(study.trials), "weights": best}
    for name, content in ReserveModel(linear_rule(best)).files(card).items():
        write_whole(args.folder / name, content)


if __name__ == "__main__":
    main()
