"""A node's settings take environment variables, and keep the secret ones to themselves."""

import json

import pytest
import yaml

from live_bridge import redaction, variables
from live_bridge.config import DESCRIPTION_FILE, read_settings
from live_bridge.engine.description import describe_engine, describe_settings
from live_bridge.node.deployment.setup import node_settings
from live_bridge.node.stored_settings import command_settings, stored_overrides
from live_bridge.redaction import without_secrets
from live_bridge.tools.cluster.cluster_config import _read_engines
from live_bridge.variables import Variables, as_written
from wwwserve.conf import ConfigError, parse_value, read_yaml

SECRET = "only-$$-for-the-node-" * 4


@pytest.fixture(autouse=True)
def environment(monkeypatch):
    for name, value in {"KEY": SECRET, "PORT": "8123", "EMPTY": ""}.items():
        monkeypatch.setenv(name, value)
    monkeypatch.delenv("UNSET", raising=False)
    yield
    redaction._variables.clear()
    variables._WRITTEN.clear()


@pytest.mark.parametrize(
    ("written", "value"),
    [
        *(("a${PORT}b", "a8123b"), ("${KEY}", SECRET), ("$PORT", "8123"), ("--port=$PORT", "--port=8123"), ("${EMPTY}", "")),
        *(("${UNSET:-${PORT}}", "8123"), ("${EMPTY:-a}", "a"), ("${EMPTY-a}", ""), ("${PORT:+a}${UNSET:+b}", "a")),
        *(("$${UNSET}", "${UNSET}"), ("pa$WORD", "pa$WORD"), ("^a$", "^a$")),
    ],
)
def test_syntax(written, value):
    assert Variables().expand(written, "file", "name") == value
    assert Variables().expand(as_written(value), "file", "name") == value


@pytest.mark.parametrize("written", ["${UNSET}", "${EMPTY:?}", "${PORT", "${engine.url}"])
def test_what_has_no_value_is_refused_with_place_and_key(written):
    with pytest.raises(ConfigError, match=r"^command line: engines\.0\.launch_args\.1 .*variable"):
        read_settings(None, {"engines": [{"url": "http://a", "launch_args": ["--api-key", written]}]})


@pytest.mark.parametrize(
    ("program", "is_shell_line"),
    [
        *((line, True) for line in ("sh -c", "env A=1 /bin/bash -lc", "bash -euo pipefail -c --", "su vllm -c")),
        ("docker run --entrypoint sh image -c", True),
        *((line, False) for line in ("llama-server -c", "bash run.sh -c", "sh -c line", "docker run --entrypoint llama image -c")),
    ],
)
def test_a_line_for_a_shell_stays_as_it_is(program, is_shell_line):
    args = Variables().expand([*program.split(), "${PORT} $$"], "file", "engine.start_command")
    assert args[-1] == ("${PORT} $$" if is_shell_line else "8123 $")


def test_a_description_has_no_secret_and_is_read_without_the_environment(tmp_path, monkeypatch):
    monkeypatch.setenv("FOLDER", str(tmp_path / "data"))
    engine = {"url": "http://127.0.0.1:${PORT}", "launch_command": ["env", "${KEY}"], "max_num_seqs": "${PORT}"}
    values = {"data_dir": "${FOLDER}", "listen": "127.0.0.1:${PORT}", "ttft_s": "${UNSET:-2}", "ledger": {"dsn": "host=${KEY}"}}
    (tmp_path / "node.yaml").write_text(yaml.safe_dump(values | {"engine": engine}))
    settings = node_settings(tmp_path / "node.yaml", {})
    assert (settings.data_dir, settings.engine.launch_command) == (str(tmp_path / "data"), ["env", SECRET])
    description = json.dumps({"settings": describe_settings(settings), "engines": [describe_engine(settings)]})
    assert "only" not in description
    (tmp_path / DESCRIPTION_FILE).write_text(description)
    assert read_settings(None, stored_overrides(tmp_path)).engine == settings.engine
    for name in ("KEY", "PORT", "FOLDER"):
        monkeypatch.delenv(name)
    assert command_settings(None, tmp_path).listen == "127.0.0.1:8123"
    assert read_settings(None, stored_overrides(tmp_path), needs_secrets=False).engine.launch_command == ["env", "${KEY}"]


def test_errors_texts_and_names_hide_a_secret():
    with pytest.raises(ConfigError, match=r"tick_s .* got \"\$\{KEY\}"):
        read_settings(None, {"tick_s": "${KEY}"})
    engine = read_settings(None, {"engine.url": "http://host/${KEY}/v1"}).engine
    assert (engine.label, without_secrets(engine.url)) == ("host", "http://host/${KEY}/v1")


def test_a_file_of_engines_leaves_its_secrets_to_the_nodes(tmp_path):
    entry = {"url": "http://127.0.0.1:${PORT}", "profile": "${UNSET:-l4_qwen3_8b}", "launch_command": ["env", "${KEY}"]}
    (tmp_path / "engines.yaml").write_text(yaml.safe_dump([entry]))
    [engine] = _read_engines(tmp_path / "engines.yaml")
    assert [engine[key] for key in entry] == ["http://127.0.0.1:8123", "l4_qwen3_8b", ["env", "${KEY}"]]


WORDS = "3.10 0123456 2222:22 1e3 1_000 0x1F +1 .inf on no true null ~ None 2026-01-08 2026-01-08T01:02:03Z = <<".split()


@pytest.mark.parametrize("key", ["launch_command", "start_command", "stop_command", "scale_command", "launch_args"])
def test_arguments_stay_as_written_in_files_and_on_the_command_line(tmp_path, key):
    listed = "".join(f"\n  - {word}" for word in WORDS)
    file = tmp_path / "node.yaml"
    file.write_text(f"engine:\n  {key}: &words{listed}\nengines:\n- {key}: *words\n- {key}: 010\n- {key}: null")
    assert read_yaml(file) == {"engine": {key: WORDS}, "engines": [{key: WORDS}, {key: "010"}, {key: None}]}
    assert parse_value(f"engine.{key}", listed) == WORDS
    assert parse_value("engines", f"[{{{key}: [3.10], fake_seed: 3}}]") == [{key: ["3.10"], "fake_seed": 3}]
    assert [parse_value(f"node.engines.0.{key}.1", word) for word in WORDS] == WORDS


def test_a_number_that_is_also_an_argument_stays_a_number():
    engine = parse_value("engine", "{max_num_seqs: &n 64, launch_args: [*n], <<: {stop_command: [no]}}")
    assert engine == {"max_num_seqs": 64, "launch_args": ["64"], "stop_command": ["no"]}


@pytest.mark.parametrize("item", ['{"method": "ngram"}', "[1, 2]", "note: 1", "#1"])
def test_an_argument_that_yaml_reads_as_no_text_is_refused(item):
    with pytest.raises(ConfigError, match=r"engine\.launch_args\.1 must be one argument"):
        parse_value("engine.launch_args", f"- --option\n- {item}")


def test_arguments_stay_as_written_through_variables_and_stored_settings(tmp_path, monkeypatch):
    monkeypatch.setenv("REVISION", "007")
    command = parse_value("engine.launch_command", "[env, $REVISION, 3.10, off, null]")
    settings = node_settings(None, {"data_dir": str(tmp_path), "engine.launch_command": command})
    description = {"settings": describe_settings(settings), "engines": [describe_engine(settings)]}
    (tmp_path / DESCRIPTION_FILE).write_text(json.dumps(description))
    for one in settings, node_settings(None, stored_overrides(tmp_path)):
        assert one.engine.invocation == ["env", "007", "3.10", "off", "null"]
