"""What `agents=exported` does in place of learning. It plays the network only as a policy, so any export will do."""

import math
import time
from dataclasses import asdict
from pathlib import Path
from typing import Any

import numpy as np
import yaml

from wwwserve.agents.cpus import available_cpus
from wwwserve.agents.evaluation.plots import WELFARE_CURVE, read_curves
from wwwserve.agents.export.export import plain
from wwwserve.agents.policies.input_ranges import RangeRecorder, Ranges
from wwwserve.agents.policies.policy import Policy, load_trained
from wwwserve.agents.policies.registry import CARD_FILE, POLICY_FILE, folder_of, read_card, stage_steps
from wwwserve.agents.progress import progress_bar
from wwwserve.agents.training.algorithms.loop import EXPORT, Checkpoint, write_checkpoint
from wwwserve.agents.training.config.run_settings import RunSettings
from wwwserve.agents.training.learning import drawing_curves, learning_curve, origin_of
from wwwserve.agents.training.quote_stage import Levels, learn_quote, with_exported_quote
from wwwserve.agents.training.recipes import ExportedRecipe
from wwwserve.agents.training.reporting import curve
from wwwserve.agents.training.reporting.tracker import Tracker
from wwwserve.agents.training.result import METRICS
from wwwserve.agents.training.stored.resume import earlier_folder
from wwwserve.agents.training.stored.run_state import CHECKPOINT_FILE
from wwwserve.atomic_io import write_whole
from wwwserve.envs.batch import announce_compilation
from wwwserve.market.quote_function import QuoteFunction
from wwwserve.market.quote_weights import ALL_WEIGHT_NAMES

_RANGE_NETWORKS, _RANGE_SHARE = 16, 0.25
"""PPO's 64 networks meet the users of 16, so a quarter of its agent-steps shows as many episodes."""
_OF_TRAINING = "name", "reproduce", "commit", "dirty", "run", "wandb", "seeds", "training", "config", "network"
"""The entries of the source's card that move under `network`."""
_OUTDATED = "scores", "served", "advice", "quote_weights"
_READ_FROM_CARDS = "peer_weight", "hidden", "observation"
"""Settings of the network's learner that nodes and warm starts look up in `config.agents`."""


def prepare_export(
    recipe: ExportedRecipe, tracker: Tracker, folder: Path, resumed: Checkpoint | None, command: str | None
) -> tuple[Path, int, float]:
    """Search the quote, record the input ranges, and write the network with its new card into the run's folder.

    returns  the policy's folder, the agent-steps of the network's training, and the seconds that this took
    """
    run, source, began_s = recipe.run, recipe.agents.folder, time.perf_counter()
    player = load_trained(source)
    player.expect_market(expects=False)
    card, network = read_card(source), (source / POLICY_FILE).read_bytes()  # its trainer may export again meanwhile
    first_quote, stages = run.first_quote(), _steps_before(run, card)
    steps = stages["agent_steps"]
    if resumed:
        start = run.quote_search.start if run.quote_search else None
        resumed = with_exported_quote(resumed, earlier_folder(run.resume, folder), start)
    states = (resumed.states if resumed else {}) | {EXPORT: {"policy_sha256": card["policy_sha256"]}}
    write_checkpoint(folder / CHECKPOINT_FILE, Checkpoint(steps, 0.0, tracker.id, states))

    announce_compilation()
    with drawing_curves(run, tracker, folder, lambda: steps):
        if run.curve_seeds and WELFARE_CURVE not in read_curves(folder / METRICS):
            learning_curve(recipe, tracker, steps).log(player.with_draws_of(curve.SEED), steps)
        levels = Levels(player.with_draws_of, steps, recipe.agents.steps)
        quote, quote_steps = learn_quote(recipe, levels, tracker, available_cpus(), folder, resumed)
    ranges = record_ranges(recipe, player.with_draws_of(run.seed).policy, first_quote, quote)

    wall_s = time.perf_counter() - began_s
    origin = origin_of(run, tracker, folder, command)
    config = asdict(run)
    learner = (card.get("config") or {}).get("agents") or {}
    config["agents"] |= {key: learner[key] for key in _READ_FROM_CARDS if key in learner}
    config["agents"]["decision_interval_s"] = run.training_env.decision_interval_s
    entries = {
        "name": run.title,
        "reproduce": origin.command,
        "commit": origin.source.commit,
        "dirty": origin.source.dirty,
        "training": stages | {"quote_steps": quote_steps, "wall_s": round(card["training"].get("wall_s", 0.0) + wall_s, 1)},
        "run": origin.run,
        "wandb": origin.wandb,
        "seeds": origin.seeds,
        "scores": {},
        "observation": card["observation"] | {"ranges": ranges},
        **({"quote_weights": dict(zip(ALL_WEIGHT_NAMES, quote.weights, strict=False))} if any(quote.weights) else {}),
        "config": config,
        "network": {"folder": recipe.agents.policy, **{key: card[key] for key in _OF_TRAINING if key in card}},
    }
    kept = {key: value for key, value in card.items() if key in entries or key not in _OUTDATED}
    policy = folder / run.title
    write_whole(policy / POLICY_FILE, network)
    write_whole(policy / CARD_FILE, yaml.safe_dump(plain(kept | entries), sort_keys=False).encode())
    return policy, steps, wall_s


def _steps_before(run: RunSettings, card: dict[str, Any]) -> dict[str, int]:
    """Count the agent-steps of the network's stages. Those of the first quote count as a warm start, as in a training."""
    stages = stage_steps(card)
    quote_steps = stages.pop("quote_steps")
    if run.quote_search and run.quote_search.start:
        start = folder_of(run.quote_search.start)
        quote_steps = stage_steps(read_card(start))["quote_steps"] if start else 0
    stages["warm_start_steps"] += quote_steps
    return {stage: steps for stage, steps in stages.items() if steps or stage == "agent_steps"}


def record_ranges(recipe: ExportedRecipe, policy: Policy, first_quote: QuoteFunction, quote: QuoteFunction) -> Ranges:
    """Play whole episodes. Half of the networks have the first quote, as in training, and half the one that nodes will use."""
    run = recipe.run
    given = recipe.simulations(run.market, run.mixture)
    markets = [one.batch(networks=_RANGE_NETWORKS, autoreset=False, threads=available_cpus()) for one in given]
    for market in markets:
        market.set_quote(first_quote)
        market.set_quote(quote, networks=list(range(0, _RANGE_NETWORKS, 2)))
    interval_s = run.training_env.decision_interval_s
    recorder = RangeRecorder(markets[0].observations.shape[-1], interval_s)
    rounds = math.ceil(_RANGE_SHARE * recipe.agents.steps / sum(one.rewards.size * one.steps_per_episode for one in markets))
    with progress_bar("input ranges", rounds) as advance:
        for number in range(rounds):
            for market in markets:
                market.reset(None if number else run.seed)
                policy.reset(interval_s)
                for _ in range(market.steps_per_episode):
                    actions = policy.act(np.concatenate(market.observations), np.concatenate(market.masks))
                    market.step(actions.reshape(*market.rewards.shape, -1))
                    recorder.record(market.observations)
            advance()
    return recorder.ranges()
