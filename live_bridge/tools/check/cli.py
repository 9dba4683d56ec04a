"""`live_bridge check`: check the set-up, print the plan, take the steps, and report."""

import argparse
import asyncio
import importlib.util
import json
import math
import shlex
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path

import yaml

from live_bridge.engine.paced.pace import lag_warning
from live_bridge.engine.process import MADE_PYTHON, LaunchError, try_lock
from live_bridge.engine.prometheus import MetricsError
from live_bridge.errors import UserError
from live_bridge.event_loop import run_loop
from live_bridge.http.client import HttpClient
from live_bridge.http.types import HttpError
from live_bridge.node.deployment.setup import node_settings
from live_bridge.redaction import without_secrets
from live_bridge.scheduler.policy_runner import load_policy
from live_bridge.tables import format_table, print_table
from live_bridge.tools.calibration.probe import ProbeError
from live_bridge.tools.check import demand, engines, fine_tuning, planning, sizing
from live_bridge.tools.check.experiment import Experiment, FineTuning, read_cluster
from live_bridge.tools.check.steps import Result, Steps, planning_step, read_observations
from live_bridge.tools.cluster import cluster_config, hardware, real_engines
from live_bridge.tools.cluster.local_cluster import on_signals, scratch_folder
from live_bridge.tools.compare import behaviour
from live_bridge.tools.single_engine import refuse_replica_sets
from wwwserve.agents.policies.registry import OPEN_POLICY
from wwwserve.conf import ConfigError
from wwwserve.reserve_model import FALLBACK

MINIMA = {"nodes": 1, "episodes": 2, "episode_s": 1, "calibration_s": 1, "load": 0.001, "retries": 0, "max_hours": 0.01}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--policy", metavar="FOLDER", help=f"its card sets market and reward (default: {OPEN_POLICY})")
    add("--fine-tune", action="store_true", help="first train --policy, or a shipped one, for these engines; run a control too")
    add("--as-trained", action="store_true", help="limits only veto, and the policy hands over (default: with a trained policy)")
    add("--training-seed", type=int, default=0, metavar="N", help="of --fine-tune; the episodes stay the same (default: 0)")
    add("--baseline", metavar="NAME", help="default: always_on, or paper in a market without GPU costs")
    source = parser.add_mutually_exclusive_group(required=True)
    source.add_argument("--model", metavar="NAME[,NAME]", help="launch vLLM on the visible GPUs, with these models in turn")
    source.add_argument("--urls", metavar="URL,URL", help="idle vLLM servers; the policy releases them by sleep mode")
    source.add_argument("--profiles", metavar="A[,B]", help="serving profiles or GPU:MODEL, for --engine paced or --dry-run")
    add("--engine", default="vllm", choices=("vllm", "paced"), help="paced vLLM needs no GPU (default: %(default)s)")
    add("--nodes", type=int, metavar="N", help="engines to launch (default: one for each GPU or model, and at least 2)")
    add("--python", metavar="FILE", help=f"a Python that has vLLM (default: this one, or else {MADE_PYTHON})")
    add("--vllm-args", type=shlex.split, default=[], metavar="TEXT", help="such as --vllm-args='--max-num-seqs 128'")
    add("--cost-per-hour", metavar="X[,X]", help="dollars, for all engines or for each (default: the GPU's in conf/serving)")
    add("--max-hours", type=float, default=Experiment.max_hours, metavar="H", help="decline a longer plan (default: 6)")
    add("--episodes", type=int, metavar="N", help="of each policy (default: chosen by simulation)")
    add("--episode-s", type=float, metavar="S", help="a multiple of the decision interval (default: chosen by simulation)")
    add("--calibration-s", type=float, default=60.0, metavar="S", help="of the calibration's run under load (default: 60)")
    add("--load", type=float, default=1.0, metavar="X", help="multiplier of the demand (default: 1)")
    add("--retries", type=int, default=1, metavar="N", help="of a step that was disturbed (default: 1)")
    add("--out", type=Path, default=Path("runs/check"), metavar="FOLDER", help="for steps and report (default: %(default)s)")
    add("--dry-run", action="store_true", help="only check the set-up, and estimate duration, cost and the chance of a verdict")
    add("--no-wandb", action="store_true", help="do not log to Weights & Biases, which is offline without an API key")
    add("settings", nargs="*", metavar="KEY=VALUE", help="as for compare: market.duel_rate=0 node.engine.api_key_file=FILE")


def run(args: argparse.Namespace) -> int:
    """Return 0 once the report is written, whatever its verdict, and 1 if the check declines."""
    from live_bridge.tools.check import report
    from live_bridge.tools.check.summary import Summary

    try:
        experiment = _set_up(args)
        notes = list(_notes(experiment, args))
        print(*_plan(experiment), *notes, sep="\n", flush=True)
        if args.dry_run:
            asyncio.run(_estimate(experiment))
            return 0
        with _locked(experiment.folder):
            results: Result = {"episode_s": experiment.episode_s} | run_loop(_measure(experiment))
    except sizing.DeclinedError as reason:
        print(f"{'Would decline' if args.dry_run else 'Declined'}: {reason}")
        return 0 if args.dry_run else 1
    except (LaunchError, ProbeError, MetricsError, HttpError) as error:
        raise UserError(str(error)) from None
    except asyncio.CancelledError:
        sys.stderr.write("interrupted; the same command resumes with the unfinished step\n")
        return 130
    labels = [engine.label for engine in experiment.engines]
    if lag := lag_warning(experiment.folder.glob("engine-*.log")):
        notes.append(lag)
    stored_note = f"{real_engines.EXACT_REQUESTS}: an earlier release began this experiment."
    for note in sorted({one.get("clients_note", stored_note) for one in results["runs"]} - {""}):
        print(note)
        notes.append(note)
    observed = read_observations(experiment.folder, results["runs"])
    results["behaviour"] = {role: behaviour.differences(episodes) for role, episodes in observed.items()}
    summary = Summary(_command(args), labels, experiment.costs_per_hour, notes=notes, is_paced=args.engine == "paced", **results)
    content = {
        key: getattr(summary, key)
        for key in ("verdict", "control_verdict", "is_due_to_policy", "is_predicted", "break_even_per_hour", "decisions")
    }
    content |= asdict(summary)
    page = report.html(summary, observed)
    (args.out / "check.json").write_text(json.dumps(content, indent=1) + "\n", encoding="utf-8")
    (args.out / "report.html").write_text(page, encoding="utf-8")
    print("", summary.question, summary.headline, *summary.findings(), sep="\n")
    print("", report.IS_DUE_TO_POLICY, summary.attribution, *summary.control_notes(), sep="\n")
    print("", report.IS_PREDICTED, summary.prediction, *summary.prediction_errors(), sep="\n")
    for role, flagged in summary.behaviour.items():
        print(behaviour.verdict(summary.name(role), flagged))
        if flagged:
            print_table(behaviour.table(flagged, summary.label("real")), text_columns=1)
    print("", report.WHO_DECIDED, format_table(summary.decision_table(), text_columns=1), *summary.reserve_notes(), sep="\n")
    print(f"wrote {args.out / 'report.html'}", flush=True)
    if not args.no_wandb:
        print(report.log_to_wandb(summary, page, experiment.folder))
    return 0


def _set_up(args: argparse.Namespace) -> Experiment:
    """Check all that can be known before a launch."""
    _check_options(args)
    checked = args.policy or OPEN_POLICY
    settings, tuning = _split_settings(args) if args.fine_tune else (args.settings, None)
    if args.as_trained:
        settings = ["env.limits.as_trained=true", *settings]
    market = read_cluster(settings, [checked])
    if tuning and not any("as_trained=" in setting for setting in settings):  # the fine-tuned policy runs as it has learned
        settings = [f"env.limits.as_trained={str('env.limits.as_trained=true' in market.scenario).lower()}", *settings]
    policies = checked, args.baseline or ("always_on" if market.is_elastic else "paper")
    for policy in policies:
        load_policy(policy, 1.0, 0)
    folder = args.out.resolve()
    chosen = _launched(args, folder, market) if args.urls is None else _running(args.urls, market)
    for engine in chosen:
        if engine.context < demand.MIN_CONTEXT:
            raise UserError(f"{engine.label}: --max-model-len must be >= {demand.MIN_CONTEXT}, got {engine.context}; raise it")
    options = {key: getattr(args, key) for key in ("episodes", "episode_s", "max_hours", "calibration_s", "load", "retries")}
    options["fine_tuning"] = tuning
    if args.engine == "paced":  # nodes take these engines for ordinary vLLM
        settings = [setting for setting in settings if not setting.startswith("node.engine.paced_")]
    experiment = Experiment(policies, chosen, _costs(args.cost_per_hour, chosen), folder, settings=settings, **options)
    with scratch_folder() as scratch:  # the simulator and a node must accept the settings
        config = replace(experiment, load=0.01).cluster(["cpu_small"] * len(chosen), 0, sizing.lengths_s(experiment)[0], scratch)
        members = cluster_config.write_node_configs(config, config.simulate([]), checked, scratch)
        node_settings(Path(members[0].words[-1]), {})
        if tuning:
            asyncio.run(fine_tuning.check_settings(replace(experiment, load=0.01), ["cpu_small"] * len(chosen), scratch))
    return experiment


def _split_settings(args: argparse.Namespace) -> tuple[list[str], FineTuning]:
    """Return the settings of the runs, and those of the fine-tuning."""
    fine_tuning.check_packages()
    training = [setting for setting in args.settings if setting.lstrip("+").startswith(("agents.", "quote_search."))]
    settings = [setting for setting in args.settings if setting not in training]
    if not any(setting.startswith(("env.limits.reserve=", "node.capacity.reserve=")) for setting in settings):
        settings.append(f"env.limits.reserve={FALLBACK}")
    if args.policy:
        training.insert(0, f"agents.warm_start={args.policy}")
    return settings, FineTuning(training, uses_wandb=not (args.no_wandb or args.dry_run), seed=args.training_seed)


def _check_options(args: argparse.Namespace) -> None:
    for key, low in MINIMA.items():
        value = getattr(args, key)
        if value is not None and not low <= value < math.inf:
            raise ConfigError(f"command line: --{key.replace('_', '-')} must be >= {low}, got {value:g}")
    if not 0 <= args.training_seed <= fine_tuning.MAX_SEED:
        raise ConfigError(f"command line: --training-seed must be between 0 and {fine_tuning.MAX_SEED}, got {args.training_seed}")
    if args.training_seed and not args.fine_tune:
        raise ConfigError("command line: --training-seed has no effect without --fine-tune; add that, or leave out the seed")
    if not args.fine_tune and (search := [setting for setting in args.settings if setting.startswith("quote_search.")]):
        raise ConfigError(f"command line: {search[0]} has no effect without --fine-tune; add that, or leave out the setting")
    if args.urls and (args.nodes or args.python or args.vllm_args):
        raise ConfigError("command line: --nodes, --python and --vllm-args are for --model; leave them out with --urls")
    if args.engine == "paced" and args.profiles is None:
        raise ConfigError("command line: --engine paced runs no model; give --profiles GPU:MODEL instead of --model or --urls")
    if args.profiles is not None and args.engine != "paced" and not args.dry_run:
        raise ConfigError("command line: --profiles only describes engines; add --engine paced or --dry-run, or use --model")
    if not args.no_wandb and importlib.util.find_spec("wandb") is None:
        raise ConfigError("the W&B run needs the package wandb; pip install wandb, or add --no-wandb")


def _list(flag: str, text: str) -> list[str]:
    parts = [part.strip() for part in text.split(",")]
    if not all(parts):
        raise ConfigError(f"command line: {flag} must be a comma-separated list without empty entries, got {text!r}")
    return parts


def _launched(args: argparse.Namespace, folder: Path, market: cluster_config.ClusterConfig) -> list[engines.Engine]:
    is_made = importlib.util.find_spec("vllm") is None and MADE_PYTHON.exists()
    python = args.python or (str(MADE_PYTHON.absolute()) if is_made else sys.executable)
    if args.profiles is not None:
        described = engines.described(_list("--profiles", args.profiles), args.nodes, args.vllm_args, folder)
        return [engines.paced(engine, python, market.overrides) for engine in described] if args.engine == "paced" else described
    host = hardware.detect(python)
    host.check_build()
    return engines.to_launch(host, _list("--model", args.model), args.nodes, args.vllm_args, folder)


def _running(text: str, market: cluster_config.ClusterConfig) -> list[engines.Engine]:
    urls = [url.rstrip("/").removesuffix("/v1") for url in _list("--urls", text)]
    refuse_replica_sets("command line: --urls", *urls)
    if len(set(urls)) < len(urls):
        raise ConfigError(f"command line: --urls must name each server once, got {text}")
    running = asyncio.run(engines.at_urls(urls, market.overrides))
    if not market.is_elastic:
        return running
    for url in urls:
        real_engines.check_sleep_mode(url)
    return [replace(engine, settings=engine.settings | {"release": "sleep"}) for engine in running]


def _costs(text: str | None, chosen: list[engines.Engine]) -> list[float]:
    if text is None:
        if unknown := [engine.label for engine in chosen if engine.usual_cost_per_hour is None]:
            raise ConfigError(f"command line: no price is known for {unknown[0]}; give its dollars as --cost-per-hour")
        return [engine.usual_cost_per_hour or 0.0 for engine in chosen]
    with suppress(ValueError):
        costs = [float(part) for part in text.split(",")]
        if len(costs) in (1, len(chosen)) and all(0.0 < cost < math.inf for cost in costs):
            return costs * (len(chosen) // len(costs))
    raise ConfigError(f"command line: --cost-per-hour must be one number > 0, or {len(chosen)} with commas, got {text!r}")


def _plan(experiment: Experiment) -> Iterator[str]:
    for number, (engine, cost) in enumerate(zip(experiment.engines, experiment.costs_per_hour, strict=True)):
        yield f"engine {number}: {engine.label}, ${cost:.2f} an hour"
    count = experiment.episodes or "enough"
    length = f" of {experiment.episode_s:g} s" if experiment.episode_s else ""
    yield "1. Measure the start time and the speed of the engines."
    simulate, policies = "Simulate the experiment on them", " and ".join(experiment.names)
    if experiment.fine_tuning:
        simulate = "Fine-tune a policy in their simulated twin. Simulate the experiment"
        policies = f"{', '.join(experiment.names)} and a control"
    yield f"2. {simulate}, and show its duration, its cost and the chance of a verdict."
    yield f"3. Run {policies} in turns, on {count} episodes{length}."
    yield f"4. Write the report into {experiment.folder}, which also holds the logs. Finished steps are reused."


async def _estimate(experiment: Experiment) -> None:
    """Size the experiment on the engines' descriptions. Raises DeclinedError."""
    try:
        profiles = [engines.estimated_profile(engine) for engine in experiment.engines]
    except ConfigError as error:
        print(f"No estimate before the calibration: {without_secrets(str(error))}. For one, use --dry-run --profiles GPU:MODEL.")
        return
    start_s = max(profile.start_s for profile in profiles)
    print(f"\nEstimating from the engines' descriptions, with starts of {start_s:.0f} s. This can take a few minutes.", flush=True)
    with scratch_folder() as scratch:
        files = [str(scratch / f"engine-{number}.yaml") for number in range(len(profiles))]
        for file, profile in zip(files, profiles, strict=True):
            Path(file).write_text(yaml.safe_dump(asdict(profile)), encoding="utf-8")
        experiment, step = replace(experiment, folder=scratch), partial(planning_step, None)
        if experiment.fine_tuning:
            experiment, _ = await planning.fine_tune(experiment, files, start_s, step)
        await planning.make_plan(experiment, files, start_s, step)


def _notes(experiment: Experiment, args: argparse.Namespace) -> Iterator[str]:
    low, high = (experiment.load * share for share in (demand.LOW, demand.HIGH))
    yield f"Demand ranges from {low:.0%} to {high:.0%} of what the engines can answer in time. It falls and rises once per episode."
    first = experiment.engines[0]
    if not args.cost_per_hour:
        source = "the rental rates in conf/serving" if first.description else "assumed"
        yield f"Prices are {source}; set yours with --cost-per-hour."
    if first.settings.get("release") == "sleep":
        yield "A release puts a server to sleep, and counts as free. Stopping a rented GPU would make each start slower."
    if args.engine == "paced":
        yield "This is paced vLLM, not a GPU run: no model runs, a step takes the time of a profile, and no rent is paid."
    elif first.command and not first.gpus:
        yield "These engines run on CPUs, not on GPUs."
    if first.gpus and len({engine.gpus for engine in experiment.engines}) < len(experiment.engines):
        yield "Engines share a GPU. Each is faster while the other is idle, which the simulator does not model."


def _command(args: argparse.Namespace) -> str:
    """Return a command line with the options that differ from their defaults, and without secrets."""
    parser = argparse.ArgumentParser()
    add_arguments(parser)
    command = ["live_bridge", "check"]
    for key, value in without_secrets(vars(args)).items():
        if key != "settings" and value != parser.get_default(key):
            flag = f"--{key.replace('_', '-')}"
            command.append(flag if value is True else f"{flag}={shlex.join(value) if isinstance(value, list) else value}")
    return shlex.join([*command, *without_secrets(args.settings)])


@contextmanager
def _locked(folder: Path) -> Iterator[None]:
    try:
        folder.mkdir(parents=True, exist_ok=True)
        lock = (folder / ".lock").open("wb")
    except OSError as error:
        raise UserError(f"--out: {folder} cannot be written: {error.strerror}; choose another folder") from None
    with lock:
        if not try_lock(lock):
            raise UserError(f"--out: another check is running in {folder}; wait for it, or choose another folder")
        yield


async def _measure(experiment: Experiment) -> Result:
    task = asyncio.current_task()
    assert task is not None
    on_signals(task.cancel, task.cancel)
    async with HttpClient() as client:
        steps = Steps(experiment, client)
        launches = bool(experiment.engines[0].command)
        async with (
            engines.supervised(experiment.engines, client, experiment.folder) if launches else real_engines.restored(steps.servers)
        ):
            return await steps.run()
