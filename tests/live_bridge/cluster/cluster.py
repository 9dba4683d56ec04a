"""An invite-only network of real nodes, with users and overlapping faults that one seed chooses."""

import asyncio
import hashlib
import logging
import math
import random
import time
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from live_bridge.config import load_terms
from live_bridge.http.client import HttpClient
from wwwserve.agents.policies import input_drift

from .hooks import record_escrows
from .members import Member
from .users import SLO_S, UserRequest

LOG = logging.getLogger(__name__)
MODELS = ("alpha", "beta")
ESCROW_TTL_S = 120
SETTINGS = {
    **{f"slo_s.{tier}": seconds for tier, seconds in SLO_S.items()},
    "ledger.escrow_ttl_s": ESCROW_TTL_S,
    "engine.learn_profile": False,  # a fake engine has exactly its profile
    "engine.metrics_interval_s": 2,
}
POLICIES = {
    "default": {},
    "ppo_router": {"policy": "ppo_router", "capacity.reserve": "fallback"},
    "constant": {"policy": "constant:4-1-4"},  # accepts all work
}
RELEASED_BY_POLICY = {"engine.release": "sleep", "engine.cost_per_hour": 2}
ON_DEMAND = {"engine.release": "sleep", "engine.release_after_idle_s": 3}
DRIFT_WINDOW_S = 10
"""In place of five minutes, so that handovers happen among the faults. The users' requests are unlike any training."""
MEETING_S = 10
IMPATIENCE_S = 2
INCIDENT_GAP_S = (15, 45)
INCIDENT_S = 6
"""The faults of one incident begin within this time."""


@dataclass
class Outage:
    kind: str
    parts: set  # a member, an engine, or the two members of a link
    start_s: float
    end_s: float = math.inf


class ClusterLog(logging.FileHandler):
    """Writes all hosts' logs to one file, collects the exceptions in them, and counts handovers."""

    STANDARD_FIELDS = frozenset(vars(logging.makeLogRecord({}))) | {"message"}

    def __init__(self, kernel):
        super().__init__("cluster.log")
        self.setFormatter(logging.Formatter("%(levelname)s %(message)s"))
        self.exceptions = []
        self.handovers = self.returns = 0
        self._kernel = kernel

    def format(self, record):
        fields = [f"{key}={value}" for key, value in vars(record).items() if key not in self.STANDARD_FIELDS]
        line = " ".join([f"{self._kernel.now_s:.3f}", self._kernel.current.host.name, super().format(record), *fields])
        self.handovers += "policy: the default provider" in line
        self.returns += "policy: the handover has ended" in line
        if record.exc_info:
            self.exceptions.append(line)
        return line


class SimulatedCluster:
    """Keeps its files in the working directory. Members serve the models in turn, and their users ask for any of them."""

    def __init__(self, kernel, seed, nodes, market, escrow_sellers, policy):
        self.kernel = kernel
        self.log = ClusterLog(kernel)
        self.requests = []
        self.request_tasks = []
        self.outages = []
        self.impatient_spells = 0
        self.members = []
        self.prices = {}  # credits per million tokens by member, if the market lets owners set them
        self.escrow_sellers = set()  # the cheapest ones, so that they get work
        self.escrow_requests = record_escrows()
        self.successor = None
        self.takeover_lock = asyncio.Lock()
        self.terms = load_terms(market)
        self._seed = seed
        self._client = HttpClient()
        rng = self._rng("members")
        for index, rank in enumerate(rng.sample(range(nodes), nodes)):
            is_public = index == 0 or rng.random() < 0.6
            settings = SETTINGS | POLICIES[policy] | {"market": market}
            if policy != "constant":
                settings |= rng.choice([ON_DEMAND, RELEASED_BY_POLICY if market == "open" else {}])
            member = Member(kernel, index, MODELS[index % len(MODELS)], settings, is_public=is_public)
            if market == "open":
                price = self.prices[member] = 10 + 400 * rank
                member.settings["trade.price"] = [{"prompt": price, "output": price}]
            if rank < escrow_sellers:
                self.escrow_sellers.add(member)
                member.settings["trade.max_uncleared"] = 0
            self.members.append(member)
        self.keepers = [self.members[0]]  # in the order of their takeovers
        logging.basicConfig(level=logging.INFO, handlers=[self.log])

    @property
    def keeper(self):
        return self.keepers[-1]

    def serve_as_trained(self):
        input_drift._WINDOW_S = DRIFT_WINDOW_S
        for member in self.members:
            member.settings["capacity.as_trained"] = True

    def _rng(self, purpose):
        return random.Random(f"{purpose} {self._seed}")

    async def start(self):
        for member in self.members:
            if member is not self.keeper:
                member.settings["join"] = [await self.keeper.command("invite", 3600.0)]
            await member.engine.start()
            await member.start()
        await self.name_successor(self._rng("successor"))
        await asyncio.sleep(MEETING_S)

    async def name_successor(self, rng):
        candidates = [member for member in self.members if member.is_public and member is not self.keeper]
        if candidates:
            self.successor = rng.choice(candidates)
            async with self.keeper.lock:
                LOG.info("%s", await self.keeper.command("successor", self.successor.name))

    async def run(self, minutes, faults, rate):
        """Return when all faults and requests have ended. `rate` is in requests per second, without bursts."""
        users = asyncio.create_task(self._send_requests(rate))
        rng = self._rng("faults")
        async with asyncio.TaskGroup() as group:
            group.create_task(asyncio.sleep(60 * minutes))
            incident_s = 0.0
            while faults and incident_s < 60 * minutes:
                for fault in rng.choices(faults, k=rng.randint(2, 4)):
                    delay_s = incident_s + rng.uniform(0, INCIDENT_S)
                    group.create_task(self._inject(fault, delay_s, random.Random(rng.random())))
                incident_s += rng.uniform(*INCIDENT_GAP_S)
        users.cancel()
        while not all(task.done() for task in self.request_tasks):
            await asyncio.gather(*self.request_tasks)

    async def _inject(self, fault, delay_s, rng):
        await asyncio.sleep(delay_s)
        await fault(self, rng)

    async def _send_requests(self, rate):
        rng = self._rng(f"users {len(self.requests)}")
        while True:
            await asyncio.sleep(rng.expovariate(rate / 4 if self.impatient_spells else rate))
            self.send(
                rng.choice(self.members),
                rng.choice(MODELS),
                tokens=rng.randint(10, 150),
                is_streamed=rng.random() < 0.5,
                tier=rng.choice(list(SLO_S)),
                patience_s=IMPATIENCE_S if self.impatient_spells else None,
            )

    def send(self, origin, model, **options):
        """Return a task whose result is the ended request. Cancel it to hang up."""
        request = UserRequest(len(self.requests), origin, model, **options)
        task = asyncio.create_task(self._ask(request))
        self.requests.append(request)
        self.request_tasks.append(task)
        return task

    async def _ask(self, request):
        """A client that has timed out asks again, and then waits."""
        await request.send(self._client)
        if request.patience_s and request.has_hung_up:
            self.send(request.origin, request.model, tokens=request.tokens, is_streamed=request.is_streamed, tier=request.tier)
        return request

    @contextmanager
    def outage(self, kind, *parts):
        outage = Outage(kind, set(parts), time.monotonic())
        self.outages.append(outage)
        names = " and ".join(part.name for part in parts)
        LOG.info("FAULT %s of %s begins", kind, names)
        yield
        outage.end_s = time.monotonic()
        LOG.info("FAULT %s of %s ends", kind, names)

    def outages_of(self, parts, start_s, end_s):
        """Return the outages of these members and engines, and of the links between them, that overlap a period."""
        return [one for one in self.outages if one.parts <= parts and one.start_s <= end_s and one.end_s >= start_s]

    def relays(self, one, other):
        """Return the members that can link two others, if those need it."""
        if one is other or one.is_public or other.is_public:
            return set()
        return {member for member in self.members if member.is_public}

    def digest(self):
        """Hash the event logs, the ledger's journal and all answers."""
        logs = [path.read_bytes() for path in sorted(Path().glob("*/event_log*.jsonl"))]
        journal = self.keeper.table("ledger", "journal")
        answers = [(request.ended_s, request.body) for request in self.requests]
        return hashlib.sha256(b"".join(logs) + repr((journal, answers)).encode()).hexdigest()[:16]
