"""The models that a market offers: those of the node's engine, and those that peers announce by gossip."""

import math
import time
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.parse import unquote

import orjson

from live_bridge.context import NodeContext
from live_bridge.encoding import parse_json_or_none
from live_bridge.engine.client import EngineClient
from live_bridge.execution.request import BadRequestError, RequestInfo
from live_bridge.http.server import Response, send_error
from live_bridge.http.types import JSON, Request
from live_bridge.peers.directory import PeerRecord
from live_bridge.private_files import write_private
from wwwserve.market import provider
from wwwserve.market.action import TIER_NAMES
from wwwserve.market.market_config import MICRO

LISTED = 20
"""Maximum number of names in an error message."""
_FILE, _MAX_NAMES, _REMEMBERED_H = "peer_models.json", 10_000, 24
"""Models that peers have announced: where they are kept in the data folder, how many, and for how many hours."""
_MAX_SELLERS = 8
"""Peers that are remembered for each model."""
_SELLERS_KEY = ""
"""Their key in that file. It is no model's name."""


def no_model(name: str, names: Collection[str]) -> str:
    """Say that nobody serves a model, and which ones there are."""
    return f"model: no {name[:100]!r}; there are {', '.join([*names][:LISTED])}{' ...' if len(names) > LISTED else ''}"


class ModelCatalog:
    """Which models there are, and who serves them."""

    def __init__(self, node: NodeContext, engine: EngineClient) -> None:
        self._directory = node.directory
        self._status = node.status
        self._is_closed = node.settings.is_closed_to_peers
        self._engine = engine
        self._me = node.identity.id
        terms, tier = node.runner.terms, TIER_NAMES.index(node.settings.service_tier)
        self._prices = {
            "price_per_request": provider.price(terms, 0, 0, tier) / MICRO,
            "price_per_1k_tokens": terms.price_per_ktoken_micro / MICRO,
        }
        self.own: dict[str, dict[str, Any]] = {}
        """The engine's entries of GET /v1/models by name; empty while they are unknown."""
        self._announced: dict[str, int] = {}  # the latest hour since 1970 in which a peer announced each model
        self._known_sellers: dict[str, list[str]] = {}  # by model: ids of the peers that have announced it
        self._saved_h = 0
        self._saved: dict[str, object] = {}
        self._announcers: dict[str, str] = {}  # by model: the name of a peer that had it at the latest request

    def note(self, names: Iterable[str], peer: str = "") -> None:
        """Remember models that a peer announces: while it is away they are unavailable, and not unknown."""
        hour = int(time.time() // 3600)
        for name in names:
            if name in self._announced or len(self._announced) < _MAX_NAMES:
                self._announced[name] = hour
                sellers = self._known_sellers.get(name, [])
                if peer and peer not in sellers and len(sellers) < _MAX_SELLERS:
                    self._known_sellers[name] = [*sellers, peer]

    def forget(self, names: Iterable[str]) -> None:
        """Drop the models of a peer that will not return; those that others announce come back by gossip."""
        for name in names:
            self._announced.pop(name, None)

    def load(self, data_dir: Path) -> None:
        with suppress(OSError):
            if isinstance(saved := parse_json_or_none((data_dir / _FILE).read_bytes()), dict):
                self._announced = {name: hour for name, hour in saved.items() if isinstance(hour, int)}
                if isinstance(sellers := saved.get(_SELLERS_KEY), dict):
                    self._known_sellers = {name: [*map(str, ids)] for name, ids in sellers.items() if isinstance(ids, list)}

    def save(self, data_dir: Path) -> None:
        """Forget what no peer has announced for long, and keep the rest for the next start."""
        now = int(time.time() // 3600)
        if self._saved_h and abs(now - self._saved_h) > 1:  # the clock has jumped, and no such time has passed
            self._announced = dict.fromkeys(self._announced, now)
        self._saved_h = now
        since = now - _REMEMBERED_H
        self._announced = {name: hour for name, hour in self._announced.items() if hour >= since}
        self._announcers = {name: peer for name, peer in self._announcers.items() if name in self._announced}
        self._known_sellers = {name: ids for name, ids in self._known_sellers.items() if name in self._announced}
        content: dict[str, object] = dict(self._announced)
        if self._known_sellers:
            content[_SELLERS_KEY] = dict(self._known_sellers)
        if content != self._saved:
            with suppress(OSError):  # the next call tries again
                write_private(data_dir / _FILE, orjson.dumps(content).decode())
                self._saved = content

    def _why_gone(self, name: str) -> str:
        """Return why waiting will not bring back a model of peers; empty if it may."""
        if self._is_closed:
            return "this node has no `advertise`, so it has no peers"
        if self._status.alone_reason:
            return self._status.alone_reason
        sellers = self._known_sellers.get(name, [])
        if not 0 < len(sellers) < _MAX_SELLERS:  # there may be others
            return ""
        lists = [self._directory.models_of(peer) for peer in sellers if self._directory.admits(peer)]
        if not lists:
            return "the members that served it have left the network or were removed"
        return "its peers now serve other models" if all(models and name not in models for models in lists) else ""

    def _is_expected(self, name: str) -> bool:
        return name in self._announced and not self._why_gone(name)

    def is_of_peers(self, name: str) -> bool:
        """Return whether peers serve a model, or did of late, and the own engine does not list it."""
        return name in self._announced and name not in self.own

    async def refresh(self) -> None:
        """Read which models the engines serve; if they do not answer, the former ones stay."""
        models = await self._engine.models()
        if models is not None:
            self.own = models

    def update(self) -> None:
        """Take the models that the engines have last listed, without asking them."""
        self.own = self._engine.known_models() or self.own

    def context(self, name: str) -> int:
        """Return the context length of a model of the engine in tokens; 0 = unknown."""
        length = self.own[name].get("max_model_len") if name in self.own else 0
        return length if isinstance(length, int) else 0

    def contexts(self) -> dict[str, int]:
        return {name: self.context(name) for name in self.own}

    def _peers(self) -> Iterator[PeerRecord]:
        records = () if self._status.alone_reason else self._directory.records()
        return (row for row in records if row.id != self._me and not row.leaving)

    def sellers(self, name: str) -> dict[str, int]:
        """Return the context length of each peer that serves a model; 0 = unknown."""
        rows = [row for row in self._peers() if name in row.models]
        if rows:
            self._announcers[name] = rows[0].name
        return {row.id: row.models[name] for row in rows}

    async def providers(self, facts: RequestInfo) -> list[str]:
        """Return the peers that must execute a request since the own engine lacks the model or the context; none = it can.

        They are those whose context holds it, or else those with the longest: the size of a request is an estimate.

        errors   BadRequestError when nobody serves the model
        """
        name = facts.model
        if not self.own and name in self._announced and self._engine.alive:
            await self.refresh()
        if name and name not in self.own and not (self.own and self._is_expected(name)):
            await self._wait_for_lists(name)
        if not name or not self.own:
            return []
        own = self.context(name) if name in self.own else -1
        if own == 0 or own >= facts.context_tokens:
            return []
        contexts = {peer: min(context or math.inf, facts.context_tokens) for peer, context in self.sellers(name).items()}
        if (longest := max(contexts.values(), default=-1)) > own:
            return [peer for peer, context in contexts.items() if context == longest]
        engines = self._engine.engines
        if name not in self.own and not engines.lists(name):
            await self.refresh()  # engines load LoRA adapters while they run
        is_known = name in self.own or engines.lists(name) or self._is_expected(name)
        if engines.check_models and not (is_known or engines.takes_other_names):
            await engines.check_models()
            self.update()
        if self.is_of_peers(name) and self._is_expected(name):
            raise BadRequestError(503, f"model: {self._describe_absence(name)}", "no_executor")
        reason = self._why_gone(name) if self.is_of_peers(name) else ""
        if name in self.own or engines.lists(name) or (engines.takes_other_names and not reason) or engines.able(name):
            return []
        names = dict.fromkeys([*self.own, *(name for row in self._peers() for name in row.models)])
        raise BadRequestError(404, no_model(name, names) + (f" ({reason})" if reason else ""), "model_not_found")

    def _describe_absence(self, name: str) -> str:
        if not self._status.problems.faults_by_check().keys().isdisjoint({"peers", "clock"}):
            return f"only peers serve {name!r}, and this node reaches none of them; `live_bridge doctor` names its network problem"
        last = f" (one was {self._announcers[name]})" if self._announcers.get(name) else ""
        return f"the peers that serve {name!r} are away{last}; send the request again later"

    async def _wait_for_lists(self, name: str) -> None:
        """Wait for engines whose models are unknown: one of them may have the model, or answer in its place."""
        engines = self._engine.engines
        if len(engines.listed) == 1 or engines.discover is None or all(engine.models for engine in engines.listed):
            return
        absent = await engines.discover(name)
        await self.refresh()
        if absent and not self._is_expected(name) and not engines.lists(name):
            text = f"no engine lists {name[:100]!r}, and the models of {', '.join(absent[:LISTED])} are unknown until it answers"
            raise BadRequestError(503, f"model: {text}; `live_bridge doctor` says why it does not", "no_executor")

    def _lowest_prices(self) -> dict[str, list[float]]:
        """Return the posted prices of each model's cheapest provider, this node included; empty in a market with fixed prices."""
        lowest: dict[str, list[float]] = {}
        for row in self._directory.records():
            if not row.leaving and (posted := self._directory.prices_of(row.id)):
                for name, prices in zip(row.models, posted.by_model, strict=False):
                    lowest[name] = min(lowest.get(name, prices), prices, key=sum)
        return lowest

    async def send(self, request: Request, response: Response) -> None:
        """Handle GET /v1/models and /v1/models/NAME: each model, or one, with its context length, number of providers and price."""
        await self.refresh()
        entries = {name: entry | {"providers": 1} for name, entry in self.own.items()}
        for row in self._peers():
            for name, context in row.models.items():
                new = {"id": name, "object": "model", "created": int(time.time()), "owned_by": "peers", "max_model_len": None}
                entry = entries.setdefault(name, new | {"providers": 0})
                entry["providers"] += 1
                if name not in self.own:
                    entry["max_model_len"] = max(entry["max_model_len"] or 0, context) or None
        for entry in entries.values():
            entry.update(self._prices)
        for name, (prompt, output) in self._lowest_prices().items():
            if name in entries:
                entries[name] |= {"price_per_request": 0.0, "price_per_1k_tokens": output / 1000}
                entries[name]["price_per_million_tokens"] = {"prompt": prompt, "output": output}
        name = unquote(request.path.removeprefix("/v1/models").removeprefix("/"))  # it may hold a slash
        if not name:
            response.send(200, JSON, orjson.dumps({"object": "list", "data": [*entries.values()]}))
        elif name in entries:
            response.send(200, JSON, orjson.dumps(entries[name]))
        else:
            send_error(response, 404, no_model(name, entries), "model_not_found")
