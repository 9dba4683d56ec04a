"""Trains in both games, and measures what each head is worth. It continues the file of --json."""

from functools import partial
from itertools import product

from benchmarks.games import dispatch, heads, live, report
from benchmarks.games.policies import MARKETS, policy_folder, run_config, train_policy
from benchmarks.measure import command_line
from benchmarks.study import ResultFile
from wwwserve.agents.fingerprint import TRAINING_SOURCES, fingerprint

TIME_SCALES = 4, 10


def train_all(file: ResultFile, seeds: range) -> None:
    code = fingerprint("benchmarks.games.policies:train_policy", sources=TRAINING_SOURCES)
    for game, seed in product(MARKETS, seeds):
        file.update(("training", game, str(seed)), [code, run_config(game, seed)], partial(train_policy, game, seed))
        if not policy_folder(game, seed).is_dir():  # the results come from another checkout
            train_policy(game, seed)


def trained_policies(game: str, seeds: range) -> list[str]:
    folders = [policy_folder(game, seed) for seed in seeds]
    for folder in folders:
        if not folder.is_dir():
            raise SystemExit(f"{folder}: does not exist; run `python -m benchmarks.games train` first")
    return [str(folder) for folder in folders]


def score_dispatch(file: ResultFile, seeds: range) -> None:
    run = run_config("dispatch")
    inputs = ["benchmarks.games.dispatch:score", run.env, run.market]
    for seed, policy in enumerate(trained_policies("dispatch", seeds)):
        file.update(("dispatch", "trained", str(seed)), [*inputs, policy], partial(dispatch.score, run, policy))
    for name in (*dispatch.RULES, *dispatch.ROUTERS):
        file.update(("dispatch", "baselines", name), inputs, partial(dispatch.score, run, name))
    file.update(("dispatch", "baselines", "constant"), inputs, partial(dispatch.best_constant, run))
    file.update(("dispatch", "baselines", "tuned_paper"), inputs, partial(dispatch.best_paper, run))
    file.update(("dispatch", "baselines", "tuned_specialist"), inputs, partial(dispatch.best_specialist, run))


def score_heads(file: ResultFile, seeds: range) -> None:
    for game, scope in product(MARKETS, heads.SCOPES):
        run = run_config(game)
        policies = trained_policies(game, seeds)
        inputs = ["benchmarks.games.heads:hold", run.env, run.market, policies]
        file.update(("heads", game, scope, "none"), inputs, partial(heads.score, run, policies, scope))
        for head in heads.heads_of(run):
            file.update(("heads", game, scope, head), inputs, partial(heads.hold, run, policies, scope, head))


def compare_live(file: ResultFile, seeds: range) -> None:
    [policy] = trained_policies("dispatch", seeds[:1])
    for scale in TIME_SCALES:
        file.update(("live", str(scale)), ["benchmarks.games.live:compare", policy, scale], partial(live.compare, policy, scale))


PARTS = {"train": train_all, "dispatch": score_dispatch, "heads": score_heads, "live": compare_live}


def main() -> None:
    parser = command_line("games", __doc__, "one training seed")
    parser.add_argument("part", nargs="?", choices=PARTS, help="default: all, in this order")
    args = parser.parse_args()
    file = ResultFile(args.json)
    for part in [args.part] if args.part else PARTS:
        PARTS[part](file, range(1 if args.quick else 3))
        if part in report.TABLES:
            print(report.TABLES[part](file.current))


if __name__ == "__main__":
    main()
