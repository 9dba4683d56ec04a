"""The live page in headless Chromium, over real sockets: what it shows, what it does without news, and who can read it."""

import asyncio
import hashlib
import io
import json
import os
import re
import shutil
import signal
import subprocess
import sys
from contextlib import AsyncExitStack, asynccontextmanager, closing

import pytest
from PIL import Image

from live_bridge.http.server import HttpServer
from live_bridge.node.control import command
from live_bridge.observability.dashboard import DashboardStream
from live_bridge.observability.labels import explain_observation, label_tables
from live_bridge.observability.outlook import TradeOutlook
from live_bridge.tools.cluster.local_cluster import reserve_ports
from tests.live_bridge.dashboard_demo import Demo, FakeClock, lived
from tests.live_bridge.engine.helpers import RELEASES, node_with, reach, switched
from tests.live_bridge.network.helpers import run_command
from tests.live_bridge.network.owners import owners
from tests.live_bridge.real_nodes import ALWAYS, NEVER, Engine, answers, calm, running_nodes, settled, silent, stream
from tests.live_bridge.take_screenshot import CHROMIUM, MISSING, PATIENCE_S, ROOT, WIDTH, chromium, take, until
from tests.live_bridge.vllm.coding_agents import LOOPBACK_ONLY
from wwwserve.market.observation import OBSERVATION_SIZE

pytestmark = [
    pytest.mark.skipif(CHROMIUM is None, reason=MISSING),
    pytest.mark.e2e,
    pytest.mark.xdist_group("browser"),  # one browser, and one processor, for all of them
]
READY = "document.querySelector('.node.me .name, .alone .tile') && words !== null"
ENGINE = {"name": "gpu", "state": "serving", "is_running": True, "models": ["m"], "kv_usage": 0.0, "gpu": None}
SLOW_CLOCK = "{ const real = performance.now.bind(performance); performance.now = () => real() / 100; }"
"""The page turns grey after 4 s without news. On a busy machine a test takes longer than that."""


@pytest.fixture(scope="module")
def browser():
    """Chromium, and the event loop that drives it."""
    with asyncio.Runner() as runner:
        stack = AsyncExitStack()
        yield runner, runner.run(stack.enter_async_context(chromium()))
        runner.run(stack.aclose())


def look(browser, scene, snapshot=None, *, still=True, expected_error=None):
    """Run a scene with the page, behind a reverse proxy at /gpu/. The console must show no error but the expected one."""
    runner, program = browser
    feed, errors = DashboardStream(), []

    async def proxy(request, response):
        request.path = request.path.partition("/gpu")[2]
        await feed.handle(request, response)

    async def run():
        window = {"viewport": {"width": 1280, "height": 800}, "reduced_motion": "reduce" if still else "no-preference"}
        with closing(HttpServer(proxy)) as server:
            address = f"http://127.0.0.1:{await server.listen('127.0.0.1', 0)}/gpu/"
            async with await program.new_page(**window) as page:
                page.on("pageerror", lambda error: errors.append(str(error)))
                page.on("console", lambda line: line.type in {"error", "warning", "assert"} and errors.append(line.text))
                await page.add_init_script(SLOW_CLOCK)
                await page.goto(address, timeout=1000 * PATIENCE_S)
                if snapshot is not None:
                    feed.publish(snapshot)
                    await until(page, READY)
                await scene(page, feed, address)

    runner.run(run())
    assert (errors and all(expected_error in error for error in errors)) if expected_error else errors == []


def small(**more):
    """A snapshot of two nodes, by hand."""
    node = {"status": "alive", "wait_s": 2.5, "usage": 0.25, "running": 3, "waiting": None, "accepts": 1.0, "age_s": 1.0}
    return {
        "now_s": 100.0,
        "me": {
            "id": "a" * 40,
            "name": "ann",
            "policy": "ppo_x",
            "controller": "policy",
            "time_scale": 1.0,
            "draining": False,
            "uptime_s": 100.0,
            "tiers": {},
        },
        "nodes": [
            {**node, "id": "a" * 40, "name": "ann", "address": "http://h:1", "me": True, "credit": 80.0, "stake": 20.0}
            | {"duels_won": 1, "duels_lost": 2},
            {**node, "id": "b" * 40, "name": "ben", "address": "http://h:2", "me": False, "credit": 50.0, "stake": 40.0}
            | {"duels_won": 0, "duels_lost": 0},
        ],
        "flows": [{"from": "a" * 40, "to": "b" * 40, "kind": "user", "count": 12}],
        "totals": {
            "arrived": 40,
            "attained": 30,
            "missed": 8,
            "failed": 2,
            "delegated": 10,
            "executed_for_others": 7,
            "in_flight": 5,
            "queued": 2,
        },
        "attainment": 0.75,
        "latency_s": {"p50": 3.21, "p95": 48.0, "mean": 9.5},
        "decisions": [{"at_s": 96.0, "accept": 2, "forward": 1, "commit": 3, "controller": "policy", "failure": None, "why": {}}],
        "duels": [],
        "events": [],
        "series": {
            "t": [98.0, 99.0, 100.0],
            "wait": [0.0, 1.0, 2.5],
            "usage": [0.1, 0.2, 0.25],
            "wealth": [100.0] * 3,
            "attainment": [None] * 3,
        },
        **more,
    }


@pytest.mark.parametrize("price", [{}, {"price": 4}])
def test_history_of_decisions_has_a_row_for_each_head(browser, price):
    [earlier] = small()["decisions"]
    labels = ["Accept", "Forward", "Commit", *map(str.title, price)]

    async def scene(page, feed, address):
        latest = page.locator(".strip button").last
        assert await page.locator(".striplabels .labels span").all_text_contents() == labels
        assert await latest.locator(".bar").count() == len(labels)
        assert (await latest.get_attribute("title")).endswith("Price 6.5x" if price else "Commit 70%")

    look(browser, scene, small(decisions=[earlier, earlier | price | {"at_s": 98.0}]))


def test_tiles_say_what_the_snapshot_says(browser):
    since = "since its start 1 min ago"
    engines = [ENGINE | {"gpu": 0}, ENGINE | {"gpu": 0, "is_running": False}, ENGINE | {"is_running": False}]

    async def scene(page, feed, address):
        tiles = await page.evaluate(
            "[...document.querySelectorAll('.tile')].map((one) => [...one.children].map((x) => x.textContent).filter(Boolean))"
        )
        assert tiles == [
            ["Nodes running", "2", "with this one", "the market, now"],
            ["GPUs running", "2 or more", "1 of 2 here, at 1 of 1 peers", "the market, now"],
            ["Requests in time", "75%", "30 of 40, 2 failed", f"this node\u2019s users, {since}"],
            [
                "Saved by trade",
                "+1,204.50",
                "outlay 95.50\nalone 1,300.00 (the cost on own GPUs, without peers)",
                "this node\u2019s statement, all days, in your currency",
            ],
            ["Median latency", "3.2 s", "p95 48 s\nmean 9.5 s", "this node\u2019s users, last 5 min"],
            ["In flight", "5", "2 queued", "this node, now"],
            ["Delegated", "25%", "7 served for peers", f"this node, {since}"],
        ]
        assert await page.evaluate("document.title") == "ann · 75% · wwwserve"
        assert await page.locator(".pill").all_text_contents() == ["policy ppo_x", "up 1 min"]
        assert await page.evaluate("document.querySelector('#news').dataset.state") == "live"

    statement = {"balance": "+1,204.50", "outlay": "95.50", "alone": "1,300.00"}
    look(browser, scene, small(me=small()["me"] | {"engines": engines, "cost": {}, "statement": statement}))


def test_attainment_reads_as_met_only_if_it_is(browser):
    cases = [
        (209 / 210, 0.999, "99.5% / target 99.9%"),
        (0.9865, 0.99, "98.6% / target 99%"),
        (0.99999, 1.0, "99.9% / target 100%"),
        (0.99662, 0.9966, "99.66% / target 99.66%"),
        (0.57, 0.57, "57% / target 57%"),
        (199 / 200, None, "99.5%"),
    ]

    async def scene(page, feed, address):
        for attainment, target, text in cases:
            snapshot = small(attainment=attainment, me=small()["me"] | {"target": target and {"attainment": target}})
            await page.evaluate("(snapshot) => receive(undefined, snapshot)", snapshot)
            assert await page.text_content(".tile:has(.meter) .value") == text
            assert await page.locator(".tile.missed").count() == (attainment < (target or 0))
        assert await page.evaluate("[0, 0.001, 0.995, 1].map(share)") == ["0%", "<1%", ">99%", "100%"]

    look(browser, scene, small())


def test_a_provider_sees_its_cost_its_reward_and_released_gpus(browser):
    snapshot = small()
    snapshot["me"] |= {"reward": 123.4, "cost": {"spent": 0.3, "always_on": 0.4}}
    snapshot["nodes"][1] |= {"released": True, "usage": 0.0}

    async def scene(page, feed, address):
        assert "Reward123after 0.3 for GPUs" in await page.text_content("#tiles")
        assert await page.locator(".node.released .note").all_text_contents() == ["GPU released"]

    look(browser, scene, snapshot)


def test_errors_and_tokens_by_model_come_before_what_the_policy_decided(browser):
    models = [
        {"model": "large <b>", "requests": 30, "failed": 3, "tokens_s": 1234.5},
        {"model": "small", "requests": 10, "failed": 0, "tokens_s": 7.25},
    ]

    async def scene(page, feed, address):
        assert await page.locator("#models td").all_text_contents() == [
            *("all", "40", "8%", "1,242"),
            *("large <b>", "30", "10%", "1,235"),
            *("small", "10", "0%", "7.3"),
        ]
        assert (await page.locator(".right h2").all_text_contents())[:2] == ["Requests by model", "What the policy decided"]
        feed.publish(small())
        await until(page, "document.querySelectorAll('#models tbody tr').length === 1")
        assert (await page.locator("#models td").all_text_contents())[:2] == ["all", "0"]

    look(browser, scene, small(models=models))


DRAWN = """[...document.querySelectorAll(".node")].map((node) => {
  const text = (kind) => node.querySelector(kind).textContent;
  const number = (kind, name) => +node.querySelector(kind).getAttribute(name);
  const [r, level] = [number(".disc", "r"), number(".level", "height")];
  return {name: text(".name"), note: text(".note"), percent: text(".percent"), r, level};
})"""


def test_the_picture_shows_each_node_by_stake_and_load_and_each_flow_by_count(browser):
    async def scene(page, feed, address):
        nodes = await page.evaluate(DRAWN)
        ann, ben = sorted(nodes, key=lambda node: node["name"])
        assert (ann["name"], ben["name"], ben["percent"], ben["note"]) == ("ann", "ben", "25%", "wait 2.5 s")
        assert ben["r"] == pytest.approx(2**0.5 * ann["r"], rel=0.02)  # twice the stake: twice the area
        assert ben["level"] == pytest.approx(0.25 * 2 * ben["r"], rel=0.02)
        assert await page.locator("#counts text").all_text_contents() == ["12"]
        assert await page.locator("#ways title").all_text_contents() == ["ann to ben: 12 requests in the last minute"]
        wide = await page.evaluate("+document.querySelector('.way').getAttribute('stroke-width')")
        again = small(
            flows=[
                {"from": "a" * 40, "to": "b" * 40, "kind": "user", "count": 3},
                {"from": "b" * 40, "to": "a" * 40, "kind": "copy", "count": 30},
            ]
        )
        feed.publish(again)
        await until(page, "document.querySelectorAll('#ways .flow').length === 2")
        assert await page.evaluate("+document.querySelector('.flow.user .way').getAttribute('stroke-width')") < wide
        assert await page.evaluate("getComputedStyle(document.querySelector('.flow.copy .way')).strokeDasharray") != "none"
        feed.publish(small(flows=[]))
        await until(page, "document.querySelectorAll('#ways .flow').length === 0")

    look(browser, scene, small())


def test_long_latencies_and_large_sums_fit_their_tiles(browser):
    ann, ben = small()["nodes"]
    long = small(
        latency_s={"p50": 182.4, "p95": 992.8, "mean": 4000.0},
        nodes=[{**ann, "credit": 1_234_567.0, "stake": 654_321.0}, ben],
        totals={**small()["totals"], "arrived": 12_345_678, "in_flight": 12_345},
        me=small()["me"] | {"target": {"attainment": 0.9966, "note": None}, "statement": {"balance": "+12,345,678.90"}},
        attainment=0.998,
    )

    async def scene(page, feed, address):
        assert (await page.locator(".tile .value").all_text_contents())[4] == "182 s"
        for width, height in ((1300, 800), (1280, 800), (390, 844)):
            await page.set_viewport_size({"width": width, "height": height})
            wide = "[...document.querySelectorAll('.tile .value')].filter((one) => one.scrollWidth > one.clientWidth)"
            assert await page.evaluate(f"{wide}.map((one) => one.textContent)") == []

    look(browser, scene, long)


LAUNCHED_IN_2_S = """(() => {
  const [real_launch, real_frames, real_ms] = [launch, requestAnimationFrame, last_ms];
  let launched = 0;
  launch = (flow) => { launched++; real_launch(flow); };
  requestAnimationFrame = () => 0;
  for (let k = 1; k <= 100; k++) move(real_ms + 20 * k);
  [launch, requestAnimationFrame, last_ms] = [real_launch, real_frames, real_ms];
  return launched;
})()"""
"""Draws frames itself: how many a busy browser draws says nothing."""


def test_marks_travel_as_often_as_the_counts_say(browser):
    async def scene(page, feed, address):
        assert await page.evaluate(LAUNCHED_IN_2_S) == pytest.approx(20, abs=1)  # 600 in a minute
        feed.publish(small(flows=[{"from": "a" * 40, "to": "b" * 40, "kind": "user", "count": 60_000}]))
        await until(page, "document.querySelector('#legend').textContent.includes('one mark = 50,')")
        feed.publish(small(flows=[]))
        await until(page, "document.querySelectorAll('#marks path').length === 0")

    look(browser, scene, small(flows=[{"from": "a" * 40, "to": "b" * 40, "kind": "user", "count": 600}]), still=False)


def test_no_mark_travels_where_there_is_no_way_any_more(browser):
    async def scene(page, feed, address):
        feed.publish(small(flows=[{"from": "a" * 40, "to": "b" * 40, "kind": "user", "count": 60}]))
        await until(page, "document.querySelectorAll('#marks .mark').length > 0")
        feed.publish(small(flows=[]))
        await until(page, "document.querySelectorAll('#ways .flow').length === 0")
        frames = "new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(() => done(true))))"
        assert await page.evaluate(frames)
        assert await page.locator("#marks .mark").count() == 0

    look(browser, scene, small(), still=False)


def test_reduced_motion_stops_animations(browser):
    async def scene(page, feed, address):
        await page.evaluate("new Promise((done) => setTimeout(done, 400))")
        assert await page.locator("#marks path").count() == 0
        assert await page.locator("#counts text").all_text_contents() == ["600"]
        assert "counts of the last minute" in await page.text_content("#legend")

    look(browser, scene, small(flows=[{"from": "a" * 40, "to": "b" * 40, "kind": "user", "count": 600}]), still=True)


SEEN = """[...document.querySelectorAll(".seen > div")].map((row) => {
  const [name, value] = ["dt", "dd"].map((one) => row.querySelector(one));
  return [name.textContent, value.textContent, value.className];
})"""


def test_a_decision_is_reported_in_words_with_what_was_seen(browser):
    seen = explain_observation([0.5] * OBSERVATION_SIZE)
    decisions = [
        {
            "at_s": 91.0,
            "accept": 0,
            "forward": 0,
            "commit": 0,
            "controller": "policy",
            "failure": None,
            "why": {**seen, "queue": 2.0},
        },
        {"at_s": 96.0, "accept": 2, "forward": 1, "commit": 3, "controller": "policy", "failure": None, "why": seen},
    ]

    async def scene(page, feed, address):
        assert await page.text_content("#decided") == "4 s ago, by ppo_x"
        labels = label_tables()
        levels = labels["accept"][2], labels["forward"][1], labels["commit"][3]
        assert await page.locator(".says .long").all_text_contents() == [level["long"] for level in levels]
        rows = await page.evaluate(SEEN)
        assert ["kv usage", "50%", "same"] in rows
        assert ["queue", "8", "up"] in rows
        assert ["requests its credit pays for", "100", "same"] in rows
        width = "document.querySelectorAll('.seen .bar i')[1].style.width"
        assert await page.evaluate(width) == "50%"
        await page.click(".link")
        assert labels["entries"]["queue"]["meaning"] in await page.locator(".seen dt").all_text_contents()
        await page.click(".strip button")
        assert (await page.locator(".says .long").all_text_contents())[0] == "Accepts no work from peers."
        assert await page.text_content("#decided") == "9 s ago, by ppo_x"

    look(browser, scene, small(decisions=decisions))


def test_a_handover_names_who_decides_until_it_ends(browser):
    handover = {"to": "ppo_y", "engines": ["a"], "explanation": "<b>why</b>", "count": 1, "began_s": 40.0, "ended_s": None}
    decision = small()["decisions"][0] | {"handed_over": True}

    async def scene(page, feed, _):
        assert await page.locator(".pill.alarm").all_text_contents() == ["handed over to ppo_y"]
        assert await page.inner_text("#handover") == "Handed over for 1 min: <b>why</b>."
        assert (await page.text_content("#decided")).endswith("by the default provider")
        feed.publish(small(me=small()["me"] | {"handover": handover | {"engines": [], "explanation": None, "ended_s": 90.0}}))
        await until(page, "!document.querySelector('.pill.alarm')")
        assert (await page.inner_text("#handover")).startswith("ppo_x decides")

    look(browser, scene, small(decisions=[decision], me=small()["me"] | {"handover": handover}))


def test_a_failure_of_the_policy_and_low_credit_are_alarms_in_words(browser):
    failed = {
        "at_s": 99.0,
        "accept": None,
        "forward": None,
        "commit": None,
        "controller": "paper",
        "failure": "not_finite",
        "why": {},
    }

    async def scene(page, feed, address):
        assert await page.locator(".pill.alarm").all_text_contents() == ["the policy fails: the paper\u2019s rules apply"]
        assert await page.locator(".failure").all_text_contents() == ["The policy failed (not finite)."]
        assert await page.text_content("#decided") == "1 s ago, by the paper\u2019s rules"
        assert await page.locator(".strip .failed").count() == 1
        feed.publish(small(decisions=[{**failed, "failure": None}], me={**small()["me"], "policy": "paper", "controller": "paper"}))
        await until(page, "document.querySelectorAll('.pill.alarm, .failure').length === 0")
        feed.publish(small(me={**small()["me"], "credit_status": "low"}))
        await until(page, "document.querySelector('.pill.alarm')?.textContent === 'credit is low'")
        feed.publish(small(me={**small()["me"], "credit": {"line": 500, "owed": -300, "days_left": 2.5, "warn_days": 7}}))
        await until(page, "document.querySelector('.pill.alarm')?.textContent === 'credit runs out in 2.5 days'")
        assert "500 credits · this node owes 300 credits" in await page.inner_text("#credit")

    look(browser, scene, small(decisions=[failed], me={**small()["me"], "controller": "paper"}))


def test_an_outage_of_the_ledger_is_shown_until_it_ends(browser):
    def snapshot(is_away):
        outlook = TradeOutlook(12.5, 3.0, has_vouchers=True, buying_left_s=9 * 3600, selling_left_s=600)
        return small(me=small()["me"] | {"ledger": outlook.report(is_away=is_away, copy_age_s=45)})

    async def scene(page, feed, _):
        assert await page.is_visible("#outage")
        text = await page.inner_text("#outage")
        assert all(figure in text for figure in ("owes 12.5", "owed 3", "9 h", "10 min", "45 s"))
        feed.publish(snapshot(is_away=False))
        await until(page, "$('outage').hidden && !$('uncleared').hidden")
        assert "owes 12.5" in await page.inner_text("#uncleared")

    look(browser, scene, snapshot(is_away=True))


def test_a_network_problem_is_shown_as_text_until_it_ends(browser):
    problem = {"text": "the terms of <i>ann</i> differ", "is_warning": False}

    async def scene(page, feed, _):
        assert await page.is_visible("#problems")
        assert problem["text"] in await page.inner_text("#problems")
        feed.publish(small())
        await until(page, "$('problems').hidden")

    look(browser, scene, small(me=small()["me"] | {"problems": [problem]}))


def test_duels_show_the_winner_and_each_vote_by_name(browser):
    duels = [
        {"at_s": 40.0, "a": "a" * 40, "b": "b" * 40, "winner": "b" * 40, "votes": ["B", "B", "abstain"], "judges": ["c" * 40] * 3},
        {"at_s": 90.0, "a": "a" * 40, "b": "d" * 40, "winner": None, "votes": ["A", "absent", "B"], "judges": ["b" * 40] * 3},
    ]

    async def scene(page, feed, address):
        assert await page.evaluate(
            "[...document.querySelectorAll('#duels li')].map((li) => [...li.children].map((one) => one.textContent).join(' | '))"
        ) == [
            "10 s | ann against dddddddd: no winner | A\u2013B",
            "60 s | ann against ben: ben won | BB=",
        ]
        assert await page.locator("#duels b").all_text_contents() == ["ben"]
        assert await page.get_attribute("#duels .votes", "aria-label") == "votes: A, absent, B"
        assert await page.evaluate("document.querySelector('#duels .vote').title") == "ben: ann"

    look(browser, scene, small(duels=duels))


def test_the_table_says_what_the_picture_says(browser):
    async def scene(page, feed, address):
        assert await page.evaluate(
            "[...document.querySelectorAll('#nodes tbody tr')].map((row) => [...row.cells].map((cell) => cell.textContent))"
        ) == [
            ["ann this node", "alive", "25%", "3", "\u2013", "2.5 s", "yes", "a, b", "80", "20", "1\u20132", "own"],
            ["ben", "gone", "\u2013", "3", "\u2013", "\u2013", "no", "\u2013", "50", "40", "0\u20130", "12 s"],
        ]
        assert await page.text_content(".node.gone .note") == "gone"
        assert await page.text_content("#market-sum") == "1 node alive, 1 silent or gone · 12 delegations in the last minute"

    ann, ben = small()["nodes"]
    ann["models"] = ["a", "b"]
    look(browser, scene, small(nodes=[{**ben, "status": "gone", "accepts": 0.0, "wait_s": None, "age_s": 12.0}, ann]))


def test_curves_are_drawn_and_can_be_read_at_any_point(browser):
    async def scene(page, feed, address):
        assert await page.locator(".chart b").all_text_contents() == ["2.5 s", "25%", "100", "\u2013"]
        assert await page.get_attribute("[data-curve=wait] svg", "aria-label") == (
            "Priority wait: now 2.5 s; in the last 5 min from 0 s to 2.5 s"
        )
        assert (await page.get_attribute("[data-curve=wait] .line", "d")).count("L") == 2
        box = await page.locator("[data-curve=wait] svg").bounding_box()
        await page.mouse.move(box["x"] + box["width"] * 0.1, box["y"] + box["height"] / 2)
        await until(page, "document.querySelector('.chart b').textContent === '0 s'")
        await page.mouse.move(5, 5)
        await until(page, "document.querySelector('.chart b').textContent === '2.5 s'")

    look(browser, scene, small())


def test_an_empty_market_says_so_and_how_to_begin(browser):
    empty = Demo(1, clock=FakeClock(3.0)).snapshot()
    empty["me"] |= {"market_setting": "market=open"}

    async def scene(page, feed, address):
        veil = await page.evaluate("document.querySelector('#veil').innerText")
        assert "This node is alone, and no request has arrived yet." in veil
        assert "live_bridge serve --join http://10.0.0.2:9000 --engine URL market=open" in veil
        assert f"curl {address}v1/completions" in veil
        body = await page.evaluate("document.body.innerText")
        for content in ("no request was due yet", "no answer in the last 5 min", "Nothing has happened yet"):
            assert content in body
        assert "NaN" not in body and "undefined" not in body and "null" not in body
        feed.publish({**lived(4).snapshot(), "now_s": 400.0})
        await until(page, "document.querySelector('#veil').hidden && document.querySelectorAll('.node').length === 4")

    look(browser, scene, empty)


def test_a_lone_node_shows_its_day_its_savings_and_reasons_in_place_of_the_market(browser):
    engine = {"name": "a", "state": "released", "models": ["m"], "kv_usage": 0.0, "starts": 2, "failures": 0, "running_s": 60.0}
    engine |= {"listed_s": 100.0, "last_start": None, "last_stop": {"at_s": 70.0, "reason": "<b>idle</b> for 5 s"}}
    lone = small(nodes=small()["nodes"][:1], flows=[])
    running = engine | {"name": "b", "state": "serving", "why_running": "capacity.min_running"}
    running |= {"reserve": {"standing": "spare", "reason": "it is being replaced"}}
    lone["me"] |= {"engines": [engine, running], "cost": {"spent": 3.0, "always_on": 12.0, "dry_run": False}}
    lone["me"] |= {"tiers": {"flex": {"slo_s": 30.0, "attained": 30, "due": 40}}, "target": {"attainment": 0.99, "note": None}}
    lone["me"] |= {"day": {"t": [50.0, 100.0], "demand": [40.0, 8.0], "engines": [1.0, 0.2]}, "trade": {"gpu_cost": 3.0}}

    async def scene(page, feed, address):
        body = await page.evaluate("document.body.innerText")
        for content in ("75% / target 99%", "flex within 30 s", "75% of always on", "8 to 40", "30 s ago: <b>idle</b> for 5 s"):
            assert content in body
        assert "Why b runs: capacity.min_running." in body and "Why a" not in body
        assert "b and the reserve: it is being replaced." in body
        assert not any(word in body for word in ("market", "Credit", "Stake", "duel", "Wealth", "Price", "Margin", "sold"))

    look(browser, scene, lone)


def test_a_replica_set_shows_wanted_against_running_its_addresses_and_its_error_once(browser):
    engine = {"name": "vllm-1", "address": "10.0.0.7", "state": "serving", "models": ["m"], "kv_usage": 0.0}
    scaled = {"name": "vllm", "wanted": 2, "running": 1, "max_replicas": 3, "error": "a pod is pending"}
    routed = {"name": "other", "wanted": None, "running": 4, "max_replicas": None, "error": None}
    snapshot = small()
    snapshot["me"] |= {"engines": [engine], "replica_sets": [scaled, routed], "cost": {}}

    async def scene(page, feed, address):
        body = await page.evaluate("document.body.innerText")
        for content in ("vllm: 1 running, 2 wanted, at most 3", "other: 4 running; the node only", "10.0.0.7", "a pod is pending"):
            assert body.count(content) == 1

    look(browser, scene, snapshot)


def test_before_the_first_snapshot_the_page_says_that_it_waits(browser):
    async def scene(page, feed, address):
        await until(page, "document.querySelector('#news').textContent.includes('waiting for the first update')")
        assert await page.locator(".node, .tile").count() == 0
        feed.publish(small())
        await until(page, "document.querySelector('#news').dataset.state === 'live'")

    look(browser, scene)


def test_the_page_says_when_the_feed_is_stale_and_recovers(browser):
    async def scene(page, feed, address):
        assert "no news for 7 s" in await page.evaluate(
            "heard_ms = performance.now() - 7000; look(); document.querySelector('#news').textContent"
        )
        assert await page.evaluate("document.querySelector('#news').dataset.state") == "late"
        assert await page.get_attribute("#news", "role") == "status"
        assert await page.evaluate("document.body.classList.contains('old')")
        assert await page.title() == "not answering · ann · wwwserve"
        for width in (1280, 390):
            await page.set_viewport_size({"width": width, "height": 500})
            await page.evaluate("scrollTo(0, 400)")
            assert 0 <= (await page.locator("#news").bounding_box())["y"] <= 480
        feed.publish(small())
        await until(page, "document.querySelector('#news').dataset.state === 'live' && !document.body.classList.contains('old')")
        assert await page.title() == "ann · 75% · wwwserve"

    look(browser, scene, small())


def test_the_page_says_when_the_node_has_stopped(browser):
    async def scene(page, feed, address):
        feed.close()
        await until(page, "document.querySelector('#news').dataset.state === 'over'")
        assert "this node has stopped" in await page.text_content("#news")
        assert await page.title() == "stopped · ann · wwwserve"

    look(browser, scene, small())


def test_the_page_reconnects_by_itself_when_the_node_is_back(browser):
    async def scene(page, feed, address):
        [port] = reserve_ports(1)
        with closing(HttpServer(feed.handle)) as server:
            await server.listen("127.0.0.1", port)
            await page.goto(f"http://127.0.0.1:{port}/")
            await until(page, READY)
        await until(page, "document.querySelector('#news').dataset.state === 'lost' && document.body.classList.contains('old')")
        again = DashboardStream()
        again.publish(small(attainment=0.5))
        with closing(HttpServer(again.handle)) as server:
            await server.listen("127.0.0.1", port)
            await page.evaluate("again_ms = performance.now()")  # the slow clock would take a minute
            await until(page, "document.querySelector('#news').dataset.state === 'live' && document.title.includes('50%')")
            assert not await page.evaluate("document.body.classList.contains('old')")

    look(browser, scene, small(), expected_error="net::ERR_")


EVIL = "<img src=x onerror=alert(1)><script>hacked=1</script>"


def test_names_of_peers_are_text_whatever_they_hold(browser):
    ann, ben = small()["nodes"]
    evil = small(
        nodes=[ann, {**ben, "name": EVIL, "address": "javascript:alert(1)", "id": '"]<b>' + "b" * 35}],
        events=[{"at_s": 99.0, "text": EVIL}],
        decisions=[{**small()["decisions"][0], "why": {EVIL: 1.0, "__proto__": 0.5}}],
        me={**small()["me"], "policy": EVIL},
    )

    async def scene(page, feed, address):
        await until(page, "document.querySelectorAll('#events li').length === 1")
        assert await page.evaluate("typeof hacked") == "undefined"
        assert await page.locator("img, main script, b > b").count() == 0
        assert EVIL in await page.text_content("#events")
        assert EVIL in await page.text_content("#nodes")
        await page.evaluate("document.querySelectorAll('#nodes tbody button')[1].click()")
        assert await page.locator(".node.chosen").count() == 1

    look(browser, scene, evil)


def test_the_content_policy_holds_in_a_browser(browser):
    async def scene(page, feed, address):
        await page.evaluate(
            "{ const s = document.createElement('script'); s.textContent = 'window.ran = 1'; document.body.append(s); }"
        )
        assert await page.evaluate("window.ran === undefined")
        other_origin = address.replace("127.0.0.1", "localhost")
        assert await page.evaluate(f"fetch('{other_origin}', {{mode: 'no-cors'}}).then(() => 'sent', () => 'refused')") == "refused"

    look(browser, scene, small(), expected_error="Content Security Policy")


def test_everything_can_be_reached_and_used_by_keyboard(browser):
    async def scene(page, feed, address):
        seen = []
        for _ in range(60):
            await page.keyboard.press("Tab")
            seen.append(
                await page.evaluate("((one) => one.getAttribute('class') || one.id || one.tagName)(document.activeElement)")
            )
            if seen[-1] == "events":
                break
        assert seen[0] == "skip"
        assert sum("node" in str(one) for one in seen) >= 6
        assert seen[-1] == "events"
        await page.focus(".node:not(.me)")
        await page.keyboard.press("Enter")
        assert await page.evaluate("document.activeElement.getAttribute('aria-pressed')") == "true"
        assert await page.locator("tr.chosen").count() == 1
        feed.publish({**snapshot, "now_s": snapshot["now_s"] + 1})
        await until(page, "now.now_s > " + str(snapshot["now_s"]))
        assert await page.evaluate("document.activeElement.classList.contains('chosen')")  # a snapshot takes the focus from nobody
        await page.keyboard.press("Escape")
        assert await page.locator(".chosen").count() == 0
        await page.focus(".strip [aria-pressed=true]")
        for key, index in (("ArrowLeft", -2), ("Home", 0), ("ArrowRight", 1), ("End", -1)):
            await page.keyboard.press(key)
            assert (
                await page.evaluate("[...document.querySelectorAll('.strip button')].indexOf(document.activeElement)") == index % 20
            )
            assert await page.evaluate("document.activeElement.getAttribute('aria-pressed')") == "true"

    snapshot = lived(6).snapshot()
    look(browser, scene, snapshot)


def test_a_screen_reader_finds_names_for_all_that_can_be_used(browser):
    async def scene(page, feed, address):
        devtools = await page.context.new_cdp_session(page)
        tree = (await devtools.send("Accessibility.getFullAXTree"))["nodes"]
        told = [
            (one["role"]["value"], one.get("name", {}).get("value", "")) for one in tree if not one["ignored"] and "role" in one
        ]
        assert not [
            role for role, name in told if role in {"button", "img", "image", "region", "group", "toolbar", "link"} and not name
        ]
        headings = [name for role, name in told if role == "heading"]
        for heading in ("berlin", "The market", "What the policy decided", "Last duels", "Events", "Nodes"):
            assert heading in headings
        assert any(
            role == "button" and name.startswith("oslo, alive, ") and "of the KV cache in use" in name for role, name in told
        )
        assert any(name.startswith("KV cache in use: now ") for _, name in told)
        assert await page.evaluate("document.documentElement.lang") == "en"

    look(browser, scene, lived(6).snapshot())


CONTRAST = """(() => {
  const numbers = (colour) => colour.match(/[\\d.]+/g).map(Number);
  const part = (x) => (x / 255 <= 0.03928 ? x / 255 / 12.92 : ((x / 255 + 0.055) / 1.055) ** 2.4);
  const light = (colour) => { const [r, g, b] = numbers(colour).map(part); return 0.2126 * r + 0.7152 * g + 0.0722 * b; };
  const ground = (one) => {
    for (; one; one = one.parentElement) {
      const found = getComputedStyle(one).backgroundColor;
      if (numbers(found)[3] !== 0) return found;
    }
  };
  const low = [];
  for (const one of document.querySelectorAll("body :not(script, style, noscript, noscript *)")) {
    const text = [...one.childNodes].some((child) => child.nodeType === 3 && child.textContent.trim());
    if (!text || !one.getClientRects().length) continue;
    const style = getComputedStyle(one), paper = light(ground(one));
    const ink = light(one instanceof SVGElement ? style.fill : style.color);
    const ratio = (Math.max(ink, paper) + 0.05) / (Math.min(ink, paper) + 0.05);
    if (!(ratio >= 4.5)) low.push([one.textContent.trim().slice(0, 30), one.getAttribute("class"), ratio]);
  }
  return low;
})()"""


def test_all_text_has_contrast_enough_to_be_read_in_light_and_dark(browser):
    async def scene(page, feed, address):
        for scheme in ("light", "dark"):
            await page.emulate_media(color_scheme=scheme)
            assert await page.evaluate(CONTRAST) == []

    look(browser, scene, lived(6).snapshot(statuses={2: "suspect", 4: "gone"}))


STICKS_OUT = """(() => {
  const frame = document.querySelector("#market").closest(".panel").getBoundingClientRect();
  return [...document.querySelectorAll("#market text")].filter((one) => {
    const box = one.getBoundingClientRect();
    return box.width && (box.left < frame.left || box.right > frame.right || box.top < frame.top || box.bottom > frame.bottom);
  }).map((one) => one.textContent);
})()"""


def test_nothing_sticks_out_at_any_width(browser):
    async def scene(page, feed, address):
        for width, height in ((1920, 1080), (1280, 800), (900, 1100), (390, 844), (320, 640)):
            await page.set_viewport_size({"width": width, "height": height})
            await until(page, "Math.abs(view.width - document.querySelector('#market').clientWidth) < 1")
            assert await page.evaluate("document.documentElement.scrollWidth") <= width
            assert await page.evaluate(STICKS_OUT) == []
            in_sight = ["#market", "#charts", "#models", ".says"]
            bottoms = f"{in_sight}.map((one) => document.querySelector(one).getBoundingClientRect().bottom)"
            if (width, height) == (1280, 800):  # the market, its curves and the decision are there without scrolling
                assert max(await page.evaluate(bottoms)) <= 800

    look(browser, scene, lived(6).snapshot())


COVERED = """(() => {
  const all = [...places.values()];
  let count = 0;
  all.forEach((a, k) => all.slice(k + 1).forEach((b) => { if (Math.hypot(a.x - b.x, a.y - b.y) < a.r + b.r) count++; }));
  return count;
})()"""
INSIDE = "[...places.values()].every(({x, y, r}) => x - r >= 0 && y - r >= 0 && x + r <= view.width && y + r <= view.height)"


def test_no_node_covers_another(browser):
    async def scene(page, feed, address):
        for nodes in (2, 3, 25, 300):
            feed.publish(lived(nodes, 20).snapshot())
            await until(page, f"places.size === {nodes} && document.querySelectorAll('.node').length === {nodes}")
            for width, height in ((1280, 800), (390, 844)):
                await page.set_viewport_size({"width": width, "height": height})
                await until(page, "Math.abs(view.width - document.querySelector('#market').clientWidth) < 1")
                assert (nodes, width, await page.evaluate(COVERED), await page.evaluate(INSIDE)) == (nodes, width, 0, True)
        assert await page.text_content("#more") == "and 200 more; one that is chosen in the picture comes to the top"

    look(browser, scene, lived(4, 20).snapshot())


def test_the_picture_for_the_docs_waits_for_what_it_is_to_show(browser):
    async def scene(page, feed, address):
        taking = asyncio.create_task(take(browser[1], address, 0.0))
        await until(page, "document.querySelectorAll('.node').length === 2")
        feed.publish(small(duels=[], flows=[]))
        lively = lived(6, 300).snapshot()
        lively["nodes"][1] |= {"released": True, "usage": 0.0}
        feed.publish(lively)
        picture = Image.open(io.BytesIO(await taking))
        assert picture.size[0] == WIDTH and picture.size[1] > 600

    look(browser, scene, small(duels=[], flows=[]))


def test_a_picture_of_the_page_is_as_bright_as_was_asked_and_not_blank(browser):
    async def scene(page, feed, address):
        for scheme, ground, blue in (("light", (244, 243, 239), (0, 114, 178)), ("dark", (14, 18, 22), (92, 182, 238))):
            await page.emulate_media(color_scheme=scheme)
            async with asyncio.timeout(PATIENCE_S):
                while True:  # a busy browser paints some time after the page is ready
                    picture = Image.open(io.BytesIO(await page.screenshot())).convert("RGB")
                    count = {colour: number for number, colour in picture.getcolors(1 << 20)}
                    if count.get(blue, 0) > 1_000 and len(count) > 200:
                        break
            assert picture.size == (1280, 800)
            assert picture.getpixel((4, 400)) == ground

    look(browser, scene, lived(6).snapshot())


def test_a_page_left_open_for_an_hour_does_not_grow(browser):
    async def scene(page, feed, address):
        demo = lived(8)
        sizes = []
        for _ in range(4):
            snapshots = []
            for _ in range(20):
                demo.clock.now_s += 1.0
                demo.step()
                if int(demo.clock.now_s) % 5 == 4:
                    demo.decide()
                snapshots.append(demo.snapshot())
            await page.evaluate(f"for (const one of {json.dumps(snapshots)}) {{ now = one; draw(); }}")
            sizes.append(
                await page.evaluate("document.querySelectorAll('*').length + flows.size + nodes.size + pool.length + shown.size")
            )
        assert max(sizes[1:]) <= 1.1 * sizes[0]

    look(browser, scene, lived(8).snapshot())


def test_a_seller_sees_its_price_and_margin_and_no_duels_where_there_are_none(browser):
    snapshot = small()
    trade = {"earned": 30, "spent": 5, "late_fees": -1, "gpu_cost": 12, "sales": 9, "purchases": 2, "budget_per_day": None}
    day = {"t": [10, 20], "demand": [1, 2], "engines": [1, 1], "price": [100, 250], "margin": [4, -3]}
    snapshot["me"] |= {"trade": trade, "day": day, "has_duels": False, "engines": [], "cost": {}}

    async def scene(page, feed, address):
        assert [await page.inner_text(f'[data-curve="{curve}"] b') for curve in ("price", "margin")] == ["250", "-3"]
        for curve in ("price", "margin", "wealth"):
            assert "credits" in await page.inner_text(f'[data-curve="{curve}"] h2')
        assert "Requests sold92 bought" in await page.text_content("#tiles")
        assert "duel" not in (await page.inner_text("main")).lower()

    look(browser, scene, snapshot)


def test_a_lasting_error_of_a_forecast_is_shown_with_its_fix(browser):
    snapshot = small()
    speed = {"quantity": "token_seconds", "subject": "<b>gpu", "forecast": 0.01, "measured": 0.03, "answers": 9}
    snapshot["me"]["forecasts"] = [speed | {"warning": "calibrate it"}]

    async def scene(page, feed, address):
        cells = await page.locator("#forecasts td").all_inner_texts()
        assert cells == ["<b>gpu", "time per token", "10.0 ms", "30.0 ms", "3.00\u00d7, lasting", "9"]
        assert await page.inner_text("#forecast-errors") == "calibrate it"

    look(browser, scene, snapshot)


def test_a_request_is_explained_as_text_and_stays_while_others_end(browser):
    odd = "<img src=x>"
    request = dict.fromkeys(("id", "client_id", "executor", "executor_name", "model", "explanation", "outcome"), odd)
    request |= {"candidates": [{"name": odd, "reply": odd, "total": 0.25}], "engines": [], "earlier": [], "failures": []}

    async def scene(page, feed, _):
        await page.click("#requests button")
        feed.publish(small() | {"now_s": 101.0, "requests": []})
        await until(page, "now.now_s === 101")
        assert f"Forwarded to {odd}" in await page.inner_text("#why")
        assert await page.inner_text("#requests button") == odd
        assert await page.locator("#recent img").count() == 0

    look(browser, scene, small() | {"requests": [request]})


REQUEST = {"id": "r1", "outcome": "success", "executor": "b" * 40, "executor_name": "ben", "explanation": "It went to a peer."}
REQUEST |= {"candidates": [], "engines": [], "earlier": [], "failures": []}


def test_a_late_request_is_marked_and_closing_it_lets_the_list_go_on(browser):
    async def scene(page, feed, _):
        assert await page.inner_text("#requests td:last-child") == "late"
        closers = (lambda: page.keyboard.press("Escape"), lambda: page.click("#why button"), lambda: page.click("#requests button"))
        for number, close in enumerate(closers):
            await page.click("#requests button")
            assert "140 s against an objective of 35 s" in await page.inner_text("#why")
            await close()
            assert await page.is_hidden("#why")
            feed.publish(small(requests=[late | {"id": f"next{number}"}]))
            await until(page, f"$('requests').textContent.includes('next{number}')")

    late = REQUEST | {"is_late": True, "latency_s": 140.0, "slo_s": 35.0}
    look(browser, scene, small(requests=[late]))


def test_the_list_returns_after_a_search_that_the_node_did_not_answer(browser):
    async def scene(page, feed, _):
        await page.route("**/requests?*", lambda route: route.abort())
        await page.fill("#find", "r0")
        await page.keyboard.press("Enter")
        await until(page, "$('recent-note').textContent === 'the node does not answer'")
        feed.publish(small(requests=[REQUEST]))
        await until(page, "$('requests').textContent.includes('r1') && !$('recent-note').textContent.includes('answer')")

    look(browser, scene, small(), expected_error="net::ERR_")


def test_a_connection_that_a_proxy_has_cut_silently_is_replaced(browser):
    async def scene(page, feed, _):
        feed._viewers.clear()  # the browser's side stays open, and gets no more news
        feed.publish(small(attainment=0.5))
        await page.evaluate("read_ms -= DEAD_MS + 1; look()")
        await until(page, "$('news').dataset.state === 'lost'")
        await page.evaluate("again_ms = performance.now()")
        await until(page, "$('news').dataset.state === 'live' && document.title.includes('50%')")

    look(browser, scene, small())


CUT_OFF = """[...document.querySelectorAll(".tile *, .pill, h2, .seen dt, #models, .changes p, #events span")].filter((one) => {
  const is_clipped = getComputedStyle(one).overflowX === "hidden" && one.scrollWidth > one.clientWidth;
  return is_clipped || one.getBoundingClientRect().right > innerWidth;
}).map((one) => one.textContent)"""


def test_long_names_and_reasons_are_whole_on_a_desktop_and_on_a_phone(browser):
    model, change = "m" * 50, {"at_s": 1.0, "reason": "the forecast demand needs it " * 8}
    snapshot = lived(6).snapshot() | {"models": [{"model": model, "requests": 3, "failed": 0, "tokens_s": 1.0}]}
    engine = ENGINE | {"models": [model], "last_start": change, "last_stop": change}
    snapshot["me"] |= {"engines": [engine], "cost": {}, "policy": "p" * 70}

    async def scene(page, feed, _):
        await page.click(".link")
        for width in (1280, 390):
            await page.set_viewport_size({"width": width, "height": 844})
            assert await page.evaluate(CUT_OFF) == []
            assert await page.evaluate("document.documentElement.scrollWidth") <= width
        assert await page.evaluate("document.querySelectorAll('.tile')[3].getBoundingClientRect().bottom") <= 844

    look(browser, scene, snapshot)


async def show(page, snapshot):
    await page.evaluate("(snapshot) => receive(undefined, snapshot)", snapshot)


def test_an_update_leaves_the_focus_on_its_element_and_scrolls_nothing(browser):
    demo = lived(6)
    scrolled = "[scrollY, $('nodes').parentElement.scrollLeft]"

    def next_snapshot():
        demo.clock.now_s += 5.0
        demo.step()
        demo.decide()
        return demo.snapshot() | {"requests": [REQUEST | {"id": str(demo.clock.now_s)}, REQUEST]}

    async def scene(page, feed, _):
        await page.set_viewport_size({"width": 390, "height": 600})
        for selector in ("#nodes button", "#explain", ".strip button", "#requests button"):
            element = await page.locator(selector).last.element_handle()
            await element.focus()
            await page.evaluate("scrollTo(0, 0); $('nodes').parentElement.scrollLeft = 200; is_browsing = false")
            await show(page, next_snapshot())
            assert await element.evaluate("(one) => one === document.activeElement"), selector
            assert await page.evaluate(scrolled) == [0, 200], selector
        await page.locator(".strip button").first.focus()  # the oldest decision leaves the list
        await page.evaluate("scrollTo(0, 0)")
        await show(page, next_snapshot())
        assert await page.evaluate("$('strip').contains(document.activeElement) && scrollY === 0")

    look(browser, scene, next_snapshot())


def test_a_phone_shows_a_requests_outcome_without_scrolling_sideways(browser):
    request = REQUEST | {"client_id": "0123456789abcdef" * 4, "outcome": "interrupted", "is_late": True, "executor_name": "n" * 40}

    async def scene(page, feed, _):
        for width in (390, 320):
            await page.set_viewport_size({"width": width, "height": 844})
            outcome = await page.locator("#requests td:last-child").bounding_box()
            assert outcome["x"] + outcome["width"] <= width
            assert (await page.locator("#requests button").bounding_box())["width"] < width / 3

    look(browser, scene, small(requests=[request]))


def test_an_explanation_names_the_peers_that_were_no_candidates(browser):
    ann, ben = small()["nodes"]
    peers = {"cas": {"models": ["other"]}, "dan": {"models": ["m"]}, "eve": {"models": ["other"], "status": "gone"}}
    peers["fay"] = {"models": ["m"], "released": True, "usage": 0.0}
    nodes = [ann, ben, *(ben | {"id": name, "name": name} | more for name, more in peers.items())]

    async def scene(page, feed, _):
        await page.click("#requests button")
        text = await page.inner_text("#why")
        assert "not asked, and lack m: cas." in text
        assert "not asked: dan, fay (now: its GPU is off)." in text

    look(browser, scene, small(nodes=nodes, requests=[REQUEST | {"model": "m", "names_model": True}]))


FOCUSED_ROW = "document.activeElement.closest('#requests tr')?.dataset.key"
IS_FOCUS_COVERED = """(() => {
  const {x, y} = document.activeElement.getBoundingClientRect();
  return !document.activeElement.contains(document.elementFromPoint(x + 2, y + 2));
})()"""


def test_the_focus_returns_to_its_request_and_stays_clear_of_the_header(browser):
    def snapshot(prefix):
        return small(requests=[REQUEST | {"id": f"{prefix}{number}"} for number in range(20)])

    async def scene(page, feed, _):
        await page.locator("#requests button").last.focus()
        await page.keyboard.press("Enter")
        await show(page, snapshot("new"))
        await page.keyboard.press("Escape")
        for number in range(19, 0, -1):
            assert await page.evaluate(f"[{FOCUSED_ROW}, {IS_FOCUS_COVERED}]") == [f"old{number}", False]
            await page.keyboard.press("Shift+Tab")

        await page.click("[data-key=old3] button")  # after a click the list goes on, and keeps only that row
        await page.keyboard.press("Escape")
        await show(page, snapshot("new"))
        assert await page.evaluate(f"[{FOCUSED_ROW}, listed.length]") == ["old3", 21]

    look(browser, scene, snapshot("old"))


OVERPRINTED = """[...document.querySelectorAll(".chart")].filter((chart) => {
  const boxes = [...chart.querySelectorAll("h2, b, text, span")].map((one) => one.getBoundingClientRect());
  const meet = (a, b) => a.left < b.right && b.left < a.right && a.top < b.bottom && b.top < a.bottom;
  return boxes.some((a, k) => a.right > chart.getBoundingClientRect().right || boxes.slice(0, k).some((b) => meet(a, b)));
}).map((chart) => chart.textContent)"""
TOO_SMALL = """[...document.querySelectorAll("button:not(.strip *), summary")].filter((one) => {
  const {width, height} = one.getBoundingClientRect();
  return width && Math.min(width, height) < (one.closest("td, details") ? 24 : 44);
}).map((one) => one.textContent)"""


def test_a_phone_shows_further_columns_whole_captions_and_buttons_for_a_finger(browser):
    snapshot = lived(6).snapshot() | {"requests": [REQUEST]}
    snapshot["series"]["wealth"] = [123_456.0 + number for number, _ in enumerate(snapshot["series"]["t"])]
    hint = "getComputedStyle($('nodes').parentElement, '::before').content"

    async def scene(page, feed, _):
        await page.click("#requests button")
        for width in (390, 360, 320):
            await page.set_viewport_size({"width": width, "height": 700})
            await until(page, f"""{hint} === '"more columns →"'""")
            assert await page.evaluate(f"[{OVERPRINTED}, {TOO_SMALL}]") == [[], []]
        await page.evaluate("$('nodes').parentElement.scrollLeft = 9999")
        await until(page, f"""{hint} === '"← more columns"'""")
        await page.set_viewport_size({"width": 1920, "height": 1080})
        await until(page, f"{hint} === 'none'")

    look(browser, scene, snapshot)


@pytest.mark.long
def test_more_tabs_than_the_browser_has_connections_stay_live_and_can_search(browser):
    runner, program = browser
    feed = DashboardStream()

    async def handle(request, response):
        if request.path == "/requests":
            response.send(200, [], json.dumps({"requests": [REQUEST]}).encode())
        else:
            await feed.handle(request, response)

    async def scene():
        feed.publish(small())
        with closing(HttpServer(handle)) as server:
            address = f"http://127.0.0.1:{await server.listen('127.0.0.1', 0)}/"
            async with await program.new_context(reduced_motion="reduce") as context:
                for _ in range(7):
                    page = await context.new_page()
                    await page.goto(address, timeout=1000 * PATIENCE_S)
                    await until(page, READY)
                await page.fill("#find", "r1")
                await page.keyboard.press("Enter")
                await until(page, "$('recent-note').textContent === '1 with this id'")
                await page.close()  # the one with the stream
                feed.disconnect()
                feed.publish_if_watched(lambda: small(attainment=0.5))
                for page in context.pages:
                    await until(page, "$('news').dataset.state === 'live' && document.title.includes('50%')")
                assert feed.is_watched

    runner.run(scene())


def test_cards_show_no_zero_and_blame_no_ledger_while_the_statement_is_read(browser):
    trade = {"sales": 0, "purchases": 0}
    me = small()["me"] | {"trade": trade, "statement": None, "credit": {"line": 500, "owed": 7.9}}
    statement = {"balance": "+0.24", "outlay": "1", "alone": "2", "sold": "12", "bought": "3"}

    async def scene(page, feed, _):
        for nodes in (small()["nodes"], small()["nodes"][:1]):  # after a restart, the peers may be gone
            await show(page, small(me=me, nodes=nodes))
            text = await page.text_content("#tiles")
            assert "Saved by trade\u2013reading the statement" in text and "Requests sold\u2013reading the statement" in text
            await show(page, small(me=me | {"statement": statement}, nodes=nodes))
            assert "Requests sold123 bought" in await page.text_content("#tiles")
        await show(page, small(me=me | {"ledger": {"is_away": True}}))
        assert "waiting for the ledger" in await page.text_content("#tiles")

    look(browser, scene, small())


def test_a_node_without_live_peers_says_so_and_folds_its_training_command(browser):
    ann, ben = small()["nodes"]
    version = {"name": "ppo_x", "checksum": "abc", "reproduce": "python train.py seed=1"}

    async def scene(page, feed, _):
        assert "no peer is alive" in await page.inner_text("#tiles")
        assert "train.py" not in await page.inner_text("main")
        await page.click("#versions summary")
        await show(page, snapshot | {"me": snapshot["me"] | {"policy_warnings": ["a new one"]}})
        assert version["reproduce"] in await page.inner_text("main")

    snapshot = small(nodes=[ann, ben | {"status": "gone"}], me=small()["me"] | {"policy_version": version})
    look(browser, scene, snapshot)


# -- with real nodes


@asynccontextmanager
async def page_at(program, url):
    errors = []
    async with await program.new_page(reduced_motion="reduce") as page:
        page.on("pageerror", lambda error: errors.append(str(error)))
        await page.goto(url, timeout=1000 * PATIENCE_S)
        yield page
    assert errors == []


async def enter_key(page, key):
    await page.fill("#key", key, timeout=1000 * PATIENCE_S)
    await page.keyboard.press("Enter")


@pytest.mark.long
def test_the_key_is_asked_for_once_stays_out_of_urls_and_is_asked_for_again_after_its_revocation(browser, tmp_path):
    runner, program = browser
    keys = tmp_path / "keys"
    line = f"{hashlib.sha256(b'sesame').hexdigest()} ann -"
    keys.write_text(f"{line} - - - operator\n")
    hold, urls = asyncio.Event(), []

    async def scene():
        async with (
            Engine(stream(hold=hold, after=1)) as engine,
            running_nodes(tmp_path, [engine], api={"keys_file": str(keys)}) as nodes,
            page_at(program, nodes.urls[0]) as page,
        ):
            page.on("request", lambda request: urls.append(request.url))
            await enter_key(page, "wrong")
            await until(page, "$('refusal').textContent.includes('unknown API key')")
            await enter_key(page, "sesame")
            await until(page, "now && $('login').hidden")
            await page.reload()
            await until(page, "now && $('login').hidden")

            headers = [(b"authorization", b"Bearer sesame"), (b"x-request-id", b"mine")]
            asking = asyncio.create_task(nodes.ask(headers=headers, stream=True))
            await engine.until(lambda: engine.executions == 1)
            await page.fill("#find", "mine")
            await page.keyboard.press("Enter")
            await until(page, "$('requests').textContent.includes('in flight')")
            hold.set()
            await asking
            await until(page, "$('requests').textContent.includes('success')")

            keys.write_text(f"{line} revoked\n")
            os.kill(nodes.cluster.pids()["n0"], signal.SIGHUP)
            await until(page, "$('refusal').textContent.includes('revoked')")
            assert await page.is_visible("#key") and await page.is_hidden("main")
            assert not [url for url in [*urls, page.url] if "sesame" in url]

    runner.run(scene())


@pytest.mark.long
def test_a_users_key_shows_only_its_usage_and_can_be_changed(browser, tmp_path):
    runner, program = browser
    keys = tmp_path / "keys"
    users = {"ann": "ann -", "bob": "bob -", "root": "root operator"}

    def write_keys():
        rows = [(hashlib.sha256(key.encode()).hexdigest(), *user.split()) for key, user in users.items()]
        keys.write_text("".join(f"{digest} {name} - - - - {role}\n" for digest, name, role in rows))

    async def sign_out(page):
        async with page.expect_navigation():
            await page.click("#sign-out")
        await until(page, "$('news').dataset.state === 'locked'")
        assert await page.evaluate("Object.values(sessionStorage).join('') + $('usage').innerText + $('tiles').textContent") == ""

    async def scene():
        async with (
            Engine() as engine,
            running_nodes(tmp_path, [engine], api={"keys_file": str(keys)}) as nodes,
            page_at(program, nodes.urls[0]) as page,
        ):
            for key in (b"ann", b"bob", b"bob"):
                await nodes.ask(headers=[(b"authorization", b"Bearer " + key), (b"x-request-id", b"of-" + key)])
            await enter_key(page, "root")
            await until(page, "$('requests').textContent.includes('of-bob')")
            await page.fill("#find", "café")
            await page.keyboard.press("Enter")
            await until(page, "$('recent-note').textContent.includes('no record')")
            assert "café" in await page.text_content("#recent-note")
            await sign_out(page)

            await enter_key(page, "ann")
            await until(page, "$('usage').querySelector('[data-label=Served]')?.textContent === '1'")
            text = await page.inner_text("body")
            assert "Usage of ann" in text and "--operator" in text
            assert "bob" not in await page.text_content("body") and await page.is_hidden("main")
            async with page.expect_response("**/usage?since=*-01") as reply:
                await page.select_option("#period", "month")
            assert (await reply.value).ok
            await page.set_viewport_size({"width": 320, "height": 640})
            assert await page.evaluate("$('usage').getBoundingClientRect().right") <= 320

            users["ann"] = "ann operator"
            write_keys()
            await until(page, "(again_ms &&= 1, now && $('mine').hidden)")  # polls without the usual pause
            users["ann"] = "ann -"
            write_keys()
            await until(page, "usage?.key === 'ann'")
            assert await page.is_hidden("main")
            assert "bob" not in await page.content()
            await sign_out(page)

            await enter_key(page, "root")
            await page.click("#requests tr:has-text('of-bob') button", timeout=1000 * PATIENCE_S)
            await page.fill("#find", "of-bob")
            for removed, entered in ("root", "bob"), ("bob", "ann"):
                del users[removed]
                write_keys()
                await until(page, "(again_ms &&= 1, !$('login').hidden)")
                await enter_key(page, entered)
                await until(page, f"usage?.key === '{entered}'")
                private = await page.evaluate("document.body.outerHTML + $('find').value + JSON.stringify([listed, ...shown])")
                assert "of-bob" not in private and str(engine.port) not in private
            assert "bob" not in private

    write_keys()
    runner.run(scene())


@pytest.mark.long
def test_a_user_sees_what_is_left_of_its_budgets_and_when_they_renew(browser, tmp_path):
    runner, program = browser
    keys = tmp_path / "keys"
    budgets = {"ann": "40 3000", "bob": "777 -"}
    keys.write_text(
        "".join(f"{hashlib.sha256(name.encode()).hexdigest()} {name} - - - - - {one}\n" for name, one in budgets.items())
    )

    async def scene():
        async with (
            Engine(answers()) as engine,
            running_nodes(tmp_path, [engine], api={"keys_file": str(keys)}) as nodes,
            page_at(program, nodes.urls[0]) as page,
        ):
            await enter_key(page, "ann")
            await until(page, "$('budgets').textContent.includes('today: 40 of 40 tokens left')")
            await nodes.ask(headers=[(b"authorization", b"Bearer ann")])
            await until(page, "(again_ms &&= 1, $('budgets').querySelector('.spent'))")
            month, day = await page.evaluate("usage.budgets.map((one) => one.renews)")
            assert await page.locator("#budgets p").all_inner_texts() == [
                f"Budget for this month: 2,955 of 3,000 tokens left. It renews on {month} at 00:00 UTC.",
                f"Budget for today: 0 of 40 tokens left. It renews on {day} at 00:00 UTC.",
            ]

    runner.run(scene())


@pytest.mark.long
@pytest.mark.parametrize("is_invite_only", [False, True])
def test_the_card_shows_the_statements_balance_and_counts_also_after_a_restart(browser, tmp_path, capsys, is_invite_only):
    runner, program = browser

    async def check(nodes, at, balance, counts):
        async with page_at(program, nodes.urls[at]) as page:
            label = "Saved by trade: a loss" if balance.startswith("-") else "Saved by trade"
            await until(page, f"$('tiles').textContent.includes('{label}{balance}outlay')")
            assert f"Requests sold{counts}" in await page.text_content("#tiles")
        assert (
            re.search(r"balance against that +(\S+)", await run_command(capsys, "statement", "--data-dir", nodes.data_dirs[at]))[1]
            == balance
        )

    async def scene():
        async with owners(tmp_path) as nodes:
            rented = {"cost_per_hour": 360}
            public = {"members": {"address": f"127.0.0.1:{reserve_ports(1)[0]}"}} if is_invite_only else {}
            await nodes.start(
                0, ledger={"credits_per_unit": 0.0001, "storage": "sqlite"}, market=nodes.market, engine=rented, **public
            )
            await nodes.start(
                1, join=await nodes.invite(0) if is_invite_only else [nodes.urls[0]], market=nodes.market, engine=rented
            )
            await nodes.until(nodes.bob_buys)
            await settled(nodes)
            await check(nodes, 0, "+9.00", "10 bought")
            await nodes.tell(1, signal.SIGKILL)
            if is_invite_only:  # the member then has only its copy of the ledger
                await nodes.tell(0, signal.SIGKILL)
            await nodes.revive(1)
            await check(nodes, 1, "-9.00", "01 bought")
            if is_invite_only:
                await nodes.revive(0)
                await run_command(capsys, "members", "leave", "--data-dir", nodes.data_dirs[1])
                await check(nodes, 1, "-9.00", "01 bought")
                await nodes.tell(1, signal.SIGTERM)
                await nodes.revive(1)
                await check(nodes, 1, "-9.00", "01 bought")

    runner.run(scene())


@pytest.mark.long
def test_a_lone_node_says_why_its_engine_runs_and_keeps_its_savings_after_a_restart(browser, tmp_path):
    runner, program = browser
    saved = "+$('tiles').lastChild.querySelector('.value').textContent.replaceAll(',', '')"

    async def scene():
        async with (
            switched(tmp_path, "cheap") as (cheap, one),
            switched(tmp_path, "costly") as (_, other),
            node_with(tmp_path, [one, other | {"cost_per_hour": 3600}], RELEASES, capacity={"all_on_s": 0}) as nodes,
        ):
            await reach(nodes, cheap="serving", costly="released")
            async with page_at(program, nodes.urls[0]) as page:
                await until(page, "/cheap runs: the node keeps a minimum.*min_running/.test($('engine-reasons').textContent)")
                for _ in range(163):
                    await nodes.ask()
                cheap.script = silent
                asking = asyncio.create_task(nodes.ask(max_tokens=4000))
                await until(page, "/cheap runs: running answers.*longer than forecast/.test($('engine-reasons').textContent)")
                asking.cancel()
                await until(page, f"{saved} > 5")
                before = await page.evaluate(saved)
            await nodes.tell(0, signal.SIGTERM)
            await nodes.revive(0)
            async with page_at(program, nodes.urls[0]) as page:
                await until(page, READY)
                this_run = await page.evaluate("now.me.cost.always_on - now.me.cost.spent")
                assert "Money saved" in await page.inner_text("#tiles")
                assert await page.evaluate(saved) - this_run > before - 1

    runner.run(scene())


@pytest.mark.long
def test_the_warning_of_a_lone_policy_is_shown_only_while_no_peer_is_there(browser, tmp_path):
    runner, program = browser
    is_warned = "document.querySelector('main').textContent.includes('unless a peer joins')"

    async def scene():
        async with owners(tmp_path) as nodes:
            await nodes.start(0, market=nodes.market, policy="ppo_waves")
            async with page_at(program, nodes.urls[0]) as page:
                await until(page, is_warned)
                await nodes.start(2, market=nodes.market, join=nodes.urls[:1])
                await until(page, f"!{is_warned}")
                await nodes.tell(2, signal.SIGTERM)
                await until(page, is_warned)

    runner.run(scene())


@pytest.mark.long
def test_no_peer_lacks_the_model_of_a_request_that_names_none(browser, tmp_path):
    runner, program = browser

    async def scene():
        async with (
            Engine() as mine,
            Engine() as theirs,
            Engine(model="other") as third,
            running_nodes(tmp_path, [mine, theirs, third], policy=[ALWAYS, NEVER, NEVER], **calm()) as nodes,
            page_at(program, nodes.urls[0]) as page,
        ):
            await command(nodes.data_dirs[2], "pause", None)
            await until(page, "now?.nodes.some(is_off)")
            for number, (body, text) in enumerate([({}, "n2 (now: its GPU is off)"), ({"model": "stub"}, "lack stub: n2.")]):
                await nodes.ask(headers=[(b"x-request-id", b"r%d" % number)], **body)
                await page.fill("#find", f"r{number}")
                await page.keyboard.press("Enter")
                await until(page, f"opened?.client_id === 'r{number}'")
                assert text in await page.inner_text("#why")

    runner.run(scene())


@pytest.mark.long
def test_a_paused_engine_is_off_at_its_node_and_at_a_peer_unless_it_still_runs(browser, tmp_path):
    runner, program = browser

    async def until_shown(page, *texts):
        for text in texts:
            await until(page, f"document.querySelector('main').textContent.includes({text!r})")

    async def drain(nodes, engine, page):
        hold = asyncio.Event()
        engine.script = stream(hold=hold, after=1)
        asking = asyncio.create_task(nodes.ask(1, stream=True))
        await engine.until(lambda: engine.executions == 1)
        pausing = asyncio.create_task(command(nodes.data_dirs[1], "pause", None))
        await until_shown(page, "n1 this nodedraining")
        metrics = engine.metrics
        engine.metrics = lambda: metrics().replace("perc 0.0", "perc 0.4")
        await until_shown(page, "n1 this nodedraining40%", "drainingstub40%", "KV cache in use40%")
        hold.set()
        await asyncio.gather(asking, pausing)
        await command(nodes.data_dirs[1], "resume", None)

    async def scene():
        async with (
            Engine() as mine,
            Engine() as theirs,
            running_nodes(tmp_path, [mine, theirs]) as nodes,
            page_at(program, nodes.urls[0]) as own,
            page_at(program, nodes.urls[1]) as peer,
        ):
            await until_shown(peer, "at 1 of 1 peers")
            await until(peer, "[...$('nodes').tBodies[0].rows].every((row) => row.cells[7].textContent === 'stub')")
            assert "still runs" in await command(nodes.data_dirs[0], "pause", None)
            await until_shown(own, "n0 this nodepaused, still runs0%", "1 of 1 here, 1 paused but still on")
            await until_shown(own, "runs: it is paused, but its settings do not say how to stop it")
            mine.end()
            await until_shown(own, "n0 this nodeoff: paused0%", "0 of 1 here")
            await until_shown(peer, "n0off: not serving0%", "at 0 of 1 peers")
            for page in (own, peer):
                assert await page.text_content(".node.released .percent") == "off"
            assert await own.evaluate("Math.max(...now.series.usage)") == 0
            assert await own.text_content("#engine-reasons") == ""
            await drain(nodes, theirs, peer)
            theirs.end()
            await until_shown(peer, "n1 this nodeoff: down0%")
            await until(peer, "/engine .* is down/.test($('events').textContent)")

    runner.run(scene())


@pytest.mark.long
@pytest.mark.linux
def test_an_invite_only_node_opens_from_another_network_namespace(tmp_path):
    if not shutil.which("unshare") or subprocess.run([*LOOPBACK_ONLY, "true"], check=False).returncode:
        pytest.skip("needs `unshare`, `ip` and user namespaces")
    program = [sys.executable, "-m", "tests.live_bridge.observability.remote_browser", str(tmp_path)]
    result = subprocess.run([*LOOPBACK_ONLY, *program], cwd=ROOT, capture_output=True, text=True, check=False)
    assert result.stdout.splitlines() == ["without a key: locked", "with its key: live, far"], result.stderr
