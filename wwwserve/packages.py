"""Says in one line what a program lacks, and the command that installs it."""

import os
import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from importlib.metadata import Distribution, distributions
from pathlib import Path

PYTHON = ((3, 11), (3, 14))
"""Oldest and newest version that the dependencies run with."""

NAMES = {"PIL": "pillow", "hydra": "hydra-core", "nacl": "pynacl", "opentelemetry": "opentelemetry-sdk", "yaml": "pyyaml"}
"""Packages whose modules have other names."""


@contextmanager
def explained(program: str) -> Iterator[None]:
    """End a program with status 2 and one line where Python is another, or a package is missing.

    After Ctrl-C, and when nobody reads its output any more, it ends without a word, with the status that shells give for that.
    """
    found = tuple(sys.version_info[:2])
    if not PYTHON[0] <= found <= PYTHON[1]:
        oldest, newest, got = (".".join(map(str, version)) for version in (*PYTHON, found))
        sys.stderr.write(f"{program}: needs Python {oldest} to {newest}, got {got}\n")
        raise SystemExit(2)
    if (link := Path(__file__).with_name("agents")).is_file():
        way_out = "clone again with `git clone -c core.symlinks=true`, which on Windows needs Developer Mode, or use WSL"
        sys.stderr.write(f"{program}: {link} must be a symbolic link, got a text file; {way_out}\n")
        raise SystemExit(2)
    os.environ.pop("MPLBACKEND", None)  # commands only draw into files, and an unknown backend breaks `import matplotlib`
    try:
        try:
            yield
        finally:
            if sys.stdout is not None:
                sys.stdout.flush()
    except KeyboardInterrupt:
        raise SystemExit(130) from None
    except MemoryError as error:
        sys.stderr.write(f"{program}: out of memory ({error}); use fewer seeds, networks or providers\n")
        raise SystemExit(2) from None
    except BrokenPipeError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # or Python complains when it flushes at its end
        raise SystemExit(141) from None
    except ModuleNotFoundError as error:
        name = error.name or ""
        if name.partition(".")[0] in {"", "live_bridge", "wwwserve"}:  # a bug
            raise
        if name in {"fcntl", "resource"}:
            sys.stderr.write(f"{program}: nodes do not run on Windows; use WSL\n")
            raise SystemExit(2) from None
        sys.stderr.write(f"{program}: needs the package {name}; {install_command(name)}\n")
        raise SystemExit(2) from None


def installed() -> list[Distribution]:
    """Return the distributions that hold this code: the whole, or a node alone; a checkout may have none."""
    return [found for name in ("wwwserve", "wwwserve-node") for found in distributions(name=name)]


def version() -> str:
    return next((found.version for found in installed()), "unknown")


def install_command(module: str) -> str:
    """Return the command that installs what `import MODULE` has not found.

    pip takes the requirements of an installed distribution from itself, so the command is the same for a wheel and a checkout.
    """
    top = module.partition(".")[0]
    package = NAMES.get(top, top.replace("_", "-"))
    ours = installed()
    for one in ours:
        for requirement in one.requires or ():
            if re.match(rf"{package}(?![\w.-])", requirement, re.IGNORECASE):
                extra = re.search(r"extra == .([\w-]+)", requirement)
                return f"pip install '{one.name}[{extra[1]}]'" if extra else f"pip install {one.name}"
    checkout = Path(__file__).resolve().parents[1]
    return f"pip install {package}" if ours or not (checkout / "pyproject.toml").is_file() else f"pip install -e {checkout}"
