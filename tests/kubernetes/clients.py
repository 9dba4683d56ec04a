"""Clients that stream chats from a node, and never retry."""

import http.client
import json
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from typing import NamedTuple

from tests.deploy.guest import soon
from tests.kubernetes.installation import MODEL, PORT

TOKENS = 40
CLIENTS = 12
"""As many as three mocks have places."""
WINDOW_S = 10.0


class Outcome(NamedTuple):
    begin_s: float
    end_s: float
    error: str | None


def _read_stream(text, tokens, *, is_mock):
    """Return why a stream is not a complete answer, or None. vLLM ends an aborted one with status 200 and [DONE]."""
    events = [json.loads(line.removeprefix("data: ")) for line in text.splitlines() if line.startswith("data: {")]
    choices = [choice for event in events for choice in event.get("choices", [])]
    if is_mock:
        count = len("".join(choice["delta"].get("content") or "" for choice in choices).split())
    else:
        count = max((event["usage"]["completion_tokens"] for event in events if event.get("usage")), default=0)
    if count == tokens and choices[-1]["finish_reason"] == "length" and text.rstrip().endswith("[DONE]"):
        return None
    return f"{count} of {tokens} tokens, then {text[-200:]!r}"


def chat_on(connection, key, *, tokens=TOKENS, is_mock=True):
    """The connection stays open, unless the server closes it or the chat fails."""
    body = {"model": MODEL, "messages": [{"role": "user", "content": "hi"}], "stream": True}
    body |= {"max_tokens": tokens, "ignore_eos": True, "stream_options": {"include_usage": not is_mock}}
    headers = {"authorization": f"Bearer {key}", "content-type": "application/json"}
    begin_s = time.monotonic()
    try:
        connection.request("POST", "/v1/chat/completions", json.dumps(body), headers)
        response = connection.getresponse()
        text = response.read().decode()
        error = _read_stream(text, tokens, is_mock=is_mock) if response.status == 200 else f"{response.status} {text[:200]}"
    except (OSError, http.client.HTTPException) as failure:
        error = repr(failure)
        connection.close()
    return Outcome(begin_s, time.monotonic(), error)


def _connect(ip, port):
    return closing(http.client.HTTPConnection(ip, port, timeout=90))


def chat(ip, key, *, port=PORT, **options):
    with _connect(ip, port) as connection:
        return chat_on(connection, key, **options)


class Load:
    """The outcomes of the clients so far."""

    def __init__(self):
        self.outcomes = []

    def errors(self):
        return [outcome.error for outcome in self.outcomes if outcome.error]

    def measure_rate(self, duration_s=WINDOW_S):
        """Return the answers per second in the coming time. One that overlaps it counts in part, so that rounding adds no noise."""
        begin_s = time.monotonic()
        end_s = begin_s + duration_s
        time.sleep(duration_s + 3.0)  # until the last of them have ended
        answers = [outcome for outcome in self.outcomes if not outcome.error]
        shares = (max(min(one.end_s, end_s) - max(one.begin_s, begin_s), 0.0) / (one.end_s - one.begin_s) for one in answers)
        return sum(shares) / duration_s

    def __str__(self):
        slowest_s = max(outcome.end_s - outcome.begin_s for outcome in self.outcomes)
        return f"{len(self.errors())} of {len(self.outcomes)} requests failed, the slowest took {slowest_s:.1f} s"


@contextmanager
def closed_loop(clients, ip, key, *, port=PORT, **options):
    """Let each client send its next chat when the last has ended, every other one on one connection. All end with the block."""
    load = Load()
    stop = threading.Event()

    def client(index):
        stop.wait(index / clients)
        with _connect(ip, port) as connection:
            while not stop.is_set():
                outcome = chat_on(connection, key, **options)
                load.outcomes.append(outcome)
                if index % 2 == 0:
                    connection.close()
                if outcome.error:
                    stop.wait(1.0)

    with ThreadPoolExecutor(clients) as pool:
        running = pool.map(client, range(clients))
        try:
            yield load
        finally:
            stop.set()
        list(running)


def rate_of_one_engine(node):
    """Return the answers per second of one mock, asked directly and with a queue."""
    with closed_loop(8, node.pods()[0]["status"]["podIP"], "none", port=8000) as load:
        soon(lambda: len(load.outcomes) >= 12)  # the queue is full by then; while it grows, the rate reads too high
        rate = load.measure_rate(WINDOW_S / 2)
    assert not load.errors()
    return rate
