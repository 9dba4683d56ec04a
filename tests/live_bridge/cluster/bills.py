"""Three owners pool their machines over a month's end, with events from a seed. Each bill must match what happened.

Nodes and machines run for some minutes on each day, and are off in between.
"""

import argparse
import asyncio
import calendar
import gc
import io
import logging
import math
import random
import time
from collections import Counter
from contextlib import closing, redirect_stderr

from live_bridge.http.client import HttpClient
from live_bridge.node.stored_settings import command_settings
from live_bridge.observability import usage
from live_bridge.trade import settlement, statement
from live_bridge.trade.accountant import SAVE_S
from live_bridge.trade.books import Books
from wwwserve.agents.policies.training_terms import DEFAULT_RATE

from .cluster import ClusterLog
from .rented import SILENCE_S, Order, Owner, connect_commands

LOG = logging.getLogger(__name__)
SHIFTS = {(2027, 1, 30, 12, 0, 0): 60, (2027, 1, 31, 23, 55, 0): 540}
"""Seconds of traffic, by the time in UTC at which it begins."""
MONTHS = "2027-01", "2027-02"
RARE_S = 540
USE_S = 600
"""The time over which the manual averages the shares of use."""
SWITCH_S = 4
"""Of a machine's rent, by which the books may be off at each start and stop."""
ESTIMATED, FIRST_TOKENS = 0.25, 100
"""By this share, the count of a closed request's tokens may be off. It may also lack those of about a second."""
FAIRNESS = 0.05
"""By this share of the pool's rent, an owner's outlay may differ from its share by use."""


class Pool:
    def __init__(self, kernel, seed):
        self.kernel = kernel
        self.log = ClusterLog(kernel)
        self.orders = []
        self.events = Counter()
        self._rng = rng = random.Random(f"pool {seed}")
        self._client = HttpClient()
        self._tasks = []
        host, needless, tokens_per_event = rng.randrange(3), rng.choice((0, 0, 2)), rng.choice((1, 4))
        self.owners = []
        for index in range(3):
            rents = [rng.uniform(10, 20)] * (1 + needless) if index == host else [rng.uniform(30, 60)]
            can_stop = index != host or not (needless or rng.random() < 0.5)
            self.owners.append(
                Owner(kernel, index, rents, can_stop=can_stop, tokens_per_event=tokens_per_event, orders=self.orders)
            )
        self.guests = [owner for index, owner in enumerate(self.owners) if index != host]
        self.rare_guest = self.guests[0] if rng.random() < 0.2 else None  # then the only user on the second day
        self._gap_s = {owner: rng.uniform(15, 60) for owner in self.owners}
        connect_commands(self.owners)
        logging.basicConfig(level=logging.INFO, handlers=[self.log])

    def month_of(self, at_s):
        return time.strftime("%Y-%m", time.gmtime(self.kernel.epoch_s + at_s))

    async def run(self):
        for day, (start, seconds) in enumerate(SHIFTS.items()):
            if day:
                await self._end_day()
            await asyncio.sleep(calendar.timegm(start) - time.time())
            await self._begin_day()
            async with asyncio.TaskGroup() as group:
                for owner in self.owners:
                    group.create_task(self._use(owner, seconds, is_rare=bool(day and self.rare_guest)))
                if day:
                    group.create_task(self._suffer(seconds))
            await asyncio.gather(*self._tasks)
            for guest in self.guests:  # a purchase carries the standby charge that is due
                await self._send(Order(guest, guest.keys[0], 20))
        await asyncio.sleep(5)

    async def _begin_day(self):
        keeper = self.owners[0]
        for owner in self.owners:
            for machine in owner.machines:
                machine.start(0)
            if owner is not keeper and "join" not in owner.settings:
                owner.settings["join"] = [await keeper.command("invite", 3600.0)]
            await owner.start()
        await asyncio.sleep(5)

    async def _end_day(self):
        for owner in reversed(self.owners):
            await owner.stop()
            for machine in owner.machines:
                machine.stop()
        gc.collect()

    def _send(self, order):
        self.orders.append(order)
        self._tasks.append(asyncio.create_task(order.send(self._client, len(self.orders) - 1)))
        return self._tasks[-1]

    async def _use(self, owner, seconds, *, is_rare):
        rng, until_s = random.Random(self._rng.random()), time.monotonic() + seconds
        if is_rare:
            for gap_s in [10] * 12 + [RARE_S] if owner is self.rare_guest else []:
                await self._send(Order(owner, owner.keys[0], 100))
                await asyncio.sleep(gap_s)
            return
        while time.monotonic() < until_s:
            order = Order(owner, rng.choice(owner.keys), rng.randint(40, 200), is_streamed=rng.random() < 0.5)
            if rng.random() < 0.15:
                order.tokens, order.patience_s = 4000, rng.uniform(8, 12)
            elif rng.random() < 0.15:
                order.samples = 4
            if owner.up:
                self._send(order)
            await asyncio.sleep(min(rng.expovariate(1 / self._gap_s[owner]), until_s - time.monotonic()))

    async def _suffer(self, seconds):
        """One event at a time, since two wrong clocks would confirm each other."""
        rng = random.Random(self._rng.random())
        events = rng.sample([self._crash, self._lose_machine, self._fill_disk, self._jump_clock], 0 if self.rare_guest else 3)
        if not self.rare_guest and rng.random() < 0.5:
            events.append(self._leave)
        begun_s = time.monotonic()
        for number, event in enumerate(events):
            await asyncio.sleep(begun_s + (number + rng.uniform(1, 1.8)) * seconds / 5.5 - time.monotonic())
            LOG.info("EVENT %s", event.__name__)
            self.events[event.__name__.lstrip("_")] += 1
            await event(rng)

    async def _crash(self, rng):
        owner = rng.choice(self.owners)
        owner.crash()
        await asyncio.sleep(rng.uniform(2, 30))
        await owner.start()

    async def _lose_machine(self, rng):
        """The cloud takes a machine away, and refuses to start it again for a while."""
        owners = [owner for owner in self.owners if owner.can_stop]
        owner = max(owners, key=lambda one: bool(one.machines[0].on))
        [machine] = owner.machines
        owner.failing.begin()
        machine.is_refused = True
        machine.stop()
        await asyncio.sleep(rng.uniform(50, 80))
        machine.is_refused = False
        owner.failing.end()

    async def _fill_disk(self, rng):
        owner = rng.choice(self.owners)
        owner.host.is_disk_full = True
        await asyncio.sleep(rng.uniform(30, 80))
        self.bills_on_full_disk = owner, time.monotonic(), await read_usage(owner, None)
        owner.host.is_disk_full = False
        await asyncio.sleep(SAVE_S + 1)

    async def _jump_clock(self, rng):
        owner = rng.choice(self.owners)
        owner.host.clock_error_s = rng.choice((-40, 40)) * 86_400
        await self._send(Order(owner, owner.keys[1], 600))
        await asyncio.sleep(rng.uniform(5, 20))
        owner.host.clock_error_s = 0

    async def _leave(self, rng):
        owner = rng.choice([guest for guest in self.guests if guest is not self.owners[0]])
        await self._send(Order(owner, owner.keys[0], 20))
        owner.left_s = time.monotonic()
        await owner.command("leave")

    # -- the truth

    def seconds(self, month=None):
        """Yield the middle of each second in which a node has run."""
        periods = [period for owner in self.owners for period in owner.up.periods]
        whole = {at_s for start_s, end_s in periods for at_s in range(int(start_s), math.ceil(min(end_s, time.monotonic())))}
        return [at_s + 0.5 for at_s in sorted(whole) if month in (None, self.month_of(at_s))]

    def rent(self, owner, month=None, until_s=math.inf):
        """While its node has run: one that is down books nothing."""
        up = [at_s for at_s in self.seconds(month) if at_s in owner.up and at_s < until_s]
        return sum(machine.rent / 3600 for machine in owner.machines for at_s in up if at_s in machine.on)

    def rent_tolerance(self, owner):
        """A node notices after SILENCE_S that a machine is gone, and a crash loses the latest seconds."""
        switches = sum(SWITCH_S * len(machine.on.periods) * machine.rent for machine in owner.machines)
        unknown_s = (SAVE_S + SWITCH_S) * len(owner.crashes) + (SILENCE_S + 3 * SWITCH_S) * len(owner.failing.periods)
        return (switches + unknown_s * sum(machine.rent for machine in owner.machines)) / 3600

    def tokens(self, orders, month=None):
        """Return the least and the most output tokens that a bill may have for these requests."""
        least = most = 0.0
        for order in orders:
            months = {self.month_of(order.sent_s - 1), self.month_of(order.ended_s + 1)}
            if month is None or month in months:
                crashes = [at_s for owner in {order.owner, *order.executors} for at_s in owner.crashes]
                is_lost = any(order.sent_s <= at_s <= order.ended_s + 3 for at_s in crashes)
                error = 0.0 if order.is_complete else ESTIMATED
                is_unknown = error and (order.made_tokens < FIRST_TOKENS or (order.has_awaited_start and not order.is_streamed))
                is_certain = not (is_lost or order.is_cut or is_unknown or (month and len(months) > 1))
                least += (1 - error) * order.made_tokens if is_certain else 0.0
                most += order.tokens * order.samples if order.is_cut or is_lost else (1 + error) * order.made_tokens
        return least, most

    def fair_outlays(self, *, must_serve):
        """Each pays its own machines, and those without one share the rent of the cheapest, by their recent use.

        must_serve   a machine that is off or refused does not count as the cheapest; members cannot tell whether it would start
        """
        outlays = Counter({owner: self.rent(owner) for owner in self.owners})
        for at_s in self.seconds():
            members = [owner for owner in self.owners if at_s in owner.up and at_s < owner.left_s]
            rents = {one: one.machines[0].rent for one in members if any(at_s in machine.serving for machine in one.machines)}
            cheapest = min((one.machines[0].rent for one in (rents if must_serve else members)), default=0.0)
            use = Counter()
            for order in self.orders:
                if order.owner in members and order.ended_s < at_s:
                    use[order.owner] += order.made_tokens * math.exp((order.ended_s - at_s) / USE_S)
            for guest in members if use.total() else ():
                if at_s not in guest.failing and not any(at_s in machine.on for machine in guest.machines):
                    for host, rent in rents.items():
                        share = use[guest] / use.total() * cheapest * rent / sum(rents.values()) / 3600
                        outlays[guest] += share
                        outlays[host] -= share
        return outlays


def arguments(owner, month):
    return argparse.Namespace(since=month, until=month, data_dir=owner.data_dir, config=None)


async def read_statement(owner, month):
    """Return the summary, and the output tokens that it has traded with each peer."""
    period = statement.parse_period(arguments(owner, month))
    with closing(Books(owner.data_dir)) as books:
        read = await statement.read_statement(command_settings(None, owner.data_dir), owner.data_dir, books, *period)
        rate = await statement.network_rate(None, owner.data_dir, read.genesis)
        column = 1 + statement.COUNTS.index("output_tokens")
        return read.summary(rate), Counter({row[0].split(" ")[0]: int(row[column]) for row in read.rows(["peer"])})


async def read_usage(owner, month):
    """Return each key's line, and the outlay."""
    report, outlay = await usage.read_own(arguments(owner, month), command_settings(None, owner.data_dir), owner.data_dir)
    return {line.names[0]: line for line in usage.share_outlay(report.rows, outlay, has_models=False)}, outlay


async def statements_have_the_rent_and_the_tokens(pool):
    for owner in pool.owners:
        for month in MONTHS:
            summary, traded = await read_statement(owner, month)
            if abs(summary["gpu_cost"] - pool.rent(owner, month)) > pool.rent_tolerance(owner):
                yield f"{owner.name}, {month}: rent {summary['gpu_cost']:.3f}, truly {pool.rent(owner, month):.3f}"
            for peer in pool.owners:
                between = [one for one in pool.orders if any({one.owner, other} == {owner, peer} for other in one.executors)]
                least, most = pool.tokens(between, month)
                if peer is not owner and not least <= traded[peer.name] <= most:
                    yield f"{owner.name}, {month}: {traded[peer.name]} tokens with {peer.name}, truly {least:.0f} to {most:.0f}"


def standby_due(owner):
    """Return the charges that no purchase has carried yet, in currency. They stay due at a host that gets no further request."""
    with closing(Books(owner.data_dir)) as books:
        dues = books.standby_accounts().items()
    return sum(-due if is_sale else due for (peer, is_sale), due in dues if peer != owner.id) / DEFAULT_RATE


async def outlays_follow_the_use(pool):
    fair = [pool.fair_outlays(must_serve=must_serve) for must_serve in (False, True)]
    for owner in pool.owners:
        summary, _ = await read_statement(owner, None)
        alone = sum(machine.rent for machine in owner.machines) * sum(at_s in owner.up for at_s in pool.seconds()) / 3600
        shared = sum(pool.rent(one) / len(one.machines) for one in pool.owners)
        least, most = sorted(outlays[owner] for outlays in fair)
        paid = sorted((summary["outlay"], summary["outlay"] + standby_due(owner)))
        if max(least - paid[1], paid[0] - most) > FAIRNESS * shared + pool.rent_tolerance(owner):
            yield f"{owner.name}: outlay {summary['outlay']:.3f}, by use {least:.3f} to {most:.3f}"
        if summary["outlay"] > alone + pool.rent_tolerance(owner):
            yield f"{owner.name}: outlay {summary['outlay']:.3f}, alone {alone:.3f}"


async def keys_pay_by_their_tokens(pool):
    for owner in pool.owners:
        for month in MONTHS:
            lines, outlay = await read_usage(owner, month)
            total = sum(sum(line.counts[-2:]) for line in lines.values())
            for key in owner.keys:
                least, most = pool.tokens([order for order in pool.orders if order.key == key], month)
                *_, prompts, outputs = lines[key].counts if key in lines else (0, 0)
                if not least <= outputs <= most:
                    yield f"{key}, {month}: {outputs} tokens, truly {least:.0f} to {most:.0f}"
                if outputs and abs(lines[key].outlay - outlay * (prompts + outputs) / total) > 0.011:
                    yield f"{key}, {month}: pays {lines[key].outlay} of {outlay} for {prompts + outputs} of {total} tokens"
    if "fill_disk" in pool.events:
        owner, at_s, (_, outlay) = pool.bills_on_full_disk
        if outlay is not None:
            yield f"{owner.name}: its disk was full at {at_s:.0f} s, yet it has split an outlay of {outlay}"


async def members_list_the_same_payments(pool):
    for month in (*MONTHS, None):
        lists = {owner: await settlement.read_settlement(arguments(owner, month), None, has_pool=True) for owner in pool.owners}
        keepers = lists[pool.owners[0]]
        for owner, own in lists.items():
            is_member = owner.left_s == math.inf
            expected = [keepers.cells(one) for one in keepers.due if is_member or owner.id in (one.payer, one.payee)]
            if [*map(own.cells, own.due)] != expected:
                yield f"{owner.name}, {month}: lists {[*map(own.cells, own.due)]}, and the keeper {expected}"
            for other in pool.owners if is_member else ():
                least, most = pool.tokens([one for one in pool.orders if one.owner is other and one.ended_s < other.left_s], month)
                use = own.uses.get(other.id)
                lost = sum(one.made_tokens for one in pool.orders for at_s in other.crashes if 0 < at_s - one.ended_s < SAVE_S + 3)
                if own.names.get(other.id) != other.name or use is None or use.output_tokens < least - lost:
                    yield f"{owner.name}, {month}: has {own.label(other.id)} with {use}, truly {least:.0f} to {most:.0f} tokens"


async def no_node_has_failed(pool):
    for line in pool.log.exceptions:
        yield line


CHECKS = (
    statements_have_the_rent_and_the_tokens,
    outlays_follow_the_use,
    keys_pay_by_their_tokens,
    members_list_the_same_payments,
    no_node_has_failed,
)


async def simulate(kernel, seed, _args):
    """Return a summary, and the violations by check."""
    gc.disable()  # finalizers must run at the same virtual times in each run
    pool = Pool(kernel, seed)
    with redirect_stderr(io.StringIO()):  # the commands' warnings
        await pool.run()
        for order in pool.orders:
            LOG.info("%s", order)
        violations = {check.__name__: [text async for text in check(pool)] for check in CHECKS}
    machines = sum(len(owner.machines) for owner in pool.owners)
    events = ["a rare guest"] if pool.rare_guest else [*pool.events]
    complete = sum(order.is_complete for order in pool.orders)
    return f"{machines} machines, {', '.join(events)}, {complete} of {len(pool.orders)} requests complete", violations
