"""Generates request logs as vendors and gateways write them. A row is an arrival in s, and prompt and output tokens."""

import json
import random
import uuid
from datetime import UTC, datetime

START_S = 1_747_094_400  # 2025-05-13 00:00 UTC
HEADER = "arrival_s,prompt_tokens,output_tokens"
PROMPTS = 300, 900, 1500, 2100, 2700
"""They repeat with the ids, as the turns of a load test's conversations do."""


def date(time_s):
    return datetime.fromtimestamp(START_S + time_s, UTC)


def table(header, rows):
    return "\n".join([header, *(",".join(map(str, row)) for row in rows)]) + "\n"


def json_lines(records):
    return "\n".join(map(json.dumps, records))


def true_rows():
    draw = random.Random(0).randint
    return [(2 * index + draw(0, 7) / 4, PROMPTS[index % 5], round(2 ** (draw(20, 100) / 10))) for index in range(61)]


def clear_logs(rows):
    """Yield the name and the content of logs that hold `rows`, although their lines are not simply requests."""
    yield from vendor_logs(rows)
    yield from unsigned_logs(rows)


def reports_of_sums(rows):
    """Return usage reports by their names, and the requests that each sums."""
    sizes = [2 + index * index % 53 * 20 for index in range(len(rows))]
    sums = [(date(60 * index).isoformat(), size, size * rows[index][1], size * 200) for index, size in enumerate(sizes)]
    requests = [(at, read, 200) for (at, read, _), size in zip(rows, sizes, strict=True) for _ in range(size)]
    return dict(usage_reports(sums)), requests


def uuid_of(value):
    return str(uuid.uuid5(uuid.NAMESPACE_OID, str(value)))


def unsigned_logs(rows):
    """Logs without a vendor's signature."""
    header = f"{HEADER},request_id"
    for kind, name in {"UUIDs": uuid_of, "hex ids": lambda at: uuid_of(at).replace("-", ""), "short ids": "r{}".format}.items():
        named = [(*row, name(row[0])) for row in rows]
        overlapping = named[:45] + named[15:]
        yield f"overlapping exports with {kind}", table(header, overlapping if kind != "hex ids" else sorted(overlapping))
    yield "retries with UUIDs", table(header, [(*row, uuid_of(index % 20)) for index, row in enumerate(rows)])
    chunks = [(at + late, read, tokens, uuid_of(at)) for at, read, wrote in rows for late, tokens in enumerate((1, wrote))]
    yield "streams with UUIDs", table(header, chunks)
    cached = [(at, 20, wrote, read - 20) for at, read, wrote in rows]
    for name in "cached_tokens", "cache_read_tokens", "cache_creation_tokens":
        yield f"{name} above the prompt's", table(f"{HEADER},{name}", cached)
    yield "a gauge of cached tokens", table(f"{HEADER},kv_cached_tokens", [(*row, 90_000 + row[2]) for row in rows])
    uncached = [(at, read - 100, wrote, 100) for at, read, wrote in rows]
    yield "uncached beside cached tokens", table("arrival_s,uncached_input_tokens,output_tokens,cached_tokens", uncached)
    reasoned = [(at, read, 2, wrote - 2) for at, read, wrote in rows]
    yield "reasoning_tokens above the answer's", table(f"{HEADER},reasoning_tokens", reasoned)

    def total(some):
        return some[0][0], sum(row[1] for row in some), sum(row[2] for row in some)

    spans = [(*total(rows), "root", ""), *((*row, f"s{index}", "root") for index, row in enumerate(rows))]
    yield "a parent that sums its children", table(f"{HEADER},span_id,parent_id", spans)
    yield "a total above its rows", table(f"user,{HEADER}", [("Total", *total(rows)), *(("a", *row) for row in rows)])
    sections = [[*(("a", *row) for row in some), ("Subtotal", *total(some))] for some in (rows[:30], rows[30:])]
    yield "subtotals", table(f"user,{HEADER}", sections[0] + sections[1])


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
