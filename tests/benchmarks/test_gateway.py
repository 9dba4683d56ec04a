"""The benchmark of gateways: the engine is instant or paced, the load counts every answer, the servers leave nothing behind."""

import json
import os
import subprocess
import sys
import time
from functools import partial

import pytest
import uvloop

from benchmarks.gateway import __main__ as gateway
from benchmarks.gateway import servers
from benchmarks.gateway.load_generator import LoadError, requests, streams
from benchmarks.gateway.servers import Missing, Running
from benchmarks.gateway.stub_engine import CHUNKS, GAP_S


@pytest.mark.long
@pytest.mark.linux
def test_loads_through_a_node_count_every_answer_and_fail_with_it():
    with servers.engine() as url, servers.server("node", url) as node:
        whole = uvloop.run(requests(node.url, node.pid, connections=4, seconds=0.1))
        assert whole["cpu_us"] > 0.0 and 0.0 < whole["p50_ms"] <= whole["p99_ms"]
        assert 4 / whole["rps"] * 1e3 > 0.5 * whole["p50_ms"], "four ask at a time (Little)"
        start_s = time.perf_counter()
        assert uvloop.run(streams(node.url, node.pid, connections=3, waves=1))["pieces"] == 3 * (CHUNKS + 1), "and [DONE]"
        assert time.perf_counter() - start_s > 2 * CHUNKS * GAP_S * 0.9, "a wave to warm up, and one"
        with pytest.raises(LoadError, match="404"):
            uvloop.run(requests(f"{url}/none", 0, connections=1, seconds=0.1))
    with pytest.raises(ProcessLookupError):
        os.kill(node.pid, 0)


def test_the_node_is_compared_with_the_router_where_both_ran():
    found = {"node": {"c=1": {"cpu_us": 50.0}}, "vllm-router": {"c=1": {"cpu_us": 100.0}}}
    assert gateway.cpu_over_router(found) == {"c=1": 0.5} and gateway.cpu_over_router({"node": found["node"]}) == {}


def test_every_server_has_its_turn_in_every_repeat():
    order = []

    async def load(case, url, _pid):
        order.append((url, case))
        return {"rps": float(len(order))}

    both = {name: Running(name, 0, 0.0, 0.0) for name in "ab"}
    found = gateway.measured(both, {case: partial(load, case) for case in "12"}, 3)
    assert order == [("a", "1"), ("b", "1"), ("a", "2"), ("b", "2")] * 3
    assert found["a"]["1"]["rps"] == 5.0, "the median of 1, 5 and 9"


def test_a_server_that_does_not_start_says_why(tmp_path, monkeypatch):
    with pytest.raises(Missing, match="ended with 1: no such thing"), servers.running(["sh", "-c", "echo no such thing; exit 1"]):
        pass
    monkeypatch.setattr(servers, "READY_S", 0.2)
    with pytest.raises(Missing, match=r"is not ready after 0\.2 s"), servers.running(["sleep", "60"]):
        pass
    monkeypatch.setattr(servers, "ROUTER_FOLDER", tmp_path)
    monkeypatch.setattr(subprocess, "run", lambda args, **_: subprocess.CompletedProcess(args, 1, "", "trying\nno network\n"))
    with pytest.raises(Missing, match=r"vllm-router==0\.1\.17 cannot be installed: no network"):
        servers.router([], "round_robin")


def test_an_unknown_row_is_refused(capsys, monkeypatch):
    monkeypatch.setattr(sys, "argv", ["gateway", "--cells", "direct,haproxy"])
    with pytest.raises(SystemExit):
        gateway.main()
    assert "haproxy is not a row; one of direct, node, four-engines, quoted, vllm-router" in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.linux
def test_the_last_line_holds_every_figure(tmp_path):
    rows = servers.NAMES[:-1]
    args = [sys.executable, "-m", "benchmarks.gateway", "--quick", "--cells", ",".join(rows), "--json", tmp_path / "line.json"]
    line = json.loads(subprocess.run(args, stdout=subprocess.PIPE, check=True).stdout.splitlines()[-1])
    assert line == json.loads((tmp_path / "line.json").read_text())
    assert tuple(line["found"]) == rows and line["skipped"] == {} and line["idle"]["node"]["rss_mb"] > 5.0
    assert set(line["found"]["node"]) == {"c=1", "c=32", "c=256", "streams"}
