"""Where a run of Weights & Biases goes: as wandb has resolved it from its variables, files and log-in, and never with a prompt."""

import netrc
import os
import shlex
import sys
import threading
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit
from weakref import WeakSet

import wandb
import wandb.errors
from wandb.sdk import wandb_setup

from wwwserve.conf import ConfigError
from wwwserve.errors import warn_once

FINISH_TIMEOUT_S = 60.0
"""By default, wandb waits forever for a server that has become unreachable."""
_MAX_TAG_CHARS = 64
_FINISHED: WeakSet[Any] = WeakSet()
"""wandb still lists a finished run as active if its process has died."""


class _Session:
    """wandb's setup and helper process. Runs that overlap share them, and the last one leaves them as the first found them."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._runs = 0

    def join(self) -> None:
        with self._lock:
            if self._runs == 0:
                self._found = wandb_setup.singleton()
                self._had_settings = self._found.settings_if_loaded is not None
                self._had_process = "WANDB_SERVICE" in os.environ
                self._hooks = sys.exit, sys.excepthook  # wandb replaces them for good when it starts its process
            self._runs += 1

    def leave(self) -> None:
        """Stop a process that our runs have started, which removes its temporary folders, unless the caller has a run open."""
        with self._lock:
            self._runs -= 1
            is_callers = self._had_settings and (self._had_process or "WANDB_SERVICE" not in os.environ)
            active = wandb_setup.singleton().most_recent_active_run
            if self._runs or is_callers or (active is not None and active not in _FINISHED):
                return
            with suppress(SystemExit):  # wandb exits with the status of its process if a signal has ended that
                wandb.teardown()
            sys.exit, sys.excepthook = self._hooks
            if self._had_settings:  # wandb has no public way to stop its process and keep its settings
                for name in "_settings", "_settings_environ":
                    setattr(wandb_setup.singleton(), name, getattr(self._found, name, None))


_SESSION = _Session()


class RunEnvironment:
    """Prepares wandb for a run until `restore`. Make it before `resolved`, which reads its variables.

    wandb's folders move into the run's folder, and its telemetry is off, unless the user has set them.
    """

    def __init__(self, folder: Path) -> None:
        defaults = {
            "WANDB_CACHE_DIR": str(folder / "wandb" / "cache"),
            "WANDB_DATA_DIR": str(folder / "wandb" / "data"),
            "WANDB_DISABLE_WEAVE": "true",  # it takes our package `agents` for another one and advertises
            "WANDB_ERROR_REPORTING": "false",  # looking for a key would start its telemetry, also for a run that stays offline
        }
        values: dict[str, str | None] = {name: value for name, value in defaults.items() if name not in os.environ}
        if "WANDB_TAGS" in os.environ:
            values["WANDB_TAGS"] = ",".join(valid_tags("WANDB_TAGS", os.environ["WANDB_TAGS"].split(","))) or None
        self._former = {name: os.environ.get(name) for name in values}
        _SESSION.join()
        _set_variables(values)

    def restore(self) -> None:
        """Call it once, after `finish_run` or a failed start."""
        _set_variables(self._former)
        _SESSION.leave()


def _set_variables(values: dict[str, str | None]) -> None:
    for name, value in values.items():
        if value is None:
            os.environ.pop(name, None)
        else:
            os.environ[name] = value


def valid_tags(key: str, tags: Iterable[str]) -> list[str]:
    """Drop empty tags, and truncate long ones with a warning. wandb refuses the whole run for either."""
    valid = []
    for tag in filter(None, tags):
        if len(tag) > _MAX_TAG_CHARS:
            rule = f"a W&B tag must have at most {_MAX_TAG_CHARS} characters, got {len(tag)} in {tag!r}"
            warn_once(f"{key}: {rule}; using the first {_MAX_TAG_CHARS}. Shorten it to choose what is kept")
        valid.append(tag[:_MAX_TAG_CHARS])
    return valid


def sync_hint(run: Any) -> str:
    """Say how to upload an offline run. wandb records the files of artifacts, unlike those of the run, by absolute path."""
    return (
        f"W&B: offline; to upload this run later: wandb login && wandb sync {shlex.quote(str(Path(run.dir).parent))}\n"
        "W&B: artifacts need this path; if the folder is moved, tables and policies are uploaded only as files of the run"
    )


def resolved() -> Any:
    """Return wandb's settings: its variables stand above the files that `wandb init`, `wandb offline` and `wandb login` write."""
    settings = wandb.setup().settings.model_copy()
    settings.update_from_env_vars(_later_variables())
    return settings


def _later_variables() -> dict[str, str]:
    """Return the variables that were set after the caller's setup or log-in. wandb ignores them, even WANDB_MODE=offline."""
    at_setup = getattr(wandb.setup(), "_settings_environ", None) or os.environ
    return {name: value for name, value in os.environ.items() if at_setup.get(name) != value}


def choose_mode(wanted: str = "auto") -> str:
    """Decide between online and offline where neither `wanted` nor the user's own settings of wandb do.

    wanted   auto, or a mode of wandb.init
    errors   ConfigError when online is asked for and nobody is logged in
    """
    mode = str(resolved().mode if wanted == "auto" else wanted).replace("dryrun", "offline")
    if mode in {"offline", "disabled"} or _may_go_online(wanted):
        return mode
    if wanted == "auto":
        return "offline"
    way_out = "run `wandb login`, set WANDB_API_KEY, or take tracking.mode=offline"
    raise ConfigError(f"conf/tracking/wandb.yaml: mode is {wanted}, and there is no API key; {way_out}")


def has_wandb_key(environment: Mapping[str, str]) -> bool:
    keys = [environment.get("WANDB_API_KEY"), environment.get("WANDB_IDENTITY_TOKEN_FILE")]
    host = urlsplit(environment.get("WANDB_BASE_URL") or "https://api.wandb.ai").netloc
    home = Path(environment.get("HOME") or Path.home())
    for file in [Path(environment["NETRC"])] if environment.get("NETRC") else [home / ".netrc", home / "_netrc"]:
        with suppress(OSError, netrc.NetrcParseError):
            keys += (netrc.netrc(file).authenticators(host) or ())[2:]
    return any(keys)


def _may_go_online(wanted: str) -> bool:
    """`wandb.login` fails if wandb is set to be offline, or the calling program has a run open; `auto` follows that run."""
    if resolved().mode in {"offline", "dryrun", "disabled"}:
        return bool(resolved().api_key) or has_wandb_key({**os.environ, "WANDB_BASE_URL": resolved().base_url})
    if wandb.run is None:
        return wandb.login(prompt=False, verify=False)
    return not (wandb.run.offline or wandb.run.disabled) or (wanted != "auto" and has_wandb_key(os.environ))


def start_run(wanted: str, settings: dict[str, Any], **arguments: Any) -> Any:
    """Call `wandb.init` beside any open run. Under `auto`, a run that the server refuses stays offline; else: ConfigError."""
    mode: Any = choose_mode(wanted)
    if mode == "offline":  # each start records the whole history, which `wandb sync` must not append to an earlier upload
        arguments.pop("resume", None)
        settings = settings | {"silent": True}
    timeout_s = resolved().finish_timeout or settings.get("finish_timeout", FINISH_TIMEOUT_S)
    options = wandb.Settings()
    options.update_from_env_vars(_later_variables())
    options.update_from_dict(settings | {"finish_timeout": timeout_s, "finish_timeout_raises": True})
    try:
        return wandb.init(mode=mode, reinit="create_new", settings=options, **arguments)
    except wandb.errors.Error as error:
        if mode == "offline":
            raise
        reason = " ".join(str(error).split())
        if wanted != "auto":
            raise ConfigError(f"tracking.mode={wanted}: {reason}; run `wandb login --relogin`, or take mode=offline") from error
        sys.stderr.write(f"W&B: cannot go online ({reason})\n")
        return start_run("offline", settings, **arguments)


def finish_run(run: Any, exit_code: int) -> None:
    _FINISHED.add(run)
    run.finish(exit_code=exit_code)
