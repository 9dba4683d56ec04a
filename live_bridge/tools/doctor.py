"""`live_bridge doctor`: check what a node depends on, and say what to do where something is wrong."""

import argparse
import asyncio
import json
import os
import shlex
import sys
from collections import Counter
from collections.abc import Awaitable, Callable, Container, Iterable, Iterator
from contextlib import chdir, suppress
from dataclasses import asdict, dataclass
from functools import cache, partial
from itertools import pairwise, product
from pathlib import Path
from typing import Any

from live_bridge.cli import user_errors
from live_bridge.clock import Clock
from live_bridge.config import (
    DNS_PREFIX,
    MAX_REPLICAS,
    NETWORK_FILE,
    EngineSettings,
    defaults,
    is_pool,
    load_profile,
    load_terms,
    read_settings,
)
from live_bridge.engine.adapters import ADAPTERS
from live_bridge.engine.canaries import FAULTED
from live_bridge.engine.description import UNSTATED
from live_bridge.engine.driver import COMMAND_LOGS, SLEEP_ADVICE, sleep_error, sleep_frees_nothing
from live_bridge.engine.learner import FILE, learns, saved
from live_bridge.engine.limits import make_or_buy_reports
from live_bridge.engine.log_files import last_lines
from live_bridge.engine.monitor import EngineMonitor, engine_key, monitor_of
from live_bridge.engine.pool import EnginePool
from live_bridge.engine.process import check_paced
from live_bridge.engine.replicas.discovery import Discovery, ReplicaMonitor
from live_bridge.engine.state_file import StateFile
from live_bridge.engine.vllm_args import flags, switch
from live_bridge.errors import UserError
from live_bridge.http.client import HttpClient
from live_bridge.http.connecting import resolve
from live_bridge.http.types import ConnectFailed, HttpError, parse_url
from live_bridge.ledger.chain import ChainError
from live_bridge.ledger.client import PREFIX, LedgerClient, read_json
from live_bridge.ledger.store import StoreError
from live_bridge.node import factory, serve
from live_bridge.node.command_client import command_client, node_url
from live_bridge.node.deployment.loading import load_deployment
from live_bridge.node.deployment.network_market import market_of_network
from live_bridge.node.deployment.protections import check_costs, check_protections
from live_bridge.node.deployment.setup import read_plan
from live_bridge.node.deployment.version import Version, reserve_version
from live_bridge.node.stored_settings import data_folder, stored_overrides, working_directory
from live_bridge.node_plan import NodePlan
from live_bridge.observability.faults import disk_fault
from live_bridge.observability.status import credit_advice
from live_bridge.peers.client import AddressError, AddressPolicy, clock_lead_s
from live_bridge.peers.gossip import INFO, fetch_peer_info, load_known_peers
from live_bridge.peers.mismatches import breaks_trade, describe_terms, shared_settings
from live_bridge.redaction import without_secrets
from live_bridge.tools.cluster import hardware
from wwwserve.conf import ConfigError
from wwwserve.market.action import TIER_NAMES

LOOK_UP_S = 2.0
"""Wall-clock seconds for a DNS lookup."""
MOST_CLOCKS = 8
"""Number of known peers whose clocks are compared."""
add_arguments = serve.add_arguments
Check = tuple[str, str, Callable[[], Awaitable[str]]]
"""A name, the subject that begins its lines, and the function. One that returns nothing has no line."""


class CheckWarning(Warning):
    """A check has found risks, one in each argument. They do not change the exit status."""


def run(args: argparse.Namespace) -> int:
    """Print a line for each check; return 1 if something is wrong. Given only a folder, it takes the settings of its last run."""
    given = serve.overrides(args)
    directory = "."
    stored: dict[str, Any] = {}
    if args.config is None and given.keys() <= {"data_dir"}:
        data_dir = data_folder(None, given.get("data_dir")).absolute()
        if stored := stored_overrides(data_dir):
            given = UNSTATED | {"decision_interval_s": defaults()["decision_interval_s"]} | stored  # so that none is derived again
            directory = working_directory(data_dir)
    if not os.access(".", os.X_OK):  # as under sudo in another user's home folder
        os.chdir("/")
    with chdir(directory):
        stated = read_settings(args.config, given, needs_secrets=not stored)
        settings = read_plan(stated, asyncio.run(market_of_network(stated)))
        if not stored:  # which state a cost for every engine
            check_costs(settings)
        return asyncio.run(examine(settings, settings.given))


async def examine(settings: NodePlan, given: Container[str] = ()) -> int:
    """Check a node's settings, and the node itself where it answers; return the exit status.

    given    the keys that the owner has set
    errors   ConfigError, UserError, ApiKeysError for settings that cannot be used
    """
    load_terms(settings.market)
    engines = settings.per_entry()
    for one in engines:
        load_profile(one.engine.profile)
    factory.api_keys(settings)
    factory.certificates(settings)
    failures: tuple[type[Exception], ...] = (*user_errors(), ChainError, HttpError, StoreError)
    status = 0
    async with command_client(settings, node_url(settings), factory.authorities(settings)) as client:
        doctor = Doctor(settings, client, given)
        checks: list[Check] = [("node", "", doctor.node)]
        for of_entry in await asyncio.gather(*(doctor.engine_checks(one, is_named=len(engines) > 1) for one in engines)):
            checks += of_entry
        checks += [("cache", "", doctor.cache)]
        checks += [("aliases", "", doctor.aliases)] if any(one.engine.aliases for one in engines) else []
        others = doctor.disk, doctor.peers, doctor.ledger, doctor.credit, doctor.clock, doctor.policy, doctor.users, doctor.load
        checks += [(check.__name__, "", check) for check in others]
        checks += [("reserve", "", doctor.reserve)] if settings.reserve_target else []
        checks += [("buying", "", doctor.buying)] if load_terms(settings.market).payment else []
        checks += [("trade", "", doctor.trade), ("network", "", doctor.network)] if settings.is_invite_only else []
        checks += [("terms", "", doctor.terms)]
        for name, subject, check in checks:
            try:
                lines = [("ok", text)] if (text := await check()) else []
            except CheckWarning as warning:
                lines = [("warn", text) for text in warning.args]
            except failures as error:
                lines = [("wrong", str(error))]
                status = 1
            if warnings := [("warn", text) for text in doctor.reported_warnings(name)]:
                lines = [line for line in lines if line[0] != "ok"] + warnings
            for verdict, text in lines:
                sys.stdout.write(f"{name:<7} {verdict:<6} {subject}{without_secrets(text)}\n")
    sys.stdout.writelines(f"{'engine':<7} {'warn':<6} {text}\n" for text in doctor.release_warnings())
    return status


@dataclass(frozen=True)
class _Launch:
    """An engine with `launch_model`, on one of its GPUs."""

    engine: EngineSettings
    held_gib: float  # while it runs
    needed_gib: float  # free, for its start

    @property
    def group(self) -> object:
        """Engines of one group take turns."""
        return self.engine.identity if self.engine.gpu is None else self.engine.gpu


def _check_sharing(gpu: hardware.Gpu, launches: list[_Launch]) -> None:
    """Refuse engines on one GPU unless each can start, or wake, after all the others."""
    sleepers = [one for one in launches if one.engine.release == "sleep"]
    if len(sleepers) > 1 and (greedy := [one.engine.label for one in sleepers if one.held_gib >= gpu.total_gib]):
        raise UserError(
            f"{', '.join(greedy)} would take all free memory of {gpu.label}, and could not wake, since another engine keeps some "
            "while it sleeps; add `--gpu-memory-utilization 0.85` or less to launch_args"
        )
    held_gib = {one.group: max(other.held_gib for other in launches if other.group == one.group) for one in launches}
    if len(held_gib) < 2:
        return
    total_gib = sum(held_gib.values())
    needed_gib = max(total_gib - held_gib[one.group] + one.needed_gib for one in launches)
    if round(total_gib, 3) > round(gpu.total_gib, 3) or needed_gib > gpu.free_gib:
        raise UserError(
            f"the engines {', '.join(one.engine.label for one in launches)} would take {total_gib / gpu.total_gib:.0%} of "
            f"{gpu.label}, and need {max(total_gib, needed_gib):.1f} GiB where {gpu.free_gib:.1f} are free; give each a card with "
            "`launch_args: [--device-ids, N]`, give each a smaller --gpu-memory-utilization, or let them take turns with the same "
            "`gpu`, which is only a name and selects no card"
        )


def _lacks_sleep_flag(engine: EngineSettings, args: list[str]) -> bool:
    return engine.release == "sleep" and not (switch(args, "enable-sleep-mode") or switch(args, "enable-cumem-allocator"))


async def _check_single_address(engine: EngineSettings) -> str:
    """One host may have an address of each IP version."""
    host = parse_url(engine.url).host
    with suppress(OSError, UnicodeError):  # the engine's own check reports it
        addresses = await asyncio.wait_for(resolve(host), LOOK_UP_S)
        count = max(Counter(":" in address for address in addresses).values(), default=0)
        if count > 1:
            raise CheckWarning(
                f"{host} has {count} addresses, but the node takes them for one engine; "
                f"if each is a replica, write {DNS_PREFIX}{engine.url}"
            )
    return ""


class Doctor:
    """The checks of one node. Each returns what it has found, or raises an error that says what to do."""

    def __init__(self, settings: NodePlan, client: HttpClient, given: Container[str] = ()) -> None:
        self._settings, self._client = settings, client
        self._given = given
        self._address_policy = AddressPolicy(settings.peers.allowed_networks, MOST_CLOCKS + len(settings.join), LOOK_UP_S)
        self._status: dict[str, Any] | None = None  # of the running node
        self._ledger_url = settings.ledger.url
        self._detect = cache(hardware.detect)
        self._vllm_versions: set[str] = set()
        self._cache_risks = {one.engine.label: ADAPTERS[one.engine.kind].cache_risk for one in settings.per_entry()}

    async def node(self) -> str:
        """Find the running node."""
        url = node_url(self._settings)
        try:
            status = await read_json(self._client, "GET", f"{url}/status", b"")
            if not self._settings.is_closed_to_peers:
                with suppress(ChainError):  # it is starting, or has not joined
                    self._ledger_url = (await read_json(self._client, "GET", url + INFO, b""))["ledger"]
            self._status = status | {key: status[key] for key in ("alive", "policy", "actions", "controller")}
        except ConnectFailed:
            return f"no node answers at {url}: only the settings are checked"
        except ChainError, KeyError, TypeError:
            raise UserError(
                f"{url}: another program answers, or a node of another version; choose another port in `listen`"
            ) from None
        reload = status.get("last_reload") or {}
        is_incomplete = reload.get("result") == "rejected" or reload.get("needs_restart")
        return f"answers at {url}" + (f"; its last SIGHUP ended with {reload['message']!r}" if is_incomplete else "")

    async def engine_checks(self, settings: NodePlan, *, is_named: bool) -> list[Check]:
        """Return the checks of `settings.engine`. A replica set has one for itself, and one for each address."""
        engine = settings.engine
        subject = f"{engine.label}: " if is_named or engine.is_replica_set else ""
        if not engine.is_replica_set:
            checks: list[Check] = [("engine", subject, partial(self.engine, settings))]
            is_own = engine.is_fake or engine.is_launched
            return checks if is_own else [*checks, ("engine", subject, partial(_check_single_address, engine))]
        discovery = await self._discover(settings)
        listed = [monitor for _, monitor in sorted(discovery.monitors.items()) if monitor.is_listed]
        checks = [("engine", f"{engine.label} at {one.address}: ", partial(self._replica, settings, one)) for one in listed]
        return [("engine", subject, partial(self._replica_set, settings, discovery)), *checks]

    async def _discover(self, settings: NodePlan) -> Discovery:
        """Find and probe the replicas as a starting node does."""
        monitor_at = partial(ReplicaMonitor, settings, self._client, Clock(), engine_key(settings), lambda _: None)
        discovery = Discovery(monitor_at, monitor_at(None).root)
        await discovery.look_up()
        discovery.update()
        await asyncio.gather(*(monitor.poll() for monitor in discovery.monitors.values()))
        discovery.update()
        return discovery

    def _reported_set(self, engine: EngineSettings) -> dict[str, Any]:
        return next((row for row in (self._status or {}).get("replica_sets", ()) if row["name"] == engine.label), {})

    def _reported_replicas(self, engine: EngineSettings) -> dict[int, dict[str, Any]]:
        """Return the running node's engines of a replica set, by their number."""
        rows = ((*row["name"].rpartition("-"), row) for row in (self._status or {}).get("engines", ()))
        return {int(number): row for label, _, number, row in rows if label == engine.label and number.isdecimal()}

    async def _replica_set(self, settings: NodePlan, discovery: Discovery) -> str:
        """Compare the wanted replicas with those that run. It never runs scale_command."""
        engine, report = settings.engine, self._reported_set(settings.engine)
        if error := report.get("error"):
            log = settings.engine_file(COMMAND_LOGS["scale_command"])
            said = last_lines(log, 1)[:200] if log.name in error else ""
            raise UserError(error + (f"; it ends with {said!r}" if said else ""))
        self._check_objectives(settings.replica(1))
        running = report.get("running", discovery.running)
        text = f"replicas running: {running}"
        if paused := sum(row["state"] == "paused" for row in self._reported_replicas(engine).values()):
            return f"{text}, paused: {paused}; `live_bridge resume` ends that"
        if report.get("wanted") is not None:
            return f"{text}, wanted: {report['wanted']}, at most: {report['max_replicas']}"
        if not report and engine.max_replicas and not settings.capacity.dry_run:
            caveat = f"; {discovery.host} has no address, which is right only if it is scaled to zero" if discovery.error else ""
            return f"{text}; the node will ask for {min(engine.max_replicas, MAX_REPLICAS)}{caveat}"
        if not running:
            raise UserError(discovery.error or "no replica answers; start one, or check the port in engine.url")
        return f"{text}; the node only routes"

    async def _replica(self, settings: NodePlan, monitor: ReplicaMonitor) -> str:
        rows = self._reported_replicas(settings.engine)
        if monitor.alive:
            number = next((number for number, row in rows.items() if row["address"] == monitor.address), 1)
            return await self._describe_engine(settings.replica(number), monitor)
        if monitor.canaries.is_draining or any(row["state"] in ("starting", "stopping") for row in rows.values()):
            raise CheckWarning(f"{monitor.error}; it may be starting or stopping")
        raise UserError(str(monitor.error))

    async def engine(self, settings: NodePlan | None = None) -> str:
        """Read an engine's metrics as the node does; `settings` has that engine as `engine`."""
        settings = settings or self._settings
        report = {one["name"]: one for one in (self._status or {}).get("engines", ())}.get(settings.engine.label, {})
        self._check_objectives(settings)
        if settings.engine.kind == "fake":
            return "a fake one runs inside the node"
        if report.get("error") and settings.engine.can_start:
            logs = map(settings.engine_file, COMMAND_LOGS.values())
            said = next((last_lines(log, 1)[:200] for log in logs if log.name in report["error"]), "")
            raise UserError(report["error"] + (f"; it ends with {said!r}" if said else ""))
        root = settings.engine.url.rstrip("/").removesuffix("/v1")
        if settings.engine.release == "sleep" and await sleep_frees_nothing(self._client, root):
            raise UserError(f"release is sleep, but {root} would free no GPU memory; {SLEEP_ADVICE}")
        if report.get("state") == "paused":
            return f"is paused{', but still runs' if report.get('is_running') else ''}; `live_bridge resume` ends the pause"
        if FAULTED in (report.get("error") or ""):  # it passes the probes below
            raise UserError(report["error"])
        if report.get("state", "serving") not in ("serving", "down"):
            return f"is {report['state']}"
        if settings.engine.can_restart and self._status is None:
            return await asyncio.to_thread(self._before_launch, settings.engine)
        return await self._engine_at(settings)

    def _before_launch(self, engine: EngineSettings) -> str:
        """Check the installation of vLLM, and the memory of the GPUs that it will take."""
        if engine.kind == "paced":
            return f"the node will start paced vLLM {check_paced(engine.python)}"
        if engine.launch_model is None:
            args = [*map(str, engine.launch_command or engine.start_command)]
            is_vllm = any(Path(program).name == "vllm" and verb == "serve" for program, verb in pairwise(args))
            if is_vllm and "--config" not in flags(args) and _lacks_sleep_flag(engine, args) and hardware.nvidia_gpus():
                raise UserError(f"release is sleep, but its command lacks --enable-sleep-mode; {SLEEP_ADVICE}")
            return "the node will start it"
        host = self._detect(engine.python)
        self._vllm_versions.add(host.version)
        host.check_build()
        args = [*map(str, engine.launch_args)]
        placement = host.default_placement(args)
        for gpu in placement.gpus:
            _check_sharing(gpu, [*self._launches_on(gpu)])
        host.check_launch(engine.launch_model, args, placement)
        if host.gpus and _lacks_sleep_flag(engine, args):
            raise UserError(f"release is sleep, but launch_args lacks --enable-sleep-mode; {SLEEP_ADVICE}")
        if engine.release == "sleep" and os.environ.get("VLLM_SERVER_DEV_MODE", "0") == "0":
            raise CheckWarning("release is sleep, which needs VLLM_SERVER_DEV_MODE=1 in the node's environment; it is not set here")
        return f"the node will start it, with vLLM {host.version} on {placement.label if host.gpus else host.platform}"

    def _launches_on(self, gpu: hardware.Gpu) -> Iterator[_Launch]:
        for engine in (one.engine for one in self._settings.per_engine()):
            if engine.launch_model and gpu.total_gib:
                with suppress(UserError):  # that engine's own check reports it
                    host, model, args = self._detect(engine.python), engine.launch_model, [*map(str, engine.launch_args)]
                    if any(gpu.id == one.id for one in host.default_placement(args).gpus):
                        yield _Launch(engine, host.held_gib(model, args, gpu), host.needed_gib(model, args, gpu))

    def release_warnings(self) -> list[str]:
        """Name the releases of vLLM that the checks have found, if they are newer than this node."""
        known = ".".join(map(str, hardware.KNOWN_VLLM))
        return [
            f"vLLM {version} is newer than {known}, the latest release that this node knows, so it may misread that engine's "
            f"defaults and errors; upgrade the node, or install vLLM {known}"
            for version in sorted(self._vllm_versions)
            if hardware.release_of(version) > hardware.KNOWN_VLLM
        ]

    async def cache(self) -> str:
        """Say what users with keys, and peers, can learn from the prefix caches of the engines."""
        api, has_peers = self._settings.api, not self._settings.is_closed_to_peers
        if api.keys_file and api.share_prefix_cache:
            return "api.share_prefix_cache is true, so users can confirm guesses at each other's prompts"
        if not (api.keys_file or has_peers):
            return ""
        if warnings := [f"{name}: users may share its prefix cache: {risk}" for name, risk in self._cache_risks.items() if risk]:
            raise CheckWarning(*warnings)
        return f"each {'user' if api.keys_file else 'peer'} has its own part of vLLM's prefix cache, except on Cohere's routes"

    async def aliases(self) -> str:
        """Compare the aliases with the models that the engines list, or listed when they last ran."""
        monitors, state_file = [], StateFile(Path(self._settings.data_dir))
        for entry in self._settings.per_entry():
            settings = entry.replica(1) if entry.engine.is_replica_set else entry
            monitor = monitor_of(settings, self._client, settings.engine.url, Clock(), lambda _: None)
            monitor.settings, monitor.models.entries = settings, state_file.entry(settings.engine).get("models", {})
            if settings.engine.kind != "fake":
                await monitor.read_models()
            monitors.append(monitor)
        if errors := EnginePool(monitors).resolve_aliases():
            raise UserError("; ".join(errors))
        return "no engine is known to list the alias of another"

    def _check_objectives(self, settings: NodePlan) -> None:
        """Reject an objective that is shorter than one iteration of the engine, once its speed is more than a guess."""
        profile = saved(settings) if learns(settings) else load_profile(settings.engine.profile)
        for key, tier in product(("slo_s", "ttft_s", "tpot_s"), TIER_NAMES):
            limit_s = getattr(getattr(settings, key), tier)
            if profile and limit_s and limit_s < profile.weight_read_s:
                raise UserError(
                    f"{key}.{tier} is {limit_s:g}, but the idle engine needs {profile.weight_read_s:.3g} s per token; "
                    "raise it, or only faster peers can meet it"
                )

    async def _engine_at(self, settings: NodePlan) -> str:
        monitor = monitor_of(settings, self._client, settings.engine.url, Clock(), lambda _: None)
        await monitor.poll()
        if not monitor.alive:
            is_asleep = await monitor.is_sleeping()
            if is_asleep and settings.engine.release == "sleep" and self._status is None:
                return "is asleep; the node will wake it"
            must_start = monitor.is_absent and not (is_asleep or settings.engine.can_restart or "; " in str(monitor.error))
            advice = "; start the engine, or let the node do so with engine.launch_model" if must_start else ""
            raise UserError(f"engine.url: {monitor.error}{advice}")
        return await self._describe_engine(settings, monitor)

    async def _describe_engine(self, settings: NodePlan, monitor: EngineMonitor) -> str:
        """Check an engine that answers."""
        self._cache_risks[settings.engine.label] = monitor.adapter.cache_risk
        if monitor.adapter.kind == "vllm":
            with suppress(OSError, ValueError, LookupError, TypeError):  # a proxy may hide that page
                _, page = await monitor.ask(monitor.root + monitor.adapter.version_path)
                self._vllm_versions.add(ascii(json.loads(page)["version"]).strip("'")[:40])
        if monitor.api.fault:
            raise UserError(str(monitor.error))
        if monitor.error:
            raise UserError(f"{monitor.error}; until then the node estimates the load from its own requests")
        if settings.engine.release == "sleep":
            status, body = await monitor.ask(url := f"{monitor.root}/is_sleeping")
            if status != 200:
                raise UserError(f"release is sleep, but {sleep_error(url, status, body)}")
        if learns(settings):
            speed = "the node learns its speed from the first requests"
            if profile := saved(settings):
                speed = f"{settings.engine_file(FILE)} fits its latest requests within {profile.error:.0%}"
            return f"{monitor.url} answers as {monitor.adapter.kind}; {speed}"
        name, load = settings.engine.profile, monitor.load()
        blocks, expected = load and load.kv_blocks, load_profile(name).kv_blocks
        if blocks and not expected / 2 <= blocks <= expected * 2:
            raise UserError(
                f"engine.profile: {name} has {expected} KV blocks of 16 tokens and the engine {blocks}, so forecasts are wrong; "
                "choose the closest one in conf/serving, or measure one with `live_bridge calibrate`"
            )
        return f"{monitor.url} answers"

    def _raise_reported(self, check: str) -> None:
        """Fail a check if the running node reports a fault of that name."""
        if fault := (self._status or {}).get("faults", {}).get(check):
            raise UserError(fault)

    def reported_warnings(self, check: str) -> list[str]:
        """Return the warnings of the running node."""
        if self._status is None:
            return []
        problems = self._status.get("problems", ())
        return [problem["text"] for problem in problems if problem["check"] == check and problem["is_warning"]]

    @property
    def _alone_reason(self) -> str:
        from live_bridge.network.leaving import has_left

        if self._status is not None:
            return str(self._status.get("alone_reason", ""))
        has_left_network = not self._settings.join and has_left(Path(self._settings.data_dir))
        return "this node has left its network" if has_left_network else ""

    async def disk(self) -> str:
        """Ask the running node whether it can write, since its limits may differ from those of this process; or else try."""
        self._raise_reported("disk")
        data_dir = Path(self._settings.data_dir)
        if "faults" not in (self._status or {}):
            if not os.access(data_dir, os.R_OK):
                return f"not checked: {data_dir} does not exist yet, or belongs to another user"
            if fault := disk_fault(data_dir):
                raise UserError(fault)
        return f"{data_dir} can be written"

    async def users(self) -> str:
        """Ask the running node why the latest request for a model has failed, if it has, and whether it would start."""
        self._raise_reported("users")
        self._raise_reported("engine")
        check_protections(self._settings, self._given)
        return "no model is failing" if self._status else "only a running node knows whether their requests fail"

    async def load(self) -> str:
        """Ask the running node whether its forecasts of sizes and speeds have a lasting error."""
        rows = (self._status or {}).get("forecasts", ())
        if warnings := [row["warning"] for row in rows if row["warning"]]:
            raise CheckWarning(*warnings)
        return "no forecast has a lasting error" if rows else "only a running node with answers can check its forecasts"

    async def peers(self) -> str:
        """Ask the nodes to join, and the running node whom it knows."""
        self._raise_reported("peers")
        if self._alone_reason:
            return f"none: {self._alone_reason}"
        settings_by_url = {}
        for url in self._settings.join_urls:
            found = await fetch_peer_info(self._client, self._address_policy, url, self._settings.network)
            self._ledger_url = self._ledger_url or found["ledger"]
            settings_by_url[url] = found.get("settings", {})
        if self._settings.is_invite_only:
            return await self._members()
        if self._status is None:
            self._compare_terms(settings_by_url)
            return f"nodes to join that answer: {len(self._settings.join_urls)}"
        alive = len(self._status["alive"])
        if self._settings.join and not alive:
            self._raise_reported("clock")
            raise UserError(
                "the node reaches no peer; does `advertise` lead to it from there, and do peers.allowed_networks of both allow it?"
            )
        return f"alive: {alive}"

    def _compare_terms(self, settings_by_url: dict[str, dict[str, Any]]) -> None:
        ours = shared_settings(self._settings, self._settings.terms)
        for url, theirs in settings_by_url.items():
            if text := describe_terms(ours, theirs, url):
                raise UserError(text) if breaks_trade(ours, theirs) else CheckWarning(text)

    async def _members(self) -> str:
        from live_bridge.network.invites import Token
        from live_bridge.node.control import command

        for token in self._settings.join:
            Token.decode(token)
        if self._status is None:
            return "only a running node reaches members, or learns whether a token is still valid"
        _, *members = (await command(Path(self._settings.data_dir), "list")).splitlines()
        if len(members) > 1 and not self._status["alive"]:
            raise UserError("the node reaches no member; `live_bridge members` shows their addresses, and its log the reason")
        return f"alive: {len(self._status['alive'])}"

    async def ledger(self) -> str:
        """Read the accounts, and ask the ledger and the node whether transactions succeed."""
        if is_pool(load_terms(self._settings.market)):
            return "a pool needs none"
        if self._alone_reason:
            return f"not used: {self._alone_reason}"
        url = self._ledger_url
        if url is None:
            self._raise_reported("ledger")
            return self._describe_unread_ledger()
        try:
            ledger = await LedgerClient.connect(self._client, url, network=self._settings.network, patience_s=0.0)
        except StoreError as error:
            if not self._settings.is_invite_only:
                raise
            raise UserError(f"{self._describe_silent_keeper()} ({error.__cause__ or error})") from None
        try:
            accounts = await ledger.accounts()
        finally:
            await ledger.close()
        head = await read_json(self._client, "GET", f"{url.rstrip('/')}{PREFIX}head", b"")
        if reason := head.get("write_error"):
            effect = "no voucher is cleared" if self._ledger_status().get("has_vouchers") else "nobody trades"
            raise UserError(f"the keeper cannot write it, so {effect}; make room on the keeper's disk ({reason!r:.200})")
        self._raise_reported("ledger")
        return f"{url} answers; accounts: {len(accounts)}"

    def _describe_unread_ledger(self) -> str:
        settings = self._settings
        if self._status is not None and not settings.is_closed_to_peers:
            return "not checked: the node is starting, or has not reached its network"
        if settings.is_invite_only:
            return "only a running member reaches it"
        if settings.join:
            return "not checked: no node to join has named it"
        if settings.ledger.storage != "sqlite":
            return f"the node keeps it in {settings.ledger.storage}"
        return f"the node keeps it; `live_bridge ledger audit {shlex.quote(str(settings.data_dir))}/ledger.sqlite` verifies it"

    def _describe_silent_keeper(self) -> str:
        from live_bridge.network.roster import Roster

        advice = "start it, or run `live_bridge members takeover` on its successor"
        with suppress(OSError, UserError):  # the folder may belong to another user
            roster = Roster.load(Path(self._settings.data_dir))
            if roster.keeper == (self._status or {}).get("id"):
                return "this node is the keeper, and cannot read it; check its ledger.storage and its log"
            if not roster.successor:
                advice = "start it, or restore a backup of its data_dir, since it has named no successor"
        return f"the keeper does not answer; {advice}"

    def _ledger_status(self) -> dict[str, Any]:
        return (self._status or {}).get("ledger") or {}

    async def trade(self) -> str:
        """Ask the running node what is uncleared, and how long it can trade without the ledger."""
        if is_pool(load_terms(self._settings.market)):
            return "a pool needs no ledger"
        if self._alone_reason:
            return f"none: {self._alone_reason}"
        ledger = self._ledger_status()
        if not ledger:
            return "only a running node of this release knows what is uncleared"
        summary = "; ".join(ledger["summary"])
        if ledger["is_away"]:
            raise CheckWarning(f"the ledger is away; {summary}")
        return summary

    async def network(self) -> str:
        from live_bridge.tools.network_risks import network_risks

        self._raise_reported("network")
        if self._alone_reason:
            return f"not checked: {self._alone_reason}"
        data_dir = Path(self._settings.data_dir)
        if not os.access(data_dir / NETWORK_FILE, os.R_OK):
            return f"not checked: the node has not joined yet, or {data_dir} belongs to another user"
        if risks := [*network_risks(data_dir)]:
            raise CheckWarning(*risks)
        return "it has a successor, and no member depends on a single relay"

    async def terms(self) -> str:
        from live_bridge.tools.network_risks import standby_advice

        if not self._alone_reason and (advice := standby_advice(self._settings)):
            raise CheckWarning(advice)
        return ""

    async def credit(self) -> str:
        """Ask the running node whether it can pay peers."""
        status = self._status
        if status is None:
            return "only a running node knows it"
        if status.get("credit_status", "ok") != "ok":
            raise UserError(f"{status['credit_status']}: {credit_advice(status['id'], status['balances'])}")
        if is_pool(load_terms(self._settings.market)):
            return "work is free"
        if warnings := status.get("trade", {}).get("credit_warnings"):
            raise UserError("; ".join(warnings))
        return f"{status['balances']['credit']:g} credits free"

    async def clock(self) -> str:
        """Compare the time with that of peers: they reject messages that seem too old, or to come from the future."""
        self._raise_reported("clock")
        if self._settings.is_invite_only and self._status and self._status["alive"]:
            return "members accept the time of its messages"
        most_s, compared = self._settings.peers.signature_ttl_s, 0
        for url in [*self._settings.join_urls, *load_known_peers(Path(self._settings.data_dir))][:MOST_CLOCKS]:
            try:
                pinned = await self._address_policy.resolve(url)
                with await self._client.request(
                    "GET",
                    f"{pinned.url}/health",
                    address=pinned.ip,
                    fallbacks=self._address_policy.fallbacks(url),
                    first_byte_timeout_s=5.0,
                ) as reply:
                    ahead_s = clock_lead_s(reply)
            except AddressError, HttpError:
                continue  # `peers` tells of it
            if ahead_s is None:
                continue
            if abs(ahead_s) > most_s:
                raise UserError(
                    f"differs by {ahead_s:+.0f} s from {url}, at most {most_s:g} s are allowed; synchronise both by NTP"
                )
            compared += 1
        return f"peers with the same time: {compared}" if compared else "no peer to compare it with"

    async def policy(self) -> str:
        """Load the policy, and ask the running node whether it follows this version."""
        status = self._status
        try:
            deployment = load_deployment(self._settings, 0)
        except (ConfigError, UserError) as error:
            if status is None:
                raise
            raise UserError(f"{error}. The node still runs {_running_policy(status)}, but would not start again") from None
        version, warnings = deployment.policy_version, deployment.warnings
        if status is None:
            return f"{version} can be loaded{_caveats(warnings)}"
        if difference := version.difference_from(status["policy_version"]):
            raise UserError(f"{difference}; send the node SIGHUP")
        if status["actions"] and status["controller"] != deployment.policy.controller:
            raise UserError(f"{version} fails, and the paper's rules replace it; wwwserve_policy_failures_total says why")
        observed = status.get("policy_inputs", {}).get("warning"), *status.get("quote", {}).get("warnings", ())
        handover = (status.get("handover") or {}).get("explanation")
        return f"the node {'has loaded' if handover else 'follows'} {version}{_caveats([handover, *warnings, *observed])}"

    async def buying(self) -> str:
        """Say whether the make-or-buy limit applies."""
        report = (self._status or {}).get("make_or_buy")
        report = report or make_or_buy_reports(self._settings, load_terms(self._settings.market))[0]
        return f"the make-or-buy limit {'applies' if report['applies'] else 'does not apply'}, since {report['reason']}"

    async def reserve(self) -> str:
        """Compare the trained reserve on disk with the one that the node runs."""
        model = self._settings.capacity.load_reserve()
        untrained = Version("no trained reserve")
        version = reserve_version(model) if model else untrained
        if self._status is None or "reserve_version" not in self._status:
            return f"the settings name {version}"
        if difference := version.difference_from(self._status["reserve_version"] or asdict(untrained)):
            raise UserError(f"{difference}; send the node SIGHUP")
        return f"the node runs {version}"


def _running_policy(status: dict[str, Any]) -> Version:
    return Version(status["policy"], status["policy_version"]["checksum"])


def _caveats(warnings: Iterable[str | None]) -> str:
    text = "; and ".join(filter(None, warnings))
    return f"; but {text}" if text else ""
