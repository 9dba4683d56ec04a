"""Scores providers under the learned reserve, on recorded days and over a week. It continues --json."""

from functools import cache, partial
from pathlib import Path
from typing import Any

import numpy as np

from benchmarks.measure import command_line
from benchmarks.owners import report
from benchmarks.study import DAYS, FIRST_SEED, LIGHT_DAYS, RESERVE, UNCAPPED, ResultFile, simulation_of
from wwwserve.agents.evaluation.episodes import make_batch, play_episodes
from wwwserve.agents.evaluation.scoring import score
from wwwserve.agents.policies.policy import load
from wwwserve.envs.config_files import scenario, terms
from wwwserve.market.market_config import MICRO

GOUGER = "constant:4-1-4-4"
POLICIES = {
    report.SHIPPED: report.SHIPPED,
    **{folder.name: str(folder) for folder in sorted(Path(__file__).parent.glob("trained/*"))},
    **{name: name for name in ("ppo_provider_v3", "ppo_provider_v2", "ppo_provider")},
    **{name: f"benchmarks.owners.rules:{name}" for name in ("MakeOrBuy", "MarkupThreshold")},
}
_DAY_S, _SHARE_S = 86_400, 28_800
_LINE_DOLLARS = 125
"""Worth of a node's initial credit."""


@cache
def _play_day(market: Path, first: str, others: str) -> dict[str, Any]:
    """Rewards are over the cost of the owner's GPU always on. Credit does not run out."""
    simulation = simulation_of(scenario(str(market)), {RESERVE: "learned", "market.initial_credit": 100_000_000} | UNCAPPED)
    seats = {} if first == others else {0: load(first, seed=FIRST_SEED + 1)}
    played = score(simulation, load(others, seed=FIRST_SEED), 1, FIRST_SEED, own=seats)
    rewards = played.unshaped_rewards[0] / played.rent[0]
    return {"rewards": rewards, "attainment": played.attainment[0], "gpu_cost": played.gpu_cost[0]}


def on_day(market: Path, policy: str) -> dict[str, Any]:
    alone = _play_day(market, "local_only", "local_only")["rewards"]
    usual = _play_day(market, policy, policy)
    return {
        "attainment": round(usual["attainment"], 5),
        "gpu_cost": round(usual["gpu_cost"], 3),
        "gains": (usual["rewards"] - alone).round(3).tolist(),
        "gain_among_gougers": round(_play_day(market, policy, GOUGER)["rewards"][0] - alone[0], 3),
    }


def over_days(market: Path, policy: str, days: int) -> dict[str, list[Any]]:
    """Repeat a market's day without settlement. Returns each day's attainment, and the free credit at its end in dollars."""
    env = scenario(str(market))
    rates = env.providers[0].demand.schedule[0][1:]
    settings = {
        **dict.fromkeys(("env.horizon_s", "env.arrivals_until_s", "env.mix_s"), days * _DAY_S),
        "env.providers.0.demand.schedule": [[end_s, *rates] for end_s in range(_SHARE_S, days * _DAY_S + 1, _SHARE_S)],
        "market.initial_credit": _LINE_DOLLARS * env.reward.gpu_cost,
        RESERVE: "learned",
    }
    loaded = load(policy, seed=FIRST_SEED)
    batch = make_batch(simulation_of(env, settings), loaded, FIRST_SEED, range(1), record=False)
    outcomes, credit_micro = [], []

    def record() -> None:
        outcomes.append(batch.reward_parts[0, :, :2].sum(axis=0))
        credit_micro.append(batch.world.account["credit_micro"].copy())

    play_episodes(batch, loaded, record)
    attained, missed = np.reshape(outcomes, (days, -1, 2)).sum(axis=1).T
    dollars = np.reshape(credit_micro, (days, -1, env.population))[:, -1] / (MICRO * env.reward.gpu_cost)
    return {"attainment": (attained / (attained + missed)).round(5).tolist(), "credit": dollars.round(1).tolist()}


def main() -> None:
    args = command_line("owners", __doc__, "one day").parse_args()
    file = ResultFile(args.json)
    for name, policy in POLICIES.items():
        inputs = policy, terms("open"), {"reserve": "learned"}, "benchmarks.owners.__main__:main"
        for market in LIGHT_DAYS[: 1 if args.quick else None]:
            file.update(("days", name, market.stem), [*inputs, scenario(str(market))], partial(on_day, market, policy))
        if name == report.SHIPPED:
            length = 1 if args.quick else 7
            file.update(("week", name), [*inputs, scenario(str(DAYS[9])), length], partial(over_days, DAYS[9], policy, length))
    print(report.days_table(file.current), report.week_table(file.current), sep="\n\n")


if __name__ == "__main__":
    main()
