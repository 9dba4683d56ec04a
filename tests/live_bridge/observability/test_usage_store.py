"""Usage by day, key and model lasts, and no fault of its file reaches a request."""

import resource
from contextlib import contextmanager
from datetime import UTC, datetime

import pytest

from live_bridge.observability import usage_store
from live_bridge.observability.faults import NetworkProblems
from live_bridge.observability.metrics import Usage
from live_bridge.observability.usage_store import FILE, UsageError, UsageStore, describe_damage, read_usage
from live_bridge.trade.statement import LAST_DAY, period_of


class Store(UsageStore):
    def __init__(self, folder):
        self.problems = NetworkProblems(lambda _: None)
        super().__init__(folder, self.problems, lambda: self.now_s)

    def serve(self, day, tokens, key="ann"):
        self.now_s = datetime.fromisoformat(f"{day}T23:59:59").replace(tzinfo=UTC).timestamp()
        self.add(Usage(key, "m", tokens, 0, is_delegated=False), "attained")


def prompts(rows):
    return {key: counts[-2] for (key, _), counts in rows.items()}


@contextmanager
def full_disk():
    """Python ignores SIGXFSZ, so each write fails."""
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (0, limits[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)


@pytest.mark.parametrize("order", [1, -1], ids=["in order", "with a clock that is set back"])
async def test_a_period_has_its_first_and_last_day_and_no_other(tmp_path, order):
    for day, tokens in [("2030-01-31", 1), ("2030-02-01", 10), ("2030-02-01", 10), ("2030-02-28", 100), ("2030-03-01", 1000)][
        ::order
    ]:
        store = Store(tmp_path)
        store.serve(day, tokens)
        store.serve("2030-03-01", 1, "bob")
        await store.save()
    expected = {
        (None, None): {"ann": 1121, "bob": 5},
        ("2030-02", "2030-02"): {"ann": 120},
        ("2030-02-02", None): {"ann": 1100, "bob": 5},
        (None, "2030-02-01"): {"ann": 21},
        ("2030-02-02", "2030-02-27"): {},
        ("2031-01", None): {},
    }
    assert {period: prompts(read_usage(tmp_path, *period_of(*period, ""))) for period in expected} == expected
    assert prompts(read_usage(tmp_path, "", LAST_DAY, "bob")) == {"bob": 5}


@pytest.mark.parametrize("earlier", [0, 1])
async def test_usage_waits_for_a_full_disk_and_then_counts_once(tmp_path, earlier):
    store = Store(tmp_path)
    if earlier:
        store.serve("2030-01-01", earlier)
        await store.save()
    store.serve("2030-01-01", 10)
    store.serve("2030-01-02", 100, "bob")
    with full_disk():
        await store.save()
        own, stored = await store.read("", LAST_DAY, "ann"), read_usage(tmp_path, "", LAST_DAY)
    assert (prompts(own), sum(prompts(stored).values())) == ({"ann": earlier + 10}, earlier)
    assert FILE in store.problems.text_of("usage")
    await store.save()
    assert (
        prompts(await store.read("", LAST_DAY)) == prompts(read_usage(tmp_path, "", LAST_DAY)) == {"ann": earlier + 10, "bob": 100}
    )
    assert not store.problems.report()


async def test_memory_does_not_grow_with_the_days_of_a_full_disk(tmp_path, monkeypatch):
    monkeypatch.setattr(usage_store, "_MAX_UNSAVED", 3)
    store = Store(tmp_path)
    with full_disk():
        for day in range(10, 30):
            store.serve(f"2030-01-{day}", 1)
            await store.save()
    assert len(store._unsaved) <= 3
    assert prompts(await store.read("", LAST_DAY)) == {"ann": 20}


@pytest.mark.parametrize("kept_bytes", [0, 4096])
async def test_a_damaged_file_is_set_aside_and_reported(tmp_path, kept_bytes):
    store = Store(tmp_path)
    store.serve("2030-01-01", 1)
    await store.save()
    damaged = (tmp_path / FILE).read_bytes()[:kept_bytes].ljust(3 * 4096, b"x")
    (tmp_path / FILE).write_bytes(damaged)
    with pytest.raises(UsageError, match="backup"):
        read_usage(tmp_path, "", LAST_DAY)
    store.serve("2030-01-01", 10)
    await store.save()
    assert prompts(read_usage(tmp_path, "", LAST_DAY)) == {"ann": 10}
    assert [path.read_bytes() for path in tmp_path.glob(f"*/{FILE}")] == [damaged]
    assert store.problems.text_of("usage_damaged") == describe_damage(tmp_path) != ""
