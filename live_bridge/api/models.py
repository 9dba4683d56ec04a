"""The models that a market offers: those of the node's engine, and those that peers announce by gossip."""

import time
from collections.abc import Collection, Iterator
from typing import Any
from urllib.parse import unquote

import orjson

from live_bridge.api.proxy import EngineClient
from live_bridge.api.request import BadRequestError, RequestInfo
from live_bridge.context import NodeContext
from live_bridge.former_names import restore_former_names
from live_bridge.http.server import Response, send_error
from live_bridge.http.types import JSON, Request
from live_bridge.peers.directory import PeerRecord
from wwwserve.market import provider
from wwwserve.market.action import TIER_NAMES
from wwwserve.market.market_config import MICRO

LISTED = 20
"""Maximum number of names in an error message."""


def no_model(name: str, names: Collection[str]) -> str:
    """Say that nobody serves a model, and which ones there are."""
    return f"model: no {name[:100]!r}; there are {', '.join([*names][:LISTED])}{' ...' if len(names) > LISTED else ''}"


class ModelCatalog:
    """Which models there are, and who serves them."""

    def __init__(self, node: NodeContext, engine: EngineClient) -> None:
        self._directory = node.directory
        self._engine = engine
        self._me = node.identity.id
        terms, tier = node.runner.terms, TIER_NAMES.index(node.settings.service_tier)
        self._prices = {
            "price_per_request": provider.price(terms, 0, 0, tier) / MICRO,
            "price_per_1k_tokens": terms.price_per_ktoken_micro / MICRO,
        }
        self.own: dict[str, dict[str, Any]] = {}
        """The engine's entries of GET /v1/models by name; empty while they are unknown."""

    async def refresh(self) -> None:
        """Read which models the engine serves; if it does not answer, the former ones stay."""
        models = await self._engine.models()
        if models is not None:
            self.own = models

    def contexts(self) -> dict[str, int]:
        """Return the context length of each model of the engine in tokens; 0 = unknown."""
        lengths = {name: entry.get("max_model_len") for name, entry in self.own.items()}
        return {name: length if isinstance(length, int) else 0 for name, length in lengths.items()}

    def _peers(self) -> Iterator[PeerRecord]:
        return (row for row in self._directory.records() if row.id != self._me and not row.leaving)

    async def providers(self, facts: RequestInfo) -> list[str]:
        """Return the peers that can execute a request whose model is not in `own`; none = the engine serves it after all.

        errors   BadRequestError when nobody serves the model
        """
        name = facts.model
        found = [(row.id, row.models[name]) for row in self._peers() if name in row.models]
        if found:
            long_enough = [peer for peer, context in found if context == 0 or context > facts.prompt]
            return long_enough or [peer for peer, _ in found]
        await self.refresh()  # engines load LoRA adapters while they run
        if name in self.own or self._engine.takes_other_names:
            return []
        names = dict.fromkeys([*self.own, *(name for row in self._peers() for name in row.models)])
        raise BadRequestError(404, no_model(name, names), "model_not_found")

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
        name = unquote(request.path.removeprefix("/v1/models").removeprefix("/"))  # it may hold a slash
        if not name:
            response.send(200, JSON, orjson.dumps({"object": "list", "data": [entry | self._prices for entry in entries.values()]}))
        elif name in entries:
            response.send(200, JSON, orjson.dumps(entries[name] | self._prices))
        else:
            send_error(response, 404, no_model(name, entries), "model_not_found")


restore_former_names(__name__)
