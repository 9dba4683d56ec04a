"""What vLLM's streams and metrics show of its progress. Admission control and the learned profile rely on this."""

import json
import time
from dataclasses import replace
from pathlib import Path
from urllib.request import Request, urlopen

import pytest

from live_bridge.config import load_profile
from live_bridge.engine.adapters import ADAPTERS
from live_bridge.engine.paced.pace import Pace
from live_bridge.engine.process import EngineProcess
from live_bridge.tools.cluster.local_cluster import reserve_ports
from tests.live_bridge.vllm.servers import PYTHON, reason_to_skip, running

pytestmark = pytest.mark.live
TOKENS = 300
WORDS = " ab" * TOKENS
TOOL = {"name": "edit", "parameters": {"type": "object", "properties": {"edits": {"type": "array"}}}}


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    if reason := reason_to_skip():
        pytest.skip(reason)
    [port] = reserve_ports(1)
    pace = Pace(replace(load_profile("a100_qwen3_8b"), start_s=1.0))
    argv = [str(PYTHON), str(Path(__file__).with_name("scripted.py")), pace.to_json(), "--host=127.0.0.1", f"--port={port}"]
    argv += ["--stream-interval=1", "--reasoning-parser=qwen3", "--tool-call-parser=qwen3_coder", "--enable-auto-tool-choice"]
    with running(EngineProcess(argv, f"http://127.0.0.1:{port}", tmp_path_factory.mktemp("vllm") / "log", {})) as address:
        yield address


def post(url, **body):
    return urlopen(Request(url, json.dumps(body).encode(), {"content-type": "application/json"}))


def load_of(url):
    with urlopen(f"{url}/metrics") as page:
        return ADAPTERS["vllm"].load(page.read().decode(), url, 0.0)


def chat(url, answer, **fields):
    """Yield the deltas of a stream whose model generates `answer`."""
    with post(f"{url}/tokenize", prompt=answer) as reply:
        fields["vllm_xargs"] = {"answer": json.load(reply)["tokens"]}
    with post(f"{url}/v1/chat/completions", messages=[{"role": "user", "content": "hi"}], stream=True, **fields) as reply:
        for line in reply:
            if line.startswith(b"data: {"):
                yield json.loads(line[6:])["choices"][0]["delta"]


def load_after(url, tokens):
    """Wait until the counter has grown by `tokens`, or the answer has ended."""
    before = load_of(url).tokens
    while (load := load_of(url)).tokens < before + tokens and load.running:
        time.sleep(0.05)
    return load


def test_the_role_comes_with_the_first_token_of_hidden_reasoning(url):
    before = load_of(url).tokens
    deltas = chat(url, f"<think>{WORDS}</think> ok", include_reasoning=False)
    assert next(deltas)["role"] == "assistant"
    assert load_of(url).tokens > before
    assert load_after(url, 20).running == 1
    assert len(list(deltas)) < 5


def test_the_counter_grows_while_a_tool_call_is_buffered(url):
    call = f'<tool_call>\n<function=edit>\n<parameter=edits>\n["{WORDS}"]\n</parameter>\n</function>\n</tool_call>'
    deltas = chat(url, f"<think></think>{call}", tools=[{"type": "function", "function": TOOL}])
    next(delta for delta in deltas if delta.get("tool_calls"))
    assert load_after(url, 50).running == 1
    assert any(WORDS in json.dumps(delta) for delta in list(deltas))


@pytest.mark.parametrize(("fields", "sequences"), [({"n": 4}, 4), ({"best_of": 4}, 1), ({"max_tokens": 100_000}, 1)], ids=str)
def test_each_choice_is_a_running_request_and_a_limit_reserves_nothing(url, fields, sequences):
    deltas = chat(url, WORDS, **fields)
    next(deltas)
    load = load_after(url, 50)
    list(deltas)
    assert load.running == sequences
    assert load.usage < 0.01
