"""Each test starts a new interpreter, since a simulated cluster replaces its clocks."""

import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="simulated clusters need Linux")
COMMAND = f"{shlex.quote(sys.executable)} -m {__package__}"
ONE_INCIDENT = "--minutes 0.2"


@pytest.fixture(autouse=True)
def keep_files_in_tmp_path(tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))


def run(command, status=0):
    result = subprocess.run(shlex.split(command), cwd=Path(__file__).parents[3], capture_output=True, text=True, check=False)
    assert result.returncode == status, result.stdout + result.stderr
    return result.stdout


def event_logs(output):
    folder = Path(re.search(r"files: (.*)", output)[1])
    return {path.relative_to(folder): path.read_bytes() for path in folder.glob("*/event_log*.jsonl")}


@pytest.mark.long
@pytest.mark.parametrize(
    "options",
    [
        f"{ONE_INCIDENT} --seeds 12 --faults crash burst restore",
        f"{ONE_INCIDENT} --seeds 19 --faults takeover refuse",
        f"{ONE_INCIDENT} --seeds 1 --faults fill_disk damage_copy jump_clock",
        pytest.param("--seeds 28 --market wwwserve", id="a node that was frozen puts its engine to sleep"),
    ],
)
def test_invariants_hold_after_overlapping_faults(options):
    run(f"{COMMAND} {options}")


@pytest.mark.long
def test_invariants_hold_while_policies_hand_over():
    assert re.search(r" [1-9]\d* handovers", run(f"{COMMAND} --seeds 1 --as-trained"))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(100))
def test_invariants_hold_after_several_incidents(seed):
    run(f"{COMMAND} --seeds {seed}")


@pytest.mark.slow
def test_each_month_gets_its_own_trades_after_an_hour_without_the_keeper():
    run(f"{COMMAND} --seeds 1 --nodes 3 --start 2027-01-31T23:30 --keeper-away 60")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bug", "options", "invariant"),
    [
        ("forget_escrows", "--seeds 5 --faults crash --escrow-sellers 3", "no_escrow_or_slot_remains"),
        ("book_refunds_as_spent", "--seeds 5 --faults crash --escrow-sellers 3", "buyers_book_what_the_ledger_paid"),
        ("ignore_own_vouchers", "--seeds 3 --faults restore --escrow-sellers 0", "vouchers_pay_delivered_work_once_in_its_month"),
    ],
)
def test_a_planted_bug_in_payments_is_found(bug, options, invariant):
    assert invariant in run(f"{COMMAND} {ONE_INCIDENT} {options} --nodes 3 --rate 2 --policy constant --plant {bug}", status=1)


@pytest.mark.long
def test_a_planted_bug_in_retries_is_found_and_the_printed_command_repeats_it_with_identical_event_logs():
    first = run(f"{COMMAND} {ONE_INCIDENT} --seeds 3 --faults refuse --policy constant --plant never_replace_sellers", status=1)
    assert "requests_succeed_if_an_engine_is_able" in first
    second = run(re.search(r"repeat with: (.*)", first)[1], status=1)
    assert len(event_logs(first)) >= 4
    assert event_logs(first) == event_logs(second)
    assert re.search(r"digest \w+", first)[0] in second


@pytest.mark.parametrize(
    "seed",
    [
        5,
        *(pytest.param(seed, marks=pytest.mark.long) for seed in (6, 9)),
        *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(3000, 3100)),
    ],
)
def test_bills_match_what_machines_and_users_have_counted(seed):
    run(f"{COMMAND} --bills --seeds {seed}")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bug", "seed", "check"),
    [
        ("book_refused_starts", 3, "statements_have_the_rent_and_the_tokens"),
        ("count_events_as_tokens", 3, "keys_pay_by_their_tokens"),
        ("charge_for_needless_engines", 10, "outlays_follow_the_use"),
        ("date_by_the_system_clock", 3, "keys_pay_by_their_tokens"),
    ],
)
def test_a_planted_bug_in_bills_is_found(bug, seed, check):
    assert check in run(f"{COMMAND} --bills --seeds {seed} --plant {bug}", status=1)
