"""Chooses among candidates on episodes that no table reports."""

from collections.abc import Callable, Iterable, Sequence

SEARCH_SEED, TEST_SEED = 2_000_000, 4_000_000


def best_of[Candidate](
    candidates: Iterable[Candidate], total: Callable[[Candidate, range], float], rounds: Sequence[tuple[int, int]]
) -> Candidate:
    """Search by successive halving.

    total    a candidate's score, summed over episodes
    rounds   the number of new episodes, and of the candidates that remain after them
    """
    scores = dict.fromkeys(candidates, 0.0)
    played = 0
    for count, kept in rounds:
        for candidate in scores:
            scores[candidate] += total(candidate, range(played, played + count))
        scores = dict(sorted(scores.items(), key=lambda item: -item[1])[:kept])
        played += count
    return next(iter(scores))
