"""One command line starts a run and continues it, and no repeat loses a checkpoint."""

import shlex
import shutil
import signal
import sys
from pathlib import Path
from unittest.mock import Mock, patch

import pytest

from wwwserve.agents.policies.registry import folder_of
from wwwserve.agents.signals import STOP_SIGNALS, exit_status, interrupt_on_sigterm
from wwwserve.agents.training import cli
from wwwserve.agents.training.algorithms.loop import read_checkpoint
from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.agents.training.reporting.tracking import MetricsFile
from wwwserve.agents.training.stored.run_state import locked
from wwwserve.conf import read_yaml

pytestmark = pytest.mark.e2e

SMALL = "eval_seeds=2 curve_seeds=0 agents.networks=2 agents.steps=288"
PLAIN = f"env=tiny {SMALL} hydra.run.dir=job"
AUTO = f"{PLAIN} resume=auto"
UPDATES = [96, 192, 288]
JOB = Path("job")


class Killed(BaseException):
    """Like SIGKILL, it ends a run without a checkpoint."""


@pytest.fixture(autouse=True)
def open_tracker(tmp_path, monkeypatch, without_figures):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "argv", ["train.py"])
    monkeypatch.setattr("wwwserve.agents.training.reporting.assessment.advise_reserve", Mock(return_value=({}, None, {}, [])))
    monkeypatch.setattr(RunConfig, "baselines", [])
    with patch("wwwserve.agents.training.run.open_tracker", return_value=Mock(id=None, where=None)) as opener:
        yield opener


def kill_at(steps, line):
    """Kill a run between logging an update and saving it."""

    def show(_progress, done, *_):
        if done == steps:
            raise Killed

    with patch("wwwserve.agents.progress.LearningProgress.show", show), pytest.raises(Killed):
        cli.main(line.split())


def kill_at_export(line):
    with patch("wwwserve.agents.training.learning.export_trained", side_effect=Killed) as export, pytest.raises(Killed):
        cli.main(shlex.split(line))
    return export.call_args.args[2]


def updates(folder=JOB):
    return [step for values, step in MetricsFile(folder / "metrics.csv").history() if "train/wall_s" in values]


def contents():
    return {file: file.read_bytes() for file in JOB.rglob("*") if file.is_file()}


def test_a_run_killed_at_each_stage_has_one_curve_and_one_tracked_run(open_tracker):
    line = f"env=tiny {SMALL} agents.checkpoint_every=192 resume=auto"
    kill_at(96, line)
    kill_at(192, line)
    origin = kill_at_export(line)
    cli.main(line.split())
    cli.main(line.split())
    (folder,) = Path("runs/auto").iterdir()
    assert updates(folder) == UPDATES and (folder / "checkpoint_192.pt").exists()
    ids = [call.args[2].resumed_id for call in open_tracker.call_args_list]
    assert ids[0] and ids == 4 * ids[:1], "the finished run is not opened again"
    ranges = read_yaml(folder / "ppo_tiny" / "card.yaml")["observation"]["ranges"]
    assert ranges == {name: list(span) for name, span in origin.ranges.items()}


@pytest.mark.slow
def test_the_command_on_the_card_reproduces_a_resumed_run():
    kill_at(192, AUTO)
    first, second = kill_at_export(AUTO).command.replace("wwwserve train", "").split("&&")
    kill_at_export(first)
    kill_at_export(f"{second} hydra.run.dir=again")
    original, again = (read_checkpoint(folder).states["policy"] for folder in (JOB, Path("again")))
    assert all(weight.equal(again[name]) for name, weight in original.items())


@pytest.mark.slow
def test_a_sweep_skips_its_finished_runs(open_tracker):
    line = ["-m", "env=tiny", "agents=paper,ppo", "eval_seeds=2", "curve_seeds=0", "resume=auto"]
    for _ in range(2):
        with patch("wwwserve.agents.training.learning.learn", side_effect=Killed), pytest.raises(Killed):
            cli.main(line)
    assert [call.args[2].job_type for call in open_tracker.call_args_list] == ["eval", "train", "train"]


def test_refused_runs_leave_the_folder_unchanged(capsys):
    kill_at(192, f"{AUTO} quote_search.share=0")
    before = contents()
    with locked(JOB), pytest.raises(SystemExit):
        cli.main(AUTO.split())
    assert "another run" in capsys.readouterr().err
    for line, reason in (
        (f"{AUTO} seed=1", "seed=0"),
        (f"{AUTO} quote_search.share=1", "quote_search.share=0"),  # today's default, but asked for
        ("resume=job agents.steps=96 env.reward.credit=7", "no steps are left"),
    ):
        with pytest.raises(SystemExit):
            cli.main(line.split())
        assert reason in capsys.readouterr().err
    assert contents() == before


def test_a_repeat_without_resume_keeps_the_former_checkpoint():
    kill_at(192, AUTO)
    kill_at(96, f"{PLAIN} seed=1")
    (backup,) = JOB.glob("replaced/*")
    assert kill_at_export(f"resume={backup} hydra.run.dir=rest").seeds["train"] == 0
    assert updates(Path("rest")) == UPDATES


def test_a_damaged_checkpoint_gives_way_to_the_one_before(capsys):
    kill_at(288, f"{AUTO} agents.checkpoint_every=96")
    for name in ("checkpoint.pt", "checkpoint_192.pt"):
        (JOB / name).write_bytes(b"PK")
    kill_at_export(AUTO)
    assert "from 96 agent-steps" in capsys.readouterr().err and updates() == UPDATES


def test_all_starts_share_the_time_limit():
    assert [kill_at_export(f"{AUTO} agents.time_limit_s=0.001").agent_steps for _ in range(2)] == [96, 96]


@pytest.mark.slow
@pytest.mark.parametrize("deleted", ["log.csv", "mine.yaml log.csv"])
def test_a_run_continues_without_its_files_and_warm_start(deleted):
    Path("log.csv").write_text("prompt_tokens,output_tokens\n100,10\n300,30\n")
    Path("mine.yaml").write_text("{defaults: [tiny], name: mine, workloads: {reasoning: {lengths: log.csv}}}")
    shutil.copytree(folder_of("ppo_provider"), "start")
    line = f"env=mine.yaml {SMALL} agents.warm_start=start agents.hidden=[] hydra.run.dir=job resume=auto"
    kill_at(192, line)
    for name in deleted.split():
        Path(name).unlink()
    shutil.rmtree("start")
    assert kill_at_export("resume=job").config["env"]["name"] == "mine"
    kill_at(288, line)
    kill_at_export(line)
    assert updates() == UPDATES


@pytest.mark.parametrize("seeds", ["seed=0,1", "seed=1", "hydra.sweep.dir=sweep"])
def test_an_extended_sweep_runs_only_the_new_values(open_tracker, seeds):
    line = f"-m env=tiny agents=local_only eval_seeds=2 resume=auto {seeds}"
    cli.main(line.split())
    cli.main([*line.partition(" seed=")[0].split(), "seed=2,1,0"])
    assert sorted(call.args[2].config["seed"] for call in open_tracker.call_args_list) == [0, 1, 2]
    assert len(list(open_tracker.call_args.args[1].parent.glob("[0-9]*"))) == 3


def test_a_reordered_sweep_refuses_a_changed_scenario(open_tracker, capsys):
    def start(credit, seeds):
        Path("mine.yaml").write_text(f"defaults: [tiny]\nname: mine\nreward:\n  credit: {credit}\n")
        cli.main(f"-m env=mine.yaml agents=local_only eval_seeds=2 resume=auto seed={seeds}".split())

    start(1, "0,1")
    with pytest.raises(SystemExit):
        start(2, "1,0")
    assert "env.reward.credit=1" in capsys.readouterr().err and open_tracker.call_count == 2


def test_a_finished_run_accepts_a_moved_file_and_refuses_a_changed_one(capsys):
    def start(file, tokens):
        Path(file).write_text(f"arrival_s,prompt_tokens,output_tokens\n1,{tokens},10\n2,100,10\n")
        cli.main(
            f"env=trace-azure env.providers.0.demand.trace={file} agents=paper eval_seeds=2 resume=auto hydra.run.dir=job".split()
        )

    start("a.csv", 100)
    start("b.csv", 100)
    assert "has finished" in capsys.readouterr().out
    with pytest.raises(SystemExit):
        start("a.csv", 200)
    assert "trace=a.csv has changed" in capsys.readouterr().err


def test_a_run_with_a_broken_tracker_exports_its_policy(open_tracker, capsys):
    for method in ("log", "table", "picture", "artifact", "finish"):
        getattr(open_tracker.return_value, method).side_effect = ConnectionResetError
    cli.main(AUTO.split())
    assert updates() == UPDATES and read_yaml(JOB / "ppo_tiny" / "card.yaml")["scores"]
    assert capsys.readouterr().err.count("ConnectionResetError") == 1


@pytest.mark.parametrize("number", STOP_SIGNALS)
def test_a_signal_of_a_scheduler_interrupts_with_its_exit_status(number):
    before = signal.signal(number, signal.SIG_DFL)
    with pytest.raises(KeyboardInterrupt) as stop, interrupt_on_sigterm():
        signal.raise_signal(number)
    assert signal.signal(number, before) == signal.SIG_DFL
    assert exit_status(stop.value) == 128 + number
