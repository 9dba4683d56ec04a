"""The command `wwwserve plan`: read a history, build the twin, compare the policies, write the recommendation and the report."""

import argparse
import json
import os
import re
import sys
import tempfile
import warnings
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

import numpy as np
from rich.console import Console
from rich.table import Table

from wwwserve.conf import ConfigError, parse_value, validate
from wwwserve.conf.run_folder import new_folder
from wwwserve.envs.batch import announce_compilation
from wwwserve.envs.demand.traces import TraceFormat
from wwwserve.market.action import TIER_NAMES
from wwwserve.plan import deployment, example, fleet, prometheus, report, request_log, summary
from wwwserve.plan.fitting import Fitter
from wwwserve.plan.fleet import Fleet
from wwwserve.plan.history import History, divide, in_tier, training_part
from wwwserve.plan.planner import HEADROOM, Plan, make_plan
from wwwserve.plan.twin import MAX_HORIZON_S, SCENARIO_FILE, write_scenario

TRAIN_S = 200.0
"""Of learning. With its start, the export and the run's own evaluation, that is less than 5 minutes."""
_RESULTS = (deployment.NODE_FILE, deployment.KEDA_FILE, "plan.json", "report.html", "twin")
_SECONDS = {"ms": 1e-3, "s": 1.0, "m": 60.0, "min": 60.0, "h": 3600.0, "d": 86_400.0, "w": 604_800.0}
_EXAMPLES = """examples:
  wwwserve plan --example
  wwwserve plan .live_bridge --train
  wwwserve plan spend_logs.csv --engines 3xh100:meta-llama/Llama-3.3-70B-Instruct:tp=4@12 --start-s 5m --slo-s 30
  wwwserve plan http://prometheus:9090 --label cluster=prod --config node.yaml
"""


def _between(low: float, high: float, unit: str = "") -> Callable[[str], float]:
    """With a `unit` of time, a value may also name its own, as in 500ms or 3m."""

    def number(text: str) -> float:
        match = re.fullmatch(rf"(.*\d) ?({'|'.join(_SECONDS)})", text) if unit else None
        value = float(match[1]) * _SECONDS[match[2]] / _SECONDS[unit] if match else float(text)
        if not low <= value <= high:
            raise argparse.ArgumentTypeError(f"must be between {low:g} and {high:g}{unit}, got {text}")
        return value

    return number


def _label(text: str) -> tuple[str, str]:
    if match := re.fullmatch(r'([a-zA-Z_][a-zA-Z0-9_]*)=(?!~)("?)(.*)\2', text):
        return match[1], match[3]
    raise argparse.ArgumentTypeError(f"must be NAME=VALUE, such as cluster=prod, got {text!r}")


def _header(text: str) -> tuple[str, str]:
    if match := re.fullmatch(r"([a-zA-Z0-9_-]+)[=:] *([ -~]+)", text):
        return match[1], match[2]
    raise argparse.ArgumentTypeError("must be NAME=VALUE in printable ASCII, such as X-Scope-OrgID=team")  # it may be a secret


def _prefix(text: str) -> str:
    if re.fullmatch(r"([a-zA-Z_:][a-zA-Z0-9_:]*)?", text):
        return text
    raise argparse.ArgumentTypeError(f"must be the beginning of a metric's name, such as kserve_vllm:, got {text!r}")


def _parser() -> argparse.ArgumentParser:
    about = "Replay your traffic on a simulated twin of your fleet, and get the cheapest policy that meets your target."
    parser = argparse.ArgumentParser("wwwserve plan", None, about, _EXAMPLES, formatter_class=argparse.RawDescriptionHelpFormatter)
    add, seconds = parser.add_argument, _between(1e-3, 1e5, "s")
    source = parser.add_mutually_exclusive_group(required=True)
    source.add_argument("source", nargs="?", metavar="SOURCE", help="a node's data folder, a request log, or a Prometheus URL")
    source.add_argument("--example", action="store_true", help="plan for two days of traffic that come with the package")
    add("--model", help="the model to plan for, if the source has several")
    hardware = parser.add_mutually_exclusive_group()
    hardware.add_argument("--config", type=Path, metavar="FILE", help="a node's YAML, for engines, prices and objectives")
    add_engines = partial(hardware.add_argument, action="append", metavar="COUNTxPROFILE[@PRICE]")
    add_engines("--engines", help="PROFILE is GPU:MODEL[:tp=N][:quantization=fp8], a name in conf/serving, or a file; repeatable")
    add_engines("--gpus", help="the same, for engines with one GPU each")
    add("--what-if", action="store_true", help="other engines have served the history: ignore its latencies and what ran")
    add("--current-cost", type=_between(1e-6, 1e12), metavar="COST", help="of the fleet per month (default: as the source shows)")
    add("--price", type=_between(1e-6, 1e6), help="of each engine per hour, in any currency (default: the node's or the profile's)")
    add("--start-s", type=_between(0.0, 1e5, "s"), help="s until a released engine serves (default: as measured, or the profile's)")
    add("--slo-s", type=seconds, help="objective for the whole answer, in s")
    add("--ttft-s", type=seconds, help="objective for the first token, in s")
    add("--tpot-s", type=seconds, help="objective for each further token, in s")
    add("--target", type=_between(0.01, 1.0), help="share of requests that must meet them (default: the node's, or 0.99)")
    add("--headroom", type=_between(0.0, 3.0), default=HEADROOM, help="more load or slowdown to withstand (default: %(default)g)")
    add("--train", nargs="?", type=seconds, const=TRAIN_S, metavar="SECONDS", help="also fine-tune PPO (default: %(const)g s)")
    add("--days", type=_between(0.01, 1000.0, "d"), default=7.0, help="to read from Prometheus (default: %(default)g)")
    add_pairs = partial(add, action="append", default=[], metavar="NAME=VALUE")
    add_pairs("--label", type=_label, help="of the fleet's series in Prometheus; the value * adds all up; repeatable")
    add_pairs("--header", type=_header, help="for Prometheus, such as X-Scope-OrgID=TENANT; repeatable")
    add("--metric-prefix", type=_prefix, metavar="PREFIX", help="in place of vllm: in the names of metrics (default: as found)")
    add("--trace-format", action="append", default=[], metavar="KEY=VALUE", help="columns and units of a log; repeatable")
    add("--output", type=Path, metavar="FOLDER", help="for the results (default: runs/plan/TIME)")
    return parser


def _named_fleet(args: argparse.Namespace) -> Fleet | None:
    if args.config:
        own = fleet.from_config(args.config, Path(args.source) if args.source else None)
        return replace(own, given=own.node_settings)
    if args.engines:
        return fleet.from_flags(args.engines, "--engines")
    return fleet.from_flags(args.gpus) if args.gpus else None


def _with_flags(own: Fleet, args: argparse.Namespace) -> Fleet:
    own = own.with_terms(args.price, args.start_s)
    if not own.objectives and args.slo_s is None:
        raise ConfigError("--slo-s: is missing; give the seconds within which an answer must be complete, such as --slo-s 30")
    if objectives := {key: value for key in ("slo_s", "ttft_s", "tpot_s") if (value := getattr(args, key))}:
        own = own.with_objective(**objectives)
    if not any(engine.profile.cost_per_hour for engine in own.engines):
        raise ConfigError("cost_per_hour: must be above 0 for at least one engine, got 0 for all; give a price with --price")
    return own.with_settings({"capacity": {"target_attainment": args.target}}) if args.target else own


def _read_node(args: argparse.Namespace, named: Fleet | None) -> tuple[History, Fleet]:
    from wwwserve.plan import node_folder  # needs the extra `live`

    history, own = node_folder.read(Path(args.source), args.model)
    own = replace(own, given=own.node_settings)
    if named:
        if len(named.engines) != len(own.engines):
            history = replace(history, cost_share=None)
        own = named if args.config else own.with_hardware(named.engines)
    own = _with_flags(own, args)
    if lacking := [TIER_NAMES[tier] for tier in np.unique(history.requests["tier"]) if tier not in own.objectives]:
        raise ConfigError(f"{args.source}: has requests of the tier {lacking[0]}; name a YAML with slo_s.{lacking[0]} in --config")
    return history, own


def _read(args: argparse.Namespace) -> tuple[History, Fleet]:
    """The fleet is checked first, since reading may take long."""
    if args.example:
        vars(args).update({key: value for key, value in example.FLAGS.items() if getattr(args, key) is None and not args.config})
    is_url = not args.example and args.source.lower().startswith(("http://", "https://"))
    if not is_url and (args.label or args.header or args.metric_prefix):
        raise ConfigError("--label, --header and --metric-prefix: need the URL of a Prometheus as SOURCE; leave them out")
    own = _named_fleet(args)
    if not args.example and Path(args.source).is_dir():
        return _read_node(args, own)
    if own is None:
        advice = "name it with --engines, such as --engines 4xh100:Qwen/Qwen3-8B, or with a node's YAML in --config"
        raise ConfigError(f"SOURCE: is no data folder of a node, so the fleet is unknown; {advice}")
    if any(engine.is_guessed for engine in own.engines):
        question = "Which model and GPU does it have? Add for example `profile: h100:Qwen/Qwen3-8B`"
        raise ConfigError(f"{args.config}: an engine has no profile. {question}, or plan from the node's data_dir")
    own = _with_flags(own, args)
    if args.example:
        history = example.read()
    elif is_url:
        labels, headers = dict(args.label), dict(args.header)
        history = prometheus.read(args.source, args.model, args.days, labels=labels, headers=headers, prefix=args.metric_prefix)
    else:
        form = {key: parse_value(key, value) for key, _, value in (text.partition("=") for text in args.trace_format)}
        history = request_log.read(args.source, args.model, validate(TraceFormat, form, "--trace-format"))
    return in_tier(history, own.default_tier), own


def _say(*lines: str) -> None:
    """Print lines without the control characters that a name may have."""
    for line in lines:
        print("".join(one if one.isprintable() else ascii(one)[1:-1] for one in line), flush=True)


def _train(folder: Path, history: History, own: Fleet, seconds: float) -> Path:
    from wwwserve.plan.fine_tune import fine_tune  # loads torch

    _set_aside(folder, "training")
    earlier = training_part(history)
    return fine_tune(folder / "training", own, earlier.of(history.requests), earlier.span_s, seconds)


def _write_deployment(folder: Path, plan: Plan) -> list[str]:
    lines = []
    if plan.recommended and plan.recommended.threshold is not None:
        lines = deployment.write_keda(folder, plan.fleet, plan.history, plan.recommended.threshold)
        if plan.for_node:
            lines += ["", f"Without KEDA, the cheapest policy that holds is: {plan.for_node.label}."]
    return lines + (deployment.write_node(folder, plan.fleet, plan.for_node) if plan.for_node else [])


def _show(plan: Plan) -> None:
    table = Table(*summary.HEADER, box=None, pad_edge=False)
    for column in table.columns[1:-1]:
        column.justify = "right"
    for row in plan.rows:
        table.add_row(*summary.cells(plan, row), style="bold" if row is plan.recommended else None)
    Console(width=None if sys.stdout.isatty() else 200).print(table)
    _say("", summary.caption(plan), *plan.history.notes, *plan.fleet.notes, "", *summary.warnings(plan), *summary.verdict(plan), "")


def _has_untouched_plan(folder: Path, config: Path | None) -> bool:
    """Whether the results are an earlier plan's, whose settings the user has neither edited nor passed in."""
    settings = [file for name in (deployment.NODE_FILE, deployment.KEDA_FILE) if (file := folder / name).exists()]
    if not (folder / "plan.json").is_file() or not (folder / "twin" / SCENARIO_FILE).is_file():
        return False
    written_ns = (folder / "plan.json").stat().st_ctime_ns
    return not any(file.stat().st_ctime_ns > written_ns or (config and file.samefile(config)) for file in settings)


def _set_aside(folder: Path, *names: str) -> None:
    if earlier := [name for name in names if os.path.lexists(folder / name)]:
        archive = new_folder(folder / "earlier")
        for name in earlier:
            (folder / name).rename(archive / name)
        _say(f"The earlier results are now in {archive}.", "")


def _output_folder(wanted: Path | None, config: Path | None) -> Path:
    """Return a folder in which no result takes the place of a file of the user."""
    if wanted is None:
        return new_folder("runs/plan")
    taken = [name for name in (*_RESULTS, "training") if os.path.lexists(wanted / name)]
    if taken and not _has_untouched_plan(wanted, config):
        folder = new_folder(wanted / "plan")
        _say(f"{wanted / taken[0]} exists, so the results go to {folder}.", "")
        return folder
    wanted.mkdir(parents=True, exist_ok=True)
    return wanted


def run(args: argparse.Namespace) -> None:
    history, own = _read(args)
    parts = divide(history.source if history.smooth is not None or args.example else args.source, history)
    if args.what_if:
        history.requests["latency_s"] = np.nan
        history = replace(history, running=None)
        if history.smooth is not None:
            history.smooth["latency_s"] = np.nan
    elif history.kv_tokens:
        own = own.with_reported_cache(history.kv_tokens)
    folder = _output_folder(args.output, args.config)
    _say(*(f"{name:<10} {value}" for name, value in summary.understood(history, own)), "")
    announce_compilation()
    with tempfile.TemporaryDirectory(dir=folder) as scratch, warnings.catch_warnings():
        warnings.filterwarnings("ignore", ".*table of .* requests is full")  # in a fleet that is tried and far too small
        fit = Fitter(Path(scratch), history).fit(own)
        _say(summary.twin_check(fit), "")
        train = partial(_train, folder, history, fit.fleet, args.train) if args.train else None
        plan = make_plan(Path(scratch), history, fit, parts, args.headroom, args.current_cost, train)
    _show(plan)
    _set_aside(folder, *_RESULTS)
    instructions = _write_deployment(folder, plan)
    twin = write_scenario(folder / "twin", plan.fleet, history.requests, min(history.span_s, MAX_HORIZON_S))
    (folder / "plan.json").write_text(json.dumps(summary.to_json(plan), indent=2) + "\n", encoding="utf-8")
    report.write(folder / "report.html", plan, instructions)
    _say(*instructions, f"report: {folder / 'report.html'}", f"twin: {twin}, a scenario for env= of train and evaluate")


def main(arguments: Sequence[str] | None = None) -> int:
    try:
        run(_parser().parse_args(arguments))
    except OSError as error:
        if error.filename is None:
            raise
        raise ConfigError(f"{error.filename}: {error.strerror}; check the path and its permissions") from None
    return 0
