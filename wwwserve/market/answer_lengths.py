"""How a node forecasts the length of an answer: by running means for its tier, its application, and the size of its prompt.

Each mean refines the coarser one as it gains answers. Short answers end first, so the running ones count while they outweigh
those that have ended.
"""

from wwwserve.market.forecast import REMEMBERED
from wwwserve.market.jit import jit
from wwwserve.market.provider import INITIAL_OUTPUT_TOKENS

PROMPT_CLASSES = 12
SURVEY_S = 5.0
"""Time between two counts of the running answers."""
_SHORT_PROMPT = 64
_TRUSTED = 8
"""Answers from which a mean replaces the coarser one."""
_SEVERAL = 4
"""Fewer long answers are outliers, and no change of the traffic."""
_OUTGROWN = 4
"""Multiple of their mean that running answers can average before it is in doubt: long answers run for longer."""
_EVIDENCE_S = 600.0
"""Time for which an ended answer counts against the running ones."""


class AnswerLengths:
    """The answers to one class of requests, in tokens of a sequence."""

    count: int  # that have ended
    mean: float
    ended_tokens: float  # fades
    outgrowing: int  # most running answers since they came to outweigh the ended ones; 0 = they do not, and the mean is known
    running: int  # at the latest survey, of those that may exceed their forecast
    running_tokens: float  # that these had then


Classes = tuple[AnswerLengths, AnswerLengths, AnswerLengths]
"""Those of a request: its tier, its application, and that application's prompts of its size."""


@jit
def prompt_class(tokens: int) -> int:
    """One for each doubling."""
    size = 0
    while size < PROMPT_CLASSES - 1 and tokens >= _SHORT_PROMPT << size:
        size += 1
    return size


@jit
def _with_running(lengths: AnswerLengths, mean: float, ended: int, at_least: float) -> float:
    """The mean once the running answers have ended: on average, they are half done."""
    eventual = max(2.0 * lengths.running_tokens / max(lengths.running, 1), mean, at_least)
    return mean + (eventual - mean) * lengths.running / max(lengths.running + ended, 1)


@jit
def _refine(lengths: AnswerLengths, coarser: float, trusted: int) -> float:
    if lengths.count == 0 and lengths.outgrowing == 0:
        return coarser
    mean = coarser + min(lengths.count / trusted, 1.0) * (lengths.mean - coarser)
    return _with_running(lengths, mean, max(lengths.count, trusted), coarser) if lengths.outgrowing > 0 else mean


@jit
def expect(classes: Classes, limit: int) -> int:
    """Forecast the tokens of an answer; a `limit` of 0 is none."""
    tier, application, size = classes
    mean = size.mean
    if size.count < _TRUSTED or size.outgrowing > 0:
        mean = _refine(size, _refine(application, _refine(tier, INITIAL_OUTPUT_TOKENS, 1), _TRUSTED), _TRUSTED)
    tokens = max(int(mean + 0.5), 1)
    return min(tokens, limit) if limit > 0 else tokens


@jit
def record_running(classes: Classes, tokens: float) -> None:
    for lengths in classes:
        lengths.running += 1
        lengths.running_tokens += tokens


@jit
def end_survey(lengths: AnswerLengths) -> None:
    """Judge a class by its running answers. When they outgrow its mean, the traffic has changed, and learning starts again."""
    if lengths.running == 0:
        lengths.outgrowing = 0
        return
    kept = min(lengths.ended_tokens, (REMEMBERED + _OUTGROWN * lengths.running) * lengths.mean)
    lengths.ended_tokens = max(lengths.ended_tokens * (1.0 - SURVEY_S / _EVIDENCE_S), kept)
    if lengths.running_tokens > lengths.ended_tokens:
        if lengths.outgrowing < _SEVERAL <= lengths.running:
            lengths.count = min(lengths.count, _TRUSTED)
        lengths.outgrowing = max(lengths.outgrowing, lengths.running)
    elif lengths.outgrowing > 0:
        lengths.mean = _with_running(lengths, lengths.mean, lengths.count, 0.0)
        lengths.outgrowing = 0


@jit
def record_answer(classes: Classes, tokens: int, limit: int) -> None:
    """Move the means by the error of the capped forecast, so that a low limit does not count twice."""
    expected = INITIAL_OUTPUT_TOKENS
    for lengths in classes:
        if lengths.count > 0:
            expected = lengths.mean
        if 0 < limit <= tokens and limit <= expected:  # it says nothing about longer answers
            continue
        lengths.count += 1
        lengths.ended_tokens += tokens
        weight = max(2.0 / (lengths.count + 1), 1.0 / (REMEMBERED + lengths.running))  # the first to end are the least typical
        lengths.mean += weight * (tokens - (limit if 0 < limit < lengths.mean else lengths.mean))
