"""Scores PPO in self-play, the shipped router and their controls on the same episodes. Rows are cached in runs/quote."""

from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from time import process_time
from typing import Any

import numpy as np

from benchmarks.measure import command_line
from benchmarks.quote import report
from benchmarks.quote.report import CENTRAL_RULE, ROUTER
from benchmarks.study import cached
from wwwserve import LoadedPolicy, RunConfig, Simulation, configure, load, scenario, terms, train
from wwwserve.agents.cpus import available_cpus
from wwwserve.agents.evaluation.episodes import make_batch, play_episodes
from wwwserve.agents.evaluation.metrics import FIRST_SEED
from wwwserve.agents.evaluation.scoring import score
from wwwserve.agents.git_info import source
from wwwserve.agents.jobs import worker_pool
from wwwserve.agents.training.algorithms import quote_search
from wwwserve.agents.training.config.settings import Learner
from wwwserve.agents.training.stored.former_settings import SELF_PLAY
from wwwserve.atomic_io import write_results
from wwwserve.conf.compose import as_overrides
from wwwserve.market.action import TIER_NAMES
from wwwserve.market.quote_function import QuoteFunction

FOLDER = Path("runs/quote")
EPISODES, FEW_EPISODES = 512, 256
SEEDS, COOPERATIVE_SEEDS = 5, 1
Row = dict[str, Any]


def default_market(slowdown: float = 1.0) -> Simulation:
    return Simulation(env=replace(scenario("waves"), engine_slowdown=slowdown), market=terms("open"))


def play(policy: LoadedPolicy, episodes: int, slowdown: float = 1.0, *, first: LoadedPolicy | None = None) -> Row:
    played = score(default_market(slowdown), policy, episodes, FIRST_SEED, own={0: first} if first else {})
    columns = played.attainment, played.gpu_cost, played.welfare, played.rewards[:, 0]
    return dict(zip(("attainment", "gpu_cost", "welfare", "first"), np.round(columns, 4).tolist(), strict=True))


def loaded(name: str, quote: QuoteFunction | None = None) -> LoadedPolicy:
    policy = load(name, seed=FIRST_SEED)
    return replace(policy, quote=quote or policy.quote)


def both_quotes(name: str, episodes: int, slowdown: float = 1.0) -> Row:
    return {"learned": play(loaded(name), episodes, slowdown), "formula": play(loaded(name, QuoteFunction()), episodes, slowdown)}


def in_self_play(*overrides: str) -> RunConfig:
    run = configure(RunConfig, overrides)
    return configure(RunConfig, [*as_overrides(SELF_PLAY), *overrides]) if getattr(run.agents, "league", None) else run


def training(episodes: int, *overrides: str) -> Row:
    """Train with a short report."""
    run = in_self_play(*overrides, "tracking=none")
    began_s = process_time()
    policy = train(replace(run, curve_seeds=0, eval_seeds=2), FOLDER / "-".join(overrides)).policy
    assert policy is not None
    return {"cpu_s": round(process_time() - began_s), **both_quotes(str(policy), episodes)}


def central_rule(episodes: int, *overrides: str) -> Row:
    """Search a quote for the rule, with the settings and the budget of PPO in self-play."""
    run = in_self_play(*overrides)
    assert run.quote_search and run.quote_search.share and isinstance(run.agents, Learner)
    [market] = quote_search.paired_markets([default_market()], run.quote_search.pairs, available_cpus())
    rule = load(CENTRAL_RULE)
    rule.install(market)
    steps = int(run.quote_search.share * run.agents.steps)
    quote = quote_search.search([market], rule.policy, QuoteFunction(), run.quote_search, steps, run.seed)
    return {"learned": play(loaded(CENTRAL_RULE, quote), episodes), "formula": play(loaded(CENTRAL_RULE), episodes)}


def one_owner(episodes: int) -> Row:
    """All providers have the router's levels, and only the first may have its quote."""
    quotes = {"learned": None, "formula": QuoteFunction()}
    return {key: play(loaded(ROUTER, QuoteFunction()), episodes, first=loaded(ROUTER, quote)) for key, quote in quotes.items()}


def behaviour(episodes: int) -> Row:
    """Describe where the router's requests go, with each quote."""
    rows = {}
    for key, quote in ("learned", None), ("formula", QuoteFunction()):
        policy = loaded(ROUTER, quote)
        market = make_batch(default_market(), policy, FIRST_SEED, range(episodes), record=True)
        play_episodes(market, policy)
        requests = market.outcomes()
        requests = requests[requests["executor"] >= 0]
        step_s = market.world.profile["weight_read_s"].reshape(episodes, -1)
        is_present = np.arange(market.providers) < market.present()[:, None]
        is_fast = step_s < np.nanmedian(np.where(is_present, step_s, np.nan), axis=1, keepdims=True)
        priority, flex = (requests[requests["tier"] == TIER_NAMES.index(tier)] for tier in ("priority", "flex"))
        rows[key] = {
            "priority_on_fast": float(is_fast[priority["network"], priority["executor"]].mean()),
            "flex_at_home": float(np.mean(flex["origin"] == flex["executor"])),
            "flex_latency_s": float(np.median(flex["latency_s"])),
            "starts": float(market.engines()["starts"].sum() / episodes),
        }
    return rows


def formula_only(name: str, episodes: int) -> Row:
    return {"formula": play(loaded(name), episodes)}


def rows(*, is_quick: bool) -> Iterator[tuple[str, partial[Row]]]:
    episodes, few = (2, 2) if is_quick else (EPISODES, FEW_EPISODES)
    short = ["agents.steps=24_000"] if is_quick else []
    for seed in range(1 if is_quick else SEEDS):
        yield f"ppo {seed}", partial(training, episodes, f"seed={seed}", *short)
    for seed in range(1 if is_quick else COOPERATIVE_SEEDS):
        yield f"cooperative {seed}", partial(training, episodes, f"seed={seed}", "agents.peer_weight=0.6", *short)
    yield CENTRAL_RULE, partial(central_rule, episodes, *short)
    for name in report.OTHER_RULES:
        yield name, partial(formula_only, name, episodes)
    yield ROUTER, partial(both_quotes, ROUTER, episodes)
    yield "slow engines", partial(both_quotes, ROUTER, few, 1.3)
    yield "one owner", partial(one_owner, few)
    yield "behaviour", partial(behaviour, min(few, 64))


def cached_row(name: str, compute: Callable[[], Row]) -> Row:
    row: Row = cached(FOLDER / name.replace(" ", "_"), [repr(getattr(compute, "args", ()))], lambda: source()._asdict() | compute())
    return row


def main() -> None:
    args = command_line("quote", __doc__, "short trainings and two episodes").parse_args()
    jobs = dict(rows(is_quick=args.quick))
    with worker_pool(available_cpus()) as pool:
        results = dict(zip(jobs, pool.map(cached_row, jobs, jobs.values()), strict=True))
    if args.json:
        write_results(args.json, results)
    print(*(table(results) for table in report.TABLES.values()), sep="\n\n")


if __name__ == "__main__":
    main()
