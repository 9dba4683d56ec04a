"""A row or a document that is too large is refused with its file and its limit, by every reader of logs."""

import json

import pytest

from wwwserve.conf import ConfigError
from wwwserve.envs import memory
from wwwserve.envs.demand import trace_json, traces
from wwwserve.plan import request_log

REQUEST = {"arrival_s": 0, "prompt_tokens": 9, "output_tokens": 9}
HEADER = "arrival_s,prompt_tokens,output_tokens,prompt\n0,9,9,\n"
READERS = [traces.load, lambda file: request_log.read(str(file), None, traces.TraceFormat()).requests]


@pytest.fixture(autouse=True)
def small_rows(monkeypatch):
    for module in traces, trace_json:
        monkeypatch.setattr(module, "MAX_ROW_BYTES", 1000)


@pytest.mark.parametrize("read", READERS)
@pytest.mark.parametrize(
    "text",
    [
        f"{HEADER}1,9,9,{'x' * 1000}\n",
        HEADER + '1,9,9,"' + "2,9,9,x\n" * 200,
        f"{json.dumps(REQUEST)}\n{json.dumps(REQUEST | {'prompt': 'x' * 1000})}\n",
    ],
    ids=["cell", "open quote", "JSON Lines"],
)
def test_a_row_above_the_limit_is_refused(tmp_path, read, text):
    (tmp_path / "log").write_text(text)
    with pytest.raises((ValueError, ConfigError), match=r"log: line \d+: a row must have at most"):
        read(tmp_path / "log")


@pytest.mark.parametrize("read", READERS)
def test_an_array_on_one_line_is_limited_only_by_memory(tmp_path, monkeypatch, read):
    (tmp_path / "log").write_text(json.dumps([REQUEST | {"arrival_s": index} for index in range(100)]))
    assert len(read(tmp_path / "log")) == 100
    monkeypatch.setattr(memory, "limit_bytes", lambda: 10_000)
    with pytest.raises((ValueError, ConfigError), match="log: as one JSON document, needs more than"):
        read(tmp_path / "log")
