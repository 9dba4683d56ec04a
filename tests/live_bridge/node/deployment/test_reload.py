"""A reload gives what a restart with the same files gives, or is rejected."""

import json
import signal
import sys
from dataclasses import fields
from hashlib import sha256

import pytest
import yaml

from live_bridge import cli
from live_bridge.config import AT_ONCE, CapacitySettings, TradeSettings
from live_bridge.node import hang_up, serve
from live_bridge.scheduler.event_log import read
from live_bridge.scheduler.replay import replay
from tests.live_bridge.engine.helpers import RELEASES, reach, switched
from tests.live_bridge.node.deployment.helpers import log_of, reloaded, set_in
from tests.live_bridge.real_nodes import Engine, running_nodes
from wwwserve.conf import flatten
from wwwserve.reserve_model import SHIPPED

BASE = {"market": "open", "policy": RELEASES, "capacity": {"all_on_s": 0, "min_running": 0, "markup": 0.1}}
"""A node that releases its engine at once."""
HELD = {"capacity": {"all_on_s": 300}}
PRICES = [{"model": "stub", "prompt": 20, "output": 80}]
TIMEOUTS = {"start_timeout_s": 500, "stop_timeout_s": 50, "silence_timeout_s": 70, "max_turn_s": 9}
SCALED = {"max_replicas": 1, "scale_command": ["true", "{replicas}"]}
CHANGES = {
    # name: (changed settings, role, state of the engine); a role of None means that the reload is rejected
    "trained provider": (HELD | {"policy": "ppo_provider_v4"}, "provider", "serving"),
    "fixed head": (HELD | {"policy": "ppo_provider_v4:x-x-4"}, "provider", "serving"),
    "provider of another market": (HELD | {"policy": "ppo_selfish"}, "provider", "serving"),
    "fleet policy": (HELD | {"policy": "ppo_fleet_v2"}, "fleet", "serving"),
    "policy that never releases": (HELD | {"policy": "ppo_general"}, "fleet", "serving"),
    "constant that never starts": (HELD | {"policy": "constant:4-2-2"}, "fleet", "serving"),
    "paper's rules": (HELD | {"policy": "paper"}, "fleet", "serving"),
    "class": (HELD | {"policy": "examples.own_policy:Backlog"}, "provider", "serving"),
    "rule with a quote function": (HELD | {"policy": "pricing_rule+examples.own_quote:quote"}, "provider", "serving"),
    "reserve": ({"policy": "pricing_rule", "capacity": {"reserve": str(SHIPPED), "headroom": 1.5}}, "provider", "serving"),
    "as trained": ({"policy": "ppo_router", "capacity": {"all_on_s": 300, "as_trained": True}}, "provider", "serving"),
    "miss cost": ({"capacity": {"miss_cost": 0.01, "markup": 0.2}}, "provider", "serving"),
    "miss worth": ({"capacity": {"miss_worth_s": 5}, "decision_interval_s": 0.3}, "fleet", "released"),
    "purchases": ({"capacity": {"make_or_buy": False, "check_prices": False}}, "fleet", "released"),
    "limits": ({"capacity": {"target_attainment": 0.9, "min_attainment": 0.5, "max_starts_per_hour": 9}}, "fleet", "released"),
    "minimum": ({"capacity": {"min_running": 1}}, "fleet", "serving"),
    "dry run": ({"capacity": {"dry_run": True}}, "fleet", "serving"),
    "no release": ({"engine": {"release": "never"}}, "router", "serving"),
    "no commands": ({"engine": {"start_command": [], "stop_command": []}}, "router", "serving"),
    "on demand": ({"engine": {"release_after_idle_s": 0.1, "gpu": 0}}, "router", "released"),
    "engine": ({"engine": TIMEOUTS | {"cost_per_hour": 3, "aliases": ["big"], "python": sys.executable}}, "fleet", "released"),
    "prices": (
        {"trade": {"price": PRICES, "max_price": PRICES, "budget_per_day": 5, "max_owed": 9, "max_uncleared": 1}},
        "fleet",
        "released",
    ),
    "others": (
        {"trade": {"min_price": PRICES}, "duels": {"judging_enabled": False}, "log": {"level": "debug"}},
        "fleet",
        "released",
    ),
    "name": ({"engine": {"name": "renamed", "launch_args": ["--unused"]}}, "fleet", "released"),
    "no key": ({"engine": {"api_key_file": None}, "api": {"keys_file": None}}, "fleet", "released"),
    "address": ({"engine": {"url": "OTHER", "start_command": [], "stop_command": []}}, "router", "serving"),
    "replica": ({"engine": {"replicas": ["OTHER"]}}, "fleet", "released"),
    "replica set": ({"engine": {"url": "dns+OTHER", "start_command": [], "stop_command": []} | SCALED}, "fleet", "released"),
    "central rule": ({"policy": "hpa"}, None, None),
    "market": ({"market": "quotes"}, None, None),
    "list beside one engine": ({"engines": ["OTHER"]}, None, None),
    "several ways to start": ({"engine": {"launch_model": "m", "launch_command": ["true"]}}, None, None),
    "pace of a real engine": ({"engine": {"paced_slowdown": 2, "paced_noise": 0.1}}, None, None),
}


def test_the_table_changes_every_reloadable_setting():
    sections = {"capacity": CapacitySettings, "trade": TradeSettings}
    reloadable = {*AT_ONCE, *(f"{name}.{field.name}" for name, kind in sections.items() for field in fields(kind))}
    assert reloadable <= {key for change, *_ in CHANGES.values() for key, _ in flatten(change)}


async def in_force(nodes, state, logged):
    """Wait for the first engine's state; return the node's policy, role, limits, and its warnings after `logged` lines."""

    async def has_settled():
        first, *others = (await nodes.get("/status"))["engines"]
        return first["state"] == state and first["models"] and all(other["state"] == "serving" for other in others)

    await nodes.until(has_settled, 30.0)
    status = await nodes.get("/status")
    log = nodes.data_dirs[0] / "event_log.jsonl"
    replayed = replay(read(log), str(log))
    assert replayed.different is None
    scheduler = replayed.scheduler
    engines = [one for one in scheduler.engines if not one.is_paused]  # it keeps removed ones
    keys = "policy_version", "reserve_version", "policy_role", "policy_warnings", "decision_interval_s", "miss_cost", "target"
    return {key: status[key] for key in keys} | {
        "limits": scheduler.autoscaler.limits,
        "names": [engine["name"] for engine in status["engines"]],
        "engines": [(one.cost_per_s, one.idle_s, one.max_turn_s, one.node.releasable) for one in engines],
        "warnings": {line["what"] for line in log_of(nodes)[logged:] if line["level"] == "warning"},
    }


@pytest.mark.promise("R10")
@pytest.mark.parametrize("name", [pytest.param(name, marks=() if name == "dry run" else pytest.mark.e2e) for name in CHANGES])
async def test_a_reload_and_a_restart_agree(tmp_path, name):
    change, role, state = CHANGES[name]
    async with Engine() as other, switched(tmp_path, "gpu") as (_, entry):
        engine = entry | {"kind": "vllm", "metrics_interval_s": 0.1, "metrics_max_age_s": 30.0}
        async with running_nodes(tmp_path, [other], last=BASE | {"engine": engine}) as nodes:
            before = await in_force(nodes, "released", 0)
            config, logged = nodes.data_dirs[0].parent / "config.yaml", len(log_of(nodes))
            old, change = yaml.safe_load(config.read_text()), json.loads(json.dumps(change).replace("OTHER", other.url))
            merged = {key: old.get(key, {}) | value if isinstance(value, dict) else value for key, value in change.items()}
            await reloaded(nodes, "success" if role else "rejected", lambda: set_in(config, **merged))
            after_reload = await in_force(nodes, state or "released", logged)
            if role is None:
                assert after_reload == before | {"warnings": {"not reloaded"}}
                return
            assert after_reload["policy_role"] == role
            await nodes.tell(0, signal.SIGTERM)
            logged = len(log_of(nodes))
            await nodes.revive(0)
            assert await in_force(nodes, state, logged) == after_reload
            if name == "provider of another market":
                assert any("meets other terms" in line["what"] for line in log_of(nodes)[logged:])


async def test_a_restart_into_a_dry_run_starts_the_engine_that_the_node_has_released(tmp_path):
    async with switched(tmp_path, "gpu") as (engine, entry), running_nodes(tmp_path, [engine], engine=entry, last=BASE) as nodes:
        await reach(nodes, gpu="released")
        await nodes.tell(0, signal.SIGTERM)
        set_in(nodes.data_dirs[0].parent / "config.yaml", capacity={"dry_run": True})
        await nodes.revive(0)
        assert (await nodes.ask())[0] == 200


async def test_an_alias_that_a_start_would_refuse_is_rejected(tmp_path):
    async with Engine(model="a") as a, Engine(model="b") as b, running_nodes(tmp_path, [a], engine={"replicas": [b.url]}) as nodes:
        config = nodes.data_dirs[0].parent / "config.yaml"
        engine = yaml.safe_load(config.read_text())["engine"] | {"aliases": ["b"]}
        await reloaded(nodes, "rejected", lambda: set_in(config, engine=engine))
        assert "remove the alias" in (await nodes.get("/status"))["last_reload"]["message"]


async def test_a_rejected_reload_still_revokes_a_key(tmp_path):
    keys = tmp_path / "users.keys"
    line = f"{sha256(b'secret').hexdigest()} guest - "
    keys.write_text(line + "-")
    headers = [(b"authorization", b"Bearer secret")]
    async with Engine() as engine, running_nodes(tmp_path, [engine], api={"keys_file": str(keys)}) as nodes:
        assert (await nodes.ask(headers=headers))[0] == 200
        keys.write_text(line + "revoked")
        await reloaded(nodes, "rejected", lambda: set_in(tmp_path / "market.yaml", duel_rate=0.5))
        assert (await nodes.ask(headers=headers))[0] == 403


@pytest.mark.long
async def test_a_module_that_cannot_be_imported_twice_reloads_until_it_is_edited(tmp_path):
    module = tmp_path / "counted.py"
    module.write_text(
        "from prometheus_client import Counter\nfrom examples.own_policy import Backlog\nCounter('calls', 'of the policy')\n"
    )
    program = "env", f"PYTHONPATH={tmp_path}", sys.executable, "-m", "live_bridge"
    settings = {"policy": "counted:Backlog", "program": program, "last": {"market": "open"}}
    async with Engine() as engine, running_nodes(tmp_path, [engine], **settings) as nodes:
        await reloaded(nodes, "success", lambda: None)
        await reloaded(nodes, "rejected", lambda: module.write_text(module.read_text() + "EDITED = True"))


def test_a_sighup_during_the_start_is_kept_for_the_node(monkeypatch):
    def start(_):
        signal.raise_signal(signal.SIGHUP)
        return len(hang_up.received)

    monkeypatch.setattr(hang_up, "received", set())
    monkeypatch.setattr(serve, "run", start)
    assert cli.main(["serve"]) == 1
