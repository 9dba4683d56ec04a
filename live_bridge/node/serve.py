"""`live_bridge serve`: run one node with settings from the command line until a signal stops it."""

import argparse
import gc
import socket
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from live_bridge.config import FIRST, StatedSettings, read_settings, setting_docs
from live_bridge.data_folder import is_member
from live_bridge.event_loop import raise_open_file_limit, run_loop
from live_bridge.node.deployment.market import check_nothing_is_owed
from live_bridge.node.deployment.protections import check_costs, check_protections
from live_bridge.node.deployment.setup import node_settings, read_plan
from live_bridge.node.memory import releasing_memory
from live_bridge.node_plan import NodePlan
from wwwserve.agents.policies.serving_setup import AS_TRAINED, MarketChoice
from wwwserve.conf import ConfigError, flatten, parse_value, read_yaml
from wwwserve.games import OPEN

if TYPE_CHECKING:
    from live_bridge.network.joining import PendingJoin
    from live_bridge.node.node import Node

OPTIONS = {
    "--policy": "policy",
    "--listen": "listen",
    "--advertise": "advertise",
    "--public": "members.address",
    "--name": "name",
    "--data-dir": "data_dir",
    "--network": "network",
    "--profile": "engine.profile",
    "--launch-model": "engine.launch_model",
}
"""Command-line options for the most common settings."""
FIRST_PACED_PORT = 8000
COLLECT = (20_000, 20, 20)
"""Allocations between two runs of the cyclic garbage collector: requests in flight are not garbage."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--config", type=Path, metavar="FILE", help="YAML file of settings that differ from conf/live/node.yaml")
    parser.add_argument(
        "--engine",
        metavar="URL",
        action="append",
        help="an engine's URL, dns+URL for an engine at each address of its host, or `fake` or `paced` for one without a GPU; "
        "may be repeated",
    )
    parser.add_argument(
        "--join", metavar="TOKEN|URL", action="append", help="an invite, or the URL of a node; URLs may be repeated"
    )
    parser.add_argument(
        "--as-trained",
        action="store_true",
        help="capacity.as_trained=true, which is the default for a trained policy that you name",
    )
    for option, key in OPTIONS.items():
        parser.add_argument(option, dest=key, metavar="VALUE", help=f"the setting {key}")
    parser.add_argument("settings", nargs="*", metavar="KEY=VALUE", help="any setting below, such as decision_interval_s=2")


def HELP() -> str:  # noqa: N802 - a constant that is worked out when it is asked for
    """Return the help text that lists every setting with its default and meaning."""
    rows = sorted(setting_docs(), key=lambda row: FIRST.index(row[0]) if row[0] in FIRST else len(FIRST))
    lines = [f"  {key:<26} {value:<24} {meaning}" for key, value, meaning in rows]
    first, others = "\n".join(lines[: len(FIRST)]), "\n".join(lines[len(FIRST) :])
    return f"main settings, with defaults and units:\n{first}\n\nall others:\n{others}"


def overrides(args: argparse.Namespace) -> dict[str, Any]:
    """Return the settings given on the command line, by full key.

    errors   ConfigError for an argument that is not KEY=VALUE
    """
    out: dict[str, Any] = {key: getattr(args, key) for key in OPTIONS.values() if getattr(args, key) is not None}
    if getattr(args, "as_trained", False):
        out[AS_TRAINED] = True
    if args.join:
        out["join"] = args.join
    named = [args.engine] if isinstance(args.engine, str) else args.engine or []
    engines = [{"kind" if engine in ("fake", "paced") else "url": engine} for engine in named]
    if len(engines) > 1:
        for number, engine in enumerate(engines):
            if engine.get("kind") == "paced":
                engine["url"] = f"http://127.0.0.1:{FIRST_PACED_PORT + number}"
        out["engines"] = engines
    elif engines:
        out |= {f"engine.{key}": value for key, value in engines[0].items()}
    for word in args.settings:
        key, equals, value = word.partition("=")
        if not equals or not key:
            raise ConfigError(f"command line: {word} must be KEY=VALUE, such as decision_interval_s=2")
        out[key] = parse_value(key, value)
    return out


def settings_reader(args: argparse.Namespace, of_network: MarketChoice | None = None) -> Callable[[], NodePlan]:
    """Return a function that reads the settings again. It refuses a file that has lost its content, as after a failed write."""

    def content() -> tuple[bool, bool]:
        values = dict(flatten(read_yaml(args.config) if args.config else {}))
        return bool(values), any(map(values.get, ("engines", "engine.url", "engine.kind", "engine.launch_model")))

    had_settings, had_engines = content()

    def read() -> NodePlan:
        nonlocal had_settings, had_engines
        has_settings, has_engines = content()
        if (had_settings and not has_settings) or (had_engines and not has_engines):
            what = "names no engine any more" if has_settings else "is empty"
            raise ConfigError(f"{args.config}: {what}; restore it and reload, or restart the node to use the defaults")
        settings = node_settings(args.config, overrides(args), of_network)
        check_protections(settings, settings.given)
        check_costs(settings)
        had_settings, had_engines = has_settings, has_engines
        return settings

    return read


def run(args: argparse.Namespace) -> int:
    """Run a node; return when it has stopped. After a late join, a node with the network's terms takes over its sockets."""
    sockets: list[socket.socket] = []
    while True:
        node = _build_node(args)
        node.sockets = sockets
        raise_open_file_limit(2 * node.settings.limits.max_connections)  # a request takes two
        gc.freeze()  # exclude loaded modules from garbage collection
        gc.set_threshold(*COLLECT)
        status = run_loop(releasing_memory(node.run()))
        if not node.is_restarting:
            return status
        sockets = node.sockets


def _build_node(args: argparse.Namespace) -> "Node":
    from live_bridge.node.deployment.network_market import market_of_network
    from live_bridge.node.node import Node

    stated = read_settings(args.config, overrides(args))
    check_protections(stated, stated.given)
    check_nothing_is_owed(stated)
    pending, of_network = None, None
    if stated.asks_for_invites or is_member(stated):
        pending = _enrol(args, stated)
    else:
        of_network = run_loop(market_of_network(stated))
    if pending and not (stated.market or is_member(stated)):
        args = argparse.Namespace(**vars(args) | {"settings": [*args.settings, f"market={OPEN.market}"]})
        stated = replace(stated, market=OPEN.market)
    plan = read_plan(stated, of_network)
    check_costs(plan)
    return Node(plan, settings_reader(args, of_network), pending)


def _enrol(args: argparse.Namespace, stated: StatedSettings) -> "PendingJoin | None":
    """Found a network or redeem an invite; return what is left to do. Wrong settings are refused before either."""
    from live_bridge.network.joining import PendingJoin, restore_agreed_settings, try_enrol

    restore_agreed_settings(Path(stated.data_dir))
    if stated.join:  # until the terms are known: only this market accepts all settings under `trade`
        stated = replace(stated, market=stated.market or OPEN.market)
    plan = read_plan(stated)
    error = run_loop(try_enrol(plan))
    return PendingJoin(plan, error, partial(_check_as_member, args)) if error else None


def _check_as_member(args: argparse.Namespace) -> None:
    from live_bridge.network.joining import check_agreed_settings
    from live_bridge.network.roster import Roster
    from live_bridge.node.deployment.loading import load_deployment

    settings = node_settings(args.config, overrides(args))
    check_costs(settings)
    check_agreed_settings(settings, load_deployment(settings, 0).terms, Roster.load(Path(settings.data_dir)))
