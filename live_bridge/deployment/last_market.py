"""Decides whether a command that names no market keeps that of its data folder's last run."""

import asyncio
import math
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from live_bridge.config import NodeSettings, defaults, is_pool, load_terms
from live_bridge.deployment.setup import last_settings, node_settings
from live_bridge.errors import UserError
from live_bridge.factory import client_for
from live_bridge.peers.client import AddressPolicy
from live_bridge.peers.gossip import fetch_all_peer_info, load_known_peers
from live_bridge.peers.mismatches import Settings, breaks_trade, differing_terms, shared_settings
from wwwserve.agents.policies.registry import check_markups, folder_of, read_card
from wwwserve.conf import ConfigError

_NEW_NETWORK_S, _KNOWN_NETWORK_S = 15.0, 2.0
"""Wall-clock seconds for which a start waits for the terms of a network."""


async def keeps_last_market(file: Path | None, overrides: Mapping[str, Any]) -> bool:
    """Return False if the command's policy or network asks for the market that it would get without the last run."""
    try:
        usual = node_settings(file, overrides, recalls_market=False)
    except ConfigError:  # the start reports it, unless the last market mends it
        return True
    try:
        kept = node_settings(file, overrides)
        if kept.market == usual.market:
            return True
        terms = load_terms(kept.market)
        if folder := folder_of(kept.policy):
            check_markups(kept.policy, read_card(folder), terms)
    except ConfigError:
        return False
    data_dir = Path(kept.data_dir)
    last = last_settings(data_dir) or {}
    peers = load_known_peers(data_dir)
    urls = [*filter(None, (*kept.join_urls, kept.ledger.url))]
    if not urls:  # a pool would refuse those who join a new network, or serve them for nothing
        was_alone = not (peers or last.get("join") or last.get("advertise"))
        invites_peers = kept.advertise or kept.network != last.get("network", defaults()["network"])
        return not (is_pool(terms) and (kept.members.address or (was_alone and invites_peers)))
    is_known = not {*last.get("join", ()), last.get("ledger", {}).get("url"), *peers}.isdisjoint(urls)
    theirs = await _settings_of_network(kept, urls, _KNOWN_NETWORK_S if is_known else _NEW_NETWORK_S)
    kept_misfit, usual_misfit = _misfit(kept, theirs), _misfit(usual, theirs)
    return is_known if kept_misfit == usual_misfit else kept_misfit < usual_misfit


def _misfit(settings: NodeSettings, theirs: Settings) -> float:
    ours = shared_settings(settings, load_terms(settings.market))
    return math.inf if breaks_trade(ours, theirs) else len(differing_terms(ours, theirs))


async def _settings_of_network(settings: NodeSettings, urls: list[str], patience_s: float) -> Settings:
    """Return what the first node that answers tells its peers; empty if none does. The start reports why."""
    guard = AddressPolicy(settings.peers.allowed_networks, len(urls), patience_s)
    for url in urls:
        with suppress(UserError, TimeoutError):
            async with asyncio.timeout(patience_s / len(urls)), client_for(settings, url) as client:
                peers, _ = await fetch_all_peer_info(client, guard, [url], settings.network, patience_s=patience_s)
                info: Mapping[str, Any] = peers[0]
                return dict(info.get("settings", {}))
    return {}
