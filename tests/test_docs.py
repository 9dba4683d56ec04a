"""The documentation is true: its examples run, and its links lead somewhere.

A comment above a fenced example tells the tests what to do with it: `<!-- not run: WHY -->`, `<!-- slow: WHY -->` (run by
`make test-slow`), `<!-- exit: 2 -->`, `<!-- example: FILE -->` (it writes FILE, which docs/ shows). Of the first two kinds,
the words of train.py and the targets of make are checked. The examples of a tutorial run one after another in one folder.
"""

import inspect
import json
import re
import shlex
import shutil
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

import numpy as np
import pytest
from PIL import Image

import wwwserve
from docs import generate
from tests.doc_examples import DOCS, EXAMPLES, FENCE, LONG, PAGES, ROOT, STUDIES, Example, play
from wwwserve.agents.evaluation import list_policies
from wwwserve.agents.policies.registry import FOLDER
from wwwserve.agents.training.run import RunConfig
from wwwserve.conf import names
from wwwserve.conf.command_line import legacy_names
from wwwserve.conf.compose import configure, configure_each

LINK = re.compile(r"\[[^\]]*\]\(([^)\s]+)\)")
HEADING = re.compile(r"^#+ (.+)$", re.MULTILINE)
MODULE = re.compile(r"python -m ([\w.]+)")


RUNNABLE = [example for example in EXAMPLES if example.note[0] != "not run"]
TUTORIALS = "docs/training.md", "docs/scenarios.md", "examples/README.md"


def prose(page: str) -> str:
    """A page without its fenced blocks."""
    return FENCE.sub("", PAGES[page].read_text(encoding="utf-8"))


def prepare(folder: Path) -> None:
    """Make a folder look like the repository to an example that writes into it."""
    (folder / "train.py").symlink_to(ROOT / "train.py")
    shutil.copytree(ROOT / FOLDER, folder / FOLDER)


@pytest.mark.parametrize(
    "example",
    [pytest.param(one, marks=[pytest.mark.slow] * (one.note[0] == "slow")) for one in RUNNABLE if one.page not in TUTORIALS],
    ids=str,
)
@pytest.mark.e2e
def test_an_example_runs(example: Example, tmp_path: Path) -> None:
    prepare(tmp_path)
    done = play(example, tmp_path)
    key, value = example.note
    assert done.returncode == (int(value) if key == "exit" else 0), done.stdout + done.stderr
    if key == "example":
        with Image.open(tmp_path / value) as picture:
            assert len(np.unique(np.asarray(picture))) > 10, f"{value} shows nothing"


def in_brief(text: str) -> str:
    """A program that trains for one iteration, and evaluates on two episodes."""
    return re.sub(r"(agents\.steps|seeds)=[\d_]+", lambda match: f"{match[1]}=2", text)


@pytest.mark.parametrize("page", TUTORIALS)
@pytest.mark.slow
def test_a_tutorial_works_from_top_to_bottom(page: str, tmp_path: Path) -> None:
    prepare(tmp_path)
    for example in (example for example in RUNNABLE if example.page == page):
        done = play(example._replace(text=in_brief(example.text)), tmp_path)
        assert done.returncode == 0, f"{example}: {done.stdout}{done.stderr}"


def test_the_tutorials_scenario_takes_recorded_counts(tmp_path):
    for example in RUNNABLE:
        if example.page == "docs/scenarios.md" and " > " in example.text:
            play(example, tmp_path).check_returncode()
    run = configure(RunConfig, ["preset=finetune", f"env={tmp_path / 'mine.yaml'}"])
    assert (run.env.population, run.env.horizon_s, Path(run.env.recorded.source).name) == (8, 86_400, "counts.csv")
    assert run.env.workloads["think"].lengths.stored.requests == 4


@pytest.mark.slow
def test_the_notebook_runs(tmp_path: Path) -> None:
    prepare(tmp_path)
    cells = json.loads((ROOT / "examples" / "quickstart.ipynb").read_text(encoding="utf-8"))["cells"]
    text = "\n".join("".join(cell["source"]) for cell in cells if cell["cell_type"] == "code")
    done = play(Example("quickstart.ipynb", 1, "python", in_brief(text), ("", "")), tmp_path)
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("example", LONG, ids=str)
@pytest.mark.long
def test_a_long_example_says_why_and_names_what_exists(example: Example) -> None:
    assert example.note[1], f"write <!-- {example.note[0]}: WHY -->"
    if example.language == "python":
        compile(example.text, str(example), "exec")
        return
    targets = re.findall(r"^([a-z0-9-]+):", (ROOT / "Makefile").read_text(), re.MULTILINE)
    for line in example.text.replace("\\\n", "").replace("$policy", "ppo_provider").splitlines():
        words = [word for word in shlex.split(line, comments=True) if not word.startswith("resume=")]
        if words[:1] == ["make"]:
            assert words[1] in targets, f"make has no target {words[1]}"
        if words[:2] == ["python", "train.py"]:
            words = [re.sub(r"(?<=^agents\.policy=).+", "ppo_provider", word) for word in words]  # for the reader's export
            list(configure_each(RunConfig, [word for word in words[2:] if not word.startswith("-")]))


def anchors(path: Path) -> set[str]:
    """Names of a page's headings in links."""
    return {re.sub(r"[^\w\- ]", "", head).strip().lower().replace(" ", "-") for head in HEADING.findall(path.read_text())}


@pytest.mark.parametrize("page", PAGES)
def test_links_lead_somewhere(page: str) -> None:
    for link in LINK.findall(prose(page)):
        if link.startswith(("http://", "https://", "mailto:")):
            continue
        file, _, anchor = link.partition("#")
        target = PAGES[page].parent / file if file else PAGES[page]
        assert target.exists(), f"{page}: {link} does not exist"
        assert not anchor or anchor in anchors(target), f"{page}: {link} names no heading"


@pytest.mark.parametrize("page", PAGES)
def test_commands_name_modules_that_exist(page: str) -> None:
    for module in MODULE.findall(PAGES[page].read_text(encoding="utf-8")):
        assert find_spec(module) is not None, f"{page}: there is no module {module}"


def test_the_manual_names_the_page_of_every_study() -> None:
    named = {ROOT / path for page in PAGES for path in re.findall(r"`(benchmarks/[\w/]*README\.md)`", prose(page))}
    assert named == set(STUDIES)


def test_every_page_is_found_from_the_index_and_in_the_site() -> None:
    pages = {path.relative_to(DOCS).as_posix() for path in DOCS.rglob("*.md")}
    assert pages - {"index.md"} <= {link.partition("#")[0] for link in LINK.findall(prose("docs/index.md"))}
    assert pages == set(re.findall(r'"([\w/]+\.md)" }', (ROOT / "zensical.toml").read_text(encoding="utf-8")))


@pytest.mark.e2e
def test_the_site_builds_without_a_broken_link(tmp_path: Path) -> None:
    shutil.copytree(DOCS, tmp_path / "docs")
    shutil.copyfile(ROOT / "zensical.toml", tmp_path / "zensical.toml")
    (tmp_path / "wwwserve").symlink_to(ROOT / "wwwserve")
    words = [sys.executable, "-m", "zensical", "build", "--strict"]
    done = subprocess.run(words, cwd=tmp_path, capture_output=True, text=True, check=False, timeout=300)
    assert done.returncode == 0, done.stdout + done.stderr


def test_every_scenario_and_option_is_named() -> None:
    def named(*pages: str) -> set[str]:
        return {name for page in pages for name in re.findall(r"`([\w-]+)[`:]", prose(f"docs/{page}.md"))}

    for group, page, page_of_subfolders in ("env", "scenarios", "scenarios"), ("market", "environment", "market"):
        assert set(names(group)) - set(legacy_names(group)) <= named(page)
        text = prose(f"docs/{page_of_subfolders}.md")
        assert all(f"`conf/{group}/{folder.name}`" in text for folder in (ROOT / "conf" / group).glob("*/"))
    assert set(legacy_names("market")) <= named("market", "environment")
    assert set(names("agents")) <= named("training", "policies")
    assert all(f"`tracking={name}`" in prose("docs/training.md") for name in names("tracking"))
    assert set(inspect.signature(wwwserve.MarketParallelEnv).parameters) <= named("environment")
    assert set(list_policies.PURPOSES) <= named("policies")


def test_the_reference_lists_every_export_and_the_manual_imports_nothing_else() -> None:
    listed = set(re.findall(r"^::: wwwserve\.(\w+)", prose("docs/api.md"), re.MULTILINE))
    assert listed == {*wwwserve.__all__, "MarketTask", "MarketTorchEnv"}
    programs = [*(example.text for example in EXAMPLES), *(file.read_text("utf-8") for file in ROOT.glob("examples/*.py"))]
    assert re.findall(r"from wwwserve\..*", "".join(programs)) == []


def test_generated_content_is_up_to_date() -> None:
    for path, text in generate.pages().items():
        assert path.read_text(encoding="utf-8") == text, f"{path.resolve()} is stale; run `make docs`"
