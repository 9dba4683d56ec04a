"""Follows the addresses of a DNS name, with a monitor for each."""

import asyncio
import math
from collections.abc import Callable

from live_bridge.clock import Clock
from live_bridge.config import MAX_REPLICAS, NodeSettings
from live_bridge.engine.canaries import SHUTTING_DOWN
from live_bridge.engine.monitor import EngineMonitor
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import RESPONSES
from live_bridge.http.client import HttpClient
from live_bridge.http.connecting import lookup_failure, resolve
from live_bridge.http.types import EventCounter, Headers, parse_url

LOOKUP_S = 1.0
"""Wall-clock seconds between lookups, and for which the node waits for one."""


class ReplicaMonitor(EngineMonitor):
    """The monitor of one address. Without an address, it holds the place of a replica that does not run."""

    def __init__(
        self, settings: NodeSettings, client: HttpClient, clock: Clock, headers: Headers, count: EventCounter, address: str | None
    ) -> None:
        engine = settings.engine
        period_s, max_age_s = engine.metrics_interval_s * clock.time_scale, engine.metrics_max_age_s * clock.time_scale
        super().__init__(client, engine.url, engine.kind, clock, period_s, max_age_s, headers, count)
        self.settings, self.address = settings, address
        self.in_service = lambda: False
        self.may_run = lambda: address is not None
        self.is_listed = False
        """Whether its address counts as one of the name's."""
        self.found_s = clock.now()
        self.asked_s: dict[str, float] = {}
        """When it last got a request for each of its models."""
        self.stored_s = -math.inf
        """When it last stored a response."""
        self._reads_first_models = False
        self._is_gone = address is None
        self._was_alive = address is not None

    @property
    def has_ended(self) -> bool:
        """Whether it is known to take no more requests. One that is only silent may be busy."""
        return not self.is_listed or self._is_gone or self.canaries.is_draining

    @property
    def is_probed(self) -> bool:
        return self.probed_s > -math.inf and not self._reads_first_models

    @property
    def rank(self) -> tuple[bool, bool, bool]:
        """The lower, the better a place it is for requests."""
        return (not self.is_listed, not self.alive, self.failing)

    def resemble(self, sibling: EngineMonitor) -> None:
        """Assume what the node knows of another replica, until this one has answered for itself."""
        self.models.entries, self.models.aliases = sibling.models.entries, sibling.models.aliases
        self.traffic.hit_share = sibling.traffic.hit_share
        self.stores, self.stores_until_s = sibling.stores, sibling.stores_until_s
        if self.address is None:
            self._use(sibling.adapter)

    def note_attempt(self, job: InFlightRequest) -> None:
        self.asked_s[self.models.listed_name(job.facts.model)] = self._clock.now()
        if job.is_pinned and job.path == RESPONSES:
            self.stored_s = self._clock.now()

    def record_speed(self, job: InFlightRequest, start_s: float | None = None) -> None:
        super().record_speed(job, start_s)
        if job.attempt.is_aborted and self.address:  # DNS lists a pod for a moment after it has been told to stop
            self.canaries.note_refusal(job, SHUTTING_DOWN)

    async def poll(self) -> None:
        if self.address is None:
            self.probed_s, self.is_absent = self._clock.now(), True
        else:
            await super().poll()

    async def probe(self) -> None:
        """Poll it, and read its models if it has come up: a rollout may change them."""
        has_answered = self.answered_s > -math.inf
        await self.poll()
        if self.serves and not has_answered:
            self._reads_first_models = True
            await self.read_models()
            self._reads_first_models = False


class Discovery:
    def __init__(self, monitor_at: Callable[[str], ReplicaMonitor], root: str) -> None:
        self.host = parse_url(root).host
        self.monitors: dict[str, ReplicaMonitor] = {}
        self.error: str | None = None
        """Why the latest lookup gave no address."""
        self.is_name_server_down = False
        self.ignored = 0
        """Addresses beyond MAX_REPLICAS."""
        self._monitor_at = monitor_at
        self._addresses: list[str] = []

    @property
    def serving(self) -> list[ReplicaMonitor]:
        return [monitor for monitor in self.monitors.values() if monitor.is_listed and monitor.alive]

    @property
    def running(self) -> int:
        return len(self.serving)

    async def look_up(self) -> None:
        """While the name server fails, the former addresses stay."""
        try:
            addresses, reason = await asyncio.wait_for(resolve(self.host, LOOKUP_S), 2.0 * LOOKUP_S), None
        except (OSError, UnicodeError) as error:
            addresses, reason = [], str(error) or "the name server does not answer"
        failure = lookup_failure(self.host)
        self.is_name_server_down = failure is not None
        if failure and addresses:
            self.error = f"lookups of {self.host} fail: {failure}; the node uses only the replicas that it knows; check DNS"
            return
        self.error = reason and f"{self.host} has no address: {reason}; check the name, and that a replica is ready"
        addresses = sorted(addresses, key=lambda address: address not in self.monitors)
        versions = [[address for address in addresses if (":" in address) == is_v6] for is_v6 in (False, True)]
        self._addresses = [address for version in versions for address in version[:MAX_REPLICAS]]
        self.ignored = max(max(map(len, versions)) - MAX_REPLICAS, 0)

    def update(self, *, expected: int | None = None) -> None:
        """Decide which addresses count: those of one IP version, since a host may have one of each.

        Former addresses that answer stay until a new one does, unless none is `expected`. While the name server is down, those
        that the node has given up by scaling down never count again.
        """
        expects_none = expected == 0
        if self.is_name_server_down and expected is not None and expected < len(self._addresses):
            self._addresses = [address for address in self._addresses if self._is_any_alive([address])]
        versions = [[address for address in self._addresses if (":" in address) == is_v6] for is_v6 in (False, True)]
        chosen = max(versions, key=lambda addresses: (self._is_any_alive(addresses), len(addresses)))
        is_confirmed = self._is_any_alive(chosen)
        for address in chosen if is_confirmed else self._addresses:
            if address not in self.monitors:
                self.monitors[address] = self._monitor_at(address)
        listed = set(chosen)
        for address, monitor in self.monitors.items():
            stays = monitor.is_listed and monitor.alive and not (is_confirmed or expects_none)
            monitor.is_listed = address in listed or stays

    def _is_any_alive(self, addresses: list[str]) -> bool:
        return any(self.monitors[address].alive for address in addresses if address in self.monitors)

    def has_left(self, monitor: ReplicaMonitor) -> bool:
        """Return whether nothing more can come of an address. One of the other IP version is a fallback while none answers."""
        if monitor.is_listed or monitor.traffic.in_flight:
            return False
        return monitor.address not in self._addresses or self._is_any_alive(self._addresses)
