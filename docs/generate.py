"""Regenerates the parts of the manual that come from the code: `make docs`. Measured results are written by `make results`."""

import argparse
import re
import subprocess
import sys
from collections.abc import Callable, Mapping
from dataclasses import fields
from functools import partial
from pathlib import Path

from docs.observation_tables import action_table, fleet_table, observation_table
from docs.scenario_keys import scenario_tables
from live_bridge.cli import JOBS
from live_bridge.tools.generate_docs import TABLES as NODE_TABLES
from live_bridge.tools.generate_docs import table
from wwwserve import conf
from wwwserve.agents.evaluation.metrics import METRICS, TRAINING_METRICS
from wwwserve.cli import COMMANDS
from wwwserve.envs.config_files import terms
from wwwserve.envs.demand.trace_formats import FORMATS
from wwwserve.games import GAMES
from wwwserve.market.market_config import MarketConfig

DOCS = Path(__file__).parent
PAPER_TERMS = ("paper_", "central_", "dispatch_interval_s", "escrow", "duellists_judge", "min_judges")
"""Prefixes of the terms that only the paper's experiments change."""
COMMAND_GUIDES = {
    "train": "training.md",
    "evaluate": "metrics.md#protocol",
    "plan": "check.md#plan-from-your-traffic",
    "exploit": "training.md#measure-exploitability",
    "crossplay": "policies.md#by-name",
    "benchmark": "algorithm.md#evaluate-and-serve",
    "policies": "policies.md",
    "record": "check.md#compare-nodes-with-the-simulator",
    "tune": "training.md#compare-seeds",
    "serve": "live.md",
    "pause": "engines.md#start-and-stop-engines",
    "resume": "engines.md#start-and-stop-engines",
    "invite": "live.md#shared-with-others",
    "members": "networks.md#members",
    "doctor": "monitoring.md",
    "up": "check.md#compare-nodes-with-the-simulator",
    "compare": "check.md#compare-nodes-with-the-simulator",
    "check": "check.md#check-it-on-gpus",
    "calibrate": "check.md#calibrate-an-engine",
    "replay": "monitoring.md#alerts-logs-and-traces",
    "ledger": "networks.md",
    "keys": "http_api.md#api-keys",
    "usage": "usage.md",
    "statement": "networks.md#the-statement",
    "fake-engine": "engines.md",
}


def commands_table(program: str) -> str:
    commands = COMMANDS if program == "wwwserve" else JOBS
    rows = [(f"[`{program} {name}`]({COMMAND_GUIDES[name]})", commands[name].meaning) for name in commands]
    return table(("command", "purpose"), rows)


def metrics_table() -> str:
    rows = [(f"`{name}`", metric.unit, metric.direction, metric.meaning) for name, metric in (METRICS | TRAINING_METRICS).items()]
    return table(("name", "unit", "better", "meaning"), rows)


def _signature(text: str) -> str:
    return " + ".join(" or ".join(f"`{mark}`" for mark in marks.split("|")) for marks in text.split())


def formats_table() -> str:
    rows = []
    for name, known in FORMATS.items():
        rules = ", ".join(str(rule.name).lower() for rule in known.rules)
        rows.append((f"`{name}`", known.writers, rules or "none", "<br>".join(map(_signature, known.signatures))))
    return table(("format", "written by", "rules", "signatures"), rows)


def terms_table() -> str:
    market = terms("open")
    text = (conf.FOLDER / "market" / "_base.yaml").read_text("utf-8")
    units = dict(re.findall(r"^(\w+):.*?# (.*?)(?:  .*)?$", text, re.MULTILINE))  # a comment's first column
    rows = []
    for field in fields(MarketConfig):
        if field.name.startswith(PAPER_TERMS):
            continue
        value = getattr(market, field.name)
        rows.append(
            (f"`{field.name}`", f"{value:g}" if isinstance(value, int | float) else value or "null", units[field.name].strip())
        )
    return table(("term", "value", "unit"), rows)


def games_table() -> str:
    rows = [
        (game.title, *(f"`{name}`" for name in (f"wwwserve/{game.id}", game.market, game.scenario, game.score)))
        for game in GAMES
        if game.id
    ]
    return table(("game", "environment", "`market=`", "`env=`", "score"), rows)


def defaults_table() -> str:
    kinds = conf.read_yaml(conf.FOLDER / "agents" / "ppo.yaml")["by_kind"]
    keys = [key for key, value in kinds["selfish"].items() if type(value) in (int, float)]
    rows = [(f"`{key}`", *(f"{values[key]:,}" for values in kinds.values())) for key in keys]
    return table(("`agents.`", *(kind.replace("_", " ") for kind in kinds)), rows)


def policies_table(*, first: bool) -> str:
    rows = [
        (f"[`{name}`]({'' if first else 'other/'}{name}/card.yaml)", purpose, game.title)
        for game in GAMES
        for name, purpose in (game.policies if first else game.older_policies).items()
    ]
    return table(("policy", "use it for", "game"), rows)


TABLES: dict[str, Mapping[str, Callable[[], str]]] = {
    "commands.md": {program: partial(commands_table, program) for program in ("wwwserve", "live_bridge")},
    "scenario_reference.md": {"keys": scenario_tables, "terms": terms_table},
    "formats.md": {"formats": formats_table},
    "environment.md": {"actions": action_table, "games": games_table},
    "observations.md": {"entries": observation_table, "fleet": fleet_table},
    "training.md": {"defaults": defaults_table},
    "../policies_trained/README.md": {"first": partial(policies_table, first=True), "others": partial(policies_table, first=False)},
    "metrics.md": {"metrics": metrics_table},
    "node_reference.md": NODE_TABLES,
}
"""By page and name: what goes between the comments `NAME: written by ...` and `end of NAME`."""


def pages() -> dict[Path, str]:
    """Return the up-to-date text of every page with generated content."""
    texts = {}
    for page, tables in TABLES.items():
        text = (DOCS / page).read_text("utf-8")
        for name, write in tables.items():
            block = re.search(rf"<!-- {name}: written by [^\n]*\n(.*?)<!-- end of {name} -->", text, re.DOTALL)
            if block is None:
                sys.exit(f"docs/{page}: the comments around the table '{name}' are missing; restore them")
            text = text[: block.start(1)] + write() + text[block.end(1) :]
        texts[DOCS / page] = text
    return texts


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--images", action="store_true", help="also run the examples that write images")
    images = parser.parse_args().images
    for path, text in pages().items():
        path.write_text(text, "utf-8")
    for path in DOCS.glob("*.md") if images else ():
        for code in re.findall(r"<!-- example: \S+ -->\n```python\n(.*?)```", path.read_text("utf-8"), re.DOTALL):
            subprocess.run([sys.executable, "-c", code], cwd=DOCS, check=True)


if __name__ == "__main__":
    main()
