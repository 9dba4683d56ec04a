"""Accidents of honest owners. A node must serve its own users through them, and trade again afterwards."""

import asyncio
import logging
import time
from contextlib import ExitStack, contextmanager

from live_bridge.trade.accountant import SAVE_S

from .faults import choose_member, fault, killed, restart_now, some_time

LOG = logging.getLogger(__name__)
DAY_S = 86_400
PAGE_BYTES = 4096
RECONNECT_S = 8
"""For a node that has started during an accident to reach its network, and so to take commands again."""


@contextmanager
def without_trade(cluster, kind, member, *, is_cut_off):
    """Declare that a member neither buys nor sells. One that is cut off also fails the others as their keeper or relay."""
    with ExitStack() as outages:
        for other in cluster.members:
            if other is not member:
                for parts in [(member, other)] if is_cut_off else [(member, other.engine), (member.engine, other)]:
                    outages.enter_context(cluster.outage(kind, *parts))
        yield


@fault
async def fill_disk(cluster, rng):
    """A node that restarts meanwhile loses what it could not write, and stays out of its network until it can."""
    member = choose_member(cluster, rng)
    restarts = rng.random() < 0.5
    async with member.lock:
        with without_trade(cluster, "full disk", member, is_cut_off=restarts or member is cluster.keeper):
            full_s = time.monotonic()
            member.host.is_disk_full = True
            await some_time(rng)
            if restarts:
                await restart_now(cluster, member)
                member.lost_periods.append((full_s, time.monotonic()))
                await some_time(rng)
            member.host.is_disk_full = False
            await asyncio.sleep(RECONNECT_S if restarts else 0)
        await asyncio.sleep(SAVE_S + 1)  # until the books have caught up, a crash would lose the same


@fault
async def damage_copy(cluster, rng):
    """A power cut empties, truncates or overwrites a copy of the ledger. Until it is replaced, its member needs the keeper."""
    async with cluster.takeover_lock:  # a successor cannot take over without its copy
        member = rng.choice([one for one in cluster.members if one is not cluster.keeper])
        async with killed(cluster, member):
            path = member.data_dir / "ledger.sqlite"
            if path.exists():
                content = path.read_bytes()
                start = rng.randrange(0, len(content) + 1, PAGE_BYTES)
                overwritten = content[:start] + bytes(PAGE_BYTES) + content[start + PAGE_BYTES :]
                path.write_bytes(rng.choice((b"", content[:start], overwritten)))
            await asyncio.sleep(1)
        with without_trade(cluster, "damaged copy", member, is_cut_off=False):
            while (await status_of(member))["ledger"]["copy_age_s"] is None:
                await asyncio.sleep(1)


async def status_of(member):
    async with member.lock:
        return await member.status()


@fault
async def jump_clock(cluster, rng):
    """A keeper's ledger follows a wrong clock that a second host confirms, so only one clock is wrong at a time."""
    member = choose_member(cluster, rng)
    restarts = rng.random() < 0.5
    async with cluster.takeover_lock, member.lock:
        is_keeper = member is cluster.keeper
        with without_trade(cluster, "wrong clock", member, is_cut_off=restarts and is_keeper):
            member.host.clock_error_s = rng.choice((-1, 1)) * rng.choice((2, 40, 400)) * DAY_S
            LOG.info("FAULT the clock of %s is off by %d days", member.name, member.host.clock_error_s / DAY_S)
            await some_time(rng)
            if restarts:
                await restart_now(cluster, member)
                await some_time(rng)
            member.host.clock_error_s = 0
            await asyncio.sleep(RECONNECT_S if restarts else 0)
