"""Plots demand, price and running GPUs of a policy over one wave in the open market, or searches for a best response to it."""

import argparse
import sys
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from benchmarks.elastic import game
from benchmarks.elastic.report import deviation
from benchmarks.markets import report
from benchmarks.markets.score import market_of
from benchmarks.study import provenance
from wwwserve.agents.evaluation.episodes import make_batch, play_episodes
from wwwserve.agents.evaluation.metrics import FIRST_SEED
from wwwserve.agents.evaluation.plots import draw_figure
from wwwserve.agents.policies.policy import load
from wwwserve.atomic_io import write_results
from wwwserve.conf import ConfigError
from wwwserve.conf.run_folder import new_folder
from wwwserve.envs.config_files import scenario
from wwwserve.envs.scenario import Availability, Scenario, Wave
from wwwserve.market.provider import RELEASED

EPISODES = 24


def _watch(name: str, env: Scenario) -> dict[str, np.ndarray]:
    """Return series of (steps, episodes); requests, sales and revenue are cumulative."""
    policy = load(name, seed=FIRST_SEED)
    batch = make_batch(market_of(policy, env), policy, FIRST_SEED, range(EPISODES), record=False)
    steps = []

    def note() -> None:
        trade = batch.trade() | {"gpus": batch.engines()["power"] != RELEASED}
        steps.append({key: values.sum(axis=1) for key, values in trade.items()} | {"requests": batch.totals()["arrived"]})

    play_episodes(batch, policy, note)
    return {key: np.array([step[key] for step in steps]) for key in steps[0]}


def wave(name: str) -> dict[str, Any]:
    """Means by minute of 12 providers under one wave, from trough to trough."""
    curve = (1.0 - np.cos(np.linspace(0.0, 2.0 * np.pi, 32, endpoint=False))).tolist()
    one_wave = Wave(level=(0.55, 0.55), depth=(0.8, 0.8), period_s=(2400, 2400), curves=[curve])
    default = scenario("waves")
    group = replace(default.providers[0], count=12, availability=Availability())
    env = replace(default, providers=[group], min_providers=None, wave=one_wave)
    per_minute = round(60 / env.decision_interval_s)
    series = {key: values.mean(axis=1)[per_minute - 1 :: per_minute] for key, values in _watch(name, env).items()}
    requests, revenue, sales = (np.diff(series[key], prepend=0.0) for key in ("requests", "revenue", "sales"))
    means = {"requests_per_s": requests / 60, "price": revenue / np.maximum(sales, 1e-9), "gpus": series["gpus"]}
    return {key: values.round(3).tolist() for key, values in means.items()}


def main(arguments: list[str]) -> None:
    parser = argparse.ArgumentParser("python -m benchmarks.markets.economics", description=__doc__)
    parser.add_argument("--policy", default="ppo_provider", help="default: %(default)s")
    parser.add_argument("--deviation", action="store_true", help="instead, search for a provider's best response to it")
    parser.add_argument("--output", type=Path, help="folder; default: runs/markets/TIME")
    given = parser.parse_args(arguments)
    try:
        market = market_of(load(given.policy), scenario("waves"))
    except ConfigError as error:
        parser.exit(2, f"{error}\n")
    folder = given.output or new_folder("runs/markets")
    results = provenance(parser.prog, arguments)
    if given.deviation:
        results |= game.deviation(given.policy, ("market=open", f"market.payment={market.market.payment}"), searches=1)
        write_results(folder / "markets-deviation.json", results)
        print(f"{deviation(results)}\n\nwrote markets-deviation.json to {folder}")
        return
    results["wave"] = wave(given.policy)
    write_results(folder / "markets-economics.json", results)
    draw_figure(folder / "wave.png", partial(report.draw_wave, results), report.WAVE_SIZE)
    print(f"wrote markets-economics.json and wave.png to {folder}")


if __name__ == "__main__":
    main(sys.argv[1:])
