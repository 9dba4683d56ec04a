"""A node starts and stops engines: by commands, as its children and by sleep mode; on its owner's word, and on SIGHUP."""

import argparse
import asyncio
import fcntl
import json
import os
import re
import signal
import sys
from pathlib import Path

import pytest
import yaml

from live_bridge.engine.driver import LAUNCH_LOG, EngineDriver
from live_bridge.engine.fleet import EngineManager
from live_bridge.errors import UserError
from live_bridge.http.client import HttpClient
from live_bridge.node import serve
from live_bridge.node.control import command
from live_bridge.node.deployment.setup import node_settings
from live_bridge.scheduler.event_log import read
from live_bridge.scheduler.replay import replay
from live_bridge.tools.cluster.local_cluster import reserve_ports
from live_bridge.tools.doctor import examine
from tests.live_bridge.engine.helpers import RELEASES, node_with, pids, reach, reports, switched
from tests.live_bridge.real_nodes import JSON, Engine, stream
from tests.live_bridge.schedulers import context, fail, runner_of, scheduler
from wwwserve.conf import ConfigError

SHARING = {"gpu": 0, "start_command": ["true"], "stop_command": ["true"]}


def reload_engines(nodes, entries):
    file = Path(nodes.members[0].words[nodes.members[0].words.index("--config") + 1])
    file.write_text(yaml.safe_dump(yaml.safe_load(file.read_text()) | {"engines": entries}))
    os.kill(nodes.cluster.pids()["n0"], signal.SIGHUP)


def launched(name, port):
    args = [sys.executable, "-m", "live_bridge", "fake-engine", "--profile", "h100_qwen3_8b", "--model", "m", "--port", port]
    return {"name": name, "url": f"http://127.0.0.1:{port}", "launch_command": args, "release": "stop"}


@pytest.mark.long
async def test_the_policy_stops_the_costlier_engine_and_its_log_replays(tmp_path):
    async with (
        switched(tmp_path, "cheap") as (cheap, one),
        switched(tmp_path, "costly") as (costly, other),
        node_with(tmp_path, [one, other | {"cost_per_hour": 3}], RELEASES, capacity={"all_on_s": 0}) as nodes,
    ):
        await reach(nodes, cheap="serving", costly="released")
        assert [(await nodes.ask())[0] for _ in range(3)] == [200] * 3
        assert (len(cheap.asked), costly.flag.exists()) == (3, False)
        assert await nodes.metric('wwwserve_engine_state{engine="costly",state="released"}') == 1.0

        async def has_saved():
            return await nodes.metric("wwwserve_engine_cost_total") < 0.9 * await nodes.metric(
                "wwwserve_engine_always_on_cost_total"
            )

        await nodes.until(has_saved)
        costly.flag.touch()  # behind the node's back

        async def is_stopped_again():
            return not costly.flag.exists()

        await nodes.until(is_stopped_again)
    result = replay(read(nodes.data_dirs[0] / "event_log.jsonl"), "log", RELEASES)
    assert result.different is None and result.decisions > 0


async def test_a_dry_run_reports_a_release_and_its_saving_and_stops_nothing(tmp_path):
    async with (
        switched(tmp_path, "cheap") as (_, one),
        switched(tmp_path, "costly") as (costly, other),
        node_with(tmp_path, [one, other | {"cost_per_hour": 3}], RELEASES, capacity={"all_on_s": 0, "dry_run": True}) as nodes,
    ):

        async def would_save():
            cost = (await nodes.get("/status"))["cost"]
            return cost["spent"] < 0.9 * cost["always_on"]

        await nodes.until(would_save)
        assert [(one["state"], one["would_release"]) for one in (await reports(nodes)).values()] == [
            ("serving", False),
            ("serving", True),
        ]
        assert costly.flag.exists()


async def test_a_released_engine_keeps_its_models_and_a_request_waits_for_it_with_heartbeats(tmp_path):
    gate = tmp_path / "gate"
    async with switched(tmp_path, "gpu", stream()) as (engine, entry):
        entry["start_command"] = ["sh", "-c", 'until [ -e "$0" ]; do sleep 0.05; done; touch "$1"', str(gate), str(engine.flag)]
        async with node_with(
            tmp_path, [entry], RELEASES, capacity={"min_running": 0, "all_on_s": 0}, api={"max_silence_s": 0.1}
        ) as nodes:
            await reach(nodes, gpu="released")
            assert [model["id"] for model in (await nodes.get("/v1/models"))["data"]] == ["stub"]
            assert (await nodes.get("/ready"))["ready"]
            body = b'{"model":"stub","prompt":"a","stream":true}'
            with await nodes.client.request("POST", f"{nodes.urls[0]}/v1/completions", [], body) as reply:
                assert (await anext(reply)).startswith(b":")
                gate.touch()
                assert (await reply.body(1 << 20)).endswith(b"[DONE]\n\n")
            assert (await reports(nodes))["gpu"]["start_s"] > 0.0


@pytest.mark.long
async def test_pause_drains_and_stops_an_engine_and_outlasts_a_crash_of_the_node(tmp_path):
    hold = asyncio.Event()
    async with (
        switched(tmp_path, "mine", stream(hold=hold)) as (mine, one),
        switched(tmp_path, "other") as (other, two),
        node_with(tmp_path, [one, two]) as nodes,
    ):
        user = asyncio.create_task(nodes.ask(stream=True))
        await mine.until(lambda: mine.running == 1)
        pause = asyncio.create_task(command(nodes.data_dirs[0], "pause", "mine"))
        await reach(nodes, mine="draining", other="serving")
        assert [(await nodes.ask())[0] for _ in range(3)] == [200] * 3 and not pause.done()
        hold.set()
        assert await pause == "mine: paused" and (await user)[1].endswith(b"[DONE]\n\n") and not mine.flag.exists()
        await nodes.tell(0, signal.SIGKILL)
        mine.flag.touch()
        other.flag.unlink()
        await nodes.revive(0)
        await reach(nodes, mine="paused", other="serving")
        assert (mine.flag.exists(), other.flag.exists()) == (False, True)
        control = nodes.data_dirs[0] / "control"
        with await nodes.client.request(
            "POST", f"http://127.0.0.1:{control.read_text().split()[0]}/", [], b'["resume",null]'
        ) as reply:
            assert (reply.status, control.stat().st_mode & 0o777) == (401, 0o600)
        with pytest.raises(UserError, match="did you mean mine"):
            await command(nodes.data_dirs[0], "resume", "mien")
        await command(nodes.data_dirs[0], "resume", None)
        await reach(nodes, mine="serving", other="serving")


@pytest.mark.parametrize(
    ("start", "cause"),
    [(["sh", "-c", "echo no GPU; exit 3"], "status 3; .* 'no GPU'"), (["sleep", "1000"], "raise start_timeout_s")],
    ids=["fails", "hangs"],
)
@pytest.mark.long
async def test_a_start_that_goes_wrong_is_retried_and_doctor_says_why(tmp_path, capsys, start, cause):
    async with switched(tmp_path, "good") as (_, one), switched(tmp_path, "bad", is_on=False) as (_, two):
        entries = [one, two | {"start_command": start, "start_timeout_s": 1.0 if "sleep" in start else 60.0}]
        async with node_with(tmp_path, entries) as nodes:

            async def has_retried():
                return (await reports(nodes))["bad"]["failures"] > 1

            await nodes.until(has_retried)
            await reach(nodes, good="serving", bad="down")
            assert (await nodes.ask())[0] == 200
            assert "no GPU" not in json.dumps(await nodes.get("/status")), "arguments and output may hold secrets"
            settings = {"engines": entries, "listen": nodes.urls[0].removeprefix("http://"), "data_dir": str(nodes.data_dirs[0])}
            assert await examine(node_settings(None, settings)) == 1
    assert any(line.startswith("engine  wrong  bad: ") and re.search(cause, line) for line in capsys.readouterr().out.splitlines())


async def test_sleep_mode_waits_for_running_requests_and_is_woken(tmp_path):
    calls = []

    async def script(request, response):
        if request.method == "POST":
            calls.append(f"{request.path}?{request.query}")
        response.send(200, JSON, json.dumps({"is_sleeping": len(calls) == 1}).encode())

    async with Engine(script) as engine, node_with(tmp_path, [{"name": "gpu", "url": engine.url, "release": "sleep"}]) as nodes:
        assert await command(nodes.data_dirs[0], "pause", None) == "gpu: paused"
        assert (await nodes.get("/ready"))["error"]["code"] == "engine_down"
        await command(nodes.data_dirs[0], "resume", None)
        await reach(nodes, gpu="serving")
    assert calls == ["/sleep?level=1&mode=wait", "/wake_up?"]


async def test_engines_that_cannot_come_up_at_the_nodes_start_are_down_and_the_others_serve(tmp_path):
    absent, broken = (f"http://127.0.0.1:{port}" for port in reserve_ports(2))
    entries = [
        {"name": "absent", "url": absent, "release": "sleep"},
        {"name": "broken", "url": broken, "launch_command": ["false", "secret"]},
    ]
    async with Engine() as engine, node_with(tmp_path, [*entries, {"name": "good", "url": engine.url}]) as nodes:
        await reach(nodes, absent="down", broken="down", good="serving")
        assert (await nodes.ask())[0] == 200 and "secret" not in json.dumps(await nodes.get("/status"))


@pytest.mark.long
@pytest.mark.parametrize("failure", ["exit 0", "sleep 600"], ids=["it ends", "it hangs"])
async def test_the_only_engine_gets_a_try_without_deep_gemm_although_its_script_hides_the_error(tmp_path, failure):
    without_nvcc = {"CUDA_HOME": str(tmp_path), "DG_JIT_NVCC_COMPILER": ""}
    async with switched(tmp_path, "gpu", is_on=False) as (engine, by_commands):
        script = f'[ "$VLLM_USE_DEEP_GEMM" = 0 ] || {failure}; touch "$0"; sleep 600'
        launch = {"launch_command": ["sh", "-c", script, str(engine.flag)], "start_timeout_s": 5}
        async with node_with(tmp_path, [{"name": "gpu", "url": by_commands["url"]} | launch], environment=without_nvcc) as nodes:
            await reach(nodes, gpu="serving")


async def test_sighup_replaces_an_engine_without_losing_a_request_that_runs_or_waits(tmp_path):
    hold = asyncio.Event()
    async with (
        Engine(stream(hold=hold), "former") as old,
        Engine() as new,
        node_with(tmp_path, [{"name": "old", "url": old.url, "max_num_seqs": 1}]) as nodes,
    ):
        old.metrics = lambda: "vllm:num_requests_running 1\nvllm:num_requests_waiting 0\nvllm:kv_cache_usage_perc 0.0\n"
        users = [asyncio.create_task(nodes.ask(stream=True, model="former")) for _ in range(12)]

        async def all_arrived():
            return (await nodes.get("/status"))["totals"]["arrived"] == 12

        await nodes.until(all_arrived)
        assert (await nodes.get("/status"))["totals"]["queued"] > 0
        reload_engines(nodes, [{"name": "new", "url": new.url}])
        await reach(nodes, new="serving")
        assert [(await nodes.ask(model="stub"))[0] for _ in range(3)] == [200] * 3
        hold.set()
        assert all(body.endswith(b"[DONE]\n\n") for _, body, _ in await asyncio.gather(*users))
        assert (len(old.asked), len(new.asked)) == (12, 3)


@pytest.mark.long
@pytest.mark.linux
async def test_a_launched_engine_is_restarted_after_a_crash_and_ends_with_its_node(tmp_path):
    [port] = reserve_ports(1)
    async with node_with(tmp_path, [launched("gpu", port)]) as nodes:
        os.kill(max(pids(port)), signal.SIGKILL)

        async def has_restarted():
            return (await reports(nodes))["gpu"]["starts"] == 2

        await nodes.until(has_restarted)
        await nodes.tell(0, signal.SIGKILL)
        await nodes.revive(0)
        assert (await nodes.ask(model="m"))[0] == 200
    assert not pids(port)


@pytest.mark.parametrize("cause", ["frozen", "new command"])
@pytest.mark.long
@pytest.mark.linux
async def test_a_launched_engine_in_sleep_mode_gets_a_new_process_when_sleep_would_not_help(tmp_path, cause):
    [port] = reserve_ports(1)
    entry = launched("gpu", port) | {"release": "sleep", "metrics_max_age_s": 1.0}
    async with node_with(tmp_path, [entry]) as nodes:
        former = max(pids(port))
        if cause == "frozen":
            reload_engines(nodes, [entry | {"silence_timeout_s": 1}])
            os.kill(former, signal.SIGSTOP)
        else:
            reload_engines(nodes, [entry | {"launch_command": [*entry["launch_command"], "--seed", 1]}])

        async def is_replaced():
            report = (await reports(nodes))["gpu"]
            return report["starts"] > 1 and report["state"] == "serving"

        await nodes.until(is_replaced)
        assert former not in pids(port) and (await nodes.ask(model="m"))[0] == 200


async def test_a_stop_waits_for_the_engine_that_a_killed_node_has_left_on_the_gpu(tmp_path):
    settings = node_settings(None, {"engines": [launched("gpu", 1)], "data_dir": str(tmp_path)}).per_engine()[0]
    with settings.engine_file(LAUNCH_LOG).open("wb") as log:
        fcntl.flock(log, fcntl.LOCK_EX)  # as the processes of a launched engine do
        stop = asyncio.create_task(EngineDriver(settings, None, None).stop(has_served=False, may_sleep=False))
        await asyncio.sleep(0.1)
        assert not stop.done()
    await stop


@pytest.mark.parametrize(
    ("engines", "error"),
    [
        (["http://localhost:1/v1", "http://127.0.0.1:1"], "each URL once, got http://127.0.0.1:1 2 times"),
        ([{"url": "http://a", "stop_command": ["true"]}], r"engines.0.stop_command needs a start_command.*engine a"),
        ([{"url": "http://a", "start_command": "docker start a"}], r"got 'docker start a'; write a list.*engine a"),
        ([{"url": "http://a", "cost_per_hour": -1}], r"engines.0.cost_per_hour must be .*got -1.*http://a"),
        ([{"url": "http://a", "release": "stop"}], "cannot stop the engine"),
        ([{"url": "http://a", "cost_per_h": 1}], "did you mean cost_per_hour"),
        ([{"name": "a"}], "engines.0 must be a URL, or a mapping with url"),
        ([{"url": "http://a", "silence_timeout_s": -1}], r"engines.0.silence_timeout_s must be .*got -1.*http://a"),
        ([{"url": "http://a", "release_after_idle_s": 5}], "release_after_idle_s is 5, but the node cannot stop.*engine a"),
        ([SHARING | {"url": "http://a"}, {"url": "http://b", "gpu": "0"}], "engine b shares, but the node cannot stop"),
    ],
)
def test_a_wrong_list_of_engines_is_refused_in_one_line(engines, error):
    with pytest.raises(ConfigError, match=f"^command line: [^\n]*{error}[^\n]*$"):
        node_settings(None, {"engines": engines})


@pytest.mark.parametrize("setting", [{"capacity.min_running": 1}, {"capacity.dry_run": True}])
def test_engines_of_one_gpu_cannot_all_be_kept_running(setting):
    with pytest.raises(ConfigError, match=f"^[^\n]*gpu is 0, which engine a shares, but [^\n]*{next(iter(setting))}[^\n]*$"):
        node_settings(None, {"engines": [SHARING | {"url": f"http://{name}"} for name in "ab"]} | setting)


async def test_serve_and_doctor_refuse_an_alias_that_another_engine_lists(tmp_path, capsys):
    async with Engine(model="a") as one, Engine(model="b") as other:
        engines = [{"name": "one", "url": one.url, "aliases": ["b"]}, {"name": "other", "url": other.url}]
        settings = node_settings(
            None, {"engines": engines, "data_dir": str(tmp_path), "listen": f"127.0.0.1:{reserve_ports(1)[0]}"}
        )
        error = "engine one: aliases must not name a model of another engine, got 'b', which other lists; remove the alias"
        assert await examine(settings) == 1 and error in capsys.readouterr().out
        async with HttpClient() as client:
            with pytest.raises(UserError, match=error):
                await EngineManager(context(runner=runner_of(scheduler()), settings=settings), client, fail).open()


@pytest.mark.parametrize("text", ["", "listen: 127.0.0.1:1\n", "engines: []\nname: a\n"])
def test_a_reload_refuses_a_file_that_has_lost_its_engines(tmp_path, text):
    file, parser = tmp_path / "node.yaml", argparse.ArgumentParser()
    serve.add_arguments(parser)
    file.write_text("engines: [http://a]\n")
    read_settings = serve.settings_reader(parser.parse_args(["--config", str(file)]))
    file.write_text(text)
    with pytest.raises(ConfigError, match=r"node\.yaml: (is empty|names no engine any more); restore it"):
        read_settings()


async def test_a_start_command_may_stay_in_the_foreground_and_a_slow_launch_holds_nobody(tmp_path):
    [port] = reserve_ports(1)
    async with switched(tmp_path, "attached", is_on=False) as (engine, entry):
        entry["start_command"] = ["sh", "-c", 'touch "$0"; while [ -e "$0" ]; do sleep 0.05; done', str(engine.flag)]
        slow = {"name": "slow", "url": f"http://127.0.0.1:{port}", "launch_command": ["sleep", "1000"]}
        async with node_with(tmp_path, [slow, entry]) as nodes:
            assert (await nodes.ask(model="stub"))[0] == 200
            await reach(nodes, slow="starting", attached="serving")
            assert await command(nodes.data_dirs[0], "pause", "attached") == "attached: paused"


@pytest.mark.long
async def test_a_node_for_remote_clients_needs_no_address_for_peers_and_is_closed_to_them(tmp_path):
    [port] = reserve_ports(1)
    args = ["serve", "--engine", "fake", "--engine", "fake", "--listen", f"0.0.0.0:{port}", "--data-dir", str(tmp_path)]
    args.append("api.keys_file=null")
    node = await asyncio.create_subprocess_exec(sys.executable, "-m", "live_bridge", *args, stderr=asyncio.subprocess.PIPE)
    try:
        while b'"ready"' not in (line := await node.stderr.readline()):
            assert line
        async with HttpClient() as client:
            for path, status in (("/v1/completions", 200), ("/peer/v1/offers", 403)):
                with await client.request("POST", f"http://127.0.0.1:{port}{path}", [], b'{"prompt":"a","max_tokens":1}') as reply:
                    assert reply.status == status
    finally:
        node.kill()
        await node.wait()
