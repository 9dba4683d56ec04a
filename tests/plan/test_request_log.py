"""Request logs are read in blocks, and LiteLLM's spend logs as they are exported."""

import csv
import gzip
import io
import json

import numpy as np
import pytest

from wwwserve.conf import ConfigError
from wwwserve.envs.demand import traces
from wwwserve.envs.demand.traces import TraceFormat
from wwwserve.plan import request_log

HEAD = "arrival_s,prompt_tokens,output_tokens"


@pytest.fixture(autouse=True)
def small_blocks(monkeypatch):
    monkeypatch.setattr(request_log, "_BLOCK", 2)


def read(folder, content, model=None, **form):
    (folder / "log").write_bytes(content if isinstance(content, bytes) else content.encode())
    return request_log.read(str(folder / "log"), model, TraceFormat(**form))


def spend(second, prompt=100, output=10, group="chat", cache_hit="None", messages="{}"):
    return {
        "api_key": "hash",
        "prompt_tokens": prompt,
        "completion_tokens": output,
        "startTime": f"2025-03-01T10:00:{second:02}.250Z",
        "endTime": f"2025-03-01T10:00:{second + 2:02}.750Z",
        "created_at": "2025-03-01T10:01:00Z",
        "model": f"hosted_vllm/{group}",
        "model_group": group,
        "cache_hit": cache_hit,
        "messages": messages,
    }


SPEND = [
    spend(30, 300, 30, messages="x" * 200_000),
    spend(20, group="code"),
    spend(19, 0, 0),
    spend(18, output=None),
    spend(15, cache_hit="True"),
    spend(12, 200, 20, messages="a prompt\n# with a heading"),
    spend(10),
]


def as_csv(rows):
    text = io.StringIO()
    writer = csv.DictWriter(text, rows[0])
    writer.writeheader()
    writer.writerows(rows)
    return text.getvalue()


@pytest.mark.parametrize(
    "export",
    [
        as_csv,
        lambda rows: gzip.compress(as_csv(rows).encode()),
        json.dumps,
        lambda rows: "\n".join(map(json.dumps, rows)),
        lambda rows: "\n".join(json.dumps({"data": page, "total_pages": 2}) for page in (rows[:3], rows[3:])),
    ],
    ids=["csv", "gzip", "array", "lines", "pages"],
)
def test_spend_logs_give_what_the_engines_of_one_model_have_answered(tmp_path, export):
    history = read(tmp_path, export(SPEND), "chat")
    columns = history.requests[["arrival_s", "prompt_tokens", "output_tokens", "latency_s"]]
    assert columns.tolist() == [(0.0, 100, 10, 2.5), (2.0, 200, 20, 2.5), (20.0, 300, 30, 2.5)]
    assert [note.split()[0] for note in history.notes if "left out" in note] == ["1", "1", "2"]


@pytest.mark.parametrize(("model", "cause"), [(None, "several models"), ("other", "no requests for the model 'other'")])
def test_a_model_must_be_chosen_among_those_of_the_log(tmp_path, model, cause):
    with pytest.raises(ConfigError, match=rf"{cause}; choose one with --model: 'chat' \(6\), 'code' \(1\)"):
        read(tmp_path, as_csv(SPEND), model)


@pytest.mark.parametrize(
    "times",
    [
        ["0.5", "1.5", "3", "4", "9"],
        [str(1_700_000_000_000 + 250 * step) for step in (3, 2, 1, 7, 0)],
        [f"{date}/2024 09:30:00" for date in ("05/11", "05/12", "05/13", "05/31", "06/01", "06/02")],
    ],
    ids=["fractions only at first", "unsorted Unix times", "order of dates decided late"],
)
def test_blocks_read_as_the_whole_file_does(tmp_path, times):
    requests = read(tmp_path, "timestamp,input_tokens,output_tokens\n" + "".join(f"{time},5,6\n" for time in times)).requests
    whole = traces.load(tmp_path / "log")[:, 0]
    assert requests["arrival_s"] == pytest.approx(whole - whole[0])


def test_a_turn_shares_the_prompt_before_it_in_its_session(tmp_path):
    requests = read(tmp_path, f"{HEAD},session_id\n0,10,1,a\n1,50,1,b\n2,30,1,a\n3,20,1,b\n4,70,1,\n5,80,1,null\n").requests
    assert requests["shared_tokens"].tolist() == [0, 0, 10, 0, 0, 0]


@pytest.mark.parametrize(
    "times",
    [
        {"startTime": 1_760_000_000.5, "completionStartTime": 1_760_000_001, "endTime": 1_760_000_003},
        {"start_time": 1_760_000_000_500, "completion_start_time": 1_760_000_001_000, "end_time": 1_760_000_003_000},
        {
            "startTime": "2025-03-01 12:00:00+02",
            "completionStartTime": "2025-03-01 10:00:00.5",
            "endTime": "2025-03-01T10:00:02.5Z",
        },
        {"timestamp": "Mar 1, 2025 @ 10:00:00", "ttft_s": 0.5, "request_duration_ms": 2500},
    ],
)
def test_latencies_are_read_in_every_form_of_times(tmp_path, times):
    requests = read(tmp_path, as_csv([times | {"prompt_tokens": 5, "output_tokens": 6}])).requests
    assert requests[["ttft_s", "latency_s"]].tolist() == [(0.5, 2.5)]


@pytest.mark.parametrize("export", [as_csv, json.dumps])
def test_cached_tokens_are_shared_without_sessions(tmp_path, export):
    usages = [{"usage_object": {"prompt_tokens_details": {"cached_tokens": tokens}}} for tokens in (80, None, 80)]
    rows = [spend(second) | {"session_id": second, "metadata": usage} for second, usage in enumerate(usages)]
    requests = read(tmp_path, export(rows)).requests
    assert requests["shared_tokens"].tolist() == [0, 0, 80] and requests["session"][0] == requests["session"][2]


def test_rows_of_overlapping_exports_count_once_and_retries_twice(tmp_path):
    rows = [spend(second) | {"request_id": name} for second, name in ((0, "a"), (1, ""), (1, ""), (0, "a"), (5, "a"))]
    assert read(tmp_path, as_csv(rows)).requests["arrival_s"].tolist() == [0, 1, 1, 5]


@pytest.mark.parametrize(("status", "counts"), [("success", (0, 1)), ("failure", (1, 0))])
def test_many_answers_without_tokens_are_a_defect_and_failures_a_warning(tmp_path, status, counts):
    history = read(tmp_path, as_csv([spend(0) | {"status": "success"}, spend(1, output=0) | {"status": status}]))
    assert (len(history.warnings), len(history.defects)) == counts


def test_the_model_is_named_as_the_engines_serve_it(tmp_path):
    assert read(tmp_path, as_csv([spend(0) | {"model": "hosted_vllm/org/m"}]), "chat").model == "org/m"


def test_addresses_show_how_many_engines_ran(tmp_path):
    rows = [f"{30 * step},5,6,{'ab'[step % 2] if step < 60 else 'a'}" for step in range(121)]
    assert read(tmp_path, "\n".join([f"{HEAD},api_base", *rows])).running.tolist() == [2] * 29 + [1] * 31


def test_hashes_link_turns(tmp_path):
    rows = [(0, 1024, [1, 2]), (5, 512, [7]), (9, 1536, [1, 2, 3])]
    lines = [json.dumps({"timestamp": at, "input_length": size, "output_length": 1, "hash_ids": ids}) for at, size, ids in rows]
    assert read(tmp_path, "\n".join(lines)).requests[["session", "shared_tokens"]].tolist() == [(1, 0), (2, 0), (1, 1024)]


def test_results_of_a_load_generator_and_arrays_are_logs_too(tmp_path):
    results = {"start_times": [7.0, 9.5], "input_lens": [5, 6], "output_lens": [7, 8], "errors": ["", ""]}
    np.save(tmp_path / "log.npy", [[7.0, 5, 7], [9.5, 6, 8]])
    for history in read(tmp_path, json.dumps(results)), request_log.read(str(tmp_path / "log.npy"), None, TraceFormat()):
        assert history.requests[["arrival_s", "prompt_tokens", "output_tokens"]].tolist() == [(0.0, 5, 7), (2.5, 6, 8)]


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (f"{HEAD}\n0,1,1\n1,1,1\n2,1,1\n3,many,1\n", "row 5: prompt_tokens must be a number >= 1, got 'many'"),
        (f"{HEAD}\n0,0,0\n", "has no request that an engine has answered"),
        ("timestamp,prompt_tokens,output_tokens\n1,1,1\n2,1,1\n3,1,1\n", "--trace-format time_unit"),
        ("time,tokens\n1,2\n", "needs the columns"),
    ],
)
def test_a_bad_log_is_refused_with_its_place(tmp_path, text, cause):
    with pytest.raises(ConfigError, match=f"log: .*{cause}"):
        read(tmp_path, text)


def with_column(name, cells, separator=",", output=200):
    text = io.StringIO()
    rows = ([second, 2000, output, cell] for second, cell in enumerate(cells))
    csv.writer(text, delimiter=separator).writerows([[*HEAD.split(","), name], *rows])
    return text.getvalue()


@pytest.mark.parametrize("separator", ",;")
@pytest.mark.parametrize(
    ("name", "cells"),
    [
        ("durationMs", ["14900"]),
        ("duration_ms", ["14,900", "14.900", "14 900", "14\u202f900", "14'900", "14.900,0", "14,900.0", "14900 ms", "14.9 s"]),
        ("Latency (seconds)", ["14,900", "14.900", "14,9", "1.49E+01"]),
        ("latency", ["14.9s", "14,900 ms", "0:00:14,9", "00:14.900", "0m14.9s"]),
    ],
)
def test_latencies_are_read_as_spreadsheets_write_them(tmp_path, name, cells, separator):
    for cell in cells:
        history = read(tmp_path, with_column(name, [cell] * 3, separator))
        assert history.requests["latency_s"] == pytest.approx([14.9] * 3), cell
        assert not history.warnings and not history.defects


def test_an_ambiguous_latency_is_refused_unless_a_later_row_decides(tmp_path):
    with pytest.raises(ConfigError, match="row 2: duration_ms can be 1.5 s or 0.0015 s, got '1,500'"):
        read(tmp_path, with_column("duration_ms", ["1,500"] * 3, output=1))
    history = read(tmp_path, with_column("duration_ms", ["1,500", "1,500", "1,500.0"], output=1))
    assert history.requests["latency_s"].tolist() == [1.5] * 3


@pytest.mark.parametrize(
    ("name", "cell"), [("latency_s", "#VALUE!"), ("latency_s", "90000"), ("latency", "15"), ("endTime", "noon")]
)
def test_unusable_latencies_rule_out_a_recommendation(tmp_path, name, cell):
    [defect] = read(tmp_path, with_column(name, ["", cell, cell])).defects
    assert f"2 values of {name} cannot be used, such as {cell!r} in row 3" in defect


@pytest.mark.parametrize("tokens", ['"1,024"', "1.024", "1 024"])
def test_token_counts_with_separated_thousands_are_whole(tmp_path, tokens):
    rows = (f"{second},{tokens},10,{tokens}" for second in range(4))
    requests = read(tmp_path, "\n".join([f"{HEAD},cached_tokens", *rows])).requests
    assert requests[["prompt_tokens", "shared_tokens"]].tolist()[1:] == [(1024, 1024)] * 3
