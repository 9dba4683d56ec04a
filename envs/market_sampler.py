"""Draws markets from the groups of a scenario, under a recorded day or a synthetic curve."""

import math
from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from wwwserve.envs.config_files import Simulation
from wwwserve.envs.demand.curves import drawn_curves
from wwwserve.envs.demand.recorded import Day
from wwwserve.envs.scenario import Draw, Group, Scenario, Wave, WorkloadClass
from wwwserve.envs.sim import tables

HOUR_S = 3600.0
_PEAK_S = 600.0
"""Markets are sized for the busiest such span of a day."""
_SHARE_S = 7200.0
"""Time after which a provider's share of the demand changes."""
_GPU_SHARE = 0.15, 0.5
"""Cost of all GPUs, over the worth of the requests."""


class MarketSampler:
    def __init__(self, template: Simulation, days: Sequence[Day], seed: int) -> None:
        self.template = template
        self.random = np.random.default_rng(seed)
        self._days = [day for day in days if day.counts.any()]

    def recorded(self, group: int, hours: float) -> Scenario:
        """Draw a market under a part of a day, in true time."""
        day = self._days[self.random.integers(len(self._days))]
        counts = day.counts.sum(axis=1)
        window = max(round(_PEAK_S / day.step_s), 1)
        curve = counts / np.convolve(counts, np.ones(window) / window).max()
        first = self.random.integers(max(len(curve) - round(hours * HOUR_S / day.step_s), 0) + 1)
        return self._market(group, np.roll(curve, -first), len(curve) * day.step_s, hours)

    def synthetic(self, group: int, hours: float) -> Scenario:
        """Draw a market under a steep wave, a random walk, or sudden steps."""
        curve = self.random.choice(drawn_curves())
        period_s = self.log_uniform(0.8, 2.5) * HOUR_S
        return self._market(group, np.roll(curve, self.random.integers(len(curve))), period_s, hours)

    def log_uniform(self, low: float, high: float) -> float:
        return float(low * (high / low) ** self.random.random())

    def _market(self, index: int, curve: np.ndarray, period_s: float, hours: float) -> Scenario:
        template = self.template.env
        horizon_s = 60.0 * round(60.0 * hours)
        group = self._providers(template.providers[index % len(template.providers)], horizon_s)
        slack = self.log_uniform(*(template.draw or Draw()).slack)
        has_wrong_profile = self.random.random() < 0.3
        level = float(curve.mean())
        env = replace(
            template,
            horizon_s=horizon_s,
            arrivals_until_s=horizon_s,
            mix_s=4.0 * horizon_s,
            draw=None,
            min_providers=None,
            providers=[group],
            workloads={name: _with_slack(template.workloads[name], slack) for name in group.workloads},
            wave=Wave((level, level), (1.0, 1.0), (period_s, period_s), [curve.tolist()]),
            engine_slowdown_spread=template.engine_slowdown_spread if has_wrong_profile else 1.0,
        )
        profiles = self.template.profiles
        dollars = hours * group.count * np.mean([group.cost_per_hour or profiles[name].cost_per_hour for name in group.profiles])
        gpu_cost = self.random.uniform(*_GPU_SHARE) * tables.mean_requests(env, profiles) / dollars
        return replace(env, reward=replace(env.reward, gpu_cost=float(gpu_cost)))

    def _providers(self, group: Group, horizon_s: float) -> Group:
        random = self.random
        peak = random.uniform(*group.demand.schedule[0][1:])
        spread = random.uniform(0.2, 0.7)
        ends_s = np.linspace(0.0, horizon_s, math.ceil(horizon_s / _SHARE_S) + 1)[1:].tolist()
        schedule = [(end_s, peak * (1.0 - spread), peak * (1.0 + spread)) for end_s in ends_s]
        start_s = self.log_uniform(*np.maximum(group.start_s, 1.0)) if group.start_s else None
        return replace(
            group,
            count=int(random.integers(min(self.template.env.min_providers or group.count, group.count), group.count + 1)),
            profiles=random.choice(group.profiles, random.integers(1, 3)).tolist(),
            start_s=(0.67 * start_s, 1.33 * start_s) if start_s else None,
            demand=replace(group.demand, schedule=schedule, shift_s=ends_s[0]),
        )


def _with_slack(workload: WorkloadClass, slack: float) -> WorkloadClass:
    ttft_s, tpot_s = (limit_s and slack * limit_s for limit_s in (workload.ttft_s, workload.tpot_s))
    return replace(workload, slo_s=slack * workload.slo_s, ttft_s=ttft_s, tpot_s=tpot_s)
