"""A client for a remote ledger: sends signed transactions and accepts only signed receipts and balances."""

import asyncio
import time
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple, Self
from urllib.parse import quote

import orjson

from live_bridge.encoding import canonical_bytes, parse_json_or_none
from live_bridge.http.client import HttpClient
from live_bridge.http.types import JSON, HttpError
from live_bridge.identity import verify
from live_bridge.ledger.chain import (
    CHANGES,
    HEAD,
    Balances,
    ChainEntry,
    ChainError,
    Genesis,
    TransactionReceipt,
    from_json,
    is_signed,
    read_genesis,
    refusal,
    view_payload,
)
from live_bridge.ledger.local import View
from live_bridge.ledger.rate import SignedRate
from live_bridge.ledger.steady_clock import SteadyClock
from live_bridge.ledger.store import StoreError
from live_bridge.ledger.transactions import Transaction, TransactionError, decode_voucher, encode, transaction_id, validate
from live_bridge.ledger.vouchers import PresentedVoucher

PREFIX = "/ledger/v1/"
MOST_BYTES = 64 * 2**20
"""Maximum size of a response."""
MOST = 200
"""Maximum number of transactions per request."""
FIRST_PAUSE_S, LONGEST_PAUSE_S = 0.05, 1.0
ANSWER_S = 10.0


class _Waiting(NamedTuple):
    transaction: Transaction
    done: asyncio.Future[TransactionReceipt]
    until_s: float


class LedgerClient:
    """Sends waiting transactions in one request at a time, and retries while the ledger is unreachable, which is safe."""

    def __init__(self, client: HttpClient, url: str, genesis: Genesis, patience_s: float) -> None:
        """Use `connect` instead."""
        self.genesis = genesis
        self.on_head: Callable[[ChainEntry], None] = lambda _head: None
        """Called with each reading of the accounts."""
        self.accept_restart: Callable[[bool], bool] = lambda _is_shorter: False
        """Called when the ledger has restarted, perhaps from a backup; returns whether to forget what it has shown before."""
        self.is_witness: Callable[[], bool] = lambda: False
        """Whether to report this host's time to the ledger. Neither the keeper nor a command, which may run beside it, does."""
        self._own_clock = SteadyClock(time.time)
        self._client = client
        self._url = url.rstrip("/")
        self._patience_s = patience_s
        self._ledger = bytes.fromhex(genesis.public)
        self._height = 0
        self._cursor = "0"
        self._accounts: dict[str, Balances] = {}
        self._receipts: dict[str, TransactionReceipt] = {}  # the latest of each account, until a reading includes it
        self._reading = asyncio.Lock()
        self._clock: tuple[int, float] | None = None  # the ledger's time at the latest reading, and time.monotonic then
        self._waiting: asyncio.Queue[_Waiting] = asyncio.Queue()
        self._open: set[asyncio.Future[TransactionReceipt]] = set()
        self._sender = asyncio.create_task(self._send_forever())
        self._sender.add_done_callback(self._ended)

    @classmethod
    async def connect(cls, client: HttpClient, url: str, *, network: str, patience_s: float) -> Self:
        """Fetch the genesis of the ledger and connect to it.

        network      expected network
        patience_s   wall-clock seconds for which a transaction is retried while the ledger does not answer
        errors       StoreError when it does not answer, or belongs to another network
        """
        url = url.rstrip("/")
        try:
            value = await read_json(client, "GET", f"{url}{PREFIX}head", b"")
            genesis = read_genesis(value["genesis"].encode())
        except (HttpError, ChainError, KeyError, TypeError, AttributeError) as error:
            raise StoreError(f"{url}: no ledger answers there: {error}") from error
        if genesis.network != network:
            raise StoreError(
                f"{url}: is the ledger of network {genesis.network!r}, not of {network!r}; set `network`, or use another ledger"
            )
        return cls(client, url, genesis, patience_s)

    async def submit(self, transaction: Transaction) -> TransactionReceipt:
        """See Ledger.

        errors   StoreError: the result is unknown; send the transaction again
        """
        try:
            validate(transaction)
        except TransactionError as error:
            return refusal("", "", f"{error.code}: {error}")
        if self._sender.done():
            raise StoreError(f"{self._url}: the ledger client is closed")
        done: asyncio.Future[TransactionReceipt] = asyncio.get_running_loop().create_future()
        self._open.add(done)
        done.add_done_callback(self._open.discard)
        self._waiting.put_nowait(_Waiting(transaction, done, time.monotonic() + self._patience_s))
        return await done

    async def read_rate(self) -> SignedRate:
        rate = SignedRate.model_validate(await read_json(self._client, "GET", f"{self._url}{PREFIX}rate", b""))
        if not rate.is_signed_by(bytes.fromhex(self.genesis.public)):
            raise ChainError(f"{self._url}: the rate is not signed by this network's ledger")
        return rate

    async def accounts(self) -> dict[str, Balances]:
        """See Ledger. Only changes cross the network.

        errors   StoreError
        """
        async with self._reading:
            await self._read_changes()
        self._receipts = {name: receipt for name, receipt in self._receipts.items() if receipt.place > self._height}
        return self._accounts | {name: receipt.balances for name, receipt in self._receipts.items()}

    async def vouchers(self, account: str, since: str) -> list[PresentedVoucher]:
        return await read_vouchers(self._client, self._url, account, since)

    async def signed_by(self, signer: str, sequence: int, limit: int) -> list[ChainEntry]:
        return await read_signed_by(self._client, self._url, signer, sequence, limit)

    async def start_over(self) -> None:
        """Accept a shorter journal: a successor has taken over with its copy."""
        async with self._reading:
            self._forget()

    def _forget(self) -> None:
        self._height, self._cursor, self._accounts, self._receipts, self._clock = 0, "0", {}, {}, None

    async def _read_changes(self) -> None:
        query = f"since={quote(self._cursor)}"
        if self.is_witness() and not self._own_clock.has_stepped:  # the ledger may share the host, and so the step
            query += f"&clock={max(int(time.time()), 0)}"
        try:
            value = await read_json(self._client, "GET", f"{self._url}{PREFIX}accounts?{query}", b"")
            view = read_view(value, self.genesis, self._cursor)
        except (HttpError, ChainError) as error:
            raise StoreError(f"{self._url}: {error}") from error
        cursor = str(value.get("cursor", "0"))
        is_shorter = view.head.place < self._height
        is_new_process = self._cursor.partition("-")[0] not in ("0", cursor.partition("-")[0])  # see AccountChanges
        if (is_shorter or is_new_process) and self.accept_restart(is_shorter):
            self._forget()
            await self._read_changes()
            return
        if is_shorter:
            raise StoreError(
                f"{self._url}: shows accounts of entry {view.head.place}, and has shown entry {self._height} before; "
                "if it was restored from a backup, restart this node to accept that"
            )
        self._height = view.head.place
        self._cursor = cursor
        self.on_head(view.head)
        self._own_clock.witness(self.genesis.unix_s(view.at_us))
        self._accounts |= view.accounts
        if self._clock is None or view.at_us > self._clock[0]:  # a repeated answer must not stop the clock
            self._clock = view.at_us, time.monotonic()

    def now_us(self) -> int:
        """See Ledger. It counts on from the latest reading of the accounts, since this host's wall clock may be off."""
        if self._clock is None:
            return self.genesis.at_us(time.time())
        at_us, read_s = self._clock
        return at_us + int((time.monotonic() - read_s) * self.genesis.speed_micro)

    def signed(self, receipt: TransactionReceipt) -> TransactionReceipt:
        """See Ledger: the receipt was signed by the remote ledger."""
        return receipt

    async def close(self) -> None:
        """Close the client. Pending transactions fail with an unknown result."""
        self._sender.cancel()
        await asyncio.wait((self._sender,))

    def _ended(self, task: asyncio.Task[None]) -> None:
        fault = None if task.cancelled() else task.exception()
        for done in tuple(self._open):
            if not done.done():
                done.set_exception(fault or StoreError(f"{self._url}: closed before the transaction was done; send it again"))

    async def _send_forever(self) -> None:
        pause_s = FIRST_PAUSE_S
        kept: list[_Waiting] = []
        while True:
            group = kept or [await self._waiting.get()]
            while not self._waiting.empty() and len(group) < MOST:
                group.append(self._waiting.get_nowait())
            try:
                await self._send(group)
                kept, pause_s = [], FIRST_PAUSE_S
            except (HttpError, ChainError) as error:
                kept = self._patient(group, error)
                await asyncio.sleep(pause_s)
                pause_s = min(2.0 * pause_s, LONGEST_PAUSE_S)

    def _patient(self, group: Sequence[_Waiting], error: OSError | ValueError) -> list[_Waiting]:
        """Fail the transactions that have waited too long; return the others."""
        now_s = time.monotonic()
        for each in group:
            if each.until_s <= now_s and not each.done.done():
                each.done.set_exception(
                    StoreError(f"{self._url}: {error}; the result of the transaction is unknown: send it again")
                )
        return [each for each in group if not each.done.done()]

    async def _send(self, group: Sequence[_Waiting]) -> None:
        body = b'{"transactions":[' + b",".join(encode(each.transaction) for each in group) + b"]}"
        value = await read_json(self._client, "POST", f"{self._url}{PREFIX}transactions", body)
        receipts = value.get("receipts") if isinstance(value, dict) else None
        if not isinstance(receipts, list) or len(receipts) != len(group):
            raise ChainError("the ledger's response must have one receipt per transaction")
        for each, raw in zip(group, receipts, strict=True):
            receipt = self._verified(each.transaction, raw)
            if receipt.place >= self._receipts.get(receipt.account, receipt).place and receipt.accepted:
                self._receipts[receipt.account] = receipt
            if not each.done.done():
                each.done.set_result(receipt)

    def _verified(self, transaction: Transaction, raw: Any) -> TransactionReceipt:
        try:
            receipt = TransactionReceipt(**raw)
        except TypeError as error:
            raise ChainError(f"a receipt cannot be read: {error}") from None
        if not is_signed(receipt, self.genesis.network, self._ledger):
            raise ChainError("a receipt is not signed by the ledger")
        if receipt.transaction_id != transaction_id(transaction, self.genesis.domain).hex():
            raise ChainError(f"a receipt is for another transaction ({receipt.transaction_id or 'none'})")
        return receipt


async def read_json(client: HttpClient, method: str, url: str, body: bytes) -> Any:
    """Send a request and parse the JSON response.

    errors   HttpError; ChainError when the response is an error or not JSON
    """
    headers = JSON if body else []
    reply = await client.request(method, url, headers, body, first_byte_timeout_s=ANSWER_S)
    with reply:
        whole = await reply.body(MOST_BYTES)
    if reply.status != 200:
        match parse_json_or_none(whole[:4096]):
            case {"error": {"message": str(reason)}} if reason.isprintable():
                pass
            case _:
                reason = whole[:200].decode(errors="replace")
        raise ChainError(f"{url}: answered {reply.status}: {reason[:200]}")
    try:
        return orjson.loads(whole)
    except orjson.JSONDecodeError as error:
        raise ChainError(f"{url}: the response is not JSON: {error}") from None


async def read_accounts(client: HttpClient, url: str, genesis: Genesis, on_lack: Callable[[str], None]) -> View:
    """Read all accounts. `on_lack` gets each line in which the node names trade that they do not include."""
    value = await read_json(client, "GET", f"{url}{PREFIX}accounts", b"")
    view = read_view(value, genesis)
    if isinstance(value.get("lacks"), list):
        for line in value["lacks"]:
            on_lack(str(line))
    return view


async def read_entries(client: HttpClient, url: str, first: int, limit: int) -> list[ChainEntry]:
    """See Store.journal."""
    page = await read_json(client, "GET", f"{url}{PREFIX}entries?from={first}&limit={limit}", b"")
    return [from_json(entry) for entry in page["entries"]]


async def read_signed_by(client: HttpClient, url: str, signer: str, sequence: int, limit: int) -> list[ChainEntry]:
    """See Store.signed_by."""
    query = f"signer={signer}&sequence={sequence}&limit={limit}"
    return [from_json(entry) for entry in (await read_json(client, "GET", f"{url}{PREFIX}entries?{query}", b""))["entries"]]


async def read_vouchers(client: HttpClient, url: str, account: str, since: str) -> list[PresentedVoucher]:
    """See Store.vouchers.

    errors   StoreError
    """
    try:
        page = await read_json(client, "GET", f"{url}{PREFIX}vouchers?account={account}&since={since}", b"")
        return [PresentedVoucher(decode_voucher(one["voucher"]), int(one["paid_micro"])) for one in page["vouchers"]]
    except (HttpError, ValueError, KeyError, TypeError) as error:
        raise StoreError(f"{url}: {error}") from error


def read_view(value: Any, genesis: Genesis, since: str = "") -> View:
    """Parse accounts and verify the ledger's signature.

    since    the cursor that was asked with: the signature binds changes to it, so that they cannot pass for all accounts
    errors   ChainError
    """
    try:
        head, at_us = from_json(value["head"]), value["at_us"]
        accounts = {str(name): Balances(*row) for name, row in value["accounts"].items()}
        view = View(head, at_us, accounts)
        domain, payload = HEAD, view_payload(genesis.domain, head, at_us, accounts)
        if "cursor" in value:
            domain, payload = CHANGES, canonical_bytes(since, value["cursor"], payload)
        good = verify(bytes.fromhex(genesis.public), domain, payload, bytes.fromhex(value["signature"]))
    except (KeyError, TypeError, ValueError, AttributeError) as error:
        raise ChainError(f"accounts cannot be read: {error!r}") from None
    if not good:
        raise ChainError(
            f"accounts are not signed by the ledger {genesis.domain.ledger[:8]}; if it was replaced by a new one, these are two "
            "networks of one name: restore its data_dir, or restart this node to join the new one without its credit"
        )
    return view
