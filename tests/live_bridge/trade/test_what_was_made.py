"""A bill follows the tokens that were made, and each has the same price."""

import asyncio
import json
from unittest.mock import patch

import pytest

from live_bridge.execution.writers import EVENTS
from live_bridge.scheduler import events as on
from live_bridge.trade.billing import MIN_STEP_S
from tests.live_bridge.schedulers import PATIENT
from tests.live_bridge.trade.traders import BUYER, OUTPUT_MICRO, PROMPT_MICRO, SELLER, event, quiet, rows_of, traders

TEXT = "/v1/completions"
PROMPT = {"prompt": [1] * 40}


async def hang_up(pair, job, execution):
    """Return the output tokens of both statements, after checking that the buyer has paid for them."""
    before = await pair.balance(BUYER)
    await quiet()
    execution.cancel()
    await asyncio.wait([execution])
    await pair.finish(job)
    [bought], [sold] = [(await rows_of(pair, owner))[0] for owner in (BUYER, SELLER)]
    tokens = int(bought["output_tokens"])
    assert bought["output_tokens"] == sold["output_tokens"]
    assert not tokens or before - await pair.balance(BUYER) == 40 * PROMPT_MICRO + tokens * OUTPUT_MICRO
    return tokens


@pytest.mark.parametrize(
    ("texts", "tokens"),
    [
        ([" one two three four"], 4),
        ([" one", " one, two", " it's"], 2),
        ([" internationalization"], 1),
        ([" библиотека", "我们", "():\n", "    "], 1),
    ],
    ids=["an interval", "speculation", "a long word", "other scripts and code"],
)
async def test_a_closed_stream_pays_for_the_tokens_in_its_events(texts, tokens):
    async with traders() as pair:
        job = await pair.offer(TEXT, PROMPT | {"max_tokens": 1000, "stream": True})
        execution = await pair.send(job)
        pair.engine.start(200, EVENTS)
        pair.engine.put(*(event({"choices": [{"text": text, "finish_reason": None}]}) for text in (texts * 97)[:97]))
        assert await hang_up(pair, job, execution) == pytest.approx(97 * tokens, rel=0.05)


@pytest.mark.parametrize(
    ("pace", "samples", "tokens"),
    [
        pytest.param((2.0, 0.125), 1, 64, id="one answer"),
        pytest.param((2.0, 0.125), 3, 192, id="samples"),
        pytest.param((11.0, 0.125), 1, 0, id="still waiting"),
        pytest.param((9.0, 0.0), 1, int(1 / MIN_STEP_S), id="an impossible speed"),
        pytest.param((0.0, 0.01), 1, 0, id="a seller that has stalled"),
    ],
)
async def test_a_closed_whole_answer_pays_for_its_time_at_the_stated_pace(pace, samples, tokens):
    async with traders() as pair:
        with patch.object(pair.server._runner.view, "expected_pace", return_value=pace):
            job = await pair.offer(TEXT, PROMPT | {"max_tokens": 500, "n": samples})
        execution = await pair.send(job)
        pair.wall.s += 10.0
        assert await hang_up(pair, job, execution) == job.attempt.unseen_tokens == tokens
        assert pair.server._status.token_counts.sold == tokens, "this buyer lacks the model"


@pytest.mark.parametrize(("prompts", "samples"), [(1, 8), (16, 1), (2, 4)])
async def test_samples_and_batches_have_the_rates_of_single_requests(prompts, samples):
    def rates(prompts, samples):
        sequences = prompts * samples
        asked = on.QuoteRequested("r", PATIENT, 300 * prompts, 500 * sequences, 600.0, [], is_only_here=True, has_deadline=False)
        asked.sequences, asked.samples = sequences, samples
        return next(command.rates[1:] for command in runner.dispatch(asked) if isinstance(command, on.Price))

    async with traders() as pair:
        runner = pair.server._runner
        runner.dispatch(on.EngineConfigured(0, 0.1, True, 100.0, ["m"], market_cost_per_s=0.1))
        assert rates(prompts, samples) == rates(1, 1) > [0.0, 0.0, 0.0]


@pytest.mark.parametrize("claimed", [{"choices": 50, "samples": 50}, {"choices": 2, "samples": 1}])
async def test_a_buyer_gets_no_lower_rates_for_sequences_that_it_only_claims(claimed):
    async with traders() as pair:
        describe = pair.client.describe
        pair.client.describe = lambda *args, **options: describe(*args, **options) | claimed
        assert await pair.buy(TEXT, PROMPT | {"max_tokens": 5, "n": 2}, {}) is None
        assert json.loads(pair.messages[0][1])["choices"] == claimed["choices"] and len(pair.messages) == 2
