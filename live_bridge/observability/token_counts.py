"""The tokens that a node counts beside its usage by key: for its books, and for the standby charge."""

from collections import Counter
from dataclasses import dataclass, field


@dataclass
class TokenCounts:
    own: int = 0  # this and the next as in peers.directory.StandbyFacts
    sold: int = 0
    prompts: Counter[str] = field(default_factory=Counter)  # of the own users, by day, until the books take them
    outputs: Counter[str] = field(default_factory=Counter)

    def add(self, day: str, prompt: int, output: int, *, is_own_model: bool) -> None:
        """Count a request that was served. One without output, such as an embedding, is use all the same."""
        self.prompts[day] += prompt
        self.outputs[day] += output
        if is_own_model:
            self.own += max(output, 1)
