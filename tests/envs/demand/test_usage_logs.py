"""Every reader of logs counts a row only if it is a request, and with all its tokens."""

import csv
import json
import random
import re
import uuid
from pathlib import Path

import numpy as np
import pytest

from tests.envs.demand import generated_logs
from wwwserve.envs.demand import lengths, trace_formats, trace_lengths, traces
from wwwserve.envs.demand.count_table import read_counts
from wwwserve.plan import request_log

TOKENS = {"prompt_tokens": 1500, "completion_tokens": 200}
CACHE = {"cache_read_input_tokens": 400, "cache_creation_input_tokens": 100}
USAGES = {
    "anthropic": {
        "usage": {"input_tokens": 1000, "output_tokens": 200, "cache_creation": {"ephemeral_5m_input_tokens": 100}} | CACHE
    },
    "all cached": {"input_tokens": 0, "cache_read_input_tokens": "1,500", "output_tokens": 200},
    "openai": {"usage": {"input_tokens": 1500, "input_tokens_details": {"cached_tokens": 900}, "output_tokens": 200}},
    "litellm": TOKENS | CACHE,
    "included in the total": {"input_tokens": 1500, "output_tokens": 200, "total_tokens": 1700} | CACHE,
    "bedrock": {"usage": {"inputTokens": 1000, "cacheReadInputTokens": 400, "cacheWriteInputTokens": 100, "outputTokens": 200}},
    "bedrock log": {"input": {"inputTokenCount": 1000, "cacheReadInputTokenCount": 500}, "output": {"outputTokenCount": 200}},
    "bedrock log with the cache in its body": {
        "input": {"inputTokenCount": 1000},
        "output": {"outputBodyJson": {"usage": {"input_tokens": 1000, "output_tokens": 200} | CACHE}, "outputTokenCount": 200},
    },
    "gemini": {
        "usageMetadata": {
            "promptTokenCount": 1500,
            "cachedContentTokenCount": 900,
            "candidatesTokenCount": 150,
            "thoughtsTokenCount": 50,
        }
    },
    "reasoning included": TOKENS | {"reasoning_tokens": 50},
    "reasoning beside": TOKENS | {"completion_tokens": 150, "reasoning_tokens": 50, "total_tokens": 1700},
    "langfuse": {
        "usage_details": {"input": 1000, "input_cached_tokens": 500, "output": 150, "output_reasoning_tokens": 50},
        "cost_details": {"input": 0.1, "input_cached_tokens": 0.01},
    },
    "langfuse input_cached": {"usageDetails": {"input": 1000, "input_cached": 500, "output": 200}},
    "langfuse ui": {"usageDetails": {"input": 1000, "output": 200} | CACHE, "inputUsage": 1000, "outputUsage": 200},
    "langfuse audio": {
        "usageDetails": {"input": 1000, "input_audio_tokens": 500, "output": 150, "output_audio_tokens": 50},
        "inputUsage": 1500,
        "outputUsage": 200,
    },
    "opentelemetry": {
        "gen_ai.usage.input_tokens": 1500,
        "gen_ai.usage.cache_read.input_tokens": 900,
        "gen_ai.usage.output_tokens": 200,
    },
    "helicone": TOKENS | {"prompt_tokens": 4, "prompt_cache_read_tokens": 1400, "prompt_cache_write_tokens": 96},
}


def write(file, rows):
    with file.open("w", newline="") as text:
        if file.suffix == ".csv":
            cells = ([json.dumps(cell) if isinstance(cell, dict) else cell for cell in row.values()] for row in rows)
            csv.writer(text).writerows([rows[0], *cells])
        else:
            text.writelines(f"{json.dumps(row)}\n" for row in rows)
    return str(file)


def assert_requests(file, count, stated=None):
    form = traces.TraceFormat(format=stated)
    stored = lengths.resolve({"log": file, "format": stated}).stored
    assert (stored.requests, {*stored.prompt_quantiles}, {*stored.output_quantiles}) == (count, {1500}, {200})
    assert traces.played_rows(file, 1, 1e9, form=form)[0][:, 1:].tolist() == [[1500, 200]] * count
    planned = request_log.read(file, None, form).requests
    assert planned[["prompt_tokens", "output_tokens"]].tolist() == [(1500, 200)] * count


@pytest.mark.parametrize("name", ["log.csv", "log.jsonl"])
@pytest.mark.parametrize("source", USAGES)
@pytest.mark.long
def test_cached_and_reasoning_tokens_count_once(tmp_path, name, source):
    assert_requests(write(tmp_path / name, [{"arrival_s": second} | USAGES[source] for second in range(3)]), 3)


ROWS = generated_logs.true_rows()
CLEAR_LOGS = dict(generated_logs.clear_logs(ROWS))
REPORTS, SUMMED_ROWS = generated_logs.reports_of_sums(ROWS)


@pytest.fixture
def log(tmp_path, monkeypatch):
    monkeypatch.setattr(trace_lengths, "MAX_TOKENS", 50_000)  # the size of a histogram, which would take 0.1 s for each file
    return tmp_path / "log.txt"


def assert_lengths(file, rows):
    _, prompts, outputs = zip(*rows, strict=True)
    stored = lengths.resolve(str(file)).stored
    assert (stored.requests, stored.output_quantiles[-1]) == (len(rows), max(outputs))
    assert lengths.median_and_p95(stored.prompt_quantiles)[0] == np.median(prompts)


@pytest.mark.parametrize("name", CLEAR_LOGS)
def test_a_listed_export_or_a_log_with_one_meaning_needs_no_settings(log, name):
    log.write_text(CLEAR_LOGS[name])
    tokens = sorted(row[1:] for row in ROWS)
    assert_lengths(log, ROWS)
    assert sorted(map(tuple, traces.played_rows(str(log), 1, 1e9)[0][:, 1:])) == tokens
    planned = request_log.read(str(log), None, traces.TraceFormat()).requests
    assert sorted(planned[["prompt_tokens", "output_tokens"]].tolist()) == tokens


@pytest.mark.parametrize("name", REPORTS)
def test_a_report_of_sums_gives_lengths_but_no_trace(log, name):
    log.write_text(REPORTS[name])
    assert_lengths(log, SUMMED_ROWS)
    for read in (traces.load, lambda file: request_log.read(file, None, traces.TraceFormat())):
        with pytest.raises(ValueError, match=r"log\.txt"):
            read(str(log))


def test_cache_fields_may_first_appear_late(tmp_path):
    plain = {"arrival_s": 0, "usage": {"input_tokens": 1500, "output_tokens": 200}}
    assert_requests(
        write(tmp_path / "log.jsonl", [plain | {"arrival_s": second} for second in range(2100)] + [plain | USAGES["anthropic"]]),
        2101,
    )


def test_each_model_of_a_gateway_has_its_own_convention(tmp_path):
    usages = [("claude", 1000, 500), ("claude", 100, 1400), ("gpt", 1500, 500)]
    rows = [TOKENS | {"model": model, "prompt_tokens": prompt, "cache_read_tokens": read} for model, prompt, read in usages]
    assert {*lengths.resolve(write(tmp_path / "log.csv", rows)).stored.prompt_quantiles} == {1500}


GROUPS = {
    "langsmith": (1, lambda i: [{"run_type": "chain", "prompt_tokens": 3000}, {"run_type": "llm", "trace_id": i}]),
    "langfuse": (1, lambda i: [{"type": "SPAN", "prompt_tokens": None}, {"type": "GENERATION", "traceId": i}]),
    "workloads": (2, lambda _: [{"type": "agent"}, {"type": "chat"}]),
    "parent": (1, lambda i: [{"span_id": f"child{i}", "parent_span_id": i}, {"span_id": i}]),
    "stream": (1, lambda i: [{"id": f"chatcmpl-{i}", "completion_tokens": 3}, {"id": f"chatcmpl-{i}", "arrival_s": i + 0.5}]),
    "content blocks": (1, lambda i: [{"id": f"msg_{i}"}, {"id": f"msg_{i}", "arrival_s": i + 0.5}]),
    "overlapping openrouter exports": (1, lambda i: [{"generation_id": f"gen-{i}"}] * 2),
    "retry": (2, lambda i: [{"request_id": i}, {"request_id": i, "arrival_s": i + 0.5}]),
    "serial number": (1, lambda i: [{"request_count": i}]),
    "subtotal": (1, lambda _: [{}, {"arrival_s": "Total"}]),
}


@pytest.mark.parametrize("kind", GROUPS)
def test_only_requests_count(tmp_path, kind):
    requests, group = GROUPS[kind]
    rows = [{"arrival_s": i} | TOKENS | row for i in range(40) for row in group(i)]
    assert_requests(write(tmp_path / "log.jsonl", rows), 40 * requests)


@pytest.mark.parametrize(
    ("name", "stated", "group"),
    [
        ("request_id", "openai", lambda i: [{"request_id": i}, {"request_id": i, "arrival_s": i + 0.5}]),
        ("run_type", "spans", lambda _: [{"run_type": "chain"}, {"run_type": "llm"}]),
    ],
)
def test_an_odd_log_warns_and_changes_only_under_a_stated_format(tmp_path, caplog, name, stated, group):
    file = write(tmp_path / "log.csv", [{"arrival_s": i} | TOKENS | row for i in range(40) for row in group(i)])
    assert_requests(file, 40, stated)
    assert_requests(file, 80)
    assert re.search(rf"{name}.* trace_format.format={stated}", caplog.text)


def test_the_plain_format_overrides_a_signature(tmp_path, caplog):
    rows = [
        {"arrival_s": i, "id": f"chatcmpl-{i % 9}", "cache_hit": True, "cache_read_input_tokens": 9000} | TOKENS for i in range(40)
    ]
    assert_requests(write(tmp_path / "log.csv", rows), 40, "plain")
    assert not caplog.text


def test_a_total_needs_no_time_column_to_be_left_out(tmp_path):
    rows = [{"model": "total"} | TOKENS] * 3 + [{"model": "Total", "prompt_tokens": 4500, "completion_tokens": 600}]
    assert lengths.resolve(write(tmp_path / "log.csv", [{"model": "a"} | TOKENS] * 3 + rows[3:])).stored.requests == 3
    assert lengths.resolve(write(tmp_path / "labels.csv", rows[:3])).stored.requests == 3


COMMON_COLUMNS = """n count requests num_requests request_count total_requests calls num_turns bucket_start bucket_width message_id
response_id completion_id generation_id kind span_type observation_type cached_tokens cache_tokens total_tokens reasoning_tokens
thinking_tokens cache_write_tokens max_tokens total_input_tokens usage status user category"""
SIGNATURE_COLUMNS = re.findall(
    r"(?<![=\w])[a-zA-Z][\w.]+", " ".join(one for known in trace_formats.FORMATS.values() for one in known.signatures)
)
VALUES = [
    lambda draw, _: draw.randint(0, 9000),
    lambda _, index: 5000 + index,
    lambda _, index: index % 5,
    lambda _, index: f"msg{index // 4}",
    lambda draw, index: f"{draw.choice(['msg_', 'resp_'])}{index % 3}",
    lambda draw, _: draw.choice(["llm", "LLM", "chain", "agent", "tool", "GENERATION", "SPAN", "total", ""]),
]


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in (1, 2))])
def test_one_more_column_changes_nothing_unless_the_manual_lists_it_as_an_input(tmp_path, seed):
    draw = random.Random(seed)
    manual = Path(__file__).parents[3].joinpath("docs/formats.md").read_text("utf-8")
    inputs = manual.partition("## Request logs")[2].partition("###")[0]
    tokens = [(draw.choice([512, 900]), draw.randint(1, 300)) for _ in range(10)]
    names = draw.choice([traces.COLUMNS, ("arrival_s", "input_tokens", "output_tokens"), ("arrival_s", *TOKENS)])
    plain = [dict(zip(names, (index // 2, *tokens[index // 4]), strict=True)) for index in range(40)]
    expected = [list(row.values()) for row in plain]
    summary = trace_lengths.summarize(Path(write(tmp_path / "plain.csv", plain)), None, None)
    for name in sorted({*COMMON_COLUMNS.split(), *SIGNATURE_COLUMNS}):
        for value in VALUES if f"`{name}`" not in inputs and name not in names else ():
            rows = [{name: value(draw, index)} | row for index, row in enumerate(plain)]
            file = write(tmp_path / draw.choice(["log.csv", "log.jsonl"]), rows)
            assert traces.load(file).tolist() == expected, name
            if draw.random() < 0.02:  # it shares the rules, and is slower
                assert trace_lengths.summarize(Path(file), None, None)[1:] == summary[1:], name


def test_bedrock_requests_count_whether_or_not_their_body_has_usage(tmp_path):
    bodies = [{"usage": TOKENS}, [{"type": "message_start"}], None]
    outputs = [{"outputBodyJson": body, "outputTokenCount": 200} for body in bodies]
    rows = [{"arrival_s": 0, "input": {"inputTokenCount": 1500}, "output": output} for output in outputs]
    assert_requests(write(tmp_path / "log.jsonl", rows), 3)


def test_langfuse_generations_count_whether_or_not_their_metadata_has_usage(tmp_path):
    rows = [{"arrival_s": 0, "metadata": metadata} | USAGES["langfuse"] for metadata in (USAGES["opentelemetry"], {})]
    assert_requests(write(tmp_path / "log.jsonl", rows), 2)


@pytest.mark.parametrize("count", [2, 120])
def test_a_subagent_result_does_not_replace_the_requests_of_claude_code(tmp_path, count):
    rows = [{"arrival_s": i, "type": "assistant", "message": USAGES["anthropic"]} for i in range(count)]
    rows.append({"arrival_s": count, "type": "user", "toolUseResult": {"usage": {"input_tokens": 7, "output_tokens": 9}}})
    file = write(tmp_path / "log.jsonl", rows)
    assert lengths.resolve(file).stored.requests == count
    assert request_log.read(file, None, traces.TraceFormat()).requests["prompt_tokens"].tolist() == [1500] * count


@pytest.mark.parametrize("turns", [[1, 1], [1, 1, 2, 3, 3]])
def test_codex_events_are_requests_only_if_the_running_total_changes(tmp_path, turns):
    def usage(requests):
        return {"input_tokens": 1500 * requests, "output_tokens": 200 * requests, "total_tokens": 1700 * requests}

    infos = [{"last_token_usage": usage(1), "total_token_usage": usage(turn)} for turn in turns]
    rows = [{"arrival_s": i, "payload": {"info": info}} for i, info in enumerate(infos)]
    assert_requests(write(tmp_path / "log.jsonl", rows), max(turns))


def test_thoughts_of_gemini_cli_are_output_tokens(tmp_path):
    file = tmp_path / "session.json"
    write(file, [{"messages": [{"tokens": {"input": 1500, "output": 150, "cached": 900, "thoughts": 50}}]}])
    *_, prompts, outputs = trace_lengths.summarize(file, "tokens.input", "tokens.output")
    assert ({*prompts}, {*outputs}) == ({1500}, {200})


@pytest.mark.parametrize(
    ("prompt", "others"), [("Input (w/o Cache Write)", {}), ("total_input_tokens", {}), ("input_tokens", {"num_turns": 4})]
)
def test_likely_sums_are_read_with_a_warning(tmp_path, caplog, prompt, others):
    file = tmp_path / "log.csv"
    write(file, [{prompt: 90_000, "output_tokens": 7000} | others])
    trace_lengths.summarize(file, prompt, None)
    assert "count as one request each" in caplog.text


def test_sums_are_weighted_means_as_lengths_and_cannot_be_replayed(tmp_path, caplog):
    sums = [{"num_model_requests": size, "input_tokens": size * mean, "output_tokens": size} for size, mean in ((9, 100), (1, 700))]
    buckets = [{"object": "bucket", "start_time": 1_770_000_000, "results": results} for results in ([], sums)]
    file = write(tmp_path / "usage.json", [{"data": buckets}])
    stored = lengths.resolve(file).stored
    assert (stored.requests, stored.left_out, lengths.median_and_p95(stored.prompt_quantiles)[0]) == (10, 0, 100)
    assert "num_model_requests" in caplog.text
    for read in (traces.load, lambda file: request_log.read(file, None, traces.TraceFormat())):
        with pytest.raises(ValueError, match="num_model_requests must be 1"):
            read(file)


def test_sums_without_a_number_of_requests_are_refused(tmp_path):
    rows = [{"usage_date_utc": "2026-03-02", "usage_input_tokens_no_cache": 90_000, "usage_output_tokens": 7000}]
    with pytest.raises(ValueError, match="got sums by usage_date_utc"):
        lengths.resolve(write(tmp_path / "usage.csv", rows))


@pytest.mark.parametrize(
    "requests", [{"num_model_requests": 10}, {"api_requests": 10, "successful_requests": 9, "failed_requests": 1}]
)
def test_a_usage_export_counts_each_request_once_as_recorded_demand(tmp_path, requests):
    rows = [{"start_time": 1_770_000_000 + 60 * i, "model": model} | requests | TOKENS | CACHE for i in range(9) for model in "ab"]
    write(tmp_path / "usage.csv", rows)
    assert np.all(read_counts(tmp_path / "usage.csv").counts.sum(axis=1) == 20)


def repeated_ids(repeats, rows_of, column="request_id"):
    """Return the records of 48 requests, of which the first `repeats` have the rows that `rows_of` gives for a time."""
    records = []
    for number in range(48):
        first = {"arrival_s": number, "prompt_tokens": 100 + number, "output_tokens": 40, column: str(uuid.UUID(int=number))}
        records += [first | change for change in (rows_of(number) if number < repeats else [{}])]
    return records


def attempts(at, **columns):
    return [{"output_tokens": 20} | columns, {"arrival_s": at + 20}]


REPEATED_IDS = {
    "some retries": (repeated_ids(12, attempts), 60),
    "retries with a status": (repeated_ids(48, lambda at: attempts(at, status=502)), 96),
    "retries under a response's id": (repeated_ids(5, lambda at: attempts(at, attempt=1), "response_id"), 53),
    "hedged on two replicas": (repeated_ids(12, lambda _: [{"replica": "a"}, {"replica": "b"}]), 60),
    "copies with row numbers": (repeated_ids(12, lambda at: [{"row": at}, {"row": 100 + at}]), 48),
    "chunks with their numbers": (repeated_ids(48, lambda at: attempts(at, chunk=0)), 48),
    "a few long streams": (repeated_ids(5, lambda at: [{"arrival_s": at + n, "output_tokens": n} for n in range(1, 6)]), 48),
}


@pytest.mark.parametrize("name", REPEATED_IDS)
def test_rows_with_one_id_stay_apart_if_the_file_tells_them_apart(tmp_path, name):
    records, requests = REPEATED_IDS[name]
    path = tmp_path / "log.jsonl"
    path.write_text("\n".join(map(json.dumps, records)))
    assert len(traces.load(path)) == requests
    assert trace_lengths.summarize(path, None, None)[1] == requests
    assert len(request_log.read(str(path), None, traces.TraceFormat()).requests) == requests


@pytest.mark.parametrize(
    "rows_of",
    [lambda at: attempts(at, status=502), lambda _: [{"source_file": "a.csv"}, {"source_file": "b.csv"}]],
    ids=["status", "source_file"],
)
def test_the_warning_about_repeated_ids_names_the_format_that_merges_them(tmp_path, caplog, rows_of):
    path = write(tmp_path / "log.csv", [{"status": 200} | record for record in repeated_ids(48, rows_of)])
    assert len(traces.load(path)) == lengths.resolve(path).stored.requests == 96
    (name,) = set(re.findall(r"format[=:] ?([\w.]+)}? they are merged", caplog.text))
    assert len(traces.played_rows(path, 1, 1e9, form=traces.TraceFormat(format=name))[0]) == 48
    assert lengths.resolve({"log": path, "format": name}).stored.requests == 48


def test_a_parent_with_an_answer_of_its_own_is_a_request(tmp_path):
    path = tmp_path / "log.csv"
    path.write_text("arrival_s,prompt_tokens,output_tokens,span_id,parent_id\n1,600,9,a,\n2,300,50,b,a\n3,300,50,c,a\n")
    assert len(traces.load(path)) == 3
