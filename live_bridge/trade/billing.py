"""The bill for one execution. Buyer and seller both call `bill`, each with what it has seen. docs/networks.md has the table."""

from enum import Enum, auto
from typing import NamedTuple, Self

from live_bridge.execution.attempt import CANCELLED, FAILED_BEFORE_OUTPUT, REJECTED, SUCCESS, Attempt
from live_bridge.trade.asks import MAX_NUMBER, Ask, Usage
from live_bridge.trade.bounds import UNSEEN_TOKENS, Bounds, Count
from wwwserve.market.market_config import MICRO, MarketConfig

MIN_STEP_S = 0.003
"""No engine is believed to make unseen tokens faster."""
_FIRST_TOKEN_ERROR_S = 1.0
"""So soon after the forecast time of the first token, an answer may not have begun."""
_OVERDUE = 1.5
"""An answer that has taken this multiple of the time for its longest length has stalled."""


class Outcome(Enum):
    COMPLETE = auto()  # with the seller's signed receipt
    UNSIGNED = auto()  # complete, but the client hung up before the receipt arrived
    PARTIAL = auto()  # the client hung up, or the seller failed, after the first token
    ABANDONED = auto()  # the client hung up while the seller started an engine, or before the first token of a whole answer
    NO_ANSWER = auto()


class Pace(NamedTuple):
    """The speed of an answer that is not streamed, in market seconds. A seller states it when it accepts the work."""

    first_s: float  # until the first token
    step_s: float

    def tokens_after(self, elapsed_s: float, choices: int, limit: int) -> int:
        """Estimate the tokens of all choices. An answer that has stalled gets none for its time."""
        decoding_s = elapsed_s - self.first_s
        tokens = int(decoding_s / max(self.step_s, MIN_STEP_S)) * choices
        return min(tokens, limit) if decoding_s >= _FIRST_TOKEN_ERROR_S and tokens <= _OVERDUE * limit else 0


def read_pace(value: object) -> Pace | None:
    """Parse that part of a peer's acceptance; None if it is absent or malformed."""
    match value:
        case [float(first_s), float(step_s)] if first_s >= 0.0:
            return Pace(first_s, step_s)
    return None


def unseen_tokens(pace: Pace | None, bounds: Bounds, elapsed_s: float) -> int:
    """Estimate what a seller has made of an answer that is not streamed."""
    if pace is None or bounds.is_streamed or bounds.max_tokens <= bounds.choices:
        return 0
    limit = UNSEEN_TOKENS * bounds.choices if bounds.is_unlimited else bounds.max_tokens
    return pace.tokens_after(elapsed_s, bounds.choices, limit)


class Progress(NamedTuple):
    """How far an answer has come, by the counts of the seller's engine."""

    prompt: int = 0  # 0 = not reported; `output` then counts the events of a stream
    cached: int | None = None
    output: int = 0
    is_complete: bool = False  # a stream has had its last token
    tokens_per_count: float = 1.0  # of `output`, by the text of the events
    unseen: int = 0  # see `unseen_tokens`

    @classmethod
    def of(cls, attempt: Attempt, output: int, unseen: int) -> Self:
        return cls(attempt.prompt_tokens, attempt.reported_cached, output, attempt.is_complete, attempt.tokens_per_count, unseen)


class Bill(NamedTuple):
    outcome: Outcome
    usage: Usage  # the tokens that are billed
    reported: Usage  # those that the client sees, for the books
    amount_micro: int  # the price, which is owed unless the answer is late
    standby_micro: int = 0  # owed with it

    @property
    def total_micro(self) -> int:
        return self.amount_micro + self.standby_micro

    def at_least(self, least_micro: int) -> Bill:
        """Add the standby charge to a complete answer. Without a receipt, the ledger never pays a whole escrow."""
        if self.outcome not in (Outcome.COMPLETE, Outcome.UNSIGNED):
            return self
        payable_micro = least_micro if self.outcome is Outcome.COMPLETE else least_micro - 1
        return self._replace(standby_micro=max(payable_micro - self.amount_micro, 0))


def bill(
    ask: Ask, bounds: Bounds, result: str, progress: Progress, *, starts_engine: bool = False, answer: Count | None = None
) -> Bill:
    """Bill an execution that has ended with `result`, such as SUCCESS.

    answer   the buyer's own count of the output
    """
    outcome = _outcome(result, progress, has_unseen_work=starts_engine or (bool(ask.signature) and not bounds.is_streamed))
    usage = _checked_usage(ask, bounds, progress, answer)
    if outcome is Outcome.ABANDONED and progress.unseen:
        outcome = Outcome.PARTIAL
        usage = usage._replace(output=progress.unseen)
    match outcome:
        case Outcome.COMPLETE | Outcome.UNSIGNED:
            amount_micro = ask.bill_micro(usage)
        case Outcome.PARTIAL:  # not by the forecast, which a peer's short answers would lower
            amount_micro = ask.bill_micro(usage, fixed_share=min(usage.output / bounds.max_tokens, 1.0))
        case Outcome.ABANDONED:
            amount_micro = ask.bill_micro(usage) // 2
        case Outcome.NO_ANSWER:
            amount_micro = 0
    if outcome is not Outcome.COMPLETE:  # without a receipt, the ledger never pays a whole escrow
        amount_micro = min(amount_micro, max(ask.max_micro - 1, 0))
    reported = Usage(progress.prompt or usage.prompt, usage.cached, max(progress.output, usage.output))
    return Bill(outcome, usage, reported, amount_micro)


def misses_deadline(until_us: int, covered_tokens: int, tokens: int, now_us: int) -> bool:
    """Apply the ledger's rule to an answer that ends now: a signed deadline holds only up to the tokens that it covers."""
    return tokens <= covered_tokens and now_us > until_us


def max_fee_base_micro(terms: MarketConfig) -> int:
    """Return the most of an ask's maximum that counts for a late fee: a whole context costs far more than a miss.

    The ledger can take the fee only of a whole escrow, so a buyer claims none on a larger one.
    """
    return round(terms.miss_price * MICRO if terms.payment else MAX_NUMBER)


def _outcome(result: str, progress: Progress, *, has_unseen_work: bool) -> Outcome:
    if result == SUCCESS:
        return Outcome.COMPLETE
    if result in (FAILED_BEFORE_OUTPUT, REJECTED):
        return Outcome.NO_ANSWER
    if result == CANCELLED and progress.is_complete:
        return Outcome.UNSIGNED
    if progress.output:
        return Outcome.PARTIAL
    return Outcome.ABANDONED if result == CANCELLED and has_unseen_work else Outcome.NO_ANSWER


def _checked_usage(ask: Ask, bounds: Bounds, progress: Progress, answer: Count | None) -> Usage:
    prompt = bounds.prompt.billed(progress.prompt) if progress.prompt else bounds.prompt.tokens
    output = progress.output
    if output and bounds.is_streamed:  # the first token has an event of its own
        output = 1 + round((output - 1) * max(progress.tokens_per_count, 1 if progress.prompt else bounds.tokens_per_event))
    if answer:
        output = answer.billed(output)
    if not bounds.is_unlimited:
        output = min(output, bounds.max_tokens)
    cached = ask.cached_tokens if progress.cached is None else progress.cached
    return Usage(prompt, min(cached, prompt), output)
