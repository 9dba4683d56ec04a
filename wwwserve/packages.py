"""Says in one line what a program lacks, and the command that installs it."""

import json
import os
import re
import shlex
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from importlib.metadata import Distribution, distributions
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

OLDEST_PYTHON = (3, 14)

NAMES = {"PIL": "pillow", "hydra": "hydra-core", "nacl": "pynacl", "opentelemetry": "opentelemetry-sdk", "yaml": "pyyaml"}
"""Packages whose modules have other names."""


@contextmanager
def explained(program: str) -> Iterator[None]:
    """End a program with status 2 and one line where Python is too old, or a package is missing.

    After Ctrl-C, and when nobody reads its output any more, it ends without a word, with the status that shells give for that.
    """
    found = tuple(sys.version_info[:2])
    if found < OLDEST_PYTHON:
        oldest, got = (".".join(map(str, version)) for version in (OLDEST_PYTHON, found))
        sys.stderr.write(f"{program}: needs Python {oldest}, got {got}\n")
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


def origin(distribution: Distribution) -> dict[str, Any]:
    """Return the installer's record of where a distribution came from (PEP 610); empty without one."""
    try:
        return dict(json.loads(distribution.read_text("direct_url.json") or "{}"))
    except (ValueError, TypeError):
        return {}


def _requirement(distribution: Distribution, extra: str) -> str:
    """Return pip's arguments for a distribution. No index has this project, so they name its source; by default a clone."""
    source = origin(distribution)
    url = source.get("url")
    if not url:
        return shlex.quote(f".{extra}") + "  # in a clone of the repository"
    if "dir_info" in source:
        folder = Path(unquote(urlsplit(url).path), source.get("subdirectory", ""))
        return ("-e " if source["dir_info"].get("editable") else "") + shlex.quote(f"{folder}{extra}")
    if vcs := source.get("vcs_info"):
        url = re.sub("^file:///", "file://localhost/", url)  # pip 23.2 rejects such a URL without a host
        url = f"{vcs['vcs']}+{url}@{vcs['commit_id']}"
    if subdirectory := source.get("subdirectory"):
        url += f"#subdirectory={subdirectory}"
    return shlex.quote(f"{distribution.name}{extra} @ {url}")


def install_command(module: str) -> str:
    """Return the command that installs what `import MODULE` has not found."""
    top = module.partition(".")[0]
    package = NAMES.get(top, top.replace("_", "-"))
    ours = sorted(installed(), key=lambda one: not origin(one))  # a checkout's egg-info has none
    for one in ours:
        for requirement in one.requires or ():
            if re.match(rf"{package}(?![\w.-])", requirement, re.IGNORECASE):
                extra = re.search(r"extra == .([\w-]+)", requirement)
                return "pip install " + _requirement(one, f"[{extra[1]}]" if extra else "")
    checkout = Path(__file__).resolve().parents[1]
    if ours or not (checkout / "pyproject.toml").is_file():
        return f"pip install {package}"
    return f"pip install -e {shlex.quote(str(checkout))}"
