"""Trains in both games, and measures what each head is worth. It continues the file of --json."""

from functools import partial
from itertools import product

from benchmarks.games.policies import MARKETS, policy_folder, run_config, train_policy
from benchmarks.measure import command_line
from benchmarks.study import ResultFile
from wwwserve.agents.fingerprint import TRAINING_SOURCES, fingerprint


def train_all(file: ResultFile, seeds: range) -> None:
    code = fingerprint("benchmarks.games.policies:train_policy", sources=TRAINING_SOURCES)
    for game, seed in product(MARKETS, seeds):
        file.update(("training", game, str(seed)), [code, run_config(game, seed)], partial(train_policy, game, seed))
        if not policy_folder(game, seed).is_dir():  # the results come from another checkout
            train_policy(game, seed)


def main() -> None:
    args = command_line("games", __doc__, "one training seed").parse_args()
    train_all(ResultFile(args.json), range(1 if args.quick else 3))


if __name__ == "__main__":
    main()
