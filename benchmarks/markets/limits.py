"""Scores policies against always on in 15 drawn markets, under a trading node's limits."""

from typing import Any

import numpy as np
from numpy.typing import NDArray

from benchmarks.measure import command_line, report, show
from benchmarks.study import DRAWN_MARKETS, FIRST_SEED, TARGET, read_scenarios, simulation_of
from wwwserve.agents.baselines.rules import specialist_with_quotes, within_mask
from wwwserve.agents.evaluation import scoring
from wwwserve.agents.evaluation.statistics import cell, estimate, mean
from wwwserve.agents.policies.policy import load
from wwwserve.conf import ConfigError, parse_value
from wwwserve.envs.config_files import Simulation
from wwwserve.market.action import COMMIT, mask_index
from wwwserve.market.observation import OBSERVATION_SIZE
from wwwserve.market.power import RELEASE

POLICIES = (
    "ppo_provider_v4,ppo_provider_v3,ppo_provider_v2,ppo_provider,"
    "benchmarks.markets.limits:Eager,tuned_autoscaler,pricing_rule,random"
)


class Eager:
    """Routes like `always_on`, but releases whenever it may: it shows what the limits do alone."""

    observation_version = 3

    def reset(self, decision_interval_s: float) -> None:
        pass

    def act(self, observation: np.ndarray, mask: np.ndarray) -> NDArray[np.int64]:
        levels = specialist_with_quotes(observation[:, :OBSERVATION_SIZE])
        levels[mask[:, mask_index(COMMIT, RELEASE)] == 1, COMMIT] = RELEASE
        return within_mask(levels, mask)


def score(simulation: Simulation, policies: list[str], episodes: int) -> NDArray[np.float64]:
    """Return points of attainment lost, GPU cost, and welfare gained per 100 requests: (policies, 3, episodes)."""

    def play(name: str) -> Any:
        [result] = scoring.score(
            simulation, load(name, seed=FIRST_SEED), episodes, FIRST_SEED, record=True
        ).evaluation.played.values()
        return result.metrics

    baseline = play("always_on")
    rows = []
    for metrics in map(play, policies):
        lost = 100.0 * (baseline["slo_attainment"] - metrics["slo_attainment"])
        rows.append([lost, metrics["gpu_cost"], 100.0 * (metrics["welfare"] - baseline["welfare"]) / baseline["requests"].mean()])
    return np.array(rows)


def table_row(name: str, scores: NDArray[np.float64]) -> list[str]:
    """Sum up the (markets, 3, episodes) scores of one policy. Intervals are over episodes."""
    lost = scores[:, 0].mean(axis=1)
    means = [cell(estimate(values, mean), form) for values, form in zip(scores.mean(axis=0), (".2f", ".3f", "+.1f"), strict=True)]
    return [name, f"{(lost <= 1.0).sum()}, {(lost <= 2.0).sum()} of {len(lost)}", f"{lost.max():.1f}", *means]


def main() -> None:
    parser = command_line("markets.limits", __doc__, "2 episodes instead of 8")
    parser.add_argument("settings", nargs="*", metavar="KEY=VALUE", help=f"such as env.engine_slowdown=1.3 or {TARGET}=null")
    parser.add_argument("--markets", default=str(DRAWN_MARKETS), help="another folder or file of scenarios")
    parser.add_argument("--policies", default=POLICIES, help="default: %(default)s")
    args = parser.parse_args()
    policies = args.policies.split(",")
    try:
        settings = {key: parse_value(key, value) for key, _, value in (word.partition("=") for word in args.settings)}
        scenarios = [*read_scenarios([args.markets]).values()]
        scores = np.stack([score(simulation_of(env, settings), policies, 2 if args.quick else 8) for env in scenarios], axis=1)
    except ConfigError as error:
        parser.exit(2, f"{error}\n")
    columns = "", "within 1, 2 points", "worst", "points lost", "GPU cost", "welfare per 100 requests"
    show("against always on, with 95% intervals", columns, [*map(table_row, policies, scores)])
    report("limits", dict(zip(policies, scores.mean(axis=3).round(3).tolist(), strict=True)), args.json)


if __name__ == "__main__":
    main()
