"""Trackers write what they are given, into the run's folder and nowhere else, and never ask a question."""

import csv
import json
import os
import subprocess
import sys
import tempfile
import textwrap
from dataclasses import replace
from pathlib import Path
from unittest.mock import MagicMock

import pytest
from tracked_run import RUN, use

from wwwserve.agents import git_info
from wwwserve.agents.git_info import Source, source
from wwwserve.agents.training.config.settings import LocalTracking, Tracking, Wandb
from wwwserve.agents.training.reporting.tracking import MetricsFile, open_tracker
from wwwserve.conf import ConfigError

pytestmark = pytest.mark.e2e

ROOT = Path(__file__).parents[4]
LOCAL: list[Tracking] = [LocalTracking("tensorboard"), LocalTracking("none")]


def test_tensorboard_that_is_not_installed_is_refused_with_the_way_out(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(sys.modules, "torch.utils.tensorboard", raising=False)
    monkeypatch.setitem(sys.modules, "tensorboard", None)
    with pytest.raises(ConfigError, match=r"the package tensorboard is not installed; pip install .*\[tensorboard\]"):
        open_tracker(LocalTracking("tensorboard"), tmp_path, RUN)
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("settings", LOCAL, ids=lambda settings: settings.name)
def test_a_local_tracker_takes_everything_and_writes_nowhere_else(
    settings: Tracking, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder, temporary, here = (tmp_path / name for name in ("run", "temporary", "here"))
    for path in (folder, temporary, here):
        path.mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(temporary))
    monkeypatch.chdir(here)
    use(open_tracker(settings, folder, RUN), folder)
    assert list(temporary.iterdir()) == [] and list(here.iterdir()) == []


def test_the_file_of_metrics_keeps_one_row_a_call_and_grows_columns(tmp_path: Path) -> None:
    file = MetricsFile(tmp_path / "metrics.csv")
    file.log({"train/reward_mean": 0.5}, 100)
    file.log({"train/reward_mean": 0.75}, 200)
    file.log({"eval/slo_attainment": 0.9}, 200)
    MetricsFile(tmp_path / "metrics.csv").log({"train/reward_mean": 0.8}, 300)
    with (tmp_path / "metrics.csv").open(newline="") as text:
        rows = list(csv.reader(text))
    assert rows == [
        ["agent_steps", "train/reward_mean", "eval/slo_attainment"],
        ["100", "0.5", ""],
        ["200", "0.75", ""],
        ["200", "", "0.9"],
        ["300", "0.8", ""],
    ]
    assert [path.name for path in tmp_path.iterdir()] == ["metrics.csv"]


def test_tensorboard_can_be_read_back(tmp_path: Path) -> None:
    from tensorboard.backend.event_processing.event_accumulator import EventAccumulator

    use(open_tracker(LocalTracking("tensorboard"), tmp_path, RUN), tmp_path)
    events = EventAccumulator(str(tmp_path / "tensorboard")).Reload()
    found = [(event.step, event.value) for event in events.Scalars("train/reward_mean")]
    assert found == [(100, 0.5), (200, 0.75)]
    assert events.Images("eval/report")[0].width == 6
    assert "duel_rate" in events.Tensors("config/text_summary")[0].tensor_proto.string_val[0].decode()


def test_tensorboard_shows_each_step_of_a_resumed_run_once(tmp_path: Path) -> None:
    from tensorboard.backend.event_processing.event_accumulator import EventAccumulator

    for value in (2.0, 3.0):
        tracker = open_tracker(LocalTracking("tensorboard"), tmp_path, replace(RUN, history=[({"a": 1.0}, 100)]))
        tracker.log({"a": value}, 200)
        tracker.finish()
    assert [event.value for event in EventAccumulator(str(tmp_path / "tensorboard")).Reload().Scalars("a")] == [1.0, 3.0]


def test_no_tracking_writes_nothing(tmp_path: Path) -> None:
    tracker = open_tracker(LocalTracking("none"), tmp_path, RUN)
    tracker.log({"a": 1.0}, 1)
    tracker.finish()
    assert list(tmp_path.iterdir()) == [] and tracker.id is None and tracker.where is None


OFFLINE = """
import os, sys, tempfile
from pathlib import Path
from wwwserve.agents.git_info import Source
from wwwserve.agents.training.config.settings import Wandb
from wwwserve.agents.training.reporting.tracking import Run, open_tracker
sys.path.insert(0, {tests!r})
from tracked_run import RUN, use
folder = Path({folder!r})
tracker = open_tracker(Wandb("wandb", None, None, {mode!r}, None, ["mine"]), folder, RUN)
print("id", tracker.id)
print("where", tracker.where)
use(tracker, folder)
print("left", sorted(name for name in os.environ if name.startswith("WANDB_")))
"""


def offline(tmp_path: Path, mode: str = "auto", **environment: str) -> tuple[subprocess.CompletedProcess[str], Path]:
    """Use a W&B tracker in a process without a key, whose home, temporary and working folders are its own."""
    folder = tmp_path / "run"
    places = {name: tmp_path / name.lower() for name in ("HOME", "TMPDIR", "CWD")}
    for path in (folder, *places.values()):
        path.mkdir(exist_ok=True)
    clean = {name: value for name, value in os.environ.items() if not name.startswith(("WANDB_", "NETRC"))}
    clean |= {"HOME": str(places["HOME"]), "TMPDIR": str(places["TMPDIR"]), "PYTHONPATH": str(ROOT)} | environment
    program = textwrap.dedent(OFFLINE.format(tests=str(Path(__file__).parents[2]), folder=str(folder), mode=mode))
    done = subprocess.run(
        [sys.executable, "-c", program],
        check=False,
        env=clean,
        cwd=places["CWD"],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=120,
    )
    return done, folder


def test_wandb_without_a_key_goes_offline_with_a_hint_and_leaves_nothing_behind(tmp_path: Path) -> None:
    done, folder = offline(tmp_path)
    assert done.returncode == 0, done.stderr
    (run,) = (folder / "wandb").glob("offline-run-*")
    command, note = done.stderr.splitlines()
    assert command == f"W&B: offline; to upload this run later: wandb login && wandb sync {run}" and "moved" in note
    assert f"where {run}" in done.stdout and "left []" in done.stdout
    for place in ("tmpdir", "home", "cwd"):
        assert list((tmp_path / place).iterdir()) == [], place
    content = next(run.glob("run-*.wandb")).read_bytes()
    for word in (b"ppo_wwwserve_s0", b"mine", b"global_step", b"duel_rate", b"1f2c9ab", b"policy-ppo_wwwserve", b"reward_mean"):
        assert word in content, word


def test_wandb_respects_its_variables(tmp_path: Path) -> None:
    done, folder = offline(
        tmp_path, WANDB_NAME="chosen", WANDB_TAGS="one,two", WANDB_JOB_TYPE="league", WANDB_DIR=str(tmp_path / "home")
    )
    assert done.returncode == 0, done.stderr
    (run,) = (tmp_path / "home" / "wandb").glob("offline-run-*")
    content = next(run.glob("run-*.wandb")).read_bytes()
    for word in (b"chosen", b"one", b"two", b"league"):
        assert word in content, word
    assert not list((folder / "wandb").glob("offline-run-*"))


def test_wandb_that_is_switched_off_leaves_nothing(tmp_path: Path) -> None:
    done, folder = offline(tmp_path, "disabled")
    assert done.returncode == 0, done.stderr
    assert "where None" in done.stdout and not list((folder / "wandb").glob("*run-*"))
    assert list((tmp_path / "tmpdir").iterdir()) == []


def test_wandb_that_must_be_online_without_a_key_is_refused(tmp_path: Path) -> None:
    done, _ = offline(tmp_path, "online")
    assert done.returncode != 0
    said = done.stderr.splitlines()[-1]
    assert "conf/tracking/wandb.yaml: mode is online, and there is no API key; run `wandb login`" in said


@pytest.mark.parametrize(
    ("wanted", "environment", "mode"),
    [
        ("auto", {}, "offline"),
        ("auto", {"WANDB_API_KEY": "k" * 40}, "online"),
        ("auto", {"WANDB_MODE": "dryrun", "WANDB_API_KEY": "k" * 40}, "offline"),
        ("offline", {"WANDB_API_KEY": "k" * 40}, "offline"),
        ("disabled", {}, "disabled"),
    ],
)
def test_the_mode_is_the_users_own_and_follows_the_key(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, wanted: str, environment: dict[str, str], mode: str
) -> None:
    import wandb

    from wwwserve import wandb_mode

    monkeypatch.setattr(wandb, "login", lambda **_words: "WANDB_API_KEY" in environment)  # which asks its server who that is
    for name, value in {"HOME": str(tmp_path), **environment}.items():
        monkeypatch.setenv(name, value)
    wandb.teardown()
    assert wandb_mode.choose_mode(wanted) == mode
    wandb.teardown()


def test_what_was_said_to_wandb_in_a_folder_holds_there(tmp_path: Path) -> None:
    (tmp_path / "cwd" / "wandb").mkdir(parents=True)
    (tmp_path / "cwd" / "wandb" / "settings").write_text("[default]\nmode = offline\nproject = theirs\n")
    done, folder = offline(tmp_path, WANDB_API_KEY="k" * 40)
    assert done.returncode == 0, done.stderr
    (run,) = (folder / "wandb").glob("offline-run-*")
    assert b"theirs" in next(run.glob("run-*.wandb")).read_bytes()


def test_wandb_is_imported_only_when_it_is_chosen(tmp_path: Path) -> None:
    program = textwrap.dedent(f"""
        import sys
        from pathlib import Path
        sys.path.insert(0, {str(Path(__file__).parents[2])!r})
        from wwwserve.agents.training.config.settings import LocalTracking
        from wwwserve.agents.training.reporting.tracking import open_tracker
        from wwwserve.agents.git_info import Source
        from wwwserve.agents.training.reporting.tracking import Run
        open_tracker(LocalTracking("none"), Path({str(tmp_path)!r}), Run("a", "b", "c", (), {{}}, Source(None, False), None))
        heavy = {{"wandb", "torch", "tensorboard", "numba", "stable_baselines3"}} & set(sys.modules)
        assert not heavy, heavy
    """)
    subprocess.run([sys.executable, "-c", program], check=True, cwd=ROOT)


def test_the_source_is_the_commit_and_whether_files_differ(tmp_path: Path) -> None:
    assert source(tmp_path) == Source(None, dirty=False)

    def git(*words: str) -> None:
        identity = ["-c", "user.name=a", "-c", "user.email=a@example.org", "-c", "commit.gpgsign=false"]
        subprocess.run(["git", *identity, *words], cwd=tmp_path, check=True, capture_output=True)

    git("init")
    (tmp_path / "rule.py").write_text("a = 1\n")
    git("add", "rule.py")
    git("commit", "-m", "First")
    clean = source(tmp_path)
    assert clean.commit is not None and len(clean.commit) == 40 and not clean.dirty
    (tmp_path / "rule.py").write_text("a = 2\n")
    assert source(tmp_path) == Source(clean.commit, dirty=True)


def test_code_inside_another_project_has_no_commit_of_its_own(tmp_path: Path) -> None:
    subprocess.run(["git", "init"], cwd=tmp_path, check=True, capture_output=True)
    inside = tmp_path / "site-packages"
    inside.mkdir()
    assert source(inside) == Source(None, dirty=False)


def test_an_installation_from_git_has_its_commit(tmp_path: Path) -> None:
    (tmp_path / "wwwserve-1.dist-info").mkdir()
    (tmp_path / "wwwserve-1.dist-info/direct_url.json").write_text('{"vcs_info": {"commit_id": "abc"}}')
    assert source(tmp_path / "wwwserve") == Source("abc", dirty=False)


def test_without_git_there_is_no_commit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    assert git_info.source() == Source(None, dirty=False)


@pytest.mark.parametrize(("left", "kept"), [("", []), ("agent_st", []), ("agent_steps,a\n1,2\n2,3e", ["1,2"])])
def test_metrics_continue_after_the_last_whole_line_of_a_killed_run(tmp_path: Path, left: str, kept: list[str]) -> None:
    file = tmp_path / "metrics.csv"
    file.write_text(left)
    MetricsFile(file).log({"a": 4}, 3)
    assert file.read_text().split() == ["agent_steps,a", *kept, "3,4"]


LOG = {"log": None, "stored": {"name": "calls.csv", "prompt_quantiles": [31337.5], "output_quantiles": [31337.5]}}


@pytest.mark.parametrize(
    ("env", "is_own"),
    [
        ({"recorded": {"source": "bundled"}, "providers": [{"demand": {"trace": "azure-conversation"}}]}, False),
        ({"recorded": {"source": "counts.csv"}}, True),
        ({"providers": [{"demand": {"trace": "calls.csv"}}]}, True),
        ({"workloads": {"chat": {"lengths": LOG}}}, True),
    ],
)
def test_wandb_gets_nothing_that_was_read_from_a_users_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, env, is_own) -> None:
    from wwwserve.agents.training.reporting import tracking_wandb

    monkeypatch.setattr(tracking_wandb, "wandb", wandb := MagicMock())
    monkeypatch.setattr(tracking_wandb, "start_run", start := MagicMock())
    monkeypatch.setattr(tracking_wandb, "finish_run", MagicMock())
    start.return_value.dir = str(tmp_path / "wandb" / "files")
    (tmp_path / "policy").mkdir()
    (tmp_path / "policy" / "card.yaml").write_text(json.dumps({"config": {"env": env}}))
    use(open_tracker(Wandb("wandb", None, None, "offline", None, []), tmp_path, replace(RUN, config={"env": env})), tmp_path)
    assert wandb.Image.called != is_own and wandb.Table.called
    uploads = [Path(call.args[0]) for call in wandb.Artifact().add_file.mock_calls + start.return_value.save.mock_calls]
    assert "31337" not in str([start.call_args, *map(Path.read_text, uploads)])
