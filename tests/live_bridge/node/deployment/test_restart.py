"""What a data folder remembers, and what a node says when a start or a reload drops a setting."""

import json
import signal
from dataclasses import asdict, replace
from hashlib import sha256

import pytest
import yaml

from live_bridge.config import DESCRIPTION_FILE, load_profile
from live_bridge.engine.api_check import WRONG_KEY
from live_bridge.engine.description import describe_settings
from live_bridge.errors import SettingsError, UserError
from live_bridge.node.command_client import node_url
from live_bridge.node.deployment.loading import load_deployment
from live_bridge.node.deployment.protections import check_protections, record_protections
from live_bridge.node.deployment.reloading import reload_deployment
from live_bridge.tools import doctor
from tests.live_bridge.node.deployment.helpers import command, log_of, reloaded, set_in, settings_in
from tests.live_bridge.real_nodes import Engine, running_nodes


def describe(folder, given):
    (folder / DESCRIPTION_FILE).write_text(json.dumps({"settings": describe_settings(settings_in(folder, given))}))


@pytest.mark.parametrize(
    ("key", "value"),
    [("api.keys_file", "users"), ("tls.cert_file", "node.pem"), ("trade.budget_per_day", 0)],
)
def test_a_protection_lasts_until_it_is_lifted_by_name(tmp_path, key, value):
    protected, plain = settings_in(tmp_path, {key: value}), settings_in(tmp_path)
    check_protections(plain, ())
    record_protections(protected, {key})
    check_protections(protected, {key})
    with pytest.raises(SettingsError, match=f"^{key}: .*or lift it with {key}="):
        check_protections(plain, ())
    check_protections(plain, {key})
    record_protections(plain, {key})
    check_protections(plain, ())


def test_an_invite_counts_as_a_protection_once_it_is_redeemed(tmp_path):
    invited = settings_in(tmp_path, {"join": ["wws1_a"]})
    record_protections(invited, {"join"})
    check_protections(settings_in(tmp_path), ())
    (tmp_path / "network.yaml").touch()
    record_protections(invited, {"join"})
    (tmp_path / "network.yaml").unlink()
    with pytest.raises(SettingsError, match="no longer be invite-only"):
        check_protections(settings_in(tmp_path), ())


@pytest.mark.parametrize("lifted", [[], ["api.keys_file=null"]])
def test_doctor_names_the_lost_keys_of_an_earlier_release_unless_the_command_lifts_them(tmp_path, capsys, lifted):
    describe(tmp_path, {"api.keys_file": "/etc/users"})
    assert doctor.run(command(tmp_path, *lifted)) == (0 if lifted else 1)
    assert ("set api.keys_file=/etc/users again" in capsys.readouterr().out) == (not lifted)


@pytest.mark.parametrize("host", ["[]", "*", "0", "0.0", "0x0", "0.0.0.0", "[::]", "::", "[::0]", "[0:0:0:0:0:0:0:0]"])
def test_each_spelling_of_all_addresses_needs_keys(tmp_path, host):
    settings = settings_in(tmp_path, {"listen": f"{host}:9000"})
    assert settings.is_closed_to_peers
    with pytest.raises(SettingsError, match="listen: anybody who reaches"):
        check_protections(settings, ())
    assert node_url(settings) == ("http://[::1]:9000" if ":" in host else "http://127.0.0.1:9000")


@pytest.mark.parametrize(
    ("given", "cause"), [({"listen": "10.0.0.8:9000"}, "listen: anybody"), ({"engine.launch_command": ["true"]}, "VLLM_API_KEY")]
)
def test_an_owner_who_wants_an_open_node_says_so_once(tmp_path, monkeypatch, given, cause):
    monkeypatch.setenv("VLLM_API_KEY", "secret")
    record_protections(settings_in(tmp_path), {"api.keys_file"})  # which agrees to no more than it has opened
    is_open = settings_in(tmp_path, given)
    with pytest.raises(SettingsError, match=f"{cause}.*api.keys_file=null"):
        check_protections(is_open, given)
    check_protections(settings_in(tmp_path, given | {"api.keys_file": "users"}), given)
    check_protections(is_open, {"api.keys_file"})
    record_protections(is_open, {"api.keys_file"})
    check_protections(is_open, given)


def test_a_reload_is_refused_if_it_cannot_apply_a_new_protection(tmp_path):
    initial = load_deployment(settings_in(tmp_path, {"policy": "paper"}), 0)
    with pytest.raises(UserError, match=r"tls\.cert_file: .*restart"):
        reload_deployment(initial, lambda: settings_in(tmp_path, {"policy": "paper", "tls.cert_file": "node.pem"}), 0)


async def test_keys_that_a_reload_adds_apply_and_end_the_visit_of_an_uninvited_peer(tmp_path):
    (tmp_path / "users").write_text(f"{sha256(b'secret').hexdigest()} ann - -\n")
    async with Engine() as own, Engine(model="other") as theirs, running_nodes(tmp_path, [own, theirs]) as nodes:
        file = nodes.data_dirs[0].parent / "config.yaml"
        assert (await nodes.ask(model="other"))[0] == 200
        await reloaded(nodes, "success", lambda: set_in(file, api={"keys_file": str(tmp_path / "users")}))
        key = [(b"x-api-key", b"secret")]
        assert [(await nodes.ask(headers=headers))[0] for headers in ([], key)] == [401, 200]
        assert (await nodes.ask(headers=key, model="other"))[0] != 200
        assert not (await nodes.get("/status"))["alive"]
        await reloaded(nodes, "rejected", lambda: set_in(file, api={}))
        assert (await nodes.ask())[0] == 401
        await reloaded(nodes, "success", lambda: set_in(file, api={"keys_file": None}))
        assert (await nodes.ask())[0] == 200


def test_a_reload_reports_a_rewritten_certificate(tmp_path):
    file = tmp_path / "node.pem"
    file.write_text("old")
    settings = settings_in(tmp_path, {"tls.cert_file": str(file), "policy": "paper"})
    initial = load_deployment(settings, 0)
    assert reload_deployment(initial, lambda: settings, 0)[1] == []
    file.write_text("renewed")
    assert reload_deployment(initial, lambda: settings, 0)[1] == ["tls.cert_file"]


async def test_a_node_reports_a_rewritten_profile(tmp_path):
    file, profile = tmp_path / "gpu.yaml", load_profile("l4_qwen3_8b")
    file.write_text(yaml.safe_dump(asdict(profile)))
    async with Engine() as engine, running_nodes(tmp_path, [engine], engine={"profile": str(file)}) as nodes:
        changed = asdict(replace(profile, kv_blocks=profile.kv_blocks + 1))
        await reloaded(nodes, "success", lambda: file.write_text(yaml.safe_dump(changed)))
        assert (await nodes.get("/status"))["last_reload"]["needs_restart"] == ["engine.profile"]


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


class GuardedEngine(Engine):
    key = b"old"

    async def _handle(self, request, response):
        if request.path.startswith("/v1") and request.header(b"authorization") != b"Bearer " + self.key:
            response.send(401, [], b"")
        else:
            await super()._handle(request, response)


async def test_a_node_names_a_refused_key_until_a_reload_brings_the_new_one(tmp_path):
    async def has_state(state):
        return (await nodes.get("/status"))["engines"][0]["state"] == state

    file = tmp_path / "engine.key"
    file.write_text("old")
    async with GuardedEngine() as engine, running_nodes(tmp_path, [engine], engine={"api_key_file": str(file)}) as nodes:
        engine.key = b"new"
        assert WRONG_KEY in (await nodes.ask())[1]["error"]["message"]
        await nodes.until(lambda: has_state("down"))
        assert WRONG_KEY in (await nodes.ask())[1]["error"]["message"]
        assert WRONG_KEY in (await nodes.get("/ready"))["error"]["message"]
        assert WRONG_KEY in str(log_of(nodes))
        await reloaded(nodes, "success", lambda: file.write_text("new"))
        await nodes.until(lambda: has_state("serving"))
        await nodes.ask()
        assert engine.asked[-1].header(b"authorization") == b"Bearer new"
