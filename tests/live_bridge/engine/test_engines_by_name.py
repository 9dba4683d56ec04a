"""A real node before replicas on several loopback addresses."""

import asyncio
import json
import sqlite3
import ssl
import subprocess
import sys
from contextlib import AsyncExitStack, closing
from pathlib import Path

import pytest

from live_bridge.scheduler.event_log import read
from live_bridge.scheduler.replay import replay
from tests.live_bridge.engine.helpers import KEEPS, RELEASES, follow, node_of_name, pods_at, publish, reports
from tests.live_bridge.real_nodes import JSON, status, whole

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs more loopback addresses than 127.0.0.1")
ADDRESSES = ["127.0.0.2", "127.0.0.3", "127.0.0.4"]
REFUSALS = {
    "error": status(500, b'{"error":{"message":"cannot schedule new futures after shutdown"}}'),
    "abort": status(200, json.dumps({"choices": [{"index": 0, "text": "", "finish_reason": "abort"}]}).encode()),
}


async def test_tls_and_host_use_the_name_and_the_log_replays_across_changes(tmp_path):
    key, certificate = tmp_path / "key.pem", tmp_path / "certificate.pem"
    args = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN=pods.test -addext".split()
    subprocess.run([*args, "subjectAltName=DNS:pods.test", "-keyout", key, "-out", certificate], check=True, capture_output=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    may_end = asyncio.Event()

    async def held(request, response):
        await may_end.wait()
        await whole()(request, response)

    async with AsyncExitStack() as stack:
        port, pods = await pods_at(stack, ADDRESSES, tls)
        first, *others = ADDRESSES
        publish(tmp_path, [first])
        entry = {"url": f"dns+https://pods.test:{port}/v1"}
        nodes = await stack.enter_async_context(node_of_name(tmp_path, entry, tls={"ca_file": str(certificate)}))
        pods[first].script = held
        asking = asyncio.create_task(nodes.ask())
        await pods[first].until(lambda: pods[first].running)
        for addresses in (others, others[:1], ADDRESSES[::-1], others[1:]):
            await follow(nodes, tmp_path, addresses)
        assert (await nodes.ask())[0] == 200
        may_end.set()
        assert (await asking)[0] == 200
        assert [pod.executions for pod in pods.values()] == [1, 0, 1]
        assert {request.header(b"host") for pod in pods.values() for request in pod.asked} == {b"pods.test:%d" % port}
    result = replay(read(nodes.data_dirs[0] / "event_log.jsonl"), "log", KEEPS)
    assert result.different is None and result.decisions > 0


@pytest.mark.parametrize("refusal", [pytest.param("error", marks=pytest.mark.long), "abort"])
async def test_a_request_goes_to_the_released_pod_if_the_others_end_while_dns_lists_them(tmp_path, refusal):
    async with AsyncExitStack() as stack:
        port, pods = await pods_at(stack, ADDRESSES)
        publish(tmp_path, ADDRESSES)
        counts = tmp_path / "counts"
        command = ["sh", "-c", f'echo {{replicas}} >>"{counts}"']
        entry = {"url": f"dns+http://pods.test:{port}", "max_replicas": 3, "scale_command": command}
        nodes = await stack.enter_async_context(node_of_name(tmp_path, entry, RELEASES, capacity={"all_on_s": 0}))

        async def has_scaled_down():
            return [one["state"] for one in (await reports(nodes)).values()].count("released") == 2

        await nodes.until(has_scaled_down)
        [kept] = filter(None, (one["address"] for one in (await reports(nodes)).values()))
        survivor = min({*ADDRESSES} - {kept})
        for address in {*ADDRESSES} - {survivor}:
            pods[address].script = REFUSALS[refusal]
        answers = await asyncio.gather(*(nodes.ask(headers=JSON) for _ in range(8)))
        assert [(code, body["choices"][0]["finish_reason"]) for code, body, _ in answers] == [(200, "length")] * 8
        assert (pods[survivor].executions, counts.read_text().split()[-1]) == (8, "1")
        assert not any(one["starts"] for one in (await reports(nodes)).values())


def stored_bytes(path):
    """A database counts by its pages. Its write-ahead log grows with time, until SQLite's next checkpoint."""
    if path.suffix == ".sqlite":
        with closing(sqlite3.connect(f"file:{path}?mode=ro", uri=True)) as db:
            return len(db.serialize())
    return 0 if path.suffix in (".sqlite-wal", ".sqlite-shm") else path.stat().st_size


@pytest.mark.slow
async def test_500_changes_of_address_leave_memory_files_and_metrics_as_after_50(tmp_path):
    """The event log grows with time, whether or not addresses change, up to event_log.max_mb."""

    def address(number):
        return f"127.0.{1 + number // 200}.{1 + number % 200}"

    async def sizes():
        lines = Path(f"/proc/{nodes.cluster.pids()['n0']}/status").read_text().splitlines()
        files = [path for path in nodes.data_dirs[0].rglob("*") if path.is_file() and "event_log" not in path.name]
        late = [path for path in files if path.match("engine_profile_*.yaml") or path.name == "request_sizes.json"]
        assert len(late) <= 6, "these appear at any time: the sizes, and the profiles of four engines and one that is leaving"
        return {
            "memory_kb": next(int(line.split()[1]) for line in lines if line.startswith("VmRSS")),
            "files": len(files) - len(late),
            "bytes": sum(map(stored_bytes, files)),
            "series": len((await nodes.get("/metrics")).splitlines()),
        }

    async with AsyncExitStack() as stack:
        port, _ = await pods_at(stack, [*map(address, range(504))])
        publish(tmp_path, [*map(address, range(4))])
        nodes = await stack.enter_async_context(node_of_name(tmp_path, {"url": f"dns+http://pods.test:{port}"}, "local_only"))
        measured = {}
        for change in range(1, 501):
            await follow(nodes, tmp_path, [address(change + offset) for offset in range(3 + change % 2)])
            assert {code for code, *_ in await asyncio.gather(*(nodes.ask() for _ in range(4)))} == {200}
            if change in (50, 500):
                measured[change] = await sizes()
    print(measured)
    assert all(size <= 1.1 * measured[50][name] for name, size in measured[500].items()), measured
