"""What a buyer owes for a request, by the way in which it has ended. docs/trade.md has the table."""

from enum import Enum, auto

from live_bridge.api.request import InFlightRequest
from live_bridge.peers.fields import NO_LIMIT
from live_bridge.trade.asks import Ask, Usage
from live_bridge.trade.counts import Count, max_prompt_tokens, prompt_digits


class Ending(Enum):
    COMPLETE = auto()  # with the seller's signed receipt
    UNSIGNED = auto()  # complete, but the client hung up before the receipt arrived
    PARTIAL = auto()  # the client hung up, or the seller failed, after the first token
    ABANDONED = auto()  # the client hung up while the seller started an engine, or worked on an answer that is not streamed
    NO_ANSWER = auto()


def owed_micro(ending: Ending, ask: Ask, usage: Usage, max_tokens: int) -> int:
    """Return what is owed unless the answer is late. Without a receipt, the ledger never pays a whole escrow."""
    match ending:
        case Ending.COMPLETE:
            return ask.bill_micro(usage)
        case Ending.UNSIGNED:
            owed = ask.bill_micro(usage)
        case Ending.PARTIAL:  # not by the forecast, which a peer's short answers would lower
            owed = ask.bill_micro(usage, fixed_share=min(usage.output / max_tokens, 1.0))
        case Ending.ABANDONED:
            owed = ask.bill_micro(usage) // 2
        case Ending.NO_ANSWER:
            owed = 0
    return min(owed, max(ask.max_micro - 1, 0))


def unsigned_ending(job: InFlightRequest, *, has_client_left: bool, is_sold: bool = False) -> Ending:
    """Classify an execution that has ended without a receipt.

    is_sold   the seller has received the work under a signed ask
    """
    if has_client_left and job.is_complete:
        return Ending.UNSIGNED
    if job.tokens:
        return Ending.PARTIAL
    has_unseen_work = job.starts_engine or (is_sold and not job.facts.stream)
    return Ending.ABANDONED if has_client_left and has_unseen_work else Ending.NO_ANSWER


def checked_usage(job: InFlightRequest, ask: Ask, output: int, counted: Count | None = None) -> Usage:
    """Return the tokens to bill. The seller's count of the prompt holds up to the limit of `counted`, or else of an estimate."""
    facts = job.facts
    own = counted or Count(facts.prompt, max_prompt_tokens(facts.prompt, prompt_digits(job)))
    prompt = own.billed(job.prompt_tokens) if job.prompt_tokens > 0 else own.tokens
    if NO_LIMIT not in (job.restricted or ()):
        output = min(output, facts.most)
    cached = ask.cached_tokens if job.reported_cached is None else job.reported_cached
    return Usage(prompt, min(cached, prompt), output)


def reported_usage(job: InFlightRequest, billed: Usage) -> Usage:
    """Return the tokens for the books: those that the client sees in `usage`, even if fewer are billed."""
    return Usage(job.prompt_tokens or billed.prompt, billed.cached, job.tokens)
