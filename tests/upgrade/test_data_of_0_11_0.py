"""The runs and the network of release 0.11.0 keep working, as tests/released/5c0e631/README.txt describes."""

import csv
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from tests.test_released import served_by
from tests.upgrade.test_data_of_0_10_0 import eventually, live_bridge, node, owed, unpack  # noqa: F401 - a fixture

pytestmark = [pytest.mark.e2e, pytest.mark.usefixtures("_unpack")]


@pytest.fixture
def _unpack(tmp_path, monkeypatch):
    unpack("5c0e631", tmp_path, monkeypatch)


def train(args):
    subprocess.run([sys.executable, "-m", "wwwserve", "train", *shlex.split(args), "tracking=none", "eval_seeds=2"], check=True)


def test_resume_auto_continues_a_stopped_run_and_finds_the_runs_of_a_sweep():
    before = sorted(Path("runs/auto").glob("**/metrics.csv"))
    agents = "agents.networks=4 agents.minibatch=64 agents.hidden=[16] agents.steps=3840"
    train(f"resume=auto env=job.yaml name=kept curve_seeds=0 {agents}")
    *updates, _evaluation = csv.DictReader(before[0].read_text().splitlines())
    assert [int(row["agent_steps"]) for row in updates] == list(range(192, 3841, 192))
    train("-m resume=auto env=tiny agents=local_only market=wwwserve seed=1,2")
    assert sorted(Path("runs/auto").glob("**/metrics.csv")) == before


@pytest.mark.parametrize(
    ("args", "facts"),
    [
        *((f"ledger audit {name}", ["88 entries, 4 accounts, 200080.0", "e5b7fee4"]) for name in ("keeper", "hidden", "backup")),
        ("ledger audit roamer", ["28 entries, 3 accounts", "e5fabd89"]),
        ("ledger settle --data-dir=heir", ["heir (0c9e8633) has signed 1.6", "hidden (ea18186e) has signed 0.5"]),
        ("statement --data-dir=hidden", ["owed by heir (0c9e8633): 1.6", "owed to heir (0c9e8633): 0.5"]),
        ("statement --data-dir=mover/network-9e49c0a1-4sy7azwz", [" 16 ", " 13.2"]),
        ("members leave --data-dir=leaver", ["it owes hidden (ea18186e) 13.2"]),
        ("replay heir/event_log.jsonl", ["2860 events, the same commands"]),
        ("replay leaver/event_log.jsonl --policy=ppo_provider_v4", ["1807 events", "29 policy queries"]),
    ],
)
def test_a_stopped_nodes_folder_is_read(live_bridge, args, facts):  # noqa: F811
    output = live_bridge(*args.split())
    assert all(fact in output for fact in facts), output


def test_members_start_without_the_keeper_and_each_voucher_is_paid_once(live_bridge):  # noqa: F811
    expected = pytest.approx({"keeper": -1.49, "heir": -2.36, "hidden": 17.05, "leaver": -13.2}, abs=0.005)
    with node("heir"), node("hidden") as hidden:
        with node("keeper"):
            assert eventually(lambda: owed(live_bridge("ledger", "settle", "--data-dir=keeper")) == expected)
        assert eventually(served_by, hidden, "a100_qwen3_32b") == "0c9e8633"
