"""What the manual of the last release shows still works. Its manual.json lists that, with the programs at tiny sizes."""

import csv
import inspect
import json
import os
import pkgutil
import re
import shlex
import subprocess
import sys
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import gymnasium
import pettingzoo
import pytest

import wwwserve
from live_bridge.tools.cluster.local_cluster import reserve_ports
from tests.releases import LAST_RELEASE, RELEASED, RELEASES, ROOT
from tests.serve import any_answer_engine, serve

pytestmark = pytest.mark.e2e

MANUAL = json.loads((RELEASED / RELEASES[LAST_RELEASE] / "manual.json").read_text("utf-8"))
NAMES = MANUAL["api"]
NEEDS_TORCHRL = {"wwwserve.MarketTorchEnv", "wwwserve.MarketTask"}
ANNOUNCED_BREAKS: set[str] = set()
"""What CHANGELOG.md gives an upgrade step for: environment ids, commands, and changed parameters as FUNCTION(PARAMETER)."""
LIVE_BRIDGE = sys.executable, "-m", "live_bridge"


@pytest.fixture
def folder(tmp_path, monkeypatch):
    """A working directory with the files that the manual's programs read."""
    for name, text in MANUAL["files"].items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text, "utf-8")
    monkeypatch.chdir(tmp_path)
    return tmp_path


def assert_parameters(path, function, shown):
    """`shown` has each parameter's place or None, and its default if that is a literal."""
    shown = {name: about for name, about in shown.items() if f"{path}({name})" not in ANNOUNCED_BREAKS}
    signature = inspect.signature(function)
    parameters = {name: parameter for name, parameter in signature.parameters.items() if name != "self"}
    required = {name: None for name, about in shown.items() if not about["is_optional"]}
    for arguments in required, dict.fromkeys(shown):
        signature.replace(parameters=list(parameters.values())).bind(**arguments)
    for name, about in shown.items():
        if about["place"] is not None:
            assert list(parameters).index(name) == about["place"], f"{path}({name})"
        if "default" in about and name in parameters:
            assert repr(parameters[name].default) == about["default"], f"{path}({name})"


def is_assigned(kind, attribute):
    bases = (base for base in kind.__mro__ if base.__module__.startswith("wwwserve"))
    return any(re.search(rf"\bself\.{attribute}\b|\n    {attribute}:", inspect.getsource(base)) for base in bases)


@pytest.mark.parametrize("path", [path for path in NAMES if path not in NEEDS_TORCHRL or find_spec("torchrl")])
def test_a_name_keeps_its_parameters_and_members(path):
    value = pkgutil.resolve_name(path)
    if NAMES[path].get("parameters") is not None:
        assert_parameters(path, value, NAMES[path]["parameters"])
    for member, parameters in NAMES[path].get("members", {}).items():
        assert hasattr(value, member) or is_assigned(value, member), member
        if parameters is not None:
            assert_parameters(f"{path}.{member}", getattr(value, member), parameters)


def test_environments_keep_their_ids_arguments_and_observation_entries():
    assert set(MANUAL["environments"]) - ANNOUNCED_BREAKS <= {*gymnasium.registry, *pettingzoo.parallel_registry}
    for name, value in MANUAL["environment_arguments"].items():
        wwwserve.parallel_env(**{"scenario": "tiny", name: value})
    entries = MANUAL["observation_entries"]
    assert [getattr(wwwserve.AT, name) for name in entries] == list(range(len(entries)))


def test_policies_profiles_and_files_keep_their_names():
    assert all(wwwserve.load(name) for name in MANUAL["policies"])
    assert set(MANUAL["profiles"]) <= wwwserve.profiles().keys()
    assert [path for path in MANUAL["paths"] if not (ROOT / path).exists()] == []
    assert all(map(find_spec, MANUAL["studies"]))


@pytest.mark.usefixtures("folder")
def test_training_accepts_the_settings():
    for overrides in *(bundle["base"] + bundle["settings"] for bundle in MANUAL["settings"]), *MANUAL["choices"]:
        assert isinstance(wwwserve.configure(wwwserve.RunConfig, overrides), wwwserve.RunConfig)


@pytest.mark.parametrize("command", [command for command in MANUAL["commands"] if command not in ANNOUNCED_BREAKS])
def test_a_command_lists_its_flags_and_settings(command, capsys, monkeypatch):
    program, *args = *command.split(), "--help"
    monkeypatch.setattr(sys, "argv", [program, *args])
    with suppress(SystemExit):
        pkgutil.resolve_name(f"{program}.cli:main")(args)
    text = capsys.readouterr().out
    assert text
    for word in MANUAL["commands"][command]:
        pattern = rf"(?m)^\s*{word[:-1]}:" if word.endswith("=") else rf"(?<![\w-]){re.escape(word)}(?![\w-])"
        assert re.search(pattern, text), word


def keys_in(value):
    """Return the keys of JSON objects at any depth."""
    if isinstance(value, dict):
        return set(value).union(*map(keys_in, value.values()))
    return set().union(*map(keys_in, value)) if isinstance(value, list) else set()


def names_in(file):
    text = file.read_text("utf-8")
    if file.suffix == ".json":
        return keys_in(json.loads(text))
    if file.suffix == ".yaml":
        return set(re.findall(r"(?m)^(\w+):", text))
    return {column.rpartition("/")[2] for column in next(csv.reader(text.splitlines()))}


@pytest.mark.parametrize("is_plain", [False, True], ids=["compiled rules", "own rules in plain Python"])
def test_the_programs_run_and_write_their_files(folder, is_plain):
    programs = [program for program in MANUAL["programs"] if program.get("is_plain", False) == is_plain]
    environment = os.environ | {"MPLBACKEND": "agg", "WANDB_MODE": "offline", "RULES": "python" if is_plain else "compiled"}
    runner = sys.executable, "-P", ROOT / "tests" / "run_programs.py"
    subprocess.run(runner, input=json.dumps(programs), text=True, env=environment, check=True)
    for program in programs:
        for pattern, names in program.get("writes", {}).items():
            files = list(folder.glob(pattern))
            assert files, pattern
            assert not names or set(names) <= names_in(files[0]), pattern


@pytest.mark.parametrize("args", MANUAL["node_commands"].values())
def test_a_node_starts_and_answers(folder, args, monkeypatch):
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}")  # for launch_command
    args = args.replace("23563", str(reserve_ports(1)[0]))  # its engine's port may be somebody else's
    with serve(*LIVE_BRIDGE, "serve", *shlex.split(args), "--data-dir=node") as url:
        assert ask(url, "POST /v1/chat/completions")[0] == 200


def ask(url, route, model=None):
    method, path = route.split()
    request = {"max_tokens": 4, "prompt": "Hello", "input": "Hello", "messages": [{"role": "user", "content": "Hello"}]}
    body = json.dumps(request | {"model": model} if model else request).encode() if method == "POST" else None
    try:
        reply = urlopen(Request(url + path, body, {"content-type": "application/json", "x-request-id": "ID"}))
    except HTTPError as error:
        reply = error
    with reply:
        return reply.status, reply.headers, reply.read().decode()


@pytest.fixture
def engine_port():
    with any_answer_engine() as port:
        yield port


def test_a_node_accepts_the_settings_and_keeps_its_routes_fields_and_metrics(folder, engine_port):
    settings = MANUAL["node_settings"] | {"engine.url": f"dns+http://localhost:{engine_port}", "listen": "127.0.0.1:0"}
    with serve(*LIVE_BRIDGE, "serve", *(f"{key}={value}" for key, value in settings.items())) as url:
        assert {route: ask(url, route, "m")[0] for route in MANUAL["routes"]} == MANUAL["routes"]
        headers = ask(url, "POST /v1/completions", "m")[1]
        assert all(name in headers for name in MANUAL["headers"])
        for path, names in MANUAL["fields"].items():
            assert set(names) <= keys_in(json.loads(ask(url, f"GET {path}")[2])), path
        metrics = ask(url, "GET /metrics")[2]
    for name, (kind, labels) in MANUAL["node_metrics"].items():
        assert f"# TYPE {name} {kind}\n" in metrics
        if sample := re.search(rf"(?m)^{name}(_bucket)?[{{ ].*", metrics):
            assert set(labels) <= set(re.findall(r"[{,](\w+)=", sample[0])), name
