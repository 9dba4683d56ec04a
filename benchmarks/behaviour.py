"""Analyses the learned policy: which providers host urgent requests, and how full engines may get.

`python -m benchmarks.behaviour` writes runs/behaviour.json.
"""

import argparse
from typing import Any

import numpy as np

from benchmarks.measure import ROOT
from wwwserve.agents.atomic_io import write_results
from wwwserve.agents.evaluation.metrics import FIRST_SEED
from wwwserve.agents.policies.policy import load
from wwwserve.envs.config_files import Simulation
from wwwserve.envs.config_files import scenario as load_scenario
from wwwserve.envs.config_files import terms as load_terms
from wwwserve.market.action import ACCEPT, ACCEPT_LEVELS, COMMIT, COMMIT_LEVELS
from wwwserve.market.observation import AT

KEPT = ROOT / "runs" / "behaviour.json"
POLICIES = ("ppo_general", "specialist")
EPISODES = 48
EVERY = 6
"""One in this many decisions is recorded; neighbours hardly differ."""
MIXES = (0.0, 0.2, 0.4, 0.6, 0.8, 1.0)
PACES = (0.0, 0.2, 0.4, 0.6, 0.8, 1.0, 1.2)
HARDWARE = {"fastest third": (0.0, 1 / 3), "middle third": (1 / 3, 2 / 3), "slowest third": (2 / 3, 1.01)}


def watch(name: str) -> tuple[np.ndarray, np.ndarray]:
    """Run a policy in the scenario of market-v1; returns its observations and actions."""
    scenario, loaded = load_scenario("wwwserve"), load(name)
    market = Simulation(env=scenario, market=load_terms("quotes")).batch(networks=EPISODES, seed=FIRST_SEED, autoreset=False)
    market.set_quote(loaded.quote)
    loaded.adapt(market.terms)
    policy = loaded.policy
    policy.reset(scenario.decision_interval_s)
    seen, chosen = [], []
    for step in range(int(scenario.arrivals_until_s / scenario.decision_interval_s)):
        observations = market.observations.reshape(-1, market.observations.shape[-1])
        actions = policy.act(observations, market.masks.reshape(len(observations), -1))
        if step % EVERY == 0:
            online = observations[:, AT.online] > 0.0
            seen.append(observations[online].copy())
            chosen.append(actions[online])
        market.step(actions.reshape(market.networks, market.providers, -1))
    return np.concatenate(seen), np.concatenate(chosen)


def summary(seen: np.ndarray, chosen: np.ndarray) -> dict[str, Any]:
    """Sum up decisions: share of the hosts of urgent work by mix and hardware; their commitment by pace."""
    urgent = np.isin(chosen[:, ACCEPT], (ACCEPT_LEVELS.index("priority"), ACCEPT_LEVELS.index("all")))
    mix, faster, pace = seen[:, AT.mix_priority], seen[:, AT.faster], seen[:, AT.pace_priority]
    pace = pace / np.maximum(1.0 - pace, 1e-6)
    commit = np.array(COMMIT_LEVELS)[chosen[:, COMMIT]]
    hosts = {
        label: _means(urgent[(faster >= low) & (faster < high)], mix[(faster >= low) & (faster < high)], MIXES)
        for label, (low, high) in HARDWARE.items()
    }
    return {"hosts_urgent": hosts, "commit": _means(commit[urgent], pace[urgent], PACES), "decisions": len(seen)}


def _means(values: np.ndarray, by: np.ndarray, edges: tuple[float, ...]) -> list[float | None]:
    """Average values between each two edges; None where there are few."""
    bins = np.digitize(by, edges) - 1
    return [round(float(values[bins == k].mean()), 4) if (bins == k).sum() > 30 else None for k in range(len(edges) - 1)]


def main() -> None:
    """Run the policy and write the summary."""
    argparse.ArgumentParser("python -m benchmarks.behaviour", description=(__doc__ or "").partition("\n")[0]).parse_args()
    found = {"episodes": EPISODES, "mixes": MIXES, "paces": PACES, "policies": {name: summary(*watch(name)) for name in POLICIES}}
    write_results(KEPT, {"kind": "wwwserve/behaviour", "command": "python -m benchmarks.behaviour", **found})
    print(f"wrote {KEPT.relative_to(ROOT)}")


if __name__ == "__main__":
    main()
