"""What a data folder remembers, and what a node says when a start or a reload drops a setting."""

import argparse
import json
import signal
from dataclasses import asdict, replace

import pytest
import yaml

from live_bridge import serve
from live_bridge.config import DESCRIPTION_FILE, load_profile, merged_settings
from live_bridge.deployment.loading import load_deployment
from live_bridge.deployment.protections import protection_warnings, record_protections
from live_bridge.deployment.reloading import reload_deployment
from live_bridge.deployment.setup import node_settings
from live_bridge.engine.description import describe_settings
from live_bridge.tools import doctor
from live_bridge.tools.doctor import node_url
from tests.live_bridge.deployment.helpers import log_of, reloaded, set_in
from tests.live_bridge.real_nodes import Engine, running_nodes


def settings_in(folder, given=None):
    return node_settings(None, {"data_dir": str(folder), **(given or {})})


def command(folder, *words):
    parser = argparse.ArgumentParser()
    serve.add_arguments(parser)
    return parser.parse_args(["--data-dir", str(folder), "--engine", "fake", "--listen", "127.0.0.1:0", *words])


def describe(folder, given):
    (folder / DESCRIPTION_FILE).write_text(json.dumps({"settings": describe_settings(settings_in(folder, given))}))


@pytest.mark.parametrize(
    ("key", "value"),
    [("api.keys_file", "users"), ("tls.cert_file", "node.pem"), ("trade.budget_per_day", 0), ("join", ["wws1_a"])],
)
def test_a_lost_protection_is_reported_until_it_is_turned_off_by_name(tmp_path, key, value):
    protected, plain = settings_in(tmp_path, {key: value}), settings_in(tmp_path)
    assert not protection_warnings(plain, 1)
    record_protections(protected, {key})
    assert not protection_warnings(protected, 1)
    record_protections(plain, ())
    assert [*protection_warnings(plain, 1)] == [key]
    assert not protection_warnings(plain, 1, {key})
    record_protections(plain, {key})
    assert not protection_warnings(plain, 1)


@pytest.mark.parametrize("confirmation", [[], ["api.keys_file=null"]])
def test_doctor_warns_of_the_lost_keys_of_an_earlier_release_unless_the_command_confirms_that(tmp_path, capsys, confirmation):
    describe(tmp_path, {"api.keys_file": "users"})
    assert doctor.run(command(tmp_path, *confirmation)) == 0
    assert ("users   warn   api.keys_file: " in capsys.readouterr().out) == (not confirmation)


@pytest.mark.parametrize("host", ["[]", "*", "0", "0.0", "0x0", "0.0.0.0", "[::]", "::", "[::0]", "[0:0:0:0:0:0:0:0]"])
def test_each_spelling_of_all_addresses_gets_the_warning(tmp_path, host):
    settings = merged_settings(None, {"data_dir": str(tmp_path), "listen": f"{host}:9000"})
    assert settings.is_closed_to_peers
    assert [*protection_warnings(settings, 9000)] == ["listen"]
    assert node_url(settings) == ("http://[::1]:9000" if ":" in host else "http://127.0.0.1:9000")


def test_a_reload_reports_a_rewritten_certificate(tmp_path):
    file = tmp_path / "node.pem"
    file.write_text("old")
    settings = settings_in(tmp_path, {"tls.cert_file": str(file), "policy": "paper"})
    initial = load_deployment(settings, 0)
    assert reload_deployment(initial, lambda: settings, 0)[1] == []
    file.write_text("renewed")
    assert reload_deployment(initial, lambda: settings, 0)[1] == ["tls.cert_file"]


async def test_a_node_reports_a_rewritten_profile_and_a_dropped_limit(tmp_path):
    file, profile = tmp_path / "gpu.yaml", load_profile("l4_qwen3_8b")
    file.write_text(yaml.safe_dump(asdict(profile)))
    own = {"trade": {"budget_per_day": 5}}
    async with Engine() as engine, running_nodes(tmp_path, [engine], engine={"profile": str(file)}, last=own) as nodes:
        file.write_text(yaml.safe_dump(asdict(replace(profile, kv_blocks=profile.kv_blocks + 1))))
        await reloaded(nodes, "success", lambda: set_in(nodes.data_dirs[0].parent / "config.yaml", trade={}))
        status = await nodes.get("/status")
        assert status["last_reload"]["needs_restart"] == ["engine.profile"]
        assert any(problem["text"].startswith("trade.budget_per_day") for problem in status["problems"])
        await nodes.tell(0, signal.SIGTERM)
        await nodes.revive(0)
        assert sum(line["what"].startswith("trade.budget_per_day") for line in log_of(nodes)) == 2


async def test_a_reload_or_a_start_that_confirms_a_change_does_not_ask_for_that(tmp_path):
    own = {"trade": {"budget_per_day": 5, "max_owed": 5}}
    async with Engine() as engine, running_nodes(tmp_path, [engine], last=own) as nodes:
        file = nodes.data_dirs[0].parent / "config.yaml"
        await reloaded(nodes, "success", lambda: set_in(file, trade={"budget_per_day": None, "max_owed": 5}))
        await nodes.tell(0, signal.SIGTERM)
        set_in(file, trade={"max_owed": None})
        await nodes.revive(0)
        assert not [line for line in log_of(nodes) if line["what"].startswith("trade.")]
        assert not (await nodes.get("/status"))["problems"]


async def test_a_reload_sends_the_engine_its_new_key(tmp_path):
    file = tmp_path / "engine.key"
    file.write_text("old")
    async with Engine() as engine, running_nodes(tmp_path, [engine], engine={"api_key_file": str(file)}) as nodes:
        await reloaded(nodes, "success", lambda: file.write_text("new"))
        await nodes.ask()
        assert engine.asked[-1].header(b"authorization") == b"Bearer new"
