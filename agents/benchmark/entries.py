"""Makes the entries of a benchmark: small files with what one policy, or one training, has reached in each episode of a task."""

import io
import shlex
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import redirect_stderr
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from wwwserve.agents.benchmark.measured import measured
from wwwserve.agents.benchmark.stored import check_entry, origin_of
from wwwserve.agents.benchmark.task import Entrant, Task
from wwwserve.agents.evaluation.drift_check import DriftCheck
from wwwserve.agents.evaluation.episodes import Simulation
from wwwserve.agents.evaluation.metrics import FIRST_SEED
from wwwserve.agents.evaluation.results import rounded
from wwwserve.agents.evaluation.scoring import score
from wwwserve.agents.git_info import source
from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.atomic_io import write_results
from wwwserve.conf.compose import configure
from wwwserve.market.quote_function import QuoteFunction

if TYPE_CHECKING:
    from wwwserve.agents.policies.policy import LoadedPolicy
    from wwwserve.agents.training.algorithms.loop import Trained

ALONE = "local_only"
PROVIDER_RULES = ("pricing_rule", "always_on", "undercutter", "cartel")
"""What one provider among a population could run instead of a trained policy."""
CURVE_POINTS = 5
CURVE_SHARE = 0.25
"""Of a task's episodes, the first so many are played for the points of a curve."""


def load_population(names: Sequence[str]) -> "list[LoadedPolicy]":
    from wwwserve.agents.policies.policy import load

    return [load(name, seed=FIRST_SEED + index) for index, name in enumerate(names)]


def load_entrant(entrant: Entrant, providers: int) -> "LoadedPolicy":
    from wwwserve.agents.policies.policy import load, mix_policies

    own = {name: load(name, seed=FIRST_SEED + 1 + index) for index, name in enumerate(entrant.overrides)}
    seats = {provider: own[name] for name, places in entrant.overrides.items() for provider in places}
    policy = load(entrant.policy, seed=FIRST_SEED)
    return mix_policies(policy, seats, providers) if seats else policy


def play(
    simulation: Simulation,
    policy: "LoadedPolicy",
    episodes: int,
    others: str | list[str] | None = None,
    groups: Mapping[str, Sequence[int]] | None = None,
) -> dict[str, Any]:
    """Play the first episodes of the protocol; returns the welfare of each, and sums over all. The rest is as in Task."""
    population = load_population([others] if isinstance(others, str) else others) if others else []
    seats, scored = ({0: policy}, 1) if others else ({}, None)
    drift = DriftCheck()
    played = score(
        simulation, population or policy, episodes, FIRST_SEED, own=seats, record=groups is not None, on_install=drift.watch
    )
    drift.warn()
    own, counts = played.first(scored), played.counters
    plain = {"attainment": own.attainment, "gpu_cost": own.gpu_cost}
    return {
        "welfare": rounded(own.welfare.round(3)),
        **{name: rounded(values.round(4)) for name, values in plain.items() if simulation.market.elastic},
        "hosted": int(counts["offers_received"].sum() - counts["offers_declined"].sum()),
        "careless": int(counts["careless_answers"].sum()),
        "duels": int(counts["duels_won"].sum()),
        **({} if groups is None else {"measured": measured(played.evaluation, next(iter(played.evaluation.played)), groups)}),
    }


def _scores(task: Task, policy: "LoadedPolicy") -> dict[str, Any]:
    played = play(task.simulation, policy, task.episodes, task.others, task.groups)
    return played | ({"learned_quote": policy.has_learned_quote} if task.simulation.market.quote_peers else {})


def enter_policy(name: str, task: Task, facts: Mapping[str, Any], path: Path) -> None:
    entrant = task.entrants.get(name, Entrant(name))
    origin = origin_of(entrant.policy, path.parent)
    played = _scores(task, load_entrant(entrant, task.simulation.env.population))
    check_entry(path, facts)  # another run may have written it meanwhile
    write_results(path, {**facts, **origin, "commit": source().commit, **played})


def enter_training(
    overrides: Sequence[str], entries: Mapping[Path, tuple[Task, Mapping[str, Any]]], threads: int, curves: bool, _first: Path
) -> None:
    """Train once, and write an entry for each task that has this training."""
    run = configure(RunConfig, overrides)
    stages, quote = _learn(run, threads, CURVE_POINTS if curves else 1)
    before = stages[-1].warm_start_steps + stages[-1].imitation_steps
    training = {
        "commit": source().commit,
        "command": shlex.join(["wwwserve", "train", *overrides]),
        "agent_steps": [before + stage.steps + stage.quote_steps for stage in stages],
        "minutes": [round(stage.wall_s / 60, 2) for stage in stages],
    }
    for path, (task, facts) in entries.items():
        simulation, few = task.simulation, max(2, round(CURVE_SHARE * task.episodes))
        played = _scores(task, replace(policy_of(stages[-1], run), quote=quote))
        curve = [play(simulation, policy_of(stage, run), few, task.others)["welfare"] for stage in stages[:-1]]
        check_entry(path, facts)  # another run may have written it meanwhile
        write_results(path, {**facts, **training, **played, "curve": [*curve, played["welfare"][:few]]})


def train_stages(run: RunConfig, threads: int, points: int) -> "list[Trained]":
    """Learn the levels alone, without a search for the quote function."""
    search = replace(run.quote_search, share=0.0) if run.quote_search else None
    return _learn(replace(run, quote_search=search), threads, points)[0]


def _learn(run: RunConfig, threads: int, points: int) -> "tuple[list[Trained], QuoteFunction]":
    """Learn as `wwwserve train` does; returns the policy after each of some equal parts of the training, and its quotes."""
    from wwwserve.agents.export.lineup import copy_actors
    from wwwserve.agents.training.learning import learn
    from wwwserve.agents.training.recipes import PolicyRecipe, recipe_of
    from wwwserve.agents.training.reporting.tracking import NoTracker

    recipe = recipe_of(replace(run, curve_seeds=0))
    assert isinstance(recipe, PolicyRecipe), "the plan refuses others"
    stages: list[Trained] = []

    def keep(stage: "Trained") -> None:
        stages.append(replace(stage, policy=copy_actors(stage.policy, run.title)))

    with tempfile.TemporaryDirectory() as folder, redirect_stderr(io.StringIO()):  # the progress of many trainings is one bar
        batch = recipe.batch(run.seed, threads)
        settings = replace(recipe.learner_settings(batch), checkpoint_every=max(1, recipe.agents.steps // points))
        trained, quote = learn(recipe, settings, batch, NoTracker(), seed=run.seed, folder=Path(folder), on_checkpoint=keep)
    return [*stages[:-1], replace(trained, policy=stages[-1].policy)], quote


def policy_of(stage: "Trained", run: RunConfig) -> "LoadedPolicy":
    from wwwserve.agents.export.lineup import playable

    return replace(playable(stage.policy, FIRST_SEED, run.training_env.decision_interval_s), quote=run.first_quote())
