"""The command line does what it says and refuses every error by name; a run from Python trains, exports and evaluates."""

import json
import os
import re
import shlex
import signal
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock
from urllib.request import Request, urlopen

import pytest
import torch
import yaml

from live_bridge.config import load_terms
from live_bridge.node.deployment.setup import node_settings
from tests.serve import serve
from wwwserve.agents.policies.registry import ELASTIC_KINDS, KINDS
from wwwserve.agents.training import cli
from wwwserve.agents.training import run as program
from wwwserve.agents.training.algorithms.loop import read_checkpoint
from wwwserve.agents.training.reporting.tracking import NoTracker
from wwwserve.conf import FOLDER, ConfigError
from wwwserve.conf.compose import configure, configure_each
from wwwserve.games import ELASTIC

pytestmark = pytest.mark.e2e

ROOT = Path(__file__).parents[1]
SMALL = [
    "env.providers.0.count=16",
    "env.horizon_s=60",
    "env.arrivals_until_s=30",
    "env.workloads.interactive.slo_s=10",
    "env.workloads.batch.slo_s=25",
    "env.providers.0.demand.schedule=[[30,1.0,1.6]]",
    "env.providers.0.demand.shift_s=0",
    "eval_seeds=2",
]
"""A minute of the default market: enough for every part to run."""
TINY = ["agents.networks=2", "agents.rollout=4", "agents.minibatch=32", "agents.steps=256", "agents.checkpoint_every=128"]
"""Two iterations of 128 agent-steps."""
BASELINES = {
    "quotes": set(KINDS) - {"cache_aware", "sticky"},
    "elastic": {*ELASTIC_KINDS, *ELASTIC.other_baselines} - {"cache_aware"},
}
"""Of a scenario without conversations."""


def call(*words: str, cwd: Path, **environment: str) -> subprocess.CompletedProcess[str]:
    """Run train.py as a user does, in a folder of its own, without a W&B key."""
    clean = {name: value for name, value in os.environ.items() if not name.startswith(("WANDB_", "HYDRA_"))}
    clean |= {"HOME": str(cwd), "XDG_CACHE_HOME": cache()} | environment
    return subprocess.run(
        [sys.executable, str(ROOT / "train.py"), *words],
        check=False,
        cwd=cwd,
        env=clean,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=600,
    )


def cache() -> str:
    """Name the folder of compiled rules, which a test must not make anew."""
    return os.environ.get("XDG_CACHE_HOME") or str(Path.home() / ".cache")


WRONG = {
    "agents.learning_rat=1": "command line: agents.learning_rat is not a setting; did you mean learning_rate?",
    "+agents.gama=1": "command line: agents.gama is not a setting; did you mean gamma?",
    "env.control_s=7": "command line: env.control_s is not a setting; it is called decision_interval_s now",
    "agent=ppo": "command line: agent is not a setting; did you mean agents?",
    "agents=pppo": "conf/agents: has no pppo.yaml; did you mean ppo?",
    "env.providers.0.endowment.engin=1": "command line: env.providers.0.endowment.engin is not a setting; did you mean engine?",
    "agents=league agents.league.pool=[papr]": "command line: agents.league.pool names papr: there is no papr; did you mean paper?",
    "agents=league agents.league.pool=[paper,central]": "command line: agents.league.pool names central, a central scheduler",
    "agents.warm_start=nobody": "command line: agents.warm_start is nobody, and there is no such trained policy",
    "agents.decision_interval_s=7": "command line: agents.decision_interval_s does not fit the scenario: decision_interval_s must",
    "env.decision_interval_s=7": "command line: env.decision_interval_s must be a multiple of tick_s = 1 that divides",
    "seed=4_000_000": "command line: seed must differ from eval_first_seed, got 4000000 for both",
    "name=../up": "command line: name must be letters, digits, '.', '_' and '-', since it names a folder; got ../up",
    "seed=${nowhere}": "command line: Interpolation key 'nowhere' not found",
    "~agents.clip": "conf/agents/ppo.yaml: clip is missing",
    "env.providers.0.demand.schedule=[[900,0,0]]": "demand generates no requests",
    "agents.networks=65536 agents.rollout=65536": "agents.networks=65536 needs about",
    "seed=1,2": "To sweep over it, add --multirun to your command line",
    "resume=nowhere": "command line: resume must be a checkpoint or a run's folder, and nowhere does not exist",
    "-m market.duel_rate=0.1,7": "command line: market.duel_rate must be less than or equal to 1, got 7",
}


@pytest.mark.parametrize("arguments", WRONG)
def test_a_wrong_setting_is_refused_by_name_and_leaves_no_file(
    arguments: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    with pytest.raises(SystemExit) as stop:
        cli.main(arguments.split())
    (line,) = capsys.readouterr().err.splitlines()
    assert stop.value.code == 2 and WRONG[arguments] in line and list(tmp_path.iterdir()) == []


def test_a_wrong_setting_is_refused_before_anything_heavy_is_imported() -> None:
    heavy = "print([name for name in ('torch', 'numba', 'wandb') if name in sys.modules])"
    script = (
        f"import sys\nfrom wwwserve.agents.training import cli\ntry: cli.main(['market.duel_rate=2'])\nexcept SystemExit: {heavy}"
    )
    done = subprocess.run([sys.executable, "-c", script], cwd=ROOT, capture_output=True, text=True, check=True)
    assert done.stdout == "[]\n" and "got 2" in done.stderr


def test_an_error_in_a_file_of_ones_own_names_the_file(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file = tmp_path / "mine.yaml"
    file.write_text("defaults: [paper]\nduel_rate: 3\n")
    with pytest.raises(SystemExit):
        cli.main([f"market={file}"])
    assert capsys.readouterr().err == f"{file}: duel_rate must be less than or equal to 1, got 3\n"


def test_help_lists_every_group(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        cli.main(["--help"])
    assert {"env=...", "market=...", "agents=...", "tracking=..."} <= set(capsys.readouterr().out.splitlines())


def test_the_whole_config_is_printed_on_request(tmp_path: Path) -> None:
    done = call("--cfg", "job", "market.duel_rate=0.25", cwd=tmp_path)
    assert yaml.safe_load(done.stdout)["market"]["duel_rate"] == 0.25 and list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    ("group", "option"),
    [(group, file.stem) for group in ("agents", "tracking") for file in sorted((FOLDER / group).glob("*.yaml"))],
)
def test_every_shipped_choice_is_good(group: str, option: str) -> None:
    env = {"ppo_fleet": "env=fleets", "ppo_reserve": "preset=reserve"}.get(option, "env=tiny")
    source = ["agents.policy=ppo_provider"] if option == "exported" else []
    assert getattr(configure(program.RunConfig, [env, f"{group}={option}", *source]), group).name == option


def test_a_multirun_checks_each_choice_once_not_each_combination() -> None:
    runs = list(configure_each(program.RunConfig, ["seed=range(0,5)", "agents=ppo,paper", "market.duel_rate=0.1,0.2,0.3"]))
    assert len(runs) == 1 + 4 + 1 + 2
    assert {run.agents.name for run in runs} == {"ppo", "paper"} and {run.market.duel_rate for run in runs} == {0.1, 0.2, 0.3}


def test_a_run_with_damaged_settings_is_refused(tmp_path: Path) -> None:
    (tmp_path / "config.yaml").write_text("env: {}\n")
    with pytest.raises(ConfigError, match=r"config\.yaml: agents is missing"):
        configure(program.RunConfig, [f"resume={tmp_path}"])


@pytest.mark.slow
def test_a_baseline_is_evaluated_and_never_trained(tmp_path: Path) -> None:
    done = call("agents=constant", "tracking=none", "seed=5", "market=quotes", *SMALL, cwd=tmp_path)
    assert done.returncode == 0, done.stderr
    (folder,) = (tmp_path / "runs" / "wwwserve" / "constant").iterdir()
    assert folder.name.endswith("_s5")
    names = {path.name for path in folder.iterdir()}
    assert {"config.yaml", "evaluation.json", "report.png", "metrics.csv", ".hydra"} <= names
    assert not any(name.endswith((".log", ".npz")) for name in names)
    assert not (tmp_path / "policies_trained").exists()
    for policy in ("constant", *BASELINES["quotes"]):
        assert policy in json.loads((folder / "evaluation.json").read_text())["policies"]
    saved = yaml.safe_load((folder / "config.yaml").read_text())
    assert saved["seed"] == 5 and saved["env"]["horizon_s"] == 60


def run(folder: Path, *words: str) -> program.Result:
    """Train from Python."""
    settings = ["tracking=none", f"output={folder / 'policies'}", *SMALL, *TINY, *words]
    return program.train(configure(program.RunConfig, settings), folder)


@pytest.mark.parametrize(
    ("word", "metric", "sign"),
    [("market=elastic", "welfare", 1), ("market=quotes", "slo_attainment", 1), ("sweep_metric=gpu_cost", "gpu_cost", -1)],
)
@pytest.mark.usefixtures("quick_training")
def test_sweepers_and_trackers_get_the_score_of_the_sweep_metric(tmp_path: Path, word: str, metric: str, sign: int) -> None:
    logged: dict[str, float] = {}
    settings = configure(program.RunConfig, ["tracking=none", "agents=paper", *SMALL, word])
    result = program.train(settings, tmp_path, lambda values, _: logged.update(values))
    swept = yaml.safe_load((FOLDER / "wandb_sweep.yaml").read_text())["metric"]["name"]
    assert result.score == logged[swept] == sign * logged[f"eval/{metric}"]


def weights(result: program.Result) -> bytes:
    assert result.policy is not None
    return (result.policy / "policy.onnx").read_bytes()


def test_the_default_command_trains_offline_and_leaves_no_stray_files(tmp_path: Path) -> None:
    temporary = tmp_path / "temporary"
    temporary.mkdir()
    done = call(*SMALL, *TINY, cwd=tmp_path, TMPDIR=str(temporary), MPLBACKEND="module://matplotlib_inline.backend_inline")
    assert done.returncode == 0, done.stderr
    assert "W&B: offline; to upload this run later: wandb login && wandb sync" in done.stderr
    assert re.search(r"ppo: 128 of 256 agent-steps +[\d,]+ agent-steps/s", done.stderr)
    assert "Traceback" not in done.stderr and "Warning" not in done.stderr
    assert list(temporary.iterdir()) == []
    assert {path.name for path in tmp_path.iterdir()} - {"temporary", ".cache", ".config"} == {"runs"}
    (folder,) = (tmp_path / "runs" / "wwwserve" / "ppo").iterdir()
    assert {path.name for path in folder.iterdir()} >= {"checkpoint.pt", "config.yaml", "report.png", "evaluation.json"}
    assert re.match(r"agent_steps,curve/welfare,.*,train/reward_mean,.*\n0,", (folder / "metrics.csv").read_text())
    policy = folder.relative_to(tmp_path) / "ppo_wwwserve"
    assert f"live_bridge up --policy {policy}\n" in done.stdout
    assert f"check it: live_bridge compare --policies {policy},always_on\n" in done.stdout
    serve = f"live_bridge serve --policy {policy} --data-dir {policy.parent}/node --engine fake"
    assert done.stdout.endswith(f"{serve}\n")
    assert (folder / "curves.png").read_bytes().startswith(b"\x89PNG")
    assert {path.name for path in (folder / "ppo_wwwserve").iterdir()} == {"policy.onnx", "card.yaml"}
    card = yaml.safe_load((folder / "ppo_wwwserve" / "card.yaml").read_text())
    assert card["training"]["agent_steps"] == 256 and "ppo_wwwserve" in card["scores"]["wwwserve"]["slo_attainment"]


@pytest.mark.slow
def test_a_run_is_resumed_by_its_path_alone(tmp_path: Path) -> None:
    first = call("tracking=none", "seed=2", "name=mine", *SMALL, *TINY, cwd=tmp_path)
    assert first.returncode == 0, first.stderr
    (folder,) = (tmp_path / "runs" / "wwwserve" / "ppo").iterdir()
    again = call(f"resume={folder}", "agents.steps=384", "output=policies_trained", cwd=tmp_path)
    assert again.returncode == 0, again.stderr
    card = yaml.safe_load((tmp_path / "policies_trained" / "mine" / "card.yaml").read_text())
    assert card["training"]["agent_steps"] == 384 and card["seeds"]["train"] == 2
    first_leg, second_leg = card["reproduce"].split(" && ")
    assert "agents.steps=256" in first_leg and second_leg.endswith("resume=runs/mine/leg_1/checkpoint_256.pt")


@pytest.mark.slow
def test_a_damaged_checkpoint_is_refused_in_one_line(tmp_path: Path) -> None:
    (tmp_path / "checkpoint.pt").write_bytes(b"PK\x03\x04" + b"x" * 99)
    done = call(f"resume={tmp_path}", "tracking=none", *SMALL, *TINY, cwd=tmp_path)
    assert done.returncode == 1 and "is not a valid checkpoint" in done.stderr and "Traceback" not in done.stderr


def test_a_failed_run_is_marked_so_in_its_tracker(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    ended: list[bool] = []

    class Tracker(NoTracker):
        def finish(self, *, failed: bool = False) -> None:
            ended.append(failed)

    def broken(*_: object) -> program.Result:
        raise ConfigError

    monkeypatch.setattr(program, "_open_tracker", lambda *_: Tracker())
    monkeypatch.setattr("wwwserve.agents.training.stages.learn_export_evaluate", broken)
    with pytest.raises(ConfigError):
        run(tmp_path)
    assert ended == [True]


def test_a_run_that_gets_sigterm_can_be_resumed_where_it_was(tmp_path: Path) -> None:
    def stop(_values: object, step: int) -> None:
        if step == 256:
            assert callable(signal.getsignal(signal.SIGTERM))
            signal.raise_signal(signal.SIGTERM)

    threads, words = torch.get_num_threads(), ["agents.checkpoint_every=1_000_000", "curve_seeds=0", "tracking=none"]
    with pytest.raises(KeyboardInterrupt):
        program.train(configure(program.RunConfig, [*SMALL, *TINY, *words]), tmp_path, stop)
    assert read_checkpoint(tmp_path).steps == 256 and torch.get_num_threads() == threads
    assert signal.getsignal(signal.SIGTERM) == signal.SIG_DFL


@pytest.mark.slow
def test_of_runs_side_by_side_a_refused_one_stops_no_other(tmp_path: Path) -> None:
    parallel = ["hydra/launcher=joblib", "hydra.launcher.n_jobs=2"]
    overrides = ["env=tiny", "env.workloads.reasoning.slo_s=1000,10", "agents=local_only", "tracking=none", "eval_seeds=2"]
    done = call("-m", *overrides, *parallel, cwd=tmp_path)
    assert done.returncode == 1 and "is due within 60 s" in done.stderr and "Traceback" not in done.stderr
    (whole,) = tmp_path.glob("runs/sweeps/*/*/evaluation.json")
    assert whole.parent.name == "1_env.workloads.reasoning.slo_s=10"
    assert "1_env.workloads.reasoning.slo_s=10" in done.stdout, "in the table at the end"


@pytest.mark.parametrize(
    ("overrides", "name"),
    [([], "ppo_wwwserve_open"), (["market=wwwserve"], "ppo_wwwserve"), (["name=ppo_wwwserve"], "ppo_wwwserve")],
)
def test_a_default_name_replaces_no_shipped_policy_of_another_market(overrides, name, tmp_path, monkeypatch) -> None:
    monkeypatch.setattr("wwwserve.agents.training.stages.learn_export_evaluate", lambda run, *_: Mock(title=run.title, score=0.0))
    settings = configure(program.RunConfig, [f"output={ROOT / 'policies_trained'}", "tracking=none", *TINY, *overrides])
    assert program.train(settings, tmp_path).title == name


@pytest.mark.usefixtures("quick_training")
def test_runs_with_one_output_lose_no_policy(tmp_path: Path) -> None:
    shared = [f"output={tmp_path / 'shared'}", "name=mine", "curve_seeds=0"]
    first = weights(run(tmp_path / "first", *shared))
    second = weights(run(tmp_path / "second", *shared, "seed=1"))
    kept = [file.read_bytes() for file in sorted(tmp_path.rglob("policy.onnx"))]
    assert first != second and kept == [first, second, first, second]  # of each run, the replaced one, and the output


@pytest.mark.usefixtures("quick_training")
def test_the_printed_command_serves_the_policy_on_its_own_terms(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    run(tmp_path, "market.miss_price=3", "curve_seeds=0")
    command = shlex.split(capsys.readouterr().out.rpartition("serve it: ")[2])
    assert load_terms(node_settings(None, {"policy": command[3], "capacity.as_trained": True}).market).miss_price == 3
    body = json.dumps({"messages": [{"role": "user", "content": "Hello"}], "max_tokens": 4}).encode()
    with (
        serve(sys.executable, "-m", *command, folder=tmp_path) as url,
        urlopen(Request(f"{url}/v1/chat/completions", body, {"content-type": "application/json"})) as reply,
    ):
        assert json.load(reply)["usage"]["completion_tokens"] == 4
