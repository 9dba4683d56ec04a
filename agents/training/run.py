"""Trains one policy for all providers of a market and compares it with every baseline.

`learn_export_evaluate` shows a whole run. `wwwserve train --help` says how to call it; from Python,
`train(configure(RunConfig, ["env=paper-2", "agents=ppo"]))`. Slow imports follow after the settings are checked.
"""

import os
import re
import shlex
import shutil
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, cast

import hydra
import yaml
from hydra.core.hydra_config import HydraConfig
from hydra.errors import CompactHydraException
from omegaconf import DictConfig

from wwwserve.agents.atomic_io import write_whole
from wwwserve.agents.signals import exit_status, interrupt_on_sigterm
from wwwserve.agents.training.settings import Agents, Fixed, Learner, MappoLearner, QuoteSearch, Tracking
from wwwserve.conf import FOLDER, ConfigError, read_yaml
from wwwserve.conf.command_line import parser
from wwwserve.conf.compose import checked, configure, configure_each, force, options_of, readable, text_of
from wwwserve.conf.run_folder import new_folder
from wwwserve.conf.validation import NONE, warn_once
from wwwserve.envs.config_files import Simulation, scenario
from wwwserve.former_names import former_defaults, restore
from wwwserve.market.market_config import Range
from wwwserve.market.quote_function import QuoteFunction

if TYPE_CHECKING:
    from wwwserve.agents.evaluation.results import Evaluation
    from wwwserve.agents.policies.export import Origin
    from wwwserve.agents.policies.policy import LoadedPolicy
    from wwwserve.agents.training.loop import Checkpoint, Trained
    from wwwserve.agents.training.tracker import Tracker
    from wwwserve.envs.batch import BatchedMarket
    from wwwserve.envs.scenario import Scenario
    from wwwserve.market.market_config import MarketConfig

STOPPED = 130
"""Exit code of a run that was stopped from the keyboard."""
METRICS = "metrics.csv"
ELASTIC_BASELINES = ("least_requests", "constant:4-1-4", "paper", "random")
"""What a run in an elastic market is compared with beside the autoscalers; the constant is the best in the default scenario."""
FLEET_BASELINES = ("tuned_autoscaler", "always_on", "random")
"""Behind a front door with a target, beside its own rules. A load balancer would replace the front door, and its reward."""
CURVE_BASELINES = ("tuned_autoscaler", "hpa", "always_on")
ABOUT = "Train, evaluate and export a policy for providers in an open market of LLM services."
EXAMPLES = {
    "": "train PPO in the default market, compare with every baseline",
    "env=paper-2 agents=maskable_ppo": "another scenario, another learner",
    "agents=paper tracking=none": "evaluate the paper's rules; nothing to learn",
    "market.duel_rate=0.2 agents.steps=2_000_000": "other values; --cfg job prints them all",
    "-m seed=0,1,2 hydra/launcher=joblib": "several runs in parallel; sequential without joblib",
    "resume=runs/wwwserve/ppo/2026-01-31_12-00-00_s0": "resume from a run's checkpoint",
}


@dataclass(frozen=True, kw_only=True)
class RunConfig(Simulation):
    """conf/config.yaml and the files of its groups."""

    seed: Annotated[int, Range(0, 2**31 - 1, "")]
    name: str | None
    resume: str | None
    output: str | None
    eval_seeds: Annotated[int, Range(2, 100_000, "seeds")]
    eval_first_seed: Annotated[int, Range(0, 2**31 - 1, "")]
    agents: Agents
    tracking: Tracking
    mixture: tuple[str, ...] = ()
    quote_search: QuoteSearch | None = None
    curve_seeds: Annotated[int, Range(0, 100_000, "seeds")] = 0

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.quote_search and self.quote_search.share is None:
            object.__setattr__(self, "quote_search", replace(self.quote_search, share=0.0 if self.market.elastic else 0.5))
        function = self.env.reward.function
        if function and not isinstance(function, str):
            raise ValueError(f"env.reward.function must be package.module:name, which a run can record, got {function!r}")
        if self.seed == self.eval_first_seed:
            raise ValueError(f"seed must differ from eval_first_seed, got {self.seed} for both")
        if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]*", self.title):
            raise ValueError(f"name must be letters, digits, '.', '_' and '-', since it names a folder; got {self.title}")
        try:
            _ = self.training_env
        except ValueError as error:
            raise ValueError(f"agents.decision_interval_s does not fit the scenario: {error}") from None
        if self.mixture and isinstance(self.agents, MappoLearner):
            raise ValueError(f"mixture needs a critic of single providers, got agents={self.agents.name}; use agents=ppo")
        for name in (*self.mixture, *((self.quote_search and self.quote_search.mixture) or ())):
            if (got_s := scenario(name).horizon_s) != self.env.horizon_s:
                raise ValueError(f"mixture needs the horizon_s of env, {self.env.horizon_s:g}, got {got_s:g} in {name}; change one")

    @property
    def title(self) -> str:
        """Name of the run and of its policy."""
        return self.name or f"{self.agents.name}_{self.env.name}"

    @property
    def baselines(self) -> list[str]:
        """The policies that the run is compared with."""
        from wwwserve.agents.policies.registry import ELASTIC_KINDS, FLEET_KINDS, KINDS

        if self.env.front_door and self.env.front_door.target:
            return [*FLEET_KINDS, *FLEET_BASELINES]
        for_sessions = ("cache_aware", "sticky")  # without sessions both equal least_requests
        names = [*ELASTIC_KINDS, *ELASTIC_BASELINES, "cache_aware"] if self.market.elastic else KINDS
        return [name for name in names if self.env.has_sessions or name not in for_sessions]

    @property
    def training_env(self) -> "Scenario":
        """The scenario with the learner's decision interval."""
        asked_s = self.agents.decision_interval_s if isinstance(self.agents, Learner) else None
        return self.env if asked_s is None else replace(self.env, decision_interval_s=asked_s)

    @property
    def training_market(self) -> "MarketConfig":
        """The terms with the learner's limit on what work may cost, which only markets without quotes take."""
        most = self.agents.most_losses if isinstance(self.agents, Learner) else None
        return self.market if most is None or self.market.quote_peers else replace(self.market, most_losses=most)

    def training_batch(self, seed: int, threads: int) -> "BatchedMarket":
        """Make the networks in which the learner learns."""
        from wwwserve.envs.batch import announce_compilation
        from wwwserve.envs.mixture import Mixture

        assert isinstance(self.agents, Learner)
        announce_compilation()
        batches = self._batches(
            networks=self.agents.networks, seed=seed, stagger=True, copies=self.agents.same_demand, threads=threads
        )
        for batch in batches:
            batch.set_quote(self._first_quote())
        return cast("BatchedMarket", Mixture(batches)) if self.mixture else batches[0]

    def learn_quote(self, trained: "Trained", threads: int) -> QuoteFunction:
        """Learn the quote function that goes with trained levels, if the market has quotes."""
        from wwwserve.agents.policies.export import ActorPolicy, actor_of
        from wwwserve.agents.training.quote_search import search

        settings = self.quote_search
        if settings is None or not settings.share or not self.market.quote_peers:
            return self._first_quote()
        markets = self._batches(
            settings.mixture, networks=2 * settings.pairs, seed=2**32 + self.seed, copies=2, autoreset=False, threads=threads
        )
        levels = ActorPolicy(actor_of(trained.policy, self.title), self.seed)
        return search(markets, levels, self._first_quote(), settings, int(settings.share * trained.steps), self.seed)

    def _batches(self, mixture: Sequence[str] | None = None, **arguments: int) -> "list[BatchedMarket]":
        """Make a batch of each training scenario, with the decision interval and the reward of `env`."""
        first = self.training_env
        others = [
            replace(scenario(name), decision_interval_s=first.decision_interval_s, reward=first.reward)
            for name in (self.mixture if mixture is None else mixture)
        ]
        return [Simulation(env=env, market=self.training_market).batch(**arguments) for env in (first, *others)]

    def _first_quote(self) -> QuoteFunction:
        from wwwserve.agents.policies.policy import load

        start = self.agents.warm_start if isinstance(self.agents, Learner) else None
        start = (self.quote_search and self.quote_search.start) or start
        return QuoteFunction(load(start).quote.weights) if start else QuoteFunction()


@dataclass(frozen=True)
class Result:
    name: str
    folder: Path  # of the run
    policy: Path | None  # folder of the exported policy; None without training
    agent_steps: int
    wall_s: float  # of learning
    subject: str  # name of the run's policy in `evaluation`
    evaluation: "Evaluation"

    @property
    def score(self) -> float:
        """SLO attainment of the run's own policy: what a sweeper maximises."""
        found = self.evaluation.estimate(self.subject, "slo_attainment")
        assert found is not None, "an episode without a due request is refused by the evaluation"
        return found.point


def train(
    run: RunConfig,
    folder: Path | None = None,
    watch: Callable[[Mapping[str, float], int], None] | None = None,
    command: str | None = None,
) -> Result:
    """Do one run: train where there is something to learn, export, evaluate beside every baseline, log.

    folder   of the run, for checkpoint, metrics, curves and report; None: runs/NAME/TIME
    watch    called with the metrics and agent-steps of each log entry; an exception ends the run
    command  that does this run again, for the policy's card
    errors   ConfigError, CheckpointError, LearningError; a failed run is marked so in its tracker
    """
    _check_fits(run)
    run = _keep_shipped_policy(run)
    resumed = None
    if run.resume:
        from wwwserve.agents.training.loop import read_checkpoint

        resumed = read_checkpoint(Path(run.resume))
    folder = folder or new_folder(f"runs/{run.title}", f"_s{run.seed}")
    folder.mkdir(parents=True, exist_ok=True)
    if not resumed:  # else an earlier run there left what this one continues
        (folder / METRICS).unlink(missing_ok=True)
    tracker = _open_tracker(run, folder, resumed.tracker_id if resumed else None)
    if watch:
        from wwwserve.agents.training.tracking import WatchedTracker

        tracker = WatchedTracker(tracker, watch)
    failed = True
    try:
        with interrupt_on_sigterm(), _torch_cache(folder / "torch"):
            result = learn_export_evaluate(run, folder, tracker, resumed, command)
        failed = False
        return result
    finally:
        tracker.finish(failed=failed)


def learn_export_evaluate(
    run: RunConfig, folder: Path, tracker: "Tracker", resumed: "Checkpoint | None", command: str | None
) -> Result:
    """The whole run: make the environment, learn, export, evaluate."""
    from wwwserve.agents.evaluation.evaluate import evaluate_in
    from wwwserve.agents.policies.policy import load, load_trained
    from wwwserve.agents.policies.registry import folder_of

    write_whole(folder / "config.yaml", yaml.safe_dump(asdict(run), sort_keys=False).encode())
    policy, steps, wall_s = None, 0, 0.0
    if isinstance(run.agents, Learner):
        from wwwserve.agents.policies.export import add_scores, export

        seed = 2**31 + (run.seed + resumed.steps) % 2**31 if resumed else run.seed  # a resumed run gets episodes of no other
        batch = run.training_batch(seed, os.cpu_count() or 1)
        trained, quote = _learn(run, run.agents, batch, tracker, seed=seed, folder=folder, resumed=resumed)
        policy = export(trained.policy, Path(run.output or folder) / run.title, _origin(run, trained, quote, tracker, command))
        subject = load_trained(policy, sample_seed=run.eval_first_seed)  # as `wwwserve evaluate` draws
        steps, wall_s = trained.steps, trained.wall_s
    elif isinstance(run.agents, Fixed):
        subject = replace(load(f"constant:{run.agents.accept}-{run.agents.forward}-{run.agents.commit}"), name="constant")
    else:
        subject = load(run.agents.name, seed=run.eval_first_seed)

    baselines = [load(name, seed=run.eval_first_seed) for name in run.baselines if name != subject.name]
    evaluation = evaluate_in(run, [subject, *baselines], run.eval_seeds, run.eval_first_seed)
    _report(run, evaluation, subject, folder, tracker, steps)
    if policy:
        add_scores(policy, evaluation.card_scores())
        metadata = {"env": run.env.name, "agent_steps": steps, "scores": evaluation.card_scores()}
        tracker.artifact(policy, f"policy-{run.title}", metadata, steps)
        print(f"policy: {policy}")
        if (other := folder_of(run.title)) and other.resolve() != policy.resolve():
            print(f"select it by this path: the name {run.title} alone means {other}")
    return Result(run.title, folder, policy, steps, wall_s, subject.name, evaluation)


def _learn(
    run: RunConfig, settings: Learner, batch: "BatchedMarket", tracker: "Tracker", *, folder: Path, **start: Any
) -> "tuple[Trained, QuoteFunction]":
    """Learn the levels, then the quote function, and draw the curves; `start` is the seed and the checkpoint to resume."""
    import torch

    from wwwserve.agents.evaluation.plots import draw_curves
    from wwwserve.agents.training import curve

    threads = torch.get_num_threads()
    if run.market.elastic and run.curve_seeds:
        interval_s = run.training_env.decision_interval_s
        baselines = run.baselines[:2] if run.env.front_door else CURVE_BASELINES
        start["on_checkpoint"] = curve.LearningCurve(run, run.curve_seeds, baselines, interval_s, tracker)
        settings = replace(settings, checkpoint_every=min(settings.checkpoint_every, max(1, settings.steps // curve.POINTS)))
    try:
        trained = learner_of(settings)(batch, settings, tracker, folder=folder, probe=partial(_reward_parts, run, batch), **start)
        began_s = time.perf_counter()
        quote = run.learn_quote(trained, os.cpu_count() or 1)
    finally:  # a run that is stopped has its curves, too
        torch.set_num_threads(threads)
        draw_curves(folder / METRICS, folder / "curves.png")
    if "on_checkpoint" in start and (folder / "curves.png").exists():
        tracker.picture("curve/all", folder / "curves.png", trained.steps)
    return replace(trained, wall_s=trained.wall_s + time.perf_counter() - began_s), quote


def _reward_parts(run: RunConfig, batch: "BatchedMarket") -> dict[str, float]:
    """Return the terms of the mean reward of the last step."""
    terms = batch.reward_terms
    return {f"reward_{name}": float(terms[name].mean()) for name in terms.dtype.names or () if name != "gpu" or run.market.elastic}


def _origin(run: RunConfig, trained: "Trained", quote: QuoteFunction, tracker: "Tracker", command: str | None) -> "Origin":
    from wwwserve.agents.git_info import source
    from wwwserve.agents.policies.export import Origin

    return Origin(
        config=asdict(run),
        seeds={"train": run.seed, "evaluation": [run.eval_first_seed, run.eval_seeds]},
        source=source(),
        agent_steps=trained.steps,
        wall_s=trained.wall_s,
        wandb=tracker.where if tracker.where and tracker.where.startswith("http") else tracker.id,
        command=command or f"wwwserve train env={run.env.name} agents={run.agents.name} seed={run.seed}  # with the config below",
        scores={},
        quote_weights=quote.weights,
    )


def learner_of(settings: Learner) -> Callable[..., "Trained"]:
    """Return the training function of a learner."""
    if isinstance(settings, MappoLearner):
        from wwwserve.agents.training import mappo

        return mappo.learn
    from wwwserve.agents.training import ppo
    from wwwserve.envs.sb3 import MarketVecEnv

    return lambda batch, *settings_and_tracker, **run: ppo.learn(MarketVecEnv(batch), *settings_and_tracker, **run)


def _report(
    run: RunConfig, evaluation: "Evaluation", subject: "LoadedPolicy", folder: Path, tracker: "Tracker", steps: int
) -> None:
    """Show the comparison in the terminal, write it to the run's folder, and log it."""
    from wwwserve.agents.evaluation.evaluate import write
    from wwwserve.agents.evaluation.results import ResultsTable, show
    from wwwserve.agents.git_info import source

    show(ResultsTable(evaluation, subject.name))
    write(evaluation, folder, config=asdict(run), source=source()._asdict())
    print(f"report: {folder / 'report.png'}, and evaluation.json beside it")
    found = evaluation.summary(subject.name)
    tracker.log({f"eval/{name}": estimate.point for name, estimate in found.items() if estimate}, steps)
    tracker.table("eval/scores", *evaluation.rows(), steps)
    tracker.picture("eval/report", folder / "report.png", steps)


def _keep_shipped_policy(run: RunConfig) -> RunConfig:
    """Rename a run whose default name would replace the shipped policy of another market."""
    from wwwserve.agents.policies import registry

    shipped = registry.ROOT / registry.FOLDER / run.title
    if run.name or not run.output or Path(run.output, run.title).resolve() != shipped or not shipped.is_dir():
        return run
    trained_in = read_yaml(shipped / registry.CARD_FILE).get("config", {}).get("market", {})
    market = _kind_of_market(asdict(run.market))
    if market == _kind_of_market(trained_in):
        return run
    name = f"{run.title}_{market}"
    warn_once(f"name: using {name}, since {shipped} is the policy of another market; to replace that one, set name={run.title}")
    return replace(run, name=name)


def _kind_of_market(terms: Mapping[str, Any]) -> str:
    if terms.get("elastic"):
        return "elastic"
    return "quotes" if terms.get("quote_peers") else "wwwserve"


def _check_fits(run: RunConfig) -> None:
    """Refuse, before it trains, a run that has no demand or does not fit in memory."""
    from wwwserve.agents.evaluation.episodes import check_size
    from wwwserve.agents.policies.registry import KINDS
    from wwwserve.envs import memory, tables
    from wwwserve.market.observation import OBSERVATION_SIZE

    check_size(run, "eval_seeds", run.eval_seeds, 1 + len(KINDS))
    if isinstance(run.agents, Learner):
        rollout = 3 * 4 * OBSERVATION_SIZE * run.agents.rollout * run.env.population  # float32, copied twice for minibatches
        network = tables.network_bytes(run.env, run.market, run.profiles, record=False)
        memory.require(f"with agents.rollout={run.agents.rollout}, agents.networks", run.agents.networks, network + rollout)


@contextmanager
def _torch_cache(folder: Path) -> Iterator[None]:
    """Put torch's cache into a folder that is removed at the end."""
    before = os.environ.get("TORCHINDUCTOR_CACHE_DIR")
    if before is None:
        os.environ["TORCHINDUCTOR_CACHE_DIR"] = str(folder)
    try:
        yield
    finally:
        if before is None:
            os.environ.pop("TORCHINDUCTOR_CACHE_DIR", None)
            shutil.rmtree(folder, ignore_errors=True)


def _open_tracker(run: RunConfig, folder: Path, resumed_id: str | None) -> "Tracker":
    from wwwserve.agents.git_info import source
    from wwwserve.agents.training.tracker import Run
    from wwwserve.agents.training.tracking import MetricsFile, WatchedTracker, open_tracker

    about = Run(
        name=f"{run.title}_s{run.seed}",
        group=run.env.name,
        job_type="train" if isinstance(run.agents, Learner) else "eval",
        tags=(run.env.name, run.agents.name),
        config=asdict(run),
        source=source(),
        resumed_id=resumed_id,
    )
    return WatchedTracker(open_tracker(run.tracking, folder, about), MetricsFile(folder / METRICS).log)


def main(arguments: Sequence[str] | None = None, command: str = "wwwserve train") -> None:
    """Run the command line; a wrong setting is refused before anything heavy is loaded, with exit code 2."""
    line = parser(command, ABOUT, EXAMPLES)
    line.add_argument("-m", "--multirun", action="store_true", help="a run for each combination of KEY=VALUE,VALUE,...")
    line.add_argument("--cfg", choices=["job"], help="print every value, and run nothing")
    given = line.parse_intermixed_args(arguments)
    try:
        overrides = resumed(given.overrides)
        runs = list(configure_each(RunConfig, overrides)) if given.multirun else [configure(RunConfig, overrides)]
        for run in () if given.cfg else runs:
            _check_fits(run)
    except ConfigError as error:
        line.exit(2, f"{error}\n")
    if given.cfg:
        print(yaml.safe_dump(asdict(runs[0]), sort_keys=False), end="")
        return
    sweep = _sweep(overrides) if given.multirun else []
    sys.argv = [sys.argv[0], *sweep, *map(force, overrides)]  # Hydra's launchers and sweepers have no other public entry
    try:
        hydra.main(version_base="1.3", config_path=str(FOLDER), config_name="config")(job)()
    finally:
        if sweep:
            from wwwserve.agents.evaluation.results import show, sweep_table

            show(sweep_table(Path(text_of(sweep[-1]))))


def _sweep(overrides: Sequence[str]) -> list[str]:
    """Tell Hydra to do several runs, in a folder that is known here, each named by what differs between them."""
    options = options_of(overrides)
    same = [key for key, values in options.items() if len(values) == 1]
    folder = text_of(options["hydra.sweep.dir"][0]) if "hydra.sweep.dir" in options else new_folder("runs/sweeps")
    exclude = f"hydra.job.config.override_dirname.exclude_keys=[{','.join(same)}]"
    return ["--multirun", exclude, readable(f"hydra.sweep.dir={folder}")]


def resumed(overrides: Sequence[str]) -> list[str]:
    """Prepend the overrides of the run that `resume=PATH` names; `overrides` take precedence.

    errors   ConfigError when PATH does not exist, or was not started from the command line
    """
    keys = {override.lstrip("+~").partition("=")[0]: override for override in overrides}
    path = Path(text_of(keys["resume"]) if "resume" in keys else "null")
    if str(path) in {"null", NONE}:
        return list(overrides)
    if not path.exists():
        raise ConfigError(f"command line: resume must be a checkpoint or a run's folder, and {path} does not exist")
    folder = path if path.is_dir() else path.parent
    earlier = folder / ".hydra" / "overrides.yaml"
    if not earlier.exists() and (folder / "config.yaml").exists() and not {"env", "agents"} <= keys.keys():
        text = "has no .hydra/overrides.yaml, so its settings are unknown; name env, agents and the rest of its config.yaml"
        raise ConfigError(f"command line: resume: {folder} {text}")
    lines = yaml.safe_load(earlier.read_text(encoding="utf-8")) if earlier.exists() else []
    lines = [line for line in lines if line.lstrip("+~").partition("=")[0] not in keys] + list(overrides)
    if not (folder / "config.yaml").exists():
        return lines
    return [*former_defaults(read_yaml(folder / "config.yaml"), asdict(configure(RunConfig, lines)), lines, keys), *lines]


def job(config: DictConfig) -> float:
    """Do one run under Hydra; returns its score. A multirun continues after a failed run."""
    from wwwserve.agents.training.loop import CHECKPOINT_FILE, CheckpointError, LearningError

    folder = Path(HydraConfig.get().runtime.output_dir)
    try:
        words = [override.lstrip("+") for override in HydraConfig.get().overrides.task if not override.startswith("++resume=")]
        return train(checked(RunConfig, config, HydraConfig.get()), folder, command=shlex.join(["wwwserve", "train", *words])).score
    except (ConfigError, CheckpointError, LearningError) as error:
        raise CompactHydraException(str(error)) from None
    except KeyboardInterrupt as stop:
        way_on = f"; resume with: wwwserve train {shlex.quote(f'resume={folder}')}" if (folder / CHECKPOINT_FILE).exists() else ""
        sys.stderr.write(f"stopped{way_on}\n")
        sys.exit(exit_status(stop))


restore(__name__)
if __name__ == "__main__":
    from wwwserve.agents.training import run  # what lives in __main__ reaches the processes of a parallel multirun as a broken copy

    run.main()
