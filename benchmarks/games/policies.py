"""Trains the study's policies with `train.py` in self-play, and with the formula for quotes."""

from pathlib import Path
from typing import Any

from wwwserve import RunConfig, configure, train
from wwwserve.agents.policies.registry import read_card
from wwwserve.agents.training.stored.former_settings import SELF_PLAY
from wwwserve.conf.compose import as_overrides

MARKETS = {"dispatch": "wwwserve", "open": "open"}
"""By game."""
FOLDER = Path("runs/games")


def policy_folder(game: str, seed: int) -> Path:
    return FOLDER / f"{game}-{seed}"


def run_config(game: str, seed: int = 0) -> RunConfig:
    output = f"output={FOLDER}", f"name={policy_folder(game, seed).name}"
    short_report = "tracking=none", "curve_seeds=0", "eval_seeds=2"
    formula = ["quote_search.share=0", *as_overrides(SELF_PLAY)] if game == "open" else []
    return configure(RunConfig, [f"market={MARKETS[game]}", f"seed={seed}", *formula, *output, *short_report])


def train_policy(game: str, seed: int) -> dict[str, Any]:
    train(run_config(game, seed))
    card = read_card(policy_folder(game, seed))
    return {"policy_sha256": card["policy_sha256"], **card["training"]}
