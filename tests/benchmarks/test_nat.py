import pytest

from benchmarks.scale.hosts import missing
from benchmarks.scale.nat import NEEDS
from tests.programs import run_module


@pytest.mark.slow
def test_nodes_behind_separate_nats_trade_and_their_relay_sees_no_prompt() -> None:
    if reason := missing(NEEDS):
        pytest.skip(reason)
    figures = {key: float(value) for key, value, *_ in map(str.split, run_module("benchmarks.scale.nat", "--quick").splitlines())}
    assert figures["first_trade_s"] > 0 and figures["errors_logged"] == 0
    assert figures["prompts_at_relay"] == 0 < figures["prompts_at_buyer"] and figures["captured_bytes"] > 20_000
