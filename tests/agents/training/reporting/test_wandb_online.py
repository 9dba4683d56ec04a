"""W&B's real client against a server on loopback."""

import os
import shlex
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from threading import Thread
from types import SimpleNamespace
from unittest.mock import patch

import pytest
import wandb
from tracked_run import RUN, use
from wandb_server import WandbServer

from live_bridge.tools.compare.report import finish_wandb, start_wandb
from wwwserve import ConfigError, RunConfig, configure, train
from wwwserve.agents.git_info import Source
from wwwserve.agents.training import cli
from wwwserve.agents.training.reporting.tracker import Run
from wwwserve.agents.training.reporting.tracking import GuardedTracker, MetricsFile, open_tracker
from wwwserve.wandb_mode import choose_mode

pytestmark = pytest.mark.e2e


@pytest.fixture
def server(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(RunConfig, "baselines", ["random"])
    variables = {name: value for name, value in os.environ.items() if not name.startswith("WANDB_")}
    variables |= {name: str(tmp_path / name) for name in ("NETRC", "WANDB_CONFIG_DIR", "WANDB_CACHE_DIR", "WANDB_DATA_DIR")}
    variables |= dict.fromkeys(("WANDB_SILENT", "WANDB_X_DISABLE_STATS", "WANDB_X_DISABLE_MACHINE_INFO"), "true")
    variables |= {"WANDB_API_KEY": "0" * 40, "WANDB_ERROR_REPORTING": "false", "NO_PROXY": "127.0.0.1"}
    wandb.teardown()
    with WandbServer() as server, patch.dict(os.environ, variables, clear=True, WANDB_BASE_URL=server.url):
        Thread(target=server.serve_forever, daemon=True).start()
        yield server
        wandb.teardown()
        server.shutdown()


def run(folder, overrides):
    return train(configure(RunConfig, ["env=tiny", "eval_seeds=2", "curve_seeds=0", *overrides.split()]), Path(folder))


@pytest.mark.slow
def test_only_the_first_continuation_of_the_latest_checkpoint_extends_a_run(server):
    steps = run("first", "agents.networks=2 agents.steps=1 agents.checkpoint_every=1").agent_steps
    longer = run("longer", f"resume=first agents.steps={3 * steps}")
    assert server.files["/policy.onnx"] == (longer.policy / "policy.onnx").read_bytes()
    earlier = run("earlier", f"resume=longer/checkpoint_{2 * steps}.pt agents.steps={2 * steps}")
    assert server.artifacts.count("policy-ppo_tiny") == 2
    branch = run("branch", f"resume=first agents.steps={2 * steps}")
    records = [(summary["global_step"], summary["eval/sweep_score"]) for summary in server.summaries.values()]
    assert records == [(result.agent_steps, result.score) for result in (longer, earlier, branch)]


@pytest.mark.parametrize("reinit", ["default", "create_new"])
def test_runs_are_uploaded_beside_an_open_run_which_goes_on(server, tmp_path, reinit):
    with wandb.init(reinit=reinit) as own:
        result = run("run", "agents=paper")
        assert server.url in finish_wandb(start_wandb("check", "policy", {}, tmp_path), 0)
        own.log({"later": 1})
    assert server.summaries[own.id]["later"] == 1
    assert result.score in [summary.get("eval/sweep_score") for summary in server.summaries.values()]


def test_a_refused_key_leaves_a_run_offline_unless_it_must_be_online(server, tmp_path):
    server.refuses_key = True
    assert "wandb sync" in finish_wandb(start_wandb("check", "policy", {}, tmp_path), 0)
    assert list(tmp_path.glob("wandb/offline-run-*/*.wandb"))
    with pytest.raises(ConfigError, match="tracking.mode=online"):
        run("run", "agents=paper tracking.mode=online")


@pytest.mark.parametrize("place", ["first place", "second place"])
def test_an_offline_run_uploads_its_policy_picture_and_table_from_any_place(server, tmp_path, capsys, place):
    folder = tmp_path / "first place"
    folder.mkdir()
    del os.environ["WANDB_DATA_DIR"]
    use(open_tracker(configure(RunConfig, ["tracking.mode=offline"]).tracking, folder, RUN), folder)
    command = capsys.readouterr().err.partition("&& ")[2].splitlines()[0]
    folder.rename(tmp_path / place)
    subprocess.run([sys.executable, "-m", *shlex.split(command.replace("first place", place))], check=True)
    assert server.files["/policy-ppo_wwwserve/policy.onnx"] == b"weights"
    assert "/policy.onnx" in server.files or place != "first place", "the artifact"
    assert {".png", ".json"} <= {Path(name).suffix for name in server.files if name.startswith("/media/")}


def test_a_report_stages_its_tables_in_its_folder(server, tmp_path):
    del os.environ["WANDB_DATA_DIR"]
    os.environ["WANDB_MODE"] = "offline"
    report = start_wandb("check", "policy", {}, tmp_path / "report")
    report.log({"comparison": wandb.Table(columns=["metric"], data=[["welfare"]])})
    finish_wandb(report, 0)
    assert list(tmp_path.glob("report/wandb/data/artifacts/staging/*")) and "WANDB_DATA_DIR" not in os.environ


@pytest.mark.parametrize(
    ("overrides", "names"),
    [
        ("seed=1,2", ["ppo_tiny_s1", "ppo_tiny_s2"]),
        ("agents=ppo,mappo", ["ppo_tiny_s0", "mappo_tiny_s0"]),
        ("agents=ppo,mappo name=mine", ["mine_s0_agents=ppo", "mine_s0_agents=mappo"]),
        ("agents.gamma=0.8,0.9", ["ppo_tiny_s0_agents.gamma=0.8", "ppo_tiny_s0_agents.gamma=0.9"]),
    ],
)
def test_runs_of_a_sweep_are_named_by_what_differs(server, monkeypatch, overrides, names):
    monkeypatch.setattr(sys, "argv", ["train"])
    monkeypatch.setattr("wwwserve.agents.training.stages.learn_export_evaluate", lambda *_: SimpleNamespace(score=0.0))
    monkeypatch.setattr("wwwserve.agents.evaluation.sweep.report_sweep", lambda _: "")
    cli.main(["-m", "env=tiny", *overrides.split()])
    assert list(server.names.values()) == names


@pytest.mark.parametrize(
    ("variables", "variant", "name"),
    [
        ({"WANDB_SWEEP_ID": "sweep", "WANDB_RUN_ID": "abc"}, None, "ppo_wwwserve_s0_abc"),
        ({"WANDB_NAME": "mine"}, "agents.gamma=0.9", "mine"),
    ],
)
def test_an_agents_run_is_named_by_its_id_and_the_users_name_wins(server, tmp_path, variables, variant, name):
    os.environ.update(variables)
    open_tracker(configure(RunConfig).tracking, tmp_path, replace(RUN, variant=variant)).finish()
    assert list(server.names.values()) == [name]


def test_long_and_empty_tags_do_not_lose_the_run(server, tmp_path, caplog):
    os.environ["WANDB_TAGS"] = "c" * 70 + ","
    settings = replace(configure(RunConfig).tracking, tags=["b" * 70, ""])
    open_tracker(settings, tmp_path, replace(RUN, tags=("a" * 70,))).finish()
    assert list(server.tags.values()) == [[letter * 64 for letter in "abc"]]
    assert all(key in caplog.text for key in ("env.name", "tracking.tags", "WANDB_TAGS"))
    assert os.environ["WANDB_TAGS"] == "c" * 70 + ","


@pytest.mark.parametrize(
    ("variable", "value"), [("WANDB_MODE", "ofline"), ("WANDB_PROJECT", "a/b"), ("WANDB_INIT_TIMEOUT", "soon")]
)
def test_a_tracker_that_cannot_start_names_the_refused_value(server, tmp_path, capsys, variable, value):
    os.environ[variable] = value
    GuardedTracker(lambda: open_tracker(configure(RunConfig).tracking, tmp_path, RUN), MetricsFile(tmp_path / "metrics.csv"))
    [line] = capsys.readouterr().err.splitlines()
    assert value in line and "not tracked" in line


@pytest.mark.parametrize("mode", ["offline", "disabled"])
def test_online_mode_overrides_that_of_wandb(server, mode):
    os.environ["WANDB_MODE"] = mode
    assert (choose_mode("auto"), choose_mode("online")) == (mode, "online")


@pytest.mark.parametrize(
    ("uploaded", "sent"),
    [
        ({"global_step": 1}, [2, 2, 3, 4, 5, 6]),
        ({"global_step": 3}, [4, 5, 6]),
        pytest.param({"global_step": 5, "learner_step": 4}, [6], id="stopped in the quote search"),
        pytest.param({"global_step": 5, "learner_step": 2}, [3, 4, 5, 6], id="and continued with more steps"),
        pytest.param({"global_step": 4, "learner_step": 4, "quote_step": 6}, [], id="evaluated after the search"),
        pytest.param({"global_step": 4, "learner_step": 4, "quote/reward_mean": 1}, [], id="the same in 0.12.0"),
    ],
)
def test_a_repeated_job_uploads_each_update_once(server, tmp_path, uploaded, sent):
    server.summaries["job"] = uploaded
    row = {"train/wall_s": 1.0}
    about = Run(
        "name", "group", "train", (), {}, Source(None, dirty=False), "job", [(row, 1), (row, 2), ({"curve/welfare": 1.0}, 2)]
    )
    with patch.object(wandb.Run, "log") as log:
        tracker = open_tracker(configure(RunConfig).tracking, tmp_path, about)
        tracker.log(row, 3)
        tracker.log(row, 4)
        tracker.log({"quote/reward_mean": 1.0}, 5)
        tracker.log({"quote/reward_mean": 1.0}, 6)
        tracker.finish()
    assert [call.args[0]["global_step"] for call in log.call_args_list] == sent
    assert {call.args[0].get("learner_step") for call in log.call_args_list} == {step if step < 5 else None for step in sent}


def test_an_offline_restart_records_the_whole_history_after_wandbs_process_was_killed(server, tmp_path):
    settings = configure(RunConfig, ["tracking.mode=offline"]).tracking
    metrics = MetricsFile(tmp_path / "metrics.csv")

    def start():
        return open_tracker(settings, tmp_path, Run("a", "b", "train", (), {}, Source(None, dirty=False), "job", metrics.history()))

    first = GuardedTracker(start, metrics)
    process = wandb.setup().assert_service()._proc._process
    process.kill()
    process.wait()
    first.log({"earlier_metric": 1.0}, 1)
    first.finish(failed=True)
    for file in Path(first.where).glob("*.wandb"):
        file.unlink()  # a start within the same second has the same folder
    second = start()
    second.finish()
    assert b"earlier_metric" in Path(second.where, "run-job.wandb").read_bytes()
