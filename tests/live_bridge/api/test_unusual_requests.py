"""What a stranger says nearly right is read as nothing, or refused by the error that its reader names: nothing else comes of it.

Each reader is given a good message in which every part in turn is left out, or is one of ODD instead.
"""

import copy
import json
from collections.abc import Callable, Iterator
from typing import Any

import orjson
import pytest

from live_bridge.duels.coordinator import answer_text, delivery_of, question_text, vote_of
from live_bridge.duels.judge_server import asked_of
from live_bridge.engine.fake.requests import BadRequest, parse_completion_request
from live_bridge.execution.request import parse_request
from live_bridge.execution.usage import answer_tokens
from live_bridge.http.types import Request
from live_bridge.ledger.transactions import TransactionError, check, decode
from live_bridge.ledger.wallet import escrow_proof, verify_duel_result, verify_escrow
from live_bridge.peers import directory
from live_bridge.peers.delegation_server import offer_of, work_of
from live_bridge.peers.signing import SignedRequest
from tests.live_bridge.fake_peers import JUDGE, SIDES, cast
from tests.live_bridge.ledger.wallets import ANN, ME, Scene, fought, play

ODD: tuple[Any, ...] = (
    *(None, True, False, 0, -1, 1.5, 1e308, 2**63, 2**64 - 1, "", "x", "é", "0" * 64, "\0", "\n"),
    *([], [None], [[]], {}, {"a": 1}),
)
SENDER = "5" * 40


def places(value: Any, above: tuple[Any, ...] = ()) -> Iterator[tuple[Any, ...]]:
    """All parts of a message, itself first."""
    yield above
    parts = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()
    for key, part in parts:
        yield from places(part, (*above, key))


def replaced(value: Any, index: tuple[Any, ...], part: Any) -> Any:
    if not index:
        return part
    out = copy.copy(value)
    out[index[0]] = replaced(value[index[0]], index[1:], part)
    return out


def without(value: Any, index: tuple[Any, ...]) -> Any:
    out = copy.deepcopy(value)
    above = out
    for key in index[:-1]:
        above = above[key]
    del above[index[-1]]
    return out


def nearly(message: Any) -> Iterator[Any]:
    """Everything that is one error away from a message."""
    for index in places(message):
        yield from (replaced(message, index, odd) for odd in ODD)
        if index:
            yield without(message, index)


def letter(value: Any) -> SignedRequest:
    return SignedRequest(SENDER, b"", orjson.dumps(value), b"")


def request(value: Any) -> Request:
    return Request("POST", "/v1/completions", "", [], orjson.dumps(value))


def work(value: Any) -> object:
    head = orjson.dumps(value)
    return work_of(len(head).to_bytes(4, "big") + head + b"{}")


def text_of_stream(value: Any) -> str:
    return answer_text(b"data: " + orjson.dumps(value) + b"\n\ndata: [DONE]\n\n")


def question(value: Any) -> str:
    """A question is only asked for where the front has taken the body, which is an object then."""
    return question_text(orjson.dumps(value)) if isinstance(value, dict) else ""


ANSWERS = (
    {"choices": [{"text": "yes"}]},
    {"choices": [{"message": {"content": "yes"}}]},
    {"choices": [{"delta": {"content": [{"type": "text", "text": "yes"}]}}]},
)
ASKED = (
    {"messages": [{"role": "user", "content": "why?"}], "stream": True, "stream_options": {"include_usage": True}},
    {"messages": [{"role": "user", "content": [{"type": "text", "text": "why?"}]}], "max_tokens": 3, "n": 2, "model": "m"},
    {"prompt": "why?", "max_completion_tokens": 3},
    {"prompt": [1, 2]},
    {"prompt": [[1], [2]]},
)
DELIVERY = {"delivery": {"public": "00" * 32, "tokens": 1, "digest": "11" * 32, "signature": "22" * 64}}
DUEL = {"duel": "d", "executors": ["a", "b"], "question": "q", "a": "x", "b": "y", "proof": {}}
OFFER = {"id": f"{SENDER[:12]}.1", "service_tier": "flex", "prompt_tokens": 1, "forecast_tokens": 2, "remaining_s": 1.0}
READERS: list[tuple[Callable[[Any], object], Any]] = [
    *((lambda value: answer_text(orjson.dumps(value)), answer) for answer in ANSWERS),
    *((text_of_stream, answer) for answer in ANSWERS),
    (lambda value: answer_tokens(orjson.dumps(value)), {"usage": {"completion_tokens": 3}}),
    *((question, asked) for asked in ASKED),
    (lambda value: asked_of(letter(value)), DUEL),
    (lambda value: offer_of(letter(value)), OFFER),
    (work, {"id": "i", "path": "/v1/completions", "headers": [["a", "b"]], "proof": {}}),
    (delivery_of, DELIVERY),
]


def test_the_tokens_of_an_answer_are_those_of_its_usage_and_never_negative() -> None:
    text = {"choices": [{"text": '"completion_tokens": 9'}]}
    for behind in ({}, {"prompt_logprobs": [0.5] * 10_000}):
        assert answer_tokens(orjson.dumps(text | {"usage": {"completion_tokens": 3, "prompt_tokens": 1}} | behind)) == 3
    assert answer_tokens(json.dumps(text | {"usage": {"input_tokens": 1, "output_tokens": 4}}).encode()) == 4
    for tokens in (None, -5, [7], "7"):
        assert answer_tokens(orjson.dumps(text | {"usage": {"completion_tokens": tokens}})) == 0


@pytest.mark.parametrize("at", range(len(READERS)))
def test_nothing_that_a_peer_says_raises(at: int) -> None:
    reader, good = READERS[at]
    assert reader(good), "the message that the others are close to is read"
    for content in nearly(good):
        reader(content)


@pytest.mark.parametrize("chat", [True, False])
@pytest.mark.parametrize("asked", ASKED)
def test_a_users_body_is_read_and_refused_by_the_engine_alone(asked: Any, chat: bool) -> None:
    for content in nearly(asked):
        assert parse_request(request(content), 16, 0).forecast > 0
        try:
            assert parse_completion_request(orjson.dumps(content), chat=chat).choices > 0
        except BadRequest as refusal:
            assert refusal.status == 400


def same(a: Any, b: Any) -> bool:
    """Equal to the last byte: in Python, True is 1."""
    return orjson.dumps(a) == orjson.dumps(b)


def test_no_part_of_a_proof_of_payment_can_be_another() -> None:
    async def act(made: Scene) -> None:
        proof, genesis = escrow_proof(await made.held()), made.far.genesis
        for content in nearly(proof):
            assert content == proof or isinstance(verify_escrow(content, genesis, ME.id, ANN.id, "work"), str), content

    play(act)


def test_no_part_of_the_proof_of_a_duel_can_be_another() -> None:
    async def act(made: Scene) -> None:
        proof, _ = await fought(made)
        for content in nearly(proof):
            assert content == proof or verify_duel_result(content, made.far.genesis, ANN.id) is None, content

    play(act)


def test_no_part_of_a_signed_order_can_be_another() -> None:
    async def act(made: Scene) -> None:
        await fought(made)
        kinds = {transaction.kind: orjson.loads(orjson.dumps(transaction)) for transaction in made.far.sent}
        assert set(kinds) >= {"hold", "settle", "duel"}
        for transaction in kinds.values():
            check(decode(transaction), made.far.genesis.domain)
            for content in nearly(transaction):
                if not same(content, transaction):
                    with pytest.raises(TransactionError):
                        check(decode(content), made.far.genesis.domain)

    play(act)


def test_no_part_of_a_vote_can_be_another() -> None:
    for content in nearly(cast()):
        assert same(content, cast()) or vote_of(content, JUDGE.id, "test", "ab" * 20, SIDES) is None, content


def test_no_part_of_a_row_is_of_another_kind() -> None:
    content = (1.5, 0.25, 4.0, 100.0, 0.05, 3, 1, (0, 0, 1), (0.0, 0.0, 1.0))
    row = directory.PeerRecord(JUDGE.public, "http://10.0.0.5:9000", "node", {"qwen3-8b": 40960}, 7, *content, leaving=False)
    text = directory.write(row)
    for content in nearly(orjson.loads(text)):
        found = directory.read(orjson.dumps(content).decode())
        assert found is None or same(orjson.loads(directory.write(found)), content | floats(content)), content


def floats(content: Any) -> dict[str, float]:
    """Numbers of a row that are written with a point, however they came."""
    return {name: float(content[name]) for name in directory.NUMBERS}
