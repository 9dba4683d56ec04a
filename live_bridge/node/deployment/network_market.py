"""Asks a network that a node joins by URL for its market."""

import asyncio
from contextlib import suppress

from live_bridge.config import NodeSettings
from live_bridge.errors import UserError
from live_bridge.http.client import HttpClient
from live_bridge.node.deployment.market import has_joined_by_url
from live_bridge.node.factory import authorities
from live_bridge.peers.client import AddressPolicy
from live_bridge.peers.gossip import fetch_all_peer_info
from live_bridge.peers.mismatches import shipped_market_in

_ASKING_S = 5.0
"""Wall-clock seconds for which a start waits for the answer."""


async def market_of_network(settings: NodeSettings) -> str | None:
    """Return the market of a network that the node joins for the first time; None if it does not say.

    The answer is not verified, so only the terms of a shipped market count, and a later answer changes nothing.
    """
    urls = settings.join_urls
    if settings.market or not urls or has_joined_by_url(settings):
        return None
    guard = AddressPolicy(settings.peers.allowed_networks, len(urls), _ASKING_S)
    for url in urls:
        with suppress(UserError, TimeoutError):  # the start reports why a node does not answer
            trust = authorities(settings) if url.startswith("https:") else None
            async with asyncio.timeout(_ASKING_S / len(urls)), HttpClient(trust) as client:
                answers, _ = await fetch_all_peer_info(client, guard, [url], settings.network, patience_s=_ASKING_S)
            return shipped_market_in(answers[0].get("settings"))
    return None
