"""Configuration of a local market: from command-line options to simulator overrides and the settings of each node.

`up` and `compare` share these options.
"""

import argparse
from pathlib import Path
from typing import Any, NamedTuple

import yaml

from live_bridge.engine.adapters import ADAPTERS
from live_bridge.tools.local_cluster import NodeProcess, node, reserve_ports
from live_bridge.tools.scenario import Episode
from wwwserve.conf import ConfigError, parse_value, with_value
from wwwserve.market.action import TIER_NAMES

FAKE_TIME_SCALE = 20.0
"""Default market seconds per wall-clock second with fake engines."""
READY_S, LAUNCH_READY_S = 300.0, 900.0
"""Startup timeouts of a node in wall-clock s, without and with an engine to start."""
STOP_S = 20.0
"""Wall-clock s between a node's SIGTERM and SIGKILL."""
SCENARIO, NODES = "wwwserve", 4
"""The default scenario and its number of nodes."""
NODE_WORD = "node."
"""Prefix of settings for nodes; all others are for the scenario."""
BESIDE = {"VLLM_ENABLE_V1_MULTIPROCESSING": "0"}
"""For engines on the same machine: by default, vLLM on CPUs starts a worker process per engine, and both busy-wait for each other
(vllm/platforms/cpu.py). A node and the engine that it starts have one thread each."""
SCHEDULERS = ("central", "omniscient", "paper_central")


class ClusterConfig(NamedTuple):
    engine: str  # a key of ADAPTERS
    time_scale: float
    nodes: int | None  # None = as many as the scenario has providers
    urls: tuple[str, ...]  # URLs of running engines
    launch_model: str | None  # model for which each node starts an engine
    overrides: dict[str, Any]  # settings of all nodes, by full key
    scenario: tuple[str, ...]  # overrides for wwwserve.agents.evaluation.record_episode

    @property
    def ready_s(self) -> float:
        """Startup timeout of a node in wall-clock s."""
        return LAUNCH_READY_S if self.launch_model else READY_S


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the arguments that `up` and `compare` share."""
    parser.add_argument(
        "--scenario", default=SCENARIO, metavar="NAME", help=f"of conf/env: providers, hardware, demand (default: {SCENARIO})"
    )
    parser.add_argument(
        "--nodes", type=int, metavar="N", help=f"number of nodes (default: {NODES} of {SCENARIO}, else all providers)"
    )
    parser.add_argument(
        "--engine",
        default="fake",
        choices=ADAPTERS,
        help="default: fake, which needs no GPU",
    )
    parser.add_argument(
        "--time-scale", type=float, metavar="X", help="market seconds per wall-clock second (default: 20 with fake engines, else 1)"
    )
    parser.add_argument("--seed", type=int, default=0, metavar="N", help="of the episode (default: 0)")
    parser.add_argument(
        "--load", type=float, default=1.0, metavar="X", help="multiplier of the scenario's arrival rates (default: 1)"
    )
    parser.add_argument("--urls", metavar="URL,URL", help="URLs of running engines, one per node")
    parser.add_argument("--launch-model", metavar="MODEL", help="let each node start an engine for this model")
    parser.add_argument(
        "--profiles", metavar="FILE,FILE", help="serving profiles by `live_bridge calibrate`, in turn (default: the scenario's)"
    )
    parser.add_argument(
        "settings",
        nargs="*",
        metavar="KEY=VALUE",
        help="settings of the scenario, market or nodes: env.horizon_s=300 market.duel_rate=0 node.log.level=debug",
    )


def read(args: argparse.Namespace) -> ClusterConfig:
    """Validate the arguments and their combination.

    errors   ConfigError
    """
    urls = _list(args.urls)
    fake = args.engine == "fake"
    time_scale = args.time_scale if args.time_scale is not None else FAKE_TIME_SCALE if fake else 1.0
    errors = []
    if not fake and bool(urls) == bool(args.launch_model):
        errors.append(("--engine", f"{args.engine} needs --urls of engines that run, or --launch-model MODEL, and not both"))
    if fake and (urls or args.launch_model):
        errors.append(("--engine", "fake starts its engines itself; leave out --urls and --launch-model"))
    if not fake and time_scale != 1.0:
        errors.append(("--time-scale", f"must be 1 with a real engine, got {time_scale:g}"))
    if not time_scale > 0.0:
        errors.append(("--time-scale", f"must be > 0, got {time_scale:g}"))
    nodes = args.nodes if args.nodes is not None else len(urls) or (NODES if args.scenario == SCENARIO else None)
    if nodes is not None and nodes < 1:
        errors.append(("--nodes", f"must be >= 1, got {nodes}"))
    if urls and nodes != len(urls):
        errors.append(("--urls", f"must name one engine per node: {nodes} nodes, got {len(urls)}"))
    mine = [word for word in args.settings if word.startswith(NODE_WORD)]
    errors += [(word, "must be node.KEY=VALUE, such as node.decision_interval_s=2") for word in mine if "=" not in word]
    if errors:
        raise ConfigError("\n".join(f"command line: {key} {rule}" for key, rule in errors))
    pairs = [word.removeprefix(NODE_WORD).partition("=") for word in mine]
    words = [f"env={args.scenario}", f"seed={args.seed}", f"load={args.load}", "stay=true"]
    words += [f"providers={nodes}"] if nodes is not None else []
    words += [f"profiles=[{','.join(_list(args.profiles))}]"] if args.profiles else []
    words += [word for word in args.settings if word not in mine]
    overrides = {key: parse_value(NODE_WORD + key, value) for key, _, value in pairs}
    return ClusterConfig(args.engine, time_scale, nodes, urls, args.launch_model, overrides, tuple(words))


def policies(text: str) -> list[str]:
    """Parse a list of policies.

    errors   ConfigError for a central scheduler: it needs a view of all nodes
    """
    names = _list(text)
    wrong = [name for name in names if name in SCHEDULERS]
    if wrong or not names:
        rule = f"{wrong[0]} is a central scheduler, not a policy for a node" if wrong else "must name at least one"
        raise ConfigError(f"command line: --policies {rule}; take paper, local_only, or a folder")
    return list(names)


def _list(text: str | None) -> tuple[str, ...]:
    return tuple(part.strip() for part in (text or "").split(",") if part.strip())


def write_node_configs(stage: ClusterConfig, episode: Episode, policy: str, folder: Path) -> list[NodeProcess]:
    """Write the config files of all nodes of an episode; the first node creates the network and keeps its ledger.

    folder   receives a subfolder per node, and terms.yaml
    """
    folder.mkdir(parents=True, exist_ok=True)
    terms = folder / "terms.yaml"
    terms.write_text(yaml.safe_dump(episode.terms, sort_keys=False), encoding="utf-8")
    count = len(episode.places)
    ports = reserve_ports(count)
    out = []
    for i, spec in enumerate(episode.places):
        node_folder = folder / f"node-{i}"
        profile = node_folder / "profile" / f"{Path(spec.profile_name).stem}.yaml"  # its name is the fake engine's model
        profile.parent.mkdir(parents=True, exist_ok=True)
        profile.write_text(yaml.safe_dump(spec.profile, sort_keys=False), encoding="utf-8")
        values = {
            "join": [] if i == 0 else [f"http://127.0.0.1:{ports[0]}"],
            "network": f"{episode.scenario}-{ports[0]}",
            "market": str(terms),
            "policy": policy,
            "slo_s": {tier: slo_s or None for tier, slo_s in zip(TIER_NAMES, spec.slo_s, strict=True)},
            "service_tier": next(tier for tier, slo_s in zip(TIER_NAMES, spec.slo_s, strict=True) if slo_s),
            "decision_interval_s": episode.decision_interval_s,
            "tick_s": episode.tick_s,
            "time_scale": stage.time_scale,
            "engine": _engine(stage, i)
            | {"profile": str(profile), "first_byte_timeout_s": episode.horizon_s, "fake_seed": count * episode.seed + i},
            # escrows last as long as in the simulator
            "ledger": {"escrow_ttl_s": 2.0 * episode.horizon_s},
            "limits": {"shutdown_grace_s": 2},
        }
        for key, value in stage.overrides.items():
            values = with_value(values, key, value)
        out.append(node(f"node-{i}", node_folder, ports[i], values, BESIDE if stage.launch_model else {}))
    return out


def _engine(config: ClusterConfig, i: int) -> dict[str, Any]:
    if config.urls:
        return {"kind": config.engine, "url": config.urls[i]}
    if config.launch_model:
        [port] = reserve_ports(1)
        return {"kind": config.engine, "url": f"http://127.0.0.1:{port}", "launch_model": config.launch_model}
    return {"kind": config.engine}
