"""Asks a network that a node joins by URL for its market."""

import asyncio
from contextlib import suppress
from typing import Any

from live_bridge.config import NodeSettings, load_terms
from live_bridge.data_folder import has_joined_by_url, states_standby
from live_bridge.errors import UserError
from live_bridge.http.client import HttpClient
from live_bridge.node.factory import authorities
from live_bridge.peers.client import AddressPolicy
from live_bridge.peers.gossip import fetch_all_peer_info
from live_bridge.peers.mismatches import STANDBY, shipped_market_in
from wwwserve.agents.policies.serving_setup import MarketChoice

_ASKING_S = 5.0
"""Wall-clock seconds for which a start waits for the answer."""


async def market_of_network(settings: NodeSettings) -> MarketChoice | None:
    """Return the market of a network that the node joins for the first time; None if it does not say.

    The answer is not verified, so only the terms of a shipped market count, and a later answer changes nothing.
    Of a market that the owner has set, the network decides only whether its standby charge applies.
    """
    urls = settings.join_urls
    if not urls or has_joined_by_url(settings):
        return None
    if settings.market and (states_standby(settings.market) or not load_terms(settings.market).standby):
        return None
    guard = AddressPolicy(settings.peers.allowed_networks, len(urls), _ASKING_S)
    for url in urls:
        with suppress(UserError, TimeoutError):  # the start reports why a node does not answer
            trust = authorities(settings) if url.startswith("https:") else None
            async with asyncio.timeout(_ASKING_S / len(urls)), HttpClient(trust) as client:
                answers, _ = await fetch_all_peer_info(client, guard, [url], settings.network, patience_s=_ASKING_S)
            theirs: Any = answers[0]["settings"]
            name = settings.market or shipped_market_in(theirs)
            return MarketChoice(name, "network", int(theirs.get(STANDBY) == 1)) if name else None
    return None
