"""A stored run, sweep or search continues with its config.yaml: after a default has changed, and from any working folder."""

import errno
import json
import os
import shlex
import shutil
import sys
from contextlib import suppress
from dataclasses import asdict, replace
from itertools import chain, count, repeat
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import DEFAULT, Mock, patch

import pytest
import yaml

from wwwserve import RunConfig, configure, scenario, train
from wwwserve.agents.evaluation import trained_game
from wwwserve.agents.evaluation.variants import finished_runs, variants_of
from wwwserve.agents.exploit.run import _grouped, _target_of
from wwwserve.agents.policies.registry import folder_of
from wwwserve.agents.training import cli, stages, tune
from wwwserve.agents.training.stored.former_settings import SELF_PLAY
from wwwserve.atomic_io import DiskFullError
from wwwserve.cli import main
from wwwserve.conf import FOLDER, ConfigError, read_yaml
from wwwserve.conf.compose import as_overrides
from wwwserve.conf.stored_run import StoredRun

pytestmark = pytest.mark.e2e

LINE = ["env=tiny", "tracking=none"]
AUTO = [*LINE, "resume=auto"]


@pytest.fixture(autouse=True)
def runs(tmp_path, monkeypatch):
    """Store each run without training it, and list the runs."""
    started = []

    def skip(_recipe, start, _tracker):
        started.append(start.run)
        return SimpleNamespace(score=0.0)

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [*sys.path])
    monkeypatch.setattr(stages, "train_policy", skip)
    return started


@pytest.fixture
def change_defaults(monkeypatch):
    """Return the function that changes a default of the table, and a plain one."""
    fill = RunConfig.fill_defaults

    def fill_changed(values):
        values.agents.by_kind.among_rivals.gamma = 0.5
        values.agents.by_kind.among_rivals.minibatch = 64
        values.agents.clip = 0.4
        return fill(values)

    return lambda: monkeypatch.setattr(RunConfig, "fill_defaults", staticmethod(fill_changed))


def learned_with(runs):
    return [(run.agents.gamma, run.agents.clip) for run in runs]


def test_a_command_continues_with_its_defaults_and_its_share_of_search(runs, change_defaults):
    cli.main([*AUTO, "hydra.run.dir=job"])
    change_defaults()
    cli.main([*AUTO, "hydra.run.dir=job", "agents.steps=20000000"])
    cli.main([*AUTO, "hydra.run.dir=new"])
    assert learned_with(runs) == [(0.965, 0.2), (0.965, 0.2), (0.5, 0.4)]
    assert runs[1].quote_search.share == 0.55


def test_a_program_finds_its_run_but_not_one_with_a_value_of_its_own(runs, change_defaults):
    default = configure(RunConfig, AUTO)
    train(replace(default, agents=replace(default.agents, epochs=7)))
    train(default)
    change_defaults()
    train(configure(RunConfig, AUTO))
    assert learned_with(runs) == [(0.965, 0.2)] * 3 and [run.agents.epochs for run in runs] == [7, 2, 2]
    assert len(list(Path("runs/auto").iterdir())) == 2


def test_a_program_finds_its_run_of_0_16_0(runs):
    settings = asdict(configure(RunConfig, [*AUTO, *as_overrides(SELF_PLAY)]))
    del settings["agents"]["league"], settings["agents"]["node_limits"]
    Path("runs/auto/old").mkdir(parents=True)
    Path("runs/auto/old/config.yaml").write_text(yaml.safe_dump(settings))
    for _ in range(2):
        train(configure(RunConfig, AUTO))
    assert [(run.agents.steps, run.agents.league) for run in runs] == [(3_000_000, None)] * 2


@pytest.mark.filterwarnings("error:(?s).*ConfigStore schema")
def test_a_new_run_of_a_sweep_takes_the_changed_defaults_of_its_kind_from_the_first(runs, change_defaults):
    line = ["-m", *AUTO, "hydra.sweep.dir=sweep"]
    cli.main([*line, "seed=0"])
    change_defaults()
    cli.main([*line, "seed=1", "agents.peer_weight=0,0.6"])
    assert learned_with(runs) == [(0.965, 0.2), (0.965, 0.2), (0.94, 0.2)]


def test_a_run_of_a_sweep_keeps_nothing_that_followed_from_the_values_of_the_first(runs):
    for folder, tokens in ("a", 100), ("b", 900):
        Path(folder).mkdir()
        Path(folder, "log.csv").write_text(f"prompt_tokens,output_tokens\n{tokens},10\n")
    cli.main(["-m", *LINE, "env.limits.as_trained=true,false", "env.workloads.reasoning.lengths=a/log.csv,b/log.csv"])
    assert [run.env.limits.target_attainment for run in runs] == [0.99, 0.99, None, None]
    assert [run.env.workloads["reasoning"].lengths.stored.prompt_quantiles[0] for run in runs] == [100, 900] * 2


def test_a_search_continues_with_its_defaults(runs, change_defaults):
    pytest.importorskip("optuna")
    line = [*LINE, "space={agents.gamma:{low:0.9,high:0.99}}"]
    tune.main([*line, "trials=1"])
    change_defaults()
    tune.main([*line, "trials=2"])
    assert [run.agents.minibatch for run in runs] == [3072, 3072]


@pytest.fixture
def forbid_conf(monkeypatch):
    """Return the function after which no command can be composed, and no settings of conf/ can be read."""
    read = Path.read_bytes

    def read_outside_conf(file):
        assert not file.resolve().is_relative_to(FOLDER.resolve()) or file.parent.name == "serving", file
        return read(file)

    def forbid():
        monkeypatch.setattr("wwwserve.agents.training.run._resume", lambda *_: (None, None))  # these runs have no checkpoint
        monkeypatch.setattr(cli, "FOLDER", Path("nowhere").absolute())
        monkeypatch.setattr("hydra.compose", Mock(side_effect=ConfigError("conf/ is gone")))
        monkeypatch.setattr(Path, "read_bytes", read_outside_conf)

    Path("mine.yaml").write_text("{defaults: [override /agents: maskable_ppo], agents: {clip: 0.3}}")
    return forbid


@pytest.mark.parametrize(
    ("first", "second", "started"),
    [
        ("hydra.run.dir=job", "resume=job", 2),
        ("resume=auto", "resume=auto", 1),
        ("resume=auto hydra.run.dir=job", "resume=auto hydra.run.dir=job agents.steps=9000", 2),
        ("-m resume=auto seed=0,1", "-m resume=auto seed=2,1,0", 3),
    ],
)
def test_stored_work_continues_without_conf_and_its_preset(runs, forbid_conf, first, second, started):
    cli.main([*LINE, "preset=mine.yaml", *first.split()])
    for folder in Path("runs/auto").glob("*"):
        folder.rename("runs/auto/named_by_another_release")
    Path("mine.yaml").unlink()
    forbid_conf()
    cli.main([*LINE, "preset=mine.yaml", *second.split()])
    assert learned_with(runs) == [(0.965, 0.3)] * started


def test_a_search_continues_without_conf_and_its_preset(runs, forbid_conf):
    pytest.importorskip("optuna")
    line = [*LINE, "preset=mine.yaml", "space={agents.gamma:{low:0.9,high:0.99}}"]
    tune.main([*line, "trials=1"])
    Path("mine.yaml").unlink()
    forbid_conf()
    assert tune.main([*line, "trials=2"]) == 0
    assert [run.agents.clip for run in runs] == [0.3, 0.3] and runs[0].agents.gamma != runs[1].agents.gamma


def test_stored_work_gets_the_folders_of_conf():
    assert read_yaml(FOLDER / "config.yaml")["hydra"] == cli._HYDRA
    assert read_yaml(FOLDER / "tune.yaml")["folder"] == tune.SEARCHES


@pytest.mark.parametrize("edited", ["reward: {credit: 2}", "name: mine"], ids=["changed line", "deleted line"])
def test_resume_auto_refuses_an_edit_in_a_file_that_the_scenario_extends(runs, capsys, edited):
    Path("base.yaml").write_text("{defaults: [tiny], reward: {credit: 7}}")
    Path("mine.yaml").write_text("{defaults: [base.yaml], name: mine}")
    line = ["env=mine.yaml", "tracking=none", "resume=auto"]
    cli.main(line)
    Path("base.yaml").write_text(f"{{defaults: [tiny], {edited}}}")
    with pytest.raises(SystemExit):
        cli.main(line)
    assert "env.reward.credit=7" in capsys.readouterr().err and len(runs) == 1


def test_resume_auto_refuses_a_command_that_leaves_out_a_setting(capsys):
    cli.main([*AUTO, "hydra.run.dir=job", "agents.clip=0.3"])
    with pytest.raises(SystemExit):
        cli.main([*AUTO, "hydra.run.dir=job"])
    assert "agents.clip=0.3" in capsys.readouterr().err


def test_an_edited_mixture_is_refused_and_a_deleted_one_is_taken_from_the_run(runs, capsys):
    line = [*AUTO, "mixture=[other.yaml]", "hydra.run.dir=job"]
    Path("other.yaml").write_text("{defaults: [tiny], reward: {credit: 7}}")
    cli.main(line)
    Path("other.yaml").write_text("{defaults: [tiny], reward: {credit: 8}}")
    with pytest.raises(SystemExit):
        cli.main(line)
    assert "mixture.0=other.yaml has changed" in capsys.readouterr().err
    Path("other.yaml").unlink()
    for seeds in 3, 4:
        cli.main([*line, f"eval_seeds={seeds}"])
        assert scenario(runs[-1].mixture[0]).reward.credit == 7


@pytest.mark.slow
@pytest.mark.parametrize("place", ["resume=auto", "-m resume=auto seed=0,1", "tune"])
def test_the_same_command_continues_after_a_kill_before_any_write(runs, monkeypatch, tmp_path, place):
    class Killed(BaseException):
        pass

    def start():
        if place == "tune":
            assert tune.main([*LINE, "trials=1", "space={agents.gamma:{low:0.9,high:0.99}}"]) == 0
        else:
            cli.main([*LINE, *place.split()])

    pytest.importorskip("optuna")
    rename = os.replace
    for writes in count():
        (tmp_path / str(writes)).mkdir()
        monkeypatch.chdir(tmp_path / str(writes))
        effects = chain([DEFAULT] * writes, repeat(Killed))
        with patch("os.replace", Mock(wraps=rename, side_effect=effects)), suppress(Killed):
            start()
            break
        start()
        assert len(list(Path("runs").glob("*/*"))) == 1
        assert not any(
            StoredRun(file.parent).former_reader for file in Path("runs").rglob(".state.json") if StoredRun(file.parent).exists
        )
    assert writes > 5 and {run.agents.clip for run in runs} == {0.2}


@pytest.fixture
def project(tmp_path, monkeypatch):
    """Enter a folder with a user's files, and return the settings that name them by relative paths."""
    shutil.copytree(folder_of("ppo_provider"), "project/rival")
    monkeypatch.chdir("project")
    Path("calls.csv").write_text("arrival_s,prompt_tokens,output_tokens\n1,100,10\n2,100,10\n")
    Path("other.yaml").write_text("{defaults: [tiny], name: other}")
    files = "env.providers.0.demand.trace=calls.csv mixture=[other.yaml] output=out"
    policies = "agents.league.pool=[rival,cartel] agents.warm_start=./rival+formula agents.imitation.teachers=[rival]"
    return [*AUTO, *files.split(), *policies.split()]


def paths_of(run):
    agents = run.agents
    policies = agents.league.pool[0], agents.warm_start, agents.imitation.teachers[0]
    return [
        Path(path).resolve() for path in (run.env.providers[0].demand.trace, *run.mixture, run.output, *map(folder_of, policies))
    ]


@pytest.mark.parametrize("is_from_python", [False, True])
def test_relative_paths_hold_in_another_folder_and_after_the_project_has_moved(runs, project, tmp_path, is_from_python):
    if is_from_python:
        train(configure(RunConfig, project), Path("job"))
    else:
        cli.main([*project, "hydra.run.dir=job"])
    inner = [path.relative_to(Path.cwd()) for path in paths_of(runs[0])]
    os.chdir(tmp_path)
    shutil.copy("project/calls.csv", "calls.csv")  # a namesake
    Path("project").rename("moved")
    assert paths_of(configure(RunConfig, ["resume=moved/job"])) == [tmp_path / "moved" / path for path in inner]


@pytest.mark.parametrize("place", [["hydra.run.dir={}"], ["-m", "hydra.sweep.dir={}"]], ids=["run", "sweep"])
def test_the_same_command_continues_from_any_folder(runs, project, tmp_path, place):
    paths = []
    for seeds, folder in enumerate(["project", ".", ".", "project"], 2):
        os.chdir(tmp_path / folder)
        cli.main([*project, f"eval_seeds={seeds}", *(word.format(tmp_path / "job") for word in place)])
        paths.append(paths_of(runs[-1]))
    assert paths == paths[:1] * 4 and len(runs) == 4


def test_the_name_of_a_folder_may_refer_to_a_default():
    cli.main([*LINE, "hydra.run.dir=gamma_${agents.gamma}"])
    assert Path("gamma_0.965/config.yaml").exists()


BY_MINUTE = "timestamp,prompt_tokens,output_tokens\n" + "2026-01-01 10:00,10,10\n2026-01-01 10:01,10,10\n" * 20
RAMP = "time,requests\n" + "".join(f"2026-01-01 10:{minute:02}:00,{10 + 3 * minute}\n" for minute in range(30))
TRACE = "env.providers.0.demand.trace=log.csv"


@pytest.mark.parametrize(
    ("log", "setting", "waiver", "stored", "former"),
    [
        ("", "env.horizon_s=200", "env.max_idle_s=200", "", ""),
        ("", "env.arrivals_until_s=60", "env.max_idle_s=60", "", ""),
        ("arrival_s,prompt_tokens,output_tokens\n1,10,9000\n", TRACE, "env.workloads.reasoning.truncate=true", "truncate:", "#"),
        (BY_MINUTE, TRACE, "env.providers.0.demand.trace_format.exact_times=true", "exact_times:", "#"),
        (RAMP, "env.recorded.source=log.csv", "env.recorded.values=counts", "values: counts", "values: null"),
    ],
    ids=["horizon", "schedule", "max_tokens", "minutes", "ramp"],
)
def test_a_run_and_a_card_of_0_17_0_keep_a_scenario_that_is_refused_today(runs, monkeypatch, log, setting, waiver, stored, former):
    Path("log.csv").write_text(log)
    line = [*AUTO, setting, "hydra.run.dir=job"]
    with pytest.raises(SystemExit):
        cli.main(line)
    cli.main([*line, waiver])
    config = Path("job/config.yaml")
    config.write_text(config.read_text().replace("max_idle_s:", "#").replace(stored, former))
    monkeypatch.setattr(trained_game, "folder_of", Path)
    monkeypatch.setattr(trained_game, "CARD_FILE", "config.yaml")
    monkeypatch.setattr(trained_game, "read_card", lambda _: {"config": yaml.safe_load(config.read_text())})
    assert waiver.partition("=")[0] in trained_game.trained_overrides(["job"], {"market": "open"})
    for seeds in 2, 3:  # the first start stores the waiver
        cli.main([*line, f"eval_seeds={seeds}"])
    assert [run.env for run in runs] == [runs[0].env] * 3


def test_a_reserve_of_0_17_0_keeps_counts_that_only_rise(runs):
    Path("log.csv").write_text(RAMP)
    settings = asdict(configure(RunConfig, ["preset=reserve", "agents.demand=log.csv", "agents.demand_format.values=counts"]))
    del settings["env"]["max_idle_s"], settings["agents"]["demand_format"]
    Path("config.yaml").write_text(yaml.safe_dump(settings))
    assert configure(RunConfig, ["resume=."]).agents.demand_format.values == "counts"


def test_a_full_disk_ends_any_command_with_one_line(monkeypatch, capsys):
    monkeypatch.setattr(os, "fsync", Mock(side_effect=OSError(errno.ENOSPC, "No space left on device")))
    assert main(["evaluate", "env=tiny", "policies=[local_only]", "seeds=2"]) == 1
    assert ".json: cannot be written (No space left on device)" in capsys.readouterr().err


def test_a_full_disk_names_the_file_and_the_same_command_continues(runs, monkeypatch, capsys):
    def fail(_descriptor):
        raise OSError(errno.ENOSPC, "No space left on device")

    with monkeypatch.context() as full:
        full.setattr(os, "fsync", fail)
        with pytest.raises(DiskFullError, match=r"job.*\.json: cannot be written"):
            train(configure(RunConfig, AUTO), Path("job"))
        with pytest.raises(SystemExit):
            cli.main([*AUTO, "hydra.run.dir=job"])
    assert "run the same command again" in capsys.readouterr().err
    cli.main([*AUTO, "hydra.run.dir=job"])
    assert len(runs) == 1


def test_a_run_keeps_the_former_weights_of_a_policy_that_was_trained_again(runs):
    """A folder of that name in the working directory stands for the release that shipped them."""
    command = [*AUTO, "hydra.run.dir=job", "agents.warm_start=ppo_waves", "agents.league.pool=[ppo_waves+formula,cartel]"]
    shutil.copytree(folder_of("ppo_waves_v1"), "policies_trained/ppo_waves")
    cli.main(command)
    shutil.rmtree("policies_trained")
    cli.main([*command, "agents.steps=20000000"])
    assert (runs[1].agents.warm_start, runs[1].agents.league.pool) == ("ppo_waves_v1", ("ppo_waves_v1+formula", "cartel"))


def test_the_command_of_the_best_trial_names_the_former_weights_that_it_has_had(runs, capsys):
    pytest.importorskip("optuna")
    command = [*LINE, "trials=1", "agents.warm_start=ppo_waves", "agents.league.pool=[ppo_waves+formula,cartel]"]
    shutil.copytree(folder_of("ppo_waves_v1"), "policies_trained/ppo_waves")
    tune.main(command)
    shutil.rmtree("policies_trained")
    tune.main(command)
    agents = configure(RunConfig, shlex.split(capsys.readouterr().out.splitlines()[-1])[2:]).agents
    assert len(runs) == 1
    assert (agents.warm_start, agents.league.pool) == ("ppo_waves_v1", ("ppo_waves_v1+formula", "cartel"))


@pytest.mark.parametrize(("weights", "variants"), [("ppo_waves_v1", 1), ("ppo_waves", 2)])
def test_runs_are_one_variant_if_they_had_the_same_weights_under_two_names(weights, variants):
    shutil.copytree(folder_of(weights), "policies_trained/ppo_waves")
    policies = []
    for seed, start in enumerate(["ppo_waves", "ppo_waves_v1"]):
        folder = Path(f"sweep/{seed}")
        cli.main([*LINE, f"hydra.run.dir={folder}", f"seed={seed}", f"agents.warm_start={start}"])
        config = read_yaml(folder / "config.yaml")
        (folder / "evaluation.json").write_text(json.dumps({"config": config}))
        policy = shutil.copytree(folder_of("ppo_waves"), folder / "kept")
        (policy / "card.yaml").write_text(yaml.safe_dump(read_yaml(policy / "card.yaml") | {"config": config}))
        policies.append(policy)
    shutil.rmtree("policies_trained")
    assert len(variants_of([run["config"] for run in finished_runs(Path("sweep")).values()])) == variants
    assert len(_grouped([_target_of(policy, []) for policy in policies], [Mock(), Mock()])) == variants
