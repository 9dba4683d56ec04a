"""Plays a recorded episode with a node's settings, policy and estimator of sizes. Clients do not stream."""

import tempfile
from pathlib import Path

import numpy as np

from benchmarks.virtual_schedulers.network import Network, Node, Outcome
from live_bridge.engine.limits import limits_for, scheduler_config
from live_bridge.engine.reserve import query_reserve, reserve_model_for
from live_bridge.execution.sizes import Size, SizeEstimator, Source
from live_bridge.node_plan import NodePlan
from live_bridge.peers.delegation_server import DOUBT_S
from live_bridge.scheduler import events as on
from live_bridge.scheduler.policy_runner import ask, load_policy, player_of, standby_for
from live_bridge.scheduler.state_machine import Scheduler
from live_bridge.scheduler.user_quote import register
from live_bridge.scheduler.view import SchedulerView
from live_bridge.tools.cluster.cluster_config import settings_of
from live_bridge.tools.traffic.scenario import FINISHED, UNFINISHED, EngineCosts, Episode, RunResult, rows
from wwwserve.agents.policies.input_drift import InputDrift
from wwwserve.conf import validate
from wwwserve.market import ledger
from wwwserve.market.action import ACCEPT, COMMIT, FORWARD, PRICE
from wwwserve.market.answer_lengths import SURVEY_S
from wwwserve.market.autoscaler import learned
from wwwserve.market.autoscaler.state import HOUR_S
from wwwserve.market.jit import allocate_records
from wwwserve.market.market_config import MICRO, MarketConfig
from wwwserve.market.provider import RELEASED
from wwwserve.market.rng import derive_key


class Provider(Node):
    def __init__(self, network: Network, episode: Episode, settings: NodePlan) -> None:
        index = len(network.nodes)
        key = derive_key(episode.seed, index)
        config = scheduler_config(settings, network.terms, me=str(index), key=key, incarnation=1)
        super().__init__(network, Scheduler(config._replace(max_waiting=None)))  # as in `compare`
        self.settings = settings
        self.running_s = 0.0
        self._view = SchedulerView(self.scheduler)
        self._estimator = SizeEstimator()
        self._sizes: dict[str, Size] = {}
        self._executing: dict[str, tuple[float, str]] = {}  # since when, and at which peer
        self._policy = load_policy(settings.policy, settings.decision_interval_s, key & 0x7FFF_FFFF)
        self._policy.adapt(network.terms)
        self._reserve = reserve_model_for(settings, settings.capacity.load_reserve())
        may_hand_over = settings.capacity.as_trained and settings.reserve_target
        self._standby = standby_for(self._policy, network.terms) if may_hand_over else None
        self._drift: InputDrift | None = None
        cost_per_s = settings.engine.cost_per_hour / (HOUR_S * episode.reward.miss_cost)
        rent = cost_per_s, settings.may_release, config.profile.start_s
        self.tell(limits_for(settings))
        self.tell(on.EngineConfigured(0, *rent, ["m"], lot=1.0 + (settings.capacity.markup or 0.0), market_cost_per_s=cost_per_s))
        self.tell(on.QuoteFunctionLoaded(list(self._policy.quote.weights), register(self._policy.quote.function)))
        network.every(settings.decision_interval_s, 0.0, self._decide)
        phase = (index + 0.5) / len(episode.places)  # nodes decide together, but their other timers are independent
        network.every(settings.tick_s, phase * settings.tick_s, self.tick, settings.tick_s)
        network.every(network.terms.gossip_s, phase * network.terms.gossip_s, self.tell, on.GossipRound())
        network.every(SURVEY_S, phase * SURVEY_S, self._survey)

    def execute(self, command: on.Command) -> None:
        super().execute(command)
        if isinstance(command, on.RunLocally | on.SendWork) and (size := self._sizes.get(command.request)):
            peer = getattr(command, "peer", "")
            self._executing[command.request] = self.network.now, peer
            if peer and size.is_unknown:
                self.network.nodes[int(peer)].tell(on.DemandUnknown((), DOUBT_S))

    def tick(self, span_s: float) -> None:
        super().tick(span_s)
        self.end_starts()
        if self._reserve and learned.is_due(self.scheduler.node, self.network.now):
            self.tell(query_reserve(self._reserve, self.scheduler.engines[0]))
        if self.scheduler.node.power != RELEASED:
            self.running_s += span_s

    def _decide(self) -> None:
        self.tell(on.PolicyQueried(0, self.network.terms.observation_version))
        seen, handed_over = self.scheduler.seen, self._view.handed_over()
        levels = ask(player_of(self._policy, seen, self._standby, handed_over), *seen).action
        assert levels is not None
        self.tell(on.PolicyDecided(levels[ACCEPT], levels[FORWARD], levels[COMMIT], (), *levels[PRICE:]))
        if self._standby:
            self._drift = self._drift or InputDrift(getattr(self._policy.policy, "card", {}), *seen[0].shape)
            self._drift.record(seen[0], self.settings.decision_interval_s)
            outside = [0] if self._drift.is_outside.any() else []
            if outside != handed_over:
                self.tell(on.HandedOver(outside))

    def arrive(self, request: str) -> None:
        spec = self.network.requests[request]
        application, limit = spec.client.application, spec.client.max_tokens
        size = self._estimator.expect(Source("", spec.tier, str(application)), spec.prompt_tokens, limit or None)
        self._sizes[request] = size
        if self.network.is_exact:  # such an engine takes requests without a command
            self._executing[request] = self.network.now, ""
        max_tokens = limit or self.settings.api.default_max_tokens
        self.tell(on.RequestArrived(request, spec.tier, size.prompt, size.answer, max_tokens=max_tokens, has_limit=bool(limit)))

    def _survey(self) -> None:
        """Follow whole answers by their time, as `RequestSizer` does."""
        running = []
        for request, (since_s, peer) in self._executing.items():
            size = self._sizes[request]
            if size.answer != size.limit:
                tokens = (self.network.now - since_s) / max(self._view.fastest_step_s(0, peer), 1.0 / size.tokens_per_s)
                running.append((size, min(tokens, size.limit or tokens)))
        self._estimator.survey(running)
        if any(size.is_unknown for size, _ in running):
            self.tell(on.DemandUnknown((), 1.5 * SURVEY_S))

    def finish(self, request: str, outcome: Outcome, billed_micro: int | None = None) -> None:
        size, spec = self._sizes.pop(request), self.network.requests[request]
        since_s, _ = self._executing.pop(request, (0.0, ""))
        if outcome.status == FINISHED:
            self._estimator.record(size, spec.prompt_tokens, spec.output_tokens, self.network.now - since_s)
        super().finish(request, outcome, billed_micro)


class VirtualMarket(Network):
    """The providers of an episode without duels. Messages take as long as in the simulator, or no time."""

    def __init__(self, episode: Episode, policy: str, *, first: str = "", has_delays: bool = True, is_exact: bool = False) -> None:
        """The first provider plays `first`, if that is given."""
        terms, count = validate(MarketConfig, episode.terms, "the episode"), len(episode.places)
        accounts = allocate_records(ledger.ACCOUNT, count)
        for account in accounts:
            ledger.open_account(account, round(terms.initial_credit * MICRO), round(terms.initial_stake * MICRO))
        delay_s = [(has_delays and spec.delay_s) or [0.0] * count for spec in episode.places]
        super().__init__(terms, accounts, delay_s, is_exact=is_exact)
        self._episode = episode
        with tempfile.TemporaryDirectory() as folder:
            policies = enumerate([first or policy, *[policy] * (count - 1)])
            self._providers = [Provider(self, episode, settings_of(index, episode, one, Path(folder))) for index, one in policies]
        for node in self.nodes:
            node.tell(on.GossipRound())
        for node in 2 * self.nodes[1:]:
            node.gossip_with(self.nodes[0])

    def play(self) -> RunResult:
        episode, providers = self._episode, self._providers
        for spec in episode.demand:
            self.submit(spec)
        self.run_until(episode.horizon_s)
        outcomes = [
            self.outcomes.get(request, Outcome(spec.provider, status=UNFINISHED)) for request, spec in self.requests.items()
        ]
        costs = EngineCosts(
            dollars=[one.settings.engine.cost_per_hour * one.running_s / HOUR_S for one in providers],
            always_on_dollars=[one.settings.engine.cost_per_hour * episode.horizon_s / HOUR_S for one in providers],
            starts=[one.scheduler.node.starts for one in providers],
        )
        wealth = np.array([ledger.total_balance(account) / MICRO for account in self.accounts])
        return RunResult(rows(episode.demand, *zip(*outcomes, strict=True)), wealth, None, {"duels_won": []}, costs)
