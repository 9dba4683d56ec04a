"""Runs the cases of inputs.py in the revision that is the working directory: `python probe.py CASES.json RESULTS.json`.

Modules are imported by their oldest names, and only when a case needs them, so that old revisions run this file too.
"""

import argparse
import hashlib
import json
import logging
import shutil
import sys
import tempfile
from contextlib import suppress
from dataclasses import asdict, fields
from importlib import import_module
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

import numpy as np
import yaml
from hydra.core.config_store import ConfigStore

import wwwserve

UNSUPPORTED = {"outcome": "unsupported"}


def digest(values):
    return hashlib.sha256(np.asarray(values, float).round(5).tobytes()).hexdigest()[:8]


def leaves(values, prefix=""):
    """Flatten settings, so that a new key changes none of the others."""
    if isinstance(values, list | tuple) and any(isinstance(item, dict) for item in values):
        values = dict(enumerate(values), length=len(values))
    if not isinstance(values, dict):
        return {prefix.removesuffix("."): str(values).replace(f"{Path.cwd()}/", "")}
    return {name: leaf for key, value in values.items() for name, leaf in leaves(value, f"{prefix}{key}.").items()}


def configure(*overrides):
    return wwwserve.configure(wwwserve.RunConfig, overrides)


def played_counts(demand):
    rates = import_module("wwwserve.envs.recorded").factors(demand, 2, 86_400)
    return {"mean rate": float(f"{rates.mean():.4g}"), "digest": digest(rates)}


def read_counts(file, settings):
    kind = import_module("wwwserve.envs.recorded").RecordedDemand
    if settings.keys() - {field.name for field in fields(kind)}:
        return UNSUPPORTED
    return played_counts(kind(file, **{"split": "all", "normalize": False} | settings))


def totals(prompts, outputs):
    return {"requests": len(prompts), "prompt tokens": int(prompts.sum()), "output tokens": int(outputs.sum())}


def read_requests(file, settings):
    traces = import_module("wwwserve.envs.traces")
    rows = np.concatenate(traces.played_rows(file, 2, 600, None, traces.TraceFormat(**settings)))
    return totals(rows[:, 1], rows[:, 2]) | {"digest": digest(rows)}


def read_lengths(file, _settings):
    module = import_module("wwwserve.envs.lengths")
    if not hasattr(module, "resolve"):
        return UNSUPPORTED
    module.trace_lengths.MAX_TOKENS = 50_000  # the size of a histogram, which would take 0.1 s for each file
    resolved = module.resolve(file)
    shares, prompts, outputs = module.load(resolved).T
    sizes = {"median prompt": np.interp(0.5, shares, prompts), "longest answer": outputs[-1]}
    return {"requests": resolved.stored.requests, **sizes, "digest": digest([prompts, outputs])}


def read_plan(file, _settings):
    form = import_module("wwwserve.envs.traces").TraceFormat()
    rows = import_module("wwwserve.plan.request_log").read(file, None, form).requests
    return totals(rows["prompt_tokens"], rows["output_tokens"]) | {"digest": digest(rows["arrival_s"])}


def search(log, folder, trials=1, *overrides):
    """Run a search whose trials only store their settings."""

    def store_settings(run, trial, _watch):
        (trial / "config.yaml").write_text(yaml.safe_dump(asdict(run)))
        return SimpleNamespace(score=0.0)

    tune = import_module("wwwserve.agents.training.tune")
    tune.train = store_settings
    scenario = Path(log).with_suffix(".yaml")
    if not scenario.exists():
        scenario.write_text(f"defaults: [tiny]\nworkloads: {{reasoning: {{lengths: '{log}'}}}}")
    line = [f"env={scenario}", "agents=ppo", "tracking=none", "space={agents.gamma:{low:0.9,high:0.99}}", f"folder={folder}"]
    return {"exit status": tune.main([*line, f"trials={trials}", *overrides])}


def continued_search(log, folder):
    if not any(Path(folder).glob("*/trial_000/config.yaml")):
        return UNSUPPORTED
    with tempfile.TemporaryDirectory() as copy:
        [stored] = Path(shutil.copytree(folder, copy, dirs_exist_ok=True)).iterdir()
        result = search(log, copy, 2, f"resume={stored}")
        workloads = [yaml.safe_load(file.read_bytes())["env"]["workloads"] for file in stored.glob("trial_*/config.yaml")]
    return result | {"trials": len(workloads), "readings": len({str(one["reasoning"]["lengths"]["stored"]) for one in workloads})}


def recording(name):
    return played_counts(configure("env=recorded", "env.recorded.split=all", f"env.recorded.source={name}").env.recorded)


def trace(name):
    demand = configure("env=trace-azure", f"env.providers.0.demand.trace={name}").env.providers[0].demand
    return {"digest": digest(import_module("wwwserve.envs.traces").load(demand.trace))}


def lengths(name):
    workload = configure("env=trace-azure", f"env.workloads.chat.lengths={name}").env.workloads["chat"]
    return {"digest": digest(import_module("wwwserve.envs.lengths").load(workload.lengths))}


def config_file(group, name):
    read = {"env": wwwserve.scenario, "market": wwwserve.terms}.get(group)
    if read and not Path(name).stem.startswith("_"):  # those are incomplete
        return leaves(asdict(read(name)))
    return leaves(import_module("wwwserve.conf").load(group, name)[0])


def training_option(group, name):
    settings = asdict(configure(f"{group}={name}"))
    return leaves(settings if group == "preset" else settings[group])


def policy(name):
    loaded = wwwserve.load(name, seed=None)
    result = {"controller": loaded.controller, "dispatch": loaded.dispatch, "quotes": digest(loaded.quote.weights)}
    if hasattr(loaded.policy, "card"):
        size = len(loaded.policy.card["observation"]["names"])
        result["logits"] = digest(loaded.policy.logits(np.random.default_rng(0).random((4, size), np.float32)))
    return result


def reserve(name):
    model = import_module("wwwserve.reserve_model").load_reserve("reserve", name)
    return {"weights": [digest(layer) for layer in (model.rule, *model.layers)]}


def exists(file):
    return {"exists": Path(file).is_file()}


def arguments_of(parser):
    """Outline the flags, positional arguments and subcommands of a parser."""
    outline, required, positions = {}, [], count(1)
    for action in parser._actions:
        names = action.option_strings or [f"argument {next(positions)}"]
        choices = {str(choice): {} for choice in action.choices or ()}
        if isinstance(action, argparse._SubParsersAction):
            choices = {name: arguments_of(subparser) for name, subparser in action.choices.items()}
        values = {"takes": "1" if action.nargs is None else str(action.nargs), **leaves(action.default, "default")}
        outline |= dict.fromkeys(names, values | {"choices": choices or "any"})
        if action.required and action.nargs != "*":
            required.append(max(names, key=len))
    return outline | {"required": ", ".join(sorted(required)) or "nothing"}


def flags(program, table):
    """Outline each command of a program, from the parser that would print its help."""
    cli = import_module(f"{program}.cli")
    outline = {}
    for command in [*getattr(cli, table), *(["evaluate --suite"] if program == "wwwserve" else [])]:
        with patch.object(argparse.ArgumentParser, "print_help", autospec=True) as print_help, suppress(SystemExit):
            cli.main([*command.split(), "--help"])
        outline[command] = arguments_of(print_help.call_args.args[0]) if print_help.called else {}
    return outline


def run(function, arguments):
    try:
        return {"outcome": "accepted"} | globals()[function](*arguments)
    except Exception as error:  # noqa: BLE001 - a crash is a result too
        is_refusal = isinstance(error, ValueError | wwwserve.ConfigError)
        return {"outcome": "refused" if is_refusal else "crashed", "message": " ".join(str(error).split())}


if __name__ == "__main__":
    assert Path(wwwserve.__file__).parents[1].samefile("."), f"imported another revision: {wwwserve.__file__}"
    logging.disable()
    ConfigStore.__deepcopy__ = lambda store, _memo: store  # as in tests/shortcuts.py
    cases = json.loads(Path(sys.argv[1]).read_text())
    Path(sys.argv[2]).write_text(json.dumps({name: run(*call) for name, call in cases.items()}))
