"""Commands that read a node's folder use the settings of its last run."""

import asyncio
import csv
import json
import tarfile
from pathlib import Path

import pytest

from live_bridge import cli
from live_bridge.config import DESCRIPTION_FILE, load_terms
from live_bridge.engine.description import describe_engine, describe_settings
from live_bridge.errors import UserError
from live_bridge.ledger import rate
from live_bridge.node.deployment.market import store_market
from live_bridge.node.deployment.setup import node_settings
from live_bridge.node.stored_settings import command_settings, stored_overrides
from tests.live_bridge.real_nodes import Engine, running_nodes


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def unpack(commit):
    """Put a release's stopped nodes where none of their stored paths is valid."""
    with tarfile.open(Path(__file__).parents[1] / "released" / commit / "data.tar.gz") as archive:
        archive.extractall("moved", [one for one in archive if not one.name.endswith("/control")], filter="data")


def store(folder, overrides):
    settings = node_settings(None, {"data_dir": str(folder)} | overrides)
    description = {"settings": describe_settings(settings), "engines": [*map(describe_engine, settings.per_engine())]}
    (folder / DESCRIPTION_FILE).write_text(json.dumps(description))
    store_market(settings, load_terms(settings.market))
    return settings


def test_a_stopped_keeper_of_0_8_0_and_its_backup_settle_at_its_rate(capsys):
    unpack("9f4d8fe")
    assert cli.main(["ledger", "backup", "moved/keeper", "copy"]) == 0
    for folder in "moved/keeper", "copy":
        assert cli.main(["ledger", "settle", "--rate=1", f"--data-dir={folder}"]) == 0
        out, err = capsys.readouterr()
        assert "0.414593" in out and "network's rate of 380" in err
    assert cli.main(["ledger", "settle", "--csv", "--data-dir=moved/backup"]) == 0
    out, err = capsys.readouterr()
    assert "stores no rate" in err and {row["currency"] for row in csv.DictReader(out.splitlines())} == {""}


@pytest.mark.parametrize("command", ["statement", "ledger settle", "members", "invite", "pause", "ledger pay 01234567 1"])
@pytest.mark.long
def test_commands_accept_a_default_folder_with_a_faster_clock(command, capsys):
    unpack("9f4d8fe")
    Path("moved/keeper").rename(".live_bridge")
    status = cli.main(command.split())
    assert status == 0 if command in {"statement", "ledger settle"} else "answers there" in capsys.readouterr().err


def test_a_former_ledger_is_named_as_such_and_settles_at_its_own_rate(capsys):
    unpack("e63a4f7")
    folder = Path("moved/alone")
    (folder / rate.FILE).rename(folder / rate.OWN_FILE)
    Path("moved/keeper", rate.FILE).rename(folder / rate.FILE)
    assert cli.main(["ledger", "settle", "--rate=1", f"--data-dir={folder}"]) == 0
    err = capsys.readouterr().err
    assert "joined another network" in err and "rate of 125.5" in err


def test_a_config_file_overrides_only_the_stored_settings_that_it_names(tmp_path):
    served = store(tmp_path, {"network": "lab", "ledger.url": "https://old", "tls.ca_file": str(tmp_path / "ca.pem")})
    Path("node.yaml").write_text("ledger: {url: 'https://new'}")
    settings = command_settings(Path("node.yaml"), tmp_path)
    assert (settings.network, settings.tls, settings.ledger.url) == ("lab", served.tls, "https://new")


@pytest.mark.parametrize(
    "overrides",
    [
        {"engine.kind": "fake", "time_scale": 5, "ttft_s": 4},
        {"engines": ["http://a", "http://b"], "engine.kind": "vllm", "engine.priority_scheduling": True},
        {"engine.profile": "a100_qwen3_8b", "engine.cost_per_hour": 1},
        {"engines": ["http://a", {"url": "http://b", "profile": "a100_qwen3_8b"}]},
    ],
)
def test_the_stored_settings_rebuild_those_of_the_run(tmp_path, overrides):
    served = store(tmp_path, overrides)
    assert node_settings(None, stored_overrides(tmp_path)).per_engine() == served.per_engine()


@pytest.mark.parametrize("text", ["", "[]", '{"settings": 1, "engines": [1]}'])
def test_damaged_stored_settings_are_refused(tmp_path, text):
    (tmp_path / DESCRIPTION_FILE).write_text(text)
    with pytest.raises(UserError, match="is damaged"):
        command_settings(None, tmp_path)


async def test_commands_do_not_need_files_that_only_the_node_uses(tmp_path):
    Path("moved.yaml").write_text("{tls: {ca_file: gone.pem, cert_file: gone.pem}, market: gone.yaml, capacity: {reserve: gone}}")
    async with Engine() as engine, running_nodes(tmp_path, [engine, engine]) as nodes:
        [payee] = (await nodes.get("/status"))["alive"]
        for command in "statement", "ledger settle", f"ledger pay {payee} 1":
            args = [*command.split(), "--config=moved.yaml", f"--data-dir={nodes.data_dirs[0]}"]
            assert await asyncio.to_thread(cli.main, args) == 0
