"""Turns the rows of a log into requests: known exports also have parent spans, repeated rows, and sums over many requests."""

import itertools
import re
from collections import Counter, OrderedDict
from collections.abc import Iterator

from wwwserve.envs.demand.trace_formats import FORMATS, RESPONSE_ID, FormatName, Rule, recognise
from wwwserve.envs.demand.trace_sessions import identifier
from wwwserve.envs.demand.trace_usage import TokenCount, columns_like, letters, whole_number

Row = tuple[int, list[str]]
"""Number of a row in its file, and its cells."""
RELEVANT = (
    r"(?!.*ids$).*(token|usage|cache|request|count|calls|invocations|model|provider|operation|type|kind|id$|ingat$|spend).*"
    r"|name|object|starttime\w*"
)
"""Matches the letters of every column that a rule or a signature may read."""
_WINDOW = 2048
"""Rows that show a log's conventions, and that are held back in case a later row replaces one."""
_MAX_REMEMBERED = 200_000
_REQUEST_COUNTS = (
    r"(metrics|total)?successful(api)?requests",  # failed ones add no tokens
    (
        r"(usage|metrics|results?)?(n|num|numberof|noof|total|sum|sumof|count|countof)?(model|api|llm)?"
        r"((requests|reqs|calls|invocations)(total|sum)?|(request|req|call|invocation|generation|observation)s?count)"
    ),
    r"n|cnt|count(count|star|observations)?|numturns",
)
_LIKELY_SUMS = r"inputwo?cachewrite|(total|sum)(input|prompt)tokens|usagedateutc|endingat|bucket(start|end|width)\w*"
_RUNNING_TOTAL = r".*totaltokenusagetotaltokens"
"""Codex repeats its last usage without an id; only a new request changes this column."""
_RESPONSE_IDS = r"(message|.*response|completion)id"
_TOTALS = {"total", "totals", "total:", "subtotal", "grand total"}
_CALLS = {"generation", "llm", "chat", "text_completion", "generate_content"}
_OTHER_SPANS = {
    *("span", "trace", "event", "chain", "agent", "workflow", "task", "tool", "retriever", "reranker", "prompt", "parser"),
    *("evaluator", "guardrail", "embedding", "embeddings", "invoke_agent", "create_agent", "invoke_workflow", "execute_tool"),
}


class RequestRows:
    """The rows of a table that are requests, each once, with all its tokens in the two token columns.

    header       may grow while the rows are read
    found        the columns, from `traces.find_columns`
    stated       the user's format. Without one, the signatures decide, and any other rule only notes what it would change
    is_lengths   a row that sums several requests gets their mean tokens and an entry in `sizes`; otherwise it is a ValueError
    """

    def __init__(
        self, header: list[str], rows: Iterator[Row], found: dict[str, int], stated: FormatName | None, *, is_lengths: bool = False
    ) -> None:
        self._header = header
        self._rows = rows
        self._time = found.get("arrival_s")
        self._prompt = found["prompt_tokens"]
        self._output = found["output_tokens"]
        self._stated = stated
        self._is_lengths = is_lengths
        self._sample: list[list[str]] = []
        self._notes = Counter[str]()
        self.rules = Rule(0)
        self.sizes: dict[int, int] = {}  # requests, by the number of their row

    def notes(self) -> list[str]:
        """Describe what was changed, or looks odd, in the rows so far."""
        return [f"{count:,} of the rows {text}" for text, count in self._notes.items()]

    def __iter__(self) -> Iterator[Row]:
        if self._stated == "plain":
            yield from ((number, self._padded(row)) for number, row in self._rows)
            return
        rows = self._without_totals(self._rows)
        head = list(itertools.islice(rows, _WINDOW))
        self._sample = [self._padded(row).copy() for _, row in head]
        self._choose_rules()
        rows = self._with_all_tokens(itertools.chain(head, rows))
        yield from self._divided(self._without_repeats(self._model_calls(self._without_parents(rows))))

    def _choose_rules(self) -> None:
        for name in [self._stated] if self._stated else recognise(self._header, [*map(self._padded, self._sample)]):
            self.rules |= FORMATS[name].rules

    def _setting(self, name: FormatName) -> str:
        return f"lengths: {{log: FILE, format: {name}}}" if self._is_lengths else f"trace_format.format={name}"

    def _note(self, finding: str, change: str, name: FormatName, *, applies: bool) -> bool:
        """Note a row that a rule of the format `name` would change, and return whether it does."""
        if applies:
            self._notes[f"{finding}, and {change}"] += 1
        elif not self._stated:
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
        """Leave out a spreadsheet's totals: they have no time, or else the sum of all prompts above them."""
        prompts = 0
        for index, (number, row) in enumerate(rows):
            prompt = whole_number(self._padded(row)[self._prompt])
            if row[0].lower() in _TOTALS:
                has_no_time = self._time is not None and (self._time == 0 or not row[self._time])
                if has_no_time or prompt is None or (index > 1 and prompt == prompts):
                    self._notes["are totals, and are left out"] += 1
                    continue
                self._notes[f"begin with {row[0]}, but count as requests; remove them, or set {self._setting('plain')}"] += 1
            prompts += prompt or 0
            yield number, row

    def _with_all_tokens(self, rows: Iterator[Row]) -> Iterator[Row]:
        width = 0
        for number, row in rows:
            if width != len(self._header):
                if not width or columns_like(self._header[width:], r".*(token|usage|cache).*"):
                    self._choose_rules()
                    sample = [*map(self._padded, self._sample)]
                    prompt = TokenCount(self._header, self._prompt, sample, is_prompt=True)
                    output = TokenCount(self._header, self._output, sample, is_prompt=False)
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
                applies = is_export or count.is_completed_by_total(stated, other)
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
        children = Counter[str]()
        held: list[Row] = []
        while (block := list(itertools.islice(rows, _WINDOW))) or held:
            if len(children) > _MAX_REMEMBERED:
                children = Counter(dict(list(children.items())[-2 * _WINDOW :]))
            for _, row in block:
                if identifier(row[parent]) and row[parent] != row[span]:
                    children[row[parent]] += whole_number(row[self._prompt]) or 0
            for number, row in held:
                is_parent = row[span] in children and whole_number(row[self._prompt]) in {0, children[row[span]]}
                if not (is_parent and self._note(finding, "are left out", "spans", applies=Rule.SPANS in self.rules)):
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
        column = next((column for column in responses or columns if any(identifier(row[column]) for row in self._sample)), None)
        if column is None:
            return None
        prompts = {(row[column], row[self._prompt]) for row in self._sample if row[column] and whole_number(row[self._prompt])}
        ids = {name for name, _ in prompts}
        return column if len(ids) > max(1.0, 0.9 * len(prompts)) else None

    def _without_repeats(self, rows: Iterator[Row]) -> Iterator[Row]:
        """Merge the chunks of a stream and the rows of overlapping exports. A retry has a new time and a new response id."""
        total = self._column(_RUNNING_TOTAL)
        column = self._id_column() if total is None else total
        if column is None:
            yield from rows
            return
        finding = f"repeat the {self._header[column]} of another row"
        names_responses = bool(self._stated or column == total or re.fullmatch(_RESPONSE_IDS, letters(self._header[column])))
        held = OrderedDict[int, list[str]]()
        seen: dict[tuple[str, str], tuple[int, str, str]] = {}  # row, time and output of recent requests, by id and prompt tokens
        for number, row in rows:
            request, output = row[column], row[self._output]
            key = request, row[self._prompt]
            time = "" if self._time is None else row[self._time]
            if key in seen and identifier(request):
                first = seen[key][0]
                is_next_block = first == next(reversed(held)) and request.startswith(("msg_", "resp_"))
                is_stream = Rule.STREAMS in self.rules and bool(names_responses or RESPONSE_ID.match(request) or is_next_block)
                is_copy = seen[key][1:] == (time, output) and bool(time or not request.isdecimal())  # a number may be a data set's
                applies = is_stream or (is_copy and bool(self.rules & (Rule.OVERLAPS | Rule.STREAMS)))
                if self._note(finding, "are merged with it", "openai", applies=applies):
                    if first in held and (whole_number(output) or 0) > (whole_number(held[first][self._output]) or 0):
                        held[first][self._output] = output
                    continue
            if len(seen) > _MAX_REMEMBERED:
                seen = dict(list(seen.items())[-_WINDOW:])
            seen[key] = number, time, output
            held[number] = row
            if len(held) > _WINDOW:
                yield held.popitem(last=False)
        yield from held.items()

    def _divided(self, rows: Iterator[Row]) -> Iterator[Row]:
        column, hint = self._column(*_REQUEST_COUNTS), self._column(_LIKELY_SUMS)
        if column is None and Rule.SUMS in self.rules:
            got = "sums" if hint is None else f"sums by {self._header[hint]}"
            rule = f"must have one row per request, got {got} without a number of requests"
            raise ValueError(f"{rule}; export single requests, or set {self._setting('plain')} if each row is one")
        sums = [
            index
            for index in (self._prompt, self._output)
            if not re.search("avg|average|mean|median|perreq", letters(self._header[index]))
        ]
        for number, row in rows:
            size = 1 if column is None else whole_number(row[column]) or 1
            if column is None and hint is not None and not self._stated:
                advice = f"if so, export single requests, and otherwise set {self._setting('plain')}"
                self._notes[f"count as one request each, but {self._header[hint]} suggests sums; {advice}"] += 1
            elif column is not None and size > 1 and self._is_sum(number, self._header[column], size):
                self.sizes[number] = size
                for index in sums:
                    row[index] = self._mean(number, row, index, size)
            yield number, row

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
