"""Names and signatures of earlier releases, which still work and raise DeprecationWarning. wwwserve/former_names.py applies them.

Every import of `live_bridge` loads this module, so it imports little: `--help` and the process guard must stay small.
"""

import re
import time
from collections import namedtuple
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from importlib import import_module
from pkgutil import resolve_name
from types import ModuleType, SimpleNamespace
from typing import Any
from weakref import WeakKeyDictionary

from live_bridge.errors import UserError

_TOOLS = {
    "cluster": ("cluster_config", "hardware", "local_cluster", "process_guard", "real_engines"),
    "compare": ("behaviour", "behaviour_plot", "compare_simulator", "metric_diff", "report"),
    "traffic": ("clients", "load_generator", "node_lag", "replay", "scenario"),
}
_PATHS = {f"tools.{name}": f"tools.{folder}.{name}" for folder, names in _TOOLS.items() for name in names} | {
    "api.answer_events": "execution.answer_events",
    "api.models": "peers.models",
    "api.proxy": "compat.proxy",
    "api.request": "compat.request",
    "engine.conversations": "execution.conversations",
    "peers.fields": "execution.fields",
    "peers.framing": "execution.framing",
    "scheduler.periodic": "engine.periodic",
}
MOVED = {f"live_bridge.{former}": f"live_bridge.{today}" for former, today in _PATHS.items()}


class LazyFinder:
    """Imports wwwserve and gives these tables to its finder, but only once a module in them is imported."""

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> Any:
        if name not in FORMER and name not in MOVED:
            return None
        shared = import_module("wwwserve.former_names")
        if name in shared.FORMER or name in shared.MOVED:
            return None  # that finder has been asked
        shared.FORMER.update(FORMER)
        shared.MOVED.update(MOVED)
        return shared.FINDER.find_spec(name, path, target)


class _Late:
    """Stands for what a function returns at each use."""

    def __init__(self, get: Callable[[], Any]) -> None:
        self._get = get

    def __getattr__(self, name: str) -> Any:
        return getattr(self._get(), name)


def _context(overrides: dict[str, Any], **parts: Any) -> SimpleNamespace:
    """Make as much of a NodeContext as the former arguments hold."""
    settings = resolve_name("live_bridge.deployment.setup:node_settings")(None, overrides)
    return SimpleNamespace(settings=settings, tracer=resolve_name("live_bridge.execution.tracer:NO_TRACER"), **parts)


_REQUEST_CLASSES = {
    "api.completions": "CompletionsHandler",
    "engine.client": "EngineClient",
    "peers.delegation_client": "DelegationClient",
}
_RequestClasses = namedtuple("_RequestClasses", "completions engine_client delegation_client")  # noqa: PYI024


def _request_classes(node_id: str) -> _RequestClasses:
    tracer = resolve_name("live_bridge.factory:tracer_for")(node_id, resolve_name("live_bridge.clock:Clock")())
    if tracer is resolve_name("live_bridge.execution.tracer:NO_TRACER"):
        return _RequestClasses(*(resolve_name(f"live_bridge.{module}:{name}") for module, name in _REQUEST_CLASSES.items()))
    return _RequestClasses(*(resolve_name(f"live_bridge.compat.tracing:Traced{name}") for name in _REQUEST_CLASSES.values()))


def _status(add_event: Callable[[str], None]) -> SimpleNamespace:
    faults = resolve_name("live_bridge.observability.faults")
    return SimpleNamespace(faults=faults.Faults(), problems=faults.NetworkProblems(add_event), alone_reason="")


# fmt: off
def _completions(
    new: Any, self: Any, core: Any, relay: Any, trade: Any, metrics: Any, node_status: Any, default_max_tokens: int,
    default_tier: int, retries: int, models: Any, *, resumes: bool = False,
) -> None:
    settings = {"api.default_max_tokens": default_max_tokens, "peers.max_retries": retries, "api.resume_streams": resumes}
    node = _context(settings, runner=core, metrics=metrics, status=node_status, policy_runner=SimpleNamespace(name=""))
    node.directory = models._directory
    new(self, node, relay, trade, models)
    self._default_tier = default_tier


def _delegation_client(
    new: Any, self: Any, core: Any, peer_client: Any, wallet: Any, public_of: Any, models_of: Any, metrics: Any, node_status: Any,
    spawn: Any, first_byte_timeout_s: float, idle_timeout_s: float,
) -> None:
    directory = SimpleNamespace(models_of=models_of, get=lambda peer: public_of(peer) and SimpleNamespace(public=public_of(peer)))
    settings = {"engine.first_byte_timeout_s": first_byte_timeout_s, "engine.idle_timeout_s": idle_timeout_s}
    node = _context(settings, runner=core, directory=directory, metrics=metrics, status=node_status, spawn=spawn)
    new(self, node, peer_client, SimpleNamespace(result=wallet))


def _delegation_server(
    new: Any, self: Any, core: Any, door: Any, relay: Any, identity: Any, genesis: Any, node_status: Any, body_bytes: int,
    count: Any, deliver: Any,
) -> None:
    async def tell_ledger(hold_id: str, digest: str) -> None:
        deliver(hold_id, digest)

    def now_us() -> int:
        return int(genesis().at_us(time.time()))

    spawn = resolve_name("asyncio:ensure_future")
    parts = {"runner": core, "identity": identity, "signer": door, "status": node_status, "spawn": spawn}
    node = _context({}, **parts, directory=None, policy_runner=None, metrics=SimpleNamespace(refused=count))
    wallet = SimpleNamespace(ledger=SimpleNamespace(genesis=_Late(genesis), now_us=now_us), deliver=tell_ledger)
    new(self, node, relay, wallet, SimpleNamespace(own={}))
    self._body_bytes = body_bytes


def _membership(
    new: Any, self: Any, core: Any, identity: Any, directory: Any, door: Any, peer_client: Any, metrics: Any,  # noqa: ARG001
    recent: Any, spawn: Any,
) -> None:
    """Its owner assigns `wallet`, `address`, `name` and `models` later. Without a wallet it leaves the ledger alone."""
    parts = {"runner": core, "identity": identity, "directory": directory, "signer": door, "history": recent, "spawn": spawn}
    node = _context({}, **parts, name="", status=_status(recent.event))
    models = _Late(lambda: SimpleNamespace(contexts=self.models, note=lambda *_: None))
    wallet = SimpleNamespace(domain=SimpleNamespace(ledger=None), ledger=SimpleNamespace(genesis=None))
    new(self, node, peer_client, wallet, models, "")
    self.wallet, self.address, self.name, self.models, self.met = None, "", "", dict, {}
    self._wallet = _Late(lambda: self.wallet)
    post, read_ledger, move_stake, exchange = self._post, self.read_ledger, self.move_stake, self._exchange

    def post_as_assigned() -> None:
        self._name, self._address = self.name, self.address
        post()

    def exchange_plainly(peer: str, least_s: float) -> Any:
        self._plain.add(peer)  # the newer form names the ledger
        return exchange(peer, least_s)

    self._post, self._exchange = post_as_assigned, exchange_plainly
    self.read_ledger = lambda: read_ledger() if self.wallet else resolve_name("asyncio:sleep")(0)
    self.move_stake = lambda amount_micro: move_stake(amount_micro) if self.wallet else None
    receive = self.receive

    def receive_any(message: Any, response: Any) -> Any:
        self._ledger = self.wallet.domain.ledger if self.wallet else "0" * 2 * resolve_name("live_bridge.peers.directory:ID_BYTES")
        return receive(message, response)

    self.receive = receive_any
# fmt: on


def _models(_new: Any, self: Any, engine: Any, directory: Any, me: str, prices: dict[str, float]) -> None:
    self._engine, self._directory, self._me, self._prices, self.own = engine, directory, me, prices, {}
    self._announced, self._saved = {}, {}
    self._saved_h = 0
    self._announcers = {}
    self._known_sellers = {}
    self._status = _status(lambda _: None)
    self._is_closed = False


def _router(new: Any, self: Any, node: Any) -> None:
    new(self, node.router._node, node.completions, node.models, node.engines, node.dashboard, node.api_keys)
    self.add_peer_routes(node.delegation_server, node.judge_server, node.membership, node.messenger)
    self.add_ledger_routes(node.ledger, node.address)
    self.report_ready(node.address)


def _duels(
    new: Any, self: Any, core: Any, trade: Any, peer_client: Any, wallet: Any, metrics: Any, recent: Any, spawn: Any
) -> None:
    new(self, _context({}, runner=core, metrics=metrics, history=recent, spawn=spawn), trade, peer_client, _Late(wallet))


def _judge(new: Any, self: Any, core: Any, host: Any, relay: Any, identity: Any, model: Any) -> None:
    models = _Late(lambda: SimpleNamespace(own=[model()]))
    new(self, _context({}, runner=core, identity=identity, status=host._status), host, relay, models)


def _periodic(new: Any, self: Any, core: Any, policy_runner: Any, engines: Any, metrics: Any, decided: Any) -> None:
    status = SimpleNamespace(decided=decided, policy_watch=SimpleNamespace(record=lambda *_: None))
    status.handover = SimpleNamespace(update=lambda: None)
    node = _context({"engine.learn_profile": False}, runner=core, policy_runner=policy_runner, metrics=metrics, status=status)
    node.directory = SimpleNamespace(models_of=lambda _: {})  # any peer may serve any model
    new(self, node, engines)


def _runner(new: Any, self: Any, scheduler: Any, clock: Any, log: Any, metrics: Any, spawn: Any, failed: Any) -> None:
    new(self, scheduler, clock, log, metrics, failed)
    self._spawn, on = spawn, import_module("live_bridge.scheduler.events")
    self._handlers |= {  # its owner assigns these three parts later
        on.SendOffer: lambda offer: self._spawn(self.trade.offer(offer.request, offer.peer, offer.price_micro)),
        on.AbandonPeer: lambda abandon: self.trade.abandon(abandon.request),
        on.StartDuel: lambda start: self.duel_coordinator.start(start.request, start.duplicate),
        on.RequestVote: lambda vote: self.duel_coordinator.request_vote(vote.duel, vote.judge, vote.fee_micro),
        on.SettleDuel: lambda end: self._spawn(self.duel_coordinator.settle(end.duel, end.executor_a, end.executor_b, end.votes)),
        on.CancelDuel: lambda cancel: self.duel_coordinator.cancel(cancel.duel),
        on.MoveStake: lambda move: self.membership.move_stake(move.amount_micro),
        on.SendGossip: lambda gossip: self._spawn(self.membership.exchange(gossip.peer)),
        on.PeerLost: lambda lost: self.membership.lost(lost.peer),
    }


def _opened(self: Any, request: Any, response: Any, unix_s: float) -> Any:
    message = self._signer.verify_request(request, unix_s)
    if hasattr(message, "sender"):
        return message
    response.send(*message)
    return None


def _hear(self: Any, message: Any, response: Any) -> None:
    next(self.receive(message, response).__await__(), None)  # it awaits nothing


def _paid(self: Any, receipt: Any) -> None:
    if receipt.accepted:
        self._runner.dispatch(resolve_name("live_bridge.scheduler.events:BalancesUpdated")([[receipt.account, *receipt.balances]]))


def _combined(profile: Any, count: int) -> Any:
    costs = {name: getattr(profile, name) / count for name in ("token_s", "sequence_s", "kv_read_s", "prefill_attention_s")}
    sizes = {name: getattr(profile, name) * count for name in ("kv_blocks", "max_num_seqs", "max_num_batched_tokens")}
    return resolve_name("dataclasses:replace")(profile, **costs, **sizes)


def _pool_load(self: Any) -> Any:
    known, down = [load for engine in self.monitors if (load := engine.load())], sum(not engine.alive for engine in self.monitors)
    if not known:
        return None
    running, waiting = sum(load.running for load in known) + down * self._max_num_seqs, sum(load.waiting for load in known)
    usage = (sum(load.usage or 0.0 for load in known) + down) / len(self.monitors)
    blocks = [load.kv_blocks for load in known if load.kv_blocks]
    size = sum(blocks) if len(blocks) == len(self.monitors) else None
    seqs = sum(load.max_num_seqs or 0 for load in known) if len(known) == len(self.monitors) else 0
    more = {"max_num_seqs": seqs or None, "fails_when_full": any(load.fails_when_full for load in known)}
    return type(known[0])(running, waiting, usage, size, min(load.read_s for load in known), **more)


async def _launched(settings: Any, client: Any, data_dir: Any) -> Any:
    launch, processes = settings.engine, resolve_name("live_bridge.engine.process")
    if not launch.is_launched:
        return None
    try:
        engine = processes.EngineProcess(processes.launch_args(launch), launch.url.removesuffix("/v1"), data_dir / "engine.log", {})
        if await engine.is_healthy(client):
            raise UserError(f"engine.url: an engine answers at {launch.url} already; stop it, or do not launch one")
        async with AsyncExitStack() as on_error:
            on_error.push_async_callback(engine.stop)
            await engine.start()
            await engine.ready(client, launch.start_timeout_s, resolve_name("logging:getLogger")("live_bridge.factory").info)
            on_error.pop_all()
    except processes.LaunchError as error:
        raise UserError(str(error)) from None
    return engine


_TOKEN_MARKS = ((b"\ndata:", 1), (b"\ndata: [DONE]", -1), (b"\ndata:[DONE]", -1))
_RESPONSES_MARKS = ((b".delta\n", 1),)
_LONGEST_MARK = 12
_TAILS: WeakKeyDictionary[Any, bytes] = WeakKeyDictionary()


def _starts_engine(self: Any) -> bool:
    return bool(self.order) and any(purchase.starts_engine for purchase in self.order.purchases.values())


def _restart_count(self: Any) -> None:
    self.tokens, _TAILS[self] = 0, b"\n"


def _count_tokens(self: Any, chunk: bytes) -> None:
    tail = _TAILS.get(self, b"\n")
    text = tail + chunk.replace(b"\r", b"\n")
    marks = _RESPONSES_MARKS if self.path == "/v1/responses" else _TOKEN_MARKS
    self.tokens += sum(worth * (text.count(mark) - tail.count(mark)) for mark, worth in marks)
    _TAILS[self] = text[-_LONGEST_MARK:]
    if self.keep is not None and len(self.keep) < resolve_name("live_bridge.execution.request:KEEP_BYTES"):
        self.keep += chunk


_Names = namedtuple("_Names", "engine running waiting usage hint")  # noqa: PYI024
_VLLM = ("vllm:num_requests_running",), ("vllm:num_requests_waiting",), ("vllm:kv_cache_usage_perc", "vllm:gpu_cache_usage_perc")
_SGLANG = ("sglang:num_running_reqs",), ("sglang:num_queue_reqs",), ("sglang:token_usage",)
_DRAINING = property(lambda self: self._status.draining, lambda self, value: setattr(self._status, "draining", value))
_FORMERLY_IN_CONFIG = {
    "contextlib": ("suppress",),
    "live_bridge.compat.capacity": ("CapacityOfClass", "DerivedCapacity"),
    "live_bridge.deployment.setup": ("StoredTermsError", "advised_policy", "node_market", "node_settings"),
    "live_bridge.deployment.user_code": ("import_user_code",),
    "wwwserve.agents.policies.registry": ("CLASS", "sets_prices", "split_quote"),
    "wwwserve.agents.policies.serving_setup": ("AS_TRAINED", "MISS_COST", "MISS_WORTH", "TARGET", "Engines", "PolicyCard"),
    "wwwserve.agents.policies.training_terms": ("Training",),
    "wwwserve.conf.market_choice": ("MarketChoice",),
    "wwwserve.games": ("DISPATCH",),
    "wwwserve.market.action": ("PRICE_LEVELS",),
    "wwwserve.market.market_config": ("OPEN_VERSION",),
}
"""What `from live_bridge.config import *` also gave in 0.14.0, by today's module."""
FORMER: dict[str, dict[str, Any]] = {
    "live_bridge.api.auth": {"read": {"place": "source"}},
    "live_bridge.config": {
        **{name: f"{module}:{name}" for module, names in _FORMERLY_IN_CONFIG.items() for name in names},
        **{name: f"{name}:" for name in ("json", "shlex")},
        "PROVIDER_LIMITS": {"min_running": 0, "min_attainment": 0.0, "all_on_s": 0.0, "max_starts_per_hour": 1_000_000},
        "resolve_setup": "wwwserve.former_names:_resolve_setup",
    },
    "live_bridge.engine.adapters": {"EngineLoad": 5},
    "live_bridge.engine.fake.requests": {"CompletionRequest": 9},
    "live_bridge.execution.request": {"RequestInfo": 6},
    "live_bridge.former_names": {
        "F": "wwwserve.former_names:T",
        "NEWER_TERMS": "live_bridge.network.roster:NEWER_TERMS",
        "former_arguments": "wwwserve.former_names:former_arguments",
        "upgrade_scheduler": "live_bridge.scheduler.early_states:upgrade_scheduler",
    },
    "live_bridge.http.types": {"Limits": 7},
    "live_bridge.ledger.postgres": {"PostgresStore.__init__": {"place": "source"}},
    "live_bridge.observability.status": {"NodeStatus.__init__": {"core": "runner", "recent": "history"}},
    "live_bridge.peers.client": {"PeerClient.__init__": {"door": "signer", "guard": "address_policy", "where": "address_of"}},
    "live_bridge.peers.directory": {"PeerRecord": 15},
    "live_bridge.scheduler.policy_runner": {"PolicyDecision": 2},
    "live_bridge.scheduler.replay": {"replay": {"place": "source"}},
    "live_bridge.scheduler.requests": {"SchedulerConfig": 7},
    "live_bridge.tools.check.control": {"TUNED_RULE": "wwwserve.games:OPEN.rival"},
    "live_bridge.tools.cluster.cluster_config": {"ClusterConfig": 7},
    "live_bridge.tools.traffic.replay": {"LiveRun": 5},
    "live_bridge.tools.traffic.scenario": {"ProviderSpec": 4, "RunResult": 4, "Episode": 11},
    "live_bridge.trade.asks": {"Offer": 7},
    "live_bridge.execution.answer_events": {
        "USAGE": re.compile(rb',\s*"usage":\s*\{[^{}]*(?:\{[^{}]*\}[^{}]*)*\}'),
        "CHOICE": re.compile(rb'"choices":\s*\[\s*\{(?:\s*"index":\s*([0-9]+))?'),
        "FIRST_CHOICE": b'"choices":[{"index":0,',
    },
    "live_bridge.engine.pool": {
        **{name: f"live_bridge.execution.conversations:{name}" for name in ("BLOCK_BYTES", "MOST_BLOCKS", "MOST_PREFIXES")},
        "IMBALANCE": 1.25,
        "combined": _combined,
        "EnginePool.load": _pool_load,
    },
    "live_bridge.factory": {
        "LAUNCH_S": 900.0,
        "launched": _launched,
        "RequestClasses": _RequestClasses,
        "request_classes": _request_classes,
    },
    "live_bridge.observability.tracing": {
        name: f"live_bridge.compat.tracing:{name}" for name in ("traced", *(f"Traced{one}" for one in _REQUEST_CLASSES.values()))
    },
    "live_bridge.api.completions": {"CompletionsHandler.__init__": _completions, "CompletionsHandler.draining": _DRAINING},
    "live_bridge.peers.models": {"ModelCatalog.__init__": _models, "ModelCatalog.send_list": property(lambda self: self.send)},
    "live_bridge.compat.request": {
        "TOKEN_MARKS": _TOKEN_MARKS,
        "RESPONSES_MARKS": _RESPONSES_MARKS,
        "LONGEST_MARK": _LONGEST_MARK,
    },
    "live_bridge.execution.job": {
        "InFlightRequest.starts_engine": property(_starts_engine),
        "InFlightRequest.count_tokens": _count_tokens,
        "InFlightRequest.restart_count": _restart_count,
    },
    "live_bridge.api.resume": {"MOST_EVENT": 1 << 16},
    "live_bridge.api.router": {"Router.__init__": _router, "MOST_DUELS": "live_bridge.peers.delegation_server:MOST_DUELS"},
    "live_bridge.duels.coordinator": {
        "DuelCoordinator.__init__": _duels,
        "DuelRun.__new__": lambda new, cls, first, copy, votes, beside: new(cls, first, copy, votes, beside),
        "DuelRun.beside": property(lambda self: self.tasks),
        **{name: {"said": "answer"} for name in ("vote_of", "delivery_of")},
    },
    "live_bridge.duels.judge_server": {"JudgeServer.__init__": _judge},
    "live_bridge.engine.metrics": {
        "NAMES": {
            "vllm": _Names("a vLLM", *_VLLM, "vLLM 0.32 exports it"),
            "sglang": _Names("an SGLang", *_SGLANG, "SGLang exports it with --enable-metrics"),
        }
    },
    "live_bridge.node": {
        **{name: f"live_bridge.network.connector:{name}" for name in ("AGAIN_S", "JOIN_S")},
        "Node.core": property(lambda self: self.runner),
    },
    "live_bridge.observability.metrics": {"TIERS": "wwwserve.market.action:TIER_NAMES", "GaugeValues": 5},
    "live_bridge.peers.delegation_client": {"DelegationClient.__init__": _delegation_client},
    "live_bridge.peers.delegation_server": {
        **{name: f"live_bridge.trade.sale:{name}" for name in ("HOLD_LEFT_S", "NEVER_US", "UsedEscrows")},
        "Reservation": namedtuple("Reservation", "origin offer purpose price_micro timer"),  # noqa: PYI024
        "DelegationServer.__init__": _delegation_server,
        "DelegationServer.opened": _opened,
        "DelegationServer.draining": _DRAINING,
    },
    "live_bridge.peers.gossip": {"Membership.__init__": _membership, "Membership.hear": _hear, "Membership.paid": _paid},
    "live_bridge.engine.periodic": {"PeriodicTasks.__init__": _periodic, "every": {"core": "runner"}},
    "live_bridge.scheduler.runner": {"SchedulerRunner.__init__": _runner},
    "live_bridge.tools.compare.compare_simulator": {
        name: f"live_bridge.tools.traffic.replay:{name}" for name in ("Audit", "model_of", "run_result", "targets_of")
    },
    "live_bridge.tools.cluster.local_cluster": {
        "free_ports": "live_bridge.tools.cluster.local_cluster:reserve_ports",
        "NodeState": 6,
    },
    "live_bridge.tools.compare.report": {"HOST": "api.wandb.ai", "has_key": "wwwserve.wandb_mode:has_wandb_key"},
    "live_bridge.tools.local_market": {
        "MarketRun.__new__": lambda new, cls, episode, members, load, asks, ids: new(cls, episode, members, load, asks, ids, []),
        "MarketRun": 5,
    },
}


def restore_former_names(module: str) -> None:
    import_module("wwwserve.former_names").restore(module, FORMER)


def __getattr__(name: str) -> Any:
    """Restore this module's own former names when one is first used."""
    if name != "__all__" and name not in FORMER.get(__name__, ()):
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    restore_former_names(__name__)
    return resolve_name(f"{__name__}:{name}")
