"""An honest seller is paid for every token of every route and option, or declines before its engine starts."""

import base64
import io

import pytest
from PIL import Image

from live_bridge.execution.request import ROUTES, TOKENIZING
from tests.live_bridge.trade.cases import CHAT, SAID, TEXT, Case, chat, question, stream, usage
from tests.live_bridge.trade.traders import OUTPUT_MICRO, PROMPT_MICRO, SELLER, event, traders

TOOLS = [{"type": "function", "function": {"name": "now"}}]


def named(kind, **content):
    return b"event: %b\n" % kind.encode() + event({"type": kind} | content)


def reading(path, request, prompt):
    return Case(path, request, {"usage": {"prompt_tokens": prompt}}, prompt, 0)


def encoded(width, height, kind):
    file = io.BytesIO()
    Image.new("L", (width, height)).save(file, kind)
    return base64.b64encode(file.getvalue()).decode()


def photo(*image):
    return question([{"type": "image_url", "image_url": {"url": f"data:image/any;base64,{encoded(*image)}"}}])


def response_events(**more):
    deltas = [named("response.output_text.delta", delta=" word")] * 20
    return [named("response.created"), *deltas, named("response.completed", response=more | {"usage": COUNTS})]


COUNTS, FLOATS = {"input_tokens": 70, "output_tokens": 21}, {"billed_units": {"input_tokens": 70.0, "output_tokens": 21.0}}
LLAMA = {"tokens_evaluated": 250, "tokens_predicted": 21}
MESSAGE = {"content": [{"text": SAID}], "usage": COUNTS}
MESSAGE_EVENTS = [named("content_block_delta", delta={"text": SAID}), named("message_delta", usage=COUNTS), named("message_stop")]
COHERE_EVENTS = [named("content-delta", delta={"text": SAID}), named("message-end", delta={"usage": FLOATS})]
SCREENSHOT = [{"type": "image", "source": {"type": "base64", "media_type": "image/png", "data": encoded(2560, 1440, "PNG")}}]
DOCUMENTS = ["a dog"] * 50
DECISIONS = {"input": [{"role": "user", "content": TEXT}] * 10, "questions": [{"type": "predicate", "instructions": "Why?"}] * 16}
CASES = {
    "plain": chat(question()),
    "stream": stream(question(), 12, 21),
    "no max_tokens": chat(question(max_tokens=None), 12, 8000, " word" * 8000),
    "no max_tokens, n=4": chat(question(max_tokens=None, n=4), 12, 40_000, " word" * 10_000),
    "n=16, empty answers": chat(question(n=16), 12, 80, ""),
    "stream_interval": stream(question(stream_interval=500), 12, 1001, [" word", *[" word" * 500] * 2]),
    "reasoning": chat(question(), 12, 1500, reasoning=" hmm" * 1480),
    "hidden reasoning": chat(question(include_reasoning=False), 12, 1500),
    "hidden reasoning, stream": stream(question(include_reasoning=False, max_tokens=None), 12, 9000),
    "ignore_eos": chat(question(ignore_eos=True), 12, 2000),
    "long stop string": chat(question(stop=[TEXT]), 12, 220),
    "default system prompt": chat(question(), 530),
    "tools, 20 calls": chat(
        question(tools=TOOLS), 350, 400, "", tool_calls=[{"function": {"name": "now", "arguments": "{}"}}] * 20
    ),
    "dropped tool calls": chat(question(tools=TOOLS, parallel_tool_calls=False), 120, 300),
    "JSON schema": chat(question(response_format={"type": "json_schema"}), 90, 900, "[1,2,[]]," * 100),
    "digits": chat(question("123," * 1000), 4010),
    "base64 as text": chat(question("xQ+Z" * 1000), 3000),
    "Amharic": chat(question("ሰላም" * 500), 4510, 900, "ሰላም" * 100),
    "small image, tiled": chat(photo(300, 200, "PNG"), 3340),
    "photo of 12 megapixels": chat(photo(4000, 3000, "JPEG"), 15_310),
    "image of unknown size": chat(photo(2000, 2000, "GIF"), 5110),
    "image by URL": chat(question([{"image_url": {"url": "https://images.invalid/a"}}]), 16_400, needs_permission=True),
    "video": chat(question([{"video_url": {"url": "data:video/mp4;base64,AAAA"}}]), 30_000, needs_permission=True),
    "audio": chat(question([{"input_audio": {"data": "AAAA"}}]), 7500, needs_permission=True),
    "chat_template": chat(question(chat_template="{{ 'a ' * 5000 }}"), 5000, needs_permission=True),
    "best_of": chat(question(best_of=8), 12, 168, needs_permission=True),
    "tools of the engine": chat(question(tools=[{"type": "mcp"}]), 9000, 700, needs_permission=True),
    "text": chat({"prompt": TEXT, "max_tokens": 30}, 201, path="/v1/completions"),
    "token ids": chat({"prompt": [7] * 500, "max_tokens": 30}, 500, path="/v1/completions"),
    "echo": chat({"prompt": TEXT, "max_tokens": 30, "echo": True}, 201, 21, TEXT + SAID, "/v1/completions"),
    "response": Case("/v1/responses", {"input": "hi"}, {"output": [{"text": SAID}], "usage": COUNTS}, 70, 21),
    "response, stream": Case("/v1/responses", {"input": "hi", "stream": True}, response_events(), 70, 21),
    "response, last event of 1 MB": Case("/v1/responses", {"input": "hi", "stream": True}, response_events(a="a" * 2**20), 70, 21),
    "message": Case("/v1/messages", question(), MESSAGE, 70, 21),
    "message, stream": Case("/v1/messages", question(stream=True), MESSAGE_EVENTS, 70, 21),
    "message with a screenshot": chat(question(SCREENSHOT), 4710, path="/v1/messages"),
    "500 short inputs": reading("/v1/embeddings", {"input": ["a"] * 500}, 1500),
    "16 chats": chat(question(messages=[question()["messages"]] * 16), 16 * 40, path=f"{CHAT}/batch"),
    "invocation": chat(question(), path="/invocations"),
    "generate": chat({"token_ids": [7] * 500, "sampling_params": {}}, 500, path="/inference/v1/generate", needs_permission=True),
    "Cohere's chat": Case("/cohere/v2/chat", question(), {"text": SAID, "usage": FLOATS}, 70, 21),
    "Cohere's chat, stream": Case("/cohere/v2/chat", question(stream=True), COHERE_EVENTS, 70, 21),
    "Cohere's embeddings": Case("/v2/embed", {"texts": [TEXT]}, {"meta": {"billed_units": {"input_tokens": 250}}}, 250, 0),
    "llama.cpp, stream": Case("/completion", {"prompt": TEXT, "stream": True}, [event({"content": SAID}), event(LLAMA)], 250, 21),
    **{path: Case(path, {"prompt": TEXT}, {"content": SAID} | LLAMA, 250, 21) for path in ("/completion", "/infill")},
    **{path: reading(path, {"query": TEXT, "documents": DOCUMENTS}, 14_000) for path in ("/rerank", "/v1/rerank", "/v2/rerank")},
    **{path: reading(path, {"text_1": TEXT, "text_2": DOCUMENTS}, 10_250) for path in ("/score", "/v1/score")},
    "16 decisions": Case("/v1/decisions", DECISIONS, {"usage": {"input_tokens": 16 * 2300, "output_tokens": 16}}, 16 * 2300, 16),
    "generative scoring": reading("/generative_scoring", {"query": TEXT, "items": DOCUMENTS}, 10_250),
    **{path: reading(path, {"input": TEXT}, 202) for path in ("/classify", "/pooling", "/v1/systemone")},
}


def test_every_route_that_reports_tokens_has_a_case():
    assert {case.path for case in CASES.values()} == {path for path in ROUTES if path not in TOKENIZING and "/audio/" not in path}


@pytest.mark.promise("M6")
@pytest.mark.parametrize("allowed", [[], ["*"]])
@pytest.mark.long
async def test_the_tokens_used_are_paid_or_the_seller_declines(allowed):
    async with traders({}, {"peers.allowed_fields": allowed}) as pair:
        paid = {name: await pair.buy(case.path, case.request, case.answer) for name, case in CASES.items()}
        used = {name: case.prompt * PROMPT_MICRO + case.output * OUTPUT_MICRO for name, case in CASES.items()}
        assert paid == used | {name: None for name, case in CASES.items() if case.needs_permission and not allowed}
        assert round(pair.sellers_books.turnover.earned * 1e6) == sum(filter(None, paid.values()))


@pytest.mark.parametrize("kind", ["PNG", "JPEG"])
async def test_a_small_image_is_not_paid_as_a_large_one(kind):
    async with traders() as pair:
        assert await pair.buy(*chat(photo(280, 280, kind), 15_000, 0)[:3]) < 200 * PROMPT_MICRO


@pytest.mark.parametrize("path", [CHAT, "/v1/responses", "/v1/completions"])
async def test_a_request_without_max_tokens_gets_no_limit_and_pays_for_every_token(path):
    async with traders({"trade.budget_per_day": 30}, {"trade.price": [{"prompt": 0, "output": OUTPUT_MICRO}]}) as pair:
        answer = {"text": " word" * 20_000} | usage(1, 20_000)
        assert await pair.buy(path, {}, answer) == 20_000 * OUTPUT_MICRO
        assert pair.engine_request == {"model": "m"}
        assert await pair.buy(path, {}, answer) is None, "the rest of the budget pays for no whole context"


async def test_a_seller_ignores_a_buyers_wish_to_shorten_an_answer():
    async with traders() as pair:
        describe = pair.client.describe
        pair.client.describe = lambda *args, **kwargs: describe(*args, **kwargs) | {"max_micro": 2_000_000}
        assert await pair.buy(CHAT, {}, {"text": " word" * 9000} | usage(1, 9000)) == PROMPT_MICRO + 9000 * OUTPUT_MICRO
        assert pair.engine_request == {"model": "m"}


@pytest.mark.parametrize(("held_micro", "answer"), [(0, "refused"), (10**9, "declined")])
async def test_an_ask_beyond_the_buyers_credit_is_tried_again_only_if_running_purchases_hold_enough(held_micro, answer):
    async with traders() as pair:
        account = pair.node.runner.scheduler.world.account[0]
        account.credit_micro, account.escrow_micro = 1, held_micro
        await pair.wallets[0].hold(SELLER.id, pair.ledger.genesis.initial_credit_micro - 1, "work", "other")
        job = await pair.offer(CHAT, question())
        assert pair.client.best_rejected(job).rejection == "no_credit"
        assert pair.node.runner.dispatch.call_args.args[0].answer == answer
        await pair.finish(job)
