"""The public names and signatures of all releases still exist, as griffe compares them, and their tuples still unpack.

`python -m tests.test_api CHECKOUT COMMIT` writes the snapshot from the checkout of a release: its sources without function bodies.
"""

import ast
import json
import lzma
import re
import sys
from collections.abc import Iterator
from contextlib import suppress
from importlib import import_module
from pathlib import Path

import griffe
import pytest

from live_bridge import former_names as of_nodes
from tests.upgrade.revisions import RELEASES
from wwwserve import former_names

pytestmark = pytest.mark.e2e

ROOT = Path(__file__).parents[1]
RELEASED = ROOT / "tests" / "released"
COMMITS = ("2a9b608", "48e6f95", "6e62315", "067561d", "8ddb45e")
LATER = tuple(commit for commit in RELEASES.values() if commit not in COMMITS)
PACKAGES = ("wwwserve", "live_bridge")
VALUES = {griffe.BreakageKind.ATTRIBUTE_CHANGED_VALUE, griffe.BreakageKind.PARAMETER_CHANGED_DEFAULT}
MOVED = former_names.MOVED | of_nodes.MOVED
FORMER = {
    f"{module}.{name}": entry
    for table in (former_names, of_nodes)
    for module, names in table.FORMER.items()
    for name, entry in names.items()
}
RENAMED = {
    name: [*entry, *entry.values()]
    for name, entry in FORMER.items()
    if isinstance(entry, dict) and not name.rpartition(".")[2].isupper()
}
"""By function: the former and current names of its renamed parameters."""
KNOWN_OF_0_1_0 = {
    # griffe cannot see that these work: they are callable as before, or the former constructor's owner assigns them
    "live_bridge.config.Objectives",
    *(f"live_bridge.peers.gossip.Membership.{name}" for name in ("met", "wallet", "address", "name", "models")),
    *(f"live_bridge.scheduler.runner.SchedulerRunner.{name}" for name in ("trade", "duel_coordinator", "membership")),
    "live_bridge.execution.job.InFlightRequest.__init__",  # 0.1.0 and 0.2.0 differ from the 13th positional argument on
    "live_bridge.cli.Command",  # has a fourth field since 0.2.0; grown_from would make `live_bridge --help` import numpy
}
INTERNAL_OF_0_4_0 = {
    # new in that release and not in its docs/api.md, so never promised
    *(f"live_bridge.engine.{name}" for name in ("lifecycle", "switch", "watch", "fleet.STATE_FILE")),
    *(f"live_bridge.engine.{name}" for name in ("monitor.EngineMonitor.is_removed", "learner.ProfileLearner.__init__")),
    *(f"live_bridge.scheduler.engines.OwnEngine.{name}" for name in ("experience", "keep_until_s", "leaves_to_others")),
}
INTERNAL_SINCE_0_5_0 = (
    *("wwwserve.plan.", "wwwserve.former_names.former_defaults"),
    *(f"wwwserve.market.{name}:" for name in ("fleet", "guard", "placement", "power.commit", "observation.write_fleet")),
    *(f"live_bridge.scheduler.{name}:" for name in ("releases", "on_demand", "target")),
    *(f"live_bridge.scheduler.placement.Placement.{name}:" for name in ("apply", "relieve")),
    *(f"live_bridge.scheduler.engines.OwnEngine.{name}:" for name in ("reason", "commit", "withdraw")),
    *(f"live_bridge.scheduler.engines.OwnEngine.{name}:" for name in ("avoid_until_s", "is_on_demand")),
    *(f"live_bridge.engine.controller.EngineController.{name}:" for name in ("last_start", "last_stop", "listed_s", "running_s")),
    "live_bridge.engine.fleet.Fleet:",
    *(f"live_bridge.engine.{name}:" for name in ("pool.EnginePool.reassign", "pool.EnginePool.take_over", "monitor.Job")),
    *(f"live_bridge.compat.request.InFlightRequest.{name}:" for name in ("error_event", "refusals", "take_assignment")),
    *(
        f"live_bridge.execution.job.InFlightRequest.__init__: Parameter was removed: [positional or keyword] {name}:"
        for name in (
            *("error_event", "prompt_tokens", "cached_tokens", "refusals", "is_patient", "turn", "is_pinned", "restricted"),
            *("own_context", "only_at", "replies", "refused_fields", "keep_alive", "engines", "engine", "starts_engine"),
        )
    ),
)
"""Prefixes of changed names that were new in 0.4.0 or 0.5.0, and not in their docs/api.md."""
NAMESAKES = (
    "wwwserve.agents.reserve.episode.play:",
    "wwwserve.agents.policies.mixtures.LoadedPolicy.__getattribute__:",
    "wwwserve.envs.batch.BatchedMarket.__setattr__:",
)
"""Internal functions that only share their name with a documented one, and methods that every object has."""
Sources = dict[str, str]


class Outline(ast.NodeTransformer):
    def visit_Expr(self, node: ast.Expr) -> ast.AST:
        return ast.Pass()

    def visit_FunctionDef(self, node: ast.FunctionDef) -> ast.AST:
        if node.name != "__init__":  # which defines attributes
            node.body = [ast.Pass()]
        return self.generic_visit(node)

    visit_AsyncFunctionDef = visit_FunctionDef  # noqa: N815


def sources(root: Path) -> Sources:
    folders = [*(root / name for name in PACKAGES), *(root / "wwwserve").glob("*/")]  # rglob does not follow links
    files = sorted({file for folder in folders for file in folder.rglob("*.py")})
    return {file.relative_to(root).as_posix(): file.read_text("utf-8") for file in files}


def snapshot(commit: str) -> Sources:
    """Give the modules that have moved their names of today; test_former_names.py imports them by the former ones."""
    text = lzma.decompress((RELEASED / commit / "api.json.xz").read_bytes()).decode()
    text = re.sub(
        r"(wwwserve\.envs|wwwserve\.agents\.training|live_bridge\.\w+)\.\w+", lambda name: MOVED.get(name[0], name[0]), text
    )
    paths = {f"{old.replace('.', '/')}.py": f"{new.replace('.', '/')}.py" for old, new in MOVED.items()}
    paths["wwwserve/envs/render.py"] = "wwwserve/envs/render/__init__.py"
    files = {paths.get(name, name): source for name, source in json.loads(text).items()}
    return {f"{name.rpartition('/')[0]}/__init__.py": "" for name in files} | files


def sources_of_0_1_0(root: Path) -> Sources:
    """Give the modules the names that they have today."""
    files, modules = sources(root), dict(map(str.split, (RELEASED / "modules.txt").read_text("utf-8").splitlines()))
    for former, today in modules.items():
        path = root / former.replace(".", "/")
        suffix = "/__init__.py" if path.is_dir() and not path.with_suffix(".py").exists() else ".py"
        text = Path(f"{path}{suffix}").read_text("utf-8")
        files[today.replace(".", "/") + suffix] = re.sub(r"(?m)(?<=^from )\S+", lambda name: modules.get(name[0], name[0]), text)
    return {f"{folder}/__init__.py": "" for folder in {name.rpartition("/")[0] for name in files} | {*PACKAGES}} | files


def breaks(old: Sources, new: Sources, folder: Path) -> list[str]:
    versions = []
    for side, files in (("old", old), ("new", new)):
        for name, text in files.items():
            (folder / side / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / side / name).write_text(text, "utf-8")
        loader = griffe.GriffeLoader(search_paths=[folder / side], allow_inspection=False)
        versions.append([loader.load(package, try_relative_path=False) for package in PACKAGES])
    follow_moves(versions[0][1], versions[1][1])
    changes = [change for pair in zip(*versions, strict=True) for change in griffe.find_breaking_changes(*pair)]
    changes = [change for change in changes if change.kind not in VALUES and not is_still_assigned(change.obj, new, folder)]
    restored = FORMER.keys() - RENAMED.keys()
    restored |= {name.replace("execution.job", "compat.request") for name in restored}
    restored |= {change.obj.path for change in changes if change.obj.inherited and change.obj.target_path in restored}
    changes = [change for change in changes if change.obj.path not in restored and not is_renamed_or_private(change)]
    tuples = [change for pair in zip(*versions, strict=True) for change in changed_tuples(*pair)]
    return [f"{change.obj.path}: {change.kind.value}: {change.old_value}" for change in changes] + tuples


def follow_moves(old: griffe.Module, new: griffe.Module) -> None:
    """Replace re-exports by their definitions: griffe only checks that a re-exported name exists."""
    for name, member in old.members.items():
        if member.is_alias or name not in new.members:
            continue
        if new.members[name].is_alias:
            with suppress(griffe.AliasResolutionError):  # griffe does not see constants that are assigned as a tuple
                new.members[name] = new.members[name].final_target
        elif member.is_module:
            follow_moves(member, new.members[name])


def changed_tuples(old: griffe.Object, new: griffe.Object) -> Iterator[str]:
    """Find what griffe does not: tuples that a released program can no longer unpack or index."""
    for name, member in old.members.items():
        if member.is_alias or name.startswith("_") or name not in new.members:
            continue
        today = new.members[name]
        if member.is_function and today.is_function:
            lengths = {len(elements) for elements in map(returned_elements, (member, today)) if elements}
            if len(lengths) > 1:
                yield f"{member.path}: returns {today.returns}, and returned {member.returns}"
        elif member.is_class and "NamedTuple" in map(str, member.bases):
            before, now = fields(member), fields(today)
            if any(field in now and now.index(field) != index for index, field in enumerate(before)):
                yield f"{member.path}: fields have moved from {before} to {now}; put new fields into a dataclass"
            elif not FORMER.get(today.canonical_path, len(now)) <= len(before) <= len(now):
                yield f"{member.path}: had {len(before)} fields, and has {len(now)}; put new fields into a dataclass"
        elif member.is_module or member.is_class:
            yield from changed_tuples(member, today)


def fields(kind: griffe.Class) -> list[str]:
    """Return the fields of a NamedTuple; any other class has none."""
    if "NamedTuple" not in map(str, kind.bases):
        return []
    return [name for name, member in kind.members.items() if member.is_attribute and "property" not in member.labels]


def returned_elements(function: griffe.Function) -> list[ast.expr]:
    """Return the types in a returned tuple of fixed length."""
    match ast.parse(str(function.returns), mode="eval").body:
        case ast.Subscript(ast.Name("tuple"), ast.Tuple(elements)) if ast.unparse(elements[-1]) != "...":
            return elements
    return []


def is_renamed_or_private(change: griffe.Breakage) -> bool:
    """`FORMER` keeps a parameter's former name, and a field with an underscore is not promised."""
    if change.kind not in {griffe.BreakageKind.PARAMETER_REMOVED, griffe.BreakageKind.PARAMETER_ADDED_REQUIRED}:
        return False
    name = (change.old_value or change.new_value).name
    is_private = change.kind is griffe.BreakageKind.PARAMETER_REMOVED and name.startswith("_")
    return is_private or name in RENAMED.get(change.obj.path, ())


def is_still_assigned(member: griffe.Object, new: Sources, folder: Path) -> bool:
    """griffe sees the attributes that __init__ assigns one by one, and not those in tuples or in the methods that it calls."""
    if member.is_alias or not member.is_attribute:
        return False
    module = ast.parse(new.get("/".join(member.filepath.relative_to(folder).parts[1:]), ""))
    nodes = [part for node in module.body if getattr(node, "name", None) == member.parent.name for part in ast.walk(node)]
    return f"self.{member.name}" in {ast.unparse(node) for node in nodes if isinstance(getattr(node, "ctx", None), ast.Store)}


@pytest.mark.parametrize("commit", COMMITS)
def test_nothing_of_the_release_is_removed_or_called_differently(tmp_path: Path, commit: str) -> None:
    released = snapshot(commit)
    released["wwwserve/envs/batch.py"] += "\ndef canary(): pass"  # shows that the comparison finds a break
    changes = [change for change in breaks(released, sources(ROOT), tmp_path) if not change.startswith(INTERNAL_SINCE_0_5_0)]
    expected = {"wwwserve.envs.batch.canary", *{"2a9b608": KNOWN_OF_0_1_0, "067561d": INTERNAL_OF_0_4_0}.get(commit, ())}
    assert {change.partition(":")[0] for change in changes} == expected, "\n".join(changes)


@pytest.mark.parametrize("commit", [*(pytest.param(commit, marks=pytest.mark.slow) for commit in LATER[:-1]), LATER[-1]])
def test_the_documented_names_of_a_later_release_are_called_as_before(tmp_path: Path, commit: str) -> None:
    """Its other names are internal, or those of an earlier release. The last release has the names of all before it."""
    documented = set(re.findall(r"\w+", (ROOT / "docs" / "api.md").read_text("utf-8")))
    released = snapshot(commit)
    released["wwwserve/envs/batch.py"] += "\ndef export(): pass"  # shows that the comparison finds a break
    modules = sorted((name.removesuffix(".py").replace("/", ".") for name in released), key=len, reverse=True)
    top_level = re.compile(rf"(?:{'|'.join(modules)})\.(\w+)")
    changes = [change for change in breaks(released, sources(ROOT), tmp_path) if change.startswith("wwwserve.")]
    changes = [change for change in changes if (name := top_level.match(change)) and name[1] in documented]
    changes = [change for change in changes if not change.startswith(NAMESAKES)]
    assert [change.partition(":")[0] for change in changes] == ["wwwserve.envs.batch.export"]


def test_no_tuple_grows_by_means_of_grown_from_after_0_5_0() -> None:
    listed = [name.rpartition(".") for name, entry in FORMER.items() if isinstance(entry, int)]
    today = {
        (name, len(kind._fields)) for module, _, name in listed if isinstance(kind := vars(import_module(module)).get(name), type)
    }
    nodes = [node for text in snapshot("8ddb45e").values() if "@grown_from" in text for node in ast.parse(text).body]
    classes = [node for node in nodes if ast.unparse(node).startswith("@grown_from")]
    released = {(kind.name, sum(isinstance(line, ast.AnnAssign) for line in kind.body)) for kind in classes}
    assert today == released != set(), "put new fields into a dataclass"


def test_the_comparison_finds_tuples_that_no_longer_unpack(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setitem(FORMER, "wwwserve.Listed", 1)
    monkeypatch.setitem(FORMER, "wwwserve.ListedTooLate", 2)
    old = """
class Grown(NamedTuple): a: int
class Listed(NamedTuple): a: int
class ListedTooLate(NamedTuple): a: int
class Swapped(NamedTuple): a: int; b: int
class NoTuple(NamedTuple): a: int
def longer() -> tuple[int, int]: pass
"""
    new = """
class Grown(NamedTuple): a: int; b: int = 0
class Listed(NamedTuple): a: int; b: int = 0
class ListedTooLate(NamedTuple): a: int; b: int = 0; c: int = 0
class Swapped(NamedTuple): b: int; a: int
class NoTuple(Other): a: int
def longer() -> tuple[int, int, int]: pass
"""
    changes = breaks(*({"wwwserve/__init__.py": text, "live_bridge/__init__.py": ""} for text in (old, new)), tmp_path)
    names = {change.partition(":")[0].removeprefix("wwwserve.") for change in changes}
    assert names == {"Grown", "ListedTooLate", "Swapped", "NoTuple", "longer"}


if __name__ == "__main__":
    texts = (sources_of_0_1_0 if sys.argv[2] == "2a9b608" else sources)(Path(sys.argv[1]))
    outlines = {name: ast.unparse(Outline().visit(ast.parse(text))) for name, text in sorted(texts.items())}
    (RELEASED / sys.argv[2] / "api.json.xz").write_bytes(lzma.compress(json.dumps(outlines).encode()))
