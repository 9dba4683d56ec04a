"""Runs the programs of a manual.json, which it reads from stdin, in the working directory. One process saves their imports."""

import json
import pkgutil
import runpy
import shlex
import sys
from pathlib import Path

OPTIONAL_PACKAGES = {"tensordict", "torchrl", "benchmarl", "ray"}
TRAIN = Path(__file__).parents[1] / "train.py"


def run(program):
    if "python" in program:
        exec(program["python"], {"__name__": "__main__"})
        return
    sys.argv = shlex.split(program["command"])
    if sys.argv[0] == "python":
        del sys.argv[0]
        runpy.run_path(str(TRAIN) if sys.argv[0] == TRAIN.name else sys.argv[0], run_name="__main__")
    else:
        sys.exit(pkgutil.resolve_name(f"{sys.argv[0]}.cli:main")(sys.argv[1:]))


if __name__ == "__main__":
    sys.path.insert(0, str(Path.cwd()))
    for program in json.load(sys.stdin):
        print(f"running {program['source']}", file=sys.stderr)
        try:
            run(program)
        except SystemExit as end:
            if end.code:
                raise
        except ModuleNotFoundError as error:
            if error.name not in OPTIONAL_PACKAGES:
                raise
