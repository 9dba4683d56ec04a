"""A rate limit, for the tokens of an API key and the quotes of a peer."""

WINDOW_S = 60.0


class TokenBucket:
    """A limit of tokens per minute: the bucket holds those of a minute, and fills evenly."""

    def __init__(self, per_minute: int) -> None:
        self.per_minute = per_minute
        self._left, self._filled_s = float(per_minute), 0.0

    def take(self, tokens: int, now_s: float) -> float:
        """Reserve the tokens that a request may use, or reject it. A request for more than the bucket holds needs a full one.

        now_s     monotonic seconds
        returns   0 when they are reserved, else the seconds until they can be
        """
        per_s = self.per_minute / WINDOW_S
        self._left = min(self._left + (now_s - self._filled_s) * per_s, self.per_minute)
        self._filled_s = now_s
        missing = min(tokens, self.per_minute) - self._left
        if missing > 0.0:
            return missing / per_s
        self._left -= tokens
        return 0.0

    def give_back(self, tokens: int) -> None:
        """Return reserved tokens that were not used."""
        self._left += tokens
