"""Makes the entries of a benchmark: small files with what one policy, or one training, has reached in each episode of a task."""

import io
import json
import os
import re
import shlex
import tempfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, redirect_stderr, suppress
from dataclasses import asdict, dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

from wwwserve.agents.evaluation.drift_check import DriftCheck
from wwwserve.agents.evaluation.episodes import Settings, Simulation
from wwwserve.agents.evaluation.metrics import FIRST_SEED, PROTOCOL_VERSION
from wwwserve.agents.evaluation.results import rounded
from wwwserve.agents.evaluation.scoring import lineup_of, score
from wwwserve.agents.evaluation.suite import Entrant, file_digests, input_digests, with_market
from wwwserve.agents.fingerprint import SOURCES, TRAINING_SOURCES, UNUSED, fingerprint, named_contents, settings_of, without_unused
from wwwserve.agents.git_info import source
from wwwserve.agents.jobs import digest
from wwwserve.agents.policies.registry import folder_of, names_path
from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.agents.training.stored.stored_defaults import unrecorded_defaults
from wwwserve.atomic_io import write_results
from wwwserve.conf import ConfigError
from wwwserve.conf.compose import as_overrides, configure, key_of
from wwwserve.errors import warn_once
from wwwserve.market.market_config import Range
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
UNUSED_IN_0_8 = UNUSED | {"any_hour": (False,), "zero_gaps": (False,)}
"""The digests of 0.9.0 include these two defaults, and those of 0.8.0 do not."""


@dataclass(frozen=True)
class Task:
    """A market in which policies are scored."""

    question: str
    set: list[str]  # overrides that make the market
    episodes: Annotated[int, Range(2, 100_000, "episodes")]
    train: list[str] | None = None  # overrides of a training; null = `set`
    best_constant: str | None = None  # of all constant actions, found on other episodes
    # policy of all providers but the first, whose welfare is then the score, or several in turn; null = all play the entrant
    others: str | list[str] | None = None
    common_constant: str | None = None  # the best constant action over all tasks of the benchmark, found likewise

    def __post_init__(self) -> None:
        if self.others is not None and not self.others:
            raise ValueError(f"others must name a policy, got {self.others!r}; leave it out to let all providers play the entrant")

    @property
    def population(self) -> list[str]:
        return [self.others] if isinstance(self.others, str) else self.others or []

    @cached_property
    def simulation(self) -> Settings:
        return configure(Settings, with_market(self.set), "evaluate")

    def without_standby(self) -> Task:
        """Return the task as 0.18.0 and earlier played it, unless it sets that term itself."""
        if not self.simulation.market.standby or "market.standby" in map(key_of, self.set):
            return self
        off = "market.standby=0"
        return replace(self, set=[*self.set, off], train=self.train and [*self.train, off])


def settings_digest(simulation: Simulation, episodes: int, entrant: object) -> str:
    """Name the settings of an entry, so that entries of other settings are never mixed with it."""
    return digest(without_unused([PROTOCOL_VERSION, *simulation_inputs(simulation), episodes, entrant]), ())


def former_settings_digest(simulation: Simulation, episodes: int, entrant: object) -> str:
    """Name the same settings as release 0.8.0 did."""
    return digest(without_unused([PROTOCOL_VERSION, *simulation_inputs(simulation), episodes, entrant], UNUSED_IN_0_8), ())


def overrides_of_entries(run: RunConfig, overrides: tuple[str, ...], task: Task, paths: Iterable[Path]) -> tuple[str, ...]:
    """Add the defaults with which a learner's stored entries were trained, so that its new seeds are comparable."""
    stored = {read_entry(path)["settings"] for path in paths}
    unset = run.defaults.filled if run.defaults else {}
    for defaults in ({}, *unrecorded_defaults({})) if stored else ():
        former = (*as_overrides({key: value for key, value in defaults.items() if key in unset}), *overrides)
        with suppress(ConfigError):  # they may not suit this learner
            depends = training_inputs(configure(RunConfig, former))
            if stored & {name(task.simulation, task.episodes, depends) for name in (settings_digest, former_settings_digest)}:
                return former
    return overrides


def simulation_inputs(simulation: Simulation) -> list[Any]:
    """List what results in a market depend on; max_requests and max_duels stand for the slots."""
    env = {key: value for key, value in asdict(simulation.env).items() if key not in {"request_slots", "duel_slots", "pool_shares"}}
    if simulation.env.limits.is_default:  # as in releases without them
        del env["limits"]
    return [env, asdict(simulation.market), *input_digests(simulation)]


def training_inputs(run: RunConfig) -> list[Any]:
    search = [asdict(run.quote_search)] if run.quote_search and run.market.quote_peers else []
    agents = asdict(run.agents) | ({} if run.market.quote_peers else {"imitation": None})
    return [*simulation_inputs(run), agents, *search, *run.mixture]


def load_population(names: Sequence[str]) -> "list[LoadedPolicy]":
    from wwwserve.agents.policies.policy import load

    return [load(name, seed=FIRST_SEED + index) for index, name in enumerate(names)]


def population_facts(task: Task) -> dict[str, str]:
    """Check a task's population, and identify it for an entry."""
    from wwwserve.agents.policies.policy import load

    if not task.others:
        return {}
    lineup_of(load_population(task.population), {0: load(ALONE)}, task.simulation.env.population)
    return {"others": digest([[name, file_digests(Entrant(name))] for name in task.population], ())}


def play(simulation: Simulation, policy: "LoadedPolicy", episodes: int, others: str | list[str] | None = None) -> dict[str, Any]:
    """Play the first episodes of the protocol; returns the welfare of each, and sums over all. `others` is as in Task."""
    population = load_population([others] if isinstance(others, str) else others) if others else []
    seats, scored = ({0: policy}, 1) if others else ({}, None)
    drift = DriftCheck()
    played = score(simulation, population or policy, episodes, FIRST_SEED, own=seats, on_install=drift.watch)
    drift.warn()
    own, counts = played.first(scored), played.counters
    plain = {"attainment": own.attainment, "gpu_cost": own.gpu_cost}
    return {
        "welfare": rounded(own.welfare.round(3)),
        **{name: rounded(values.round(4)) for name, values in plain.items() if simulation.market.elastic},
        "hosted": int(counts["offers_received"].sum() - counts["offers_declined"].sum()),
        "careless": int(counts["careless_answers"].sum()),
        "duels": int(counts["duels_won"].sum()),
    }


def file_name(name: str) -> str:
    return re.sub(r"[^\w-]", "_", name)


def read_entry(path: Path) -> dict[str, Any]:
    try:
        entry = json.loads(path.read_text(encoding="utf-8"))
    except ValueError:
        entry = None
    if not isinstance(entry, dict) or not {"name", "settings", "welfare"} <= entry.keys():
        raise ConfigError(f"{path}: is not a benchmark entry; delete it and run wwwserve benchmark again")
    return entry


class Refusals:
    """Collects the stored entries that stand in a command's way, so that one error names them all."""

    def __init__(self) -> None:
        self._by_place: dict[str, str] = {}

    @contextmanager
    def collecting(self) -> Iterator[None]:
        try:
            yield
        except ConfigError as error:
            self._by_place.setdefault(str(error).partition(": ")[0], str(error))

    def raise_any(self) -> None:
        if self._by_place:
            raise ConfigError("\n".join(self._by_place.values()))


def check_entry(path: Path, facts: Mapping[str, Any]) -> None:
    """Raise ConfigError if `path` holds an entry of other settings."""
    entry = read_entry(path) if path.exists() else {}
    if any(entry[key] != facts.get(key) for key in ("settings", "others", "fingerprint") if key in entry):
        to_show = "; learners=[] shows the stored training runs as they are" if "seed" in entry else ""
        raise ConfigError(f"{path}: was made with other settings, weights or user files; delete it, or set output=FOLDER{to_show}")


def is_missing(path: Path, facts: Mapping[str, Any], task: Task, depends: object, run: RunConfig | None = None) -> bool:
    """Whether an entry has yet to be made; ConfigError where one of other settings has its name. Former digests count as equal."""
    entry = read_entry(path) if path.exists() else {}
    former = {"settings": former_settings_digest(task.simulation, task.episodes, depends)}
    if run and entry:
        former["fingerprint"] = former_fingerprint(task, run)
    check_entry(path, {**facts, **{key: value for key, value in former.items() if entry.get(key) == value}})
    return not path.exists()


def fingerprints(task: Task, entrant: object, *, is_trained: bool) -> dict[str, Any]:
    """Identify an entry's inputs, its market, and our source, which may change without effect on the result."""
    market = fingerprint(simulation_inputs(task.simulation), sources=())
    return {
        "fingerprint": fingerprint(market, entrant, list(named_contents(task.population)), sources=()),
        "market_fingerprint": market,
        "standby": task.simulation.market.standby,
        "source_fingerprint": fingerprint(sources=TRAINING_SOURCES if is_trained else SOURCES),
    }


def former_fingerprint(task: Task, run: RunConfig) -> str:
    """Identify a training as release 0.9.0 did, which had no finetune.keep_limits."""
    settings = settings_of(run)
    if run.finetune and not run.finetune.keep_limits:
        del settings["finetune"]["keep_limits"]
    return str(fingerprints(task, settings, is_trained=True)["fingerprint"])


def check_folder(folder: Path, task: Task, refusals: Refusals | None = None) -> None:
    """Check all entries that a task's table will show: refuse other markets and episodes, and warn of other source."""
    current = {is_trained: fingerprints(task, None, is_trained=is_trained) for is_trained in (False, True)}
    way_out = f"delete {folder}, or set output=FOLDER"
    commits, collected = [], refusals or Refusals()
    for path in sorted(folder.glob("*.json")):
        entry = read_entry(path)
        facts, episodes = current["seed" in entry], len(entry["welfare"])
        if entry.get("market_fingerprint") not in {None, facts["market_fingerprint"]}:
            raise ConfigError(f"{path}: was made with other settings, weights or user files of the market; {way_out}")
        with collected.collecting():
            if episodes != task.episodes:
                rule = f"was made with other settings: {episodes} episodes, not {task.episodes}"
                raise ConfigError(f"{path}: {rule}; set episodes={episodes}, delete it, or set output=FOLDER")
        if entry.get("source_fingerprint") != facts["source_fingerprint"]:
            commits.append((entry.get("commit") or "unknown")[:7])
    if refusals is None:
        collected.raise_any()
    if commits:
        origin = f"another version of wwwserve (commit {', '.join(sorted(set(commits)))})"
        warn_once(f"{folder}: {len(commits)} entries come from {origin} and may be stale; to score them again, {way_out}")


def origin_of(name: str, path: Path) -> dict[str, str]:
    """Say where the policy of an entry is, as seen from the entry's folder, and what it holds. A rule has no files."""
    folder = folder_of(name)
    if folder is None:
        return {}
    place = os.path.relpath(folder.resolve(), path.parent.resolve()) if names_path(name) else folder.name
    return {"policy": place, "policy_digest": _digest_of(folder)}


def _digest_of(folder: Path) -> str:
    return fingerprint(list(named_contents(str(folder.resolve()))), sources=())


def is_stale(entry: Mapping[str, Any], folder: Path) -> bool:
    """Return whether an entry's policy has been exported again. Entries up to 0.16.0 do not say where it is."""
    if "policy" not in entry:
        return False
    policy = folder / entry["policy"] if (folder / entry["policy"]).is_dir() else folder_of(entry["policy"])
    with suppress(ConfigError):
        return policy is not None and policy.is_dir() and _digest_of(policy) != entry["policy_digest"]
    return False


def _scores(task: Task, policy: "LoadedPolicy") -> dict[str, Any]:
    played = play(task.simulation, policy, task.episodes, task.others)
    return played | ({"learned_quote": policy.has_learned_quote} if task.simulation.market.quote_peers else {})


def enter_policy(name: str, task: Task, facts: Mapping[str, Any], path: Path) -> None:
    from wwwserve.agents.policies.policy import load

    origin = origin_of(name, path)
    played = _scores(task, load(name, seed=FIRST_SEED))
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
