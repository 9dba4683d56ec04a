"""What tests of the tools share: their arguments, and made-up results of a check."""

import argparse
from contextlib import asynccontextmanager
from unittest.mock import patch

import numpy as np
import pytest
from scipy import stats

from live_bridge.clock import Clock
from live_bridge.engine.fake.server import FakeEngineServer
from live_bridge.node.deployment.setup import node_settings
from live_bridge.tools import doctor
from live_bridge.tools.calibration import cli as command
from live_bridge.tools.check import engines, sizing
from live_bridge.tools.check.experiment import Experiment
from live_bridge.tools.check.first_report import FirstReport
from live_bridge.tools.check.steps import Steps
from live_bridge.tools.check.summary import Summary
from live_bridge.tools.cluster import cluster_config, real_engines
from tests.live_bridge.serving import serving
from tests.live_bridge.tools import gpu_host

NORMAL = stats.norm.ppf((np.arange(64) + 0.5) / 64)


def command_line(words: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser()
    command.add_arguments(parser)
    return parser.parse_args(words)


async def known_gains(experiment, profiles, episode_s, folder, policies=None, **_):
    """Stands in for `sizing.simulate`: three episodes of 600 s decide, and so do ten of 300 s. Random play is the best control."""
    if policies:
        return {"played": [{"welfare": [float(name == "random")] * 64, "handed_over": [0.0]} for name in policies]}
    return samples(mean=1.5 if episode_s <= 300 else 100.0)


def experiment(folder, **changes):
    fakes = [engines.Engine("a fake", {"kind": "fake"}, ["a fake"], 2048)] * 2
    values = {"policies": ("ppo_selfish", "always_on"), "engines": fakes, "costs_per_hour": [1.0, 1.0], "episodes": 2}
    values |= {"episode_s": 200.0, "calibration_s": 1.0, "load": 1.0, "retries": 1, "settings": [], "folder": folder}
    return Experiment(**values | changes)


async def steps_taken(plan, drifts=(), stage="verdict_episodes"):
    taken, drifts = [], iter(drifts)

    class Recorded(Steps):
        async def _calibrate(self, folder):
            taken.append("calibration")
            for number in range(len(self.servers)):
                await gpu_host.write_profile(self, None, None, 60.0, folder / f"engine-{number}.yaml")
            return {"drift": 0.0, "start_s": [60.0]}

        async def _play(self, policy, number, episode_s, folder):
            taken.append(policy)
            return {"drift": next(drifts, 0.0), "seed": number}

    with patch.object(sizing, "simulate", known_gains):
        steps = Recorded(plan, None)
        return taken, await steps.prepare(None) | await getattr(steps, stage)()


def first_report_of(**changes):
    """One engine serves, is released, starts and serves again, for a quarter of the episode each."""
    summary = summary_of([10])
    values = summary.runs[0]["real"] | {"gpu_cost": 0.65, "slo_attainment": 0.995, "latency_s_mean": 10.0}
    run = summary.runs[0] | {"real": values, "simulated": values, "min_gain": 90.0, "other_actions": 0.0, "folder": "first"}
    run["intervals"] = {"gpu_cost": [0.6, 0.7], "slo_attainment": [0.99, 1.0], "latency_s_mean": [9.0, 11.0]}
    run["states"] = [[0, 0, "serving"], [50, 0, "released"], [100, 0, "starting"], [150, 0, "serving"]]
    run["changes"] = [[50, 0, "release", "policy, allowed by the fallback"], [100, 0, "start", "policy"]]
    run |= {"releases_by": {"policy": 1}, "minutes": {"episode": 4.0}} | changes
    rule = {"name": "tuned_pricing_rule", "gains": [1, 3]}
    forecast = {"baseline": "always_on", "gains": [80, 100], "gain_share": 1.0, "tuned_rule": rule}
    calibration = summary.calibration | {"folder": "calibration"}
    return FirstReport("<b>", ["<b>"], [2.0], [], True, calibration, None, 200.0, forecast, run)


def summary_of(gains, **changes):
    """The episodes differ far more than the policies. The policy saves $0.25, or 100 of reward, at $2 an hour."""
    common = {"requests": 9, "slo_s": [1], "failures": {}, "fallbacks": 0, "audit_error": "", "timer_lag_ms": 0, "drift": 0}
    common |= {"attempts": 1, "reward": {"slo_met": 1, "slo_missed": 1, "gpu_cost": 400, "function": None}} | changes
    runs = []
    for episode, gain in enumerate(gains):
        for role, welfare, dollars in (("policy", 1000 * episode + gain, 0.75), ("baseline", 1000 * episode, 1.0)):
            values = {"welfare": welfare, "unshaped_welfare": welfare, "dollars": dollars, "gpu_cost": dollars}
            values |= {"slo_attainment": 0.9, "latency_s_mean": 1, "failed": 0, "starts": 0}
            runs.append({"episode": episode, "role": role, "policy": "<b>", "real": values, "simulated": values} | common)
    return Summary("<b>", ["<b>"], [2.0], 200, [], {"start_s": [1], "step_s": [1], "error": [0], "drift": 0}, runs)


def samples(mean):
    """Gains with a standard deviation of 1."""
    baseline = dict.fromkeys(("welfare", "slo_attainment", "dollars"), (0.0,) * len(NORMAL))
    played = [baseline | {"welfare": (mean + NORMAL).tolist()}, baseline]
    game = {"market": {"payment": "asks"}, "env": {"limits": {"as_trained": False}}}
    return {"slo_met": 0.0, "target": 0.99, "played": played} | game


async def lines_of(settings: dict[str, object], capsys: pytest.CaptureFixture[str]) -> dict[str, str]:
    """Examine a node; returns what is wrong."""
    assert await doctor.examine(node_settings(None, settings)) == 1
    found = [line.split(maxsplit=2) for line in capsys.readouterr().out.splitlines()]
    return {name: text for name, verdict, text in found if verdict == "wrong"}


def config_of(policies, *args):
    parser = argparse.ArgumentParser()
    cluster_config.add_arguments(parser)
    return cluster_config.read(parser.parse_args(args), policies)


@asynccontextmanager
async def fake_server(folder):
    engine = FakeEngineServer(gpu_host.PROFILE, Clock(), "m")
    async with serving(engine.handle) as (client, url):
        yield client, real_engines.Server(real_engines.settings_of({"url": url, "release": "sleep"}, {}, folder), client)
    engine.engine.close()
