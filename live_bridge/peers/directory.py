"""Signed peer records and a bounded directory of them. Each provider signs its own record; peers forward it unchanged.

Only a newer record replaces an older one; all others are dropped before their signature is checked.
"""

import json
import math
import zlib
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from typing import Any, NamedTuple

import orjson

from live_bridge.encoding import canonical_bytes, parse_json_or_none
from live_bridge.identity import ID_BYTES, KEY_BYTES, SIGNATURE_BYTES, Identity, node_id, verify
from live_bridge.peers.client import AddressError
from live_bridge.trade.asks import PostedPrices, StandbyFacts, read_posted_prices
from wwwserve.market.action import TIERS
from wwwserve.market.membership import SPARE, STAYS_ON

DOMAIN = "wwwserve/1/row"
LONGEST_TEXT = 4096
LONGEST_NAME = 64
LONGEST_ADDRESS = 200
LONGEST_MODEL = 200
MOST_MODELS = 32
MOST_CONTEXT = 1 << 40
ENTRY_FIELDS = 5
ENTRY_BYTES = 6144  # maximum size of one entry in a payload: the escaped text and its metadata
MOST_VERSION = (1 << 63) - 1
MOST_AGE_S = 1e9
MOST = 1e9
NUMBERS = {"wait_s": MOST_AGE_S, "usage": 1.0, "free_places": MOST, "capacity_tps": MOST, "pace_s": MOST}
"""Maximum of each number in a record; the minimum is 0."""
MOST_DUELS = (1 << 31) - 1
CHECKS = 64
"""Maximum number of signature checks per exchange: about 4 ms that block the event loop. The rest follows in the next one."""
PAST = 4  # versions of removed records to remember, as a multiple of the directory's size
REASONS = ("row_form", "row_oversize", "row_address", "row_signature", "row_full", "row_early", "row_later")
"""Reasons for dropping records, as metric labels."""
PACKED = b"z"
"""First byte of a payload that names its ledger and is compressed. The check for a copied node (clones.py) sends plain JSON."""
MOST_INFLATION = 64
"""Signatures cannot be compressed, so no honest payload shrinks more than this."""
_BID_PREFIX = '{"leaving":'
"""A record begins with its ReserveBid under a key that it repeats: 0.18.0 rejects an unknown key, but reads only the last value."""


class Capacity(NamedTuple):
    """What a provider of an elastic market publishes of its engine, as in market/capacity.py."""

    withdrawn: int  # 1: its policy has released it
    token_cost: float  # missed objectives per output token
    goodput_tps: tuple[float, ...]  # by service tier


class ReserveBid(NamedTuple):
    """What a node publishes for the choice of the market's reserve. From `rent` to `miss_floor_tps`, as in market/membership.py."""

    cost_per_hour: float  # of all its engines, as its owner states it
    rent: float
    standing: int
    needed_tps: float
    miss_floor_tps: float
    is_model_named: bool = False  # by requests, so that only the peers with its model are its market


class PeerRecord(NamedTuple):
    public: bytes
    address: str  # URL
    name: str
    models: dict[str, int]  # context length in tokens by name; 0 = unknown
    version: int  # incarnation << 32, plus one with every heartbeat (market/membership.py)
    wait_s: float  # market s
    usage: float  # used share of the KV cache, [0, 1]
    free_places: float  # staked, and free
    capacity_tps: float  # output tokens per market s of a full batch
    pace_s: float  # market s of an iteration with a medium batch
    duels_won: int
    duels_lost: int
    hosts: tuple[int, ...]  # 1: accepts peers' work, by service tier
    demand_tps: tuple[float, ...]  # tokens per market s that its own clients request, by service tier
    leaving: bool  # accepts no more work and will leave
    capacity: Capacity | None = None  # only in an elastic market
    bid: ReserveBid | None = None  # None from a node of 0.18.0
    standby: StandbyFacts | None = None  # sent as part of `bid`; None without the charge

    @property
    def id(self) -> str:
        return node_id(self.public)


class PeerUpdate(NamedTuple):
    """A record that is new to this node."""

    row: PeerRecord
    age_s: float  # market s since its owner wrote it, as reported by peers


class GossipUpdate(NamedTuple):
    """The content of one gossip payload."""

    rows: list[PeerUpdate]
    known: dict[str, int]  # id -> version that the sender has


class Bounds(NamedTuple):
    most: int  # records
    silence_s: float  # market s without an update after which a record is removed
    beat_s: float  # minimum market s between two records of the same owner


class _Held(NamedTuple):
    row: PeerRecord
    text: str
    signature: str
    heard_s: float
    age_s: float


def write(row: PeerRecord, prices: PostedPrices | None = None) -> str:
    """Encode a record in the form that is signed."""
    fields = row._asdict() | {"public": row.public.hex()}
    if capacity := fields.pop("capacity"):
        fields["capacity"] = [*capacity]
    if prices:
        fields["prices"] = [*prices]
    del fields["bid"], fields["standby"]
    text = orjson.dumps(fields).decode()
    if row.bid is None:
        return text
    bid = row.bid._asdict() | ({"standby": [*row.standby]} if row.standby else {})
    return f"{_BID_PREFIX}{orjson.dumps(bid).decode()},{text[1:]}"


def sign(identity: Identity, network: str, text: str) -> str:
    """Sign the text of a record; returns hexadecimal."""
    return identity.sign(DOMAIN, canonical_bytes(network, text)).hex()


def read(text: str) -> PeerRecord | None:
    """Parse the text of a record; None when a field is missing, unknown, of the wrong type or out of range."""
    fields = parse_json_or_none(text)
    if not isinstance(fields, dict) or {*fields, "capacity"} - {"prices"} != set(PeerRecord._fields) - {"bid", "standby"}:
        return None
    if "prices" in fields and read_posted_prices(fields.pop("prices")) is None:
        return None
    if "capacity" in fields:
        fields["capacity"] = _read_capacity(fields["capacity"])
        if fields["capacity"] is None:
            return None
    public = _unhex(fields["public"], KEY_BYTES)
    models = fields["models"]
    texts = _is_text(fields["address"], LONGEST_ADDRESS) and _is_text(fields["name"], LONGEST_NAME)
    listed = isinstance(models, dict) and len(models) <= MOST_MODELS
    listed = listed and all(len(name) <= LONGEST_MODEL and _is_count(context, MOST_CONTEXT) for name, context in models.items())
    counts = _is_count(fields["version"], MOST_VERSION) and all(
        _is_count(fields[k], MOST_DUELS) for k in ("duels_won", "duels_lost")
    )
    numbers = all(_is_number(fields[name], most) for name, most in NUMBERS.items())
    by_tier = all(isinstance(fields[name], list) and len(fields[name]) == TIERS for name in ("hosts", "demand_tps"))
    by_tier = by_tier and all(_is_count(hosted, 1) for hosted in fields["hosts"])
    by_tier = by_tier and all(_is_number(demand, MOST) for demand in fields["demand_tps"])
    if public is None or not (texts and listed and counts and numbers and by_tier and isinstance(fields["leaving"], bool)):
        return None
    floats: dict[str, Any] = {name: float(fields[name]) for name in NUMBERS}
    tuples = {name: tuple(fields[name]) for name in ("hosts", "demand_tps")}
    values: dict[str, Any] = fields | floats | tuples | {"public": public} | _read_bid(text)
    return PeerRecord(**values)


def _read_capacity(value: Any) -> Capacity | None:
    match value:
        case [withdrawn, token_cost, [*goodput_tps]] if len(goodput_tps) == TIERS and _is_count(withdrawn, 1):
            if all(_is_number(number, MOST) for number in (token_cost, *goodput_tps)):
                return Capacity(withdrawn, token_cost, tuple(goodput_tps))
    return None


def _read_standby(value: Any) -> StandbyFacts | None:
    match value:
        case [rent, own, sold] if _is_number(rent, MOST) and _is_count(own, MOST_VERSION) and _is_count(sold, MOST_VERSION):
            return StandbyFacts(rent, own, sold)
    return None


def _read_bid(text: str) -> dict[str, Any]:
    """Return `bid` and `standby`. A malformed one counts as none, since 0.18.0 passes it on unchecked. Releases may add keys."""
    with suppress(ValueError, KeyError, TypeError, RecursionError):
        values, _ = json.JSONDecoder().raw_decode(text, len(_BID_PREFIX)) if text.startswith(_BID_PREFIX) else ({}, 0)
        bid = ReserveBid(*(values[name] for name in ReserveBid._fields))
        amounts = bid.cost_per_hour, bid.rent, bid.needed_tps, bid.miss_floor_tps
        if _is_count(bid.standing - STAYS_ON, SPARE - STAYS_ON) and all(_is_number(amount, MOST) for amount in amounts):
            return {"bid": bid, "standby": _read_standby(values.get("standby"))} if isinstance(bid.is_model_named, bool) else {}
    return {}


def pack(payload: bytes, ledger: str) -> bytes:
    """Compress a payload, and name the ledger (id) of its sender: it tells two networks of one name apart."""
    return PACKED + bytes.fromhex(ledger) + zlib.compress(payload, 1)


def unpack(body: bytes, most: int) -> tuple[bytes, str | None]:
    """Return the payload and the ledger's id, or a plain body and None. A damaged or oversized payload is returned incomplete.

    most   peers that the directory holds
    """
    if not body.startswith(PACKED):
        return body, None
    ledger, compressed = body[1 : 1 + ID_BYTES].hex(), body[1 + ID_BYTES :]
    try:
        return zlib.decompressobj().decompress(compressed, min(MOST_INFLATION * len(body), (most + 1) * ENTRY_BYTES)), ledger
    except zlib.error:
        return b"", ledger


class PeerDirectory:
    """The newest record of each provider; limited in number, without providers that have been silent for long."""

    def __init__(
        self,
        me: str,
        network: str,
        bounds: Bounds,
        check: Callable[[str], object],
        member: Callable[[str], bool],
        count: Callable[[str], None],
    ) -> None:
        """Start empty.

        me       own id: records of peers about it are ignored
        check    raises AddressError for an address that this node must not connect to
        member   returns whether an id has a ledger account: members replace non-members when the directory is full
        count    called with the reason (REASONS) of each dropped record
        """
        self._me = me
        self._network = network
        self._bounds = bounds
        self._check = check
        self._member = member
        self._count = count
        self._admits: Callable[[str], bool] = lambda _: True  # in an invite-only network, its members
        self.is_invite_only = False
        self._rows: dict[str, _Held] = {}
        self._past: dict[str, int] = {}  # versions of removed records, so that they do not return as new
        self._past_addresses: dict[str, str] = {}  # of these: a partition ends when one of them answers
        self._past_names: dict[str, str] = {}
        self._outsiders: dict[str, None] = {}  # ids in the directory that had no account when they were added
        self._newcomers = float(bounds.most)
        self._refilled_s = -math.inf
        self._checks = CHECKS
        self._begin = 0  # offset of the next exchange, so that every record is sent in turn
        self._introduced: dict[str, str] = {}
        self.on_forbidden_address: Callable[[str, str], None] = lambda _peer, _reason: None
        self.outranked = -1
        """Greatest version of a record signed with this node's key and newer than its own: from an earlier run."""

    def admit_only(self, is_member: Callable[[str], bool]) -> None:
        self._admits = is_member
        self.is_invite_only = True

    def admits(self, peer: str) -> bool:
        return self._admits(peer)

    def __len__(self) -> int:
        return len(self._rows)

    def get(self, peer: str) -> PeerRecord | None:
        """Return the newest record of a provider."""
        held = self._rows.get(peer)
        return None if held is None else held.row

    def standby_of(self, peer: str) -> StandbyFacts | None:
        record = self.get(peer)
        return record.standby if record else None

    def introduce(self, peer: str, address: str) -> None:
        """Note the address of a node that this one joins: it holds while there is no record of it."""
        self._introduced[peer] = address
        self._past_addresses.pop(peer, None)

    def address_of(self, peer: str) -> str | None:
        """Return the last known address of a peer, even of one that has been silent for long."""
        row = self.get(peer)
        return self._past_addresses.get(peer, self._introduced.get(peer)) if row is None else row.address

    def name_of(self, peer: str) -> str:
        """Return the last known name of a peer, or else the beginning of its id."""
        row = self.get(peer)
        return self._past_names.get(peer, peer[:8]) if row is None else row.name

    def models_of(self, peer: str) -> Collection[str]:
        row = self.get(peer)
        return () if row is None else row.models

    def prices_of(self, peer: str) -> PostedPrices | None:
        held = self._rows.get(peer)
        return read_posted_prices(orjson.loads(held.text).get("prices")) if held and '"prices"' in held.text else None

    def records(self) -> Iterator[PeerRecord]:
        """Return the newest record of each provider, this node included."""
        return (held.row for held in self._rows.values())

    def post(self, identity: Identity, row: PeerRecord, now_s: float, prices: PostedPrices | None = None) -> None:
        """Sign this node's record and publish it.

        now_s    market s
        errors   ValueError when peers would reject it
        """
        text = write(row, prices)
        if row.id != self._me or read(text) is None:
            raise ValueError(f"own row: a field is out of its range, or it is not of {self._me}: {text}")
        self._rows[self._me] = _Held(row, text, sign(identity, self._network, text), now_s, 0.0)

    def export(self, now_s: float, known: dict[str, int]) -> bytes:
        """Return all records that are newer than the receiver's, as signed, with their age in market s.

        known   id -> version, from the receiver's payload; empty = send all
        """
        return orjson.dumps(
            [
                (peer, held.row.version, round(held.age_s + now_s - held.heard_s, 3), held.text, held.signature)
                for peer, held in self._rows.items()
                if held.row.version > known.get(peer, -1)
            ]
        )

    def merge(self, payload: bytes, now_s: float) -> GossipUpdate:
        """Merge the payload of a peer; return the records that are new.

        The first forged record ends it, since the sender should have checked all of them.
        """
        news = GossipUpdate([], {})
        if len(payload) > (self._bounds.most + 1) * ENTRY_BYTES:
            self._count("row_oversize")
            return news
        entries = parse_json_or_none(payload)
        if not isinstance(entries, list) or len(entries) > self._bounds.most + 1:
            self._count("row_oversize" if isinstance(entries, list) else "row_form")
            return news
        self._refill(now_s)
        self._checks = CHECKS
        begin = self._begin % max(len(entries), 1)
        for entry in entries[begin:] + entries[:begin]:
            reason = self._take(entry, now_s, news)
            if reason:
                self._count(reason)
            if reason in {"row_form", "row_signature"}:
                break
        if not self._checks:
            self._begin = begin + CHECKS
        return news

    def allow_silence(self, silence_s: float) -> None:
        """Change `Bounds.silence_s`: news takes longer to cross a larger network."""
        self._bounds = self._bounds._replace(silence_s=silence_s)

    def evict_silent(self, now_s: float) -> list[str]:
        """Remove providers without an update for `silence_s`; return their ids."""
        late = [peer for peer, held in self._rows.items() if peer != self._me and now_s - held.heard_s > self._bounds.silence_s]
        for peer in late:
            self.forget(peer)
        return late

    def forget(self, peer: str) -> None:
        """Remove a provider until it publishes a newer record."""
        held = self._rows.pop(peer, None)
        self._outsiders.pop(peer, None)
        if held is None:
            return
        self._past.pop(peer, None)
        self._past[peer] = held.row.version
        self._past_addresses[peer] = held.row.address
        self._past_names[peer] = held.row.name
        while len(self._past) > PAST * self._bounds.most:
            oldest = next(iter(self._past))
            del self._past[oldest]
            self._past_addresses.pop(oldest, None)
            del self._past_names[oldest]

    def _take(self, entry: Any, now_s: float, news: GossipUpdate) -> str:
        """Merge one entry; return the reason if it is dropped."""
        if not _is_entry(entry) or entry[0] in news.known:
            return "row_form"
        peer, version, age_s, text, signature = entry
        news.known[peer] = version
        held = self._rows.get(peer)
        if held is not None:
            if version <= held.row.version:
                return ""
            if peer != self._me and now_s - held.heard_s < self._bounds.beat_s:
                return "row_early"
            age_s = min(age_s, held.age_s + now_s - held.heard_s)  # its owner wrote it after the previous one
        elif version <= self._past.get(peer, -1) or age_s > self._bounds.silence_s or not self._admits(peer):
            return ""
        elif self._checks and peer != self._me and not self._has_room(peer):
            return "row_full"
        if not self._checks:
            return "row_later"
        self._checks -= 1
        row = self._verified(peer, version, text, signature)
        if row is None:
            return "row_signature"
        if peer == self._me:
            self.outranked = max(self.outranked, version)
            return ""
        return self._store(_Held(row, text, signature, now_s, age_s), news)

    def _verified(self, peer: str, version: int, text: Any, signature: Any) -> PeerRecord | None:
        raw = _unhex(signature, SIGNATURE_BYTES)
        if raw is None or not _is_text(text, LONGEST_TEXT):
            return None
        row = self._rows[peer].row._replace(version=version) if peer in self._rows else None
        if row is None or write(row) != text:  # more than a heartbeat
            row = read(text)
        if row is None or row.version != version or row.id != peer:
            return None
        return row if verify(row.public, DOMAIN, canonical_bytes(self._network, text), raw) else None

    def _store(self, held: _Held, news: GossipUpdate) -> str:
        peer = held.row.id
        try:
            if peer not in self._rows or self._rows[peer].row.address != held.row.address:
                self._check(held.row.address)
        except AddressError as error:
            self.on_forbidden_address(peer, str(error))
            return "row_address"
        if peer not in self._rows:
            self._newcomers -= 1.0
            if self._others() >= self._bounds.most:
                self.forget(self._least())
            if not self._member(peer):
                self._outsiders[peer] = None
        self._rows[peer] = held
        news.rows.append(PeerUpdate(held.row, held.age_s))
        return ""

    def _others(self) -> int:
        return len(self._rows) - (self._me in self._rows)

    def _has_room(self, peer: str) -> bool:
        """Return whether a new provider may be added: up to the limit at once, then a few at a time; members are always added."""
        full = self._others() >= self._bounds.most
        if self._newcomers >= 1.0 and not full:
            return True
        return self._member(peer) and not (full and not self._least())

    def _least(self) -> str:
        """Return the non-member without an update for longest; None when all are members."""
        for peer in [peer for peer in self._outsiders if self._member(peer)]:
            del self._outsiders[peer]
        return min(self._outsiders, key=lambda peer: self._rows[peer].heard_s, default="")

    def _refill(self, now_s: float) -> None:
        passed_s = max(now_s - self._refilled_s, 0.0)
        most = float(self._bounds.most)
        self._newcomers = min(self._newcomers + passed_s * most / self._bounds.silence_s, most)
        self._refilled_s = now_s


def _is_entry(entry: Any) -> bool:
    """Return whether an entry has the form (id, version, age_s, text, signature), as far as needed before the signature check."""
    if not isinstance(entry, list) or len(entry) != ENTRY_FIELDS:
        return False
    return isinstance(entry[0], str) and _is_count(entry[1], MOST_VERSION) and _is_number(entry[2], MOST_AGE_S)


def _is_text(value: Any, longest: int) -> bool:
    return isinstance(value, str) and len(value) <= longest


def _is_count(value: Any, most: int) -> bool:
    return isinstance(value, int) and not isinstance(value, bool) and 0 <= value <= most


def _is_number(value: Any, most: float) -> bool:
    return isinstance(value, (int, float)) and not isinstance(value, bool) and 0.0 <= value <= most


def _unhex(value: Any, size: int) -> bytes | None:
    if not isinstance(value, str) or len(value) != 2 * size:
        return None
    try:
        return bytes.fromhex(value)
    except ValueError:
        return None
