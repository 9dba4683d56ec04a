"""How a trained provider does on nodes, and whether its market should run it. Test days never affect the advice."""

import math
from collections.abc import Sequence
from dataclasses import asdict, dataclass, replace
from itertools import product
from pathlib import Path
from typing import Any, NamedTuple

from wwwserve.agents.evaluation.scoring import Array, Scores, Seat, lead_over_rent, owner_gain, score
from wwwserve.agents.evaluation.served import COLUMNS, control, served_rows, shipped_provider, target_of
from wwwserve.agents.evaluation.statistics import cell, estimate, margin_of_error, mean, standard_error
from wwwserve.agents.evaluation.trained_game import limits_on_card
from wwwserve.agents.policies.registry import THIS_POLICY
from wwwserve.agents.progress import progress_bar
from wwwserve.agents.training.config.run_settings import FEW_EPISODES, RunSettings
from wwwserve.agents.training.config.settings import FineTuning
from wwwserve.agents.training.markets.batches import windows_of
from wwwserve.agents.training.reporting.tracker import Tracker
from wwwserve.envs.config_files import Simulation
from wwwserve.games import OPEN
from wwwserve.reserve_model import FALLBACK, LEARNED

Results = dict[Seat, Scores]
VALIDATION_SEED = 3_500_000
_TARGET_CONFIDENCE = 0.84
"""That a candidate meets the target. With many episodes, this is a margin of one standard error."""
_CONFIRMING_EPISODES, _CONFIRMING_S = 512, 512 * 2400.0
"""Longer episodes than those of the default scenario are fewer."""
_CONFIRMING_FACTOR = 8
"""Of those episodes for each of `eval_seeds`, at most."""
_LOSS_CONFIDENCE = 0.999
_SLOW_TOLERANCE = 0.01
"""Attainment that a candidate may lose to the default provider on slower engines, below the target."""


@dataclass(frozen=True)
class Advice:
    """How nodes should serve a run's policy, or the default provider in its place."""

    policy: str
    reserve: str
    target_attainment: float
    reason: str
    make_or_buy: bool | None = None
    make_or_buy_reason: str | None = None
    gain_alone: float | None = None  # of the first member, as a share of its rent

    @property
    def on_card(self) -> dict[str, Any]:
        return {key: value for key, value in asdict(self).items() if value is not None}

    def __str__(self) -> str:
        limit = "" if self.make_or_buy is None else f", {'with' if self.make_or_buy else 'without'} the make-or-buy limit"
        return f"Validation on other episodes advises serving {self.policy} under reserve={self.reserve}{limit}."


class Advised(NamedTuple):
    served: Results  # on the evaluation's episodes
    advice: Advice | None
    validation: Results
    sentences: list[str]


def advise_reserve(run: RunSettings, policy: Path, tracker: Tracker, steps: int) -> Advised:
    """Score a policy as served, and choose its limits.

    The reserve is that with the higher welfare in validation, unless only the other one meets the target.
    """
    if not run.trains_provider:
        return Advised({}, None, {}, [])
    episodes, target = validation_episodes(run), target_of(run)
    reserves = dict.fromkeys([FALLBACK, run.served_reserve] if run.market.payment else [run.served_reserve])
    if run.drawn_markets:  # validation in env says nothing about another reserve in those markets
        reserves = dict.fromkeys([run.drawn_markets.reserve])
    candidates = [Seat(str(policy.resolve()), {"reserve": reserve}, THIS_POLICY) for reserve in reserves]
    served = _score(run, candidates, episodes, tracker, steps)
    if not run.market.payment:
        return Advised(served, None, {}, [])
    if run.drawn_markets:
        return Advised(served, Advice(THIS_POLICY, run.drawn_markets.reserve, target, "it was trained under it"), {}, [])
    usual = Simulation(env=run.env.for_training(), market=run.market)
    results = _compare(usual, candidates, episodes, VALIDATION_SEED, "validation")
    best = max(
        reversed(results), key=lambda seat: (results[seat].attainment.mean() >= target, results[seat].unshaped_rewards.sum())
    )
    reason = "it has the highest welfare" + (" that meets the target" if results[best].attainment.mean() >= target else "")
    limit = _advise_make_or_buy(usual, best, run.eval_seeds) if leaves_make_or_buy_open(run) else (None, None)
    advice = Advice(THIS_POLICY, best.limit("reserve"), target, reason + _if_few(episodes), *limit)
    sentences = [str(advice)]
    if episodes < FEW_EPISODES:
        sentences.append(f"It chose that reserve{_if_few(episodes)}; raise eval_seeds before you rely on this advice.")
    if run.is_short and limit[0]:
        sentences.append(f"It keeps the limit, since {limit[1]}.")
    return Advised(served, advice, results, sentences)


def seat_as_advised(run: RunSettings, policy: Path, advice: Advice, label: str) -> Seat:
    """Seat the run's policy as every command will, once its card has this advice."""
    return Seat(str(policy.resolve()), limits_on_card(policy.name, {"advice": advice.on_card}, run), label)


def _if_few(episodes: int) -> str:
    return f" on only {episodes} episodes" if episodes < FEW_EPISODES else ""


def validation_episodes(run: RunSettings) -> int:
    return max(run.eval_seeds // 2, 2)


def limits_for_rival(run: RunSettings) -> list[Seat]:
    """List the limits that a trained policy may get, with and without the check of prices. As trained, that has no effect."""
    make_or_buy = (True, False) if leaves_make_or_buy_open(run) else (run.env.limits.make_or_buy is True,)
    checks = run.env.limits.check_prices is not False
    games = [(True, checks), (False, checks), *([(False, False)] if run.env.limits.check_prices is None else [])]
    rival = Seat(OPEN.rival, {"reserve": FALLBACK}, OPEN.rival)
    return [
        rival.with_limits(as_trained=is_on, make_or_buy=limit, check_prices=check)
        for (is_on, check), limit in product(games, make_or_buy)
    ]


def rival_with_best_limits(run: RunSettings) -> Seat:
    """Choose by welfare on validation episodes. The better half plays three times as many again."""
    welfare = dict.fromkeys(limits_for_rival(run), 0.0)
    for draw, factor in enumerate((1, 3)):
        for one in welfare:
            played = score(run, one, factor * validation_episodes(run), VALIDATION_SEED + draw)
            welfare[one] += played.unshaped_rewards.sum()
        welfare = dict(sorted(welfare.items(), key=lambda item: -item[1])[: math.ceil(len(welfare) / 2)])
    return next(iter(welfare))


def leaves_make_or_buy_open(run: RunSettings) -> bool:
    return not isinstance(run.env.limits.make_or_buy, bool)


def _advise_make_or_buy(simulation: Simulation, seat: Seat, episodes: int) -> tuple[bool, str]:
    """Keep the limit if one owner clearly loses without it, while its peers keep theirs and ask the highest markup.

    The limit costs a fair market welfare, so a loss on the first `episodes` must be confirmed on many new ones.
    With fewer than that, a loss of one standard error keeps the limit, and very few never lift it.
    """
    if episodes < FEW_EPISODES:
        return True, f"{episodes} validation episodes are too few to rule out that an owner loses without it"
    limited = seat.with_limits(as_trained=True, make_or_buy=True)
    peers = replace(limited, policy=f"{limited.policy}:x-x-x-{len(simulation.market.markups) - 1}")

    def gain_without_limit(count: int, seed: int) -> Array:
        played = []
        with progress_bar("make or buy", 2) as advance:
            for owner in limited.with_limits(make_or_buy=False), limited:
                played.append(score(simulation, peers, count, seed, own={0: owner}))
                advance()
        return owner_gain(*played)

    def suggests_loss(gain: Array) -> bool:
        return bool(gain.mean() < -standard_error(gain))

    needed = max(episodes, min(_CONFIRMING_EPISODES, math.ceil(_CONFIRMING_S / simulation.env.horizon_s)))
    allowed = min(needed, _CONFIRMING_FACTOR * episodes)
    gain, loses = gain_without_limit(episodes, VALIDATION_SEED), False
    if suggests_loss(gain):
        gain = gain_without_limit(allowed, VALIDATION_SEED + 1)
        loses = suggests_loss(gain) if allowed < needed else bool(gain.mean() < -margin_of_error(gain, _LOSS_CONFIDENCE))
    finding = ("may lose" if allowed < needed else "loses") if loses else "does not clearly lose"
    margin = margin_of_error(gain)
    reason = (
        f"among peers at the highest markup, one owner {finding} without it "
        f"({gain.mean():+,.0f} ±{margin:,.0f} of its reward, in {len(gain)} validation episodes)"
    )
    return loses, reason


def advise_fine_tuning(run: RunSettings, settings: FineTuning, policy: Path, tracker: Tracker, steps: int) -> Advised:
    shipped = shipped_provider(run.market)
    candidates = [Seat(str(policy.resolve()), {"reserve": reserve}, THIS_POLICY) for reserve in (FALLBACK, LEARNED)]
    advised, reason, validation = _advise(run, settings, candidates, shipped)
    if advised in candidates:  # the result is that of its card's game
        chosen = seat_as_advised(run, policy, Advice(THIS_POLICY, advised.limit("reserve"), target_of(run), reason), THIS_POLICY)
        if chosen.limit("reserve") == advised.limit("reserve"):  # a market without asks has no such game
            candidates[candidates.index(advised)] = chosen
            advised = chosen
    results = _score(run, candidates, run.eval_seeds, tracker, steps)
    advice, sentences = _explain(run, results, advised, shipped, reason + _if_few(settings.validation_episodes))
    return Advised(results, advice, validation, sentences)


def _score(run: RunSettings, candidates: Sequence[Seat], episodes: int, tracker: Tracker, steps: int) -> Results:
    """Log the candidates beside the default provider and the constant."""
    reserve = candidates[-1].limit("reserve")
    others = [other.with_limits(reserve=reserve) for other in (shipped_provider(run.market), control(run.market))]
    results = _compare(run, [*candidates, *others], episodes, run.eval_first_seed, "as served")
    tracker.table("eval/served", COLUMNS, served_rows(results), steps)
    return results


def _compare(simulation: Simulation, seats: Sequence[Seat], episodes: int, seed: int, title: str) -> Results:
    results = {}
    with progress_bar(title, len(seats)) as advance:
        for seat in seats:
            results[seat] = score(simulation, seat, episodes, seed)
            advance()
    return results


def rejection_reason(candidate: Scores, shipped: Scores, target: float) -> str:
    """Say why validation does not favour a candidate; empty if it does."""
    gain = lead_over_rent(candidate, shipped)
    if gain.mean() <= margin_of_error(gain):
        return "shows no clear gain"
    attainment = candidate.attainment.mean()
    if attainment < shipped.attainment.mean() and attainment - margin_of_error(candidate.attainment, _TARGET_CONFIDENCE) < target:
        return "may miss the target"
    return ""


def _advise(run: RunSettings, settings: FineTuning, candidates: Sequence[Seat], shipped: Seat) -> tuple[Seat, str, Results]:
    """Choose the best candidate that passes validation, also on slower engines, or else the default provider."""
    env = windows_of(run.env.for_training(), settings.validation_s)
    usual = Simulation(env=env, market=run.market)
    slow = Simulation(env=replace(env, engine_slowdown=settings.slowdown * env.engine_slowdown), market=run.market)
    slow_title = f"engines {settings.slowdown - 1.0:.0%} slower"
    episodes, target = settings.validation_episodes, target_of(run)
    results = _compare(usual, [*candidates, shipped], episodes, VALIDATION_SEED, "validation")
    gains = {seat: lead_over_rent(results[seat], results[shipped]).mean() for seat in candidates}
    reasons = []
    for seat in sorted(candidates, key=lambda seat: -gains[seat]):
        reason = rejection_reason(results[seat], results[shipped], target)
        if not reason:
            own, other = _compare(slow, [seat, shipped], max(episodes // 2, 2), VALIDATION_SEED, slow_title).values()
            if own.attainment.mean() >= min(target, other.attainment.mean() - _SLOW_TOLERANCE):
                return seat, f"it gains {gains[seat]:+.3f} over {shipped.label}", results
            reason = "misses too often on slower engines"
        reasons.append(f"{reason} under {seat.limit('reserve')}")
    return shipped, f"{THIS_POLICY} {', and '.join(reasons)}", results


def _explain(run: RunSettings, results: Results, advised: Seat, shipped: Seat, reason: str) -> tuple[Advice, list[str]]:
    reserve, target, attainment = advised.limit("reserve"), target_of(run), results[advised].attainment.mean()
    sentences = [f"advice: serve {advised.label} under reserve={reserve}. In validation, {reason}."]
    if attainment < target:
        sentences.append(f"warning: in the evaluation above, it attains {attainment:.2%}, less than the target of {target:.2%}")
    if advised == shipped:
        sentences.append("It is the default, so a member who follows this advice alone changes nothing.")
        return Advice(advised.label, reserve, target, reason, gain_alone=0.0), sentences
    alone = score(run, shipped, run.eval_seeds, run.eval_first_seed, own={0: advised})
    gain = lead_over_rent(alone.first(1), results[shipped].first(1))
    sentences.append(
        f"This assumes that all members follow it. If only the first does, it gains {cell(estimate(gain, mean), '+.3f')} "
        f"of the cost of its GPU, and the market attains {alone.attainment.mean():.2%}."
    )
    return Advice(advised.label, reserve, target, reason, gain_alone=float(gain.mean())), sentences
