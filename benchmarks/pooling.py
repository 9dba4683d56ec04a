"""What do a few friends pay if they pool their GPUs, together and each? Rows are cached in runs/pooling."""

from collections.abc import Iterator
from functools import partial
from itertools import count, islice
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import numpy as np
import yaml

from benchmarks.measure import command_line
from benchmarks.published import Found
from benchmarks.served.__main__ import CONTROL, SEED, SHIPPED
from benchmarks.study import TARGET, UNCAPPED, cached, simulation_of
from live_bridge.ledger.credit import default_line
from wwwserve import Simulation, scenario, terms
from wwwserve.agents.benchmark.reports import markdown
from wwwserve.agents.evaluation.owners import ALONE
from wwwserve.agents.evaluation.scoring import Seat, score
from wwwserve.agents.evaluation.statistics import Array, estimate, mean
from wwwserve.agents.git_info import source
from wwwserve.atomic_io import write_results
from wwwserve.envs.scenario import Scenario
from wwwserve.games import OPEN

POOLS = 36
DOLLARS_PER_HOUR = {"l4": 0.68, "rtx3090": 0.68, "rtx4090": 1.12, "l40s": 1.91, "a100": 2.74, "rtxpro6000": 4.0, "h100": 4.18}
TRAFFIC: list[tuple[dict[str, Any], float, float]] = [
    ({"lengths": "chat", "slo_s": 90, "ttft_s": 3, "max_tokens": 1024, "service_tier": "priority"}, 0.05, 0.8),
    ({"lengths": "summary", "slo_s": 120, "max_tokens": 1024, "service_tier": "flex"}, 0.04, 0.6),
    ({"lengths": "reasoning", "slo_s": 400, "max_tokens": 4096, "service_tier": "default"}, 0.01, 0.12),
]
"""A workload, and the range of one owner's requests per s in the day's peak."""
RECORDINGS = "azure2024_conv", "azure2024_code", "servegen_m_large", "servegen_m_mid"
DAY_S = 86_400
TEST_DAY = {"env.recorded.split": "test"}
MONTH_DAYS = 31
CREDIT = "market.initial_credit"
MIN_ATTAINMENT = 0.99
"""Of each owner alone. One whose GPU is too small for its users would make the pool look better."""
EACH_ALONE = "each alone, always on"
DEFAULT = f"pooled, with `{OPEN.policy}`"
RULES = "pooled, with a fixed action"
CASES: dict[str, tuple[Seat, dict[str, Any]]] = {
    EACH_ALONE: (Seat(ALONE), {TARGET: None}),
    DEFAULT: (SHIPPED, {}),
    RULES: (CONTROL, {}),
    "the same, without the standby charge": (CONTROL, UNCAPPED),
    f"`{OPEN.policy}`, with unlimited credit": (SHIPPED, {CREDIT: 100_000_000}),
}


def draw_pool(index: int) -> Scenario:
    """Draw two to five owners of one model. In every third pool, they have equal GPUs and prices."""
    rng = np.random.default_rng((SEED, index))
    workload, lowest_rate, highest_rate = TRAFFIC[rng.integers(len(TRAFFIC))]
    gpus = rng.choice(list(DOLLARS_PER_HOUR), rng.integers(2, 6)).tolist()
    offers = [(gpu, DOLLARS_PER_HOUR[gpu] * rng.uniform(0.7, 1.3)) for gpu in gpus]
    owners = []
    for gpu, dollars in offers if index % 3 else offers[:1] * len(offers):
        rate = lowest_rate * (highest_rate / lowest_rate) ** rng.random()
        hardware = {"count": 1, "profiles": [f"{gpu}_qwen3_8b"], "cost_per_hour": round(dollars, 2), "start_s": [40, 120]}
        demand = {"unit": "requests_per_s", "schedule": [[DAY_S, rate, rate]]}
        owners.append(hardware | {"regions": ["europe"], "workloads": ["users"], "demand": demand})
    settings = {"name": f"pool-{index}", "mix_s": DAY_S, "recorded": {"source": str(rng.choice(RECORDINGS))}}
    with TemporaryDirectory() as folder:
        file = Path(folder, "pool.yaml")
        file.write_text(
            yaml.safe_dump({"defaults": ["recorded"], "workloads": {"users": workload}, "providers": owners} | settings)
        )
        return scenario(str(file))


def play(simulation: Simulation, seat: Seat) -> dict[str, Any]:
    """Return each owner's requests, and its dollars of one day."""
    scores = score(simulation, seat, 1, SEED, record=True)
    [books] = (result.providers for result in scores.evaluation.played.values())
    balance = (books["earnings"] - books["spending"]) / simulation.env.reward.gpu_cost
    columns = {"attained": scores.attained, "missed": scores.missed, "outlay": scores.dollars - balance}
    return {name: values[0].round(4).tolist() for name, values in columns.items()}


def _credit_of_a_day(pool: Scenario) -> int:
    """Return a day's part of the default line, with the first owner as the founder. Debts then reach it as in a month."""
    line = default_line(terms(OPEN.market).initial_credit, pool.providers[0].cost_per_hour or 0.0, pool.reward.gpu_cost)
    return round(line / MONTH_DAYS)


def _day(pool: Scenario, case: str) -> Any:
    seat, settings = CASES[case]
    simulation = simulation_of(pool, TEST_DAY | {CREDIT: _credit_of_a_day(pool)} | settings)
    inputs = ["benchmarks.pooling:play", simulation.env, simulation.market, seat]
    return cached(Path("runs/pooling", pool.name), inputs, partial(play, simulation, seat))


def pools() -> Iterator[dict[str, Any]]:
    for pool in map(draw_pool, count()):
        alone = _day(pool, EACH_ALONE)
        if (np.array(alone["attained"]) >= MIN_ATTAINMENT * np.add(alone["attained"], alone["missed"])).all():
            yield {case: _day(pool, case) for case in CASES}


def savings(results: Found, case: str) -> tuple[Array, Array]:
    """Return for each pool the share of their cost alone that all owners save together, and that the worst-off one saves."""
    outlays = [(np.array(pool[case]["outlay"]), np.array(pool[EACH_ALONE]["outlay"])) for pool in results["pools"]]
    together = [1.0 - pooled.sum() / alone.sum() for pooled, alone in outlays]
    return np.array(together), np.array([1.0 - (pooled / alone).max() for pooled, alone in outlays])


def _percent(shares: Array, form: str = ".0f") -> str:
    point, low, high = estimate(100.0 * shares, mean)
    return f"{point:{form}}% [{low:{form}}, {high:{form}}]"


def table(results: Found) -> str:
    rows = []
    for case in results["pools"][0]:
        attained, missed = (np.array([sum(pool[case][key]) for pool in results["pools"]]) for key in ("attained", "missed"))
        attainment = attained / (attained + missed)
        together, worst_off = savings(results, case)
        saved = ["", "", ""] if case == EACH_ALONE else [_percent(together), _percent(worst_off), f"{worst_off.min():z.1%}"]
        rows.append([case, *saved, f"{attainment.mean():.2%}", f"{attainment.min():.1%}"])
    heads = ["owners", "all save", "the worst-off owner saves", "at worst", "attainment", "at worst"]
    (learned, learned_worst), (fixed, fixed_worst) = savings(results, DEFAULT), savings(results, RULES)
    return (
        f"{markdown(heads, rows)}\n\nOver the fixed action, the trained policy adds {_percent(learned - fixed, '+z.1f')} "
        f"to the saving of all, and {_percent(learned_worst - fixed_worst, '+z.1f')} to that of the worst-off owner."
    )


def main() -> None:
    args = command_line("pooling", __doc__, "two pools").parse_args()
    results = source()._asdict() | {"pools": list(islice(pools(), 2 if args.quick else POOLS))}
    if args.json:
        write_results(args.json, results)
    print(table(results))


if __name__ == "__main__":
    main()
