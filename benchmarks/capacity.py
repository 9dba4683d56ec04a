"""SLO attainment over load, and the highest load served at 95 % attainment.

`python -m benchmarks.capacity` prints the table for market-v1, and writes runs/capacity.json.
"""

import argparse
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import numpy as np

from benchmarks.measure import ROOT
from benchmarks.published import LEARNED
from wwwserve.agents.atomic_io import write_results
from wwwserve.agents.benchmark.reports import markdown
from wwwserve.agents.evaluation.episodes import play_episodes
from wwwserve.agents.evaluation.metrics import FIRST_SEED, RESAMPLES
from wwwserve.agents.evaluation.statistics import from_resamples
from wwwserve.agents.policies.policy import load
from wwwserve.envs.config_files import Simulation, scenario, terms

TARGET = 0.95
EPISODES = 16
UNEQUAL = ["h200_qwen3_8b", "h100_qwen3_8b", "a100_qwen3_8b", "rtxpro6000_qwen3_8b"]
_COMMON = (LEARNED, "specialist", "least_requests", "power_of_two", "round_robin", "paper")
_ROUTERS = (*_COMMON, "cache_aware", "sticky")
PANELS = {  # scenario, its hardware if not its own, policies, multiples of its load
    "wwwserve": ("wwwserve", None, (*_COMMON, "tier_pools", "omniscient"), (0.05, 0.15, 0.3, 0.5, 0.7, 0.9, 1.1)),
    "conversations": ("conversations", None, _ROUTERS, (0.6, 0.9, 1.1, 1.2, 1.3, 1.45)),
    "conversations, unequal": ("conversations", UNEQUAL, _ROUTERS, (0.3, 0.5, 0.65, 0.8, 0.9, 1.0, 1.15)),
    "coding-agents": ("coding-agents", None, _ROUTERS, (0.3, 0.6, 0.9, 1.1, 1.3, 1.5, 1.8)),
    "coding-agents, unequal": ("coding-agents", UNEQUAL, _ROUTERS, (0.2, 0.4, 0.6, 0.8, 1.0, 1.3, 1.6)),
}


def attainment(name: str, hardware: list[str] | None, policy_name: str, factor: float) -> list[float]:
    """Play a scenario at a multiple of its load; returns the attainment of each episode."""
    world, policy = scenario(name), load(policy_name, seed=FIRST_SEED)
    [group] = world.providers
    schedule = [(until_s, factor * low, factor * high) for until_s, low, high in group.demand.schedule]
    group = replace(group, profiles=hardware or group.profiles, demand=replace(group.demand, schedule=schedule))
    simulation = Simulation(env=replace(world, providers=[group]), market=terms("quotes"))
    batch = simulation.batch(networks=EPISODES, seed=FIRST_SEED, dispatch=policy.dispatch, autoreset=False)
    attained: list[np.ndarray] = []
    play_episodes(batch, policy, lambda: attained.append(batch.reward_parts[..., 0].sum(axis=1)))
    return list((np.sum(attained, axis=0) / batch.totals()["arrived"]).round(4).tolist())


def load_served(loads: list[float], curve: np.ndarray) -> float:
    """Interpolate the load at which attainment first falls below the target; 0 if even the lowest load misses it."""
    return float(np.interp(-TARGET, -np.minimum.accumulate(curve), loads, left=0.0))


def table(results: Mapping[str, Any]) -> str:
    """Write the load served by each policy, with a 95% interval over episodes."""
    panels = results["panels"]
    draws = np.random.default_rng(0).integers(EPISODES, size=(RESAMPLES, EPISODES))

    def cell(panel: Mapping[str, Any], policy: str) -> str:
        if policy not in panel["attainment"]:
            return "-"
        loads, values = panel["loads"], np.array(panel["attainment"][policy])
        point = load_served(loads, values.mean(axis=1))
        resampled = np.array([load_served(loads, curve) for curve in values[:, draws].mean(axis=2).T])
        _, low, high = from_resamples(point, resampled, EPISODES)
        return f"{point:.2f} [{low:.2f}, {high:.2f}]" if point else f"below {loads[0]:g}"

    policies = dict.fromkeys(policy for panel in panels.values() for policy in panel["attainment"])
    rows = [[f"`{policy}`", *(cell(panel, policy) for panel in panels.values())] for policy in policies]
    foot = f"In multiples of each scenario's load; {EPISODES} episodes per point. `python -m benchmarks.capacity`"
    return f"{markdown(['load served at 95 % attainment', *panels], rows)}\n\n{foot}"


def main() -> None:
    argparse.ArgumentParser("python -m benchmarks.capacity", description=(__doc__ or "").partition("\n")[0]).parse_args()
    panels = {
        title: {
            "loads": loads,
            "attainment": {policy: [attainment(name, hardware, policy, factor) for factor in loads] for policy in policies},
        }
        for title, (name, hardware, policies, loads) in PANELS.items()
    }
    write_results(ROOT / "runs" / "capacity.json", {"panels": panels})
    print(table({"panels": panels}))


if __name__ == "__main__":
    main()
