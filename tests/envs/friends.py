"""A simulated market of a few lightly used providers under a node's limits."""

import numpy as np
import yaml

import wwwserve
from wwwserve.envs.config_files import with_overrides
from wwwserve.market.provider import RELEASED, SERVING

GUEST, HOST = "constant:4-1-0-1", "constant:4-1-4-1"
CHAT = {"lengths": "chat", "slo_s": 90, "ttft_s": 3, "max_tokens": 1024, "service_tier": "priority"}
NODE = {"env.limits.target_attainment": 0.99, "env.limits.reserve": "learned", "market.initial_credit": 100_000_000}
STEPS_PER_MINUTE = 3


def owner(gpu, cost, rate=0.1, schedule=None, **more):
    demand = {"unit": "requests_per_s", "schedule": schedule or [[86400, rate, rate]]}
    group = {"count": 1, "profiles": [f"{gpu}_qwen3_8b"], "cost_per_hour": cost, "regions": ["europe"], "workloads": ["users"]}
    return group | {"start_s": [60, 60], "demand": demand} | more


class Market:
    def __init__(self, folder, *owners, policies=None, workload=CHAT, recorded=None, episodes=1, settings=None):
        values = {"defaults": ["recorded"], "name": "friends", "workloads": {"users": workload}, "providers": list(owners)}
        values |= {"recorded": {"source": recorded} if recorded else None}
        (folder / "friends.yaml").write_text(yaml.safe_dump(values))
        scenario = wwwserve.scenario(str(folder / "friends.yaml"))
        env, terms = with_overrides(scenario, wwwserve.terms("open"), NODE | (settings or {}))
        self.batch = wwwserve.Simulation(env=env, market=terms).batch(networks=episodes, seed=1, autoreset=False)
        others = {index: wwwserve.load(name) for index, name in (policies or {}).items()}
        policy = wwwserve.mix_policies(wwwserve.load(GUEST), others, len(owners))
        policy.install(self.batch)
        self.player = policy.player_in(self.batch)
        self.player.reset(env.decision_interval_s)
        self.node = self.batch.world.node
        self.outcomes = np.zeros(2)
        self.always_served = True
        self.income = np.zeros(len(owners))  # dollars, in the first episode

    def after(self, minutes):
        """Play on, and return the providers whose engines run in the first episode."""
        batch = self.batch
        for _ in range(round(STEPS_PER_MINUTE * minutes)):
            levels = self.player.act(np.concatenate(batch.observations), np.concatenate(batch.masks))
            batch.step(np.reshape(levels, (batch.networks, batch.providers, -1)))
            self.outcomes += batch.reward_parts[..., :2].sum(axis=(0, 1))
            self.income += batch.reward_parts[0, :, 2] / 400
            self.always_served &= (batch.engines()["power"] == SERVING).any(axis=1).all()
        return np.flatnonzero((batch.engines()["power"][0] != RELEASED) & (self.node["online"][: batch.providers] == 1)).tolist()
