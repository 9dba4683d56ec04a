"""A key's budget of tokens for a day or a month."""

import asyncio
import math
import random
import signal
from datetime import UTC, date, datetime
from unittest.mock import Mock

import openai
import pytest

from live_bridge.api.auth import ApiKey
from live_bridge.api.budgets import Budgets, max_tokens_of
from live_bridge.cli import main as command
from live_bridge.execution.request import BadRequestError, parse_request
from live_bridge.http.types import Request
from live_bridge.observability.metrics import Usage
from live_bridge.observability.usage_store import FILE, UsageStore
from tests.live_bridge.real_nodes import Engine, answers, running_nodes


def user(**budget):
    return ApiKey(b"", "ann", 0, None, revoked=False, **budget)


def request(body=b"{}"):
    return Request("POST", "/v1/completions", "", [], body)


def use(store, tokens, name="ann"):
    store.add(Usage(name, "m", 1, tokens - 1, is_delegated=False, is_served=True), "attained")


@pytest.mark.parametrize("seed", range(5))
async def test_concurrent_requests_use_up_a_budget_and_exceed_it_by_at_most_one_answer(tmp_path, seed):
    draw, store, ann = random.Random(seed), UsageStore(tmp_path, Mock(), lambda: 0.0), user(daily_tokens=5000)
    budgets, used, overlaps = Budgets(store), [], []

    async def ask():
        one, tokens = request(), draw.randint(1, 400)
        await budgets.hold(ann, one, draw.choice([400, 400, 1000, math.inf]))
        begun = len(used)
        for _ in range(draw.randint(1, 20)):
            await asyncio.sleep(0)
        overlaps.append(len(used) - begun)
        use(store, tokens)
        used.append(tokens)
        budgets.release(ann, one)

    results = await asyncio.gather(*(ask() for _ in range(64)), return_exceptions=True)
    assert {error.code for error in results if error} == {"insufficient_quota"}
    assert 5000 <= sum(used) < 5400
    assert any(overlaps)


async def test_budgets_count_the_stored_usage_of_their_period_and_renew(tmp_path):
    clock = Mock(return_value=datetime(2030, 12, 30, 23, tzinfo=UTC).timestamp())
    ann = user(daily_tokens=100, monthly_tokens=150)
    before = UsageStore(tmp_path, Mock(), clock)
    use(before, 90)
    use(before, 500, "bob")
    await before.save()
    store = UsageStore(tmp_path, Mock(), clock)
    budgets = Budgets(store)

    async def left():
        return {one.period: (one.left, one.renews) for one in await budgets.balances([ann, ann])}

    assert await left() == {"day": (10, date(2030, 12, 31)), "month": (60, date(2031, 1, 1))}
    clock.return_value += 3600
    use(store, 70)
    assert await left() == {"day": (30, date(2031, 1, 1)), "month": (0, date(2031, 1, 1))}
    with pytest.raises(BadRequestError, match="160 tokens of a budget of 150 a month; it renews on 2031-01-01"):
        await budgets.hold(ann, request(), 1)
    clock.return_value += 86_400
    assert await left() == {"day": (100, date(2031, 1, 2)), "month": (150, date(2031, 2, 1))}


async def test_usage_that_cannot_be_read_grants_no_budget(tmp_path):
    (tmp_path / FILE).mkdir()
    with pytest.raises(BadRequestError, match="cannot read its usage"):
        await Budgets(UsageStore(tmp_path, Mock())).hold(user(daily_tokens=1), request(), 1)


@pytest.mark.parametrize(
    ("body", "context", "low", "high"),
    [
        (b'{"prompt":"a"}', 9000, 9000, 9000),
        (b'{"n":3}', 9000, 27_000, 27_000),
        (b'{"n":3,"max_tokens":2000}', math.inf, 6000, 11_000),
    ],
)
def test_a_request_holds_what_its_limit_or_its_context_allows(body, context, low, high):
    assert low <= max_tokens_of(request(body), parse_request(request(body), 0, 0), context) <= high


async def test_clients_do_not_retry_a_key_that_has_run_out_also_after_a_restart(tmp_path, capsys):
    def printed(*words):
        assert command([*map(str, words)]) == 0
        return capsys.readouterr().out

    file = tmp_path / "keys"
    printed("keys", "add", "ann", "--file", file, "--monthly-tokens", 250)
    key = printed("keys", "add", "ann", "--file", file).strip()  # it takes over the budget
    headers, usage = [(b"x-api-key", key.encode())], {"prompt_tokens": 10, "completion_tokens": 90}
    async with Engine(answers(**usage)) as engine, running_nodes(tmp_path, [engine], api={"keys_file": str(file)}) as nodes:
        assert (await nodes.ask(headers=headers, path="/v1/responses", background=True))[0] == 400
        replies = await asyncio.gather(*(nodes.ask(headers=headers, path=path) for path in ["/v1/completions", "/rerank"] * 32))
        assert sorted(reply[0] for reply in replies) == [200] * 3 + [429] * 61
        await nodes.tell(0, signal.SIGTERM)
        offline = await asyncio.to_thread(printed, "usage", "--data-dir", nodes.data_dirs[0])
        assert offline.splitlines()[-1].split()[:5] == ["ann", "month", "250", "300", "0"]
        await nodes.revive(0)
        chat = {"model": "stub", "messages": [{"role": "user", "content": "Hello"}], "max_tokens": 5}
        async with openai.AsyncOpenAI(base_url=f"{nodes.urls[0]}/v1", api_key=key) as client:
            with pytest.raises(openai.RateLimitError, match="renews on") as refusal:
                await client.chat.completions.create(**chat)
        assert refusal.value.code == "insufficient_quota"
        _, answer, reply_headers = await nodes.ask(headers=headers, path="/v1/messages")
        assert answer["type"] == "error" and "300 tokens of a budget of 250" in answer["error"]["message"]
        assert (b"x-should-retry", b"false") in reply_headers
        assert (await nodes.ask(headers=headers, path="/tokenize"))[0] == 200
        report = await nodes.get("/usage")
        assert sum(row["refused"] for row in report["rows"]) == 1 + 61 + 2
        assert [(one["used"], one["left"]) for one in report["budgets"]] == [(300, 0)]
