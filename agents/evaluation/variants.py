"""Groups runs into variants, whose runs differ only in their seed."""

import json
from collections.abc import Mapping, Sequence
from typing import Any

from wwwserve.conf import flatten

_OF_ONE_RUN = ("seed", "name", "resume", "output", "tracking")


def variants_of(configs: Sequence[Mapping[str, Any]]) -> dict[str, list[int]]:
    """Return the indices of each variant's runs, by the settings that tell it from the others. A lone variant has the name ""."""
    settings = [dict(_leaves({key: value for key, value in config.items() if key not in _OF_ONE_RUN})) for config in configs]
    keys = dict.fromkeys(key for one in settings for key in one)
    differing = [key for key in keys if len({one.get(key) for one in settings}) > 1]
    choices = [key for key in differing if key.count(".") == 1 and key.endswith(".name")]  # of env, market or agents
    variants: dict[tuple[str | None, ...], list[int]] = {}
    for index, one in enumerate(settings):
        variants.setdefault(tuple(map(one.get, differing)), []).append(index)
    brief = [key for key in differing if key in choices or f"{key.partition('.')[0]}.name" not in choices]
    firsts = [settings[indices[0]] for indices in variants.values()]
    shown = brief if len({tuple(map(one.get, brief)) for one in firsts}) == len(firsts) else differing
    labels = (" ".join(f"{key.removesuffix('.name')}={one[key]}" for key in shown if key in one) for one in firsts)
    return dict(zip(labels, variants.values(), strict=True))


def _leaves(config: Mapping[str, Any]) -> list[tuple[str, str]]:
    """Write each value as on the command line. The groups of providers count one by one."""
    env = dict(config.get("env") or {})
    env["providers"] = dict(enumerate(env.get("providers", ())))
    return [
        (key, value if isinstance(value, str) else json.dumps(value, separators=(",", ":"), default=str))
        for key, value in flatten({**config, "env": env})
    ]
