"""What a node's estimator of answer lengths adds to one mean for each tier: simulated as served, or on a request log."""

from collections.abc import Mapping
from dataclasses import replace
from statistics import fmean
from typing import Any

from benchmarks.measure import command_line, report
from benchmarks.study import FIRST_SEED, HERE
from live_bridge.execution.request import MOST_TOKENS
from live_bridge.execution.sizes import SizeEstimator, Source
from wwwserve import Simulation, scenario, terms
from wwwserve.agents.benchmark.reports import markdown
from wwwserve.agents.evaluation.scoring import lead, score
from wwwserve.agents.evaluation.served import shipped_provider
from wwwserve.agents.evaluation.statistics import standard_error
from wwwserve.envs.demand import traces
from wwwserve.envs.scenario import Scenario
from wwwserve.market import forecast
from wwwserve.market.jit import allocate_records
from wwwserve.market.provider import PROVIDER

EPISODES, DAYS = 96, 4


def two_applications() -> Scenario:
    """The default scenario with short answers and reasoning in one tier, and without stated limits."""
    waves = scenario("waves")
    kind = replace(waves.workloads["batch"], slo_s=120, sends_max_tokens=False)
    workloads = {"interactive": replace(kind, max_tokens=256), "batch": replace(kind, max_tokens=4096)}
    return replace(waves, name="two applications", workloads=workloads)


def play(env: Scenario, episodes: int) -> dict[str, Any]:
    market = terms("open")
    one_mean, estimator = results = [
        score(Simulation(env=replace(env, size_estimator=is_on), market=market), shipped_provider(market), episodes, FIRST_SEED)
        for is_on in (False, True)
    ]
    gains = lead(estimator, one_mean)
    return {
        "episodes": episodes,
        "attainment": [float(result.attainment.mean()) for result in results],
        "gpu_cost": [float(result.gpu_cost.mean()) for result in results],
        "gain": float(gains.mean()),
        "gain_error": standard_error(gains),
    }


def table(results: Mapping[str, Any]) -> str:
    rows = []
    for name, one in results["scenarios"].items():
        cells = [f"{attainment:.1%} at {cost:.3f}" for attainment, cost in zip(one["attainment"], one["gpu_cost"], strict=True)]
        rows.append([name, str(one["episodes"]), *cells, f"{one['gain']:+,.0f} ±{2 * one['gain_error']:,.0f}"])
    return markdown(["scenario", "episodes", "one mean", "estimator", "gain in welfare"], rows)


def mean_absolute_errors(log: str) -> dict[str, float]:
    """Forecast each answer of a log from all earlier ones."""
    sizes, [node] = SizeEstimator(), allocate_records(PROVIDER, 1, compiled=False)
    errors: dict[str, list[int]] = {"one mean": [], "estimator": []}
    for _, prompt, answer in traces.load(log).astype(int).tolist():
        size = sizes.expect(Source("", 0, ""), prompt, None)
        errors["estimator"].append(abs(size.answer - answer))
        errors["one mean"].append(abs(forecast.forecast_output(node, 0, MOST_TOKENS) - answer))
        sizes.record(size, prompt, answer, 1.0)
        forecast.record_answer(node, 0, answer)
    return {rule: round(fmean(values), 1) for rule, values in errors.items()}


def main() -> None:
    parser = command_line("sizes", __doc__, "two episodes of one scenario")
    parser.add_argument("--log", metavar="FILE", help="print the mean absolute errors on this log instead, in tokens")
    args = parser.parse_args()
    if args.log:
        report("sizes", mean_absolute_errors(args.log), args.json)
        return
    cases = [(two_applications(), 2 if args.quick else EPISODES)]
    if not args.quick:
        cases += [
            (scenario("waves"), EPISODES),
            *((scenario(str(path)), DAYS) for path in sorted(HERE.glob("served/markets/*.yaml"))),
        ]
    results = {"scenarios": {env.name: play(env, episodes) for env, episodes in cases}}
    print(table(results))
    report("sizes", results, args.json)


if __name__ == "__main__":
    main()
