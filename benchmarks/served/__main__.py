"""Fine-tunes a policy for each market, and scores it beside a constant under the same limits. It continues the file of --json."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from time import process_time
from typing import Any

from benchmarks.measure import command_line
from benchmarks.served import report
from benchmarks.study import HERE, ResultFile, simulation_of
from wwwserve import RunConfig, Simulation, configure, load, terms, train
from wwwserve.agents.evaluation.scoring import Seat, lead_over_rent, score
from wwwserve.agents.evaluation.served import control, shipped_provider
from wwwserve.agents.fingerprint import TRAINING_SOURCES, fingerprint
from wwwserve.conf import read_yaml
from wwwserve.market.quote_function import QuoteFunction
from wwwserve.reserve_model import FALLBACK

MARKETS = sorted(HERE.glob("served/markets/*.yaml"))
SEED = 4_000_000
SHIPPED, CONTROL = shipped_provider(terms("open")), replace(control(terms("open")), label=report.CONTROL)
STRESSED = "reasoning-8-process"
STRESSES: dict[str, dict[str, Any]] = {
    "none": {},
    "engines 30% slower": {"env.engine_slowdown": 1.3},
    "starts of 10 minutes": {"env.providers.0.start_s": [600, 600]},
}


def play(simulation: Simulation, seats: Sequence[Seat], episodes: int) -> dict[str, Any]:
    """Return the metrics of each episode; gains are over the last seat."""
    results = [score(simulation, seat, episodes, SEED) for seat in seats]
    return {
        seat.label: {
            "attainment": result.attainment.round(5).tolist(),
            "gpu_cost": result.gpu_cost.round(3).tolist(),
            "welfare": result.unshaped_welfare.round().tolist(),
            "gain": lead_over_rent(result, results[-1]).round(4).tolist(),
        }
        for seat, result in zip(seats, results, strict=True)
    }


def fine_tuning(run: RunConfig) -> dict[str, Any]:
    began_s = process_time()
    result = train(run)
    policy = result.policy
    assert policy is not None
    card = read_yaml(policy / "card.yaml")
    row = {"cpu_s": round(process_time() - began_s), "served": card["served"], "advice": card["advice"]}
    if "quote_weights" in card:
        plain = replace(load(str(policy), seed=run.eval_first_seed), quote=QuoteFunction())
        row["formula"] = score(run, plain, run.eval_seeds, run.eval_first_seed).welfare.round().tolist()
        row["learned"] = result.evaluation.played[card["name"]].metrics["welfare"].round().tolist()
    return row | {"stress": stress(run, policy)} if run.env.name == STRESSED else row


def stress(run: RunConfig, policy: Path) -> dict[str, Any]:
    """In the step, demand triples after an hour, to the peak of the recording, and stays for another."""
    _, low, high = run.env.providers[0].demand.schedule[0]
    step = {"env.recorded": None, "env.horizon_s": 7200, "env.arrivals_until_s": 7200}
    schedule = {"env.providers.0.demand.schedule": [[3600, low / 3, high / 3], [7200, low, high]]}
    seats = [Seat(str(policy), {"reserve": FALLBACK}, "fine-tuned"), Seat("random", {"reserve": FALLBACK}, "random")]
    seats += [CONTROL.with_limits(reserve=FALLBACK), SHIPPED]
    cases = STRESSES | {"demand triples": {**step, **schedule}}
    return {name: play(simulation_of(run.env, settings), seats, 4) for name, settings in cases.items()}


def main() -> None:
    args = command_line("served", __doc__, "one market").parse_args()
    file = ResultFile(args.json)
    code = fingerprint("benchmarks.served.__main__:main", sources=TRAINING_SOURCES)
    for market in MARKETS[: 1 if args.quick else None]:
        run = configure(RunConfig, ["preset=finetune", f"env={market}", "tracking=none"])
        file.update(("markets", market.stem, str(run.seed)), [code, run], partial(fine_tuning, run))
    print(report.finetune_table(file.current))


if __name__ == "__main__":
    main()
