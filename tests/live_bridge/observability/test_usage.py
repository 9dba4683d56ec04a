"""What each key was served, and its share of the outlay."""

import asyncio
import csv
import json
import re
import signal
from decimal import Decimal
from hashlib import sha256

import pytest
from hypothesis import given
from hypothesis import strategies as st

from live_bridge.cli import main
from live_bridge.execution.usage import token_counts
from live_bridge.observability.metrics import MOST_MODELS, NodeMetrics
from live_bridge.observability.usage import LOST, share_outlay
from live_bridge.observability.usage_store import FILE, read_usage
from live_bridge.trade.statement import LAST_DAY
from tests.live_bridge.api.sites import RERANK, TEXT, buyer_and_seller, site, until
from tests.live_bridge.real_nodes import EVENTS, JSON, NEVER, Engine, running_nodes, steady

NAMES = ("alice", "bob")


@pytest.fixture
def command(capsys):
    async def run(*words):
        capsys.readouterr()
        assert await asyncio.to_thread(main, list(map(str, words))) == 0
        return capsys.readouterr().out

    return run


@pytest.fixture
def settings(tmp_path):
    (tmp_path / "keys").write_text("".join(f"{sha256(name.encode()).hexdigest()} {name} - -\n" for name in NAMES))
    return steady() | {"api": {"keys_file": str(tmp_path / "keys")}, "engine": {"cost_per_hour": 3600.0}}


def key(name):
    return [(b"authorization", f"Bearer {name}".encode())]


def cells(text, *columns):
    return [tuple(row[column] for column in columns) for row in csv.DictReader(text.splitlines())]


async def test_use_is_counted_by_key_and_model_here_and_at_peers(tmp_path, settings, command, monkeypatch):
    async with (
        Engine(model="small") as mine,
        Engine(model="large") as theirs,
        running_nodes(tmp_path, [mine, theirs], policy=[NEVER, NEVER], **settings) as nodes,
    ):
        for name, model in (("alice", "small"), ("alice", "large"), ("bob", "small"), ("bob", "small")):
            assert (await nodes.ask(0, model=model, headers=key(name)))[0] == 200
        assert (await nodes.ask(0, model="no such name", headers=key("bob")))[0] == 404
        _, *rows, total, _ = (await command("usage", "--data-dir", nodes.data_dirs[0])).splitlines()
        assert sorted(row.split()[:7] for row in rows) == [
            ["alice", "large", "1", "0", "1", "0", "1"],
            ["alice", "small", "1", "0", "1", "0", "0"],
            ["bob", "-", "0", "1", "0", "0", "0"],
            ["bob", "small", "2", "0", "2", "0", "0"],
        ]
        assert total.split()[:3] == ["total", "4", "1"]

        monkeypatch.setenv("WWWSERVE_KEY", "bob")
        remote = await command("usage", nodes.urls[0], "--data-dir", tmp_path / "elsewhere", "--by", "key", "--csv")
        assert cells(remote, "key", "served", "refused", "outlay") == [("bob", "2", "1", "")]


async def test_usage_survives_a_kill_and_is_in_a_backup_and_adds_up_to_the_statement(tmp_path, settings, command):
    async with Engine() as engine, running_nodes(tmp_path, [engine], **settings) as nodes:
        [folder] = nodes.data_dirs
        for name in ("alice", "alice"):
            await nodes.ask(headers=key(name))
        await command("ledger", "backup", folder, tmp_path / "copy")
        await command("statement", "--data-dir", folder)  # books the cost so far
        await nodes.ask(headers=key("bob"))
        await until(lambda: len(read_usage(folder, "", LAST_DAY)) == 2)
        await nodes.tell(0, signal.SIGKILL)

        rows = cells(await command("usage", "--data-dir", folder, "--csv"), "key", "served", "outlay")
        outlay = re.search(r"total outlay +(\S+)", await command("statement", "--data-dir", folder))[1]
        assert [row[:2] for row in rows] == [("alice", "2"), ("bob", "1")]
        assert sum(Decimal(row[2]) for row in rows) == Decimal(outlay) > 0
        assert cells(await command("usage", "--data-dir", tmp_path / "copy", "--csv"), "key", "served") == [("alice", "2")]
        assert cells(await command("usage", "--data-dir", folder, "--csv", "--until", "2001-01"), "key") == []
        assert b"hello" not in (folder / FILE).read_bytes()


async def test_the_outlay_of_a_node_in_a_pool_is_its_gpu_cost(tmp_path, command):
    async with site(tmp_path, market="pool", **{"engine.cost_per_hour": 3600.0}) as own:
        await until(lambda: own.node._books.turnover.gpu_cost)
        await own.node._accountant.save()
        rows = cells(await command("usage", "--data-dir", tmp_path, "--csv"), "key", "outlay")
        assert sum(Decimal(outlay) for _, outlay in rows) > 0


async def test_a_bad_period_and_a_damaged_file_get_errors_and_stop_no_request(tmp_path):
    async with site(tmp_path) as own:

        async def status(method, path, body=b""):
            with await own.client.request(method, own.url + path, key("ample"), body) as reply:
                await reply.body(1 << 20)
                return reply.status

        queries = ("since=2030-02-30", "until=soon", "since=2030-02&until=2030-01", "since=%ff", "since=2030-02", "")
        assert [await status("GET", f"/usage?{query}") for query in queries] == [400, 400, 400, 400, 200, 200]
        (tmp_path / FILE).write_bytes(b"x" * 5000)
        assert await status("GET", "/usage") == 503
        assert await status("POST", TEXT, b'{"prompt": "hi"}') == 200
        await until(lambda: not own.node.runner.jobs)
        assert (await own.usage())["served"] == 1


@pytest.mark.parametrize(
    ("usage", "expected"),
    [
        ({"total_tokens": 70}, (70, 0)),
        ({"prompt_tokens": 0, "total_tokens": 70}, (70, 0)),
        ({"completion_tokens": 5, "total_tokens": 70}, (65, 5)),
        ({"prompt_tokens": 60, "completion_tokens": 5, "total_tokens": 70}, (60, 5)),
    ],
)
def test_a_total_stands_in_for_a_missing_count_of_the_prompt(usage, expected):
    assert token_counts(json.dumps({"usage": usage}).encode()) == expected


@pytest.mark.parametrize(("reported", "is_believed"), [(17_000, True), (10**8, False)])
async def test_a_peers_count_of_a_rerank_may_repeat_the_query_for_each_document(tmp_path, reported, is_believed):
    async def rank(request, response):
        response.send(200, JSON, json.dumps({"results": [], "usage": {"total_tokens": reported}}).encode())

    async with buyer_and_seller(tmp_path, 1) as (buyer, seller):
        seller.engines[0].script = rank
        before = await buyer.usage()
        body = json.dumps({"model": "m", "query": "word " * 300, "documents": ["word " * 40] * 50}).encode()
        with await buyer.client.request("POST", buyer.url + RERANK, key("ample"), body) as reply:
            assert reply.status == 200
        await until(lambda: not buyer.node.runner.jobs)
        counted = (await buyer.usage() - before)["prompt_tokens"]
    assert counted == reported if is_believed else counted < 100_000


async def test_a_stream_on_an_engines_own_route_counts_its_usage(tmp_path):
    async def answer(request, response):
        response.start(200, EVENTS)
        await response.write(b'data: {"content": "a"}\n\ndata: {"tokens_evaluated": 70, "tokens_predicted": 5}\n\n')
        response.end()

    async with site(tmp_path) as own:
        own.engines[0].script = answer
        before = await own.usage()
        with await own.client.request("POST", own.url + "/completion", key("ample"), b'{"prompt": "hi", "stream": true}') as reply:
            await reply.body(1 << 20)
        usage = await own.usage() - before
    assert (usage["prompt_tokens"], usage["output_tokens"]) == (70, 5)


def used(prompt_tokens, output_tokens=0):
    return [1, 0, 1, 0, 0, prompt_tokens, output_tokens]


def test_the_outlay_is_split_by_prompt_plus_output_tokens():
    rows = {("ann", "a"): used(50, 50), ("ann", "b"): used(100), ("bob", "a"): used(0, 100), ("eve", "a"): used(0)}
    lines = share_outlay(rows, Decimal("1.00"), has_models=False)
    assert [(*line.names, str(line.outlay)) for line in lines] == [("ann", "0.67"), ("bob", "0.33"), ("eve", "0.00")]


@given(
    st.dictionaries(st.tuples(st.sampled_from("abcdefg"), st.sampled_from("xyz")), st.integers(0, 10**15).map(used)),
    st.builds(Decimal.scaleb, st.integers(-(10**9), 10**9).map(Decimal), st.sampled_from([-2, -4])),
)
def test_shares_add_up_to_the_outlay_and_a_key_pays_the_same_in_both_views(rows, outlay):
    by_key, by_model = (share_outlay(rows, outlay, has_models=has_models) for has_models in (False, True))
    assert sum(line.outlay for line in by_key) == outlay
    for line in by_key:
        assert line.outlay == sum(part.outlay for part in by_model if part.names[0] == line.names[0])


def test_names_of_models_are_bounded_in_number_and_length() -> None:
    metrics = NodeMetrics()
    assert {metrics.bounded_name(name) for name in ("m" * 10_000, "m \ud83d")} == {"other"}
    assert len({metrics.bounded_name(f"model {number}") for number in range(MOST_MODELS + 50)}) == MOST_MODELS + 1
    assert metrics.bounded_name("model 0") == "model 0"


@pytest.mark.long
async def test_no_key_pays_for_lost_usage_and_lost_books_give_no_outlay(tmp_path, settings, command):
    async def bill():
        return json.loads(await command("usage", "--data-dir", folder, "--by", "key", "--json"))

    async def lose(name):
        await nodes.tell(0, signal.SIGTERM)
        for path in folder.glob(f"{name}*"):
            path.unlink()
        await nodes.revive(0)

    async with Engine() as engine, running_nodes(tmp_path, [engine], **settings) as nodes:
        [folder] = nodes.data_dirs
        for name in ["alice"] * 9:
            await nodes.ask(headers=key(name))
        while not (await bill())["outlay"]:
            await asyncio.sleep(0.1)
        assert [row["key"] for row in (await bill())["rows"]] == ["alice"]
        await lose(FILE)
        await nodes.ask(headers=key("bob"))
        gap = await bill()
        assert {row["key"]: row["outlay"] / gap["outlay"] for row in gap["rows"]} == pytest.approx(
            {LOST: 0.9, "bob": 0.1}, abs=0.02
        )
        await lose("books.sqlite")
        assert [(row["key"], row["outlay"]) for row in (await bill())["rows"]] == [("bob", None)]
