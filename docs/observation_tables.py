"""Writes docs/environment.md: the docstring of env.py with the tables of actions and observations, taken from the rules.

`make docs` (docs/generate.py) regenerates the file; a test fails while it is stale.
"""

import re
from collections.abc import Sequence
from itertools import pairwise
from pathlib import Path

from wwwserve.envs import env
from wwwserve.market.action import COMMIT, HEAD_TABLE, LEVELS, TIER_NAMES
from wwwserve.market.market_config import OPEN_VERSION
from wwwserve.market.observation import (
    AT,
    CAPACITY_TABLE,
    FLEET_TABLE,
    OBSERVATION_TABLE,
    PRICE_TABLE,
    SIZE_BY_VERSION,
    TIER_ENTRIES,
    Feature,
)
from wwwserve.market.power import RELEASE

FILE = Path("docs/environment.md")
PLACE = "; docs/environment.md lists them"
LEGEND = """\
Every entry lies in [0, 1]. If the column *h* has a value, the quantity x is observed as x / (h + x), so a quantity of h reads
as 0.5. In the example above, the markup is 2 and its h is 2, so the entry `markup` is 0.5.

Entries describe the observing provider, unless they name peers or the market. A slash means "divided by".
The tables use these terms:

| term | meaning |
|---|---|
| local SLO | the strictest SLO of the provider's users |
| prefill, decode | an engine reads a prompt (prefill), then generates one token per request in each *iteration* (decode) |
| KV cache | the GPU memory that holds the context of running requests |
| demand | the output tokens per second that users ask for. *Market demand* is that of all providers' users |
| capacity | the output tokens per second of an engine with a full batch |
| goodput | the output tokens per second that an engine can sustain within the SLOs |
| committed | not released by its provider |
| stake | credits that a provider locks up to back its promises. Withdrawn stake is *unbonding* until it becomes free credit |
| wealth | all of a provider's credits, free or locked |
| duel | a [comparison of two sellers' answers](market.md#duels), whose loser forfeits stake. Duels are off by default |
| attainment target | the share of requests that an owner [requires](capacity.md) to meet their SLO. There is none by default |
"""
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
FLEET_LEGEND = f"""\
A fleet's observation (version 4) shares its first {AT.fleet_share} entries with the open market's (version 5). The entries below
take the place of those about prices. The *floor* is the [least capacity that the fleet keeps running](capacity.md#the-floor).
"""
WITHOUT_QUOTES = (
    "#### Actions in the dispatch game\n\n"
    "The [dispatch game](games.md) has no quotes and no price head. Its engines cannot be released, so commit level 0 means "
    f"{HEAD_TABLE[COMMIT].labels[0]}. As in any market without quotes, the levels decide directly where a request goes:"
)
MEANINGS = tuple((head.name, head.with_quotes) for head in HEAD_TABLE)


def table(head: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Write a table in Markdown, its columns aligned."""
    widths = [max(len(row[column]) for row in [head, *rows]) for column in range(len(head))]
    lines = [" | ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)) for row in [head, *rows]]
    rule = "|".join("-" * (width + 2) for width in widths)
    return "\n".join(["| " + lines[0] + " |", "|" + rule + "|", *(f"| {line} |" for line in lines[1:])])


def action_table() -> str:
    """Write what each level of each head means."""
    labels = [list(head.labels) for head in HEAD_TABLE]
    labels[COMMIT][RELEASE] = "release"
    rows = [(name, *levels, meaning) for (name, meaning), levels in zip(MEANINGS, labels, strict=True)]
    return table(("head", *(str(level) for level in range(LEVELS)), "meaning"), rows)


def action_table_without_quotes() -> str:
    return table(("head", "meaning"), [(head.name, head.without_quotes) for head in HEAD_TABLE if head.without_quotes])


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
        blocks.append(f"#### {TOPICS[first]}")
        if first == AT.hosts_priority:
            blocks.append(OTHER_TIERS)
        blocks.append(entry_table(entries[first:end], first))
    return "\n\n".join(blocks)


def page() -> str:
    text = env.__doc__ or ""
    assert PLACE in text, PLACE
    text = text.strip().replace(PLACE, "")
    before_heading = {
        "### Rewards": f"{WITHOUT_QUOTES}\n\n{action_table_without_quotes()}",
        "### Episodes and seeds": f"{LEGEND}\n{observation_table()}",
        "### Version history": f"{FLEET_LEGEND}\n{entry_table(FLEET_TABLE, AT.fleet_share)}",
    }
    for heading, section in before_heading.items():
        assert heading in text, heading
        text = text.replace(heading, f"{section}\n\n{heading}")
    text = re.sub(r"docs/(\w+\.md)", r"[\1](\1)", text)
    note = "generated by make docs; edit envs/wwwserve/env.py or the tables in wwwserve/market/"
    return f"<!-- {note} -->\n\n{text}\n".replace("OBSERVATION_SIZE", str(SIZE_BY_VERSION[OPEN_VERSION]))


if __name__ == "__main__":
    FILE.write_text(page(), encoding="utf-8")
