"""Follows the addresses of a DNS name, with a monitor for each."""

import asyncio
import math
from collections.abc import Callable

from live_bridge.clock import Clock
from live_bridge.config import NodeSettings
from live_bridge.engine.monitor import EngineMonitor
from live_bridge.http.client import HttpClient
from live_bridge.http.connecting import resolve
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
        self.is_listed = False
        """Whether its address counts as one of the name's."""
        self.found_s = clock.now()
        self._is_gone = address is None
        self._was_alive = address is not None

    @property
    def has_ended(self) -> bool:
        """Whether it is known to take no more requests. One that is only silent may be busy."""
        return not self.is_listed or self._is_gone or self.is_draining

    @property
    def is_probed(self) -> bool:
        return self.probed_s > -math.inf

    @property
    def rank(self) -> tuple[bool, bool, bool]:
        """The lower, the better a place it is for requests."""
        return (not self.is_listed, not self.alive, self.failing)

    def resemble(self, sibling: EngineMonitor) -> None:
        """Assume what the node knows of another replica, until this one has answered for itself."""
        self.models, self.aliases, self.hit_share = sibling.models, sibling.aliases, sibling.hit_share
        self.stores, self.stores_until_s = sibling.stores, sibling.stores_until_s
        if self.address is None:
            self._use(sibling.adapter)

    async def poll(self) -> None:
        if self.address is None:
            self.probed_s, self.is_absent = self._clock.now(), True
        else:
            await super().poll()

    async def read_models(self, headers: Headers | None = None) -> None:
        if self.address is not None:
            await super().read_models(headers)

    async def probe(self) -> None:
        """Poll it, and read its models if it has come up: a rollout may change them."""
        has_answered = self.answered_s > -math.inf
        await self.poll()
        if self.serves and not has_answered:
            await self.read_models()


class Discovery:
    def __init__(self, monitor_at: Callable[[str], ReplicaMonitor], root: str) -> None:
        self.host = parse_url(root).host
        self.monitors: dict[str, ReplicaMonitor] = {}
        self.error: str | None = None
        """Why the latest lookup gave no address."""
        self._monitor_at = monitor_at
        self._addresses: list[str] = []

    @property
    def running(self) -> int:
        return sum(monitor.is_listed and monitor.alive for monitor in self.monitors.values())

    async def look_up(self) -> None:
        try:
            self._addresses = await asyncio.wait_for(resolve(self.host, LOOKUP_S), 2.0 * LOOKUP_S)
            self.error = None
        except (OSError, UnicodeError) as error:
            self._addresses = []
            reason = str(error) or "the name server does not answer"
            self.error = f"{self.host} has no address: {reason}; check the name, and that a replica is ready"

    def update(self, *, expects_none: bool = False) -> None:
        """Decide which addresses count: those of one IP version, since a host may have one of each.

        Former addresses that answer stay until a new one does, unless the node `expects_none`.
        """
        versions = [[address for address in self._addresses if (":" in address) == is_v6] for is_v6 in (False, True)]
        chosen = max(versions, key=lambda addresses: (self._is_any_alive(addresses), len(addresses)))
        is_confirmed = self._is_any_alive(chosen)
        for address in chosen if is_confirmed else self._addresses:
            if address not in self.monitors:
                self.monitors[address] = self._monitor_at(address)
        for address, monitor in self.monitors.items():
            stays = monitor.is_listed and monitor.alive and not (is_confirmed or expects_none)
            monitor.is_listed = address in chosen or stays

    def _is_any_alive(self, addresses: list[str]) -> bool:
        return any(self.monitors[address].alive for address in addresses if address in self.monitors)

    def has_left(self, monitor: ReplicaMonitor) -> bool:
        """Return whether nothing more can come of an address. One of the other IP version is a fallback while none answers."""
        is_fallback = monitor.address in self._addresses and not self._is_any_alive(self._addresses)
        return not (monitor.is_listed or monitor.in_flight or is_fallback)
