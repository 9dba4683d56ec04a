"""The checkout gives the results of the last release, and the comparison finds known breaks."""

import pytest

from tests.upgrade.compare import corrections_since, differences, report, run_all
from tests.upgrade.revisions import LAST_RELEASE, RELEASES, ROOT

ACCEPTED = {"outcome": "accepted", "rate": 1}
REFUSED = {"outcome": "refused", "message": "no header"}


@pytest.mark.e2e
def test_the_checkout_differs_from_the_last_release_only_by_corrected_results(tmp_path):
    releases, new, truths = run_all(LAST_RELEASE, None, tmp_path)
    assert not report(releases, new, truths, corrections_since(LAST_RELEASE))
    assert not {name: result for name, result in new.items() if result["outcome"] in {"crashed", "unsupported"}}
    assert not {name: result for name, result in new.items() if name.startswith("shipped") and result["outcome"] == "refused"}
    accepted = {name.partition(":")[0] for name, result in new.items() if result["outcome"] == "accepted"}
    assert accepted == {"counts", "requests", "lengths", "plan", "stored", "shipped", "reload", "outputs"}


@pytest.mark.slow
def test_the_comparison_finds_what_0_10_0_broke(tmp_path):
    lines = report(*run_all("0.9.0", "0.10.0", tmp_path), {})
    for start in (
        "counts: counter over 1 day, column total_requests: mean rate",
        "counts: memory beside chat: mean rate",
        "counts: short gap, column requests, zero_gaps=True: mean rate",
        "shipped: market=legacy/wwwserve: accepted -> refused",
        "shipped: recording envs/wwwserve/demand/azure2024_conv.csv: accepted -> refused",
        "shipped: trace envs/wwwserve/traces/azure-conversation.csv: accepted -> refused",
        "reload: other terms: revoked key 403 -> 200",
        "reload: a class that imports only once: revoked key 403 -> 200",
    ):
        assert any(line.startswith(start) for line in lines), start


@pytest.mark.slow
def test_the_comparison_finds_what_0_11_0_broke(tmp_path):
    lines = report(*run_all("0.10.0", "0.11.0", tmp_path), corrections_since("0.10.0"))
    for start in (
        "lengths: num_requests as gauge, CSV: requests 61",
        "requests: num_requests as gauge, CSV: accepted -> refused",
        "requests: message_id as repeating ids, CSV: requests 61 -> 5",
        "requests: bucket_start as Unix minutes, CSV: accepted -> refused",
        "counts: ramp over 6 hours, column requests: accepted -> refused",
        "stored: a search of 0.10.0: exit status 0 -> 2",
    ):
        assert any(line.startswith(start) for line in lines), start


@pytest.mark.slow
def test_the_comparison_finds_the_outputs_that_0_13_0_changed(tmp_path):
    lines = report(*run_all("0.12.0", "0.13.0", tmp_path), {})
    assert {
        "outputs: evaluation > requests.csv > attained: column 23 -> column 25",
        "outputs: node > /metrics > wwwserve_time_to_first_token_seconds_count > labels: {} -> {stream}",
        "outputs: engine > launch_command > environment > VLLM_USE_DEEP_GEMM: added as 0",
        "outputs: engine > launch_model > POST /v1/chat/completions lowered priority > headers > x-vllm-priority: 100 -> 2",
    } <= set(lines)


@pytest.mark.parametrize(
    ("earlier", "last", "new", "fails"),
    [
        (1, 3, 1, False),
        (1, 3, 3, True),
        (1, 1, None, True),
        (2, 1, 2, True),
        (2, None, 2, False),
        (3, 3, 4, True),
        (3, 3, 3, False),
    ],
)
def test_the_truth_decides_whatever_is_listed_as_corrected(earlier, last, new, fails):
    earlier, last, new = ({"case": ACCEPTED | {"rate": rate} if rate else REFUSED} for rate in (earlier, last, new))
    truths = {"case": {"meant": {"rate": 1}, "another meaning": {"rate": 2}}}
    corrections = {"Listed": ["*"]} if last != new else {}
    assert bool(report({"earlier": earlier, "last": last}, new, truths, corrections)) == fails


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        (ACCEPTED, ACCEPTED | {"rate": 2}, ["case: rate 1 -> 2"]),
        (ACCEPTED, {"outcome": "accepted"}, ["case: rate 1 -> None"]),
        (ACCEPTED, REFUSED, ["case: accepted -> refused (no header)"]),
        (REFUSED, ACCEPTED, ["case: refused -> accepted"]),
        (ACCEPTED, ACCEPTED | {"new setting": 0}, []),
        (REFUSED, REFUSED | {"message": "needs a header"}, []),
        ({"outcome": "unsupported"}, ACCEPTED, []),
    ],
)
def test_every_change_is_a_difference_except_new_settings_and_wording(before, after, expected):
    assert list(differences({"case": before}, {"case": after}).values()) == expected


def test_a_correction_covers_only_what_it_names_and_must_occur():
    old = dict.fromkeys("ab", ACCEPTED)
    new = dict.fromkeys("ab", ACCEPTED | {"rate": 2})
    failures = report({"old": old}, new, {}, {"The rate was too low": ["a: * -> 2", "b: * -> 3"]})
    assert failures == ["b: rate 1 -> 2", "corrected.yaml: no difference matches b: * -> 3"]


def test_every_pinned_release_is_listed():
    assert {file.parent.name for file in ROOT.glob("tests/released/*/api.json.xz")} == set(RELEASES.values())
