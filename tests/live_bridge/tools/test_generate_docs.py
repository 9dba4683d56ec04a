"""The reference tables are complete, and a node accepts the commands and settings in docs/ and deploy/."""

import argparse
import configparser
import importlib
import re
import shlex
from collections.abc import Iterator
from itertools import takewhile
from pathlib import Path

import pytest
import yaml

from live_bridge.cli import JOBS
from live_bridge.config import FIRST, defaults, flatten
from live_bridge.node.deployment.setup import node_settings
from live_bridge.node.serve import overrides
from live_bridge.observability.metrics import NodeMetrics
from live_bridge.tools import generate_docs
from live_bridge.tools.cluster.hardware import KNOWN_VLLM, release_of
from live_bridge.tools.generate_docs import BEGIN, END, StaleMarksError, table, with_tables

ROOT = Path(__file__).parents[3]
DOCS = ROOT / "docs"
PAGES = [ROOT / "README.md", *sorted(DOCS.rglob("*.md"))]
FENCE = re.compile(r"^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
EMPTY = "".join(BEGIN.format(name) + END.format(name) for name in generate_docs.TABLES)


def fences(page: Path, *languages: str) -> list[str]:
    """Fenced blocks of a page in one of some languages."""
    return [text for language, text in FENCE.findall(page.read_text(encoding="utf-8")) if language in languages]


def commands() -> Iterator[tuple[str, list[str]]]:
    """Every `live_bridge` command of the pages, as words, and where it stands."""
    for page in PAGES:
        for text in fences(page, "bash", "sh"):
            for line in text.replace("\\\n", " ").splitlines():
                words = shlex.split(line, comments=True)
                if words and Path(words[0]).name == "live_bridge":
                    yield page.name, list(takewhile(lambda word: word not in ("&", ">"), words[1:]))


def services() -> dict[str, dict[str, object]]:
    """Services of the compose file."""
    found: dict[str, dict[str, object]] = yaml.safe_load((ROOT / "deploy" / "docker-compose.yaml").read_text(encoding="utf-8"))[
        "services"
    ]
    return found


def served(words: list[str]) -> argparse.Namespace:
    """Words of `live_bridge serve`, parsed."""
    parser = argparse.ArgumentParser(exit_on_error=False)
    importlib.import_module(JOBS["serve"].module).add_arguments(parser)
    return parser.parse_args(words)


def test_gpus_get_the_latest_release_of_vllm_that_a_node_knows() -> None:
    pinned = (ROOT / "constraints" / "vllm-gpu.txt").read_text(encoding="utf-8").partition("vllm==")[2].split()[0]
    assert release_of(pinned) == KNOWN_VLLM
    assert f'"vllm>={pinned.rpartition(".")[0]},' in (ROOT / "pyproject.toml").read_text(encoding="utf-8")
    assert f"vllm/vllm-openai:v{pinned} " in (ROOT / "deploy/kubernetes/vllm.yaml").read_text(encoding="utf-8")
    assert services()["vllm"]["image"] == f"vllm/vllm-openai:${{VLLM_TAG:-v{pinned}}}"


def test_writing_twice_changes_nothing_and_leaves_the_rest_alone() -> None:
    page = f"before\n{EMPTY}after\n"
    once = with_tables(page)
    assert with_tables(once) == once != page
    assert once.startswith("before\n")
    assert once.endswith("after\n")


@pytest.mark.parametrize("name", generate_docs.TABLES)
def test_a_page_without_a_place_for_a_table_is_refused_by_name(name: str) -> None:
    for broken in (EMPTY.replace(BEGIN.format(name), ""), EMPTY.replace(END.format(name), ""), EMPTY + BEGIN.format(name)):
        with pytest.raises(StaleMarksError, match=f"docs/node_reference.md: must hold .*{name}"):
            with_tables(broken)


def test_marks_in_the_wrong_order_are_refused() -> None:
    begin, end = BEGIN.format("settings"), END.format("settings")
    with pytest.raises(StaleMarksError, match="put them back"):
        with_tables(EMPTY.replace(begin + end, end + begin))


def test_every_setting_is_in_the_table_with_its_meaning() -> None:
    written = generate_docs.first_settings_table() + generate_docs.settings_table()
    rows = dict(re.findall(r"^\| `([\w.]+)` \| `.*?` \| (.*) \|$", written, re.MULTILINE))
    assert list(rows)[: len(FIRST)] == list(FIRST) and len(FIRST) == 11
    for key, _ in flatten(defaults()):
        assert key in rows or key.partition(".")[0] in rows, f"{key} is in no row"
    assert all(rows.values()), "a setting says nothing of itself"


def test_every_metric_of_a_node_is_in_the_table_with_its_labels() -> None:
    written = generate_docs.metrics_table()
    ours = [family for family in NodeMetrics().registry.collect() if family.name.startswith("wwwserve_")]
    assert len(ours) > 20
    for family in ours:
        assert re.search(rf"^\| `{family.name}(_total)?` \| {family.type} \|", written, re.MULTILINE), family.name
    assert "outcome: success, rejected, overloaded, failed, interrupted, cancelled" in written
    assert "reason: ..." in written
    assert "le:" not in written
    assert "process_" not in written


def test_a_bar_in_a_cell_makes_no_column() -> None:
    assert table(("a", "b"), [("x|y", "z")]) == "| a | b |\n| --- | --- |\n| x\\|y | z |\n"


def test_the_pages_name_commands_at_all() -> None:
    assert {words[0] for _, words in commands()} >= {"serve", "up", "compare", "calibrate", "replay", "ledger"}


@pytest.mark.parametrize(("page", "words"), list(commands()), ids=lambda part: part if isinstance(part, str) else " ".join(part))
def test_a_command_of_the_pages_is_one_that_is_taken(page: str, words: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("shutil.which", str)  # of its engine's commands
    parser = argparse.ArgumentParser(exit_on_error=False)
    importlib.import_module(JOBS[words[0]].module).add_arguments(parser)
    args = parser.parse_args(["1.5" if word == "$credits" else word for word in words[1:]])
    if words[0] == "serve":
        args.config = None  # the page shows that file, and another test reads it
        args.join = ["wws1_..." if one.startswith("$(live_bridge invite") else one for one in args.join or ()]
        if page in ("algorithm.md", "train.md", "README.md"):  # they train their policies first
            args.policy = "ppo_provider"
        node_settings(None, overrides(args))


@pytest.mark.parametrize("text", fences(DOCS / "live.md", "yaml"))
def test_a_file_of_settings_in_the_pages_is_one_that_a_node_takes(text: str, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setenv("ENGINE_KEY", "secret")
    monkeypatch.setattr("shutil.which", str)  # of its commands
    file = tmp_path / "node.yaml"
    file.write_text(text, encoding="utf-8")
    settings = node_settings(file, {})
    assert settings.engine.launch_command[-1] == "secret"


def test_nodes_of_the_compose_file_are_started_as_a_node_can_be() -> None:
    nodes = {
        name: content
        for name, content in services().items()
        if "command" in content and str(content["command"]).startswith("['serve'")
    }
    assert len(nodes) == 3
    for name, content in nodes.items():
        words = [str(word) for word in content["command"]]  # type: ignore[attr-defined]
        settings = node_settings(None, overrides(served(words[1:])))
        assert settings.listen == "0.0.0.0:9000"
        assert settings.advertise == f"http://{name}:9000", "peers look for it by the name of the service"
        assert content["volumes"] == [f"{name}:{settings.data_dir}"], "keys and money are in a volume"
        assert float(str(content["stop_grace_period"]).removesuffix("s")) > settings.limits.shutdown_grace_s + 10, (
            "it may drain, and pay"
        )


def test_one_service_builds_the_image_of_all_nodes() -> None:
    assert [name for name, content in services().items() if "build" in content] == ["node-a"]


def test_a_joining_node_of_the_compose_file_waits_for_the_one_it_joins() -> None:
    for name, content in services().items():
        if "--join" in content.get("command", []):  # type: ignore[operator]
            assert "node-a" in content["depends_on"], name  # type: ignore[operator]
            assert content["depends_on"]["node-a"] == {"condition": "service_healthy"}  # type: ignore[index]


def test_the_unit_starts_reloads_and_stops_a_node_as_the_page_says() -> None:
    unit = configparser.ConfigParser(interpolation=None, strict=False)
    unit.optionxform = str  # type: ignore[assignment,method-assign]
    unit.read_string((ROOT / "deploy" / "wwwserve-node.service").read_text(encoding="utf-8"))
    service = unit["Service"]
    words = shlex.split(service["ExecStart"])
    assert Path(words[0]).name == "live_bridge"
    assert served(words[2:]).config == Path("/etc/wwwserve/node.yaml")
    assert service["ExecReload"] == "/bin/sh -c 'kill -HUP $MAINPID'"
    assert service["KillMode"] == "mixed", "an engine that the node has started is the node's to end"
    assert float(service["TimeoutStopSec"]) > node_settings(None, {}).limits.shutdown_grace_s + 40, (
        "it may drain, and end an engine"
    )
