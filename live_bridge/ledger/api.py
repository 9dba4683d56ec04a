"""HTTP API of the ledger: accepts transactions, returns signed receipts, and shows accounts, head and journal.

POST transactions   {"transactions": [...]} or one transaction  ->  {"receipts": [...]}, in the same order, with rejections
GET  accounts       balances of all accounts, signed, with the head of the journal that they follow from
                    ?since=CURSOR: only those that have changed since the answer with this `cursor`; 0 = all
                    without it, a member's node first has vouchers cleared, and lists the rest in `lacks`; see network/gate.py
GET  head           the genesis (network, key, terms) and the last entry
GET  entries        ?from=HEIGHT&limit=N: entries of the journal
                    ?signer=ID&sequence=FIRST&limit=N: instead those of one signer, by sequence number
"""

from collections.abc import Callable
from typing import Any
from urllib.parse import parse_qs

import orjson

from live_bridge.encoding import canonical_bytes
from live_bridge.http.server import Response, send_error
from live_bridge.http.types import JSON, Headers, Request
from live_bridge.identity import Identity
from live_bridge.ledger.chain import CHANGES, HEAD, TransactionReceipt, genesis_entry, refusal, to_json, view_payload
from live_bridge.ledger.changes import AccountChanges
from live_bridge.ledger.client import PREFIX
from live_bridge.ledger.local import LocalLedger
from live_bridge.ledger.store import StoreError
from live_bridge.ledger.transactions import LARGEST, Clear, Transaction, TransactionError, check, decode
from live_bridge.ledger.vouchers import Voucher

MAX_TRANSACTIONS = 1000
MOST_ENTRIES = 1000


class ApiError(ValueError):
    def __init__(self, status: int, code: str, text: str, headers: Headers | None = None) -> None:
        super().__init__(text)
        self.status, self.code, self.headers = status, code, headers


class LedgerApi:
    """Serves one ledger of this process."""

    def __init__(
        self,
        ledger: LocalLedger,
        count: Callable[[str], None],
        refuse_voucher: Callable[[str, Voucher], str] = lambda *_: "no_vouchers",
    ) -> None:
        """Take the ledger.

        count            called with the reason of each malformed transaction
        refuse_voucher   returns why an account may not submit a voucher; empty if it may
        """
        self._refuse_voucher = refuse_voucher
        self._ledger = ledger
        self._identity: Identity = ledger.identity
        self._count = count
        self._changes = AccountChanges(ledger)
        self._answers = {
            ("POST", "transactions"): self._transactions,
            ("GET", "accounts"): self._accounts,
            ("GET", "head"): self._head,
            ("GET", "rate"): self._rate,
            ("GET", "entries"): self._journal,
            ("GET", "vouchers"): self._vouchers,
        }

    async def handle(self, request: Request, response: Response) -> None:
        """Handle a request whose path starts with PREFIX."""
        name = request.path.removeprefix(PREFIX)
        answer = self._answers.get(("GET" if request.method == "HEAD" else request.method, name))
        try:
            if answer is None:
                raise _no_route(request.method, name, {known: method for method, known in self._answers})
            value = await answer(request)
        except ApiError as refused:
            send_error(response, refused.status, str(refused), refused.code, refused.headers)
        except StoreError as error:
            send_error(response, 503, str(error), "ledger_unavailable", [(b"retry-after", b"1")])
        else:
            response.send(200, JSON, orjson.dumps(value))

    async def _transactions(self, request: Request) -> dict[str, Any]:
        try:
            value = orjson.loads(request.body)
        except orjson.JSONDecodeError as error:
            raise ApiError(400, "not_json", f"body: is not JSON: {error}") from None
        many = value.get("transactions") if isinstance(value, dict) and "transactions" in value else [value]
        if not isinstance(many, list) or not 1 <= len(many) <= MAX_TRANSACTIONS:
            raise ApiError(400, "transactions", f"transactions: must be a list of 1 to {MAX_TRANSACTIONS}")
        read = [self._read(each) for each in many]
        done = iter(await self._ledger.submit_all([each for each in read if isinstance(each, Transaction)]))
        receipts = [each if isinstance(each, TransactionReceipt) else next(done) for each in read]
        return {"receipts": [self._ledger.signed(receipt)._asdict() for receipt in receipts]}

    def _read(self, value: Any) -> Transaction | TransactionReceipt:
        try:
            transaction = decode(value)
            if isinstance(transaction.terms, Clear):
                checked = check(transaction, self._ledger.domain)
                if reason := self._refuse_voucher(checked.account, transaction.terms.voucher):
                    return refusal(checked.transaction_id.hex(), checked.account, reason)
        except TransactionError as error:
            self._count(error.code)
            return refusal(error.transaction_id, "", f"{error.code}: {error}")
        return transaction

    async def _vouchers(self, request: Request) -> dict[str, Any]:
        asked = parse_qs(request.query)
        return {"vouchers": await self._ledger.store.vouchers(asked.get("account", [""])[-1], asked.get("since", [""])[-1])}

    async def _accounts(self, request: Request) -> dict[str, Any]:
        asked = parse_qs(request.query)
        if "clock" in asked:
            self._ledger.clock.witness(_number(asked, "clock", 0, LARGEST))
        since = asked.get("since", [""])[-1]
        view, cursor = await self._changes.since(since) if since else (await self._ledger.view(), "")
        payload = view_payload(self._ledger.domain, view.head, view.at_us, view.accounts)
        accounts = {name: list(row) for name, row in view.accounts.items()}
        answer = {"head": to_json(view.head), "at_us": view.at_us, "accounts": accounts}
        if not since:
            return answer | {"signature": self._identity.sign(HEAD, payload).hex()}
        return answer | {"cursor": cursor, "signature": self._identity.sign(CHANGES, canonical_bytes(since, cursor, payload)).hex()}

    async def _head(self, request: Request) -> dict[str, Any]:
        genesis = genesis_entry(self._ledger.genesis).body.decode()
        answer = {"genesis": genesis, "head": to_json(await self._ledger.store.head())}
        return answer | ({"write_error": self._ledger.write_error} if self._ledger.write_error else {})

    async def _rate(self, request: Request) -> dict[str, Any]:
        return self._ledger.rate.model_dump()

    async def _journal(self, request: Request) -> dict[str, Any]:
        asked = parse_qs(request.query)
        first = _number(asked, "from", 0, 2**62)
        most = _number(asked, "limit", MOST_ENTRIES, MOST_ENTRIES)
        if "signer" in asked:
            entries = await self._ledger.store.signed_by(asked["signer"][-1], _number(asked, "sequence", 0, LARGEST), most)
        else:
            entries = await self._ledger.store.journal(first, most)
        return {"entries": [to_json(entry) for entry in entries]}


def _number(asked: dict[str, list[str]], name: str, usual: int, most: int) -> int:
    text = asked.get(name, [str(usual)])[-1]
    if not (text.isascii() and text.isdecimal() and len(text) < 20 and int(text) <= most):
        raise ApiError(400, "query", f"{name}: must be a whole number in [0, {most}], got {text[:40]!r}")
    return int(text)


def _no_route(method: str, name: str, known: dict[str, str]) -> ApiError:
    if name in known:
        allowed = "GET, HEAD" if known[name] == "GET" else known[name]
        return ApiError(405, "method", f"{PREFIX}{name}: answers {allowed}, got {method}", [(b"allow", allowed.encode())])
    return ApiError(404, "not_found", f"{PREFIX}{name[:40]}: there is only {', '.join(sorted(known))}")
