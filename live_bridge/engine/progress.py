"""Estimates how many tokens a running stream has.

Engines count tokens only at the end, and an event holds several of them with --stream-interval or speculative decoding.
"""

from collections import deque
from statistics import median_low

from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import MOST_TOKENS

_STREAMS = 9
_LEAST_EVENTS = 8
"""Shorter streams teach nothing, since their first and last events are not full."""


class StreamProgress:
    """Learns one engine's tokens per event. It takes a median, so that one answer with hidden reasoning does not change it."""

    def __init__(self) -> None:
        self._ratios: deque[float] = deque(maxlen=_STREAMS)
        self._tokens_per_event = 1.0

    def learn(self, stream: InFlightRequest) -> None:
        """Take a complete answer into account."""
        events = stream.attempt.counted_after or 0
        if events >= _LEAST_EVENTS and not stream.may_hide_tokens:
            self._ratios.append(stream.tokens / events)
            self._tokens_per_event = max(median_low(self._ratios), 1.0)

    def tokens_per_count(self, stream: InFlightRequest) -> float:
        """Return the tokens that each of `stream.tokens` stands for."""
        return self.tokens_per_event(stream) if stream.attempt.counted_after is None else 1.0

    def tokens_per_event(self, stream: InFlightRequest) -> float:
        """Until an answer has ended, a stream's own text has to show that."""
        return self._tokens_per_event if self._ratios else max(stream.attempt.event_tokens, 1)

    def tokens(self, stream: InFlightRequest) -> int:
        """Return the engine's count if it has sent one, or else an estimate up to the answer's limit."""
        if stream.attempt.counted_after is not None:
            return stream.tokens
        limit: int = stream.facts.most if stream.has_limit else MOST_TOKENS
        return max(min(round(self.tokens_per_count(stream) * stream.tokens), limit), stream.tokens)
