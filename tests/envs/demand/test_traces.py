"""Traces: all forms in which people have them are read as meant, or refused with file, row, column, value and rule."""

import gzip
import json
import re
from importlib.util import find_spec
from pathlib import Path

import numpy as np
import pytest

from wwwserve.agents.evaluation.evaluate import Settings
from wwwserve.conf import ConfigError, load
from wwwserve.conf.compose import configure
from wwwserve.envs.demand import traces
from wwwserve.envs.demand.traces import TraceFormat

HEAD = "arrival_s,prompt_tokens,output_tokens\n"


def deal(path, count):
    return traces.played_rows(str(path), count, np.inf)


def write(folder: Path, text: str) -> Path:
    file = folder / "trace.csv"
    file.write_text(text, encoding="utf-8")
    return file


def test_a_trace_is_read_with_its_columns_in_any_order_and_comments_left_out(tmp_path: Path) -> None:
    file = write(tmp_path, "# source: none\nname,output_tokens,arrival_s,prompt_tokens\na,3,0.5,2\n# later\nb,6,0.5,5\n")
    found = traces.load(file)
    assert found.dtype == np.float64 and found.tolist() == [[0.5, 2.0, 3.0], [0.5, 5.0, 6.0]]
    assert traces.load(str(file)).tolist() == found.tolist()


SAMPLE = "arrival_s,prompt_tokens,output_tokens\n0,374,44\n0.08,4077,59\n1234.5,181,169\n"
SEMICOLONS = "arrival_s;prompt_tokens;output_tokens\n0;374;44\n0,08;4077;59\n1234,5;181;169\n"
READ = [[0.0, 374.0, 44.0], [0.08, 4077.0, 59.0], [1234.5, 181.0, 169.0]]
MOONCAKE = "".join(
    f'{{"timestamp": {time}, "input_length": {prompt}, "output_length": {output}, "hash_ids": [0, 1]}}\n'
    for time, prompt, output in [(0, 374, 44), (80, 4077, 59), (1234500, 181, 169)]
)


def times(first: str, second: str, third: str) -> str:
    return f"timestamp,prompt_tokens,output_tokens\n{first},374,44\n{second},4077,59\n{third},181,169\n"


SENT = [(52_000.08, 4077, 59), (52_000.0, 374, 44), (52_001.0, 9, 0), (53_234.5, 181, 169)]
"""As load generators have them: by a monotonic clock, not sorted, and with a failure."""
VLLM = dict(zip(("start_times", "input_lens", "output_lens"), zip(*SENT, strict=True), strict=True))
GUIDELLM = [dict(zip(("request_start_time", "prompt_tokens", "output_tokens"), row, strict=True)) for row in SENT]
AIPERF = [
    {"metadata": {"request_start_ns": int(start * 1e9)}, "error": None if output else {"code": 500}}
    | {"metrics": {"input_sequence_length": {"value": prompt}, "output_sequence_length": {"value": output or None}}}
    for start, prompt, output in SENT
]
RESPONSES = [{"created": 1.7e9 + s, "usage": {"prompt_tokens": p, "completion_tokens": o}} for s, p, o in READ]
FORMS: dict[str, str | bytes] = {
    "out of order": times("1700000000.58", "1700000000.5", "1700001235").replace(
        "374,44\n1700000000.5,4077,59", "4077,59\n1700000000.5,374,44"
    ),
    "US dates within a day": times("5/10/2024 11:59:00 AM", "5/10/2024 11:59:00.08 AM", "5/10/2024 12:19:34.5 PM"),
    "US dates over midnight": times("5/12/24 23:59:00", "5/12/24 23:59:00.08", "5/13/24 0:19:34.5"),
    "British dates over midnight": times("12/05/2024 23:59:00", "12/05/2024 23:59:00.08", "13/05/2024 00:19:34.5"),
    "German dates": times("01.02.2024 23:59", '"01.02.2024 23:59:00,08"', "02.02.2024 00:19:34.5"),
    "dates of logs": times("2024/05/10 9:00:00 UTC", "10/May/2024:07:30:00.08 -0130", '"Fri, May 10, 2024 9:20:34.5 am"'),
    "JSON array": json.dumps([dict(zip(traces.COLUMNS, row, strict=True)) for row in READ], indent=2),
    "JSON array in an object": json.dumps({"object": "list", "data": RESPONSES}),
    "JSON Lines with comments": f"# of May\n// sampled\n{MOONCAKE}",
    "JSON array with a comment": f"// of May\n{json.dumps(RESPONSES)}",
    "counts under usage": "\n".join(map(json.dumps, RESPONSES)),
    "counts under usage as columns": SAMPLE.replace("prompt_tokens,", "gen_ai.usage.input_tokens,gen_ai.usage."),
    "as documented": SAMPLE,
    "Windows line ends": SAMPLE.replace("\n", "\r\n"),
    "old Mac line ends": SAMPLE.replace("\n", "\r"),
    "byte-order mark": SAMPLE.encode("utf-8-sig"),
    "tabs in UTF-16": SAMPLE.replace(",", "\t").encode("utf-16"),
    "title in another encoding": f"Länge der Anfragen\n{SAMPLE}".encode("cp1252"),
    "gzip": gzip.compress(SAMPLE.encode()),
    "capitals and spaces": SAMPLE.replace("arrival_s,prompt_tokens,", "Arrival (s), Prompt Tokens ,"),
    "title and separator for Excel": f"sep=,\nRequests of May,,\n,,\n{SAMPLE}",
    "blank rows": SAMPLE.replace("\n0.08", "\n\n,,\n   \n0.08") + ",,\n\n",
    "quotes": '"' + SAMPLE.strip().replace(",", '","').replace("\n", '"\n"') + '"',
    "empty last column": SAMPLE.replace("\n", ",\n"),
    "thousands separated by commas": SAMPLE.replace("4077", '"4,077"').replace("1234.5", '"1,234.5"'),
    "semicolons and decimal commas": SEMICOLONS,
    "semicolons and decimal points": SAMPLE.replace(",", ";"),
    "thousands separated by points": SEMICOLONS.replace("4077", "4.077").replace("1234,5", "1.234,5"),
    "thousands separated by spaces": SEMICOLONS.replace("4077", "4\u202f077").replace("1234,5", "1\xa0234,5"),
    "exponents": SAMPLE.replace("0.08", "8E-02"),
    "milliseconds": times("0", "80", "1234500").replace("timestamp", "arrival_ms"),
    "Unix times": times("1700000000.5", "1700000000.58", "1700001235"),
    "Unix times in milliseconds": times("1700000000500", "1700000000580", "1700001235000"),
    "ISO dates": times("2023-11-16 18:15:46.6805900", "2023-11-16T18:15:46.760590Z", "2023-11-16 19:36:21.180590+01:00"),
    "columns of Azure's traces": times("2024-05-10", "2024-05-10 00:00:00.080000+00:00", "2024-05-10 00:20:34.5").replace(
        "timestamp,prompt_tokens,output_tokens", "TIMESTAMP,ContextTokens,GeneratedTokens"
    ),
    "columns of Azure's traces in words": SAMPLE.replace("prompt_tokens,output_tokens", "Context Tokens,Generated Tokens"),
    "day numbers": times(*(str(45_300.5 + row[0] / 86_400) for row in READ)).replace("timestamp", "arrival_days"),
    "vllm bench serve": json.dumps(VLLM),
    "AIPerf": "\n".join(map(json.dumps, AIPERF)),
    "GuideLLM": json.dumps({"benchmarks": [{"requests": {"successful": GUIDELLM, "errored": [{}]}}]}),
    "inference-perf": json.dumps(
        [{"start_time": s, "info": {"input_tokens": p, "output_tokens": o}} for s, p, o in SENT], indent=2
    ),
    "Mooncake": MOONCAKE,
    "Vidur": SAMPLE.replace(HEAD, "arrived_at,num_prefill_tokens,num_decode_tokens\n"),
    "BLIS": times("0", "80000", "1234500000").replace("timestamp", "arrival_time_us"),
    "LLMServingSim": "\n".join(json.dumps({"input_toks": p, "output_toks": o, "arrival_time_ns": s * 1e9}) for s, p, o in READ),
    "JSON Lines in seconds": MOONCAKE.replace(" 80,", " 0.08,").replace("1234500", "1234.5"),
}


@pytest.mark.parametrize("form", FORMS)
def test_a_trace_is_read_as_meant(tmp_path: Path, form: str) -> None:
    content, file = FORMS[form], tmp_path / "trace"
    file.write_bytes(content if isinstance(content, bytes) else content.encode())
    assert traces.load(file).tolist() == READ


@pytest.mark.parametrize(("first_s", "arrivals"), [(5, range(5, 20)), (8_640_000, range(20))])
def test_a_trace_is_read_once_and_a_late_one_from_its_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, first_s: int, arrivals: range
) -> None:
    monkeypatch.setattr(traces, "_BLOCK", 4)
    file = str(write(tmp_path, HEAD + "".join(f"{first_s + i},1,1\n" for i in range(40)) + "9999999,never,checked\n"))
    [rows] = traces.played_rows(file, 1, 20.0)
    assert rows[:, 0].tolist() == list(arrivals) and traces.played_rows(file, 1, 20.0)[0] is rows
    write(tmp_path, SAMPLE)
    assert traces.played_rows(file, 1, 20.0)[0].tolist() == READ[:2]


def sessions(folder: Path, rows: list[dict[str, object]], form: TraceFormat | None = None) -> list[list[float]]:
    lines = [json.dumps({"arrival_s": i, "input_length": 1280, "output_length": 5} | row) for i, row in enumerate(rows)]
    return traces.played_rows(str(write(folder, "\n".join(lines))), 1, 20.0, 1e6, form)[0][:, 3:].tolist()


@pytest.mark.parametrize("block", [16, 64])
def test_the_size_of_a_hash_block_follows_from_the_prompts(tmp_path: Path, block: int) -> None:
    shares = [[k if k * block < shared else 1000 * shared + k for k in range(1280 // block)] for shared in (1280, 192, 640)]
    assert sessions(tmp_path, [{"hash_ids": ids} for ids in shares]) == [[1, 0], [2, 0], [1, 640]]


def test_a_null_is_no_session_and_a_key_counts_from_the_row_that_has_it(tmp_path: Path) -> None:
    rows = [{}, *({"session_id": name} for name in (None, None, "a", "a"))]
    assert [number for number, _ in sessions(tmp_path, rows)] == [1, 2, 3, 4, 4]


def test_missing_values_are_no_session_and_a_decimal_point_names_no_other(tmp_path: Path) -> None:
    rows: list[dict[str, object]] = [{"session": name} for name in (np.nan, np.nan, "NULL", "NULL", 7, 7.0)]
    assert [number for number, _ in sessions(tmp_path, rows)] == [1, 2, 3, 4, 5, 5]
    assert sessions(tmp_path, [{"hash_ids": [0, 1, 2]}, {"hash_ids": [0.0, 1.0, 3.0]}]) == [[1, 0], [1, 1024]]


def test_a_given_block_size_counts_and_misfits_warn(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    rows: list[dict[str, object]] = [{"hash_ids": [0, 1, 2]}, {"hash_ids": [0, 1, 3]}]
    assert sessions(tmp_path, rows, TraceFormat(block_tokens=500)) == [[1, 0], [1, 1000]] and not caplog.messages
    sessions(tmp_path, rows, TraceFormat(block_tokens=16))
    assert "2 prompts do not fit hash blocks of 16 tokens" in caplog.text


def test_hashes_that_fit_no_usual_block_size_need_the_setting(tmp_path: Path) -> None:
    with pytest.raises(ValueError, match=r"set trace_format\.block_tokens"):
        sessions(tmp_path, [{"input_length": 3000, "hash_ids": list(range(30))}])


@pytest.mark.parametrize(
    ("text", "form", "arrivals"),
    [
        (times("0", "5", "9"), TraceFormat(time_unit="s"), [0, 5, 9]),
        (times("1/2/24 23:59", "1/3/24 0:01", "1/3/24 0:02"), TraceFormat(date_order="month_first"), [0, 120, 180]),
        (SAMPLE, TraceFormat(time_unit="ms"), [0, 0.00008, 1.2345]),
        (times("45300.5", "45300.75", "45301"), TraceFormat(time_unit="days"), [0, 21_600, 43_200]),
        (times("2000000000", "2000000500", "2000001000").replace("timestamp", "arrival_ms"), None, [0, 0.5, 1]),
    ],
)
def test_a_stated_unit_wins_over_the_look_of_the_numbers(
    tmp_path: Path, text: str, form: TraceFormat | None, arrivals: list[float]
) -> None:
    assert traces.played_rows(str(write(tmp_path, text)), 1, 1e5, form=form)[0][:, 0] == pytest.approx(arrivals)


@pytest.mark.parametrize(
    ("text", "form", "words"),
    [
        (SAMPLE, TraceFormat(prompt_column="in"), "; in missing"),
        (SAMPLE, TraceFormat(provider_column="node"), "; node missing"),
        (MOONCAKE, TraceFormat(session_column="chat"), "needs a column chat for its sessions"),
        (
            SAMPLE.replace("arrival_s", "sent"),
            TraceFormat(arrival_column="sent"),
            "row 4: sent can be .* set trace_format.time_unit",
        ),
        (json.dumps(VLLM), TraceFormat(time_unit="ms"), "For a load generator's results, remove trace_format"),
    ],
)
def test_a_format_that_does_not_fit_is_refused(tmp_path: Path, text: str, form: TraceFormat, words: str) -> None:
    with pytest.raises(ValueError, match=words):
        traces.played_rows(str(write(tmp_path, text)), 1, 20.0, 1e6, form)


def test_settings_name_the_columns_and_the_summary_is_printed_once(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file = write(tmp_path, "Sent,prompt_tokens,In,Out,Node,Chat ID\n0,1,30,4,0,a\n1500,1,50,6,0,a\n9e9,1,70,8,0,b\n")
    form = "{arrival_column: sent,prompt_column: In,output_column: Out,provider_column: Node,session_column: Chat ID,time_unit: ms}"
    given = ["count=1", f"demand.trace={file}", "demand.sessions=true", f"demand.trace_format={form}"]
    settings = configure(Settings, ["env=trace-azure", *(f"env.providers.0.{one}" for one in given)], "evaluate")
    assert [(row.arrival_s, row.prompt_tokens) for row in settings.batch(compiled=False).world.trace] == [(0, 30), (1.5, 50)]
    assert capsys.readouterr().err.splitlines() == [
        f"{file}: read 3 requests, 0 to 9e+06 s; 2 are played",
        "  columns: arrival_s from Sent, prompt_tokens from In, output_tokens from Out, provider from Node",
        "  time unit: ms (set by trace_format)",
        "  sessions: 2 from chat_id",
    ]


def test_a_format_needs_a_trace() -> None:
    with pytest.raises(ConfigError, match="trace_format needs a trace"):
        configure(Settings, ["env=tiny", "env.providers.0.demand.trace_format={time_unit: ms}"], "evaluate")


@pytest.mark.parametrize(
    ("form", "max_context", "words"),
    [
        ("Mooncake", 1e6, r"ms \(inferred .* 3 from hash_ids, in blocks of \d+ tokens \(inferred"),
        ("Unix times in milliseconds", None, r"Unix time in ms \(inferred .* sessions: not read"),
        ("vllm bench serve", None, r"from start_times, .* from input_lens, .* unit: s \(inferred"),
        ("AIPerf", None, r"from metadata.request_start_ns, .* unit: ns \(inferred"),
    ],
)
def test_the_summary_says_what_was_inferred(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], form: str, max_context: float | None, words: str
) -> None:
    traces.played_rows(str(write(tmp_path, str(FORMS[form]))), 1, 20.0, max_context)
    assert re.search(rf"3 requests, 0 to 1234.5 s.*{words}", capsys.readouterr().err, re.DOTALL)


def test_whole_seconds_of_burstgpt_are_seconds(tmp_path: Path) -> None:
    head = "Timestamp,Model,Request tokens,Response tokens,Total tokens,Log Type\n"
    file = write(tmp_path, head + "5,ChatGPT,472,18,490,Conversation log\n45,ChatGPT,1087,230,1317,Conversation log\n")
    assert traces.load(file).tolist() == [[5.0, 472.0, 18.0], [45.0, 1087.0, 230.0]]


def test_a_column_that_has_another_name_in_capitals_stays_out_where_all_have_their_own(tmp_path: Path) -> None:
    assert deal(write(tmp_path, "timestamp,Provider," + HEAD + "9,OpenAI,1,2,3\n"), 1)[0].tolist() == [[1.0, 2.0, 3.0]]


def test_a_parquet_file_is_read_or_says_what_it_needs(tmp_path: Path) -> None:
    file = tmp_path / "trace.parquet"
    if find_spec("pandas") is None or find_spec("pyarrow") is None:
        file.write_bytes(b"PAR1")
        with pytest.raises(ValueError, match=r"trace.parquet: .* needs pandas and pyarrow"):
            traces.load(file)
        return
    import pandas as pd

    pd.DataFrame(READ, columns=["timestamp", *traces.COLUMNS[1:]]).to_parquet(file)
    assert traces.load(file).tolist() == READ


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("arrival_s,prompt_tokens\n1,2\n", "needs the columns arrival_s, prompt_tokens, output_tokens; output_tokens missing"),
        ("", "needs the columns .* missing"),
        (HEAD, "holds no request"),
        (times("566666666666.7", "566666666700", "566666666800"), "row 2: timestamp is no Unix time.*time_unit"),
        (HEAD + "1,1,1\nsoon,1,1\n", "row 3: arrival_s must be a number .*, got 'soon'"),
        (HEAD + "1,1\n", "row 2: output_tokens must be a number >= 1, got ''"),
        (HEAD + "-1,1,1\n", "row 2: arrival_s must be a number >= 0 .*, got '-1'"),
        (HEAD + "nan,1,1\n", "row 2: arrival_s must be a number >= 0 .*, got 'nan'"),
        (HEAD + "1,0,1\n", "holds no answered request, and 1 with 0 tokens"),
        (HEAD + "1,-1,1\n", "row 2: prompt_tokens must be a number >= 1, got '-1'"),
        (HEAD + "1,1,inf\n", "row 2: output_tokens must be a number >= 1, got 'inf'"),
        (HEAD + "# a comment, later\n1,1,1\n#N/A,374,44\n", "row 4: arrival_s .* got '#N/A'; correct the row or leave it out"),
        (HEAD + "1,1,1\n#BEZUG!,374,44\n", "row 3: arrival_s .* got '#BEZUG!'"),
        (HEAD + "0,08,374,44\n", "row 2: has 4 cells, and the header 3; .* separate the columns by semicolons"),
        (HEAD + '"1,234",374,44\n', "row 2: arrival_s can be 1.234 or 1234, got '1,234'; write 1234, or"),
        (HEAD.replace(",", ";") + "1.234;374;44\n", "row 2: arrival_s can be 1.234 or 1234, got '1.234'; write 1234, or"),
        (
            times("0", "5", "9"),
            "row 4: timestamp can be in seconds or milliseconds, got '9'; call the column arrival_s or arrival_ms",
        ),
        (
            times("05/10/2024 23:30", "05/10/2024 23:40", "05/11/2024 00:10"),
            "row 2: timestamp can begin with the day or the month, got '05/10/2024 23:30'; set trace_format.date_order",
        ),
        (times("13/05/2024", "14/05/2024", "05/15/2024"), "row 4: timestamp must be a date such as .*, got '05/15/2024'"),
        (times("2024-05-10", "31.04.2024", ""), "row 3: timestamp must be a date such as .*, got '31.04.2024'"),
        (times("45300.5", "45300.6", "45301"), "row 2: timestamp can be seconds or a spreadsheet's day number"),
        (HEAD + "45300.5,1,1\n45300.5001,1,1\n", "row 2: arrival_s .* call the column arrival_days"),
        ('{"total_input_tokens": 9}', "needs start_times.*--save-detailed"),
        (json.dumps(VLLM)[:-9], "must be JSON"),
        (json.dumps(VLLM).replace("374", "-1"), "request 2: input_lens must be a number >= 1, got -1"),
        (MOONCAKE + "[]", r"row 4: must be one JSON object, got \[\]"),
        (f"[{MOONCAKE}]", "must be JSON: Expecting ',' delimiter: line 2"),
        (MOONCAKE.replace("4077", "null"), "row 2: input_length must be a number >= 1, got ''"),
        ("PK\3\4", "is a workbook or a zip archive; save its table as CSV"),
        ("\x1f\x8b", "cannot be read"),
    ],
)
def test_a_bad_trace_is_refused(tmp_path: Path, text: str, words: str) -> None:
    file = tmp_path / "trace.csv"
    file.write_bytes(text.encode("latin-1"))
    with pytest.raises(ValueError, match=rf"trace.csv: {words}"):
        traces.load(file)


def test_failed_requests_are_counted_and_leave_sessions_intact(tmp_path, caplog):
    file = tmp_path / "trace.csv"
    file.write_text(HEAD.strip() + ",session\n1,10,5,a\n2,7,0,b\n3,0.0,,c\n4,20,5,a\n")
    [rows] = traces.played_rows(str(file), 1, 60.0, 1000)
    assert rows.tolist() == [[1, 10, 5, 1, 0], [4, 20, 5, 1, 10]]
    assert "2 of 4 requests" in caplog.text


def test_a_trace_that_is_not_there_is_refused(tmp_path: Path) -> None:
    words = "nothing.csv: no such trace; give one of .*servegen-reasoning, or the path of a file with columns arrival_s"
    with pytest.raises(ValueError, match=words):
        traces.load(tmp_path / "nothing.csv")


def test_a_trace_beside_its_scenario_is_found(tmp_path: Path) -> None:
    trace = write(tmp_path, SAMPLE)
    (tmp_path / "mine.yaml").write_text("defaults: [trace-azure]\nproviders: [{demand: {trace: trace.csv}}]\n", encoding="utf-8")
    assert load("env", str(tmp_path / "mine.yaml"))[0]["providers"] == [{"demand": {"trace": str(trace)}}]


OWNED = "provider,arrival_s,prompt_tokens,output_tokens\n1,0,1,1\n0,1,2,2\n1,2,3,3\n"


def test_a_trace_is_dealt_out_by_its_column_or_in_turn(tmp_path: Path) -> None:
    first, second = deal(write(tmp_path, OWNED), 2)
    assert first.tolist() == [[1.0, 2.0, 2.0]] and second.tolist() == [[0.0, 1.0, 1.0], [2.0, 3.0, 3.0]]
    first, second = deal(write(tmp_path, HEAD + "0,1,1\n1,2,2\n2,3,3\n"), 2)
    assert first[:, 0].tolist() == [0.0, 2.0] and second[:, 0].tolist() == [1.0]


@pytest.mark.parametrize("count", [1, 3])
def test_a_trace_of_other_providers_is_refused(tmp_path: Path, count: int) -> None:
    words = rf"trace.csv: column provider must have {count} different values, .* got \[0, 1\]; set the group's count to 2"
    with pytest.raises(ValueError, match=words):
        deal(write(tmp_path, OWNED), count)


@pytest.mark.parametrize(
    ("names", "form", "arrivals"),
    [
        (("gpu10", "gpu2", "gpu10"), None, [[1], [0, 2]]),
        (("7", "7", "12"), None, [[0, 1], [2]]),
        (("openai", "openai", "openai"), None, [[0, 2], [1]]),
        (("", "", ""), None, [[0, 2], [1]]),
        (("a", "b", "c"), TraceFormat(round_robin=True), [[0, 2], [1]]),
    ],
)
def test_providers_may_have_names(tmp_path: Path, names, form, arrivals) -> None:
    file = write(tmp_path, "provider," + HEAD + "".join(f"{name},{i},1,1\n" for i, name in enumerate(names)))
    assert [rows[:, 0].tolist() for rows in traces.played_rows(str(file), 2, 20.0, form=form)] == arrivals


def test_rows_that_are_out_of_order_keep_their_sessions(tmp_path: Path) -> None:
    rows = [{"arrival_s": 2, "session": "b"}, {"arrival_s": 0, "session": "a"}, {"arrival_s": 1, "session": "a"}]
    assert sessions(tmp_path, rows) == [[1, 0], [1, 1280], [2, 0]]


@pytest.mark.parametrize("arrivals", [[0, 3, 1, 4, 2, 5, 6, 7], [9, 8, 7, 6, 5, 4, 3, 2, 1, 0]])
def test_reading_goes_on_while_rows_of_the_episode_may_follow(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, arrivals) -> None:
    monkeypatch.setattr(traces, "_BLOCK", 4)
    file = write(tmp_path, HEAD + "".join(f"{arrival},1,1\n" for arrival in arrivals))
    assert traces.played_rows(str(file), 1, 3.0)[0][:, 0].tolist() == [0, 1, 2]


@pytest.mark.parametrize("header", ["", HEAD, "\ufeff" + HEAD], ids=["rows", "header", "byte order mark"])
def test_joined_logs_play_all_their_requests(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, header: str) -> None:
    monkeypatch.setattr(traces, "_BLOCK", 4)
    first, second = ("".join(f"{at + offset},1,1\n" for at in range(50)) for offset in (0, 0.5))
    assert traces.played_rows(str(write(tmp_path, HEAD + first + header + second)), 1, 2.0)[0][:, 0].tolist() == [0, 0.5, 1, 1.5]


def test_a_doubtful_time_unit_is_refused(tmp_path: Path) -> None:
    text = MOONCAKE.replace(" 80,", " 2666.7,")
    with pytest.raises(ValueError, match=r"seconds or milliseconds.*trace_format\.time_unit"):
        traces.played_rows(str(write(tmp_path, text)), 1, 900.0)


def test_joined_logs_in_seconds_and_milliseconds_are_refused(tmp_path: Path) -> None:
    with pytest.raises(ValueError, match="row 2: timestamp must have one unit in all rows"):
        traces.load(write(tmp_path, times("1900000000", "1900000001", "1900000000500")))


ROUNDED = {
    "minutes": (HEAD, lambda at: f"2030-01-07 09:{at // 60:02}"),
    "hours": (HEAD, lambda at: f"2030-01-07 {at // 100:02}:00:00"),
    "one day": (HEAD, lambda _: "2030-01-07"),
    "tens of seconds": (HEAD, lambda at: at // 10 * 10),
    "few digits": (HEAD, lambda at: f"{1_894_000_000 + at:.7E}"),
    "day numbers": (HEAD.replace("arrival_s", "arrival_days"), lambda at: f"{47_490 + at / 86_400:.4f}"),
}


@pytest.mark.parametrize("name", ROUNDED)
def test_times_that_bunch_requests_are_refused_unless_they_are_exact(tmp_path: Path, name: str) -> None:
    header, time = ROUNDED[name]
    file = str(write(tmp_path, header + "".join(f"{time(at)},1,1\n" for at in range(600))))
    with pytest.raises(ValueError, match=r"must have times with seconds.*trace_format\.exact_times"):
        traces.played_rows(file, 1, 1e5)
    assert len(traces.played_rows(file, 1, 1e5, form=TraceFormat(exact_times=True))[0]) == 600


@pytest.mark.parametrize(
    "arrivals",
    [np.arange(600) // 30, np.arange(600) * 60, np.random.default_rng(0).integers(5, 90, 60).cumsum().repeat(10)],
    ids=["busy whole seconds", "one a minute", "parallel calls"],
)
def test_whole_seconds_are_read(tmp_path: Path, arrivals: np.ndarray) -> None:
    assert traces.load(write(tmp_path, HEAD + "".join(f"{at},1,1\n" for at in arrivals)))[:, 0].tolist() == arrivals.tolist()


def test_a_few_batches_among_other_requests_are_no_rounding(tmp_path: Path) -> None:
    arrivals = sorted([*range(0, 900, 11), *[100, 170, 800] * 30])
    assert traces.load(write(tmp_path, HEAD + "".join(f"{at},1,1\n" for at in arrivals)))[:, 0].tolist() == arrivals


def test_a_bad_owner_is_refused(tmp_path: Path) -> None:
    with pytest.raises(ValueError, match=r"row 2: provider must be a number >= 0, got '-1'"):
        deal(write(tmp_path, OWNED.replace("\n1,", "\n-1,")), 2)


@pytest.mark.parametrize("name", traces.names())
def test_a_shipped_trace_is_read_number_by_number(name: str) -> None:
    lines = (Path(traces.__file__).parent / "data" / "traces" / f"{name}.csv").read_text(encoding="utf-8").splitlines()
    table = np.loadtxt([line for line in lines if not line.startswith("#")][1:], delimiter=",")  # its second column is the provider
    assert traces.load(name).tobytes() == table[:, [0, 2, 3]].tobytes()


@pytest.mark.parametrize("name", traces.names())
def test_a_shipped_trace_says_source_and_licence_and_gives_each_provider_work(name: str) -> None:
    text = (Path(traces.__file__).parent / "data" / "traces" / f"{name}.csv").read_text(encoding="utf-8")
    head = [line.split()[1] for line in text.splitlines() if line.startswith("# ") and not line.startswith("#  ")]
    assert head[1:] == ["source", "licence", "changed"]
    dealt = deal(name, 8)
    assert min(len(rows) for rows in dealt) > 100 and len(text) < 200_000
    assert max(rows[:, 1:].max() for rows in dealt) < 100_000


def test_pooling_the_shipped_customers_halves_the_peak_over_the_mean() -> None:
    edges = np.arange(0.0, 1800.1, 12.5)
    loads = [np.histogram(rows[:, 0], edges, weights=rows[:, 2])[0] for rows in deal("servegen-reasoning", 8)]
    peak = [float(np.quantile(load, 0.99) / load.mean()) for load in [*loads, sum(loads)]]
    assert np.mean(peak[:-1]) > 5.0 and peak[-1] < 4.0
    assert np.abs(np.corrcoef(loads)[np.triu_indices(8, 1)]).mean() < 0.2


def test_an_array_is_dealt_in_turn_or_by_sessions(tmp_path: Path) -> None:
    file = str(tmp_path / "trace.npy")
    np.save(file, [[0.0, 5, 6, 1, 0], [1.0, 7, 8, 1, 5], [2.0, 9, 9, 2, 0], [50.0, 9, 9, 2, 0]])
    assert [rows[:, 0].tolist() for rows in traces.played_rows(file, 2, 10.0)] == [[0.0, 2.0], [1.0]]
    assert [rows[:, 0].tolist() for rows in traces.played_rows(file, 2, 10.0, 100.0)] == [[2.0], [0.0, 1.0]]


@pytest.mark.parametrize(
    ("values", "rule"),
    [
        ([[1.0, 5, 6], [0.0, 5, 6]], "row 2: must be sorted"),
        ([[0.0, np.nan, 6]], "row 1"),
        ([[0, 5, 6]], "float64"),
        ([1.0], "3 or 5"),
    ],
)
def test_a_bad_array_is_refused(tmp_path: Path, values, rule) -> None:
    np.save(tmp_path / "trace.npy", values)
    with pytest.raises(ValueError, match=rule):
        traces.load(tmp_path / "trace.npy")
