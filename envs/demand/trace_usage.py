"""Adds the cached and reasoning tokens that some APIs report separately from a request's prompt and output tokens."""

import re
from collections import Counter
from functools import lru_cache

from wwwserve.envs.demand.trace_sessions import identifier

CACHE_READ = (
    r"(?!.*(cost|price|(un|non)cached))"
    r".*(cached(input|prompt|content)?token(s|count)|cacheread((input)?token(s|count))?|detailsinputcached)|tokenscached"
)
_CACHE_WRITE = r".*(cache(creation|write)((input)?token(s|count))?|tooluseprompttokencount)|tokenstool"
_CACHE_WRITE_BY_TTL = r".*cache(creation|write).*(5m|1h)(input)?(tokens)?"
_REASONING = r".*((reasoning|thinking|thoughts?)(output)?token(s|count)|outputreasoning|tokensthoughts)|tokensreasoning"
_OTHER_KINDS = r"(audio|image|video|(accepted|rejected)prediction)(tokens)?"
"""Langfuse subtracts these from its input and output, too."""
_NO_USAGE = re.compile(r"cost|price|max|budget")
_SEPARATE = re.compile(
    r"(?!.*(genai|total))\w*inputtoken(s|count) \w*cache(read|creation|write)\w*inputtoken\w+"  # Anthropic, Bedrock
    r"|\w*(uncached|nocache)\w* \w+"
    r"|\w*usagedetails(input|output) \w+"  # Langfuse
    r"|\w*(tokencount|tokensoutput) \w*(thoughts|tooluse)\w*|tokensinput tokenstool"  # Gemini
)
"""Matches the name of a count, a space, and the name of a count that it does not include."""
_TOKENS_OF_REQUEST = re.compile(r"(?!.*(total|cumul|kv|gpu)).*token")
"""Unlike `cache_read` or `kv_cached_tokens`, which may be a time or a gauge."""
_MAX_GLITCH_SHARE = 0.1
"""If a part exceeds its count in more of a model's rows, the count does not include it."""


@lru_cache(maxsize=4096)
def letters(column: str) -> str:
    """Return what durationMs, duration_ms and Duration (ms) have in common."""
    return re.sub(r"[\W_]+", "", column.lower())


def columns_like(header: list[str], *patterns: str) -> list[int]:
    """Find the columns whose `letters` match, in the order of the patterns."""
    return [index for pattern in patterns for index, name in enumerate(header) if re.fullmatch(pattern, letters(name))]


def whole_number(cell: str) -> int | None:
    """Read 1024, 1024.0, 1,024 or 1.024. A missing value is 0, and anything else is None."""
    if cell.isdecimal():
        return int(cell)
    if not cell or identifier(cell.strip()) in {"", "-"}:
        return 0
    match = re.fullmatch(r"\s*([1-9]\d{0,2}(?:[.,\s'\u2019]\d{3})+|\d+)([.,]0+)?\s*", cell)
    return int(re.sub(r"\D", "", match[1])) if match else None


class TokenCount:
    """A column of prompt or output tokens, and the columns of parts that it may or may not include.

    sample   the first rows, which show how each model of the log reports its usage
    """

    def __init__(self, header: list[str], column: int, sample: list[list[str]], *, is_prompt: bool) -> None:
        self.column = column
        self._header = header
        parent = "".join(header[column].rpartition(".")[:2])
        if header[column].endswith("input.inputTokenCount"):  # Bedrock may state cached tokens only in the response body
            parent = parent.removesuffix("input.")
        nearby = [name if name.startswith(parent) and not _NO_USAGE.search(letters(name)) else "" for name in header]
        nearby[column] = ""
        self._main_parts = columns_like(nearby, CACHE_READ if is_prompt else _REASONING)
        self._writes = columns_like(nearby, _CACHE_WRITE) if is_prompt else []
        self._writes_by_ttl = columns_like(nearby, _CACHE_WRITE_BY_TTL) if is_prompt else []
        self._other_kinds = columns_like(nearby, f"(?=usagedetails){letters(header[column])}{_OTHER_KINDS}")
        self.parts = self._main_parts + self._writes + self._writes_by_ttl + self._other_kinds
        self.totals = columns_like(nearby, r".*(totaltoken(s|count)|(usage|details|tokencount)total)")[:1]
        self._separate = {part for part in self.parts if _SEPARATE.fullmatch(f"{letters(header[column])} {letters(header[part])}")}
        self._models = columns_like(header, r".*model(id|name)?|.*provider")
        with_parts = [row for row in sample if self._largest(row, self._main_parts)]
        rows = Counter(map(self._model, with_parts))
        exceeding = Counter(self._model(row) for row in with_parts if self._largest(row, self._main_parts) > self.stated(row))
        self._separate_models = {model for model, count in exceeding.items() if count > _MAX_GLITCH_SHARE * rows[model]}
        self._mostly_exceeded = {model for model, count in exceeding.items() if 2 * count > rows[model]}
        self._has_clear_parts = any(_TOKENS_OF_REQUEST.match(letters(header[part])) for part in self.parts)
        self._is_prompt = is_prompt

    def _model(self, row: list[str]) -> tuple[str, ...]:
        return tuple(row[index] for index in self._models)

    def _largest(self, row: list[str], columns: list[int]) -> int:
        """Gateways repeat a count under several names."""
        return max(whole_number(row[index]) or 0 for index in columns) if columns else 0

    def stated(self, row: list[str]) -> int:
        return whole_number(row[self.column]) or 0

    def check(self, number: int, row: list[str]) -> None:
        for index in self._separate:
            if whole_number(row[index]) is None:
                rule = f"must be an integer >= 0, got {row[index]!r}"
                raise ValueError(f"row {number}: {self._header[index]} {rule}; correct the row or leave it out")

    def split(self, row: list[str]) -> tuple[int, int]:
        """Return the tokens of cache reads or of reasoning, and those of cache writes and other kinds."""
        by_ttl = sum(whole_number(row[index]) or 0 for index in self._writes_by_ttl)
        others = sum(whole_number(row[index]) or 0 for index in self._other_kinds)
        return self._largest(row, self._main_parts), (self._largest(row, self._writes) or by_ttl) + others

    def is_completed_by_total(self, row: list[str], other: TokenCount) -> bool:
        """Whether the row's total is both counts and their parts."""
        surplus = self._largest(row, self.totals) - self.stated(row) - other.stated(row)
        return surplus > 0 and surplus - sum(self.split(row)) in {0, sum(other.split(row))}

    def is_surely_incomplete(self, row: list[str]) -> bool:
        """Whether what `missing` finds holds in any log. Answers are often so short that any other number exceeds some."""
        return self._has_clear_parts and (self._is_prompt or self._model(row) in self._mostly_exceeded)

    def missing(self, row: list[str], other: TokenCount) -> int:
        """Return the tokens that the count lacks. A row's numbers decide if they can, and otherwise the names of its columns."""
        main, written = self.split(row)
        stated = whole_number(row[self.column])
        if not main + written or stated is None:
            return 0
        if main > stated or (self._separate_models and self._model(row) in self._separate_models):
            return main + written
        if self.is_completed_by_total(row, other):
            return main + written
        if self._separate and self._largest(row, self.totals) != stated + other.stated(row):
            return written if self._separate.isdisjoint(self._main_parts) else main + written
        return written if main + written > stated else 0
