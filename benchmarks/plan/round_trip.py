"""A node records with all engines on, `wwwserve plan` recommends a policy, and a node serves the same requests again with it."""

import asyncio
import json
import os
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import numpy as np
import yaml

from benchmarks.live.engines import ENVIRONMENT, INTERPRETER, NAMED, ON_CORE
from benchmarks.plan import logs
from live_bridge.clock import Clock
from live_bridge.http.client import HttpClient
from live_bridge.tools.cluster.local_cluster import reserve_ports
from live_bridge.tools.traffic.clients import OrdinaryClients
from live_bridge.tools.traffic.load_generator import LoadGenerator, Target
from live_bridge.tools.traffic.scenario import ClientSpec, RequestSpec
from wwwserve.envs.demand import traces
from wwwserve.market.action import TIER_NAMES

_CURVE = (0.3, 0.9, 1.0, 0.6, 0.2, 0.1, 0.1, 0.3, 0.35, 1.0, 0.8, 0.4, 0.15, 0.1, 0.15, 0.3)
_FAKE_ENGINES = (("rtx4090_qwen3_8b", 1.12), ("rtx4090_qwen3_8b", 1.12), ("rtx3090_qwen3_8b", 0.68), ("rtx3090_qwen3_8b", 0.68))
_TIER = "default"
_TIME_SCALE = 15


def _fake_engine(port: int, profile: str, price: float) -> dict[str, Any]:
    options = [f"--profile={profile}", f"--port={port}", f"--time-scale={_TIME_SCALE}", "--model=m", "--engine-model=2"]
    command = [sys.executable, "-m", "live_bridge", "fake-engine", *options]
    return {"url": f"http://127.0.0.1:{port}", "launch_command": command, "profile": profile, "cost_per_hour": price}


def _settings(model: str | None) -> dict[str, Any]:
    """Return the settings of a node with fake engines, or with two of vLLM that serve `model` with random weights."""
    port, *ports = reserve_ports(1 + len(_FAKE_ENGINES))
    settings = {"listen": f"127.0.0.1:{port}", "market": "pool", "policy": "always_on", "service_tier": _TIER}
    if model is None:
        engines = [_fake_engine(port, *kind) for port, kind in zip(ports, _FAKE_ENGINES, strict=True)]
        return settings | {"engine": {"release": "stop"}, "engines": engines, "time_scale": _TIME_SCALE, "slo_s": {_TIER: 20}}
    launch = {"launch_model": model, "python": str(INTERPRETER), "launch_args": [*NAMED, *ON_CORE, "--load-format", "dummy"]}
    engines = [{"url": f"http://127.0.0.1:{port}", "cost_per_hour": price} for port, price in zip(ports, (1, 2), strict=False)]
    return settings | {"engine": launch | {"profile": "cpu_tiny", "release": "stop"}, "engines": engines, "slo_s": {_TIER: 5}}


def _demand(span_s: float, peak: float, length_share: float, slo_s: float) -> list[RequestSpec]:
    """Draw Poisson arrivals along _CURVE, with the lengths of Azure's conversations times `length_share`."""
    rng = np.random.default_rng(0)
    times = np.sort(rng.uniform(0.0, span_s, rng.poisson(peak * span_s)))
    times = times[rng.random(len(times)) < np.interp(times, np.linspace(0.0, span_s, len(_CURVE)), _CURVE)]
    lengths = np.ceil(length_share * rng.choice(traces.load("azure-conversation")[:, 1:], len(times))).astype(int).tolist()
    tier = TIER_NAMES.index(_TIER)
    client = ClientSpec(application=1, max_tokens=max(output for _, output in lengths))
    return [
        RequestSpec(time, 0, prompt, output, output, slo_s, tier, client=client)
        for time, (prompt, output) in zip(times.tolist(), lengths, strict=True)
    ]


@contextmanager
def _node(config: Path, data_dir: Path) -> Iterator[None]:
    command = [sys.executable, "-m", "live_bridge", "serve", "--config", str(config), f"data_dir={data_dir}"]
    with data_dir.with_suffix(".log").open("w") as log, subprocess.Popen(command, stderr=log, env=os.environ | ENVIRONMENT) as node:
        try:
            yield
        finally:
            node.terminate()


def _status(url: str) -> Any:
    with urllib.request.urlopen(f"{url}/status", timeout=60) as answer:  # noqa: S310 - of the own node
        return json.load(answer)


async def _serve(settings: dict[str, Any], demand: list[RequestSpec]) -> dict[str, float]:
    """Send the demand once all engines serve; the cost is a share of always on, and counts only the engines of these settings."""
    url = f"http://{settings['listen']}"
    async with asyncio.timeout(900.0):
        while True:
            await asyncio.sleep(0.2)
            try:
                before = _status(url)
            except OSError:
                continue
            if all(engine["state"] == "serving" for engine in before["engines"]):
                break
    async with HttpClient() as client:
        clock = Clock(settings.get("time_scale", 1))
        generator = LoadGenerator([Target(url, None)], client, clock, stream=False, clients=OrdinaryClients())
        latencies = np.array([result.latency_s for result in await generator.play(demand, np.inf)])
    after = _status(url)
    spent, always_on = (after["cost"][key] - before["cost"][key] for key in ("spent", "always_on"))
    return {
        "attainment": float((latencies <= demand[0].slo_s).mean()),
        "cost_share": spent / always_on,
        "p95_s": float(np.quantile(latencies, 0.95, method="higher")),
        "timer_lag_p99_ms": generator.punctuality.p99_ms,
    }


def _price(settings: dict[str, Any]) -> float:
    return float(sum(engine.get("cost_per_hour", 1.0) for engine in settings["engines"]))


def run(folder: Path, model: str | None) -> dict[str, Any]:
    """Return the predicted and the measured figures. A history that `folder` has already is not recorded again."""
    history, config = folder / "history", folder / "always_on.yaml"
    if not history.exists():
        config.write_text(yaml.safe_dump(_settings(model)), encoding="utf-8")
    settings = yaml.safe_load(config.read_text(encoding="utf-8"))
    slo_s = settings["slo_s"][_TIER]
    demand = _demand(1320.0, 1.0, 0.1, slo_s) if model else _demand(10_800.0, 2.6, 1.0, slo_s)
    if not history.exists():
        with _node(config, history):
            print("recorded:", asyncio.run(_serve(settings, demand)), flush=True)
    plan = logs.plan(str(history), folder / "plan")
    if plan["refusal"]:
        raise SystemExit(plan["refusal"])
    recommended = yaml.safe_load((folder / "plan" / "node.yaml").read_text(encoding="utf-8"))
    with _node(folder / "plan" / "node.yaml", folder / "served"):
        measured = asyncio.run(_serve(recommended, demand))
    measured["cost_share"] *= _price(recommended) / _price(settings)
    return {"recommended": plan["recommended"], "predicted": plan["rows"][plan["recommended"]], "measured": measured}
