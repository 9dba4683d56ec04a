"""Generates request logs, each with its true requests."""

import json
import random
import uuid
from itertools import product

from tests.upgrade.tables import CLOCKS, DIALECTS, START_S, date, table
from wwwserve.envs.demand.trace_formats import FORMATS

HEADERS = (
    "arrival_s,prompt_tokens,output_tokens",
    "TIMESTAMP,ContextTokens,GeneratedTokens",
    "Timestamp,Request tokens,Response tokens",
    "arrived_at,num_prefill_tokens,num_decode_tokens",
    "created,input_tokens,completion_tokens",
    "arrival_ms,input_length,output_length",
)
FORMER_COLUMNS = """
    requests num_requests n_requests total_requests request_count reqs calls api_calls llm_calls invocations num_model_requests
    successful_requests generation_count observation_count n cnt count count_star num_turns
    id request_id message_id response_id completion_id generation_id span_id trace_id run_id
    parent_id parent_span_id parent_run_id parent_observation_id type run_type span_type observation_type span_kind
    gen_ai.operation.name openinference.span.kind usage_date_utc ending_at bucket_start bucket_end bucket_width
    cached_tokens cache_read cache_write cache_creation cache_read_input_tokens cache_creation_input_tokens cache_write_5m
    cached_content_token_count tool_use_prompt_token_count reasoning_tokens thinking_tokens thoughts_token_count audio_tokens
    total_tokens total_input_tokens input_wo_cache_write total_token_usage.total_tokens uncached_input_tokens usage
    usage_details.input usage_details.output input.inputTokenCount output.outputTokenCount toolUseResult create_time
    model model_id model_name model_group provider status status_code response_code cache_hit api_base upstream_host engine pod
    instance session session_id conversation_id turn shared_tokens hash_ids latency duration ttft end_time service_tier
""".split()
"""What the readers of 0.10.0 and 0.11.0 look for. Those of the checkout are added from its table of formats."""
PAIRS = "id parent_id", "id type", "span_id trace_id", "bucket_start count", "model cached_tokens", "total_tokens cached_tokens"
SHAPES = {
    "gauge": lambda index: 15 + index * 7 % 11,
    "serial": lambda index: index + 1,
    "repeating ids": lambda index: index % 5 + 1,
    "labels": lambda index: ("llm", "agent", "tool", "chat")[index % 4],
    "Unix minutes": lambda index: START_S + index // 30 * 60,
    "constant": lambda _: 2,
}
PROMPTS = 300, 900, 1500, 2100, 2700
"""They repeat with the ids, as the turns of a load test's conversations do."""


def extra_columns():
    marks = (mark for known in FORMATS.values() for signature in known.signatures for mark in signature.replace("|", " ").split())
    return dict.fromkeys([*FORMER_COLUMNS, *(mark.partition("=")[0].replace("*", "") for mark in marks), *PAIRS])


def json_lines(records):
    return "\n".join(map(json.dumps, records))


def true_rows():
    draw = random.Random(0).randint
    return [(2 * index + draw(0, 7) / 4, PROMPTS[index % 5], round(2 ** (draw(20, 100) / 10))) for index in range(61)]


def files():
    """Yield a name, a file's content, the settings under demand.trace_format, and its true rows by the name of each meaning."""
    rows = true_rows()
    for name, content, settings, played in layouts(rows):
        yield name, content, settings, {"single requests": played}
    yield from with_extra_columns(rows)
    yield from exports(rows)
    yield from clear_logs(rows)
    yield from repeated_ids(rows)


def clear_logs(rows):
    """Logs with only one meaning, although their rows are not simply requests."""
    for meaning, logs in {"its own format": vendor_logs(rows), "its only meaning": unsigned_logs(rows)}.items():
        yield from ((name, content, {}, {meaning: rows}) for name, content in logs)
    sizes = [2 + index * index % 53 * 20 for index in range(len(rows))]
    sums = [(date(60 * index).isoformat(), size, size * rows[index][1], size * 200) for index, size in enumerate(sizes)]
    requests = [(at, read, 200) for (at, read, _), size in zip(rows, sizes, strict=True) for _ in range(size)]
    yield from ((name, content, {}, {"sums": requests}) for name, content in usage_reports(sums))


def layouts(rows):
    for header, (name, clock) in product(HEADERS, CLOCKS.items()):
        yield f"{name} in {header}", table(header, [(clock(time_s), *tokens) for time_s, *tokens in rows]), {}, rows
    header = HEADERS[0]
    for name, encode in DIALECTS.items():
        yield name, encode(table(header, rows)), {}, rows
    for cell in "0", "", "-1", "2.5":
        yield f"one answer of {cell!r} tokens", table(header, [*rows, (401, 50, cell)]), {}, rows
    yield "newest first", table(header, rows[::-1]), {}, rows
    yield "after the episode", table(header, [(9000 + time_s, *tokens) for time_s, *tokens in rows]), {}, rows
    for settings in {}, {"round_robin": True}:
        yield "providers", table(f"{header},provider", [(*row, f"site {row[1] // 1000 % 2}") for row in rows]), settings, rows
    for unit in "s", "ms":
        columns = {"arrival_column": "at", "prompt_column": "in", "output_column": "out"}
        yield "own names", table("at,in,out", rows), columns | {"time_unit": unit}, rows

    openai = [{"created": START_S + at, "usage": {"prompt_tokens": read, "completion_tokens": wrote}} for at, read, wrote in rows]
    mooncake = [
        {"timestamp": int(1000 * at), "input_length": read, "output_length": wrote, "hash_ids": [1]} for at, read, wrote in rows
    ]
    for name, records in ("OpenAI", openai), ("Mooncake", mooncake):
        yield f"{name} as JSON Lines", json_lines(records), {}, rows
        yield f"{name} as a JSON array", json.dumps(records), {}, rows
        yield f"{name} under a JSON key", json.dumps({"data": records}), {}, rows


def with_extra_columns(rows):
    """Each column takes every shape in CSV, and a third of them in JSON Lines."""
    for (number, names), (turn, (shape, value)) in product(enumerate(extra_columns()), enumerate(SHAPES.items())):
        header = [*HEADERS[0].split(","), *names.split()]
        if len(set(header)) < len(header) or (shape == "Unix minutes" and "token" in names.lower()):
            continue
        wide = [(*row, *[value(index)] * len(names.split())) for index, row in enumerate(rows)]
        truths = {"single requests": rows}
        if shape == "repeating ids":
            truths["chunks of streams"] = [(*rows[at][:2], max(row[2] for row in rows[at::5])) for at in range(5)]
        yield f"{names} as {shape}, CSV", table(",".join(header), wide), {}, truths
        if (number + turn) % 3 == 0:
            yield f"{names} as {shape}, JSON Lines", json_lines(dict(zip(header, row, strict=True)) for row in wide), {}, truths


def exports(rows):
    """The same requests in exports whose rows need a rule, and a plain log with the column that such a rule looks for."""
    records = {name: [] for name in ("Anthropic", "Gemini", "OpenAI's stream", "Langfuse", "OpenTelemetry")}
    for index, (at, read, wrote) in enumerate(rows):
        time = {"created": START_S + at}
        usage = {
            "input_tokens": 20,
            "cache_read_input_tokens": read - 50,
            "cache_creation_input_tokens": 30,
            "output_tokens": wrote,
        }
        records["Anthropic"].append(time | {"id": f"msg_{index:024}", "usage": usage})
        usage = {"promptTokenCount": read, "candidatesTokenCount": 2, "thoughtsTokenCount": wrote - 2}
        records["Gemini"].append(time | {"usageMetadata": usage})
        for tokens in 1, wrote:
            usage = {"prompt_tokens": read, "completion_tokens": tokens}
            records["OpenAI's stream"].append(time | {"id": f"chatcmpl-{index:024}", "usage": usage})
        for kind, span, parent in ("SPAN", f"p{index}", None), ("GENERATION", f"c{index}", f"p{index}"):
            ids = {"id": span, "traceId": f"t{index}", "parentObservationId": parent, "type": kind}
            records["Langfuse"].append(time | ids | {"usageDetails": {"input": read, "output": wrote}})
            ids = {"span_id": span, "trace_id": f"t{index}", "parent_span_id": parent}
            records["OpenTelemetry"].append(time | ids | {"gen_ai.usage.input_tokens": read, "gen_ai.usage.output_tokens": wrote})
    for name, lines in records.items():
        yield f"export of {name}", json_lines(lines), {}, {"its own format": rows}

    sums = [(START_S + 60 * index, 3 * read, 3 * wrote, 3) for index, (_, read, wrote) in enumerate(rows)]
    header = "start_time,input_tokens,output_tokens,num_model_requests"
    yield "export of OpenAI's usage", table(header, sums), {}, {"sums": rows * 3}
    sums = [(at, *rest) for (at, _, _), (_, *rest) in zip(rows, sums, strict=True)]
    truths = {"single requests": [row[:3] for row in sums], "sums": rows * 3}
    yield "requests beside tokens that may be sums", table(f"{HEADERS[0]},requests", sums), {}, truths


def uuid_of(value):
    return str(uuid.uuid5(uuid.NAMESPACE_OID, str(value)))


def unsigned_logs(rows):
    """Logs without a vendor's signature."""
    header = f"{HEADERS[0]},request_id"
    for kind, name in {"UUIDs": uuid_of, "hex ids": lambda at: uuid_of(at).replace("-", ""), "short ids": "r{}".format}.items():
        named = [(*row, name(row[0])) for row in rows]
        overlapping = named[:45] + named[15:]
        yield f"overlapping exports with {kind}", table(header, overlapping if kind != "hex ids" else sorted(overlapping))
    yield "retries with UUIDs", table(header, [(*row, uuid_of(index % 20)) for index, row in enumerate(rows)])
    chunks = [(at + late, read, tokens, uuid_of(at)) for at, read, wrote in rows for late, tokens in enumerate((1, wrote))]
    yield "streams with UUIDs", table(header, chunks)
    cached = [(at, 20, wrote, read - 20) for at, read, wrote in rows]
    for name in "cached_tokens", "cache_read_tokens", "cache_creation_tokens":
        yield f"{name} above the prompt's", table(f"{HEADERS[0]},{name}", cached)
    yield "a gauge of cached tokens", table(f"{HEADERS[0]},kv_cached_tokens", [(*row, 90_000 + row[2]) for row in rows])
    uncached = [(at, read - 100, wrote, 100) for at, read, wrote in rows]
    yield "uncached beside cached tokens", table("arrival_s,uncached_input_tokens,output_tokens,cached_tokens", uncached)
    reasoned = [(at, read, 2, wrote - 2) for at, read, wrote in rows]
    yield "reasoning_tokens above the answer's", table(f"{HEADERS[0]},reasoning_tokens", reasoned)

    def total(some):
        return some[0][0], sum(row[1] for row in some), sum(row[2] for row in some)

    spans = [(*total(rows), "root", ""), *((*row, f"s{index}", "root") for index, row in enumerate(rows))]
    yield "a parent that sums its children", table(f"{HEADERS[0]},span_id,parent_id", spans)
    yield "a total above its rows", table(f"user,{HEADERS[0]}", [("Total", *total(rows)), *(("a", *row) for row in rows)])
    sections = [[*(("a", *row) for row in some), ("Subtotal", *total(some))] for some in (rows[:30], rows[30:])]
    yield "subtotals", table(f"user,{HEADERS[0]}", sections[0] + sections[1])


def repeated_ids(rows):
    """Rows with one UUID that differ in a further column: the chunks of streams, and attempts."""
    progress = {
        "latency_ms": lambda index, step: 200 * step + index,
        "duration": lambda _, step: f"{0.2 * step:.1f}s",
        "gap": lambda index, step: (37 * index + 53 * step * step) % 90 / 1000,
        "bytes_sent": lambda index, step: 700 * step + index,
        "logged_at": lambda index, step: date(2 * index + step).isoformat(),
    }
    of_long_streams = {
        "index": lambda _, step: step,
        "log_id": lambda index, step: uuid_of((index, step)),
        "phase": lambda _, step: "end" if step == 4 else "delta",
    }
    for key, (steps, columns) in product(("response_id", "request_id"), ((2, progress), (4, progress | of_long_streams))):
        for name, value in columns.items():
            chunks = [
                (at + (step - 1) / 8, read, wrote * step // steps, uuid_of(at), value(index, step))
                for index, (at, read, wrote) in enumerate(rows)
                for step in range(1, steps + 1)
            ]
            content = table(f"{HEADERS[0]},{key},{name}", chunks)
            yield f"{steps} chunks for each {key}, with {name}", content, {}, {"chunks of streams": rows}
    labels = {"attempt": (1, 2), "status": (502, 200), "code": (502, 200), "replica": (0, 1), "upstream": ("a", "b")}
    for key, (name, values) in product(("response_id", "request_id"), labels.items()):
        attempts = [
            (at + step, read, wrote * (step + 1) // 2, uuid_of(at), value, 200 * step + index)
            for index, (at, read, wrote) in enumerate(rows)
            for step, value in enumerate(values)
        ]
        content = table(f"{HEADERS[0]},{key},{name},latency_ms", attempts)
        yield f"2 attempts for each {key}, with {name}", content, {}, {"single requests": [row[:3] for row in attempts]}


def vendor_records(at, read, wrote):
    """Return the lines that each vendor writes for one request, with those that have no usage."""
    time, name = date(at).isoformat(timespec="milliseconds").replace("+00:00", "Z"), uuid_of(at)
    openai = {"prompt_tokens": read, "completion_tokens": wrote, "total_tokens": read + wrote}
    anthropic = {
        "input_tokens": read - 80,
        "cache_read_input_tokens": 50,
        "cache_creation_input_tokens": 30,
        "output_tokens": wrote,
    }
    codex = {"input_tokens": read, "cached_input_tokens": 64, "output_tokens": wrote, "reasoning_output_tokens": 2}
    gemini = {"input": read - 9, "output": wrote - 2, "cached": 64, "thoughts": 2, "tool": 9, "total": read + wrote}
    native = {"native_tokens_prompt": read, "native_tokens_completion": wrote, "native_tokens_reasoning": 2}
    chunk = {"id": f"chatcmpl-{name}", "created": START_S + int(at)}
    user = {"id": uuid_of(name), "timestamp": time, "type": "user"}
    answer = {"id": name, "timestamp": time, "type": "gemini"}
    claude = {"type": "assistant", "timestamp": time, "message": {"id": f"msg_{name}", "usage": anthropic}}
    info = {"total_token_usage": {"input_tokens": int(3000 * at), "total_tokens": int(4000 * at)}, "last_token_usage": codex}
    phoenix = {"attributes.llm.token_count.prompt": read, "attributes.llm.token_count.completion": wrote}
    helicone = {"request_id": name, "request_created_at": time, "provider": "OPENAI", "prompt_cache_read_tokens": 64}
    span = {"start_time": time, "trace_id": name}
    return {
        "vLLM's chunks": [chunk | {"usage": None}, chunk | {"usage": openai}],
        "OpenAI's batches": [{"id": f"batch_req_{name}", "response": {"body": chunk | {"usage": openai}}}],
        "OpenRouter's generations": [
            {"data": {"id": f"gen-{name}", "created_at": time, "tokens_prompt": read - 5, "tokens_completion": 2} | native}
        ],
        "Gemini's CLI": [user, {"$set": {"lastUpdated": time}}, answer, answer | {"tokens": gemini}, answer | {"tokens": gemini}],
        "Claude Code": [{"type": "summary"}, {"type": "user", "timestamp": time, "message": {"role": "user"}}, claude, claude],
        "Codex": [{"timestamp": time, "type": "event_msg", "payload": {"info": one}} for one in (None, info, info)],
        "Bedrock": [
            {"timestamp": time, "requestId": uuid_of(name), "errorCode": "ThrottlingException"},
            {"timestamp": time, "requestId": name, "input": {"inputTokenCount": read}, "output": {"outputTokenCount": wrote}},
        ],
        "LiteLLM's spend logs": [{"request_id": name, "call_type": "acompletion", "startTime": time, "spend": 0.1} | openai],
        "Helicone": [helicone | openai | {"prompt_tokens": read - 64, "prompt_cache_write_tokens": 0}],
        "Phoenix": [
            span | {"context.span_id": name, "span_kind": "CHAIN", "parent_id": None},
            span | {"context.span_id": uuid_of(name), "span_kind": "LLM", "parent_id": name} | phoenix,
        ],
        "LangSmith": [
            span | {"id": name, "run_type": "chain", "parent_run_id": None} | openai,
            span | {"id": uuid_of(name), "run_type": "llm", "parent_run_id": name} | openai,
        ],
    }


def vendor_logs(rows):
    requests = [vendor_records(*row) for row in rows]
    for vendor in requests[0]:
        yield f"export of {vendor}", json_lines(line for request in requests for line in request[vendor])
    messages = [request["Gemini's CLI"][index] for request in requests for index in (0, -1)]
    yield "export of Gemini's CLI as one document", json.dumps({"sessionId": uuid_of(0), "messages": messages}, indent=2)
    header = "generation_id,created_at,tokens_prompt,tokens_completion,tokens_reasoning,tokens_cached,model_permaslug,provider_name"
    activity = [(f"gen-{uuid_of(at)}", date(at), read, wrote, 2, 64, "qwen/qwen3-8b", "Chutes") for at, read, wrote in rows]
    yield "export of OpenRouter's activity", table(header, activity[::-1])


def usage_reports(sums):
    """Each of the sums is a time, the requests, and their prompt and output tokens."""
    for name in "num_model_requests", "request_count":
        yield f"sums by date with {name}", table(f"date,{name},input_tokens,output_tokens", sums)
    yield "report of OpenAI's former API", table("timestamp,n_requests,n_context_tokens_total,n_generated_tokens_total", sums)
    header = "date,requests,prompt_tokens,completion_tokens,model_permaslug"
    yield "report of OpenRouter", table(header, [(*row, "qwen/qwen3-8b") for row in sums])
    days = []
    for time, size, read, wrote in sums:
        metrics = {
            "spend": 1,
            "prompt_tokens": read,
            "completion_tokens": wrote,
            "api_requests": size + 1,
            "successful_requests": size,
        }
        days.append({"date": time, "metrics": metrics, "breakdown": {"models": {"qwen": {"metrics": metrics}}}})
    yield "report of LiteLLM", json.dumps({"results": days, "metadata": {"page": 1}})
    labels = "Invocations", "InputTokenCount", "OutputTokenCount"
    times, *columns = zip(*sums, strict=True)
    series = [
        {"Label": label, "Timestamps": times, "Values": [*map(float, one)]} for label, one in zip(labels, columns, strict=True)
    ]
    yield "report of CloudWatch", json.dumps({"MetricDataResults": series})
    yield "report of CloudWatch as CSV", table(",".join(["Timestamp", *labels]), sums)
