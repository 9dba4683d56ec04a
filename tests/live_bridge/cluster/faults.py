"""The faults. Each draws its victim and its length from `rng`, and returns when it is over.

A fault declares what it takes down with `cluster.outage`. The invariants excuse nothing else.
"""

import asyncio
import logging
import time
from pathlib import Path

LOG = logging.getLogger(__name__)
FAULTS = {}
MAX_SKEW_S = 12
"""Two clocks then agree within peers.signature_ttl_s, as the manual requires."""


def fault(function):
    FAULTS[function.__name__] = function
    return function


async def some_time(rng):
    """Wait for less or more than it takes peers to notice an outage."""
    await asyncio.sleep(rng.choice((1, 8, 40)) * rng.uniform(0.7, 1.3))


async def kill_and_start(cluster, rng, victim):
    async with victim.lock:
        with cluster.outage("crash", victim):
            victim.process.kill()
            await some_time(rng)
            await victim.start()


async def freeze_and_thaw(cluster, rng, victim):
    async with victim.lock:
        with cluster.outage("freeze", victim):
            victim.process.freeze()
            await some_time(rng)
            victim.process.thaw()


@fault
async def crash(cluster, rng):
    await kill_and_start(cluster, rng, rng.choice(cluster.victims))


@fault
async def freeze(cluster, rng):
    await freeze_and_thaw(cluster, rng, rng.choice(cluster.victims))


@fault
async def restart(cluster, rng):
    member = rng.choice(cluster.victims)
    async with member.lock:
        with cluster.outage("restart", member):
            await member.stop()
            await member.start()


@fault
async def restore(cluster, rng):
    """Back a node up, lose its disk later, and start it from the backup."""
    member = rng.choice(cluster.victims)
    backup_s = time.monotonic()
    backup = Path(f"{member.name}-backup-{backup_s:.3f}")
    await member.back_up(backup)
    await some_time(rng)
    async with member.lock:
        with cluster.outage("restore", member):
            member.process.kill()
            member.lost_periods.append((backup_s, time.monotonic()))
            member.data_dir.rename(f"{member.name}-lost-{len(member.lost_periods)}")
            backup.rename(member.data_dir)
            await asyncio.sleep(1)
            await member.start()


@fault
async def partition(cluster, rng):
    one, other = rng.sample(cluster.victims, 2)
    with cluster.outage("partition", one, other), cluster.kernel.network.cut(one.host, other.host):
        await some_time(rng)


@fault
async def skew_clock(cluster, rng):
    host = rng.choice(cluster.victims).host
    host.clock_offset_s = rng.uniform(-MAX_SKEW_S, MAX_SKEW_S)
    LOG.info("FAULT the clock of %s is off by %.1f s from now on", host.name, host.clock_offset_s)


@fault
async def crash_engine(cluster, rng):
    await kill_and_start(cluster, rng, rng.choice(cluster.members).engine)


@fault
async def freeze_engine(cluster, rng):
    await freeze_and_thaw(cluster, rng, rng.choice(cluster.members).engine)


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
async def hang_up(cluster, rng):
    LOG.info("FAULT half of the waiting users hang up")
    for task in cluster.request_tasks:
        if not task.done() and rng.random() < 0.5:
            task.cancel()
