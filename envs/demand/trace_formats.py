"""The exports whose rows are not simply requests, and how each is recognised. docs/formats.md prints this table."""

import re
from enum import Flag, auto
from fnmatch import fnmatchcase
from typing import Literal, NamedTuple

from wwwserve.envs.demand.trace_usage import letters

FormatName = Literal["plain", "openai", "anthropic", "gemini", "codex", "langfuse", "spans", "sums"]
TraceFormatName = Literal[FormatName, "0.10.0", "0.11.0", "0.12.0", "0.13.0", "0.14.0"]
"""A stored run continues with the rules of its release."""
RESPONSE_ID = re.compile(r"(chat)?cmpl-|(msg_|resp_|gen-)[\w-]{16}")
"""A short `msg_3` may be a data set's, so it marks only adjacent rows as one response."""


class Rule(Flag):
    TOKENS = auto()  # add the cached and reasoning tokens that a count lacks
    OVERLAPS = auto()  # merge rows with the same id, time and tokens
    STREAMS = auto()  # merge rows with the same id and prompt tokens
    SPANS = auto()  # leave out parent spans, and spans that are not model calls
    SUMS = auto()  # divide the tokens by the number of requests


class Format(NamedTuple):
    """A signature names columns that occur together. `a|b` is either, `*` is any text, and `a=x` needs the value x in some row."""

    writers: str
    rules: Rule
    signatures: tuple[str, ...]


FORMATS: dict[FormatName, Format] = {
    "plain": Format("any other log", Rule(0), ()),
    "openai": Format(
        "responses of OpenAI, Anthropic, vLLM and OpenRouter, and Claude Code's sessions",
        Rule.TOKENS | Rule.STREAMS,
        ("*id=RESPONSE_ID|id=msg_*|id=resp_*|generation_id=gen-*", "*message.id *message.usage.input_tokens"),
    ),
    "anthropic": Format(
        "usage as Anthropic, Bedrock, LiteLLM and Helicone state it",
        Rule.TOKENS | Rule.OVERLAPS,
        (
            "*input_token*|*prompt_tokens *cache_read_input_token*|*cache_creation_input_tokens|*cache_write_input_token*",
            "*cache_read_tokens|cache_read *cache_write*|*cache_creation*",
            "*cache_read_tokens model",
            "*usage*input_token*|*usage*prompt_tokens *tokens_details*",
            "*input.inputTokenCount *output.outputTokenCount",
            "request_id model_group|call_type",
        ),
    ),
    "gemini": Format(
        "Gemini's API and CLI",
        Rule.TOKENS | Rule.STREAMS,
        ("*promptTokenCount *candidatesTokenCount", "*tokens.input *tokens.thoughts"),
    ),
    "codex": Format("Codex's sessions", Rule.TOKENS | Rule.STREAMS, ("*last_token_usage* *total_token_usage*",)),
    "langfuse": Format(
        "Langfuse",
        Rule.TOKENS | Rule.OVERLAPS | Rule.SPANS,
        (
            "usageDetails.input* usageDetails.output*",
            "type=GENERATION|parentObservationId traceId|inputUsage",
            "type=GENERATION id|name startTime",
        ),
    ),
    "spans": Format(
        "OpenTelemetry, Phoenix and LangSmith",
        Rule.TOKENS | Rule.OVERLAPS | Rule.SPANS,
        (
            "*span_id parent_span_id|span_kind",
            "*trace_id *span_id parent_id",
            "*gen_ai.usage.input_tokens|*llm.token_count.prompt *gen_ai.usage.output_tokens|*llm.token_count.completion",
            "*gen_ai.operation.name|*openinference.span.kind *span_id|*trace_id",
            "parent_run_id id|run_id|run_type",
            "run_type=llm trace_id|dotted_order",
            "run_type=llm id|name start_time",
        ),
    ),
    "sums": Format(
        "usage reports of OpenAI, Anthropic, LiteLLM, OpenRouter and CloudWatch",
        Rule.TOKENS | Rule.SUMS,
        (
            "*num_model_requests *input_tokens start_time*|object|*input_cached_tokens",
            "n_requests|num_requests n_context_tokens_total",
            "usage_date_utc|ending_at usage_input_tokens_no_cache|uncached_input_tokens",
            "*successful_requests *api_requests|*failed_requests *spend",
            "requests model_permaslug",
            "Invocations InputTokenCount",
        ),
    ),
}


def recognise(header: list[str], sample: list[list[str]]) -> list[FormatName]:
    """List the formats whose signature is in a table's header and first rows."""

    def has(mark: str) -> bool:
        name, _, value = mark.partition("=")
        pattern = "*".join(map(letters, name.split("*")))
        columns = [index for index, column in enumerate(header) if fnmatchcase(letters(column), pattern)]
        cells = (row[column] for column in columns for row in sample)
        if value == "RESPONSE_ID":
            return any(map(RESPONSE_ID.match, cells))
        return any(fnmatchcase(cell, value) for cell in cells) if value else bool(columns)

    def matches(signature: str) -> bool:
        return all(any(map(has, marks.split("|"))) for marks in signature.split())

    return [name for name, known in FORMATS.items() if any(map(matches, known.signatures))]
