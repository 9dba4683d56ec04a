"""benchmarks/README.md is a complete index of the studies."""

import re
from pathlib import Path

FOLDER = Path(__file__).parents[2] / "benchmarks"
README = (FOLDER / "README.md").read_text("utf-8")


def test_readme_lists_exactly_the_runnable_modules():
    runnable = {
        ".".join(path.relative_to(FOLDER).with_suffix("").parts).removesuffix(".__main__")
        for path in FOLDER.rglob("*.py")
        if path.stem == "__main__" or '__name__ == "__main__"' in path.read_text("utf-8")
    }
    assert set(re.findall(r"`python -m benchmarks\.([\w.]+)", README)) == runnable
