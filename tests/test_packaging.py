"""Both distributions hold the same code with its data, ask for what it imports, and do so in ranges."""

import ast
import os
import re
import subprocess
import sys
import tomllib
import zipfile
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from tests.programs import FOLDERS, copy_checkout
from wwwserve import packages

pytestmark = pytest.mark.e2e

ROOT = Path(__file__).parents[1]
WHOLE, NODE = (tomllib.loads((ROOT / file).read_text("utf-8"))["project"] for file in ("pyproject.toml", "node/pyproject.toml"))
OURS = {"live_bridge", "wwwserve"}
BY_NAME = {"hydra-joblib-launcher", "onnxscript", "opentelemetry-exporter-otlp-proto-http", "tensorboard"}
"""Packages that others import, by a name in a setting or without asking for them."""


def ranges(project: dict[str, dict[str, list[str]]], *extras: str) -> dict[str, Requirement]:
    """What a distribution asks for, by name: always, or with some extras."""
    wanted = [*project["dependencies"], *(one for extra in extras for one in project["optional-dependencies"][extra])]
    return {found.name: found for found in map(Requirement, wanted)}  # type: ignore[arg-type]


def pins(file: str) -> dict[str, str]:
    text = (ROOT / "constraints" / file).read_text("utf-8")
    return dict(re.findall(r"^([\w-]+)==([^\s;]+)", text, re.MULTILINE))


def imported(*folders: str) -> set[str]:
    """Names of the packages that files import, wherever the statement stands."""
    names = set()
    for path in (path for folder in folders for path in (ROOT / folder).rglob("*.py")):
        for node in ast.walk(ast.parse(path.read_text("utf-8"))):
            found = node.names if isinstance(node, ast.Import) else []
            names |= {alias.name.partition(".")[0] for alias in found}
            if isinstance(node, ast.ImportFrom) and node.module:
                names.add(node.module.partition(".")[0])
    return {packages.NAMES.get(name, name.replace("_", "-")) for name in names - OURS - set(sys.stdlib_module_names)}


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Copy the checkout, with a file that an earlier build has left behind."""
    folder = copy_checkout(tmp_path_factory.mktemp("source"))
    (folder / "build/lib").mkdir(parents=True)
    (folder / "build/lib/wwwserve.pth").touch()
    return folder


@pytest.fixture(scope="module", params=["", "node"], ids=["whole", "node"])
def wheel(request: pytest.FixtureRequest, source: Path) -> zipfile.ZipFile:
    """Build a distribution without a network."""
    folder = source / "wheels" / request.param
    words = ["wheel", "--quiet", "--no-deps", "--no-build-isolation", "--wheel-dir", str(folder), str(source / request.param)]
    done = subprocess.run([sys.executable, "-m", "pip", *words], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return zipfile.ZipFile(next(folder.glob("*.whl")))


def test_a_wheel_holds_all_packages_with_their_data_and_the_licence(wheel: zipfile.ZipFile, source: Path) -> None:
    files = {Path(folder, file) for top in OURS for folder, _, names in os.walk(source / top, followlinks=True) for file in names}
    expected = {
        path.relative_to(source).as_posix() for path in files if path.suffix in {".py", ".yaml", ".csv", ".html", ".onnx", ".npz"}
    }
    found = {name for name in wheel.namelist() if ".dist-info/" not in name}
    assert found == expected
    assert any(name.endswith("licenses/LICENSE") for name in wheel.namelist())


def test_a_wheel_adds_nothing_to_the_start_of_other_programs(wheel: zipfile.ZipFile) -> None:
    """Python runs a .pth file or a sitecustomize.py beside the packages, and Hydra and pytest load plugins."""
    tops = {name.partition("/")[0] for name in wheel.namelist()}
    [metadata] = tops - OURS
    assert metadata.endswith(".dist-info")
    assert re.findall(r"^\[(.+)\]", wheel.read(f"{metadata}/entry_points.txt").decode(), re.MULTILINE) == ["console_scripts"]


def test_an_import_installs_no_import_hook() -> None:
    program = "import sys; hooks = [*sys.meta_path]; import live_bridge, wwwserve; sys.exit(sys.meta_path != hooks)"
    subprocess.run([sys.executable, "-c", program], check=True)


@pytest.mark.parametrize("wheel", ["node"], indirect=True)
def test_a_node_runs_without_what_only_the_whole_asks_for(wheel: zipfile.ZipFile, tmp_path: Path) -> None:
    wheel.extractall(tmp_path / "site")
    missing = ranges(WHOLE).keys() - ranges(NODE).keys()
    modules = {name: module for module, name in packages.NAMES.items()}
    program = """
import sys
from importlib import import_module
for name in sys.argv[2].split():
    sys.modules[name] = None
from live_bridge import cli
for job in cli.JOBS.values():
    import_module(job.module)
from wwwserve.agents.evaluation import record_episode
from wwwserve.agents.policies.policy import load
load("ppo_wwwserve")
from wwwserve.reserve_model import load_reserve
assert load_reserve("capacity.reserve", "learned")
sys.exit(record_episode.main(["env=tiny", "policies=[]", "out=episode.json"]) or not cli.__file__.startswith(sys.argv[1]))
"""
    words = [str(tmp_path), " ".join(modules.get(name, name.replace("-", "_")) for name in missing)]
    environment = {**os.environ, "PYTHONPATH": str(tmp_path / "site"), "RULES": "python"}
    command = [sys.executable, "-c", program, *words]
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert {"torch", "numba", "hydra-core", "wandb", "stable-baselines3"} <= missing


def test_what_is_imported_is_asked_for_and_nothing_else() -> None:
    used = imported(*(set(FOLDERS) - {"node"}))
    used -= {"vllm"}  # live_bridge/engine/paced runs in its environment
    assert used - ranges(WHOLE, "live", "otel", "sweep", "torchrl", "ray").keys() <= {"llvmlite"}, "llvmlite is numba's own"
    assert ranges(WHOLE, "live", "otel", "sweep", "tensorboard").keys() - used == BY_NAME
    by_a_node = imported("live_bridge", "wwwserve/conf", "wwwserve/hardware", "wwwserve/market", "agents/policies")
    assert ranges(NODE, *NODE["optional-dependencies"]).keys() - by_a_node <= BY_NAME


def test_tests_and_benchmarks_find_what_they_import_in_the_dev_extra() -> None:
    tests = {path.stem.replace("_", "-") for path in (ROOT / "tests").rglob("*.py")}
    used = imported("tests", "benchmarks") - tests - {"tests", "benchmarks", "docs", "examples"}
    elsewhere = {
        "packaging",
        "agents",
        "anthropic",
        "gguf",
        "langchain-openai",
        "llm",
    }  # pytest's, and what `make clients` installs
    elsewhere |= {"tokenizers", "transformers"}  # in the environment of vLLM
    brought = {"llvmlite", "griffe", "jinja2"}  # by numba and mkdocstrings
    assert used - ranges(WHOLE, *WHOLE["optional-dependencies"]).keys() - brought - elsewhere == set()


def test_a_node_asks_for_the_same_versions_as_the_whole() -> None:
    whole = ranges(WHOLE, "live", "otel")
    assert {str(one) for one in ranges(NODE, *NODE["optional-dependencies"]).values()} <= {str(one) for one in whole.values()}
    assert [NODE[key] for key in ("version", "requires-python")] == [WHOLE[key] for key in ("version", "requires-python")]
    oldest = ".".join(map(str, packages.OLDEST_PYTHON))
    assert WHOLE["requires-python"] == f">={oldest}" and (ROOT / ".python-version").read_text("utf-8") == f"{oldest}\n"


def test_ranges_hold_the_pinned_versions_and_those_beside_vllm() -> None:
    whole, node = ranges(WHOLE, "live", "otel", "sweep", "dev"), ranges(NODE, *NODE["optional-dependencies"])
    for wanted, found in ((whole, pins("dev.txt")), (node, pins("vllm.txt"))):
        wrong = [f"{one} {found[name]}" for name, one in wanted.items() if name in found and found[name] not in one.specifier]
        assert wrong == []
    assert "11.3" in whole["pillow"].specifier, "moviepy needs one below 12"


def test_the_build_context_of_the_image_has_every_packaged_folder() -> None:
    assert {f"!{name}" for name in (*FOLDERS, "LICENSE")} <= set((ROOT / "deploy/Dockerfile.dockerignore").read_text().split())


def test_exact_versions_stand_in_constraints_alone() -> None:
    for file in ("pyproject.toml", "node/pyproject.toml", "Makefile", "deploy/Dockerfile"):
        assert re.findall(r"[\w-]+={2,3}\d[\w.]*", (ROOT / file).read_text("utf-8")) == [], file


@pytest.mark.parametrize(
    ("module", "said"),
    [
        ("orjson", "pip install 'wwwserve[live] @ git+https://example.org/w@abc'"),
        ("hydra.errors", "pip install 'wwwserve @ git+https://example.org/w@abc'"),
        ("my_policies", "pip install my-policies"),
    ],
)
def test_a_missing_package_is_named_with_the_command_that_installs_it(
    module: str, said: str, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        packages, "origin", lambda _: {"url": "https://example.org/w", "vcs_info": {"vcs": "git", "commit_id": "abc"}}
    )
    with pytest.raises(SystemExit, match="2"), packages.explained("live_bridge up"):
        raise ModuleNotFoundError(name=module)
    assert capsys.readouterr().err == f"live_bridge up: needs the package {module}; {said}\n"


def test_a_checkout_that_is_not_installed_is_installed_first(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(packages, "installed", list)
    assert packages.install_command("orjson") == f"pip install -e {ROOT}"


def test_an_older_python_is_named_in_one_line(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    monkeypatch.setattr(sys, "version_info", (3, 13, 4))
    with pytest.raises(SystemExit, match="2"), packages.explained("train.py"):
        pass
    assert capsys.readouterr().err == "train.py: needs Python 3.14, got 3.13\n"


def test_an_advised_local_git_url_has_the_host_that_older_pips_need(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(packages, "origin", lambda _: {"url": "file:///src/w", "vcs_info": {"vcs": "git", "commit_id": "abc"}})
    assert packages.install_command("orjson") == "pip install 'wwwserve[live] @ git+file://localhost/src/w@abc'"


def test_what_a_paced_engine_imports_is_linted_for_an_older_python() -> None:
    program = """
import runpy, sys
runpy.run_path("live_bridge/engine/paced/__main__.py")["expose_packages"]()
import live_bridge.engine.paced.model, live_bridge.engine.paced.pace, live_bridge.engine.vllm_args
print(*(module.__file__ for name, module in sys.modules.items() if name.startswith(("live_bridge.", "wwwserve."))), sep="\\n")
"""
    files = subprocess.check_output([sys.executable, "-c", program], cwd=ROOT, text=True).splitlines()
    targets = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["tool"]["ruff"]["per-file-target-version"]

    assert {ROOT / file for file in files} <= {path for pattern in targets for path in ROOT.glob(pattern)}
