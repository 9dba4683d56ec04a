"""Messages between nodes: nobody speaks in another's name, nothing counts twice, and a reply comes from the one who was asked."""

import os
import random
import tracemalloc
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from unittest import mock

import orjson
import pytest

from live_bridge.http.types import Headers, Request
from live_bridge.identity import Identity, verify
from live_bridge.peers.signing import (
    EXPIRES,
    FROM,
    NETWORK,
    NONCE,
    REASONS,
    SIGNATURE,
    STAMP,
    TO,
    MessageSigner,
    ReplayBounds,
    ReplayCache,
    Reply,
    SignedRequest,
)

NET = "test"
TTL_S = 30.0
NOW = 1_790_000_000.0
BOUNDS = ReplayBounds(span_s=2 * TTL_S, messages=10_000, of_one_sender=9_000, reply_bytes=4096, replies_bytes=1 << 20)
ALICE, BOB, MALLORY = (Identity(bytes([k]) * 32) for k in (1, 2, 3))


def posted(path: str, headers: Headers, body: bytes, method: str = "POST") -> Request:
    """A message as it was on the wire."""
    return Request(method, path, "", headers, body)


@dataclass
class Node:
    """A receiver whose work has an effect that can be counted."""

    identity: Identity
    folder: Path | None = None
    bounds: ReplayBounds = BOUNDS
    network: str = NET
    born_s: float = NOW
    counts: list[str] = field(default_factory=list)
    effects: list[bytes] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.replays = ReplayCache(self.folder, self.bounds, self.born_s)
        self.signer = MessageSigner(self.identity, self.network, TTL_S, self.replays, self.counts.append)

    def answer(self, message: Request, unix_s: float = NOW) -> tuple[int, Headers, bytes]:
        """Handle a message as a node does."""
        opened = self.signer.verify_request(message, unix_s)
        if not isinstance(opened, SignedRequest):
            return opened.status, opened.headers, opened.body
        self.effects.append(opened.body)
        body = orjson.dumps({"effect": len(self.effects)})
        return 200, self.signer.reply(opened, 200, body), body


def recorded(
    sender: Identity, to: Identity, body: bytes = b'{"offer": 1}', unix_s: float = NOW, path: str = "/peer/v1/offers"
) -> Request:
    return posted(path, Node(sender).signer.sign_request(to.id, path, body, unix_s), body)


def changed(message: Request, header: bytes, value: bytes) -> Request:
    headers = [(name, value if name == header else old) for name, old in message.headers]
    return posted(message.path, headers, message.body)


def mutations(message: Request, flip: int) -> list[Request]:
    """Every message that differs in one byte: of the body, of method and path, of a header's name or value."""

    def bytewise(raw: bytes) -> list[bytes]:
        return [raw[:k] + bytes([raw[k] ^ flip]) + raw[k + 1 :] for k in range(len(raw))]

    path, headers, body = message.path, message.headers, message.body
    out = [posted(path, headers, other) for other in bytewise(body)]
    out += [posted(path, headers, body, raw.decode("latin-1")) for raw in bytewise(message.method.encode())]
    out += [posted(raw.decode("latin-1"), headers, body) for raw in bytewise(path.encode())]
    for k, (name, value) in enumerate(headers):
        pairs = [(other, value) for other in bytewise(name)] + [(name, other) for other in bytewise(value)]
        out += [posted(path, [*headers[:k], pair, *headers[k + 1 :]], body) for pair in pairs]
    return out


def test_a_message_arrives_with_its_senders_name_and_its_words() -> None:
    bob = Node(BOB)
    message = recorded(ALICE, BOB, b"hello")
    message.headers = [(b"host", b"bob:9000"), *message.headers, (b"content-length", b"5")]
    opened = bob.signer.verify_request(message, NOW)
    assert isinstance(opened, SignedRequest)
    assert (opened.sender, opened.body) == (ALICE.id, b"hello")
    assert bob.counts == []


# M4: no forged identity


@pytest.mark.parametrize("flip", [0x01, 0x20, 0x80])
@pytest.mark.promise("M4")
def test_no_message_with_a_changed_byte_is_taken(flip: int) -> None:
    bob = Node(BOB)
    tried = 0
    for k in range(4):
        message = recorded(ALICE, BOB, orjson.dumps({"offer": k, "tokens": 100 + k}))
        for forged in mutations(message, flip):
            assert bob.answer(forged)[0] in {400, 401, 403}, forged
            tried += 1
        assert bob.answer(message)[0] == 200, "and what was forged has not used the real one up"
    assert len(bob.effects) == 4 and len(bob.counts) == tried > 1200
    assert set(bob.counts) <= set(REASONS)


def test_a_message_in_another_case_is_another_message() -> None:
    bob, message = Node(BOB), recorded(ALICE, BOB)
    for name in (FROM, NONCE, SIGNATURE):
        value = dict(message.headers)[name]
        assert value != value.upper() and bob.answer(changed(message, name, value.upper()))[0] == 400
    assert bob.counts == ["form"] * 3


@pytest.mark.parametrize(
    ("header", "value"),
    [
        *(
            (EXPIRES, v)
            for v in (b"", b"-1", b"+1790000030000", b" 1790000030000", b"01790000030000", b"1790000030000.0", b"1_790_000_030_000")
        ),
        *((EXPIRES, v) for v in ("١٧٩٠٠٠٠٠٣٠٠٠٠".encode(), b"9" * 400, b"NaN")),
        *((NONCE, v) for v in (b"", b"00", b"0" * 33, b"0 " * 16, b"g" * 32, b"\xff" * 32)),
        *((FROM, v) for v in (b"", b"0" * 63, b"0" * 66, b"z" * 64)),
        *((SIGNATURE, v) for v in (b"", b"0" * 127, b"0" * 130)),
        *((TO, v) for v in (b"", b"0" * 39)),
    ],
)
def test_a_malformed_header_is_refused_as_such(header: bytes, value: bytes) -> None:
    bob = Node(BOB)
    assert bob.answer(changed(recorded(ALICE, BOB), header, value))[0] == 400
    assert bob.counts == ["form"]


@pytest.mark.promise("M4")
def test_an_unsigned_message_is_refused_whatever_header_is_missing() -> None:
    bob, message = Node(BOB), recorded(ALICE, BOB)
    for name in STAMP:
        headers = [pair for pair in message.headers if pair[0] != name]
        assert bob.answer(posted(message.path, headers, message.body))[0] == 401
    assert bob.answer(posted(message.path, [], message.body))[0] == 401
    assert bob.counts == ["unsigned"] * (len(STAMP) + 1)


def test_a_header_that_stands_twice_is_refused() -> None:
    bob, message = Node(BOB), recorded(ALICE, BOB)
    for pair in message.headers:
        assert bob.answer(posted(message.path, [*message.headers, pair], message.body))[0] == 400
    assert bob.counts == ["form"] * len(STAMP)


@pytest.mark.promise("M4")
def test_nobody_sends_in_anothers_name() -> None:
    bob = Node(BOB)
    by_mallory = recorded(MALLORY, BOB)
    assert bob.answer(changed(by_mallory, FROM, ALICE.public.hex().encode()))[0] == 401
    assert bob.counts == ["signature"] and bob.effects == []


@pytest.mark.promise("M4")
def test_a_message_to_another_node_is_refused() -> None:
    bob = Node(BOB)
    assert bob.answer(recorded(ALICE, MALLORY))[0] == 403
    assert bob.answer(changed(recorded(ALICE, MALLORY), TO, BOB.id.encode()))[0] == 401
    assert bob.counts == ["receiver", "signature"]


@pytest.mark.promise("M4")
def test_a_message_of_another_network_is_refused() -> None:
    bob = Node(BOB, network="other")
    assert bob.answer(recorded(ALICE, BOB))[0] == 403
    assert bob.answer(changed(recorded(ALICE, BOB), NETWORK, b"other"))[0] == 401
    assert bob.counts == ["network", "signature"]


def test_a_node_does_not_take_its_own_messages_back() -> None:
    bob = Node(BOB)
    assert bob.answer(recorded(BOB, BOB))[0] == 403
    assert bob.counts == ["own"]


def test_a_query_is_refused_since_it_is_not_signed() -> None:
    bob, message = Node(BOB), recorded(ALICE, BOB)
    message.query = "amount=1000"
    assert bob.answer(message)[0] == 400 and bob.counts == ["query"]


def test_a_path_that_is_not_ascii_is_refused() -> None:
    bob, message = Node(BOB), recorded(ALICE, BOB)
    message.path = "/market/\udcff"
    assert bob.answer(message)[0] == 400 and bob.counts == ["form"]


@pytest.mark.promise("M4")
def test_keys_that_sign_everything_sign_nothing() -> None:
    """Points of small order verify any message in careless libraries."""
    for public in (b"\x01" + bytes(31), bytes(32), b"\xec" + b"\xff" * 30 + b"\x7f"):
        assert not verify(public, "wwwserve/1/message", b"payload", public + bytes(32))
    bob, message = Node(BOB), recorded(ALICE, BOB)
    forged = changed(changed(message, FROM, (b"\x01" + bytes(31)).hex().encode()), SIGNATURE, (b"\x01" + bytes(63)).hex().encode())
    assert bob.answer(forged)[0] == 401 and bob.effects == []


def test_a_signature_has_one_form_only() -> None:
    """S + L is the same number to a careless verifier: it would let a message be taken twice."""
    order = 2**252 + 27742317777372353535851937790883648493
    bob, message = Node(BOB), recorded(ALICE, BOB)
    raw = bytes.fromhex(dict(message.headers)[SIGNATURE].decode())
    other = raw[:32] + (int.from_bytes(raw[32:], "little") + order).to_bytes(32, "little")
    assert bob.answer(changed(message, SIGNATURE, other.hex().encode()))[0] == 401


def test_a_signature_for_a_message_is_none_for_a_reply() -> None:
    alice, message = Node(ALICE), recorded(BOB, ALICE)
    headers = [pair for pair in message.headers if pair[0] in {FROM, NONCE, SIGNATURE}]
    assert not alice.signer.verify_response(message.headers, BOB.id, 200, headers, message.body)
    assert alice.counts == ["reply_signature"]


@pytest.mark.promise("M4")
def test_a_reply_of_a_node_that_was_not_asked_is_rejected() -> None:
    alice = Node(ALICE)
    asked, other = recorded(ALICE, BOB), recorded(ALICE, MALLORY)
    status, headers, body = Node(MALLORY).answer(other)
    assert not alice.signer.verify_response(asked.headers, BOB.id, status, headers, body)
    named = [(FROM, BOB.public.hex().encode()) if name == FROM else (name, value) for name, value in headers]
    nonced = [(NONCE, dict(asked.headers)[NONCE]) if name == NONCE else (name, value) for name, value in named]
    assert not alice.signer.verify_response(asked.headers, BOB.id, status, named, body)
    assert not alice.signer.verify_response(asked.headers, BOB.id, status, nonced, body)
    assert alice.counts == ["reply_sender", "reply_other", "reply_signature"]


@pytest.mark.promise("M4")
def test_a_reply_to_an_earlier_message_is_rejected() -> None:
    alice, bob = Node(ALICE), Node(BOB)
    first, second = recorded(ALICE, BOB), recorded(ALICE, BOB)
    status, headers, body = bob.answer(first)
    assert not alice.signer.verify_response(second.headers, BOB.id, status, headers, body)
    assert alice.counts == ["reply_other"]


@pytest.mark.promise("M4")
def test_a_reply_with_a_changed_byte_or_status_is_rejected() -> None:
    alice, bob, message = Node(ALICE), Node(BOB), recorded(ALICE, BOB)
    status, headers, body = bob.answer(message)
    believed = [
        alice.signer.verify_response(message.headers, BOB.id, other, headers, body) for other in (100, 201, 204, 302, 402, 500)
    ]
    for flip in (0x01, 0x20, 0x80):
        for forged in mutations(posted("", headers[1:], body, ""), flip):
            believed.append(alice.signer.verify_response(message.headers, BOB.id, status, forged.headers, forged.body))
    assert not any(believed) and len(alice.counts) == len(believed) > 800
    assert alice.signer.verify_response(message.headers, BOB.id, status, headers, body)


def test_an_unsigned_reply_such_as_a_redirect_is_rejected() -> None:
    alice, message = Node(ALICE), recorded(ALICE, BOB)
    assert not alice.signer.verify_response(message.headers, BOB.id, 302, [(b"location", b"http://169.254.169.254/")], b"")
    status, headers, body = Node(BOB).answer(message)
    assert not alice.signer.verify_response(message.headers, BOB.id, status, [*headers, headers[-1]], body)
    assert alice.counts == ["reply_unsigned", "reply_form"]


def test_a_refusal_says_why_in_the_form_of_errors() -> None:
    status, headers, body = Node(BOB).answer(recorded(ALICE, MALLORY))
    error = orjson.loads(body)["error"]
    assert status == 403 and error["code"] == "receiver" and error["message"] == "the message is for another node"
    assert (b"content-type", b"application/json") in headers


def test_a_signature_is_verified_once_and_never_for_a_misaddressed_message() -> None:
    bob, message = Node(BOB), recorded(ALICE, BOB)
    with mock.patch("live_bridge.peers.signing.verify", wraps=verify) as counted:
        bob.answer(recorded(ALICE, MALLORY))
        assert counted.call_count == 0
        bob.answer(message)
        bob.answer(message)
        assert counted.call_count == 1


# M3: no replay


@pytest.mark.promise("M3")
def test_a_hundred_shuffled_replays_have_no_effect_and_get_the_first_reply(tmp_path: Path) -> None:
    chance = random.Random(3)
    messages = [recorded(chance.choice([ALICE, MALLORY]), BOB, b"%d" % k) for k in range(20)]
    bob = Node(BOB, tmp_path)
    first = [bob.answer(message) for message in messages]
    again = [k for k in range(20) for _ in range(100)]
    chance.shuffle(again)
    for turn, k in enumerate(again):
        if turn in {500, 1000, 1500}:  # a restart; once with the signer closed in good order, else killed
            if turn == 500:
                bob.replays.close()
            bob = Node(BOB, tmp_path, born_s=NOW + turn / 100, effects=bob.effects, counts=bob.counts)
        assert bob.answer(messages[k], NOW + turn / 100) == first[k]
    assert bob.effects == [b"%d" % k for k in range(20)]
    assert bob.counts == ["duplicate"] * 2000


@pytest.mark.promise("M3")
def test_replays_after_expiry_have_no_effect(tmp_path: Path) -> None:
    bob, message = Node(BOB, tmp_path), recorded(ALICE, BOB)
    bob.answer(message)
    for late_s in (TTL_S, 2 * TTL_S, 4 * TTL_S, 1e6):
        assert bob.answer(message, NOW + late_s)[0] == 401
    assert Node(BOB, tmp_path).answer(message, NOW + TTL_S)[0] == 401
    assert len(bob.effects) == 1 and bob.counts == ["expired"] * 4


@pytest.mark.promise("M3")
def test_replays_to_another_receiver_have_no_effect() -> None:
    carol, messages = Node(Identity(bytes([9]) * 32)), [recorded(ALICE, BOB, b"%d" % k) for k in range(20)]
    for message in messages * 100:
        assert carol.answer(message)[0] == 403
    assert carol.effects == [] and carol.counts == ["receiver"] * 2000


def test_a_message_is_valid_for_its_time_and_not_a_moment_longer() -> None:
    for at_s, status in ((-TTL_S, 200), (0.0, 200), (TTL_S - 0.002, 200), (TTL_S, 401), (-TTL_S - 0.002, 401)):
        bob = Node(BOB, born_s=NOW - 100)
        assert bob.answer(recorded(ALICE, BOB), NOW + at_s)[0] == status, at_s
    assert bob.counts == ["early"]


@pytest.mark.promise("M3")
def test_a_clock_that_is_set_back_revives_no_message(tmp_path: Path) -> None:
    bob, message = Node(BOB, tmp_path), recorded(ALICE, BOB)
    bob.answer(message)
    for k in range(1, 6):  # two generations on: the message itself is forgotten
        assert bob.answer(recorded(ALICE, BOB, unix_s=NOW + 100 * k), NOW + 100 * k)[0] == 200
    assert bob.replays.find(bytes.fromhex(ALICE.id) + bytes.fromhex(dict(message.headers)[NONCE].decode())) is None
    assert bob.answer(message, NOW)[0] == 401
    assert Node(BOB, tmp_path, born_s=NOW).answer(message, NOW)[0] == 401
    assert len(bob.effects) == 6


def test_a_duplicate_of_a_message_that_is_still_being_worked_on_has_no_effect() -> None:
    bob, message = Node(BOB), recorded(ALICE, BOB)
    opened = bob.signer.verify_request(message, NOW)
    assert isinstance(opened, SignedRequest)
    assert bob.answer(message)[0] == 409
    headers = bob.signer.reply(opened, 202, b"done")
    assert bob.answer(message) == (202, headers, b"done")
    assert bob.effects == []


def test_a_large_reply_is_not_kept_and_its_duplicate_is_told_so() -> None:
    bob, message = Node(BOB), recorded(ALICE, BOB)
    opened = bob.signer.verify_request(message, NOW)
    assert isinstance(opened, SignedRequest)
    bob.signer.reply(opened, 200, bytes(BOUNDS.reply_bytes + 1))
    assert bob.answer(message)[0] == 409 and bob.effects == []


def test_a_nonce_serves_one_message_only() -> None:
    """A sender may sign two messages with one nonce; the second is refused, and does not get the first one's reply."""
    bob, first = Node(BOB), recorded(ALICE, BOB)
    bob.answer(first)
    real, os_urandom = os.urandom, bytes.fromhex(dict(first.headers)[NONCE].decode())
    try:
        os.urandom = lambda size: os_urandom
        second = recorded(ALICE, BOB, b'{"offer": 2}')
        by_other = recorded(MALLORY, BOB)
    finally:
        os.urandom = real
    assert bob.answer(second)[0] == 409 and bob.counts == ["nonce"]
    assert bob.answer(by_other)[0] == 200, "a nonce belongs to its sender"


def test_a_forged_duplicate_gets_no_reply_of_the_first() -> None:
    bob, message = Node(BOB), recorded(ALICE, BOB)
    bob.answer(message)
    message.body = b"other"
    status, _, body = bob.answer(message)
    assert status == 401 and b"effect" not in body


@pytest.mark.promise("P8")
def test_one_sender_cannot_take_all_the_room() -> None:
    bob = Node(BOB, bounds=BOUNDS._replace(messages=30, of_one_sender=20))
    sent = [bob.answer(recorded(MALLORY, BOB, b"%d" % k))[0] for k in range(25)]
    assert sent == [200] * 20 + [503] * 5
    assert bob.answer(recorded(ALICE, BOB))[0] == 200
    assert bob.counts == ["full"] * 5


def test_a_line_that_a_crash_has_torn_is_skipped_and_those_behind_it_count(tmp_path: Path) -> None:
    bob, messages = Node(BOB, tmp_path), [recorded(ALICE, BOB, b"%d" % k) for k in range(3)]
    bob.answer(messages[0])
    (file,) = tmp_path.iterdir()
    whole = file.read_bytes()
    for cut in range(1, len(whole), 5):
        file.write_bytes(whole[:cut])
        again = Node(BOB, tmp_path)
        assert again.answer(messages[1])[0] == 200
        again.replays.close()
        final = Node(BOB, tmp_path)
        assert final.answer(messages[1])[0] == 200 and final.effects == [], "the first reply, from the file"
        assert final.counts == ["duplicate"]
        final.replays.close()


# what is stored, and for how long

SENDER = b"a" * 20


def filled(replays: ReplayCache, sender: bytes, messages: int, unix_s: float) -> None:
    for k in range(messages):
        assert replays.add(sender, sender + k.to_bytes(16, "big"), bytes(32), unix_s)


def test_room_is_bounded_and_comes_back_with_time() -> None:
    replays = ReplayCache(None, BOUNDS._replace(messages=100, of_one_sender=100), NOW)
    filled(replays, SENDER, 100, NOW)
    assert not replays.add(b"b" * 20, b"b" * 36, bytes(32), NOW + 59)
    for k in range(1, 20):
        filled(replays, bytes([k]) * 20, 100, NOW + 60 * k)
        assert len(replays) <= 200


def test_a_message_is_remembered_for_at_least_as_long_as_it_can_be_valid() -> None:
    for age_s in range(0, 60, 7):
        replays = ReplayCache(None, BOUNDS, NOW)
        replays.add(b"a" * 20, b"a" * 36, bytes(32), NOW + age_s)
        for later in range(1, 60):
            replays.add(b"b" * 20, b"b" * 20 + bytes([later]), bytes(32), NOW + age_s + later)
            assert replays.find(b"a" * 36) is not None


def test_replies_share_a_bounded_room() -> None:
    replays = ReplayCache(None, BOUNDS._replace(replies_bytes=1000), NOW)
    filled(replays, b"a" * 20, 20, NOW)
    for k in range(20):
        replays.keep(b"a" * 20 + k.to_bytes(16, "big"), Reply(200, [], bytes(100)))
    kept = [replays.find(b"a" * 20 + k.to_bytes(16, "big")).reply for k in range(20)]
    assert sum(reply is not None for reply in kept) == 10


def test_the_first_reply_stays_the_first() -> None:
    replays = ReplayCache(None, BOUNDS, NOW)
    filled(replays, b"a" * 20, 1, NOW)
    key = b"a" * 20 + bytes(16)
    replays.keep(key, Reply(200, [], b"first"))
    replays.keep(key, Reply(200, [], b"second"))
    replays.keep(b"unknown", Reply(200, [], b"third"))
    assert replays.find(key).reply.body == b"first"


def test_files_hold_two_generations_and_only_their_owner_reads_them(tmp_path: Path) -> None:
    replays = ReplayCache(tmp_path / "seen", BOUNDS, NOW)
    for k in range(10):
        filled(replays, bytes([k]) * 20, 3, NOW + 70 * k)
        files = sorted((tmp_path / "seen").iterdir())
        assert len(files) <= 2 and all(file.stat().st_mode & 0o077 == 0 for file in files)
    replays.close()
    (tmp_path / "seen" / "messages-000000000000001.seen").write_text("stale\n")
    again = ReplayCache(tmp_path / "seen", BOUNDS, NOW + 700)
    assert len(again) == 6 and len(list((tmp_path / "seen").iterdir())) == 2


def failing(noise: random.Random, real: Callable[[int, bytes], int]) -> Callable[[int, bytes], int]:
    """A disk that now and then is full in the middle of a line, or before it."""

    def write(file: int, line: bytes) -> int:
        chance = noise.random()
        if chance < 0.1:
            raise OSError("No space left on device")
        return real(file, line[: noise.randrange(len(line))]) if chance < 0.3 else real(file, line)

    return write


@pytest.mark.parametrize("seed", range(10))
def test_what_was_taken_is_known_in_the_next_run_whatever_the_disk_did_beside_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    noise = random.Random(seed)
    monkeypatch.setattr(os, "write", failing(noise, os.write))
    replays, taken, refused = ReplayCache(tmp_path, BOUNDS, NOW), dict[bytes, bytes](), 0
    for k in range(200):
        key = SENDER + k.to_bytes(16, "big")
        try:
            replays.add(SENDER, key, k.to_bytes(32, "big"), NOW + k / 100)
            taken[key] = k.to_bytes(32, "big")
        except OSError:
            refused += 1
            assert replays.find(key) is None, "a message that could not be written has no effect"
        if noise.random() < 0.1:
            replays.close()  # as a kill leaves it: nothing is written at the end
            replays = ReplayCache(tmp_path, BOUNDS, NOW + k / 100)
            assert {key: entry.digest for key in taken if (entry := replays.find(key))} == taken
    assert refused > 20 and len(taken) > 100


def test_a_reply_that_could_not_be_written_takes_no_later_message_with_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    replays = ReplayCache(tmp_path, BOUNDS, NOW)
    filled(replays, SENDER, 2, NOW)
    real = os.write
    monkeypatch.setattr(os, "write", lambda file, line: real(file, line[:20]))
    with pytest.raises(OSError, match="the disk is full"):
        replays.keep(SENDER + bytes(16), Reply(200, [], b"lost"))
    monkeypatch.setattr(os, "write", real)
    replays.add(b"b" * 20, b"b" * 36, bytes(32), NOW)
    replays.close()
    again = ReplayCache(tmp_path, BOUNDS, NOW)
    assert again.find(b"b" * 36) is not None and again.find(SENDER + bytes(16)).reply is None


def test_a_start_with_a_wrong_clock_that_got_no_message_leaves_no_time_behind(tmp_path: Path) -> None:
    ReplayCache(tmp_path, BOUNDS, NOW + 3600).close()
    assert ReplayCache(tmp_path, BOUNDS, NOW).floor_s == NOW


def test_a_stored_reply_takes_little_more_memory_than_its_length():
    cache = ReplayCache(None, BOUNDS, NOW)
    tracemalloc.start()
    for number in range(1000):
        cache.add(b"sender", b"%d" % number, b"digest", NOW)
        cache.keep(b"%d" % number, Reply(200, [], orjson.dumps({"number": number})))
    held_bytes, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert cache.find(b"7").reply.body == b'{"number":7}' and held_bytes < 1000 * 1000


@pytest.mark.parametrize("restarts", [False, True])
def test_a_clock_that_was_ahead_on_both_sides_continues_in_the_time_that_it_has_skipped(tmp_path: Path, restarts: bool) -> None:
    bob, first = Node(BOB, tmp_path), recorded(ALICE, BOB)
    bob.answer(first)
    for unix_s in range(int(NOW) + 86_400, int(NOW) + 86_900, 100):
        assert bob.answer(recorded(ALICE, BOB, unix_s=unix_s), unix_s)[0] == 200
    bob = Node(BOB, tmp_path) if restarts else bob
    assert bob.answer(first, NOW)[0] == 401
    later = recorded(ALICE, BOB, unix_s=NOW + 500)
    assert bob.answer(later, NOW + 500)[0] == 200
    bob = Node(BOB, tmp_path)
    assert bob.answer(later, NOW + 500)[0] == 200 and not bob.effects


def test_damaged_files_stop_no_start(tmp_path: Path) -> None:
    (tmp_path / "messages-x.seen").write_text("1")
    (tmp_path / f"messages-{0:015}.seen").write_text('7\n["x","y","z"]\n[]\n# x\n')
    assert Node(BOB, tmp_path).answer(recorded(ALICE, BOB))[0] == 200
