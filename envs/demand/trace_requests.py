"""Turns the rows of a log into requests: known exports also have parent spans, repeated rows, and sums over many requests."""

import itertools
import re
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Callable, Iterable, Iterator
from operator import itemgetter
from typing import NamedTuple

import numpy as np

from wwwserve.envs.demand.trace_chunks import MIN_RISES_PER_STREAM, MIN_STREAM_RISES, progress_columns
from wwwserve.envs.demand.trace_formats import FORMATS, RESPONSE_ID, Rule, TraceFormatName, recognise
from wwwserve.envs.demand.trace_sessions import identifier
from wwwserve.envs.demand.trace_usage import TokenCount, columns_like, letters, whole_number

Row = tuple[int, list[str]]
"""Number of a row in its file, and its cells."""
RELEVANT = (
    r"(?!.*ids$).*(token|usage|cache|request|count|calls|invocations|model|provider|operation|type|kind|id$|ingat$|spend).*"
    r"|name|object|starttime\w*|.*(attempt|retr|status|choice$).*"
)
"""Matches the letters of every column that a rule or a signature may read, and of those that tell attempts apart."""
_WINDOW = 2048
"""Rows that show a log's conventions, and that are held back in case a later row replaces one."""
_MAX_REMEMBERED = 200_000
_MIN_STREAMED_SHARE = 0.75
"""Where fewer ids repeat, and each with few rises, the rows may be attempts that broke off."""
_MIN_SUMS = 7
"""In fewer rows, tokens may grow with another column by chance."""
_REQUEST_COUNTS = (
    r"(metrics|total)?successful(api)?requests",  # failed ones add no tokens
    (
        r"(usage|metrics|results?)?(n|num|numberof|noof|total|sum|sumof|count|countof)?(model|api|llm)?"
        r"((requests|reqs|calls|invocations)(total|sum)?|(request|req|call|invocation|generation|observation)s?count)"
    ),
)
_POSSIBLE_COUNTS = r"n|cnt|count(count|star|observations)?|numturns"
_LIKELY_SUMS = r"inputwo?cachewrite|(total|sum)(input|prompt)tokens|usagedateutc|endingat|bucket(start|end|width)\w*"
_RUNNING_TOTAL = r".*totaltokenusagetotaltokens"
"""Codex repeats its last usage without an id; only a new request changes this column."""
_RESPONSE_IDS = r"(message|.*response|completion)id"
_UNIQUE_ID = re.compile(r"[\da-f]{8}(-[\da-f]{4}){3}|(?=[a-z]*\d)(?=\d*[a-z])[\da-z]{16}", re.IGNORECASE)
"""A UUID, or a similar random text."""
_ROW_NUMBERS = r"|unnamed\w*|(row|line)(no|num|number)?"
_CHUNK_COLUMNS = r"type|.*(token|usage|cost|chunk|seq|finish|stop|done|final|event|delta|text|content|choices|elapsed|time).*"
"""These differ between the chunks of one answer."""
_SESSION_PROMPTS = r"messageusageinputtokens|tokensinput|.*lasttokenusageinputtokens"
"""Of Claude Code, Gemini's CLI and Codex."""
_UNREAD_UP_TO_0_12 = {"tokenscached", "tokensreasoning", "tokenstool"}
_TOTALS = {"total", "totals", "total:", "subtotal", "grand total"}
_CALLS = {"generation", "llm", "chat", "text_completion", "generate_content"}
_OTHER_SPANS = {
    *("span", "trace", "event", "chain", "agent", "workflow", "task", "tool", "retriever", "reranker", "prompt", "parser"),
    *("evaluator", "guardrail", "embedding", "embeddings", "invoke_agent", "create_agent", "invoke_workflow", "execute_tool"),
}


class _Seen(NamedTuple):
    number: int
    time: str
    output: str
    cells: int  # their hash
    copy: int = 0  # the hash of those that an overlapping export repeats
    stream: int = 0  # the hash of those that the chunks of a stream share


class RequestRows:
    """The rows of a table that are requests, each once, with all its tokens in the two token columns.

    header       may grow while the rows are read
    found        the columns, from `traces.find_columns`
    stated       the user's format. Without one, a rule needs a signature or rows that allow no other reading, or it only warns
    is_lengths   a row that sums several requests gets their mean tokens and an entry in `sizes`; otherwise it is a ValueError
    """

    def __init__(
        self,
        header: list[str],
        rows: Iterator[Row],
        found: dict[str, int],
        stated: TraceFormatName | None,
        *,
        is_lengths: bool = False,
    ) -> None:
        self._header = header
        self._rows = rows
        self._time = found.get("arrival_s")
        self._prompt = found["prompt_tokens"]
        self._output = found["output_tokens"]
        self._merges_attempts = stated == "0.13.0"  # otherwise, that release read as today
        self._finds_progress = stated is None
        stated = None if stated in ("0.13.0", "0.14.0") else stated
        self._stated = next((name for name in FORMATS if name == stated), None)
        self._release = None if self._stated else stated
        self._infers = stated is None  # whether the rows alone can make a rule apply
        self._is_lengths = is_lengths
        self._sample: list[list[str]] = []
        self._notes = Counter[str]()
        self.rules = Rule(0)
        self.has_unique_ids = False
        self.has_attempts = False  # whether rows with one id differ in another column than time and answer
        self.sizes: dict[int, int] = {}  # requests, by the number of their row

    def notes(self) -> list[str]:
        """Describe what was changed, or looks odd, in the rows so far."""
        return [f"{count:,} of the rows {text}" for text, count in self._notes.items()]

    def __iter__(self) -> Iterator[Row]:
        if self._stated == "plain" or self._release == "0.10.0":
            yield from ((number, self._padded(row)) for number, row in self._rows)
            return
        rows = self._without_totals(self._rows)
        head = list(itertools.islice(rows, _WINDOW))
        if self._infers and self._begins_with_total(head):
            self._notes["are totals, and are left out"] += 1
            self._notes -= Counter([self._doubtful_total(head.pop(0)[1])])
        self._sample = [self._padded(row).copy() for _, row in head]
        self._choose_rules()
        rows = self._with_all_tokens(itertools.chain(head, rows))
        if self.rules and not self._is_lengths and re.fullmatch(_SESSION_PROMPTS, letters(self._header[self._prompt])):
            rows = (row for row in rows if whole_number(row[1][self._prompt]) != 0)  # the others are messages and events
        yield from self._divided(self._without_repeats(self._model_calls(self._without_parents(rows))))

    def _choose_rules(self) -> None:
        if self._release == "0.11.0":
            self.rules = Rule.TOKENS | Rule.SPANS
            return
        for name in [self._stated] if self._stated else recognise(self._header, [*map(self._padded, self._sample)]):
            self.rules |= FORMATS[name].rules

    def _setting(self, name: TraceFormatName) -> str:
        return f"lengths: {{log: FILE, format: {name}}}" if self._is_lengths else f"trace_format.format={name}"

    def _note(self, finding: str, change: str, name: TraceFormatName, *, applies: bool) -> bool:
        """Note a row that a rule of the format `name` would change, and return whether it does."""
        if applies:
            self._notes[f"{finding}, and {change}"] += 1
        elif self._infers:
            advice = f"with {self._setting(name)} they {change}, and the format plain ends this warning"
            self._notes[f"{finding}, but count as one request each, as stated; {advice}"] += 1
        return applies

    def _padded(self, row: list[str]) -> list[str]:
        row.extend([""] * (len(self._header) - len(row)))
        return row

    def _column(self, *patterns: str) -> int | None:
        """Find the first such column that has a value."""
        columns = columns_like(self._header, *patterns)
        return next((index for index in columns if any(identifier(self._padded(row)[index]) for row in self._sample)), None)

    def _without_totals(self, rows: Iterator[Row]) -> Iterator[Row]:
        """Leave out a spreadsheet's totals: they have no time, or else the sum of the prompts above them."""
        prompts = before_section = 0
        for index, (number, row) in enumerate(rows):
            prompt = whole_number(self._padded(row)[self._prompt])
            if row[0].lower() in _TOTALS:
                has_no_time = self._time is not None and (self._time == 0 or not row[self._time])
                is_sum = index > 1 and (prompt == prompts or (self._infers and prompt == prompts - before_section))
                if has_no_time or prompt is None or is_sum or self._release == "0.11.0":
                    before_section = prompts
                    self._notes["are totals, and are left out"] += 1
                    continue
                self._notes[self._doubtful_total(row)] += 1
            prompts += prompt or 0
            yield number, row

    def _doubtful_total(self, row: list[str]) -> str:
        return f"begin with {row[0]}, but count as requests; remove them, or set {self._setting('plain')}"

    def _begins_with_total(self, head: list[Row]) -> bool:
        if len(head) < 4 or head[0][1][0].lower() not in _TOTALS:
            return False
        first, *others = (whole_number(row[self._prompt]) or 0 for _, row in head)
        return first >= sum(others)

    def _with_all_tokens(self, rows: Iterator[Row]) -> Iterator[Row]:
        width = 0
        for number, row in rows:
            if width != len(self._header):
                if not width or columns_like(self._header[width:], r".*(token|usage|cache).*"):
                    self._choose_rules()
                    sample = [*map(self._padded, self._sample)]
                    names = ["" if self._release and letters(name) in _UNREAD_UP_TO_0_12 else name for name in self._header]
                    prompt = TokenCount(names, self._prompt, sample, is_prompt=True)
                    output = TokenCount(names, self._output, sample, is_prompt=False)
                    pairs = [pair for pair in ((prompt, output), (output, prompt)) if pair[0].parts]
                width = len(self._header)
            self._padded(row)
            if pairs:
                self._complete(number, row, pairs)
            yield number, row

    def _complete(self, number: int, row: list[str], pairs: list[tuple[TokenCount, TokenCount]]) -> None:
        is_export = Rule.TOKENS in self.rules
        stated = row.copy()
        for count, other in pairs:
            if is_export:
                count.check(number, stated)
            if missing := count.missing(stated, other):
                finding = f"list tokens in {', '.join(self._header[index] for index in count.parts)}"
                is_sure = self._infers and count.is_surely_incomplete(stated)
                applies = is_export or is_sure or count.is_completed_by_total(stated, other)
                if self._note(finding, f"get them added to {self._header[count.column]}", "anthropic", applies=applies):
                    row[count.column] = str(count.stated(stated) + missing)

    def _without_parents(self, rows: Iterator[Row]) -> Iterator[Row]:
        """Leave out the spans whose prompt tokens are the sum of their children's."""
        span = self._column(r"(context)?spanid", r"id", r"runid")
        is_tracing = self._column(r"(context)?(span|trace)id") is not None
        parent = self._column(r"parent(span|run|observation)id" + ("|parentid" if is_tracing else ""))
        if span is None or parent is None:
            yield from rows
            return
        finding = f"are parent spans according to {self._header[parent]}"
        children: dict[str, tuple[int, int, int]] = {}  # their prompt tokens, output tokens and number, by parent
        held: list[Row] = []
        while (block := list(itertools.islice(rows, _WINDOW))) or held:
            if len(children) > _MAX_REMEMBERED:
                children = dict(list(children.items())[-2 * _WINDOW :])
            for _, row in block:
                if identifier(row[parent]) and row[parent] != row[span]:
                    prompts, outputs, calls = children.get(row[parent], (0, 0, 0))
                    prompts += whole_number(row[self._prompt]) or 0
                    outputs += whole_number(row[self._output]) or 0
                    children[row[parent]] = prompts, outputs, calls + 1
            for number, row in held:
                prompts, outputs, calls = children.get(row[span], (0, 0, 0))
                is_parent = row[span] in children and whole_number(row[self._prompt]) in {0, prompts}
                is_sum = calls > 1 and (self._merges_attempts or (whole_number(row[self._output]) or 0) in {0, outputs})
                applies = Rule.SPANS in self.rules or (self._infers and is_sum)  # a single child may be a retry
                if not (is_parent and self._note(finding, "are left out", "spans", applies=applies)):
                    yield number, row
            held = block

    def _model_calls(self, rows: Iterator[Row]) -> Iterator[Row]:
        """Leave out other kinds of spans. Even in a tracing tool's export, `type` may name a workload, such as agent."""
        kind = self._column(r"(run|observation|span)type|.*(openinferencespankind|genaioperationname)", r"spankind", r"type")
        kinds = set() if kind is None else {row[kind] for row in self._sample}
        if kind is None or (letters(self._header[kind]) == "type" and kinds.isdisjoint({"GENERATION", "LLM", "SPAN", "span"})):
            yield from rows
            return
        finding = f"are not model calls according to {self._header[kind]}"
        has_calls = not _CALLS.isdisjoint(map(str.lower, kinds))
        for number, row in rows:
            if row[kind].lower() in _OTHER_SPANS:
                if not has_calls and whole_number(row[self._output]):
                    self._notes[f"have {self._header[kind]} {row[kind]}, and may sum several requests; export the model calls"] += 1
                elif self._note(finding, "are left out", "spans", applies=Rule.SPANS in self.rules):
                    continue
            yield number, row

    def _id_column(self) -> int | None:
        """Find the id of a request. One that many different prompts share names something else, such as a client."""
        columns = columns_like(self._header, _RESPONSE_IDS, r"requestid", r"(context)?spanid", r"id", r"generationid")
        responses = [column for column in columns if any(RESPONSE_ID.match(row[column]) for row in self._sample)]
        if responses and self._release != "0.11.0":
            columns = responses
        column = next((column for column in columns if any(identifier(row[column]) for row in self._sample)), None)
        if column is None:
            return None
        prompts = {(row[column], row[self._prompt]) for row in self._sample if row[column] and whole_number(row[self._prompt])}
        ids = {name for name, _ in prompts}
        return column if len(ids) > max(1.0, 0.9 * len(prompts)) else None

    def _has_streams(self, id_column: int, *, or_attempts: bool) -> bool:
        """Whether the output tokens of a repeated id only ever rise, and more often than those of attempts do."""
        latest: dict[str, int] = {}
        rises = Counter[str]()
        for row in self._sample:
            if identifier(request := row[id_column]):
                tokens = whole_number(row[self._output]) or 0
                if tokens < latest.get(request, 0):
                    return False
                if tokens > (latest.get(request) or tokens):
                    rises[request] += 1
                latest[request] = tokens
        is_clear = len(rises) >= _MIN_STREAMED_SHARE * len(latest) or rises.total() >= MIN_RISES_PER_STREAM * len(rises)
        return rises.total() >= MIN_STREAM_RISES and (is_clear or or_attempts)

    def _is_response_id(self, column: int) -> bool:
        return bool(re.fullmatch(f"{_RESPONSE_IDS}|{_RUNNING_TOTAL}", letters(self._header[column])))

    def _names_responses(self, column: int) -> bool:
        """Whether the format makes all rows with one id and prompt one response, whatever their other cells."""
        if self._release == "0.11.0":
            return self._is_response_id(column) or self._has_streams(column, or_attempts=True)
        return Rule.STREAMS in self.rules and bool(self._stated or self._is_response_id(column))

    def _suggests_responses(self, column: int, *, or_attempts: bool) -> bool:
        """As `_names_responses`, but judged by the rows. A column may still tell them apart."""
        is_named = self._is_response_id(column) and letters(self._header[column]) != "messageid"
        return self.has_unique_ids and (is_named or self._has_streams(column, or_attempts=or_attempts))

    def _chunk_columns(self, id_column: int) -> list[int]:
        """Find the columns in which the chunks of one answer differ, by their names and by their values."""
        named = columns_like(self._header, _ROW_NUMBERS, _CHUNK_COLUMNS)
        if not self._finds_progress:
            return named
        answers = defaultdict[tuple[str, str], list[list[str]]](list)
        for row in map(self._padded, self._sample):
            if identifier(row[id_column]):
                answers[row[id_column], row[self._prompt]].append(row)
        others = {index: name for index, name in enumerate(self._header) if index not in {self._time, self._output, *named}}
        return named + progress_columns([*answers.values()], self._output, others)

    def _hash_without(self, columns: Iterable[int]) -> Callable[[list[str]], int]:
        """Return a function that hashes a row without its time, its answer and these columns."""
        if self._merges_attempts or not self.has_unique_ids:
            return lambda _: 0
        ignored = {self._time, self._output, *columns}
        cells = itemgetter(self._prompt, *(index for index in range(len(self._header)) if index not in ignored))
        return lambda row: hash(cells(row))

    def _is_same_request(self, request: str, first: _Seen, previous: _Seen, row: _Seen) -> bool:
        """Judge a row that has the id `request` and the prompt of the row `first`."""
        is_same_moment = row.time == first.time if row.time else not request.isdecimal()  # a number may be a data set's
        if self._release == "0.11.0":
            return is_same_moment or request.startswith(("chatcmpl-", "cmpl-", "msg_", "resp_"))
        is_next_block = first is previous and request.startswith(("msg_", "resp_"))
        if Rule.STREAMS in self.rules and (RESPONSE_ID.match(request) or is_next_block):
            return True
        is_copy = is_same_moment and (row.time, row.output) == (first.time, first.output)
        return is_copy and ((self.has_unique_ids and row.copy == first.copy) or bool(self.rules & (Rule.OVERLAPS | Rule.STREAMS)))

    def _without_repeats(self, rows: Iterator[Row]) -> Iterator[Row]:
        """Merge the chunks of a stream and the rows of overlapping exports. A retry differs in its time or another cell."""
        total = self._column(_RUNNING_TOTAL)
        column = self._id_column() if total is None else total
        if column is None:
            yield from rows
            return
        finding = f"repeat the {self._header[column]} of another row"
        ids = [row[column] for row in self._sample if identifier(row[column])]
        self.has_unique_ids = self._infers and sum(bool(_UNIQUE_ID.search(name[:200])) for name in ids) > 0.9 * len(ids)
        names_responses = self._names_responses(column)
        suggests_responses = self._suggests_responses(column, or_attempts=self._merges_attempts)
        suggests_attempts = self._suggests_responses(column, or_attempts=True)
        copy_hash = self._hash_without(columns_like(self._header, _ROW_NUMBERS))
        stream_hash = self._hash_without(self._chunk_columns(column)) if suggests_responses else copy_hash
        held = OrderedDict[int, list[str]]()
        seen: dict[tuple[str, str], _Seen] = {}  # recent requests, by id and prompt tokens
        previous = _Seen(0, "", "", 0)
        is_after_repeat = False
        for number, row in rows:
            request, output = row[column], row[self._output]
            key = request, row[self._prompt]
            time = "" if self._time is None else row[self._time]
            current = _Seen(number, time, output, hash(tuple(row)), copy_hash(row), stream_hash(row))
            if key in seen and identifier(request):
                first = seen[key]
                starts_over = is_after_repeat or current.time != previous.time  # equal neighbours may be a batch
                is_overlap = self._infers and starts_over and bool(current.time) and current.cells == first.cells
                is_chunk = names_responses or (suggests_responses and current.stream == first.stream)
                applies = is_chunk or is_overlap or self._is_same_request(request, first, previous, current)
                is_attempt = not applies and (
                    suggests_attempts or self._is_same_request(request, first, previous, current._replace(copy=first.copy))
                )
                if self._note(finding, "are merged with it", "0.13.0" if is_attempt else "openai", applies=applies):
                    kept = held.get(first.number)
                    if kept and (whole_number(output) or 0) > (whole_number(kept[self._output]) or 0):
                        kept[self._output] = output
                    is_after_repeat = True
                    continue
                self.has_attempts |= current.copy != first.copy
            if len(seen) > _MAX_REMEMBERED:
                seen = dict(list(seen.items())[-_WINDOW:])
            seen[key] = previous = current
            is_after_repeat = False
            held[number] = row
            if len(held) > _WINDOW:
                yield held.popitem(last=False)
        yield from held.items()

    def _divided(self, rows: Iterator[Row]) -> Iterator[Row]:
        column, hint = self._column(*_REQUEST_COUNTS, _POSSIBLE_COUNTS), self._column(_LIKELY_SUMS)
        if column is None and Rule.SUMS in self.rules:
            got = "sums" if hint is None else f"sums by {self._header[hint]}"
            rule = f"must have one row per request, got {got} without a number of requests"
            raise ValueError(f"{rule}; export single requests, or set {self._setting('plain')} if each row is one")
        sums = [
            index
            for index in (self._prompt, self._output)
            if not re.search("avg|average|mean|median|perreq", letters(self._header[index]))
        ]
        if self._infers and column is not None and self._counts_requests(column, has_means=not sums):
            self.rules |= Rule.SUMS
        for number, row in rows:
            size = 1 if column is None else whole_number(row[column]) or 1
            if column is None and hint is not None and self._infers:
                advice = f"if so, export single requests, and otherwise set {self._setting('plain')}"
                self._notes[f"count as one request each, but {self._header[hint]} suggests sums; {advice}"] += 1
            elif column is not None and size > 1 and self._is_sum(number, self._header[column], size):
                self.sizes[number] = size
                for index in sums:
                    row[index] = self._mean(number, row, index, size)
            yield number, row

    def _counts_requests(self, column: int, *, has_means: bool) -> bool:
        """Whether a row must stand for this column's requests. Tokens do not grow with a gauge or a serial number."""
        name = letters(self._header[column])
        if re.fullmatch(_POSSIBLE_COUNTS, name):
            return False
        has_arrivals = self._time is not None and letters(self._header[self._time]).startswith("arriv")
        if (has_means and self._is_lengths) or (name == "nummodelrequests" and not has_arrivals):
            return True
        rows = [[whole_number(row[index]) or 0 for index in (column, self._prompt, self._output)] for row in self._sample]
        rows = list(filter(all, rows))
        if len(rows) < _MIN_SUMS:
            return False
        requests, *counts = np.log(np.array(rows, float)).T
        return all(np.var(tokens - requests) < 0.5 * np.var(tokens) - 1e-9 for tokens in counts)

    def _is_sum(self, number: int, name: str, size: int) -> bool:
        if Rule.SUMS in self.rules and not self._is_lengths:
            advice = f"export single requests, use this file as lengths and as env.recorded, or set {self._setting('plain')}"
            raise ValueError(f"row {number}: {name} must be 1, since each row is replayed as one request, got {size}; {advice}")
        change = "stand for so many requests of mean length, which understates the spread" if self._is_lengths else "are refused"
        return self._note(f"have {name} above 1", change, "sums", applies=Rule.SUMS in self.rules)

    def _mean(self, number: int, row: list[str], column: int, size: int) -> str:
        tokens = whole_number(row[column])
        if tokens is None:
            rule = f"must be the sum over {size} requests, got {row[column]!r}"
            raise ValueError(f"row {number}: {self._header[column]} {rule}; write digits, or put mean into the name of a mean")
        return str(max(1, round(tokens / size)) if tokens else 0)
