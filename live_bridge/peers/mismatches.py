"""Finds settings of this node that do not fit those of its peers or its ledger.

Peers' settings are not verified. They only lead to messages for the operator, and never change how the node trades.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict
from itertools import islice
from pathlib import Path
from typing import Any

import orjson

from live_bridge.config import TradeSettings, load_terms
from live_bridge.context import NodeContext
from live_bridge.encoding import parse_json_or_none
from live_bridge.ledger.chain import MICROSECONDS, Genesis
from live_bridge.node_plan import NodePlan
from live_bridge.peers.directory import PeerRecord
from live_bridge.trade.asks import MILLION, owners_rates
from wwwserve.conf import ConfigError, names
from wwwserve.market import membership
from wwwserve.market.action import TIER_NAMES
from wwwserve.market.market_config import MICRO, MarketConfig

Settings = Mapping[str, Any]
"""Values by their key on the command line, such as market.payment."""
TERMS = "terms"
"""The subject under which differing terms are recorded."""
STANDBY = "market.standby"
"""Nodes of release 0.18.0 or older do not state this term, and run without it."""
_PRICE_TERMS = ("payment", *(f"price_{tier}" for tier in TIER_NAMES), "price_per_ktoken", "miss_price", "late_fee_per_mille")
_ESSENTIAL = ("time_scale", *(f"market.{term}" for term in _PRICE_TERMS))
"""Nodes that differ in these refuse each other's work, or disagree about its price or deadline."""
_MARK = b"\nsettings:"
"""Precedes the settings at the end of packed gossip."""
_LEDGER = "the ledger"
_MAX_BYTES = 8192
_MAX_VALUE = 60
_MAX_KEYS = 6
_MAX_FINDINGS = 2
_MIN_STEM = 5


def shared_settings(settings: NodePlan, terms: MarketConfig) -> dict[str, Any]:
    """Return what a node tells its peers. Limits under `trade` stay private."""
    return {
        "market": Path(settings.market).name,
        "time_scale": settings.time_scale,
        **{f"market.{key}": value for key, value in asdict(terms).items()},
        **{f"slo_s.{tier}": getattr(settings.slo_s, tier) for tier in TIER_NAMES},
    }


def shipped_market_in(theirs: object) -> str | None:
    """Return the market of conf/market whose terms a peer has told, if a node can run it. `standby` may differ."""
    if not isinstance(theirs, dict) or "market.quote_peers" not in theirs:
        return None
    for name in names("market"):
        with suppress(ConfigError):
            ours = {f"market.{key}": value for key, value in asdict(load_terms(name)).items() if key != "standby"}
            if not differing_terms(orjson.loads(orjson.dumps(ours)), theirs):
                return name
    return None


def ledger_settings(genesis: Genesis) -> Settings:
    """Return the settings that the ledger applies to every trade, whatever a node has."""
    return {
        "time_scale": genesis.speed_micro / MICRO,
        "market.late_fee_per_mille": genesis.late_fee_per_mille,
        "market.initial_credit": genesis.initial_credit_micro / MICRO,
        "market.initial_stake": genesis.initial_stake_micro / MICRO,
        "market.min_stake": genesis.min_stake_micro / MICRO,
        "market.unbonding_period_s": genesis.unbond_us / MICROSECONDS,
        "market.duel_timeout_s": genesis.duel_ttl_us / MICROSECONDS,
        "market.judges": genesis.judges,
        "market.slash_per_mille": genesis.slash_per_mille,
        "market.minority_slash_per_mille": genesis.minority_slash_per_mille,
    }


def differing_terms(ours: Settings, theirs: Settings) -> list[str]:
    """Return the keys that both have with different values, essential ones first."""
    theirs = _with_standby(theirs)
    keys = [key for key in ours if key.startswith(("market.", "time_scale")) and not _agree(ours[key], theirs.get(key, ours[key]))]
    return sorted(keys, key=lambda key: _ESSENTIAL.index(key) if key in _ESSENTIAL else len(_ESSENTIAL))


def _with_standby(theirs: Settings) -> Settings:
    return {STANDBY: 0, **theirs} if "market.quote_peers" in theirs else theirs


def breaks_trade(ours: Settings, theirs: Settings) -> bool:
    return any(key in _ESSENTIAL for key in differing_terms(ours, theirs))


def describe_terms(ours: Settings, theirs: Settings, who: str, *, is_invite_only: bool = False) -> str:
    """Name the terms that differ, both values and the way out; empty if there are none."""
    keys = differing_terms(ours, theirs)
    if not keys:
        return ""
    theirs = _with_standby(theirs)
    advice = "restart one side with the other's values"
    if who == _LEDGER:
        advice = "restart this node with the ledger's values"
    elif is_invite_only:
        advice = "restart the member that has not restarted since the terms were amended"
    elif keys == [STANDBY]:
        advice = "upgrade both, and give both a `market` file with the same `standby`, such as {defaults: [open], standby: 1}"
    elif theirs.get("market", ours["market"]) != ours["market"] and keys != ["time_scale"]:
        keys.insert(0, "market")
        advice = f"restart the node that joined with the other's market; for this one, that is market={_format(theirs['market'])}"
    parts = [f"{key} is {_format(ours[key])} here and {_format(theirs[key])} there" for key in keys[:_MAX_KEYS]]
    if len(keys) > _MAX_KEYS:
        parts.append(f"and {len(keys) - _MAX_KEYS} more differ")
    return f"the terms differ from those of {who}: {', '.join(parts)}; {advice}"


def _agree(ours: object, theirs: object) -> bool:
    """The ledger rounds numbers to millionths."""
    if isinstance(ours, int | float) and isinstance(theirs, int | float):
        return abs(ours - theirs) < 0.6 / MICRO
    return ours == theirs


def _format(value: object) -> str:
    if isinstance(value, float):
        return f"{value:.12g}"
    if isinstance(value, list):
        value = [item for item in value if isinstance(item, int | float)]
    text = "null" if value is None else "invalid" if isinstance(value, dict) else str(value)
    return "".join(filter(str.isprintable, text[:_MAX_VALUE]))


def _attached_settings(body: bytes) -> Settings:
    _, mark, text = body[-_MAX_BYTES:].rpartition(_MARK)
    settings = parse_json_or_none(text) if mark else None
    return settings if isinstance(settings, dict) else {}


def _label(record: PeerRecord) -> str:
    return record.id[:8] if record.id.startswith(record.name) else f"{record.name} ({record.id[:8]})"


def _stem(model: str) -> str:
    """Drop the organisation or folder, the case and the punctuation of a model's name."""
    return re.sub(r"[\W_]", "", model.rstrip("/").rpartition("/")[2].lower())


def _are_similar(model: str, other: str) -> bool:
    shorter, longer = sorted((_stem(model), _stem(other)), key=len)
    return shorter == longer or (len(shorter) >= _MIN_STEM and shorter in longer)


def _similar_names(own: Mapping[str, int], peers: Sequence[PeerRecord]) -> Iterator[str]:
    """Describe peers that seem to serve an own model under another name."""
    others = {name: peer for peer in peers if own.keys().isdisjoint(peer.models) for name in peer.models}
    for name, peer in others.items():
        if model := next((model for model in own if _are_similar(model, name)), None):
            yield (
                f"this node serves {model!r} and {_label(peer)} serves {name!r}, so they share no load; "
                "if that is the same model, add the other name to engine.aliases on both"
            )


def _shorter_contexts(own: Mapping[str, int], peers: Sequence[PeerRecord]) -> Iterator[str]:
    for model, context in own.items():
        contexts = [peer.models[model] for peer in peers if model in peer.models]
        if contexts and all(0 < theirs < context for theirs in contexts):
            yield (
                f"max_model_len of {model!r} is {context} here and at most {max(contexts)} on peers, so longer requests stay here; "
                "to share them, a peer must raise its engine's --max-model-len"
            )


class MismatchMonitor:
    """Exchanges settings with each peer once per start of either node, and records what does not fit."""

    def __init__(self, node: NodeContext, genesis: Genesis | None) -> None:
        self._node = node
        self._is_invite_only = node.settings.is_invite_only
        self._ours = shared_settings(node.settings, node.runner.config.terms)
        self._attachment = _MARK + orjson.dumps(self._ours)
        self._ledger = ledger_settings(genesis) if genesis else {}
        self._theirs: dict[str, tuple[int, Settings]] = {}  # by peer: its incarnation, and the settings that it had then

    def attachment_for(self, peer: str) -> bytes:
        """Return what to append to gossip for a peer. The peer replies with its own settings."""
        return self._attachment if self._settings_of(peer) is None else b""

    def attachment_in_reply(self, body: bytes) -> bytes:
        return self._attachment if _attached_settings(body) else b""

    def read(self, peer: str, body: bytes) -> None:
        """Keep the settings in a peer's merged gossip."""
        if record := self._node.directory.get(peer):
            self._theirs[peer] = record.version // membership.INCARNATION, _attached_settings(body)

    def describe(self, who: str, body: bytes) -> str:
        """Compare with the gossip of a node that is no peer."""
        return describe_terms(self._ours, _attached_settings(body), who)

    def _settings_of(self, peer: str) -> Settings | None:
        record = self._node.directory.get(peer)
        incarnation, settings = self._theirs.get(peer, (None, None))
        return settings if record and record.version // membership.INCARNATION == incarnation else None

    def check(self, own_models: Mapping[str, int], limits: TradeSettings) -> None:
        """Record the present mismatches, and clear those that have ended."""
        directory = self._node.directory
        self._theirs = {peer: known for peer, known in self._theirs.items() if directory.get(peer)}
        view = self._node.runner.view
        present = sorted(view.peers_with_status(membership.ALIVE) + view.peers_with_status(membership.SUSPECT))
        peers = [record for record in map(directory.get, present) if record]
        self._check_terms(peers)
        self._warn("model_names", _similar_names(own_models, peers))
        self._warn("contexts", _shorter_contexts(own_models, peers))
        self._warn("tiers", self._shorter_deadlines(peers))
        self._warn("max_price", self._prices_above_limit(limits, peers))

    def _warn(self, subject: str, findings: Iterable[str]) -> None:
        self._node.status.problems.record(subject, "; ".join(islice(findings, _MAX_FINDINGS)), is_warning=True)

    def _check_terms(self, peers: Sequence[PeerRecord]) -> None:
        """A minority of peers causes only a warning, so that one stranger cannot raise an alert on every node."""
        ours = self._ours
        terms = {_label(peer): self._settings_of(peer.id) or {} for peer in peers}
        differing = [who for who, theirs in terms.items() if theirs != ours and differing_terms(ours, theirs)]
        breaking = [who for who in differing if breaks_trade(ours, terms[who])]
        if differing:
            first = (breaking or differing)[0]
            who = first if len(differing) == 1 else f"{len(differing)} of {len(peers)} peers, such as {first}"
            text = describe_terms(ours, terms[first], who, is_invite_only=self._is_invite_only)
        else:
            text = describe_terms(ours, self._ledger, _LEDGER)
        is_fault = 2 * len(breaking) >= max(len(peers), 1) or breaks_trade(ours, self._ledger)
        self._node.status.problems.record(TERMS, text, is_warning=not is_fault)

    def _shorter_deadlines(self, peers: Sequence[PeerRecord]) -> Iterator[str]:
        """A seller allows a request at most its own slo_s, or its longest one for a tier that it does not offer."""
        keys = [f"slo_s.{tier}" for tier in TIER_NAMES]
        offered = [
            {key: settings[key] for key in keys if isinstance(settings.get(key), int | float)}
            for settings in (self._settings_of(peer.id) or {} for peer in peers)
        ]
        if not (offered and all(offered)):
            return
        for key in keys:
            longest_s = max(theirs.get(key, max(theirs.values())) for theirs in offered)
            if self._ours[key] and longest_s < self._ours[key]:
                yield (
                    f"{key} is {self._ours[key]:g} here, but peers allow at most {longest_s:g} s and decline work that takes "
                    f"longer; to share it, a peer must raise its {key}"
                )

    def _prices_above_limit(self, limits: TradeSettings, peers: Sequence[PeerRecord]) -> Iterator[str]:
        posted: dict[str, list[list[float]]] = {}
        for peer in peers if limits.max_price else ():
            if prices := self._node.directory.prices_of(peer.id):
                for model, pair in zip(peer.models, prices.by_model, strict=False):
                    posted.setdefault(model, []).append(pair)
        for model, pairs in posted.items():
            limit = owners_rates(limits.max_price, model)
            if limit and all(prompt / MILLION > limit.uncached or output / MILLION > limit.output for prompt, output in pairs):
                prompt, output = min(pairs, key=sum)
                yield (
                    f"trade.max_price of {model!r} is {limit.uncached * MILLION:g} for prompt and {limit.output * MILLION:g} for "
                    f"output, but the cheapest peer posts {prompt:g} and {output:g} credits per million tokens; raise it to buy"
                )
