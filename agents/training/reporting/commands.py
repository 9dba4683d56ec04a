"""The commands with which a run ends: they try its policy on nodes."""

import os
import shlex
from dataclasses import asdict, replace
from pathlib import Path

import yaml

from wwwserve.agents.policies.registry import THIS_POLICY, default_provider, member_folder
from wwwserve.agents.policies.serving_setup import AS_TRAINED, MISS_COST, TARGET, Engines, MarketChoice, PolicyCard, node_setup
from wwwserve.agents.training.config.run_settings import RunSettings
from wwwserve.agents.training.reporting.advice import Advice
from wwwserve.atomic_io import write_whole
from wwwserve.conf import names
from wwwserve.envs import config_files
from wwwserve.games import OPEN
from wwwserve.market.autoscaler.demand import TARGET_ATTAINMENT


def next_commands(run: RunSettings, policy: Path, folder: Path) -> str:
    """Return the commands that check a policy against the simulator, exploit it, and serve it as it was trained."""
    _write_market(run, folder)
    path = _as_argument(policy)
    served = _as_argument(member_folder(policy, 0)) if run.is_independent else path
    serve = _serve(served, folder)
    if run.env.front_door:
        return f"{serve} --engine fake"
    return (
        f"watch it: live_bridge up --policy {path}\n"
        f"check it: live_bridge compare --policies {path},{'always_on' if run.market.elastic else 'paper'}\n"
        f"{_exploit(run, policy)}{serve}"
    )


def advised_commands(run: RunSettings, policy: Path, folder: Path, advice: Advice) -> str:
    """Serve on the engine of the scenario's first provider. Another policy needs the settings that this one's card states."""
    market = _write_market(run, folder)
    first = run.env.providers[0]
    profile = first.profiles[0]
    cost = run.profiles[profile].cost_per_hour if first.cost_per_hour is None else first.cost_per_hour
    engine = f"--profile {shlex.quote(profile)} engine.cost_per_hour={cost:g}"
    if advice.policy == THIS_POLICY:
        return f"{_exploit(run, policy)}{_serve(_as_argument(policy), folder)} {engine}"
    card = replace(PolicyCard.read(str(policy)), reserve=advice.reserve)
    settings = node_setup(card, {AS_TRAINED: True}, MarketChoice(market, "card"), engines=Engines(are_fake=True)).settings
    del settings[MISS_COST]  # it follows the ledger's rate
    if settings[TARGET] == TARGET_ATTAINMENT and not settings["capacity.min_running"]:  # once set, it keeps the engine running
        del settings[TARGET], settings["capacity.min_running"]
    words = [f"{key}={value:g}" if isinstance(value, float) else f"{key}={value}" for key, value in settings.items()]
    if market != OPEN.market:
        engine += f" market={market}"
    if advice.policy != default_provider(run.market):  # it was validated under this run's limits, and not those on its own card
        words.append(f"{AS_TRAINED}=false")
    return f"{_serve(advice.policy, folder)} {engine} {shlex.join(words)}"


def _exploit(run: RunSettings, policy: Path) -> str:
    return f"exploit it: wwwserve exploit {_as_argument(policy)}\n" if run.env.population > 1 else ""


def _serve(policy: str, folder: Path) -> str:
    data_dir = _as_argument(folder / "node")  # the ledger in the default one may have other terms
    return f"serve it: live_bridge serve --policy {policy} --data-dir {data_dir} --engine fake"


def shipped_market(run: RunSettings) -> str | None:
    return next((name for name in names("market") if config_files.terms(name) == run.market), None)


def _write_market(run: RunSettings, folder: Path) -> str:
    """Name the terms of a run. Those that no shipped market has are written to its folder."""
    if name := shipped_market(run):
        return name
    write_whole(folder / "market.yaml", yaml.safe_dump(asdict(run.market), sort_keys=False).encode())
    return _as_argument(folder / "market.yaml")


def _as_argument(path: Path) -> str:
    if path.resolve().is_relative_to(Path.cwd()):
        path = Path(os.path.relpath(path))
    return shlex.quote(path.as_posix())  # after a training on Windows, nodes run in WSL
