"""The manual's tables of actions and observations, taken from the rules."""

from collections.abc import Sequence
from itertools import pairwise

from live_bridge.tools.generate_docs import table
from wwwserve.market.action import COMMIT, HEAD_TABLE, LEVELS, TIER_NAMES
from wwwserve.market.observation import AT, CAPACITY_TABLE, FLEET_TABLE, OBSERVATION_TABLE, PRICE_TABLE, TIER_ENTRIES, Feature
from wwwserve.market.power import RELEASE

TOPICS = {
    AT.kv_usage: "Load of the engine",
    AT.prefill_rate: "Hardware",
    AT.load_fast: "Local demand",
    AT.credit: "Credit and trade",
    AT.peers_alive: "Peers",
    AT.commit_now: "Status of the provider",
    AT.hosts_priority: "Service tiers",
    AT.committed: "State and cost of the engine",
    AT.peers_withdrawn: "Supply and demand in the market",
    AT.markup: "Prices and profit",
}
"""The heading of each table of observations, by the index of its first entry."""
OTHER_TIERS = (
    f"Each tier has these {TIER_ENTRIES} entries. Those that end in `_default` start at index {AT.hosts_default}, "
    f"and those that end in `_flex` at index {AT.hosts_flex}."
)


def action_table() -> str:
    labels = [list(head.labels) for head in HEAD_TABLE]
    labels[COMMIT][RELEASE] = "release"
    return table(
        ("head", *map(str, range(LEVELS))), [(head.name, *levels) for head, levels in zip(HEAD_TABLE, labels, strict=True)]
    )


def entry_table(entries: Sequence[Feature], first_index: int) -> str:
    """Write what consecutive entries mean. The entries that every tier has are listed for the first tier only."""
    other_tiers = tuple(f"_{tier}" for tier in TIER_NAMES[1:])
    rows = []
    for index, entry in enumerate(entries, first_index):
        if entry.name.endswith(other_tiers):
            continue
        unit = "" if entry.unit == "1" else f" {entry.unit}"
        half = f"{entry.half:,g}{unit}" if entry.half else ""
        rows.append((str(index), f"`{entry.name}`", entry.meaning, half))
    return table(("index", "name", "meaning", "h"), rows)


def observation_table() -> str:
    """Write the open market's entries, with a heading and a table for each topic."""
    entries = (*OBSERVATION_TABLE, *CAPACITY_TABLE, *PRICE_TABLE)
    blocks = []
    for first, end in pairwise([*TOPICS, len(entries)]):
        blocks.append(f"## {TOPICS[first]}")
        if first == AT.hosts_priority:
            blocks.append(OTHER_TIERS)
        blocks.append(entry_table(entries[first:end], first).rstrip())
    return "\n\n".join(blocks) + "\n"


def fleet_table() -> str:
    return entry_table(FLEET_TABLE, AT.fleet_share)
