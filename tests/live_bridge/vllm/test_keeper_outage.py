"""A buyer whose trained policy has released its vLLM depends on a seller's vLLM, but not on the keeper."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from benchmarks.outage.availability import inject
from benchmarks.outage.network import running_network
from live_bridge.ledger.client import read_json
from tests.live_bridge.vllm import servers

pytestmark = [pytest.mark.live, pytest.mark.slow]


@pytest.fixture
def engines(tmp_path, monkeypatch):
    """URLs of two servers with sleep mode, which start side by side."""

    def start(name):
        return stack.enter_context(servers.serving(model, tmp_path / f"{name}.log", ["--load-format", "dummy"]))

    if reason := servers.reason_to_skip():
        pytest.skip(reason)
    monkeypatch.setitem(servers.ENVIRONMENT, "VLLM_SERVER_DEV_MODE", "1")
    model = servers.make_model(tmp_path / "model", "--hidden", "128", "--layers", "2", "--context", "32768")
    with ExitStack() as stack, ThreadPoolExecutor() as pool:
        yield list(pool.map(start, ("seller", "buyer")))


async def test_no_request_of_a_released_buyer_fails_when_the_keeper_is_killed(engines, tmp_path):
    seller_url, buyer_url = engines
    members = {
        "keeper": {"engine": {"kind": "fake"}},
        "seller": {"engine": {"url": seller_url}},
        "buyer": {"engine": {"url": buyer_url, "release": "sleep", "cost_per_hour": 4}},
    }
    async with running_network(tmp_path, "m", members) as network:
        before = sum((await network.get("keeper", "/ledger/v1/accounts"))["accounts"][network.seller_id])
        await network.load(1, network.until_buyer_released())
        status = await network.get("buyer")
        assert status["policy"].startswith("ppo_provider")
        [decider] = status["engines"][0]["releases_by"]
        assert decider.startswith("policy")
        assert await read_json(network.client, "GET", f"{buyer_url}/is_sleeping", b"") == {"is_sleeping": True}

        answers = await network.load(2, inject(network, "killed", 30.0))
        assert [answer.error for answer in answers if answer.error] == []
        assert all(answer.is_bought for answer in answers)

        spent_micro = round(1e6 * (await network.get("buyer"))["trade"]["spent"])
        assert spent_micro > 0

        def is_paid(ledger):
            return sum(ledger["accounts"][network.seller_id]) == before + spent_micro

        await network.until("keeper", "paid the seller", is_paid, "/ledger/v1/accounts")
