"""The public names and signatures of releases 0.2.0 and 0.3.0 still exist, as griffe compares them.

`python -m tests.test_api CHECKOUT COMMIT` writes the snapshot from the checkout of a release: its sources without function bodies.
"""

import ast
import json
import lzma
import re
import sys
from pathlib import Path

import griffe
import pytest

from live_bridge.former_names import FORMER as FORMER_OF_NODES
from wwwserve.former_names import FORMER

ROOT = Path(__file__).parents[1]
RELEASED = ROOT / "tests" / "released"
PACKAGES = ("wwwserve", "live_bridge")
VALUES = {griffe.BreakageKind.ATTRIBUTE_CHANGED_VALUE, griffe.BreakageKind.PARAMETER_CHANGED_DEFAULT}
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


def breaks(old: Sources, new: Sources, folder: Path) -> list[str]:
    versions = []
    for side, files in (("old", old), ("new", new)):
        for name, text in files.items():
            (folder / side / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / side / name).write_text(text, "utf-8")
        loader = griffe.GriffeLoader(search_paths=[folder / side], allow_inspection=False)
        versions.append([loader.load(package, try_relative_path=False) for package in PACKAGES])
    changes = [change for pair in zip(*versions, strict=True) for change in griffe.find_breaking_changes(*pair)]
    changes = [change for change in changes if change.kind not in VALUES and not is_still_assigned(change.obj, new, folder)]
    restored = {f"{module}.{name}" for module, names in (FORMER | FORMER_OF_NODES).items() for name in names}
    changes = [change for change in changes if change.obj.path not in restored]
    return [f"{change.obj.path}: {change.kind.value}: {change.old_value}" for change in changes]


def is_still_assigned(member: griffe.Object, new: Sources, folder: Path) -> bool:
    """griffe sees the attributes that __init__ assigns, and not those of the methods that it calls."""
    if member.is_alias or not member.is_attribute:
        return False
    module = ast.parse(new.get("/".join(member.filepath.relative_to(folder).parts[1:]), ""))
    classes = [ast.unparse(node) for node in module.body if getattr(node, "name", None) == member.parent.name]
    return any(re.search(rf"self\.{member.name}(: .+)? = ", text) for text in classes)


@pytest.mark.parametrize("commit", ["48e6f95", "6e62315"])
def test_nothing_of_the_release_is_removed_or_called_differently(tmp_path: Path, commit: str) -> None:
    released = json.loads(lzma.decompress((RELEASED / commit / "api.json.xz").read_bytes()))
    released["wwwserve/envs/batch.py"] += "\ndef canary(): pass"  # shows that the comparison finds a break
    changes = breaks(released, sources(ROOT), tmp_path)
    assert [change.partition(":")[0] for change in changes] == ["wwwserve.envs.batch.canary"], "\n".join(changes)


if __name__ == "__main__":
    outlines = {name: ast.unparse(Outline().visit(ast.parse(text))) for name, text in sources(Path(sys.argv[1])).items()}
    (RELEASED / sys.argv[2] / "api.json.xz").write_bytes(lzma.compress(json.dumps(outlines).encode()))
