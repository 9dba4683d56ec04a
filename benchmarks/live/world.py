"""The market in which a policy is trained for engines that have been calibrated, and its best constant action.

`python -m benchmarks.live.world SCENARIO FILE` writes the name of that policy into FILE.
"""

import sys
from collections.abc import Sequence
from pathlib import Path

from wwwserve.envs.config_files import Simulation, profiles, terms
from wwwserve.envs.config_files import scenario as read

DECISION_S = 2.0
URGENT_S = 4.0
"""SLO (s) of an interactive request."""
SHARE = 0.7
"""Of it, the time that the longest interactive request takes on the faster engine alone: it has no time for a full batch."""
MARKET = """\
# Engines that have been calibrated; their users ask in two service tiers, which need different engines
defaults: [_base, _lab]
name: engines
horizon_s: 120
arrivals_until_s: 80
decision_interval_s: {decision_s:g}
mix_s: 40
engine_jitter: 0.2            # a policy must stand what a calibration does not see
max_requests: 1024
max_duels: 32
reward: {{team_share: 1}}       # one operator has all engines; selfish, a faster one may decline the others' urgent requests
workloads:
  interactive: {{lengths: reasoning, slo_s: {urgent_s:g}, max_tokens: {urgent_tokens}, service_tier: priority}}
  batch: {{lengths: reasoning, slo_s: 38, max_tokens: {patient_tokens}, service_tier: flex}}
providers:
"""
PROVIDER = """\
  - count: 1
    profiles: [{file}]
    regions: [lab]
    workloads: [batch, interactive]
    demand: {{unit: share_of_capacity, schedule: [[40, 0.3, 1.2], [80, 0.3, 1.2]]}}
"""
SEEDS, FIRST_SEED = 32, 4_000_000
"""Episodes in which a constant is chosen."""


def scenario(files: Sequence[str]) -> str:
    """Write a scenario for engines with these profiles, whose users ask for as much as the engines can do."""
    engines = profiles(set(files)).values()
    pace_s = min(max(one.weight_read_s, one.compute_fixed_s + one.token_s) + one.sequence_s for one in engines)
    tokens = round(SHARE * URGENT_S / pace_s)
    market = MARKET.format(decision_s=DECISION_S, urgent_s=URGENT_S, urgent_tokens=tokens, patient_tokens=3 * tokens)
    return market + "".join(PROVIDER.format(file=file) for file in files)


def best_constant(world: str) -> str:
    """Play all constant actions in a scenario; returns the name of the policy that serves most requests in time."""
    from wwwserve.agents.evaluation.evaluate import evaluate_in
    from wwwserve.agents.evaluation.suite import expand_levels
    from wwwserve.agents.policies.policy import load

    names = expand_levels("constant:*-*-*")
    simulation = Simulation(env=read(world), market=terms("quotes"))
    played = evaluate_in(simulation, [load(name) for name in names], SEEDS, FIRST_SEED).played
    return max(names, key=lambda name: float(played[name].metrics["slo_attainment"].mean()))


if __name__ == "__main__":
    Path(sys.argv[2]).write_text(best_constant(sys.argv[1]), encoding="ascii")
