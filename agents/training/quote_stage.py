"""The stage of a run that learns the quote function: its search, curve, checkpoints and validation."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any, NamedTuple, Self

import numpy as np

from wwwserve.agents.evaluation.scoring import score
from wwwserve.agents.export.lineup import playable
from wwwserve.agents.policies.policy import LoadedPolicy
from wwwserve.agents.policies.registry import CARD_FILE, PolicyError, quote_on, read_card, stage_steps
from wwwserve.agents.progress import progress_bar
from wwwserve.agents.training.algorithms import quote_search
from wwwserve.agents.training.algorithms.loop import QUOTE_SEARCH, Checkpoint, Trained, read_checkpoint, write_checkpoint
from wwwserve.agents.training.config.run_settings import RunSettings
from wwwserve.agents.training.recipes import ServedRecipe
from wwwserve.agents.training.reporting import curve
from wwwserve.agents.training.reporting.tracker import Tracker
from wwwserve.agents.training.stored.run_state import CHECKPOINT_FILE
from wwwserve.envs.config_files import Simulation
from wwwserve.market.quote_function import QuoteFunction

VALIDATION_SEED = 3_600_000
_VALIDATION_EPISODES = 8, 64
"""In each market, one for each of its generations, within these bounds. The lower one is at most twice `eval_seeds`."""
_CURVE_POINTS = 4


class Levels(NamedTuple):
    """The policy that sets the levels while its quote is searched."""

    player: Callable[[int], LoadedPolicy]  # a copy that draws with this seed
    steps: int  # agent-steps of its training, at which the search's curve begins
    budget: int  # agent-steps, of which the search plays `quote_search.share`

    @classmethod
    def of(cls, trained: Trained, run: RunSettings) -> Self:
        interval_s = run.training_env.decision_interval_s
        return cls(lambda seed: playable(trained.policy, seed, interval_s), trained.steps, trained.steps)


def learn_quote(
    recipe: ServedRecipe, levels: Levels, tracker: Tracker, threads: int, folder: Path | None, resumed: Checkpoint | None
) -> tuple[QuoteFunction, int]:
    """Return the quote that goes with trained levels, and its search's agent-steps. Generations are checkpointed in `folder`."""
    run, settings = recipe.run, recipe.run.quote_search
    start = run.first_quote()
    stored = resumed.states.get(QUOTE_SEARCH, {}) if resumed else {}
    if settings is None or not settings.share or not run.market.quote_peers:
        return _without_search(start, stored)
    given = recipe.quote_simulations(settings)
    markets = quote_search.paired_markets(given, settings.pairs, threads)
    count = quote_search.generation_count(markets, int(settings.share * levels.budget))
    if not count:
        print(f"quote search: {levels.budget:,} agent-steps are too few for a generation; raise agents.steps or quote_search.share")
        return _without_search(start, stored)

    def welfare(quote: QuoteFunction, simulations: Sequence[Simulation], seed: int, episodes: int) -> float:
        policy = replace(levels.player(seed), quote=quote)
        return sum(float(score(one, policy, episodes, seed + index).welfare.mean()) for index, one in enumerate(simulations))

    budget = {} if levels.budget == levels.steps else {"budget": levels.budget}  # a learner's checkpoint has none
    state = _first_state(start, {"steps": levels.steps, **budget, **asdict(settings)}, stored)
    save = _saver(folder, state)
    for values, step in state["log"]:  # a resumed run has dropped all metrics after its learner's last step
        tracker.log(values, step)
    quote, left = QuoteFunction(tuple(state["weights"])), range(len(state["log"]), count)
    results = quote_search.generations(markets, levels.player(0).policy, quote, settings, left, run.seed)
    points = 1 if run.is_short else _CURVE_POINTS
    with progress_bar("quote search", len(left)) as advance:
        for done, (quote, reward) in enumerate(results, left.start + 1):
            values, step = {"quote/reward_mean": reward}, levels.steps + round(settings.share * levels.budget * done / count)
            if run.curve_seeds and done * points % count < points:
                values["quote/welfare"] = welfare(quote, [run.curve_simulation], curve.SEED, run.curve_seeds)
            state["weights"] = list(quote.weights)
            state["log"].append((values, step))
            save()
            tracker.log(values, step)
            advance()

    fewest, most = _VALIDATION_EPISODES
    episodes = int(np.clip(count // len(given), min(fewest, 2 * run.eval_seeds), most))
    candidates = {
        "the formula": QuoteFunction(),
        **({"the first quote": start} if start.kind.has_weights else {}),
        "the learned quote": quote,
    }
    steps = dict.fromkeys(candidates, _steps_of(state))
    if "exported" in state and (earlier := _exported(state))[0] not in candidates.values():
        candidates["the resumed run's quote"], steps["the resumed run's quote"] = earlier
    scores = {name: welfare(one, given, VALIDATION_SEED, episodes) for name, one in candidates.items()}
    best = max(scores, key=scores.__getitem__)
    listed = ", ".join(f"{score:,.0f} with {name}" for name, score in scores.items())
    print(f"quote search: keeping {best}. On {episodes} validation episodes, welfare is {listed}")
    return candidates[best], steps[best]


def with_exported_quote(resumed: Checkpoint, earlier: Path, start: str | None) -> Checkpoint:
    """Add the quote that the run in `earlier` has searched and exported, unless `quote_search.start` now names another."""
    state = dict(resumed.states.get(QUOTE_SEARCH, {}))
    for file in sorted(earlier.glob(f"[!.]*/{CARD_FILE}"), key=lambda file: file.stat().st_mtime):
        with suppress(PolicyError):
            card = read_card(file.parent)
            steps = stage_steps(card)
            if steps["agent_steps"] == resumed.steps and (steps["quote_steps"] or state.get("log")):
                state["exported"] = list(quote_on(card).weights), steps["quote_steps"] or _steps_of(state)
                state.setdefault("settings", card["config"].get("quote_search") or {})
    if start not in {None, state.get("settings", {}).get("start")}:
        state = {}
    return resumed._replace(states=resumed.states | {QUOTE_SEARCH: state})


def _exported(state: dict[str, Any]) -> tuple[QuoteFunction, int]:
    weights, steps = state["exported"]
    return QuoteFunction(tuple(weights)), steps


def _steps_of(state: dict[str, Any]) -> int:
    return int(state["log"][-1][1] - state["settings"]["steps"])


def _without_search(start: QuoteFunction, stored: dict[str, Any]) -> tuple[QuoteFunction, int]:
    if "exported" in stored:
        print("quote search: keeping the quote of the resumed run; quote_search.start=always_on drops it")
        return _exported(stored)
    if stored.get("log"):
        print("quote search: keeping the quote of the interrupted search, unvalidated; quote_search.start=always_on drops it")
        return QuoteFunction(tuple(stored["weights"])), _steps_of(stored)
    return start, 0


def _first_state(start: QuoteFunction, settings: dict[str, Any], stored: dict[str, Any]) -> dict[str, Any]:
    """Continue a stored search only for the same levels and settings."""
    if stored.get("settings") == settings:
        return stored
    if stored:
        print("quote search: starting again, since the resumed run has no search for these levels and settings")
    return stored | {"settings": settings, "weights": list(start.weights), "log": []}


def _saver(folder: Path | None, state: dict[str, Any]) -> Callable[[], None]:
    """Add `state` to the learner's last checkpoint, and return the function that does so again."""
    if folder is None:
        return lambda: None
    checkpoint = read_checkpoint(folder)
    checkpoint.states[QUOTE_SEARCH] = state
    write_checkpoint(folder / CHECKPOINT_FILE, checkpoint)
    return lambda: write_checkpoint(folder / CHECKPOINT_FILE, checkpoint)
