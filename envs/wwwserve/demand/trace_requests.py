"""Turns the rows of a log into requests: exports also have parent spans, repeated rows, and sums over many requests."""

import itertools
import re
from collections import Counter, OrderedDict
from collections.abc import Iterator

import numpy as np

from wwwserve.envs.demand.trace_sessions import identifier
from wwwserve.envs.demand.trace_usage import TokenCount, columns_like, letters, whole_number

Row = tuple[int, list[str]]
"""Number of a row in its file, and its cells."""
RELEVANT = r"(?!.*ids$).*(token|usage|cache|request|count|calls|invocations|model|provider|operation|type|kind|id$|ingat$).*|n"
"""Matches the letters of every column that RequestRows may read."""
_WINDOW = 2048
"""Rows that show a log's conventions, and that are held back in case a later row replaces one."""
_MAX_REMEMBERED = 200_000
_MIN_STREAM_RISES = 10
_REQUEST_COUNTS = (
    r"(metrics|total)?successful(api)?requests",  # failed ones add no tokens
    (
        r"(usage|metrics|results?)?(n|num|numberof|noof|total|sum|sumof|count|countof)?(model|api|llm)?"
        r"((requests|reqs|calls|invocations)(total|sum)?|(request|req|call|invocation|generation|observation)s?count)"
    ),
)
_POSSIBLE_COUNTS = r"n|cnt|count(count|star|observations)?|numturns"
_POSSIBLE_SUMS = r"inputwo?cachewrite|(total|sum)(input|prompt)tokens"
"""Prompt columns of Cursor, whose rows cover all calls of an agent's turn, and of spend reports."""
_RUNNING_TOTAL = r".*totaltokenusagetotaltokens"
"""Codex repeats its last usage without an id; only a new request changes this column."""
_TIME_BUCKETS = r"usagedateutc|endingat|bucket(start|end|width)\w*"
_TOTALS = {"total", "totals", "total:", "subtotal", "grand total"}
_CALLS = {"generation", "llm", "chat", "text_completion", "generate_content"}
_OTHER_SPANS = {
    *("span", "trace", "event", "chain", "agent", "workflow", "task", "tool", "retriever", "reranker", "prompt", "parser"),
    *("evaluator", "guardrail", "embedding", "embeddings", "invoke_agent", "create_agent", "invoke_workflow", "execute_tool"),
}
_RESPONSE_IDS = ("chatcmpl-", "cmpl-", "msg_", "resp_")


class RequestRows:
    """The rows of a table that are requests, each once, with all its tokens in the two token columns.

    header        may grow while the rows are read
    found         the columns, from `traces.find_columns`
    allows_sums   a row that sums several requests gets their mean tokens and an entry in `sizes`; otherwise it is a ValueError
    """

    def __init__(self, header: list[str], rows: Iterator[Row], found: dict[str, int], *, allows_sums: bool = False) -> None:
        self._header = header
        self._rows = rows
        self._time = found.get("arrival_s")
        self._prompt = found["prompt_tokens"]
        self._output = found["output_tokens"]
        self._allows_sums = allows_sums
        self._sample: list[list[str]] = []
        self._notes = Counter[str]()
        self.sizes: dict[int, int] = {}  # requests, by the number of their row

    def notes(self) -> list[str]:
        """Describe what was changed or assumed in the rows so far."""
        return [f"{count:,} of the rows {text}" for text, count in self._notes.items()]

    def __iter__(self) -> Iterator[Row]:
        rows = self._without_totals(self._rows)
        head = list(itertools.islice(rows, _WINDOW))
        self._sample = [self._padded(row).copy() for _, row in head]
        rows = self._with_all_tokens(itertools.chain(head, rows))
        yield from self._divided(self._without_repeats(self._model_calls(self._without_parents(rows))))

    def _padded(self, row: list[str]) -> list[str]:
        row.extend([""] * (len(self._header) - len(row)))
        return row

    def _column(self, *patterns: str) -> int | None:
        """Find the first such column that has a value."""
        columns = columns_like(self._header, *patterns)
        return next((index for index in columns if any(identifier(self._padded(row)[index]) for row in self._sample)), None)

    def _without_totals(self, rows: Iterator[Row]) -> Iterator[Row]:
        for number, row in rows:
            if row[0].lower() in _TOTALS:
                self._notes["are totals, and are left out"] += 1
            else:
                yield number, row

    def _with_all_tokens(self, rows: Iterator[Row]) -> Iterator[Row]:
        width = 0
        for number, row in rows:
            if width != len(self._header):
                if not width or columns_like(self._header[width:], r".*(token|usage|cache).*"):
                    sample = [*map(self._padded, self._sample)]
                    prompt = TokenCount(self._header, self._prompt, sample, is_prompt=True)
                    output = TokenCount(self._header, self._output, sample, is_prompt=False)
                    pairs = [pair for pair in ((prompt, output), (output, prompt)) if pair[0].parts]
                width = len(self._header)
            if len(row) < width:
                self._padded(row)
            if pairs:
                self._complete(number, row, pairs)
            yield number, row

    def _complete(self, number: int, row: list[str], pairs: list[tuple[TokenCount, TokenCount]]) -> None:
        for count, missing in [(count, count.missing(row, other)) for count, other in pairs]:
            count.check(number, row)
            if missing:
                row[count.column] = str(count.stated(row) + missing)
                parts = ", ".join(self._header[index] for index in count.parts)
                self._notes[f"have further tokens in {parts}, which are added to {self._header[count.column]}"] += 1

    def _without_parents(self, rows: Iterator[Row]) -> Iterator[Row]:
        """Leave out the spans whose prompt tokens are the sum of their children's."""
        span = self._column(r"(context)?spanid", r"id", r"runid")
        is_tracing = self._column(r"(context)?(span|trace)id") is not None
        parent = self._column(r"parent(span|run|observation)id" + ("|parentid" if is_tracing else ""))
        if span is None or parent is None:
            yield from rows
            return
        children = Counter[str]()
        held: list[Row] = []
        while (block := list(itertools.islice(rows, _WINDOW))) or held:
            if len(children) > _MAX_REMEMBERED:
                children = Counter(dict(list(children.items())[-2 * _WINDOW :]))
            for _, row in block:
                if identifier(row[parent]) and row[parent] != row[span]:
                    children[row[parent]] += whole_number(row[self._prompt]) or 0
            for number, row in held:
                if row[span] in children and whole_number(row[self._prompt]) in {0, children[row[span]]}:
                    self._notes[f"are parent spans according to {self._header[parent]}, and are left out"] += 1
                else:
                    yield number, row
            held = block

    def _model_calls(self, rows: Iterator[Row]) -> Iterator[Row]:
        """Leave out other kinds of spans. Outside a tracing tool's export, `type` may name a workload, such as agent."""
        kind = self._column(r"(run|observation|span)type|.*(openinferencespankind|genaioperationname)", r"spankind", r"type")
        kinds = set() if kind is None else {row[kind] for row in self._sample}
        if kind is None or (letters(self._header[kind]) == "type" and kinds.isdisjoint({"GENERATION", "LLM", "SPAN", "span"})):
            yield from rows
            return
        has_calls = not _CALLS.isdisjoint(map(str.lower, kinds))
        for number, row in rows:
            if row[kind].lower() not in _OTHER_SPANS:
                yield number, row
            elif has_calls or not whole_number(row[self._output]):
                self._notes[f"are not model calls according to {self._header[kind]}, and are left out"] += 1
            else:
                self._notes[f"have {self._header[kind]} {row[kind]}, and may sum several requests; export the model calls"] += 1
                yield number, row

    def _id_column(self) -> int | None:
        """Find the id of a request. One that many different prompts share names something else, such as a client."""
        column = self._column(r"(message|.*response|completion)id", r"requestid", r"(context)?spanid", r"id", r"generationid")
        if column is None:
            return None
        prompts = {(row[column], row[self._prompt]) for row in self._sample if row[column] and whole_number(row[self._prompt])}
        ids = {name for name, _ in prompts}
        return column if len(ids) > max(1.0, 0.9 * len(prompts)) else None

    def _has_streams(self, id_column: int) -> bool:
        """Whether the output tokens of a repeated id only ever rise, which those of retries do not."""
        latest: dict[str, int] = {}
        changes = []
        for row in self._sample:
            if identifier(row[id_column]):
                tokens = whole_number(row[self._output]) or 0
                changes.append(tokens - (latest.get(row[id_column]) or tokens))
                latest[row[id_column]] = tokens
        return sum(change > 0 for change in changes) >= _MIN_STREAM_RISES and min(changes) >= 0

    def _without_repeats(self, rows: Iterator[Row]) -> Iterator[Row]:
        """Merge the chunks of a stream and the rows of overlapping exports. A retry has a new time and a new response id."""
        total = self._column(_RUNNING_TOTAL)
        column = self._id_column() if total is None else total
        if column is None:
            yield from rows
            return
        name = self._header[column]
        is_response = (
            column == total or letters(name).endswith(("messageid", "responseid", "completionid")) or self._has_streams(column)
        )
        held = OrderedDict[int, list[str]]()
        seen: dict[tuple[str, str], tuple[int, str]] = {}  # row and time of recent requests, by id and prompt tokens
        for number, row in rows:
            request = row[column]
            key = request, row[self._prompt]
            time = "" if self._time is None else row[self._time]
            if key in seen and identifier(request):
                first, first_time = seen[key]
                is_same_moment = time == first_time if time else not request.isdecimal()  # a number may be a data set's
                if is_response or is_same_moment or request.startswith(_RESPONSE_IDS):
                    self._notes[f"repeat the {name} of another row, and are merged with it"] += 1
                    if first in held and (whole_number(row[self._output]) or 0) > (whole_number(held[first][self._output]) or 0):
                        held[first][self._output] = row[self._output]
                    continue
                self._notes[f"repeat the {name} of another row, and count as retries"] += 1
            if len(seen) > _MAX_REMEMBERED:
                seen = dict(list(seen.items())[-_WINDOW:])
            seen[key] = number, time
            held[number] = row
            if len(held) > _WINDOW:
                yield held.popitem(last=False)
        yield from held.items()

    def _grows_with(self, column: int) -> bool:
        """Whether the tokens can be sums over this column's requests. They do not grow with a gauge or a serial number."""
        pairs = np.array([[whole_number(row[index]) or 0 for index in (self._output, column)] for row in self._sample], float)
        tokens, requests = np.log(pairs[pairs.all(axis=1)]).T
        return len(tokens) < 30 or bool(np.var(tokens - requests) <= 1.2 * np.var(tokens) + 1e-9)

    def _divided(self, rows: Iterator[Row]) -> Iterator[Row]:
        column = self._column(*_REQUEST_COUNTS, _POSSIBLE_COUNTS)
        if column is None:
            if (bucket := self._column(_TIME_BUCKETS)) is not None and self._column(r"(request)?id") is None:
                rule = f"must have one row per request, got sums by {self._header[bucket]} without a number of requests"
                raise ValueError(f"{rule}; export single requests, or remove that column if each row is one")
            prompt = self._header[self._prompt]
            may_be_sums = re.fullmatch(_POSSIBLE_SUMS, letters(prompt))
            for number, row in rows:
                if may_be_sums:
                    self._notes[f"count as one request each, but {prompt} may sum several; if so, export single requests"] += 1
                yield number, row
            return
        name = self._header[column]
        sums = [
            index
            for index in (self._prompt, self._output)
            if not re.search("avg|average|mean|median|perreq", letters(self._header[index]))
        ]
        is_count = not re.fullmatch(_POSSIBLE_COUNTS, letters(name)) and (not sums or self._grows_with(column))
        for number, row in rows:
            size = whole_number(row[column]) or 1
            if size > 1 and not is_count:
                self._notes[f"have {name} above 1, but count as one request each; if their tokens are sums, divide them"] += 1
            elif size > 1 and not self._allows_sums:
                advice = "export single requests, or use this file as a workload's lengths and as env.recorded"
                raise ValueError(f"row {number}: {name} must be 1, since each row is replayed as one request, got {size}; {advice}")
            elif size > 1:
                self._notes[f"stand for {name} requests of mean length, so lengths vary less than in reality"] += 1
                self.sizes[number] = size
                for index in sums:
                    row[index] = self._mean(number, row, index, size)
            yield number, row

    def _mean(self, number: int, row: list[str], column: int, size: int) -> str:
        tokens = whole_number(row[column])
        if tokens is None:
            rule = f"must be the sum over {size} requests, got {row[column]!r}"
            raise ValueError(f"row {number}: {self._header[column]} {rule}; write digits, or put mean into the name of a mean")
        return str(max(1, round(tokens / size)) if tokens else 0)
