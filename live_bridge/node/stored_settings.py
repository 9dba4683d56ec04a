"""The settings of a node's last run, for commands that read its data folder."""

import os
from pathlib import Path
from typing import Any

import orjson

from live_bridge.config import (
    DESCRIPTION_FILE,
    DNS_PREFIX,
    NETWORK_FILE,
    UNSTATED_OF_ENGINE,
    NodeSettings,
    StatedSettings,
    defaults,
    given_keys,
    read_settings,
)
from live_bridge.data_folder import agreed_settings, with_agreed_settings
from live_bridge.errors import UserError
from live_bridge.node.deployment.setup import read_plan
from live_bridge.node_plan import NodePlan
from live_bridge.variables import as_written
from wwwserve.conf import flatten

_OF_COMMANDS = ("listen", "advertise", "network", "service_tier", "api.keys_file", "slo_s.", "tls.", "ledger.")
"""Prefixes of the keys that commands use. A policy or profile is not among them, so its files need not exist any more."""
_OF_CARDS = ("slo_s.", "ttft_s.", "tpot_s.", "service_tier")
"""Where the last run had the default of these, a card must not replace it."""
_REAL_TIME = {"time_scale": 1.0}
"""A command runs no market clock, and a network's faster one is only valid with the node's fake engines."""


def stored_overrides(data_dir: Path) -> dict[str, Any]:
    """Return the settings of the last run that differ from the defaults, by full key; empty if this user can read none."""
    path = data_dir / DESCRIPTION_FILE
    try:
        description = orjson.loads(path.read_bytes())
        stored = dict(flatten(description["settings"]))
        engines = _without_repeated_replicas([UNSTATED_OF_ENGINE | engine["entry"] for engine in description["engines"]])
        stored |= dict(flatten({"engine": engines[0]})) if len(engines) == 1 else {"engines": engines}
    except FileNotFoundError, NotADirectoryError, PermissionError:
        return {}
    except OSError, ValueError, LookupError, TypeError, AttributeError:
        raise UserError(f"{path}: is damaged; restart the node, which writes it again, or delete it") from None
    if stored.get("capacity.as_trained"):
        stored = {key: value for key, value in flatten(defaults()) if key.startswith(_OF_CARDS)} | stored
    if (data_dir / NETWORK_FILE).exists():  # the terms are in the folder, which may have moved
        stored.pop("market", None)
    return stored | {"data_dir": as_written(str(data_dir))}


def _without_repeated_replicas(entries: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """A data folder describes each replica, but settings list their set once."""
    by_set = {one["url"] if one.get("url", "").startswith(DNS_PREFIX) else number: one for number, one in enumerate(entries)}
    return [*by_set.values()]


def working_directory(data_dir: Path) -> str:
    """Return the folder from which the last run found its policy, or else the current one. The description must be readable."""
    stored: str = orjson.loads((data_dir / DESCRIPTION_FILE).read_bytes()).get("working_directory", ".")
    return stored if os.access(stored, os.X_OK) else "."


def joined_url(data_dir: Path) -> str | None:
    """Return the URL of the ledger or node that the last run joined without an invite."""
    stored = stored_overrides(data_dir)
    url: str | None = stored.get("ledger.url") or next(iter(stored.get("join", ())), None)
    return url


def data_folder(config: Path | None, data_dir: str | Path | None) -> Path:
    """Return the folder that --config and --data-dir select."""
    return Path(data_dir or read_settings(config, _REAL_TIME, needs_secrets=False).data_dir)


def command_settings(config: Path | None, data_dir: str | Path | None) -> NodeSettings:
    """Return a node's addresses, tiers, certificates and ledger: as `config` sets them, or else as stored."""
    stated = _stated(config, data_dir, _OF_COMMANDS)
    return with_agreed_settings(stated, agreed_settings(stated))


def command_plan(config: Path | None, data_dir: str | Path | None) -> NodePlan:
    """As `command_settings`, but also with the node's market and the cost of a miss."""
    return read_plan(_stated(config, data_dir, (*_OF_COMMANDS, "market", "capacity.miss_cost")))


def _stated(config: Path | None, data_dir: str | Path | None, used: tuple[str, ...]) -> StatedSettings:
    folder = data_folder(config, data_dir)
    given = given_keys(config, {})
    stored = {key: value for key, value in stored_overrides(folder).items() if key.startswith(used) and key not in given}
    return read_settings(config, stored | _REAL_TIME | {"data_dir": as_written(str(folder))}, needs_secrets=False)
