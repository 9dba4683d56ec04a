"""A path in a YAML file starts at the file's folder, and what earlier releases found in the working directory stays in use."""

from pathlib import Path

import pytest

from live_bridge.config import read_settings
from live_bridge.node.deployment.setup import node_settings
from wwwserve.conf import load


@pytest.fixture(autouse=True)
def working_directory(tmp_path, monkeypatch):
    for name in ("etc", "work"):
        (tmp_path / name).mkdir()
    monkeypatch.chdir(tmp_path / "work")


def write(path, text=""):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path


def test_paths_of_a_node_start_at_its_file(tmp_path, monkeypatch):
    etc = tmp_path / "etc"
    monkeypatch.setenv("HOME", str(tmp_path))
    write(etc / "start.sh").chmod(0o700)
    write(etc / "terms.yaml", "defaults: [quotes]")
    for name in ("gpu.yaml", "mine/card.yaml", "users.keys"):
        write(etc / name)
    text = """
        data_dir: state
        market: terms.yaml
        policy: mine:x-x-4
        api: {keys_file: users.keys}
        log: {file: ~/node.log}
        engines: [{url: "http://a:1", profile: gpu.yaml, start_command: [./start.sh, ./start.sh]}]
    """
    settings = read_settings(write(etc / "node.yaml", text), {"tls.ca_file": "users.keys"})
    engine = settings.per_engine()[0].engine
    paths = [settings.data_dir, settings.market, settings.policy, settings.api.keys_file, engine.profile]
    assert paths == [str(etc / name) for name in ("state", "terms.yaml", "mine:x-x-4", "users.keys", "gpu.yaml")]
    assert engine.start_command == [str(etc / "start.sh"), "./start.sh"]
    assert settings.log.file == str(tmp_path / "node.log")
    assert settings.tls.ca_file == "users.keys"


def test_names_are_not_taken_for_folders_beside_the_file(tmp_path):
    for name in ("paper", "python"):
        (tmp_path / "etc" / name).mkdir()
    settings = node_settings(write(tmp_path / "etc/node.yaml", "{policy: paper, market: paper, engine: {python: python}}"), {})
    assert (settings.policy, settings.market, settings.engine.python) == ("paper", "paper", "python")


@pytest.mark.parametrize(
    ("files", "used", "warns"),
    [
        (["work/state/node.key"], "work", True),
        (["work/state/node.key", "etc/state/node.key"], "work", True),
        (["work/state/lost+found"], "work", True),
        (["work/state/notes.txt", "etc/state/node.key"], "etc", False),
        ([], "etc", True),
    ],
)
def test_a_node_keeps_the_data_folder_that_holds_its_key(files, used, warns, tmp_path, caplog):
    for name in files:
        write(tmp_path / name)
    settings = node_settings(write(tmp_path / "etc/node.yaml", "data_dir: state"), {})
    assert Path(settings.data_dir).absolute() == tmp_path / used / "state"
    assert (str(tmp_path / used / "state") in caplog.text) == warns


def test_a_path_may_spell_out_the_way_to_its_file(caplog):
    assert node_settings(write(Path("runs/a/node.yaml"), "data_dir: runs/a/data"), {}).data_dir == "runs/a/data"
    assert not caplog.text


def test_each_file_of_a_chain_of_defaults_has_its_own_folder(tmp_path):
    profile = write(tmp_path / "etc/base/gpu.yaml")
    write(tmp_path / "etc/base/fleet.yaml", "providers: [{profiles: [gpu.yaml, l4_qwen3_8b]}]")
    values, _ = load("env", str(write(tmp_path / "etc/mine.yaml", "defaults: [base/fleet.yaml]")))
    assert values["providers"] == [{"profiles": [str(profile), "l4_qwen3_8b"]}]


def test_overrides_in_a_benchmark_start_at_its_file(tmp_path):
    scenario = write(tmp_path / "etc/mine.yaml")
    file = write(tmp_path / "etc/bench.yaml", "tasks: {a: {set: [env=mine.yaml, market=paper, env.horizon_s=1.5]}}")
    assert load("benchmark", str(file))[0]["tasks"]["a"]["set"] == [f"env={scenario}", "market=paper", "env.horizon_s=1.5"]


def test_a_namesake_in_the_working_directory_does_not_replace_a_scenarios_file(tmp_path):
    for folder in ("etc", "work"):
        write(tmp_path / folder / "calls.csv")
    values, _ = load("env", str(write(tmp_path / "etc/mine.yaml", "providers: [{demand: {trace: calls.csv}}]")))
    assert values["providers"][0]["demand"]["trace"] == str(tmp_path / "etc/calls.csv")
