"""`live_bridge doctor` names each thing that is wrong, and the way out; docs/monitoring.md runs it on real nodes."""

import asyncio
import time
from email.utils import formatdate
from pathlib import Path
from typing import Any

import orjson
import pytest
import yaml

from live_bridge import cli
from live_bridge.config import load_terms
from live_bridge.http.server import HttpServer, Response
from live_bridge.http.types import Request
from live_bridge.identity import load
from live_bridge.network.joining import roster_terms
from live_bridge.network.roster import Grant, Member, Roster
from live_bridge.node.deployment.setup import node_settings
from live_bridge.tools import doctor
from live_bridge.tools.cluster.local_cluster import reserve_ports
from tests.live_bridge.engine.helpers import metrics_of
from tests.live_bridge.real_nodes import Engine, running_nodes, status
from tests.live_bridge.serving import serving
from tests.live_bridge.tools.helpers import lines_of

PAGES: dict[str, Any] = {
    "/status": {"alive": [], "policy": "local_only", "actions": {}, "controller": "policy"}
    | {"policy_version": {"name": "local_only", "checksum": None}}
    | {"id": "a", "balances": {"credit": 3, "stake": 0}, "credit_status": "low"}
    | {"faults": {"disk": "make room", "users": "ann does not answer"}},
    "/peer/v1/info": {
        "id": "a",
        "public": "b",
        "network": "wwwserve",
        "address": "http://127.0.0.1:1",
        "ledger": "http://127.0.0.1:1",
        "settings": {},
    },
}


async def test_each_check_says_what_to_do(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    async def handle(request: Request, response: Response) -> None:
        page = PAGES.get(request.path)
        response.send(200, [], page.encode() if isinstance(page, str) else orjson.dumps(page))

    server = HttpServer(handle)
    url = f"http://127.0.0.1:{await server.listen('127.0.0.1', 0)}"
    fast_s = time.time() + 60.0
    monkeypatch.setattr(time, "time", lambda: fast_s)
    monkeypatch.setattr("live_bridge.http.server.formatdate", lambda usegmt: formatdate(fast_s - 60.0, usegmt=usegmt))
    settings = {
        "engine.url": url,
        "engine.kind": "vllm",
        "engine.learn_profile": False,
        "listen": url.replace("http://127.0.0.1", "0.0.0.0"),
        "advertise": "http://127.0.0.1:1",  # a proxy, which need not lead to /status
        "join": [url],
        "policy": "paper",
        "data_dir": str(tmp_path),
    }
    wrong = await lines_of(settings, capsys)
    ways_out = {
        "engine": "is this a vLLM server?",
        "peers": "advertise",
        "ledger": "no ledger answers",
        "credit": "ledger pay",
        "clock": "NTP",
        "policy": "SIGHUP",
        "disk": "make room",
        "users": "ann",
    }
    assert {name: way_out in wrong[name] for name, way_out in ways_out.items()} == dict.fromkeys(wrong, True)
    running = {"policy": "constant:4-0-4", "policy_version": {"name": "constant:4-0-4", "checksum": None}}
    monkeypatch.setitem(PAGES, "/status", PAGES["/status"] | running | {"actions": {"paper": 3}, "controller": "paper"})
    assert "paper's rules replace it" in (await lines_of(settings | {"policy": "constant:4-0-4"}, capsys))["policy"]
    handed_over = {"controller": "policy", "handover": {"explanation": "the default provider decides"}}
    monkeypatch.setitem(PAGES, "/status", PAGES["/status"] | handed_over)
    await doctor.examine(node_settings(None, settings | {"policy": "constant:4-0-4"}))
    assert "; but the default provider decides" in capsys.readouterr().out
    monkeypatch.setitem(PAGES, "/status", PAGES["/status"] | {"credit_status": "ok", "trade": {"credit_warnings": ["2 days left"]}})
    assert (await lines_of(settings, capsys))["credit"] == "2 days left"
    monkeypatch.delitem(PAGES, "/status")
    monkeypatch.setitem(PAGES, "/metrics", f'{metrics_of(0, 0)()}vllm:cache_config_info{{num_gpu_blocks="99999"}} 1\n')
    assert "has 1698 KV blocks of 16 tokens and the engine 99999" in (await lines_of(settings, capsys))["engine"]
    monkeypatch.setitem(PAGES, "/metrics", metrics_of(0, 0)())
    assert "tpot_s.flex is 0.01" in (await lines_of(settings | {"tpot_s.flex": 0.01}, capsys))["engine"]
    replicas = settings | {"engine.replicas": ["http://127.0.0.1:1"]}
    assert "http://127.0.0.1:1/metrics" in (await lines_of(replicas, capsys))["engine"]
    assert "choose another port" in (await lines_of(settings, capsys))["node"]
    server.close()


async def test_other_terms_are_found_before_the_node_starts(capsys, tmp_path):
    info = PAGES["/peer/v1/info"] | {"settings": {"market": "open", "market.payment": "asks"}}
    async with serving(status(200, orjson.dumps(info))) as (_, url):
        settings = {"engine.kind": "fake", "join": [url], "listen": f"127.0.0.1:{reserve_ports(1)[0]}", "policy": "paper"}
        wrong = await lines_of(settings | {"data_dir": str(tmp_path), "market": "quotes"}, capsys)
    assert "market is quotes here and open there, market.payment is null here and asks there" in wrong["peers"]


async def test_a_starting_node_is_not_taken_for_another_program_and_its_problems_are_printed(capsys, tmp_path):
    problems = [{"check": "peers", "text": "other names", "is_warning": True}]
    page = PAGES["/status"] | {"faults": {"peers": "not joined"}, "problems": problems}

    async def handle(request, response):
        response.send(200 if request.path == "/status" else 503, [], orjson.dumps(page))

    async with serving(handle) as (_, url):
        settings = {"engine.kind": "fake", "listen": url.removeprefix("http://"), "policy": "paper", "data_dir": str(tmp_path)}
        await doctor.examine(node_settings(None, settings))
    output = " ".join(capsys.readouterr().out.split())
    assert output.startswith("node ok")
    assert "peers wrong not joined peers warn other names" in output


async def test_a_truncated_token_is_found_before_the_node_starts(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    listen = f"127.0.0.1:{reserve_ports(1)[0]}"
    settings = {"engine.kind": "fake", "join": ["wws1_abc"], "listen": listen, "policy": "paper", "data_dir": str(tmp_path)}
    assert "truncated" in (await lines_of(settings, capsys))["peers"]


async def test_an_alias_that_another_engine_lists_is_found(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    async with Engine(model="small") as small, Engine(model="large") as large:
        engines = [{"name": "a", "url": small.url, "aliases": ["large"]}, {"name": "b", "url": large.url}]
        settings = {"engines": engines, "listen": f"127.0.0.1:{reserve_ports(1)[0]}", "policy": "paper", "data_dir": str(tmp_path)}
        assert "large" in (await lines_of(settings, capsys))["aliases"]


async def test_given_only_a_folder_it_finds_the_node_and_a_replica_that_retries_hide(tmp_path, capsys):
    async with (
        Engine(status(404)) as lost,
        Engine() as healthy,
        running_nodes(tmp_path, [lost], engine={"replicas": [healthy.url]}) as nodes,
    ):
        while not lost.asked:
            assert (await nodes.ask(model="stub"))[0] == 200
        assert await asyncio.to_thread(cli.main, ["doctor", "--data-dir", str(nodes.data_dirs[0])]) == 1
    [wrong] = [line for line in capsys.readouterr().out.splitlines() if " wrong " in line]
    assert str(lost.port) in wrong and "404" in wrong


def write_network(folder, addresses=("b:1", ""), successor="1" * 40, market="open", amended="", vouchers=True, key="node.key"):
    keeper = load(folder / key)
    members = {str(number) * 40: Member(name="", address=address) for number, address in enumerate(addresses, 1)}
    members[keeper.id] = Member(name="ann", address="a:1")
    terms = roster_terms(load_terms(amended or market))
    roster = Roster(network="n", terms=terms, time_scale=1, members=members, grants=[Grant.sign(keeper, successor)])
    roster.amended(keeper, vouchers=roster.permit_vouchers(keeper) if vouchers else "").save(folder)
    (folder / "terms.yaml").write_text(yaml.safe_dump(roster_terms(load_terms(market))))
    (folder / "network.yaml").write_text("{network: n, time_scale: 1}")


@pytest.mark.parametrize(
    ("network", "expected"),
    [
        ({}, []),
        ({"successor": "", "addresses": [""]}, ["no successor"]),
        ({"successor": "", "addresses": ["", ""]}, ["no successor", "only relay"]),
        ({"vouchers": False}, ["members amend {folder}/terms.yaml"]),
        ({"vouchers": False, "key": "other.key"}, ["members amend DATA_DIR/terms.yaml` on the keeper ann"]),
        ({"vouchers": False, "market": "pool"}, []),
        ({"vouchers": False, "market": "paper"}, []),
        ({"vouchers": False, "amended": "wwwserve"}, ["restart this node"]),
    ],
)
async def test_risks_of_a_network_are_warnings_that_keep_the_exit_status(tmp_path, capsys, network, expected):
    write_network(tmp_path, **network)
    settings = {"engine.kind": "fake", "listen": f"127.0.0.1:{reserve_ports(1)[0]}", "policy": "paper", "data_dir": str(tmp_path)}
    assert await doctor.examine(node_settings(None, settings)) == 0
    warnings = [line for line in capsys.readouterr().out.splitlines() if line.split()[1] == "warn"]
    for text, warning in zip(expected, warnings, strict=True):
        assert text.format(folder=tmp_path) in warning


@pytest.mark.parametrize(("warning", "line"), [(None, "load ok"), ("gpu: too slow", "load warn gpu: too slow")])
async def test_a_lasting_error_of_a_forecast_is_a_warning(capsys, tmp_path, warning, line):
    async with serving(status(200, orjson.dumps(PAGES["/status"] | {"ledger": None, "forecasts": [{"warning": warning}]}))) as (
        _,
        url,
    ):
        settings = {"engine.kind": "fake", "listen": url.removeprefix("http://"), "policy": "paper", "data_dir": str(tmp_path)}
        await doctor.examine(node_settings(None, settings))
    assert line in " ".join(capsys.readouterr().out.split())


@pytest.mark.parametrize(
    ("setting", "said"),
    [
        ({"engine.kind": "vllm"}, "each user has its own part"),
        ({"engine.kind": "llamacpp"}, "--no-cache-prompt"),
        ({"engine.kind": "openai"}, "turn off any prefix cache"),
        ({"api.share_prefix_cache": True}, "can confirm guesses"),
    ],
)
async def test_it_says_what_users_can_learn_from_the_prefix_cache(capsys, tmp_path, setting, said):
    (tmp_path / "keys").touch()
    given = {"data_dir": str(tmp_path), "api.keys_file": str(tmp_path / "keys"), "listen": f"127.0.0.1:{reserve_ports(1)[0]}"}
    async with Engine() as engine:
        await doctor.examine(node_settings(None, given | setting | {"engine.url": engine.url, "policy": "paper"}))
    assert any(line.startswith("cache") and said in line for line in capsys.readouterr().out.splitlines())
