"""The stage of a run that learns the quote function: its search, curve, checkpoints and validation."""

from collections.abc import Callable, Sequence
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

import numpy as np

from wwwserve.agents.evaluation.episodes import welfare_by_episode
from wwwserve.agents.policies.lineup import playable
from wwwserve.agents.progress import progress_bar
from wwwserve.agents.training import curve, quote_search
from wwwserve.agents.training.loop import QUOTE_SEARCH, Checkpoint, Trained, read_checkpoint, write_checkpoint
from wwwserve.agents.training.recipes import PolicyRecipe
from wwwserve.agents.training.run_state import CHECKPOINT_FILE
from wwwserve.agents.training.tracker import Tracker
from wwwserve.envs.config_files import Simulation
from wwwserve.market.quote_function import QuoteFunction

VALIDATION_SEED = 3_600_000
_VALIDATION_EPISODES = 8, 64
"""One for each generation, within these bounds."""
_CURVE_POINTS = 4


def learn_quote(
    recipe: PolicyRecipe, trained: Trained, tracker: Tracker, threads: int, folder: Path | None, resumed: Checkpoint | None
) -> QuoteFunction:
    """Return the quote function that goes with trained levels. Each generation is added to the checkpoint in `folder`."""
    run, settings = recipe.run, recipe.run.quote_search
    start = run.first_quote()
    if settings is None or not settings.share or not run.market.quote_peers:
        return start
    given = recipe.quote_simulations(settings)
    markets = quote_search.paired_markets(given, settings.pairs, threads)
    count = quote_search.generation_count(markets, int(settings.share * trained.steps))
    if not count:
        print(f"quote search: {trained.steps:,} agent-steps are too few for a generation; raise agents.steps or quote_search.share")
        return start

    interval_s = run.training_env.decision_interval_s

    def welfare(quote: QuoteFunction, simulations: Sequence[Simulation], seed: int, episodes: int) -> float:
        policy = replace(playable(trained.policy, seed, interval_s), quote=quote)
        return sum(float(welfare_by_episode(one, policy, seed, episodes).mean()) for one in simulations)

    state = _first_state(start, {"steps": trained.steps, **asdict(settings)}, resumed)
    save = _saver(folder, state)
    for values, step in state["log"]:  # a resumed run has dropped all metrics after its learner's last step
        tracker.log(values, step)
    quote, left = QuoteFunction(tuple(state["weights"])), range(len(state["log"]), count)
    results = quote_search.generations(markets, playable(trained.policy, 0, interval_s).policy, quote, settings, left, run.seed)
    with progress_bar("quote search", len(left)) as advance:
        for done, (quote, reward) in enumerate(results, left.start + 1):
            values, step = {"quote/reward_mean": reward}, trained.steps + round(settings.share * trained.steps * done / count)
            if run.curve_seeds and done * _CURVE_POINTS % count < _CURVE_POINTS:
                values["quote/welfare"] = welfare(quote, [run.curve_simulation], curve.SEED, run.curve_seeds)
            state["weights"] = list(quote.weights)
            state["log"].append((values, step))
            save()
            tracker.log(values, step)
            advance()

    episodes = int(np.clip(count, *_VALIDATION_EPISODES))
    candidates = {
        "the formula": QuoteFunction(),
        **({"the first quote": start} if any(start.weights) else {}),
        "the learned quote": quote,
    }
    scores = {name: welfare(one, given, VALIDATION_SEED, episodes) for name, one in candidates.items()}
    best = max(scores, key=scores.__getitem__)
    listed = ", ".join(f"{score:,.0f} with {name}" for name, score in scores.items())
    print(f"quote search: keeping {best}. On {episodes} validation episodes, welfare is {listed}")
    return candidates[best]


def _first_state(start: QuoteFunction, settings: dict[str, Any], resumed: Checkpoint | None) -> dict[str, Any]:
    """Continue a stored search only for the same levels and settings."""
    stored = resumed.states.get(QUOTE_SEARCH, {}) if resumed else {}
    return stored if stored.get("settings") == settings else {"settings": settings, "weights": list(start.weights), "log": []}


def _saver(folder: Path | None, state: dict[str, Any]) -> Callable[[], None]:
    """Add `state` to the learner's last checkpoint, and return the function that does so again."""
    if folder is None:
        return lambda: None
    checkpoint = read_checkpoint(folder)
    checkpoint.states[QUOTE_SEARCH] = state
    write_checkpoint(folder / CHECKPOINT_FILE, checkpoint)
    return lambda: write_checkpoint(folder / CHECKPOINT_FILE, checkpoint)
