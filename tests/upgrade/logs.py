"""Generates request logs, each with its true requests."""

import json
import random
from itertools import product

from tests.upgrade.tables import CLOCKS, DIALECTS, START_S, table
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


def files():
    """Yield a name, a file's content, the settings under demand.trace_format, and its true rows by the name of each meaning."""
    draw = random.Random(0).randint
    rows = [(2 * index + draw(0, 7) / 4, PROMPTS[index % 5], round(2 ** (draw(20, 100) / 10))) for index in range(61)]
    for name, content, settings, played in layouts(rows):
        yield name, content, settings, {"single requests": played}
    yield from with_extra_columns(rows)
    yield from exports(rows)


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
    cached = [(at, 20, wrote, read - 20) for at, read, wrote in rows]
    truths = {"single requests": [row[:3] for row in cached], "separate cached tokens": rows}
    yield "cached_tokens above the prompt's", table(f"{HEADERS[0]},cached_tokens", cached), {}, truths
