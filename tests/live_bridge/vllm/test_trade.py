"""Two nodes trade, each in front of a real vLLM."""

from types import SimpleNamespace

import openai
import pytest

from tests.live_bridge.real_nodes import running_nodes, settled, steady
from tests.live_bridge.trade.traders import statement_of
from tests.live_bridge.vllm.servers import serving

pytestmark = pytest.mark.live


@pytest.fixture
def short(tiny_model, tmp_path):
    """URL of a second server of the model, whose context is too short for the test's requests."""
    with serving(tiny_model, tmp_path / "short.log", ["--load-format", "dummy", "--max-model-len", "64"]) as url:
        yield url


async def test_both_statements_have_the_tokens_of_vllms_usage_and_the_cost_of_the_answers(short, direct, tmp_path, capsys):
    settings = steady(defaults=["open"]) | {"policy": "pricing_rule", "last": {"trade": {"price": [{"prompt": 10, "output": 100}]}}}
    async with (
        running_nodes(tmp_path, [SimpleNamespace(url=url) for url in (short, direct)], profile="cpu_tiny", **settings) as nodes,
        openai.AsyncOpenAI(base_url=f"{nodes.urls[0]}/v1", api_key="none") as client,
    ):
        model, usages, cost = (await client.models.list()).data[-1].id, [], 0.0
        for words, max_tokens in ((1, 70), (10, 100)):  # with this small vocabulary, more words exceed the ask's maximum
            messages = [{"role": "user", "content": "Tell me about markets. " * words}]
            request = {"model": model, "messages": messages, "max_tokens": max_tokens}
            whole = await client.chat.completions.with_raw_response.create(**request)
            stream = await client.chat.completions.create(**request, stream=True, stream_options={"include_usage": True})
            usages += [whole.parse().usage, [event async for event in stream][-1].usage]
            cost += float(whole.headers["x-cost-credits"]) + usages[-1].cost
        plain = await client.completions.with_raw_response.create(model=model, prompt="0123456789" * 12, max_tokens=70)
        usages.append(plain.parse().usage)  # a token for each digit
        cost += float(plain.headers["x-cost-credits"])
        assert cost == pytest.approx(sum(10 * usage.prompt_tokens + 100 * usage.completion_tokens for usage in usages) / 1e6)
        await settled(nodes)
        for data_dir, column in zip(nodes.data_dirs, ("spent", "earned"), strict=True):
            row = (await statement_of(data_dir, capsys, "--by", "peer"))[-1]
            assert int(row["prompt_tokens"]) == sum(usage.prompt_tokens for usage in usages)
            assert int(row["output_tokens"]) == sum(usage.completion_tokens for usage in usages)
            assert float(row[column]) == pytest.approx(cost) and cost > 0.0
