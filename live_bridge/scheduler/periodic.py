"""Periodic tasks of a node: maintenance, policy decisions, gossip rounds, readings of engine and ledger."""

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable

from live_bridge.api.models import ModelCatalog
from live_bridge.config import defaults
from live_bridge.context import NodeContext
from live_bridge.engine import adapters
from live_bridge.engine.learner import learns
from live_bridge.engine.pool import EnginePool
from live_bridge.former_names import former_arguments, restore_former_names
from live_bridge.scheduler.events import (
    EngineDown,
    EngineLoad,
    EngineMeasured,
    EngineSize,
    EngineUp,
    FallbackActive,
    MetricsStale,
    PolicyDecided,
    PolicyQueried,
    Tick,
)
from live_bridge.scheduler.policy_runner import PolicyDecision, Seen
from live_bridge.scheduler.runner import SchedulerRunner
from wwwserve.market.action import NO_LIMIT
from wwwserve.market.engine_model import BLOCK_TOKENS
from wwwserve.market.membership import ALIVE

LOG = logging.getLogger(__name__)
CALM_S, IDLE_DECISION_S = 30.0, 300.0
"""Market seconds after which a market without demand counts as idle, and between decisions then."""
NO_DEMAND_TPS = 0.001
_FULL = 0.9
"""Share of the KV cache from which an engine counts as full."""
_MOST_ROOM, _MOST_SEQS = 64.0, 4096
"""Limits of what is learned: the factor of the KV cache, and requests at once."""
Round = Callable[[], Awaitable[None]]


@former_arguments(core="runner")
async def every(runner: SchedulerRunner, span_s: float, work: Round, failed: Callable[[BaseException], None]) -> None:
    """Run `work` every `span_s` market seconds. A late run neither delays the next ones nor is made up for.

    failed   called with an error; each run is a task, so that an error ends only this run
    """
    due = runner.clock.now()
    while True:
        this = asyncio.ensure_future(work())
        try:
            await asyncio.wait({this})
        finally:
            this.cancel()
        if not this.cancelled() and (error := this.exception()) is not None:
            failed(error)
        due = max(due + span_s, runner.clock.now())
        await runner.clock.sleep(due - runner.clock.now())


class PeriodicTasks:
    def __init__(self, node: NodeContext, engines: EnginePool, models: ModelCatalog) -> None:
        self._runner = node.runner
        self._policy_runner = node.policy_runner
        self._metrics = node.metrics
        self._status = node.status
        self._engines = engines
        self._models = models
        self._ticked_s = node.runner.clock.now()
        self._seen: bool | None = None
        self._counted: dict[str, int] = {}
        self._situation: object = None
        self._stirred_s = self._decided_s = self._ticked_s
        engine = node.settings.engine
        self._learns, self._has_limit = learns(node.settings), engine.max_num_seqs is not None
        self._is_guess = engine.profile == defaults()["engine"]["profile"]
        self._kv_blocks = node.runner.scheduler.config.profile.kv_blocks
        self._room = 1.0  # tokens by the node's estimate that fit into one token of the KV cache
        self._waited_s = math.inf  # since when requests wait in the node, and its limits are the same
        node.policy_runner.late = self._follow
        engines.when_down(self.look)

    async def tick(self) -> None:
        """Read the engine's state, then let the scheduler do its maintenance."""
        runner = self._runner
        now = runner.clock.now()
        counted = {job.id: job.tokens for job in runner.jobs.values() if job.facts.stream and job.tokens}
        talking = any(job.tokens > self._counted.get(job.id, 0) and not job.executor for job in runner.jobs.values())
        self._counted = counted
        self.look(talking=talking)
        span_s, self._ticked_s = now - self._ticked_s, now
        runner.dispatch(Tick(span_s, counted))

    def look(self, *, talking: bool = False) -> None:
        """Report the engine's metrics to the scheduler, or that they are stale, or that the engine is down or up again.

        talking   the engine has just sent tokens: it is up, even without metrics
        """
        runner = self._runner
        alive = talking or self._engines.alive
        if alive != self._seen:
            self._seen = alive
            runner.dispatch(EngineUp() if alive else EngineDown())
        delegates = min(runner.scheduler.node.forward_above) < NO_LIMIT and bool(runner.scheduler.peers.with_status(ALIVE))
        self._engines.rescue(elsewhere=delegates and not alive)
        load = self._engines.load()
        if load is None:
            runner.dispatch(MetricsStale())
        else:
            most = runner.scheduler.engine.profile.max_num_seqs
            runner.dispatch(EngineLoad(load.running, load.waiting, load.usage or 0.0))
            if load.running > most:
                LOG.info("the engine runs more requests at once than engine.max_num_seqs says", extra={"running": load.running})
        if self._learns and alive:
            self._make_room(load)
        self._resize(load and load.kv_blocks)
        self._metrics.engine(alive, self._engines.age_s)

    def _make_room(self, load: adapters.EngineLoad | None) -> None:
        """Send the engine more while it reports room for requests that the node holds back, and less when they pile up in it.

        Prompts with a common prefix share their blocks, and vLLM does not tell how many requests it can run. An engine that
        reports no load, and whose size nobody has stated, queues for itself.
        """
        scheduler, now = self._runner.scheduler, self._runner.clock.now()
        record, profile = scheduler.engine.record, scheduler.engine.profile
        if self._is_guess and self._engines.adapter.load_path is None:
            self._room, load = _MOST_ROOM, adapters.EngineLoad(record.running, 0, None, None, now)
        self._waited_s = min(self._waited_s, now) if scheduler.node.queued else math.inf
        if load is None:
            return
        if load.max_num_seqs and load.max_num_seqs != profile.max_num_seqs and not self._has_limit:
            self._runner.dispatch(EngineMeasured({"max_num_seqs": load.max_num_seqs}))
        if load.fails_when_full:
            return
        may_grow = not self._has_limit and not load.max_num_seqs and profile.max_num_seqs < _MOST_SEQS
        usage = load.usage or 0.0
        if load.waiting > 1 + load.running // 10 and usage >= _FULL:
            self._room = max(_FULL * self._room, 1.0)
        elif load.waiting == 0 and load.running > 0 and usage < _FULL and load.read_s >= self._waited_s:
            self._waited_s = now
            if record.running < _FULL * profile.max_num_seqs:
                self._room = min(self._room / max(usage, 0.125), _MOST_ROOM)
            elif load.running >= _FULL * profile.max_num_seqs and may_grow:
                self._runner.dispatch(EngineMeasured({"max_num_seqs": 2 * profile.max_num_seqs}))

    def _resize(self, kv_blocks: int | None) -> None:
        """Believe the engine and not its profile, where it tells its sizes."""
        scheduler = self._runner.scheduler
        profile, net = scheduler.engine.profile, scheduler.world.net[0]
        self._kv_blocks = kv_blocks or self._kv_blocks
        blocks = round(self._room * self._kv_blocks)
        context = min(BLOCK_TOKENS * blocks, max(self._models.contexts().values(), default=0) or BLOCK_TOKENS * blocks)
        if (blocks, context) != (profile.kv_blocks, net.max_prompt):
            sizes = {"kv_blocks": blocks, "context_tokens": context, "profile_kv_blocks": int(profile.kv_blocks)}
            LOG.info("the engine's own sizes replace those of engine.profile", extra=sizes)
            self._runner.dispatch(EngineSize(blocks, context))

    async def decide(self) -> None:
        """Query the policy and apply its decision; if it fails, apply the paper's rules.

        An idle market keeps a decision for longer: a policy draws its levels, and each draw would move stake in the ledger, and be
        news to every peer.
        """
        scheduler, now = self._runner.scheduler, self._runner.clock.now()
        node, situation = scheduler.node, (self._policy_runner.loads, scheduler.node.peers_alive, self._seen)
        has_work = scheduler.slots or scheduler.engine.record.running or sum(node.market_demand) > NO_DEMAND_TPS
        if has_work or node.paper_rules or situation != self._situation:
            self._situation, self._stirred_s = situation, now
        if now - self._stirred_s < CALM_S or now - self._decided_s >= IDLE_DECISION_S:
            self._decided_s = now
            self._follow(await self._policy_runner.decide(self._observe))

    def _observe(self) -> Seen:
        """Return the current observation as an event, so that a replay queries its policy at the same point."""
        self._runner.dispatch(PolicyQueried(self._policy_runner.loads, self._policy_runner.baseline.observation_version))
        return self._runner.scheduler.seen

    def _follow(self, verdict: PolicyDecision) -> None:
        if verdict.action is None:
            self._runner.dispatch(FallbackActive())
        else:
            self._runner.dispatch(PolicyDecided(*verdict.action))
        self._metrics.decision("policy" if verdict.action else "paper", verdict.failure)
        self._status.decided(verdict)


restore_former_names(__name__)
