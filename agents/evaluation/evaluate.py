"""Evaluates policies on the same seeds of a scenario: `wwwserve evaluate --help`.

All published results use this protocol (docs/metrics.md).
"""

import io
import itertools
import math
import sys
from collections.abc import Callable, Sequence
from contextvars import copy_context
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np

from wwwserve.agents.evaluation.deviation import Peers, configure_peers
from wwwserve.agents.evaluation.drift_check import DriftCheck
from wwwserve.agents.evaluation.episode_tables import TableRecorder, write_tables
from wwwserve.agents.evaluation.episodes import (
    OnActions,
    OnBatch,
    Settings,
    check_size,
    configure_for_policies,
    run_episodes,
    seed_chunks,
)
from wwwserve.agents.evaluation.marl_eval import FILE, Training, marl_eval, task_name
from wwwserve.agents.evaluation.output_files import ANIMATION_FORMATS
from wwwserve.agents.evaluation.owners import ALONE, owners_summary, owners_table
from wwwserve.agents.evaluation.results import Evaluation, ResultsTable, merge, show, to_json
from wwwserve.agents.evaluation.scoring import Seat, score
from wwwserve.agents.policies.policy_warnings import each_warning_once
from wwwserve.agents.progress import progress_bar
from wwwserve.atomic_io import write_results, write_whole
from wwwserve.conf import ConfigError
from wwwserve.conf.command_line import parser
from wwwserve.conf.compose import resolve_setting
from wwwserve.conf.run_folder import new_folder
from wwwserve.envs import memory
from wwwserve.envs.config_files import Simulation
from wwwserve.envs.scenario import IS_EVALUATING
from wwwserve.limits import FrontDoor

if TYPE_CHECKING:  # policies and environments are slow to import, and wait until the settings are checked
    from wwwserve.agents.policies.policy import LoadedPolicy, PolicyLike
    from wwwserve.envs.batch import BatchedMarket

ABOUT = "Evaluate policies on the same seeds of a scenario: SLO attainment, latency and market metrics, with intervals."
EXAMPLES = {
    "policies=[ppo_waves,tuned_pricing_rule,always_on]": "a trained policy in the game of its training, and two baselines",
    "env=trace-azure policies=[ppo_waves,hpa] seeds=50": "another scenario; more seeds give narrower intervals",
    "policies=[random,constant:3-2-2-1] market.duel_rate=0.1": "fixed levels of the four heads; other terms",
    "policies=[ppo_node] env=waves limits=card alone=true": "under the limits of its card; each owner against staying alone",
    "env.providers.0.count=16 output=/tmp/many": "more providers, and another output folder",
    "env=mine.yaml policies=[mine:Policy,always_on] gif=episode.gif": "a scenario and a policy of your own; an episode as a GIF",
}
GIF_FRAMES = 120


def evaluate(
    make: "Callable[..., BatchedMarket]",
    policies: "Sequence[PolicyLike]",
    seeds: int,
    first_seed: int,
    *,
    on_step: Callable[[], None] | None = None,
) -> Evaluation:
    """Evaluate every policy on the same seeds.

    make        make(networks=SEEDS, seed=FIRST_SEED, dispatch=DISPATCH) gives a batch that records requests and has no autoreset
    policies    names, folders or objects, as in `load`, each once; `first_seed` seeds the draws of those not yet loaded
    seeds       episodes of each policy, >= 2
    first_seed  that no training run has used
    on_step     called after each step of each policy, for a progress bar
    errors      ConfigError for fewer than 2 seeds and for two policies of one name; others as in run_episodes
    """
    played, drift = [], DriftCheck()
    for policy in _checked(policies, seeds, first_seed):
        context = copy_context()
        context.run(IS_EVALUATING.set, True)
        market = context.run(make, networks=seeds, seed=first_seed, dispatch=policy.dispatch)
        played.append(run_episodes(market, policy, first_seed, on_step=drift.watch(market, policy, on_step)))
    drift.warn()
    return merge(played)


def _checked(policies: "Sequence[PolicyLike]", seeds: int, first_seed: int) -> "list[LoadedPolicy]":
    from wwwserve.agents.policies.policy import load_each

    loaded = load_each(policies, first_seed)
    names = [policy.name for policy in loaded]
    if not names or len(set(names)) < len(names):
        raise ConfigError(f"policies: must name at least one, such as paper, and each once, got {', '.join(names) or 'none'}")
    if seeds < 2:
        raise ConfigError(f"seeds: must be >= 2 for an interval, got {seeds}")
    return loaded


def evaluate_in(
    simulation: Simulation,
    policies: "Sequence[LoadedPolicy]",
    seeds: int,
    first_seed: int,
    on_batch: OnBatch | None = None,
    *,
    games: Sequence[Peers] = (),
    alone: bool = False,
) -> Evaluation:
    """Evaluate policies in the market of `simulation`, in chunks of seeds and with a progress bar; the rest as in `evaluate`.

    games    for each policy, the market and the limits of its card, in place of `simulation`
    alone    also play the episodes with every owner alone
    """
    policies = _checked(policies, seeds, first_seed)
    check_size(simulation, "seeds", seeds, len(policies))
    from wwwserve.envs.batch import announce_compilation

    announce_compilation()
    seats = [_seated(simulation, policy, game) for policy, game in itertools.zip_longest(policies, games)]
    plays = len(seats) + 1 if alone else len(seats)
    with progress_bar("evaluate", plays * len(seed_chunks(simulation, seeds)) * simulation.env.steps) as advance:
        play = partial(score, episodes=seeds, seed=first_seed, on_step=advance)
        evaluation = merge([play(*seat, record=True, on_batch=on_batch).evaluation for seat in seats])
        return replace(evaluation, alone=play(simulation, ALONE).rewards) if alone else evaluation


def _seated(simulation: Simulation, policy: "LoadedPolicy", game: Peers | None) -> "tuple[Simulation, Seat | LoadedPolicy]":
    if game is None:
        return simulation, policy
    return game.simulation, policy if game.seat.limits is None else Seat(policy, game.seat.limits)


def write(evaluation: Evaluation, folder: Path, task: str | None = None, **more: Any) -> list[Path]:
    """Write evaluation.json, marl_eval.json and report.png into a folder, each atomically.

    task     its name in marl_eval.json; None = that of the scenario
    more     entries of evaluation.json to add, such as config and source
    returns  the paths that were written
    """
    from wwwserve.agents.evaluation.plots import draw

    paths = write_json(evaluation, folder, task, **more)
    picture = draw(evaluation, folder / "report.png")
    return [*paths, picture] if picture else paths


def write_json(evaluation: Evaluation, folder: Path, task: str | None = None, **more: Any) -> list[Path]:
    paths = [folder / "evaluation.json", folder / FILE]
    write_results(paths[0], to_json(evaluation, **more))
    algorithms = {name: [Training(played.agent_steps or 0, played.metrics)] for name, played in evaluation.played.items()}
    write_results(paths[1], marl_eval({task or evaluation.scenario: algorithms}))
    return paths


def record_gif(simulation: Simulation, seat: "Seat | LoadedPolicy", seed: int, path: Path) -> None:
    """Draw the first episode of a seed under a policy, in at most GIF_FRAMES pictures."""
    from PIL import Image

    from wwwserve.envs.render import FRAMES_PER_S, Renderer

    frames: list[Image.Image] = []

    def begin(market: "BatchedMarket", _name: str, _first_episode: int) -> OnActions:
        renderer = Renderer(market, "rgb_array")
        steps, every = itertools.count(1), math.ceil(market.steps_per_episode / GIF_FRAMES)

        def note(_actions: np.ndarray) -> None:
            renderer.note()
            if next(steps) % every == 0:
                frames.append(Image.fromarray(np.asarray(renderer.render())))

        return note

    score(simulation, seat, 1, seed, on_batch=begin)
    written = io.BytesIO()
    file_format = ANIMATION_FORMATS.get(path.suffix.lower(), "GIF")
    frames[0].save(written, file_format, save_all=True, append_images=frames[1:], duration=1000 // FRAMES_PER_S, loop=0)
    write_whole(path, written.getvalue())


@each_warning_once()
def main(arguments: Sequence[str]) -> int:
    """Run the command line; returns the exit status."""
    given = parser("wwwserve evaluate", ABOUT, EXAMPLES, "evaluate").parse_args(arguments)
    try:
        settings = _configure(given.overrides)
        with memory.refusing("seeds", settings.seeds):
            _run(settings, given.overrides)
    except ConfigError as error:
        print(error, file=sys.stderr)
        return 2
    return 0


def _configure(overrides: Sequence[str]) -> Settings:
    """Under the limits of cards, the other settings are those of `crossplay` too."""
    names, limits = (resolve_setting(key, overrides, "evaluate") for key in ("policies", "limits"))
    if limits == "card" and isinstance(names, list) and names and all(isinstance(name, str) for name in names):
        return configure_peers(Settings, "evaluate", overrides, names[0], names)[0]
    return configure_for_policies(Settings, overrides, "evaluate")


def _load(name: str, settings: Settings) -> "LoadedPolicy":
    from wwwserve.agents.policies.policy import load

    policy = load(name, seed=settings.first_seed)
    if settings.deterministic:
        policy.take_most_probable()
    return policy


def _run(settings: Settings, overrides: Sequence[str]) -> None:
    """Load and evaluate the policies, print the tables, and write the results and the GIF."""
    from wwwserve.agents.git_info import source

    policies = [_load(name, settings) for name in settings.policy_names]
    if settings.env.front_door is None and any(policy.dispatch == "front_door" for policy in policies):
        print("a policy needs a target, so all but load balancers play behind one front door, with its rewards", file=sys.stderr)
        settings = replace(settings, env=replace(settings.env, front_door=FrontDoor()))
    if settings.alone and settings.env.front_door:
        raise ConfigError(
            "alone: must be false behind a front door, whose engines all have one owner, got true; "
            "choose a scenario and policies of a market, such as env=waves policies=[ppo_node]"
        )
    names = settings.policy_names if settings.limits == "card" and not settings.env.front_door else []
    games = [configure_peers(Settings, "evaluate", overrides, name, [name, *names])[1] for name in names]
    recorder = TableRecorder(settings.table_episodes, Path(settings.output or "runs"))
    by_name = {policy.name: policy for policy in _checked(policies, settings.seeds, settings.first_seed)}
    drift = DriftCheck()

    def begin(batch: "BatchedMarket", name: str, first_episode: int) -> OnActions:
        return drift.watch(batch, by_name[name], recorder.begin(batch, name, first_episode))

    evaluation = evaluate_in(settings, policies, settings.seeds, settings.first_seed, begin, games=games, alone=settings.alone)
    show(ResultsTable(evaluation))
    for name, played in evaluation.played.items():
        if "handed_over_share" in played.metrics:
            handed_over, overridden = (played.metrics[f"{kind}_share"].mean() for kind in ("handed_over", "overridden"))
            print(f"as trained, {name} handed over {handed_over:.1%} of its decisions, and limits overrode {overridden:.1%}")
    if evaluation.alone is not None:
        for name, played in evaluation.played.items():
            title = f"{evaluation.scenario}: owners under {name}, {played.limits}"
            show(owners_table(title, played.providers, evaluation.alone, vars(settings.env.reward)))
            print(owners_summary(name, played.providers, evaluation.alone))
    drift.warn()
    folder = Path(settings.output) if settings.output else new_folder(f"runs/{settings.env.name}/evaluate")
    is_served = any(game.seat.limits is not None for game in games)
    task = task_name(evaluation.scenario, vars(settings.env.limits), is_served=is_served)
    for path in write(evaluation, folder, task, config=asdict(settings), source=source()._asdict()):
        print(f"wrote {path}")
    if settings.table_episodes:
        write_tables(recorder.tables, folder)
    if settings.gif:
        seat = _seated(settings, _load(settings.policy_names[0], settings), games[0] if games else None)
        record_gif(*seat, settings.first_seed, Path(settings.gif))
        print(f"wrote {settings.gif}")


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
