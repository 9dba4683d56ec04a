"""Finds the fenced examples of the documentation, and runs them."""

import os
import re
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

from wwwserve.agents.policies.registry import FOLDER

ROOT = Path(__file__).parents[1]
DOCS = ROOT / "docs"
STUDIES = sorted(ROOT.glob("benchmarks/**/README.md"))
GUIDES = [*ROOT.glob("*.md"), *(ROOT / folder / "README.md" for folder in (FOLDER, "examples", "tests/live_bridge/promises"))]
PAGES = {path.relative_to(ROOT).as_posix(): path for path in [*GUIDES, *sorted(DOCS.rglob("*.md")), *STUDIES]}
RUN = {"python": ["python"], "bash": ["bash", "-euo", "pipefail"], "sh": ["bash", "-euo", "pipefail"]}
FENCE = re.compile(r"^(?:<!--\s*(?P<note>[^>]*?)\s*-->\n)?```[ ]?(?P<language>\w*)\n(?P<text>.*?)^```$", re.MULTILINE | re.DOTALL)


class Example(NamedTuple):
    """A fenced block of a page."""

    page: str
    line: int
    language: str
    text: str
    note: tuple[str, str]  # what the comment above says: its key and value, both empty without one

    def __str__(self) -> str:
        return f"{self.page}:{self.line}"


def examples() -> list[Example]:
    """All fenced blocks in a language that can be run."""
    found = []
    for page, path in PAGES.items():
        whole = path.read_text(encoding="utf-8")
        for match in FENCE.finditer(whole):
            key, _, value = (match["note"] or "").partition(":")
            line = whole.count("\n", 0, match.start()) + 1
            found.append(Example(page, line, match["language"], match["text"], (key.strip(), value.strip())))
    return [example for example in found if example.language in RUN]


EXAMPLES = examples()
LONG = [example for example in EXAMPLES if example.note[0] in ("not run", "slow")]


def shortened(example: Example) -> Example:
    """A tutorial's program that trains for one update."""
    text = re.sub(r"^(STEPS, RATE = )[\d_]+", r"\g<1>6_144", example.text, flags=re.MULTILINE)
    text = text.replace('"effort=0.1"', '"effort=0.0001", "env=tiny", "env.decision_interval_s=10"')
    return example._replace(text=re.sub(r"^(EPISODES = )\d+", r"\g<1>2", text, flags=re.MULTILINE))


def environment() -> dict[str, str]:
    """What an example finds: our python first, the repository's packages, no account of a tracker."""
    clean = {name: value for name, value in os.environ.items() if not name.startswith("WANDB_")}
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    return {**clean, "PATH": path, "PYTHONPATH": str(ROOT), "WANDB_MODE": "offline"}


def play(example: Example, folder: Path) -> subprocess.CompletedProcess[str]:
    """Run an example in a folder."""
    script = folder / f"example.{example.language}"
    script.write_text(example.text, encoding="utf-8")
    words = [*RUN[example.language], str(script)]
    return subprocess.run(
        words, cwd=folder, env=environment(), stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False, timeout=1800
    )
