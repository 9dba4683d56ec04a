"""The runs and the network of release 0.10.0 keep working, as tests/released/d4c3fc5/README.txt describes."""

import csv
import json
import re
import shlex
import socket
import subprocess
import sys
import tarfile
import time
from contextlib import ExitStack, suppress
from itertools import permutations
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest

from live_bridge.cli import main
from tests.live_bridge.real_nodes import PATIENCE_S
from tests.serve import serve
from tests.test_released import ROOT, served_by
from wwwserve import RunConfig, configure, scenario, train
from wwwserve.agents.training.cli import resumed
from wwwserve.conf import read_yaml

pytestmark = pytest.mark.e2e
uses_signed_ports = pytest.mark.xdist_group("network of 0.10.0")

IDS = {"keeper": "e5ab228c", "heir": "e63f417e", "hidden": "29aec1e3"}
MODELS = {"keeper": "l4_qwen3_4b", "heir": "a100_qwen3_32b", "hidden": "a100_qwen3_8b"}
OWED = {"keeper": -0.2578, "heir": 501.5722, "hidden": -501.3144}


def unpack(commit, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with tarfile.open(ROOT / f"tests/released/{commit}/data.tar.gz") as archive:
        archive.extractall(filter="data")
    for file in tmp_path.glob("*/control"):  # its port may be somebody else's
        file.unlink()


@pytest.fixture(autouse=True)
def _unpack(tmp_path, monkeypatch):
    unpack("d4c3fc5", tmp_path, monkeypatch)


@pytest.fixture
def live_bridge(capsys):
    def run(*args, status=0):
        assert main(list(args)) == status, capsys.readouterr()
        return capsys.readouterr().out

    return run


def node(name):
    return serve(sys.executable, "-m", "live_bridge", "serve", f"--config={name}.yaml")


def get(url):
    with urlopen(url) as reply:
        return json.load(reply)


def eventually(query, *args):
    """Return the first true result. A node answers with errors until it has heard from its peers."""
    deadline = time.monotonic() + PATIENCE_S
    while time.monotonic() < deadline:
        with suppress(HTTPError):
            if result := query(*args):
                return result
        time.sleep(0.1)
    return query(*args)


def owed(settlement):
    return {name: float(amount) for name, amount in re.findall(r"(?m)^(\w+) \(\w+\) +\d.* (\S+)$", settlement)}


def assert_all_pairs_trade(**urls):
    for buyer, seller in permutations(urls, 2):
        assert eventually(served_by, urls[buyer], MODELS[seller]) == IDS[seller]


@pytest.mark.parametrize(("source", "step"), [("lengths_run", 768), ("lengths_run/replaced/2027-01-01_05-17-35", 384)])
def test_a_run_continues_without_its_scenario_file_log_and_warm_start(source, step, tmp_path):
    run = configure(RunConfig, resumed([f"resume={source}", "agents.steps=960"]))
    assert run.env.workloads == scenario("lengths_run/kept/card.yaml").workloads
    assert train(run, tmp_path / "more").agent_steps == 960
    earlier, rows = (csv.DictReader(Path(folder, "metrics.csv").read_text().splitlines()) for folder in (source, "more"))
    updates = [row["train/wall_s"] for row in rows if row["train/wall_s"]]
    kept = [row["train/wall_s"] for row in earlier if row["train/wall_s"]]
    assert updates[: -(960 - step) // 192] == kept


def test_resume_auto_finds_a_killed_run_and_logs_each_update_once():
    folder = Path("runs/auto/460cf9768c0d")
    before = list(csv.DictReader((folder / "metrics.csv").read_text().splitlines()))
    command = (
        "wwwserve train resume=auto env=job.yaml name=kept tracking=none eval_seeds=2 curve_seeds=0 "
        "agents.networks=4 agents.minibatch=64 'agents.hidden=[16]' agents.steps=5760"
    )
    subprocess.run([sys.executable, "-m", *shlex.split(command)], check=True)
    after = list(csv.DictReader((folder / "metrics.csv").read_text().splitlines()))
    *updates, _evaluation = after
    assert [int(row["agent_steps"]) for row in updates] == list(range(192, 5761, 192))
    kept = [old["agent_steps"] for old, new in zip(before, after, strict=False) if old.items() <= new.items()]
    assert kept[-1] == "4416"
    assert read_yaml(folder / "kept/card.yaml")["reproduce"].count("wwwserve train") == 3


@pytest.mark.parametrize("folder", ["keeper", "heir", "backup"])
def test_a_ledger_passes_its_audit(live_bridge, folder):
    audit = live_bridge("ledger", "audit", f"{folder}/ledger.sqlite")
    for fact in "92 entries, 3 accounts, 120060.000000", "1 open holds", "head 23cee2a1", "trades: 12, 5.135600":
        assert fact in audit


def test_a_backup_settles_at_the_rate_of_its_stored_settings(live_bridge):
    Path("backup/rate.json").unlink()
    settlement = live_bridge("ledger", "settle", "--data-dir=backup")
    assert owed(settlement) == OWED
    for pattern in r"hidden \S+ +20000\.0", r"invoice 1 .* 100\.0", "at 250 credits", r"501\.314400 +2\.01":
        assert re.search(pattern, settlement)


@pytest.mark.parametrize(("folder", "events"), [("keeper", 867), ("heir", 749), ("hidden", 666)])
def test_an_event_log_replays(live_bridge, folder, events):
    assert f"{events} events, the same commands" in live_bridge("replay", f"{folder}/event_log.jsonl")


def test_a_replay_repeats_policy_queries_or_names_the_policy_that_ran(live_bridge):
    assert "11 policy queries" in live_bridge("replay", "heir/event_log.jsonl", "--policy=./lengths_run/kept")
    assert "93004385ba72" in live_bridge("replay", "keeper/event_log.jsonl", "--policy=ppo_provider_v4", status=1)


@uses_signed_ports
def test_the_network_restarts_returns_the_escrow_and_trades(live_bridge):
    with node("keeper") as keeper, node("heir") as heir, node("hidden") as hidden:
        assert get(f"{keeper}/status")["policy_version"]["checksum"] == "dce8c06545fc"
        assert eventually(lambda: not any(escrow for *_, escrow in get(f"{keeper}/ledger/v1/accounts")["accounts"].values()))
        assert owed(live_bridge("ledger", "settle", "--data-dir=keeper")) == OWED
        for name, earned in ("keeper", 1.54), ("heir", 2.76), ("hidden", 0.8356):
            rows = list(csv.DictReader(live_bridge("statement", "--csv", f"--data-dir={name}").splitlines()))
            assert [sum(float(row[key] or 0) for row in rows) for key in ("sold", "earned")] == pytest.approx([4, earned])
        assert_all_pairs_trade(keeper=keeper, heir=heir, hidden=hidden)
        assert eventually(lambda: len(re.findall(r"(?m) \d+\.\d+\.\d+$", live_bridge("members", "--data-dir=keeper"))) == 3)


@uses_signed_ports
def test_an_amendment_keeps_every_balance_and_members_then_trade_without_the_keeper(live_bridge):
    def balances():
        return {account[:8]: sum(row) for account, row in get(f"{keeper}/ledger/v1/accounts")["accounts"].items()}

    def vouchers():
        account = get(f"{heir}/status")["id"]
        return get(f"{keeper}/ledger/v1/vouchers?account={account}")["vouchers"]

    with ExitStack() as members:
        with node("keeper") as keeper:
            before = balances()
            amend = "members", "amend", "keeper/terms.yaml", "--data-dir=keeper"
            assert "upgrade and start" in live_bridge(*amend), "the others have not run this release yet"
            heir, hidden = (members.enter_context(node(name)) for name in ("heir", "hidden"))
            assert eventually(lambda: "now pay by voucher" in live_bridge(*amend))
            assert balances() == before
            for name in IDS:
                assert owed(live_bridge("ledger", "settle", f"--data-dir={name}")) == OWED
        assert_all_pairs_trade(heir=heir, hidden=hidden)
        heir_spent, hidden_spent = (round(1e6 * get(f"{url}/status")["trade"]["spent"]) for url in (heir, hidden))
        assert heir_spent != hidden_spent
        with node("keeper") as keeper:
            assert eventually(lambda: len(vouchers()) == 2)
            gains = {name: balances()[account] - before[account] for name, account in IDS.items()}
            assert gains == {"keeper": 0, "heir": hidden_spent - heir_spent, "hidden": heir_spent - hidden_spent}
            assert "3 accounts, 120060.000000" in live_bridge("ledger", "audit", keeper)


@uses_signed_ports
def test_the_successor_takes_over_with_the_same_debts(live_bridge):
    with node("heir") as heir:
        live_bridge("members", "takeover", "--data-dir=heir")
        with node("hidden") as hidden:
            for name in "heir", "hidden":
                assert owed(live_bridge("ledger", "settle", f"--data-dir={name}")) == OWED
            assert_all_pairs_trade(heir=heir, hidden=hidden)


def test_a_node_whose_network_is_gone_starts_alone_at_its_own_rate():
    with socket.socket() as nobody:  # in place of its peer, whose port may be somebody else's
        nobody.bind(("127.0.0.1", 0))
        Path("roamer/peers").write_text(f"http://127.0.0.1:{nobody.getsockname()[1]}\n")
        with node("roamer") as url:
            assert served_by(url, "l4_qwen3_4b") == "68d81754"
            assert get(f"{url}/ledger/v1/rate")["credits_per_unit"] == 125.5
