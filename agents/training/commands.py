"""The commands with which a run ends: they try its policy on nodes."""

import os
import shlex
from dataclasses import asdict
from itertools import product
from pathlib import Path
from typing import Any

import yaml

from wwwserve.agents.atomic_io import write_whole
from wwwserve.agents.policies.registry import THIS_POLICY, member_folder
from wwwserve.agents.training.run_settings import RunSettings
from wwwserve.conf import names
from wwwserve.envs import config_files
from wwwserve.market.action import TIER_NAMES
from wwwserve.market.autoscaler.demand import TARGET_ATTAINMENT
from wwwserve.reserve_model import LEARNED


def next_commands(run: RunSettings, policy: Path, folder: Path, reserve: str | None) -> str:
    """Return the commands that check a policy against the simulator, and that serve it on the terms of its training."""
    path = _as_argument(policy)
    data_dir = _as_argument(folder / "node")  # the ledger in the default one may have other terms
    served = _as_argument(member_folder(policy, 0)) if run.is_independent else path
    serve = f"serve it: live_bridge serve --policy {served} --data-dir {data_dir} --engine fake"
    if door := run.env.front_door:
        goal = f"miss_worth_s={door.miss_worth_s:g}" if door.miss_worth_s else f"target_attainment={door.target:g}"
        return f"{serve} --engine fake engine.release=sleep capacity.{goal} market={_market_argument(run, folder)}"
    release = " engine.release=sleep" if run.market.elastic and not run.market.payment else ""
    if reserve and reserve != LEARNED:
        serve += f" {shlex.quote(f'capacity.reserve={reserve}')}"
    return (
        f"watch it: live_bridge up --policy {path}\n"
        f"check it: live_bridge compare --policies {path},{'always_on' if run.market.elastic else 'paper'}\n"
        f"{serve}{release} market={_market_argument(run, folder)}"
    )


def advised_commands(run: RunSettings, policy: Path, folder: Path, advice: dict[str, Any]) -> str:
    """Serve as the scenario's first provider. The default target is left out: once set, it keeps a node's only engine running."""
    served = _as_argument(policy) if advice["policy"] == THIS_POLICY else advice["policy"]
    reward, target = run.env.reward, advice["target_attainment"]
    rate = run.market.miss_price * reward.gpu_cost / max(reward.slo_met + reward.slo_missed, 1e-9)
    settings = f"market={_market_argument(run, folder)} capacity.reserve={advice['reserve']} ledger.credits_per_unit={rate:g}"
    if target != TARGET_ATTAINMENT:
        settings += f" capacity.target_attainment={target:g} capacity.min_running={run.env.limits.min_running}"
    used = [run.env.workloads[name] for group in run.env.providers for name in group.workloads]
    for key, tier in product(("slo_s", "ttft_s", "tpot_s"), TIER_NAMES):
        if limits := [getattr(kind, key) for kind in used if kind.service_tier == tier and getattr(kind, key)]:
            settings += f" {key}.{tier}={min(limits):g}"
    settings += f" service_tier={used[0].service_tier}"
    data_dir = _as_argument(folder / "node")
    first = run.env.providers[0]
    profile = first.profiles[0]
    cost = run.profiles[profile].cost_per_hour if first.cost_per_hour is None else first.cost_per_hour
    engine = f"--engine fake --profile {shlex.quote(profile)} engine.cost_per_hour={cost:g} engine.release=sleep"
    return f"serve it: live_bridge serve --policy {served} --data-dir {data_dir} {engine} {settings}"


def shipped_market(run: RunSettings) -> str | None:
    return next((name for name in names("market") if config_files.terms(name) == run.market), None)


def _market_argument(run: RunSettings, folder: Path) -> str:
    """Name the terms of a run. Those that no shipped market has are written to its folder."""
    if name := shipped_market(run):
        return name
    write_whole(folder / "market.yaml", yaml.safe_dump(asdict(run.market), sort_keys=False).encode())
    return _as_argument(folder / "market.yaml")


def _as_argument(path: Path) -> str:
    if path.resolve().is_relative_to(Path.cwd()):
        path = Path(os.path.relpath(path))
    return shlex.quote(path.as_posix())  # after a training on Windows, nodes run in WSL
