"""Reads the requests and the fleet of a node from its data folder."""

import math
import re
from array import array
from collections import Counter, defaultdict
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import orjson

from live_bridge.config import DESCRIPTION_FILE
from live_bridge.errors import UserError
from live_bridge.scheduler import replay
from live_bridge.scheduler.event_log import closed_files, lines_of
from live_bridge.scheduler.log_format import Fields, as_todays_event, by_name, fields_in
from wwwserve.agents.progress import progress_bar
from wwwserve.conf import ConfigError
from wwwserve.market.action import TIER_NAMES
from wwwserve.plan.fleet import Engine, Fleet, described_engine, objectives_of, placeholder_url, profile_of
from wwwserve.plan.history import MAX_TOKENS, MINUTE_S, NODE, REQUEST, History, Requests, choose_model, in_order

_ENGINE_EVENTS = ("EngineAdded", "EngineConfigured", "EngineMeasured", "EngineSize")
_WANTED = tuple(f'["{name}",'.encode() for name in ("RequestArrived", "RequestFinished", *_ENGINE_EVENTS))
_RUNS_AFTER = {"StartEngine": True, "EngineStarted": True, "ReleaseEngine": False, "EngineStopped": False}
"""Commands and events that say whether an engine costs money."""
_SWITCH = re.compile(rf'\["({"|".join(_RUNS_AFTER)})",(\d+)'.encode())
_OBJECTIVES = ("slo_s", "ttft_s", "tpot_s")
_COLUMNS = ("arrival_s", "prompt_tokens", "output_tokens", "session", "shared_tokens", "latency_s", "tier")


class _Reader:
    """Collects the requests of all runs of a node, one run after the other, and the engines of the last run."""

    def __init__(self) -> None:
        self.columns: dict[str, array[Any]] = {name: array("d" if name.endswith("_s") else "q") for name in (*_COLUMNS, "engines")}
        self.engine_sets: dict[tuple[int, ...], int] = {}  # that can run a request, numbered
        self.counts = Counter[str]()
        self.config: dict[str, Any] = {}  # the fields of SchedulerConfig
        self.profiles: dict[int, dict[str, Any]] = {}
        self.configured: dict[int, Any] = {}
        self._switches: dict[int, list[tuple[float, bool]]] = defaultdict(list)  # by engine: when, and whether it then runs
        self._fields: Fields = {}
        self._open: dict[str, int] = {}
        self._offset_s = self._now_s = 0.0

    def read(self, path: Path) -> None:
        for number, line in enumerate(lines_of(path), 1):
            if not line.endswith(b"\n"):  # the node is writing it
                return
            try:
                if number == 1:
                    self._begin(orjson.loads(line), str(path))
                    continue
                for name, engine in _SWITCH.findall(line):
                    self._now_s = orjson.loads(line)[0]
                    self._switches[int(engine)].append((self._offset_s + self._now_s, _RUNS_AFTER[name.decode()]))
                if line.startswith(_WANTED, line.find(b",") + 1):
                    self._now_s, (kind, *values), _ = orjson.loads(line)
                    self._take(kind, as_todays_event(kind, by_name(self._fields[kind], values)))
            except UserError, ValueError, TypeError, LookupError, AttributeError, OverflowError:
                raise ConfigError(f"{path}: line {number} is damaged; remove that line, or move the file away") from None

    def _begin(self, header: dict[str, Any], source: str) -> None:
        self._fields = fields_in(header, source)
        scheduler = replay.load(header["state"], ())[0]
        config = dict.fromkeys(_OBJECTIVES, (0.0,) * len(TIER_NAMES)) | by_name(self._fields["SchedulerConfig"], scheduler.config)
        if config["incarnation"] != self.config.get("incarnation"):
            self.counts["runs"] += 1
            self._offset_s += self._now_s
            self._now_s = 0.0
            self._open.clear()
            for switches in self._switches.values():
                switches.append((self._offset_s, True))  # until the new run finds it stopped
            first = vars(config["profile"]) | {"corrections": None}
            count = len(getattr(scheduler, "engines", [0]))
            self.profiles = dict.fromkeys(range(count), first)  # until EngineAdded, which a deleted file may have held
            self.configured = {}
        self.config = config

    def _take(self, name: str, event: Any) -> None:
        if name == "RequestArrived":
            self._arrive(event)
        elif name == "RequestFinished":
            row = self._open.pop(event.request, None)
            if row is not None and event.answered:
                self.counts["answered"] += 1
                self.columns["latency_s"][row] = event.latency_s
                self.columns["output_tokens"][row] = event.tokens or self.columns["output_tokens"][row]
        elif name == "EngineAdded":
            self.profiles[event.engine] = event.profile
        elif name == "EngineConfigured":
            self.configured[event.engine] = event
        else:
            values = event.values if name == "EngineMeasured" else {"kv_blocks": event.kv_blocks}
            self.profiles[event.engine] = self.profiles[event.engine] | values

    def _arrive(self, event: Any) -> None:
        if event.peers:
            self.counts["of peers"] += 1
            return
        self._open[event.request] = len(self.columns["tier"])
        engines = self.engine_sets.setdefault(tuple(event.engines), len(self.engine_sets))
        lengths = event.prompt_tokens, event.forecast_tokens
        row = self._offset_s + self._now_s, *lengths, event.session, event.shared_tokens, math.nan, event.tier, engines
        for column, value in zip(self.columns.values(), row, strict=True):
            column.append(value)

    def is_served_by(self, engines: set[int]) -> Any:
        """Return for each request whether one of these engines could run it."""
        numbers = [number for able, number in self.engine_sets.items() if not able or engines & set(able)]
        return np.isin(self.columns["engines"], numbers)

    def was_running(self, engine: int, times_s: np.ndarray) -> np.ndarray:
        moments_s, states = np.array([(-math.inf, True), *self._switches[engine]]).T
        return np.asarray(states[np.searchsorted(moments_s, times_s, "right") - 1])

    def requests(self) -> Requests:
        requests = np.zeros(len(self.columns["tier"]), REQUEST)
        for name in _COLUMNS:
            column = np.asarray(self.columns[name])
            requests[name] = column.clip(1, MAX_TOKENS) if name in {"prompt_tokens", "output_tokens"} else column
        return requests


def _logs(folder: Path) -> list[Path]:
    """The files of the event log, the oldest first."""
    current = folder / "event_log.jsonl"
    numbers = closed_files(current)
    logs = [path for path in (*sorted(numbers, key=numbers.__getitem__), current) if path.is_file() and path.stat().st_size]
    if not logs:
        raise ConfigError(f"{folder}: has no event_log.jsonl; name the data_dir of a node, a request log, or a Prometheus URL")
    return logs


def _described(folder: Path) -> tuple[dict[int, Engine], dict[int, list[str]], dict[str, Any], list[str]]:
    """Return the engines and their models by index, the node's settings, and notes."""
    path = folder / DESCRIPTION_FILE
    engines, models, notes = {}, {}, []
    replicas = Counter[str | None]()
    try:
        description = orjson.loads(path.read_bytes())
        for one in description["engines"]:
            engine = described_engine(one, str(path), folder)
            replicas[engine.replica_set] += 1
            if replicas[engine.replica_set] > engine.entry.get("max_replicas", math.inf):  # a reload has lowered it
                continue
            if one["start_s"]:
                engine = replace(engine, profile=replace(engine.profile, start_s=one["start_s"]))
            engines[one["index"]], models[one["index"]] = engine, one["models"]
        if not all(one["start_s"] for one in description["engines"]):
            notes.append(
                "The node has not measured the start of every engine, so the profile's time holds; --start-s sets another."
            )
        return engines, models, description["settings"], notes
    except orjson.JSONDecodeError, LookupError, TypeError:
        raise ConfigError(f"{path}: is damaged; restart the node, which writes it again, or delete it") from None


def _inferred(folder: Path, log: _Reader) -> tuple[dict[int, Engine], dict[int, list[str]], dict[str, Any], list[str]]:
    """As `_described`, for a node of release 0.4.0 or older: its log has the ratios of the prices, and no settings."""
    is_learned = any(folder.glob("engine_profile*.yaml"))
    ratios = {index: log.configured[index].cost_per_s if index in log.configured else 1.0 for index in log.profiles}
    engines, models = {}, {}
    for index, values in log.profiles.items():
        told = log.configured.get(index)
        price = float(f"{ratios[index] / (np.mean([*ratios.values()]) or 1.0):.4g}")
        terms = {"cost_per_hour": price} | ({"start_s": told.start_s} if told else {})
        profile = profile_of(values | terms, f"{folder}: event log")
        engines[index] = Engine(
            "as logged", profile, {"url": placeholder_url(index), "cost_per_hour": price}, is_learned=is_learned
        )
        models[index] = told.models if told else []
    note = "An older node has written this folder, without its settings: the mean price is taken as 1. --config names its YAML."
    settings = {key: {tier: value or None for tier, value in zip(TIER_NAMES, log.config[key], strict=True)} for key in _OBJECTIVES}
    return engines, models, settings, [note]


def read(folder: Path, model: str | None) -> tuple[History, Fleet]:
    logs, log = _logs(folder), _Reader()
    with progress_bar("reading", len(logs)) as advance:
        for path in logs:
            try:
                log.read(path)
            except UserError as error:
                raise ConfigError(str(error)) from None
            advance(1)
    if not log.config:
        raise ConfigError(f"{logs[-1]}: line 1 is incomplete; let the node run for longer")
    engines, models, settings, notes = _described(folder) if (folder / DESCRIPTION_FILE).exists() else _inferred(folder, log)
    serving = {name: {index for index in engines if name in models[index]} for names in models.values() for name in names}
    if model is None and len({frozenset(indices) for indices in serving.values()}) == 1:
        model = next(iter(serving))  # the others are its aliases
    model = choose_model(str(folder), {name: int(log.is_served_by(own).sum()) for name, own in serving.items()}, model)
    own = serving[model] | {index for index in engines if not models[index]} if model else set(engines)
    fleet = Fleet(
        [engine for index, engine in engines.items() if index in own],
        objectives_of(*(log.config[key] for key in _OBJECTIVES)),
        settings,
        [engine.entry for index, engine in engines.items() if index not in own],
        notes,
    )
    requests = log.requests()[log.is_served_by(own)]
    first_s, last_s = requests["arrival_s"][[0, -1]] if len(requests) else (0.0, 0.0)
    minutes = np.arange(first_s, last_s + MINUTE_S, MINUTE_S)
    states = np.array([log.was_running(index, minutes) for index in engines if index in own])
    prices = [engine.profile.cost_per_hour for engine in fleet.engines]
    share = float(np.average(states.mean(axis=1), weights=prices)) if any(prices) else None
    notes = _notes(log.counts, len(log.columns["tier"]))
    return History(NODE, model, in_order(requests), notes, running=states.sum(axis=0), cost_share=share), fleet


def _notes(counts: Counter[str], requests: int) -> list[str]:
    notes = ["The node's engines serve all requests of its own users; work for and by peers is not simulated."]
    if counts["runs"] > 1:
        notes.append(f"The node's {counts['runs']} runs are joined without the time between them.")
    if counts["of peers"]:
        notes.append(f"{counts['of peers']:,} requests for models of peers are left out.")
    if unanswered := requests - counts["answered"]:
        notes.append(f"{unanswered:,} requests have no recorded answer, and count with the length that the node expected.")
    return notes
