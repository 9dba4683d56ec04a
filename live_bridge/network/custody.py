"""What a member does for the ledger: the keeper runs it, the others copy it, and the successor also holds its key."""

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from live_bridge.context import NodeContext
from live_bridge.errors import UserError
from live_bridge.http.types import HttpError
from live_bridge.identity import Identity, load
from live_bridge.ledger.api import LedgerApi
from live_bridge.ledger.audit import AuditFailure
from live_bridge.ledger.chain import ChainEntry, ChainError, Genesis, genesis_entry, read_genesis
from live_bridge.ledger.client import read_entries, read_json
from live_bridge.ledger.copies import sync_file
from live_bridge.ledger.credit import CreditLines, format_credits
from live_bridge.ledger.local import LocalLedger, open_ledger
from live_bridge.ledger.own_ledger import FILE, KEY
from live_bridge.ledger.rate import SignedRate
from live_bridge.ledger.store import StoreError
from live_bridge.ledger.transactions import Line, TransactionSigner
from live_bridge.network.approvals import VoucherApprovals
from live_bridge.network.client import KEEPER, MemberClient
from live_bridge.network.mesh import Mesh
from live_bridge.network.replica import Replica
from live_bridge.node.factory import ledger_error
from live_bridge.private_files import write_private
from live_bridge.trade.debts import format_money

LEDGER_KEY = "/members/v1/ledger-key"
_FOLLOW_S = 0.5
"""Between two fetches of the successor. Other members fetch only when the ledger has named a new head."""


class Custody:
    def __init__(self, node: NodeContext, mesh: Mesh, client: MemberClient, warn: Callable[[str], None]) -> None:
        self._node, self._mesh, self._client, self._warn = node, mesh, client, warn
        self._data_dir = Path(node.settings.data_dir)
        self._lock = asyncio.Lock()
        self._follower: asyncio.Task[None] | None = None
        self._head: ChainEntry | None = None
        self._wake = asyncio.Event()
        self.copy: Replica | None = None
        self.ledger: LocalLedger | None = None
        self.api: LedgerApi | None = None
        self._granted: set[str] = set()  # members whose line is known to be set
        self.approvals = VoucherApprovals(mesh)

    @property
    def genesis(self) -> Genesis:
        return read_genesis(self._mesh.roster.genesis.encode())

    async def assume_role(self) -> None:
        """Run, follow or leave the ledger, as the roster says."""
        async with self._lock:
            mesh = self._mesh
            if mesh.roster.keeper == mesh.me:
                if self.ledger is None:
                    await self._open()
            elif self.ledger or not (mesh.roster.successor == mesh.me or self._node.settings.ledger.follow):
                await self.close()
            elif self._follower is None or self._follower.done():
                if self.copy is None:
                    self.copy = Replica(self._data_dir, self.genesis, partial(read_entries, self._client, KEEPER), self._warn)
                    with suppress(OSError):  # each update tries again, and warns
                        await self.copy.open()
                    self._wake.set()  # it is checked even if the keeper is down
                self._follower = mesh.spawn(self._follow())
            elif mesh.roster.successor == mesh.me:
                self._wake.set()

    def note_head(self, head: ChainEntry) -> None:
        self._head = head
        self._wake.set()

    def current_copy(self) -> Replica | None:
        """Return the copy, unless it is empty, or the keeper can tell more."""
        copy = self.copy
        if copy is None or copy.synced_s is None:
            return None
        return copy if copy.head == self._head or self._node.status.is_ledger_away else None

    async def update_copy(self, head: ChainEntry | None = None, *, with_key: bool = False) -> bool:
        """See Replica.update; return whether it has succeeded."""
        copy = self.copy
        if copy is None:
            return False
        problems = self._node.status.problems
        try:
            if with_key:
                await copy.replace_own_ledger()
            await copy.update(head)
            if with_key:
                await self._fetch_key()
        except HttpError:
            self._warn("the copy of the ledger is not being updated: the keeper does not answer")
            if copy.synced_s is None:
                problems.record("copy", "the copy of the ledger is empty until the keeper answers", check="ledger")
        except OSError as error:
            problems.record("copy", f"the copy of the ledger cannot be stored: {error}; check its disk", check="disk")
        except (AuditFailure, KeyError, TypeError, ValueError) as error:
            advice = "check it and the keeper's ledger with `live_bridge ledger audit`"
            problems.record("copy", f"the copy of the ledger has stopped: {error}; {advice}", check="ledger")
        else:
            problems.clear("copy")
            return True
        return False

    async def take_over(self) -> str:
        """Become the keeper, once the copy has opened as the ledger; return where it continues."""
        async with self._lock:
            if self.copy and await self.copy.is_damaged():
                raise UserError("the copy of the ledger is damaged; stop this node, and put in that from a backup of any member")
            ledger = self.ledger or await self._open()
            head = await ledger.store.head()
            self._mesh.amend(successor="")
        age_s = max(ledger.now_us() - head.at_us, 0) / ledger.genesis.speed_micro
        return f"the ledger continues after entry {head.place}, written {age_s:.0f} s ago"

    def amend_rate(self, credits_per_unit: float) -> None:
        assert self.ledger is not None
        rate = SignedRate.sign(self.ledger.identity, credits_per_unit)
        rate.save(self._data_dir)
        self.ledger.rate = rate

    async def record_removal(self, member: str) -> int:
        """Note in the journal in which order members have left. Return what this one is owed; negative for a debt."""
        assert self.ledger is not None
        ledger, lines = self.ledger, CreditLines(self.genesis)
        await lines.read(ledger.store.signed_by)
        balances = (await ledger.accounts()).get(member)
        if not balances:
            return 0
        with suppress(StoreError):
            await ledger.submit(TransactionSigner(ledger.identity, ledger.domain, lines.sequence).write(Line(member, 0)))
        return sum(balances) - lines.minted_micro(member)

    async def grant_lines(self) -> None:
        """On the keeper, raise the line of each new member to the network's default, once it has an account."""
        ledger, roster = self.ledger, self._mesh.roster
        if ledger is None or roster.line is None or roster.members.keys() <= self._granted:
            return
        lines, accounts = CreditLines(self.genesis), await ledger.accounts()
        with suppress(StoreError):  # the next round tries again, also if another line has changed at the same time
            for member in sorted((roster.members.keys() - self._granted) & accounts.keys()):
                await lines.read(ledger.store.signed_by)
                signer = TransactionSigner(ledger.identity, ledger.domain, lines.sequence)
                change = Line(member, roster.line.micro - lines.line_micro(member))
                if lines.has_changed(member) or (await ledger.submit(signer.write(change))).accepted:
                    self._granted.add(member)

    def describe_new_line(self) -> str:
        if self.ledger is None:
            raise UserError("the ledger is not open")
        line, rate = self._mesh.roster.line, self.ledger.rate.credits_per_unit
        micro = line.micro if line else self.genesis.initial_credit_micro
        return (
            f"the new member may owe up to {format_money(micro, rate)} in the currency of cost_per_hour "
            f"({format_credits(micro)} credits); to change that once it has joined, run `live_bridge ledger line MEMBER CREDITS`"
        )

    async def _open(self) -> LocalLedger:
        roster, settings, key = self._mesh.roster, self._node.settings, self._data_dir / KEY
        if roster.genesis and not (key.exists() and load(key).public.hex() == self.genesis.public):
            raise UserError(
                f"{key}: is missing or of another ledger; a successor receives it once its copy is complete. "
                "Start the keeper again, or restore a backup of its data_dir"
            )
        await self.close()
        if any(grant.keeper != self._mesh.me for grant in roster.grants):  # this ledger began as a copy
            settings = replace(settings, ledger=replace(settings.ledger, storage="sqlite"))
        try:
            self.ledger = await open_ledger(settings, time.time, self._node.metrics.refused)
        except (StoreError, ChainError) as error:
            raise ledger_error(error) from None
        self._mesh.unix_s = self.ledger.clock
        self._node.status.problems.clear("copy")
        sync_file(self._data_dir / FILE).unlink(missing_ok=True)
        self.api = LedgerApi(self.ledger, self._node.metrics.refused, self.approvals.refusal)
        if not roster.genesis:
            self._mesh.amend(genesis=genesis_entry(self.ledger.genesis).body.decode())
        return self.ledger

    async def close(self) -> None:
        follower, ledger = self._follower, self.ledger
        self._follower = self.ledger = self.api = None
        self._granted.clear()
        if follower:
            follower.cancel()
            await asyncio.wait([follower])
        if self.copy:
            await self.copy.close()
            self.copy = None
        if ledger:
            await ledger.close()

    async def _follow(self) -> None:
        grant = None  # under which the key was fetched
        while True:
            await self._wake.wait()
            self._wake.clear()
            if self._mesh.roster.successor != self._mesh.me:
                await self.update_copy(self._head)
            while self._mesh.roster.successor == self._mesh.me:
                latest = self._mesh.roster.grants[-1]
                if await self.update_copy(with_key=latest != grant or not (self._data_dir / KEY).exists()):
                    grant = latest
                await asyncio.sleep(_FOLLOW_S)

    async def _fetch_key(self) -> None:
        seed = await read_json(self._client, "GET", KEEPER + LEDGER_KEY, b"")
        if Identity(bytes.fromhex(seed)).public.hex() != self.genesis.public:
            raise ValueError("the keeper has sent the key of another ledger")
        write_private(self._data_dir / KEY, f"{seed}\n")
        self._node.history.event("this node is the successor, and ready to take over")
