"""Real Ollama and real llama-server share a `gpu`, and take turns."""

import asyncio
import os
import shutil
import statistics
import subprocess
import time
from contextlib import contextmanager, suppress

import httpx
import pytest

from benchmarks.live.engines import download
from live_bridge.tools.cluster.local_cluster import reserve_ports
from tests.live_bridge.engine.helpers import node_with, pids
from tests.live_bridge.real_nodes import PATIENCE_S
from tests.live_bridge.vllm.servers import CLIENTS, FOLDER, PYTHON, ROOT, reason_to_skip

pytestmark = [pytest.mark.live, pytest.mark.slow]
CHAT = {"messages": [{"role": "user", "content": "Hello"}], "max_tokens": 1}


def program(name, venv):
    return shutil.which(name, path=f"{ROOT / venv / 'bin'}{os.pathsep}{os.environ['PATH']}")


def until_answered(method, url, **arguments):
    until_s = time.monotonic() + PATIENCE_S
    while time.monotonic() < until_s:
        with suppress(httpx.TransportError):
            if httpx.request(method, url, timeout=PATIENCE_S, verify=False, **arguments).status_code == 200:
                return
        time.sleep(0.02)
    raise TimeoutError(url)


@contextmanager
def launched(entry):
    with subprocess.Popen(entry["launch_command"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            process.terminate()


def load_and_stop_s(entry):
    """Without a node: start an engine, get one answer, and stop it."""
    begun_s = time.monotonic()
    with launched(entry):
        until_answered("POST", f"{entry['url']}/v1/chat/completions", json=CHAT | {"model": entry["name"]})
    return time.monotonic() - begun_s


@pytest.fixture
def entries(tmp_path):
    ollama, llama_server = program("ollama", ".venv-ollama"), program("llama-server", ".venv-llama")
    if reason_to_skip() or not (ollama and llama_server and CLIENTS.exists()):
        pytest.skip("needs Ollama, llama-server and the package gguf; `make vllm ollama llama clients` installs them")
    gguf, (poet_port, coder_port) = tmp_path / "m.gguf", reserve_ports(2)
    subprocess.run([CLIENTS, FOLDER / "make_gguf.py", download("HuggingFaceTB/SmolLM2-135M-Instruct", PYTHON), gguf], check=True)
    variables = ["env", f"OLLAMA_HOST=127.0.0.1:{poet_port}", f"HOME={tmp_path}", "OLLAMA_NO_CLOUD=1", "OLLAMA_CONTEXT_LENGTH=512"]
    serve_coder = [llama_server, "-m", str(gguf), "--alias", "coder", "--port", str(coder_port), "-c", "512", "-t", "1"]
    poet = {"name": "poet", "url": f"http://127.0.0.1:{poet_port}", "launch_command": [*variables, ollama, "serve"]}
    coder = {"name": "coder", "url": f"http://127.0.0.1:{coder_port}", "launch_command": serve_coder}
    (tmp_path / "Modelfile").write_text(f"FROM {gguf}\nPARAMETER num_thread 1\n")
    with launched(poet):
        until_answered("GET", poet["url"])
        subprocess.run([*variables, ollama, "create", "poet", "-f", tmp_path / "Modelfile"], check=True, capture_output=True)
    yield [entry | {"kind": "auto", "gpu": 0, "release": "stop"} for entry in (poet, coder)]
    gguf.unlink()
    shutil.rmtree(tmp_path / ".ollama")


async def test_ollama_and_llama_server_take_turns_for_50_alternating_requests(tmp_path, entries):
    def alone_s():
        return [statistics.fmean(map(load_and_stop_s, entries)) for _ in range(3)]

    direct_s, swaps_s = await asyncio.to_thread(alone_s), []
    async with node_with(tmp_path, entries) as nodes:
        assert (await nodes.ask(path="/v1/chat/completions", model="nobody", **CHAT))[
            0
        ] == 404  # when both have listed their models
        for name in ["poet", "coder"] * 25:
            begun_s = time.monotonic()
            status, answer, _ = await nodes.ask(path="/v1/chat/completions", model=name, **CHAT)
            swaps_s.append(time.monotonic() - begun_s)
            assert status == 200 and (answer["system_fingerprint"] == "fp_ollama") == (name == "poet"), answer
            assert bool(pids(entries[1]["url"].rpartition(":")[2])) == (name == "coder")
        assert [engine["failures"] for engine in (await nodes.get("/status"))["engines"]] == [0, 0]
    direct_s += await asyncio.to_thread(alone_s)
    pairs_s = [statistics.fmean(pair) for pair in zip(swaps_s[::2], swaps_s[1::2], strict=True)]
    for label, times_s in (("through the node", pairs_s), ("without a node", direct_s)):
        print(f"a swap {label}: median {statistics.median(times_s):.2f} s, {min(times_s):.2f} to {max(times_s):.2f}")
    assert statistics.median(pairs_s) <= statistics.median(direct_s) + 2.0
