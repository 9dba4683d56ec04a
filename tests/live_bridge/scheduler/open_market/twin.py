"""A node that begins as a provider of the open market, and records what the comparison reads."""

from benchmarks.virtual_schedulers.network import Node
from live_bridge.engine.limits import limits_for, scheduler_config
from live_bridge.engine.reserve import query_reserve
from live_bridge.scheduler import events as on
from live_bridge.scheduler.state_machine import Scheduler
from tests.live_bridge.scheduler.twins import inherit
from wwwserve.market import power, protocol, provider
from wwwserve.market.action import TIER_NAMES
from wwwserve.market.autoscaler import learned
from wwwserve.market.forecast import forecast_output
from wwwserve.market.market_config import MICRO, OPEN_VERSION

INHERITED = ("first_stream", "draws", "review_next_s", "mean_prompt", "mean_forecast")
"""Random numbers, and the expected size of requests."""
_SWITCHES = {on.StartEngine: "starts", on.ReleaseEngine: "releases"}


class Twin(Node):
    def __init__(self, network, batch, settings, quote, history):
        """`history` receives rows of numbers, by their kind."""
        index, simulated = len(network.nodes), batch.world
        scheduler = Scheduler(scheduler_config(settings, batch.terms, me=str(index), key=simulated.net[0].key, incarnation=0))
        inherit(scheduler, simulated, index, INHERITED)
        super().__init__(network, scheduler)
        self.state = scheduler.node
        self._history = history
        self._reserve = settings.capacity.load_reserve()
        self._max_tokens = {TIER_NAMES.index(kind.service_tier): kind.max_tokens for kind in batch.scenario.workloads.values()}
        twin = simulated.node[index]
        cost = twin.cost_per_s
        self.tell(limits_for(settings))
        self.tell(on.EngineConfigured(0, cost, settings.may_release, twin.start_s, ["m"], lot=twin.lot, market_cost_per_s=cost))
        self.tell(on.QuoteFunctionLoaded(list(quote.weights), ""))
        self.tell(on.PolicyDecided(*power.WARM_UP_ACTION))
        provider.estimate_capacity(self.state, scheduler.world.profile[0])
        protocol.survey_capacity(scheduler.world, 0, 0.0)
        network.every(batch.terms.gossip_s, simulated.driver[index].gossip_next_s, self.tell, on.GossipRound())

    def arrive(self, request):
        spec = self.network.requests[request]
        max_tokens = self._max_tokens[spec.tier]
        forecast = forecast_output(self.state, spec.tier, max_tokens)
        self.tell(on.RequestArrived(request, spec.tier, spec.prompt_tokens, forecast, max_tokens=max_tokens))

    def _record(self, kind, *values):
        self._history[kind].append((self.network.now, self.index, *values))

    def execute(self, command):
        super().execute(command)
        if kind := _SWITCHES.get(type(command)):
            self._record(kind)

    def collect_quotes(self, request, sellers):
        quotes = super().collect_quotes(request, sellers)
        for seller, cost, price in zip(sellers, quotes.costs, quotes.asks, strict=True):
            if cost is not None:
                self._record("asks", seller.index, price)

    def pay(self, seller, held_micro, billed_micro):
        super().pay(seller, held_micro, billed_micro)
        self._record("bills", seller, billed_micro / MICRO)

    def end_step(self):
        self.tell(on.PolicyQueried(0, OPEN_VERSION))
        observations, masks = self.scheduler.seen
        self._history["observations"].extend(observations)
        self._history["masks"].extend(masks)
        if learned.is_due(self.state, self.network.now):
            self.tell(query_reserve(self._reserve, self.scheduler.engines[0]))
