"""What is done to a market, and measured. Times and rates are in market seconds."""

import asyncio
import math
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from itertools import count, takewhile
from statistics import mean

from benchmarks.measure import cpu_s, resident_bytes
from benchmarks.scale.market import Market
from live_bridge.clock import Clock
from live_bridge.engine.periodic import CALM_S
from live_bridge.errors import UserError
from live_bridge.ledger.audit import audit_url
from live_bridge.ledger.client import PREFIX
from live_bridge.tools.traffic.clients import OrdinaryClients
from live_bridge.tools.traffic.load_generator import LoadGenerator, Target
from live_bridge.tools.traffic.scenario import FINISHED, ClientSpec, RequestSpec, rows
from wwwserve.agents.evaluation.metrics import measure
from wwwserve.market.action import TIER_NAMES

IDLE_S, PARTITION_S, OUTAGE_S, LEAD_S = 45.0, 60.0, 30.0, 10.0
SAMPLES = 5
"""Of connections, in a measurement of costs."""
ASK_EVERY_S, ASKED_TOKENS = 2.0, 200
"""Requests that each node gets during a failure."""
DELEGATE_ALL = "constant:4-4-4"
"""The policy then: a trained one would keep so few requests at home, where no failure reaches them."""
SETTLED = 'wwwserve_ledger_transactions_total{kind="settle",result="accepted"}'
QUOTES = [f'wwwserve_quotes_total{{result="{result}"}}' for result in ("late", "quoted", "declined")]
Figures = dict[str, float]


class Experiments:
    """Each public method is one; they run in the order of `in_order`."""

    def __init__(self, market: Market) -> None:
        self._market, self._nodes = market, market.nodes
        self._clock = Clock(market.time_scale)

    def in_order(self) -> list[Callable[[], Awaitable[Figures]]]:
        cuts = [self.partition] if len(self._market.hosts) > 1 else []
        return [self.flood, self.idle, self.busy, *cuts, self.outage, self.audit, self.churn]

    async def flood(self) -> Figures:
        """Start half of the nodes, and then the others at once."""
        market, nodes, half = self._market, self._nodes, len(self._nodes) // 2
        await market.start_ledger()
        await market.start(nodes[:1])
        await market.start(nodes[1:half])
        ready_s = await self._timed(market.start(nodes[half:]))
        return {"members_s": ready_s + await self._timed(market.until_known(nodes, alive=nodes))}

    async def idle(self) -> Figures:
        """Wait until the stake of the last decisions has come to rest, and measure."""
        await self._clock.sleep(CALM_S + self._market.episode.terms["unbonding_period_s"] + LEAD_S)
        return await self._costs(IDLE_S)

    async def busy(self) -> Figures:
        """Play the episode that the simulator has played."""
        episode, users = self._market.episode, self._users()
        costs, results = await asyncio.gather(self._costs(episode.arrivals_until_s), users.play(episode.demand, episode.horizon_s))
        if len(results) < len(episode.demand):
            raise UserError(f"this host is too busy: it sent {len(results)} of {len(episode.demand)} requests; use fewer --nodes")
        ends = [[getattr(result, name) for result in results] for name in ("latency_s", "ttft_s", "status")]
        index = {node.id: k for k, node in enumerate(self._nodes)}
        table = rows(episode.demand, [index.get(result.executor, -1) for result in results], *ends)
        [replays] = episode.played.values()
        live, *simulated = (measure(one, horizon_s=episode.horizon_s) for one in (table, *(replay.rows for replay in replays)))
        attained = [one["slo_attainment"] for one in simulated]
        late, quoted, declined = [await self._market.total(metric) for metric in QUOTES]
        return costs | {
            "requests": len(results),
            "attainment": live["slo_attainment"],
            "simulated": mean(attained),
            "simulated_least": min(attained),
            "simulated_most": max(attained),
            "delegated": live["delegated_share"],
            "simulated_delegated": mean(one["delegated_share"] for one in simulated),
            "late_quotes": late / max(late + quoted + declined, 1.0),
            "timer_lag_ms": users.punctuality.p99_ms,
        }

    async def partition(self) -> Figures:
        """Cut the ledger's region off from the two others."""
        market, region = self._market, self._market.ledger_host.region
        hosts = [market.ledger_host, *market.hosts]
        near, far = ([node for node in self._nodes if (node.host.region == region) == side] for side in (True, False))
        async with self._with_users() as found:
            for host in hosts:
                host.cut_off([other for other in hosts if (other.region == region) != (host.region == region)])
            noticed = asyncio.gather(market.until_known(near, lost=far), market.until_known(far, lost=near))
            found["known_s"] = await self._timed(noticed)
            await self._clock.sleep(PARTITION_S - found["known_s"])
            for host in hosts:
                host.cut_off([])
            found["healed_s"] = await self._timed(market.until_known(self._nodes, alive=self._nodes))
        return found

    async def outage(self) -> Figures:
        """Switch the ledger's host off, and on again."""
        market = self._market
        async with self._with_users() as found:
            market.ledger_host.power_off()
            await self._clock.sleep(OUTAGE_S)
            market.ledger_host.power_on()
            found["back_s"] = await self._timed(market.start_ledger())
            settled = await market.total(SETTLED)
            await self._clock.sleep(LEAD_S)
        return found | {"settled_after": await market.total(SETTLED) - settled}

    async def audit(self) -> Figures:
        """Wait until no credit is in escrow, and verify the whole journal."""
        market = self._market
        url = f"{market.ledger_url}{PREFIX}accounts"
        page = await market.until(url, lambda page: not any(escrow for *_, escrow in page["accounts"].values()))
        report = await audit_url(market.client, market.ledger_url)
        return {
            "entries": report.entries,
            "lost_micro": len(self._nodes) * report.genesis.endowment_micro - sum(map(sum, page["accounts"].values())),
            "unexpected_errors": await market.total("wwwserve_unexpected_errors_total"),
        }

    async def churn(self) -> Figures:
        """Kill a node, and start a new one in its place."""
        market, (*others, last) = self._market, self._nodes
        last.process.kill()
        crash_s = await self._timed(market.until_known(others, lost=[last]))
        shutil.rmtree(last.data_dir)
        await market.start([last])
        return {"crash_s": crash_s, "join_s": await self._timed(market.until_known(others, alive=[last]))}

    async def _timed(self, work: Awaitable[object]) -> float:
        begun_s = self._clock.now()
        await work
        return self._clock.now() - begun_s

    def _users(self) -> LoadGenerator:
        """Answers come whole: the tokens of thousands of streams would need more cores than all else."""
        targets = [Target(node.url, None) for node in self._nodes]
        return LoadGenerator(targets, self._market.client, self._clock, stream=False, clients=OrdinaryClients())

    @asynccontextmanager
    async def _with_users(self) -> AsyncIterator[Figures]:
        """Send short, urgent requests to all nodes, from before the context to its end; add what became of them to its figures."""
        self._market.switch_policy(DELEGATE_ALL)
        found: Figures = {}
        nodes, tier, is_over = len(self._nodes), TIER_NAMES.index("priority"), False
        slo_s, size = self._market.episode.places[0].slo_s[tier], (ASKED_TOKENS,) * 3
        client = ClientSpec(application=1, max_tokens=ASKED_TOKENS)
        asks = (RequestSpec(k * ASK_EVERY_S / nodes, k % nodes, *size, slo_s, tier, client=client) for k in count())
        playing = asyncio.create_task(self._users().play(takewhile(lambda _: not is_over, asks), math.inf))
        await self._clock.sleep(LEAD_S)
        yield found
        is_over = True
        results = await playing
        found["requests"] = len(results)
        found["answered"] = mean(result.status == FINISHED for result in results)
        found["in_time"] = mean(result.latency_s <= slo_s for result in results)
        found["delegated"] = mean(result.executor not in {"", self._nodes[k % nodes].id} for k, result in enumerate(results))

    async def _costs(self, span_s: float) -> Figures:
        """Measure what the mean node takes, and what the ledger does, a second."""
        market, connections = self._market, 0
        settled = await market.total(SETTLED)
        before, begun_s = await asyncio.to_thread(self._counters), self._clock.now()
        for _ in range(SAMPLES):
            await self._clock.sleep(span_s / SAMPLES)
            connections += await asyncio.to_thread(lambda: sum(host.connections() for host in market.hosts))
        after, span_s = await asyncio.to_thread(self._counters), self._clock.now() - begun_s
        return {name: (after[name] - before[name]) / span_s for name in before} | {
            "memory_bytes": mean(resident_bytes("VmRSS", node.process.pid) for node in self._nodes),
            "connections": connections / SAMPLES / len(self._nodes),
            "settlements": (await market.total(SETTLED) - settled) / span_s,
        }

    def _counters(self) -> Figures:
        market, nodes = self._market, self._nodes
        from_ledger, from_peers = map(sum, zip(*(host.counted() for host in market.hosts), strict=True))
        return {
            "cpu": mean(cpu_s(node.process.pid) for node in nodes),
            "ledger_bytes": from_ledger / len(nodes),
            "peer_bytes": from_peers / len(nodes),
            "log_bytes": sum(file.stat().st_size for node in nodes for file in node.data_dir.glob("event_log*")) / len(nodes),
            "ledger_cpu": sum(map(cpu_s, market.ledger_host.pids())),
        }
