"""What the manual says of the benchmarks that have no report of their own."""

from collections import Counter

import numpy as np

from benchmarks.measure import spread
from benchmarks.plan.models import PUBLISHED_GB, shape_of
from benchmarks.published import Found, kept
from benchmarks.soak import final_growth
from wwwserve.agents.benchmark.reports import markdown


def soak(result: Found) -> str:
    memory = ", ".join(f"{name} {max(mb):.0f} MB ({final_growth(mb):+.1%})" for name, mb in result["memory_mb"].items())
    quarters = {name: np.median(np.reshape(mb, (4, -1)), axis=1) for name, mb in result["memory_mb"].items()}
    medians = ", ".join(f"{name} {mb[2]:.1f} and {mb[3]:.1f} MB" for name, mb in quarters.items())
    return (
        f"Over {result['requests']:,} requests ({result['bought']:,} bought) and {result['kills']} kills, the audit passed, "
        f"and the journal recorded {result['recorded']} of {result['confirmed']} settlements.\n"
        f"Peak anonymous memory, and its growth in the last quarter: {memory}.\n"
        f"Medians of the last two quarters: {medians}."
    )


def forecast(result: Found) -> str:
    *others, worst = sorted(case["absolute"] for case in result["cases"].values())
    return (
        f"`python -m benchmarks.forecast` tests a provider's latency forecasts on {len(result['cases'])} simulated workloads, "
        f"given each answer's true length.\nThe mean error is {others[0]:.0%} to {others[-1]:.0%} of the latency, "
        f"except for one workload with {worst:.0%}."
    )


def plan_latency(result: Found) -> str:
    runs = result["figures"].values()
    before, after = (max(abs(error) for run in runs for error in run[step].values()) for step in ("described", "fitted"))
    return f"`latency`: on {len(runs)} published runs, descriptions err by up to {before:.1%}, and by {after:.1%} after the fit."


def plan_quantised(result: Found) -> str:
    def span(kind: str) -> str:
        errors = [error for name, run in result["figures"].items() if f"quantization={kind}" in name for error in run["throughput"]]
        return f"{min(errors):.0%} to {max(errors):.0%} in `{kind}`"

    return f"`quantised`: descriptions overestimate throughput by {span('fp4')}, and by {span('fp8')}."


def plan_safety(result: Found) -> str:
    figures = result["figures"]
    missed = (Counter(figures["missed"])[key] for key in ("history", "unseen at 1x", "unseen at 1.2x"))
    worst = min(min(trial["attainment"].values()) for trial in figures["trials"] if "attainment" in trial)
    return (
        "`safety`: of {} recommendations for a target of 99%, {} miss it on their history, {} on new requests, "
        "and {} at 1.2x the load. The worst attains {:.1%}."
    ).format(figures["recommendations"], *missed, worst)


def plan_scale(result: Found) -> str:
    cpu_s, memory_gb = result["figures"]["cpu_s"], result["figures"]["memory_gb"]
    return f"`scale`: a week of 5 million requests takes {cpu_s:.0f} CPU seconds and {memory_gb:.1f} GB ({result['host']})."


def model_weights() -> str:
    errors = [abs(shape_of(values).total_bytes / (1e9 * gb) - 1) for values, gb in PUBLISHED_GB.values()]
    return f"Estimated weights are within {max(errors):.1%} of {len(errors)} published sizes (`python -m benchmarks.plan.models`)."


def prefix_cache(result: Found) -> str:
    error = max(abs(rates["vllm"] - rates["simulated"]) for rates in result["hit_rates"].values())
    return f"Prefix cache hit rates are within {100 * error:.1f} points of vLLM's on a CPU (`python -m benchmarks.prefix_cache`)."


def simulator(result: Found) -> str:
    _, (speed, *_), (ratio, low, high) = result["interfaces"]["ParallelEnv"]
    return (
        f"With 8 agents, it makes **{round(speed, -3):,.0f} agent-steps per CPU second, {ratio:.1f}x as many as PettingZoo's "
        f"`simple_spread_v4`** in the same run\n"
        f"(`python -m benchmarks.simulator`; medians, with ratios from {low:.1f} to {high:.1f}; {result['host']})."
    )


def gateway(result: Found) -> str:
    load = "c=32"
    return (
        f"At 32 connections, a node spends {result['found']['node'][load]['cpu_us'] / 1000:.2f} ms of CPU per request, "
        f"{result['beside'][load]:.1f}x as much as vllm-router (`python -m benchmarks.gateway`; {result['host']})."
    )


def nat(result: Found) -> str:
    runs = result["runs"]
    relay, takeover = (spread([run[key] for run in runs]).text(".0f") for key in ("after_relay_s", "after_takeover_s"))
    return (
        f"Behind NAT, trade resumes {relay} s after a relay dies, and {takeover} s after a takeover "
        f"(`python -m benchmarks.scale.nat --runs {len(runs)}`; median and range)."
    )


def whole_episode(result: Found) -> str:
    [market] = result["markets"]
    busy = market["busy"]
    late = f", with {busy['late_quotes']:.0%} of quotes late," if "late_quotes" in busy else ""
    return (
        f"Over a whole episode, {market['nodes']} nodes attain {busy['attainment']:.3f}{late} and the simulator "
        f"{busy['simulated']:.3f} (`{result['command']}`)."
    )


def limits() -> str:
    """Write the worst loss and the mean cost of each policy in the three runs of `benchmarks.markets.limits`."""
    runs = {"formula": "limits", "no limits": "limits-none", "formula, slow engines": "limits-slow"}
    policies = {f"`{name}`": name for name in ("ppo_provider_v4", "ppo_provider_v3", "ppo_provider_v2", "ppo_provider")}
    policies["releases whenever it may"] = "benchmarks.markets.limits:Eager"

    def scores(run: str, policy: str) -> str:
        lost, cost, _ = np.transpose(kept(f"simulator/{run}")[policy])
        return f"{lost.max():.1f}, {cost.mean():.2f}"

    rows = [[label, *(scores(run, policy) for run in runs.values())] for label, policy in policies.items()]
    return markdown(["most points lost, GPU cost", *runs], rows)
