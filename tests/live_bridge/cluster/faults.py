"""The faults. Each draws its victim and its length from `rng`, and returns when it is over.

A fault declares what it takes down with `cluster.outage`. The invariants excuse nothing else.
"""

import asyncio
import logging
import time
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path

from live_bridge.ledger.own_ledger import KEY
from live_bridge.network.roster import Roster

LOG = logging.getLogger(__name__)
FAULTS = {}
SPARSE_RATE = 0.03  # requests per second
MAX_SKEW_S = 12
"""Two clocks then agree within peers.signature_ttl_s, as the manual requires."""


def fault(function):
    FAULTS[function.__name__] = function
    return function


async def some_time(rng):
    """Wait for less or more than it takes peers to notice an outage."""
    await asyncio.sleep(rng.choice((1, 8, 40)) * rng.uniform(0.7, 1.3))


def choose_member(cluster, rng):
    """The keeper is twice as likely as any other."""
    return rng.choice([cluster.keeper, *cluster.members])


@asynccontextmanager
async def killed(cluster, victim):
    async with victim.lock:
        with cluster.outage("crash", victim):
            victim.process.kill()
            yield
            await victim.start()


@asynccontextmanager
async def frozen(cluster, victim):
    async with victim.lock:
        with cluster.outage("freeze", victim):
            victim.process.freeze()
            yield
            victim.process.thaw()


@asynccontextmanager
async def isolated(cluster, member, others=None):
    """Cut a member's links to some others, by default to all."""
    with ExitStack() as cuts:
        for other in others or cluster.members:
            if other is not member:
                cuts.enter_context(cluster.outage("partition", member, other))
                cuts.enter_context(cluster.kernel.network.cut(member.host, other.host))
        yield


@fault
async def crash(cluster, rng):
    async with killed(cluster, choose_member(cluster, rng)):
        await some_time(rng)


@fault
async def freeze(cluster, rng):
    async with frozen(cluster, choose_member(cluster, rng)):
        await some_time(rng)


async def restart_now(cluster, member):
    with cluster.outage("restart", member):
        await member.stop()
        await member.start()


@fault
async def restart(cluster, rng):
    member = choose_member(cluster, rng)
    async with member.lock:
        await restart_now(cluster, member)


@fault
async def restore(cluster, rng):
    """Back a node up, lose its disk later, and start it from the backup."""
    member = choose_member(cluster, rng)
    backup_s = time.monotonic()
    backup = Path(f"{member.name}-backup-{backup_s:.3f}")
    await member.back_up(backup)
    await some_time(rng)
    async with member.lock:
        if member is cluster.keeper and not (backup / KEY).exists():
            return  # a keeper needs a backup from after it became the successor
        with cluster.outage("restore", member):
            member.process.kill()
            member.lost_periods.append((backup_s, time.monotonic()))
            member.data_dir.rename(f"{member.name}-lost-{len(member.lost_periods)}")
            backup.rename(member.data_dir)
            await asyncio.sleep(1)
            await member.start()


@fault
async def partition(cluster, rng):
    member = choose_member(cluster, rng)
    others = [other for other in cluster.members if other is not member]
    async with isolated(cluster, member, rng.sample(others, rng.randint(1, len(others)))):
        await some_time(rng)


@fault
async def takeover(cluster, rng):
    """The successor replaces a keeper that returns later. An isolated one goes on writing its own ledger until then."""
    async with cluster.takeover_lock:
        async with rng.choice((killed, frozen, isolated))(cluster, cluster.keeper):
            await asyncio.sleep(rng.uniform(1, 15))
            if cluster.successor:
                await take_over(cluster)
            await some_time(rng)
        await cluster.name_successor(rng)


async def take_over(cluster):
    """Another fault may have kept the successor from learning of its role, or from getting the key."""
    successor = cluster.successor
    async with successor.lock:
        if Roster.load(successor.data_dir).successor == successor.id and (successor.data_dir / KEY).exists():
            LOG.info("FAULT takeover by %s: %s", successor.name, await successor.command("takeover", True))
            cluster.keepers.append(successor)


async def long_outage(cluster, minutes):
    """The keeper is down for a long time. After three quarters of it, all others crash and restart."""
    async with killed(cluster, cluster.keeper):
        await cluster.run(0.75 * minutes, [], SPARSE_RATE)
        for member in cluster.members:
            if member is not cluster.keeper:
                async with killed(cluster, member):
                    await asyncio.sleep(1)
        await cluster.run(0.25 * minutes, [], SPARSE_RATE)


@fault
async def skew_clock(cluster, rng):
    host = choose_member(cluster, rng).host
    host.clock_offset_s = rng.uniform(-MAX_SKEW_S, MAX_SKEW_S)
    LOG.info("FAULT the clock of %s is off by %.1f s from now on", host.name, host.clock_offset_s)


@fault
async def crash_engine(cluster, rng):
    async with killed(cluster, rng.choice(cluster.members).engine):
        await some_time(rng)


@fault
async def freeze_engine(cluster, rng):
    async with frozen(cluster, rng.choice(cluster.members).engine):
        await some_time(rng)


@fault
async def stall_engine(cluster, rng):
    engine = rng.choice(cluster.members).engine
    async with engine.lock:
        engine.is_stalled = True
        with cluster.outage("stall", engine):
            await some_time(rng)
        engine.is_stalled = False


@fault
async def refuse(cluster, rng):
    """An engine that seems healthy answers every request with an error."""
    engine = rng.choice(cluster.members).engine
    async with engine.lock:
        engine.error_status = rng.choice((404, 500, 503))
        with cluster.outage(f"status {engine.error_status}", engine):
            await some_time(rng)
        engine.error_status = None


@fault
async def burst(cluster, rng):
    """A batch client sends many requests at once. One engine has room for all of them."""
    origin = rng.choice(cluster.members)
    model = rng.choice(cluster.members).model
    count = rng.randint(15, 35)
    LOG.info("FAULT burst of %d requests for %s at %s", count, model, origin.name)
    for _ in range(count):
        cluster.send(origin, model, tokens=rng.randint(100, 300))
        await asyncio.sleep(rng.expovariate(20))


@fault
async def give_up(cluster, rng):
    LOG.info("FAULT few clients ask; they time out before an engine wakes, and ask again")
    cluster.impatient_spells += 1
    await asyncio.sleep(rng.uniform(60, 120))
    cluster.impatient_spells -= 1


@fault
async def hang_up(cluster, rng):
    LOG.info("FAULT half of the waiting users hang up")
    for task in cluster.request_tasks:
        if not task.done() and rng.random() < 0.5:
            task.cancel()
