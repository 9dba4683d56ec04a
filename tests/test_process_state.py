"""A call of a function of docs/api.md leaves the process as it found it."""

import gc
import logging
import os
import random
import re
import signal
import subprocess
import sys
import threading
import warnings
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import patch

import hydra
import matplotlib as mpl
import numpy as np
import pytest
import torch
import wandb
from hydra.core.config_store import ConfigStore
from hydra.core.global_hydra import GlobalHydra
from hydra.core.utils import JobRuntime
from hydra.version import VersionBase
from omegaconf import OmegaConf
from omegaconf.basecontainer import BaseContainer
from wandb.sdk import wandb_setup

import wwwserve
from wwwserve.agents.training import process_state
from wwwserve.conf import FOLDER

TINY = "env=tiny market=wwwserve eval_seeds=2 curve_seeds=0"
LEARN = "agents.steps=384 agents.networks=4 agents.rollout=8 agents.minibatch=64"
NOT_CALLED = {"ConfigError", "PolicyError", "Sale", "Offer", "Policy", "MarketTorchEnv", "MarketTask"}
NOT_CALLED |= {"AT", "HEAD_TABLE", "LEVELS", "QuoteFeatures", "noop_where_masked", "with_assumed_prices"}
NOT_CALLED |= {"Actor", "Agents", "Learner", "Trained", "TrainingBatch", "TrainingLoop", "learner_of"}
NOT_CALLED |= {"chosen", "masked_log_probs", "sample_action"}
"""Errors, records and a protocol; what needs TorchRL; and parts that a policy or `train` calls."""


def state() -> dict[str, Any]:
    loggers = [logging.root, *(logging.getLogger(name) for name in ("torch", "torch.onnx", "wwwserve", "hydra"))]
    session = wandb_setup.singleton()
    return {
        "random": hash(random.getstate()),
        "numpy": hash(repr([np.asarray(part).tolist() for part in np.random.get_state()])),  # noqa: NPY002
        "numpy's options": (np.geterr(), np.get_printoptions()),
        "torch": hash(torch.get_rng_state().numpy().tobytes()),
        "torch's threads": torch.get_num_threads(),
        "torch's flags": (torch.is_grad_enabled(), torch.get_default_dtype(), torch.are_deterministic_algorithms_enabled()),
        "torch's backends": (torch.backends.mkldnn.enabled, torch.backends.cudnn.deterministic, torch.backends.cudnn.benchmark),
        "torch's checks": torch.distributions.Distribution._validate_args,
        **{f"${name}": value for name, value in os.environ.items()},
        "folder": Path.cwd(),
        "sys": (list(sys.path), list(sys.argv), sys.stdout, sys.stderr, sys.exit, sys.excepthook),
        "signals": [signal.getsignal(number) for number in signal.Signals],
        "gc": (gc.isenabled(), gc.get_threshold()),
        "logging": [(one.level, list(one.handlers), list(one.filters), one.disabled, one.manager.disable) for one in loggers],
        "warnings": (list(warnings.filters), warnings.showwarning),
        "matplotlib": dict(dict.items(mpl.rcParams)),
        "hydra": (GlobalHydra.instance(), GlobalHydra.instance().hydra, VersionBase.instance().version_base),
        "hydra's job": JobRuntime().get("name"),
        "hydra's store": repr(ConfigStore.instance().repo),
        "resolvers": dict(BaseContainer._resolvers),
        "wandb": (session.settings_if_loaded and session.settings.project, session.most_recent_active_run, wandb.run),
    }


@contextmanager
def unchanged() -> Iterator[None]:
    before = state()
    yield
    after = state()
    assert {key: (before.get(key), after.get(key)) for key in before | after if before.get(key) != after.get(key)} == {}


def train(overrides: str, **arguments: Any) -> Any:
    return wwwserve.train(wwwserve.configure(wwwserve.RunConfig, f"{TINY} {overrides}".split()), **arguments)


def draw() -> tuple[float, ...]:
    return random.random(), np.random.rand(), torch.rand(1).item()  # noqa: NPY002


def prune(_metrics: object, steps: int) -> None:
    if steps:
        raise InterruptedError


@pytest.fixture
def notebook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """A process with a Hydra program, a resolver and a thread count of its own, in which W&B is offline."""
    monkeypatch.chdir(tmp_path)
    variables = {name: value for name, value in os.environ.items() if not name.startswith("WANDB_")}
    variables |= {"WANDB_MODE": "offline", "WANDB_ERROR_REPORTING": "false"}
    variables |= {name: str(tmp_path / name) for name in ("NETRC", "WANDB_CONFIG_DIR")}
    variables |= dict.fromkeys(("WANDB_X_DISABLE_STATS", "WANDB_X_DISABLE_MACHINE_INFO"), "true")
    monkeypatch.setattr(VersionBase.instance(), "version_base", VersionBase.instance().version_base)
    wwwserve.configure(wwwserve.RunConfig)  # Hydra registers its resolvers
    threads = torch.get_num_threads()
    wandb.teardown()
    with (
        patch.dict(os.environ, variables, clear=True),
        patch.dict(BaseContainer._resolvers),
        hydra.initialize_config_dir(str(tmp_path), job_name="notebook", version_base="1.2"),
    ):
        OmegaConf.register_new_resolver("now", lambda: "noon", replace=True)
        torch.set_num_threads(3)
        yield
        wandb.teardown()
    torch.set_num_threads(threads)


@pytest.mark.e2e
@pytest.mark.usefixtures("notebook", "one_table_of_operators")
def test_every_documented_function_leaves_the_process_as_it_was(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wwwserve.RunConfig.baselines", ["random"])
    Path("mine.yaml").write_text((FOLDER / "tracking" / "none.yaml").read_text())
    actor, too_narrow = torch.nn.Linear(106, 20), torch.nn.Linear(106, 3)
    wwwserve.export(actor, "first")  # the libraries that it imports add warning filters
    called = set()

    def call(name: str, *args: Any, **kwargs: Any) -> Any:
        function = getattr(wwwserve, name)
        called.add(name)
        with unchanged():
            return function(*args, **kwargs)

    def play(env: Any) -> None:
        episode = call("play", "random", env)
        with unchanged():
            assert isinstance(episode, wwwserve.Episode)
            for actions in episode:
                env.step(actions)
            episode.metrics()

    tiny, terms, profiles = call("scenario", "tiny"), call("terms"), call("profiles")
    make = call("Simulation", env=tiny, market=terms).batch
    envs = [
        call(name, "tiny", market="wwwserve") for name in ("parallel_env", "env", "raw_env", "MarketParallelEnv", "MarketAECEnv")
    ]
    envs += [call("ProviderEnv", "tiny", others="random", market="wwwserve"), call("MarketVecEnv", make())]
    envs += [call("MarketVectorEnv", call("BatchedMarket", tiny, terms, profiles))]
    envs += [call("ProviderVecEnv", make(), others="random")]
    with unchanged():
        for env in envs:
            env.reset()
    play(envs[0])

    exported = call("export", actor, "second")
    policies = [call("load", "random"), call("load_trained", exported), call("ConstantPolicy", "one", (1, 1, 1))]
    assert isinstance(call("mix_policies", "random", {0: exported}, 2), wwwserve.LoadedPolicy)
    call("evaluate", partial(make, record=True, autoreset=False), policies, 2, 0)
    call("train", call("configure", wwwserve.RunConfig, f"{TINY} {LEARN} tracking=mine.yaml".split()))
    call("train", call("configure", wwwserve.RunConfig, f"{TINY} agents=random".split()))
    locked = wwwserve.ConstantPolicy("locked", (4, 1, 4))
    locked.lock = threading.Lock()  # so its responses are fitted in this process
    settings = ["env=tiny", "env.decision_interval_s=10", "effort=0.0001", "tracking=none"]
    assert isinstance(call("exploit", locked, settings), wwwserve.Exploitability)

    failures: list[tuple[type[Exception], Callable[[], object]]] = [
        (InterruptedError, lambda: train(f"{LEARN} agents=mappo", watch=prune)),
        (wwwserve.ConfigError, lambda: train("tracking=mine.yaml env=missing.yaml")),
        (wwwserve.ConfigError, lambda: train("agents=random tracking.mode=online")),  # there is no key
        (wwwserve.PolicyError, lambda: wwwserve.export(too_narrow, "third")),
    ]
    for error, fail in failures:
        with unchanged(), pytest.raises(error):
            fail()
    documented = set(re.findall(r"^::: wwwserve\.(\w+)", (Path(__file__).parents[1] / "docs" / "api.md").read_text(), re.MULTILINE))
    assert documented - NOT_CALLED == called | {"Episode", "Exploitability", "LoadedPolicy", "RunConfig"}


@pytest.mark.e2e
@pytest.mark.usefixtures("quick_training")
def test_the_draws_of_watch_are_the_callers_and_do_not_change_the_run(tmp_path: Path) -> None:
    draws = []
    with process_state.borrowed():
        expected = [draw() for _ in range(50)]
    plain = train(f"{LEARN} tracking=none", folder=tmp_path / "plain")
    watched = train(f"{LEARN} tracking=none", folder=tmp_path / "watched", watch=lambda *_: draws.append(draw()))
    assert len(draws) > 2 and [*draws, draw()] == expected[: len(draws) + 1]
    assert (plain.policy / "policy.onnx").read_bytes() == (watched.policy / "policy.onnx").read_bytes()


@pytest.mark.e2e
def test_the_imports_of_a_first_call_draw_no_random_number() -> None:
    program = "import random, wwwserve; s= random.getstate(); wwwserve.configure(wwwserve.RunConfig); assert s==random.getstate()"
    subprocess.run([sys.executable, "-c", program], check=True)


@pytest.mark.e2e
def test_a_first_export_sets_no_variable(tmp_path: Path) -> None:
    program = "import os, torch; from wwwserve import export; before = dict(os.environ); export(torch.nn.Linear(106, 20), 'mine')"
    variables = {name: value for name, value in os.environ.items() if name != "TORCHINDUCTOR_CACHE_DIR"}
    check = "assert dict(os.environ) == before and 'TORCHINDUCTOR_CACHE_DIR' not in before"
    subprocess.run([sys.executable, "-c", f"{program}; {check}"], check=True, cwd=tmp_path, env=variables)


def test_of_runs_that_overlap_the_last_restores_the_callers_generators() -> None:
    first, second = process_state.borrowed(), process_state.borrowed()
    before = random.getstate()
    for run in first, second:
        run.__enter__()
        random.seed(0)
    first.__exit__(None, None, None)
    assert random.random() == random.Random(0).random()
    second.__exit__(None, None, None)
    assert random.getstate() == before


@pytest.mark.e2e
@pytest.mark.usefixtures("notebook", "without_figures")
@pytest.mark.parametrize("setup", ["with a process", "without a process", "with an open run"])
def test_runs_follow_and_keep_the_setup_of_wandb(setup: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wwwserve.RunConfig.baselines", ["random"])
    if setup == "without a process":  # as after wandb.login
        wandb_setup.singleton().settings.project = "thesis"
    else:
        wandb.setup(wandb.Settings(project="thesis"))
    own = wandb.init() if setup == "with an open run" else None
    places = []

    def note(*_: object) -> None:
        run = wandb.setup().most_recent_active_run
        places.append((run.project, run.group, run.notes))

    for group in "ab":
        os.environ.update(WANDB_RUN_GROUP=group, WANDB_NOTES=group)
        with unchanged():
            train("agents=random", watch=note)
    assert places == [("thesis", "a", "a"), ("thesis", "b", "b")]
    if own:
        own.log({"later": 1})
        own.finish()


@pytest.mark.usefixtures("notebook")
def test_threads_configure_at_once() -> None:
    barrier = threading.Barrier(4)

    def configured_seed(seed: int) -> int:
        barrier.wait()
        return wwwserve.configure(wwwserve.RunConfig, ["env=tiny", f"seed={seed}"]).seed

    with unchanged(), ThreadPoolExecutor(4) as pool:
        assert list(pool.map(configured_seed, range(4))) == [0, 1, 2, 3]
