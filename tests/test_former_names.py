"""Programs that were written for commit 2a9b608 keep running: its modules, imports and commands, as tests/released lists them."""

import ast
import json
import lzma
import pickle
import shlex
import shutil
import subprocess
import sys
import warnings
from collections import defaultdict
from importlib import import_module
from pathlib import Path

import pytest

from live_bridge import cli
from live_bridge.scheduler.policy_runner import PolicyDecision
from tests.upgrade.revisions import RELEASES

pytestmark = pytest.mark.e2e

RELEASED = Path(__file__).parent / "released"
COMMANDS = (RELEASED / "commands.txt").read_text(encoding="utf-8").splitlines()
WORK = (
    "hydra.main",
    "wwwserve.agents.evaluation.evaluate._run",
    "wwwserve.agents.evaluation.suite.run",
    "wwwserve.agents.policies.list_policies.entries",
    "wwwserve.agents.training.tune.tune",
    "live_bridge.node.Node",
)
"""What programs call once they have understood a command."""


def python(folder: Path, *words: str) -> str:
    """Run Python outside the checkout, and return what it prints."""
    done = subprocess.run([sys.executable, *words], cwd=folder, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_a_module_is_the_same_under_its_former_name(tmp_path: Path) -> None:
    program = """
import sys
from importlib import import_module
exec(open(sys.argv[2]).read())
from agents import eval_results, ppo
for line in open(sys.argv[1]):
    former, name = line.split()
    assert import_module(former) is import_module(name), line
"""
    python(tmp_path, "-c", program, str(RELEASED / "modules.txt"), str(RELEASED / "imports.txt"))


def test_the_folders_of_a_checkout_are_the_same_modules() -> None:
    for former in ("agents", "conf", "envs.wwwserve", "market", "train"):
        assert import_module(former).__name__.startswith("wwwserve.")
    assert import_module("agents.rules") is import_module("wwwserve.agents.policies.rules")


def test_a_module_of_the_users_own_wins(tmp_path: Path) -> None:
    for file in ("agents/__init__.py", "conf/own.yaml", "envs/__init__.py", "market.py", "train.py"):
        (tmp_path / file).parent.mkdir(exist_ok=True)
        (tmp_path / file).touch()
    program = """
import agents, conf, envs, market, train, wwwserve
wwwserve.load("paper"), wwwserve.parallel_env
print(agents.__file__, *conf.__path__, envs.__file__, market.__file__, train.__file__)
from conf.compose import configure  # a folder of YAML files hides no module
"""
    found = [str(Path(path).relative_to(tmp_path)) for path in python(tmp_path, "-c", program).split()]
    assert found == ["agents/__init__.py", "conf", "envs/__init__.py", "market.py", "train.py"]


@pytest.mark.parametrize("name", ["evaluate", "list_policies", "tune"])
def test_a_program_runs_under_its_former_name(name: str, tmp_path: Path) -> None:
    assert name.partition("_")[0] in python(tmp_path, "-m", f"agents.{name}", "--help")


class UnderstoodError(Exception):
    """A program has begun its work."""


@pytest.mark.parametrize("command", COMMANDS)
def test_a_command_is_understood(command: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def begin(*_: object, **__: object) -> None:
        raise UnderstoodError

    shutil.copy(RELEASED / "node.yaml", tmp_path)
    shutil.copy(RELEASED / "scenario.yaml", tmp_path / "mine.yaml")
    shutil.copytree(RELEASED / "run", tmp_path / "run")
    monkeypatch.chdir(tmp_path)
    program, *words = shlex.split(command.removeprefix("python ").removeprefix("-m "))
    if program == "live_bridge" and words[0] != "serve":
        monkeypatch.setattr(f"{cli.JOBS[words[0]].module}.run", begin)
    else:
        for work in WORK:
            monkeypatch.setattr(work, begin)
    main = cli.main if program == "live_bridge" else import_module(program.removesuffix(".py")).main
    with pytest.raises(UnderstoodError):
        main(words)


def test_removed_names_and_signatures_work_and_warn(tmp_path: Path) -> None:
    moved = {"evaluate.WEALTH_SAMPLES": 150, "mappo.HEADS": 3, "mappo.IMPOSSIBLE": -1e9, "jobs.ROOT": RELEASED.resolve().parents[1]}
    for path, value in moved.items():
        module, name = path.split(".")
        with pytest.deprecated_call(match=name):
            assert getattr(import_module(f"agents.{module}"), name) == value
    with pytest.deprecated_call():
        assert import_module("market.numba_pipeline").compiled(function=import_module("market.rng").exponential)(1.0) == 0.0
    for name in ("TableType", "WorldType"):
        with pytest.deprecated_call(match=name):
            assert getattr(import_module("market.tables"), name) is getattr(import_module("wwwserve.market.numba_types"), name)
    wandb, home = import_module("agents.tracking_wandb"), {"HOME": str(tmp_path)}
    with pytest.deprecated_call():
        assert wandb.choose_mode("auto", home) == "offline"
        (tmp_path / ".netrc").write_text("machine api.wandb.ai login user password k")
        assert wandb.has_key(home) and wandb.choose_mode("auto", environment=home) == "online"


def star_import(module):
    names = {}
    with warnings.catch_warnings():
        warnings.filterwarnings("error", ".* see CHANGELOG.md")
        exec(f"from {module} import *", names)
    return names


def outlines(commit):
    return json.loads(lzma.decompress((RELEASED / commit / "api.json.xz").read_bytes()))


def public_names(source, *, with_imports=False):
    """Return the public names that a module defines, or those in its `__all__` if that is a plain list."""
    names = set()
    for statement in ast.parse(source).body:
        match statement:
            case ast.Assign([ast.Name("__all__")], value):
                return set(ast.literal_eval(value)) if isinstance(value, ast.List) else set()
            case ast.FunctionDef(name) | ast.AsyncFunctionDef(name) | ast.ClassDef(name):
                names.add(name)
            case ast.Assign([target]) | ast.AnnAssign(target):
                names |= {node.id for node in getattr(target, "elts", [target]) if isinstance(node, ast.Name)}
            case ast.Import(aliases) | ast.ImportFrom(_, aliases):
                names |= {alias.asname or alias.name for alias in aliases if with_imports or alias.asname == alias.name}
    return {name for name in names if not name.startswith("_")}


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_a_star_import_gives_every_released_name_that_the_module_still_has_and_does_not_warn():
    released = defaultdict(set)
    for file, source in {entry for commit in RELEASES.values() for entry in outlines(commit).items()}:
        if not file.endswith("__main__.py"):
            released[file.removesuffix(".py").removesuffix("/__init__").replace("/", ".")] |= public_names(source)
    lost, checked = [], 0
    for name, members in released.items():
        try:
            module = import_module(name)
        except ModuleNotFoundError:  # test_api.py decides what may be gone
            continue
        given = star_import(name)
        lost += [f"{name}.{member}" for member in members - given.keys() if hasattr(module, member)]
        checked += 1
    assert not lost
    assert checked > 400


def test_a_star_import_of_a_nodes_settings_gives_all_that_it_gave():
    given = star_import("live_bridge.config")
    for version, commit in RELEASES.items():
        source = outlines(commit)["live_bridge/config.py"]
        assert public_names(source, with_imports=version in {"0.14.0", "0.15.0", "0.16.0"}) - given.keys() == set(), version
    assert isinstance(given["node_settings"](None, {"engine.kind": "fake"}), given["NodeSettings"])
    assert given["json"] is json
    with pytest.deprecated_call(match="node_settings"):
        exec("from live_bridge.config import node_settings", {})


def test_a_star_import_leaves_out_former_names_that_need_a_missing_package(tmp_path):
    program = """
import sys
sys.modules["numba"] = None
from wwwserve.market.tables import *
print("TableType" in dir())
"""
    assert python(tmp_path, "-c", program) == "False\n"


def test_a_grown_tuple_unpacks_as_in_every_release() -> None:
    decision = PolicyDecision((1, 2, 3), "timeout", [(4, 4, 4)])
    with pytest.warns(FutureWarning, match="PolicyDecision into 2 names"):
        action, failure = decision
    assert (action, failure) == ((1, 2, 3), "timeout")
    action, failure, others = decision
    assert others == decision.others == [(4, 4, 4)]
    with pytest.raises(ValueError, match="too many values"):
        (action,) = decision


def test_a_grown_tuple_keeps_its_later_fields_when_it_is_copied() -> None:
    decision = PolicyDecision(None, None, [(4, 4, 4)])
    assert pickle.loads(pickle.dumps(decision)) == PolicyDecision(*decision) == PolicyDecision(**decision._asdict()) == decision
    assert decision._replace(failure="timeout") == (None, "timeout", [(4, 4, 4)])
    with pytest.raises(ValueError, match="failures"):
        decision._replace(failures="timeout")


def test_every_module_of_the_flat_envs_folder_imports_and_unpickles_by_its_former_path():
    files = json.loads(lzma.decompress((Path(__file__).parent / "released/e63a4f7/api.json.xz").read_bytes()))
    names = [Path(file).stem for file in files if file.startswith("wwwserve/envs/") and "__" not in file]
    assert len(names) == 47
    for name in names:
        module = import_module(f"wwwserve.envs.{name}")
        assert sys.modules[module.__spec__.name] is module
    assert pickle.loads(b"cwwwserve.envs.recorded\nRecordedDemand\n.").__module__ == "wwwserve.envs.demand.recorded"


def test_every_module_of_the_flat_training_and_tools_folders_keeps_its_former_path(tmp_path):
    files = json.loads(lzma.decompress((RELEASED / "674732b/api.json.xz").read_bytes()))
    folders = Path("wwwserve/agents/training"), Path("live_bridge/tools")
    names = [file.removesuffix(".py").replace("/", ".") for file in files if Path(file).parent in folders and "__" not in file]
    assert len(names) > 60
    program = """
import pickle, sys
from importlib import import_module
assert pickle.loads(b"clive_bridge.tools.scenario\\nEpisode\\n.").__module__ == "live_bridge.tools.traffic.scenario"
import live_bridge.tools.traffic.clients, wwwserve.agents.training.run
assert live_bridge.tools.clients is live_bridge.tools.traffic.clients
assert wwwserve.agents.training.settings is wwwserve.agents.training.config.settings
for name in sys.argv[1:]:
    module = import_module(name)
    assert sys.modules[module.__spec__.name] is module, name
    assert name.startswith("live_bridge") or import_module(name.removeprefix("wwwserve.")) is module, name
"""
    python(tmp_path, "-c", program, *names)


WITH_EMPTY_TABLES = """
import asyncio, sys
from unittest.mock import Mock
import live_bridge, wwwserve

for tables in wwwserve.former_names, live_bridge.former_names:
    tables.FORMER.clear()
    tables.MOVED.clear()
from live_bridge.deployment.setup import node_settings
from live_bridge.node import Node

run = wwwserve.configure(wwwserve.RunConfig, sys.argv[1:])
policy = wwwserve.train(run).policy
settings = node_settings(None, {"engine.kind": "fake", "policy": str(policy), "data_dir": "data", "listen": "127.0.0.1:0"})
node = Node(settings, Mock())
node._stop.set()
asyncio.run(node._run())
print(node.engine_url, hasattr(Node, "core"))
"""


@pytest.mark.e2e
def test_a_training_and_a_node_work_without_the_tables(tmp_path: Path) -> None:
    tiny = "env=tiny", "tracking=none", "agents.steps=2000", "quote_search.share=0", "eval_seeds=2"
    engine_url, has_former_name = python(tmp_path, "-c", WITH_EMPTY_TABLES, *tiny).splitlines()[-1].split()
    assert engine_url.startswith("http://127.0.0.1:")
    assert has_former_name == "False"
