"""`live_bridge check`: check the set-up, print the plan, take the steps, and report."""

import argparse
import asyncio
import importlib.util
import math
import shlex
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path

from live_bridge.config import load_profile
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
from live_bridge.tables import print_table
from live_bridge.tools.calibration.probe import ProbeError
from live_bridge.tools.check import demand, engines, fine_tuning, planning, sizing, variants
from live_bridge.tools.check.experiment import MIN_FIRST_EPISODE_S, Experiment, FineTuning, read_cluster
from live_bridge.tools.check.first_report import NO_VERDICT, FirstReport
from live_bridge.tools.check.steps import Steps, isolations, read_observations
from live_bridge.tools.check.store import Result
from live_bridge.tools.check.summary import Summary
from live_bridge.tools.cluster import cluster_config, hardware, real_engines
from live_bridge.tools.cluster.local_cluster import on_signals, scratch_folder
from live_bridge.tools.compare import behaviour
from live_bridge.tools.compare.report import check_wandb
from live_bridge.tools.single_engine import refuse_replica_sets
from wwwserve.conf import ConfigError
from wwwserve.market.profile import EngineProfile
from wwwserve.reserve_model import FALLBACK

MINIMA = {
    "nodes": 1,
    "engines_per_gpu": 1,
    "episodes": 2,
    "episode_s": 1,
    "calibration_s": 1,
    "load": 0.001,
    "retries": 0,
    "max_hours": 0.01,
}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add(
        "--policy",
        metavar="FOLDER",
        help=f"check it as it is; its card sets market and reward (default: fine-tune {fine_tuning.START})",
    )
    add("--fine-tune", action="store_true", help="first train --policy for these engines too")
    add("--as-trained", action="store_true", help="limits only veto, and the policy hands over (default: with a trained policy)")
    add("--training-seed", type=int, default=0, metavar="N", help="of the fine-tuning; the episodes stay the same (default: 0)")
    add("--baseline", metavar="NAME", help="default: always_on, or paper in a market without GPU costs")
    source = parser.add_mutually_exclusive_group(required=True)
    source.add_argument("--model", metavar="NAME[,NAME]", help="launch vLLM on the visible GPUs, with these models in turn")
    source.add_argument("--urls", metavar="URL,URL", help="idle vLLM servers; the policy releases them by sleep mode")
    source.add_argument("--profiles", metavar="A[,B]", help="serving profiles or GPU:MODEL, for --engine paced or --dry-run")
    add("--engine", default="vllm", choices=("vllm", "paced"), help="paced vLLM needs no GPU (default: %(default)s)")
    add("--nodes", type=int, metavar="N", help="engines to launch (default: one for each GPU or model, or up to 4 that share)")
    add(
        "--engines-per-gpu",
        type=int,
        default=1,
        metavar="N",
        help="of --profiles: N engines on one GPU, or on each if --nodes is larger",
    )
    add("--python", metavar="FILE", help=f"a Python that has vLLM (default: this one, or else {MADE_PYTHON})")
    add("--vllm-args", type=shlex.split, default=[], metavar="TEXT", help="such as --vllm-args='--max-num-seqs 128'")
    add("--cost-per-hour", metavar="X[,X]", help="dollars, for all engines or for each (default: the GPU's in conf/serving)")
    add(
        "--max-hours",
        type=float,
        metavar="H",
        help="go on to a verdict if all fits into this time (default: only the first report)",
    )
    add("--episodes", type=int, metavar="N", help="go on to a verdict from so many of each policy (default: chosen by simulation)")
    add("--episode-s", type=float, metavar="S", help="a multiple of the decision interval (default: follows the start time)")
    add("--calibration-s", type=float, default=60.0, metavar="S", help="of the calibration's run under load (default: 60)")
    add("--load", type=float, default=1.0, metavar="X", help="multiplier of the demand (default: 1)")
    add("--retries", type=int, default=1, metavar="N", help="of a step that was disturbed (default: 1)")
    add("--out", type=Path, default=Path("runs/check"), metavar="FOLDER", help="for steps and report (default: %(default)s)")
    add("--dry-run", action="store_true", help="start no engine: check the set-up, train into --out, and simulate the check")
    add("--wandb", action=argparse.BooleanOptionalAction, default=False, help="log to Weights & Biases, offline without an API key")
    add("settings", nargs="*", metavar="KEY=VALUE", help="as for compare: market.duel_rate=0 node.engine.api_key_file=FILE")


def run(args: argparse.Namespace) -> int:
    """Return 0 once the report is written, whatever it shows, and 1 if the check declines."""
    from live_bridge.tools.check import report  # loads matplotlib

    begun_s = time.monotonic()
    if not args.dry_run and _show_earlier_check(args):
        return 0
    try:
        experiment = _set_up(args)
        print(*_plan(experiment), *_notes(experiment, args), sep="\n", flush=True)
        described = _described(experiment)
        if args.dry_run:
            if described:
                asyncio.run(_estimate(experiment, described))
            return 0
        with _locked(experiment.folder):
            first, summary = run_loop(_measure(experiment, described, args, begun_s))
    except sizing.DeclinedError as reason:
        print(f"Would decline: {reason}")
        return 0
    except (LaunchError, ProbeError, MetricsError, HttpError) as error:
        raise UserError(str(error)) from None
    except asyncio.CancelledError:
        sys.stderr.write("interrupted; the same command resumes with the unfinished step\n")
        return 130
    if args.wandb:
        print(report.log_to_wandb(first, summary, experiment.folder))
    return 1 if experiment.wants_verdict and not summary else 0


def _show_earlier_check(args: argparse.Namespace) -> bool:
    """Print the findings if an earlier release has finished this very command in --out, and return whether it has."""
    from live_bridge.tools.check import report

    content, page = report.of_earlier_release(args.out) or (None, None)
    if content is None:
        return False
    stored, unknown = _parser().parse_known_intermixed_args(shlex.split(content["command"])[2:])
    if unknown or _command(argparse.Namespace(**vars(stored) | {"out": args.out, "wandb": args.wandb})) != _command(args):
        return False
    print(*report.verdict_text(Summary.from_json(content)), "", sep="\n")
    print(f"An earlier release has finished this check, and written {page}. For a new one, choose another --out.")
    return True


def _set_up(args: argparse.Namespace) -> Experiment:
    """Check all that can be known before a launch."""
    _check_options(args)
    checked = args.policy or fine_tuning.START
    settings, tuning = _split_settings(args) if _is_fine_tuned(args) else (args.settings, None)
    if args.as_trained:
        settings = ["env.limits.as_trained=true", *settings]
    market = read_cluster(settings, [checked])
    if tuning and not any("as_trained=" in setting for setting in settings):  # the fine-tuned policy runs as it has learned
        as_trained = bool(args.policy) and "env.limits.as_trained=true" in market.scenario
        settings = [f"env.limits.as_trained={str(as_trained).lower()}", *settings]
    policies = checked, args.baseline or ("always_on" if market.is_elastic else "paper")
    for policy in policies:
        load_policy(policy, 1.0, 0)
    folder = args.out.resolve()
    chosen = _launched(args, folder, market) if args.urls is None else _running(args.urls, market)
    for engine in chosen:
        if engine.context < demand.MIN_CONTEXT:
            raise UserError(f"{engine.label}: --max-model-len must be >= {demand.MIN_CONTEXT}, got {engine.context}; raise it")
    options = {key: getattr(args, key) for key in ("episodes", "episode_s", "calibration_s", "load", "retries")}
    options |= {"max_hours": args.max_hours or Experiment.max_hours, "wants_verdict": bool(args.max_hours or args.episodes)}
    if tuning:  # all lengths of an episode get the same requests, so that one training serves them all
        options |= {"fine_tuning": tuning, "workload_s": min(args.episode_s or math.inf, MIN_FIRST_EPISODE_S)}
    if args.engine == "paced":  # nodes take these engines for ordinary vLLM
        settings = [setting for setting in settings if not setting.startswith("node.engine.paced_")]
    experiment = Experiment(policies, chosen, _costs(args.cost_per_hour, chosen), folder, settings=settings, **options)
    with scratch_folder() as scratch:  # the simulator and a node must accept the settings
        config = replace(experiment, load=0.01).cluster(["cpu_small"] * len(chosen), 0, sizing.lengths_s(experiment)[0], scratch)
        members = cluster_config.write_node_configs(config, config.simulate([]), checked, scratch)
        node_settings(Path(members[0].words[-1]), {})
        if tuning:
            asyncio.run(fine_tuning.check_settings(experiment, [load_profile("cpu_small")] * len(chosen), scratch))
    return experiment


def _is_fine_tuned(args: argparse.Namespace) -> bool:
    return bool(args.fine_tune or not args.policy)


def _split_settings(args: argparse.Namespace) -> tuple[list[str], FineTuning]:
    """Return the settings of the runs, and those of the fine-tuning."""
    training = [setting for setting in args.settings if setting.lstrip("+").startswith(("agents.", "quote_search."))]
    settings = [setting for setting in args.settings if setting not in training]
    if not any(setting.startswith(("env.limits.reserve=", "node.capacity.reserve=")) for setting in settings):
        settings.append(f"env.limits.reserve={FALLBACK}")
    if args.policy:
        training.insert(0, f"agents.warm_start={args.policy}")
    return settings, FineTuning(training, uses_wandb=args.wandb, seed=args.training_seed)


def _check_options(args: argparse.Namespace) -> None:
    for key, low in MINIMA.items():
        value = getattr(args, key)
        if value is not None and not low <= value < math.inf:
            raise ConfigError(f"command line: --{key.replace('_', '-')} must be >= {low}, got {value:g}")
    if not 0 <= args.training_seed <= fine_tuning.MAX_SEED:
        raise ConfigError(f"command line: --training-seed must be between 0 and {fine_tuning.MAX_SEED}, got {args.training_seed}")
    if args.training_seed and not _is_fine_tuned(args):
        raise ConfigError("command line: --training-seed has no effect on a --policy; add --fine-tune, or leave out the seed")
    if not _is_fine_tuned(args) and (search := [setting for setting in args.settings if setting.startswith("quote_search.")]):
        raise ConfigError(f"command line: {search[0]} has no effect on a --policy; add --fine-tune, or leave out the setting")
    if args.urls and (args.nodes or args.python or args.vllm_args):
        raise ConfigError("command line: --nodes, --python and --vllm-args are for --model; leave them out with --urls")
    if args.engine == "paced" and args.profiles is None:
        raise ConfigError("command line: --engine paced runs no model; give --profiles GPU:MODEL instead of --model or --urls")
    if args.profiles is not None and args.engine != "paced" and not args.dry_run:
        raise ConfigError("command line: --profiles only describes engines; add --engine paced or --dry-run, or use --model")
    if args.engines_per_gpu > 1 and args.profiles is None:
        raise ConfigError("command line: --engines-per-gpu is for --profiles; with --model, --nodes spreads engines over the GPUs")
    if args.wandb:
        check_wandb()


def _list(flag: str, text: str) -> list[str]:
    parts = [part.strip() for part in text.split(",")]
    if not all(parts):
        raise ConfigError(f"command line: {flag} must be a comma-separated list without empty entries, got {text!r}")
    return parts


def _launched(args: argparse.Namespace, folder: Path, market: cluster_config.ClusterConfig) -> list[engines.Engine]:
    is_made = importlib.util.find_spec("vllm") is None and MADE_PYTHON.exists()
    python = args.python or (str(MADE_PYTHON.absolute()) if is_made else sys.executable)
    if args.profiles is not None:
        described = engines.described(_list("--profiles", args.profiles), args.nodes, args.vllm_args, folder, args.engines_per_gpu)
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
    policy, baseline = experiment.names
    training = ", and fine-tune a policy in their simulated twin" if experiment.fine_tuning else ""
    yield f"1. Measure the start time and the speed of the engines{training}."
    yield f"2. Run {policy} for one episode, and write a first report into {experiment.folder}. Finished steps are reused."
    if experiment.wants_verdict:
        others = f"{baseline} and a control" if experiment.fine_tuning else baseline
        length = f" of {experiment.episode_s:g} s" if experiment.episode_s else ""
        yield f"3. For a verdict, run it in turns with {others}, on {experiment.episodes or 'enough'} episodes{length}."


def _described(experiment: Experiment) -> list[EngineProfile] | None:
    try:
        return [engines.estimated_profile(engine) for engine in experiment.engines]
    except ConfigError as error:
        waiting = "estimate or training" if experiment.fine_tuning else "estimate"
        print(f"No {waiting} before the calibration: {without_secrets(str(error))}. For one, use --dry-run --profiles GPU:MODEL.")
        return None


async def _estimate(experiment: Experiment, described: Sequence[EngineProfile]) -> None:
    """Train, and simulate the check on the engines' descriptions. Raises DeclinedError."""
    start_s = max(profile.start_s for profile in described)
    print(f"\nEstimating from the engines' descriptions, with starts of {start_s:.0f} s. This can take a few minutes.", flush=True)
    if experiment.fine_tuning:
        with _locked(experiment.folder):
            experiment, _ = await fine_tuning.fine_tune(experiment, described)
    with scratch_folder() as scratch:
        planner = planning.Planner(replace(experiment, folder=scratch), variants.write_profiles(described, scratch), start_s)
        await planner.forecast()
        played = await variants.simulate(experiment, described, variants.around(start_s), experiment.policies, scratch)
        outcomes = {variant: policy for variant, (policy,) in played.items()}
        print(f"If the engines differ from their description, {' minus '.join(experiment.names)} in the first episode:")
        print_table(variants.table(outcomes), text_columns=0)
        hours = experiment.first_report_hours(start_s)
        rent = hours * sum(experiment.costs_per_hour)
        print(*variants.conclusions(outcomes), sep="\n")
        print(f"The first report takes about {60 * hours:.0f} minutes and ${rent:,.2f} of rent, beside download and compilation.")
        if experiment.wants_verdict:
            await planner.plan()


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
    if first.ballast:
        yield "Engines share a device. A ballast process takes the time of an idle or released one, so the others keep their speed."


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser()
    add_arguments(parser)
    return parser


def _command(args: argparse.Namespace) -> str:
    """Return a command line with the options that differ from their defaults, and without secrets."""
    parser = _parser()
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


async def _measure(
    experiment: Experiment, described: Sequence[EngineProfile] | None, args: argparse.Namespace, begun_s: float
) -> tuple[FirstReport, Summary | None]:
    from live_bridge.tools.check import report

    task = asyncio.current_task()
    assert task is not None
    on_signals(task.cancel, task.cancel)
    folder = experiment.folder

    def notes(runs: Sequence[Result]) -> list[str]:
        late = [*filter(None, (lag_warning(folder.glob("engine-*.log")), *sorted({run["clients_note"] for run in runs})))]
        for note in late:
            print(note)
        return [*_notes(experiment, args), *late]

    async with HttpClient() as client:
        steps = Steps(experiment, client, begun_s)
        launches = bool(experiment.engines[0].command)
        async with engines.supervised(experiment.engines, client, folder) if launches else real_engines.restored(steps.servers):
            common: Result = await steps.prepare(described)
            common |= {"command": _command(args), "is_paced": args.engine == "paced"}
            common |= {"engines": [engine.label for engine in experiment.engines], "costs_per_hour": experiment.costs_per_hour}
            results = await steps.first_episode()
            first = FirstReport(
                notes=notes([results["run"]]), shares_device=bool(experiment.engines[0].ballast), **common, **results
            )
            print(*report.first_text(first), NO_VERDICT if experiment.wants_verdict else report.HOW_TO_GO_ON, sep="\n")
            report.write(folder, first)
            if not experiment.wants_verdict:
                return first, None
            if not (experiment.episodes or all(one.holds for one in isolations(first.run))):
                print("Declined: these engines change each other's speed, so no number of episodes would show a saving.")
                return first, None
            try:
                results = await steps.verdict_episodes()
            except sizing.DeclinedError as reason:
                print(f"Declined: {reason}")
                return first, None
    differences = {role: behaviour.differences(episodes) for role, episodes in read_observations(folder, results["runs"]).items()}
    summary = Summary(notes=notes(results["runs"]), behaviour=differences, **common, **results)
    print(*report.verdict_text(summary), sep="\n")
    report.write(folder, first, summary)
    return first, summary
