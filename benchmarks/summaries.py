"""Sentences of the manual for benchmarks whose results need no table."""

from benchmarks.published import Found


def soak(result: Found) -> str:
    memory = ", ".join(f"{name} {mb[len(mb) // 2]:.0f} to {mb[-1]:.0f}" for name, mb in result["memory_mb"].items())
    return (
        f"Over {result['requests']:,} requests ({result['bought']:,} bought) and {result['kills']} kills, the audit passed, "
        f"and the journal recorded {result['recorded']} of {result['confirmed']} settlements.\n"
        f"Memory in the second half, in MB: {memory}. "
        f"The check that it levels off {'passes' if result['checks']['memory levels off'] else '**fails**'}."
    )


def forecast(result: Found) -> str:
    *others, worst = sorted(case["absolute"] for case in result["cases"].values())
    return (
        f"With known answer lengths, latency forecasts err by {others[0]:.0%} to {others[-1]:.0%} under {len(others)} loads, "
        f"and by {worst:.0%} under the worst (`python -m benchmarks.forecast`)."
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
