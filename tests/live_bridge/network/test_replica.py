from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from live_bridge.config import load_terms
from live_bridge.identity import Identity
from live_bridge.ledger.audit import AuditFailure
from live_bridge.ledger.chain import NOTHING, genesis_entry, hash_chained, make_genesis, to_json
from live_bridge.ledger.local import KEY
from live_bridge.ledger.rules import LedgerRules
from live_bridge.ledger.sqlite import SqliteStore
from live_bridge.ledger.store import MemoryStore
from live_bridge.ledger.transactions import Hold, Open, Pay, TransactionSigner, check
from live_bridge.network import custody
from live_bridge.network.replica import DivergedError, catch_up
from tests.live_bridge.network.test_roster import ANN, BOB, EVE


@pytest.mark.parametrize("page", [2, 3, 500])
async def test_a_copy_equals_the_ledger_and_takes_no_forged_or_shortened_journal(tmp_path: Path, monkeypatch, page: int) -> None:
    monkeypatch.setattr("live_bridge.network.replica.PAGE", page)
    genesis = make_genesis(EVE, "n", load_terms("paper"), 0.0, 1.0)
    ledger, copy = MemoryStore(), SqliteStore(tmp_path / "copy")
    for store in (ledger, copy):
        await store.create(genesis_entry(genesis))
    ann, bob = (TransactionSigner(one, genesis.domain) for one in (ANN, BOB))
    orders = [bob.write(Open()), *map(ann.write, [Open(), Hold("expires", BOB.id, 5, 2, "work", "r"), *[Pay(BOB.id, 1)] * 3])]
    for at_us, order in enumerate(orders):
        ledger.write_now([check(order, genesis.domain)], at_us, LedgerRules(genesis).apply)
    first, second = await ledger.journal(0, 2)
    with pytest.raises(AuditFailure):
        await catch_up(copy, genesis, AsyncMock(return_value=[first, hash_chained(first.digest, second._replace(after=NOTHING))]))
    assert await copy.head() == first
    await catch_up(copy, genesis, ledger.journal)
    assert await copy.state() == await ledger.state()
    with pytest.raises(DivergedError):
        await catch_up(copy, genesis, AsyncMock(return_value=[]))
    await copy.close()


async def test_a_successor_sets_the_key_of_another_ledger_aside(tmp_path: Path, monkeypatch) -> None:
    """A folder whose ledger is in PostgreSQL holds only the key."""
    seed = bytes(32)
    first = genesis_entry(make_genesis(Identity(seed), "n", load_terms("paper"), 0.0, 1.0))
    answers = [{"entries": [to_json(first)]}, seed.hex()]
    monkeypatch.setattr(custody, "read_json", AsyncMock(side_effect=answers))
    (tmp_path / KEY).write_text("the only copy")
    mesh = Mock(me="me", roster=Mock(genesis=first.body.decode(), successor="me", grants=["grant"]))
    await custody.Custody(Mock(settings=Mock(data_dir=tmp_path)), mesh, Mock(), Mock())._follow()
    assert [key.read_text() for key in tmp_path.glob(f"ledger-diverged-*/{KEY}")] == ["the only copy"]
