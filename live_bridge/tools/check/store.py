"""Each step of a check keeps its result in a folder that is named after its inputs, and is skipped if that exists."""

import hashlib
import json
import os
import re
import shutil
import sys
import time
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path
from typing import Any

from live_bridge.errors import UserError
from live_bridge.private_files import write_private
from wwwserve.agents.policies.registry import folder_of
from wwwserve.packages import version

Result = dict[str, Any]
Work = Callable[[Path], Awaitable[Result]]


def result_file(parent: Path, name: str, inputs: Any) -> Path:
    return parent / f"{name}-{digest([version(), inputs])[:12]}" / "result.json"


async def once(parent: Path, name: str, inputs: Any, work: Work, *, resumes: bool = False) -> Result:
    """Return the stored result for these inputs, or do the work in a folder that is empty unless the work resumes.

    The key `folder` of the result names that folder.
    """
    file = result_file(parent, name, inputs)
    folder = file.parent
    say(f"{name}: {'reused' if file.exists() else 'running'}")
    if not file.exists():
        if not resumes:
            shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(exist_ok=True)
        write_private(file, json.dumps(await work(folder) | {"folder": folder.name}))
    return read_result(file)


def read_result(file: Path) -> Result:
    try:
        return dict(json.loads(file.read_text(encoding="utf-8")))
    except ValueError as error:
        raise UserError(f"{file}: is not valid JSON ({error}); delete it to repeat this step") from None


def digest(values: Any) -> str:
    return hashlib.sha256(json.dumps(values, sort_keys=True).encode()).hexdigest()


def policy_digest(policy: str) -> list[str]:
    """Return its name, followed by the digests of its files."""
    folder = folder_of(policy)
    return [policy, *module_digests(policy), *file_digests(sorted(folder.iterdir()) if folder else ())]


def module_digests(text: str) -> list[str]:
    """Identify the source of each module:function in a text, such as a reward or a quote function."""
    names = (name.replace(".", "/") + ".py" for name in re.findall(r"([\w.]+):[a-zA-Z_]", text))
    return sorted(set(file_digests(Path(folder, name) for name in names for folder in ("", *sys.path))))


def file_digests(names: Iterable[str | Path]) -> list[str]:
    """Skip what is no file, such as the value of a setting."""
    return [hashlib.sha256(Path(name).read_bytes()).hexdigest() for name in names if os.path.isfile(name)]  # noqa: PTH113 - never raises


def say(text: str) -> None:
    print(f"{time.strftime('%H:%M:%S')} {text}", flush=True)
