"""Generates the tables of docs/node_reference.md: every setting, every metric, every bound of `live_bridge compare`.

Run `make docs` after a change; a test fails while the file is stale.
"""

from collections import defaultdict
from collections.abc import Sequence
from itertools import groupby
from pathlib import Path

from live_bridge.config import FIRST, setting_docs
from live_bridge.observability.forecasts import ANSWER, PROMPT, SPEED
from live_bridge.observability.metrics import KEY_RESULTS, VERSION_LABELS, GaugeValues, NodeMetrics, Usage
from live_bridge.tools.compare.metric_diff import BOUNDS, CACHE, EASY, ELASTIC_BOUNDS, HARD, PRICE
from wwwserve.market.action import TIER_NAMES

FILE = Path("docs/node_reference.md")
BEGIN = "<!-- {}: written by `make docs` -->\n"
END = "<!-- end of {} -->\n"
OURS = "wwwserve_"
ANY = "..."
"""Placeholder for label values that are not known in advance: reasons, names."""


class StaleMarksError(ValueError):
    """The page lacks the markers of a table; the text names both."""


def table(head: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Return a table in Markdown, with bars in cells escaped."""
    lines = [head, ["---"] * len(head), *([cell.replace("|", "\\|") for cell in row] for row in rows)]
    return "".join(f"| {' | '.join(line)} |\n" for line in lines)


def first_settings_table() -> str:
    """Return the table of the settings that an operator needs first, as documented in conf/live/node.yaml."""
    return _settings(sorted((one for one in setting_docs() if one[0] in FIRST), key=lambda one: FIRST.index(one[0])))


def settings_table() -> str:
    """Return the table of all other settings."""
    return _settings([one for one in setting_docs() if one[0] not in FIRST])


def _settings(found: Sequence[tuple[str, str, str]]) -> str:
    return table(("setting", "default", "meaning"), [(f"`{key}`", f"`{value}`", meaning) for key, value, meaning in found])


def metrics_table() -> str:
    """Return the table of a node's metrics, with their labels and values."""
    metrics = NodeMetrics()
    metrics.refused(ANY)
    metrics.http_error(ANY)
    metrics.reading(ANY)
    metrics.identify(ANY, ANY, ANY, ANY)
    version = dict.fromkeys(VERSION_LABELS, ANY)
    metrics.deployed(policy=version, reserve=version)
    for result in KEY_RESULTS:
        for is_delegated in (False, True):
            outcome = {"attained": "success", "missed": "failed", "abandoned": "cancelled", "rejected": "rejected"}[result]
            metrics.request(outcome, 0.0, None, 1.0, TIER_NAMES[-1], Usage(ANY, ANY, 0, 0, is_delegated))
    engine = defaultdict[str, object](int, name=ANY, state="", models=[ANY])
    forecasts = [defaultdict[str, object](int, quantity=quantity, subject=ANY) for quantity in (PROMPT, ANSWER, SPEED)]
    fleet = {"engines": [engine], "replica_sets": [defaultdict[str, object](int, name=ANY)], "forecasts": forecasts}
    metrics.render(GaugeValues(0, 0, 0, 0, {}, fleet))
    rows = []
    for family in metrics.registry.collect():
        if not family.name.startswith(OURS):
            continue
        labels: dict[str, list[str]] = {}
        for sample in family.samples:
            for label, value in sample.labels.items():
                if label != "le" and value not in labels.setdefault(label, []):
                    labels[label].append(value)
        name = f"{family.name}_total" if family.type == "counter" else family.name
        label_text = "; ".join(f"{label}: {', '.join(values)}" for label, values in labels.items())
        rows.append((f"`{name}`", family.type, label_text, family.documentation))
    return table(("metric", "type", "labels", "meaning"), rows)


def bounds_table() -> str:
    """Return the table of bounds of `live_bridge compare`, with reasons."""
    head = ("metric", f"load <= {EASY:g}", f"<= {HARD:g}", "above", "why")
    alike = groupby((*BOUNDS, *ELASTIC_BOUNDS, PRICE, CACHE), lambda bound: (*bound.limits("points"), bound.reason))
    return table(head, [(", ".join(f"`{bound.metric}`" for bound in bounds), *cells) for cells, bounds in alike])


TABLES = {"first settings": first_settings_table, "settings": settings_table, "metrics": metrics_table, "bounds": bounds_table}


def with_tables(text: str) -> str:
    """Return a page with each table between its markers.

    errors   StaleMarksError when a marker is missing, repeated, or out of order
    """
    for name, write in TABLES.items():
        begin, end = BEGIN.format(name), END.format(name)
        if text.count(begin) != 1 or text.count(end) != 1 or text.index(begin) > text.index(end):
            raise StaleMarksError(f"{FILE}: must hold {begin.strip()} and then {end.strip()}, each once; put them back")
        before, rest = text.split(begin)
        text = f"{before}{begin}{write()}{end}{rest.split(end)[1]}"
    return text


if __name__ == "__main__":
    FILE.write_text(with_tables(FILE.read_text(encoding="utf-8")), encoding="utf-8")
