"""The table of a search for deviations."""

from benchmarks.published import Found
from wwwserve.agents.benchmark.reports import markdown
from wwwserve.agents.evaluation.statistics import cell


def deviation(found: Found) -> str:
    populations = {"selfish": f"`{found.get('policy', 'ppo_selfish')}`", "planted": "the same with a planted weakness"}
    rows = [
        [label, f"{found[key]['reward']:.0f}", deviator, cell(gain, "+.0f")]
        for key, label in populations.items()
        for deviator, gain in found[key]["gains"].items()
    ]
    table = markdown(["all others play", "reward for playing along", "deviator", "gain"], rows)
    return f"{table}\n\n{found['episodes']} episodes. `{found.get('command', 'python -m benchmarks.elastic deviation')}`"
