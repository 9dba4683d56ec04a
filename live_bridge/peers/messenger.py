"""Carries each kind of `Message` (scheduler/events.py) from the scheduler of one node to that of another."""

import time
from collections import Counter
from dataclasses import asdict

import orjson

from live_bridge.context import NodeContext
from live_bridge.encoding import parse_json_or_none
from live_bridge.http.server import Response
from live_bridge.peers.client import PeerClient, PeerUnavailableError
from live_bridge.peers.signing import SignedRequest
from live_bridge.scheduler.events import MESSAGES, Message
from wwwserve.conf import validate

MESSAGE = "/peer/v1/messages"
TIMEOUT_S = 5.0
"""Wall-clock seconds for the receiver's answer."""
MAX_BYTES = 4096
"""Of one message: each is validated and written to the event log."""
MAX_IN_FLIGHT = 16
"""Unanswered messages to one peer; further ones are dropped."""
REPORT_S = 60.0
"""Wall-clock seconds between two reports of a lost message: a peer can provoke any number."""


class Messenger:
    def __init__(self, node: NodeContext, peer_client: PeerClient) -> None:
        self._node = node
        self._peer_client = peer_client
        self._in_flight: Counter[str] = Counter()
        self._report_at_s = 0.0
        for kind in MESSAGES.values():
            node.runner.register(kind, lambda message: node.spawn(self._send_or_drop(message)))

    async def _send_or_drop(self, message: Message) -> None:
        peer = message.peer
        self._in_flight[peer] += 1
        try:
            await self.send(message)
        except PeerUnavailableError:
            if time.monotonic() >= self._report_at_s:
                self._report_at_s = time.monotonic() + REPORT_S
                raise  # the node logs it
        finally:
            self._in_flight -= Counter([peer])  # removes a peer at 0

    async def send(self, message: Message) -> None:
        """Raise PeerUnavailableError if the peer does not take the message."""
        kind, content = type(message).__name__, asdict(message)
        peer = content.pop("peer")
        if self._in_flight[peer] > MAX_IN_FLIGHT:
            raise PeerUnavailableError(f"peer {peer[:8]}: has {MAX_IN_FLIGHT} unanswered messages; {kind} is dropped")
        status, answer = await self._peer_client.call(peer, MESSAGE, {"kind": kind, "content": content}, TIMEOUT_S)
        if status != 200:
            raise PeerUnavailableError(f"peer {peer[:8]}: refuses the message {kind}: {answer!r:.300}")

    async def receive(self, request: SignedRequest, response: Response) -> None:
        try:
            message = self._parse(request)
        except (ValueError, RecursionError) as error:
            self._node.metrics.refused("malformed")
            status, body = 400, orjson.dumps({"error": str(error)[:300]})
        else:
            self._node.runner.dispatch(message)
            status, body = 200, b"{}"
        response.send(status, self._node.signer.reply(request, status, body), body)

    def _parse(self, request: SignedRequest) -> Message:
        if not self._node.runner.view.is_member(request.sender):
            raise ValueError("the sender has no account that this node knows of")
        if len(request.body) > MAX_BYTES:
            raise ValueError(f"a message has at most {MAX_BYTES} bytes, got {len(request.body)}")
        match parse_json_or_none(request.body):
            case {"kind": str(kind), "content": dict(content)}:
                if kind not in MESSAGES:
                    raise ValueError(f"this node knows no message {kind!r:.60}; do both nodes run the same version?")
                return validate(MESSAGES[kind], content | {"peer": request.sender}, kind)
        raise ValueError("a message has a kind and content")
