"""A real PostgreSQL server for those tests that want one; they skip, and say why, where there is none."""

import itertools
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from live_bridge.ledger.sqlite import SqliteStore
from live_bridge.ledger.store import MemoryStore, Store

from .servers import postgres_server, url_of

_schemas = itertools.count()


@pytest.fixture(scope="session")
def postgres() -> Iterator[str]:
    """Address of a server that lives as long as the tests."""
    with postgres_server() as folder:
        yield url_of(folder)


@pytest.fixture(params=["memory", "sqlite", "postgres"])
def engine(request: pytest.FixtureRequest, tmp_path: Path) -> Callable[[], object]:
    """Opens one and the same store, each time it is called; a coroutine."""
    if request.param == "postgres":
        dsn = request.getfixturevalue("postgres")
        from live_bridge.ledger.postgres import PostgresStore

        schema = f"t{next(_schemas)}"

        async def open_postgres() -> Store:
            return await PostgresStore.connect(dsn, schema)

        return open_postgres
    kept = MemoryStore()

    async def open_other() -> Store:
        return kept if request.param == "memory" else SqliteStore(tmp_path / "ledger.sqlite")

    return open_other
