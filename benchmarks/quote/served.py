"""Scores policies as nodes serve them, with the learned quote and with the formula. Rows are cached in runs/quote."""

from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from benchmarks.measure import command_line
from benchmarks.quote.report import CONSTANT, NODE_RULE, ROUTER, TRAINED, served_table
from benchmarks.study import cached
from live_bridge.training_terms import advice_in
from wwwserve import Simulation, scenario, terms
from wwwserve.agents.atomic_io import write_results
from wwwserve.agents.evaluation.metrics import FIRST_SEED
from wwwserve.agents.evaluation.served import Deployment, play_served
from wwwserve.agents.git_info import source
from wwwserve.agents.policies.registry import has_quote_weights, read_card
from wwwserve.reserve_model import FALLBACK, LEARNED

EPISODES = 256
SHIPPED = (
    (ROUTER, FALLBACK),
    (f"{ROUTER}+formula", FALLBACK),
    (ROUTER, LEARNED),
    (NODE_RULE, FALLBACK),
    (CONSTANT, FALLBACK),
    (CONSTANT, LEARNED),
)


def play(deployment: Deployment, episodes: int) -> dict[str, Any]:
    result = play_served(Simulation(env=scenario("waves"), market=terms("open")), deployment, episodes, FIRST_SEED)
    columns = result.attainment, result.gpu_cost, result.rewards.sum(axis=1)
    return dict(zip(("attainment", "gpu_cost", "welfare"), np.round(columns, 4).tolist(), strict=True))


def row(deployment: Deployment, episodes: int) -> dict[str, Any]:
    inputs = ["benchmarks.quote.served:play", scenario("waves"), terms("open"), vars(deployment), episodes]
    return {
        "policy": deployment.label,
        "has_learned_quote": has_quote_weights(str(deployment.policy)),
        "reserve": deployment.reserve,
        "scores": cached(Path("runs/quote/served"), inputs, partial(play, deployment, episodes)),
    }


def main() -> None:
    parser = command_line("quote.served", __doc__, "two episodes")
    parser.add_argument("--trained", type=Path, metavar="FOLDER", help="add the policy that `python train.py` has exported")
    args = parser.parse_args()
    deployments = [Deployment(name.removesuffix("+formula"), name, reserve) for name, reserve in SHIPPED]
    if args.trained:
        advice = advice_in(read_card(args.trained))
        if advice is None:
            parser.error(f"--trained: the card in {args.trained} advises no reserve; let its training finish")
        variants = ("", advice.reserve), ("+formula", advice.reserve), ("", "")
        deployments[:0] = [Deployment(TRAINED, f"{args.trained}{quote}", reserve) for quote, reserve in variants]
    results = source()._asdict() | {"rows": [row(one, 2 if args.quick else EPISODES) for one in deployments]}
    if args.json:
        write_results(args.json, results)
    print(served_table(results))


if __name__ == "__main__":
    main()
