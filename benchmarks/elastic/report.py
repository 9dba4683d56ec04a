"""The README's table, and that of a search for deviations."""

from benchmarks.published import Found, benchmark
from wwwserve.agents.benchmark.reports import markdown
from wwwserve.agents.evaluation.statistics import cell

HEADLINE = {
    "ppo": "**competing providers** (`python train.py`)",
    "pricing_rule": "hand-written rule that sets prices (`pricing_rule`)",
    "tuned_autoscaler": "best hand-written rule, central (`tuned_autoscaler`)",
    "hpa": "Kubernetes' HPA with least requests (`hpa`)",
    "always_on": "quotes, no GPU released (`always_on`)",
    "constant:4-1-4": "best constant action",
    "least_requests": "load balancer, no GPU released (`least_requests`)",
    "paper": "the paper's rules (`paper`)",
}


def headline() -> str:
    result, forms = benchmark("open")["default"], {"attainment": ".1%", "gpu_cost": ".0%", "welfare": ",.0f"}
    names = sorted(HEADLINE, key=lambda name: -result.column(name).mean())
    rows = [[HEADLINE[name], *(format(result.column(name, key).mean(), form) for key, form in forms.items())] for name in names]
    return markdown(["default scenario", "SLO attainment", "GPU cost", "welfare"], rows)


def deviation(found: Found) -> str:
    populations = {"selfish": f"`{found.get('policy', 'ppo_selfish')}`", "planted": "the same with a planted weakness"}
    rows = [
        [label, f"{found[key]['reward']:.0f}", deviator, cell(gain, "+.0f")]
        for key, label in populations.items()
        for deviator, gain in found[key]["gains"].items()
    ]
    table = markdown(["all others play", "reward for playing along", "deviator", "gain"], rows)
    return f"{table}\n\n{found['episodes']} episodes. `{found.get('command', 'python -m benchmarks.elastic deviation')}`"
