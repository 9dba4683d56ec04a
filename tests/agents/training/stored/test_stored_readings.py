"""A stored run, sweep or search continues with what it has read from a log, however the same bytes are read today."""

import json
import os
import re
import shlex
import shutil
import sys
from contextlib import contextmanager
from dataclasses import asdict
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch
from uuid import UUID

import pytest
import yaml

from wwwserve.agents.training import cli, stages, tune
from wwwserve.agents.training.run import RunConfig, train
from wwwserve.conf import ConfigError, read_yaml
from wwwserve.conf.compose import configure
from wwwserve.conf.stored_run import StoredRun
from wwwserve.envs.config_files import scenario
from wwwserve.envs.demand import count_sums, count_table, recorded, trace_lengths, traces
from wwwserve.errors import warn_once
from wwwserve.packages import version

pytestmark = pytest.mark.e2e

LOG = "arrival_s,prompt_tokens,output_tokens\n1,100,10\n"
LINE = "env=tiny env.workloads.reasoning.lengths=log.csv tracking=none"


@pytest.fixture(autouse=True)
def runs(tmp_path, monkeypatch):
    """Store each run without training it, and list the runs."""
    started = []

    def skip(run, *_):
        started.append(run)
        return SimpleNamespace(score=0.0)

    warn_once.cache_clear()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "argv", ["train.py"])
    monkeypatch.setattr(stages, "learn_export_evaluate", skip)
    Path("log.csv").write_text(LOG)
    os.utime("log.csv", (0, 0))
    return started


def change_reader(monkeypatch, *, refuses):
    summarize = trace_lengths.summarize

    def read_otherwise(_, *settings):
        Path("other.csv").write_text("" if refuses else LOG.replace("100", "900"))
        return summarize(Path("other.csv"), *settings)

    monkeypatch.setattr(trace_lengths, "summarize", read_otherwise)


def prompts(runs):
    return [run.env.workloads["reasoning"].lengths.stored.prompt_quantiles[0] for run in runs]


@pytest.mark.parametrize(("has_digest", "refuses"), [(True, False), (False, False), (False, True)])
def test_a_search_continues_with_its_lengths(runs, monkeypatch, has_digest, refuses):
    pytest.importorskip("optuna")
    line = [*LINE.split(), "agents=ppo", "space={agents.gamma:{low:0.9,high:0.99}}"]
    assert tune.main([*line, "trials=1"]) == 0
    [folder] = Path("runs/tune").iterdir()
    if not has_digest:
        (folder / ".inputs.json").write_text("{}")
    change_reader(monkeypatch, refuses=refuses)
    assert tune.main([*line, "trials=2", *[f"resume={folder}"] * refuses]) == 0
    assert prompts(runs) == [100, 100]


def test_a_reordered_sweep_continues_with_a_log_that_is_now_refused(runs, monkeypatch):
    line = f"-m {LINE} agents=local_only resume=auto seed="
    cli.main(f"{line}0,1".split())
    change_reader(monkeypatch, refuses=True)
    cli.main(f"{line}1,0".split())
    assert len(runs) == 2


def test_a_run_from_python_finds_its_folder_despite_a_new_setting_and_another_reader(runs, monkeypatch):
    line = [*LINE.split(), "agents=local_only", "resume=auto"]
    train(configure(RunConfig, line))
    [folder] = Path("runs/auto").iterdir()
    config = folder.rename("runs/auto/earlier") / "config.yaml"
    config.write_text(config.read_text().replace("        format: null\n", ""))
    change_reader(monkeypatch, refuses=False)
    train(configure(RunConfig, line))
    assert prompts(runs) == [100, 100] and len(list(Path("runs/auto").iterdir())) == 1


def test_only_changed_bytes_are_reported_as_a_change_after_any_number_of_starts(monkeypatch, caplog):
    line = f"{LINE} agents=local_only resume=auto hydra.run.dir=job".split()
    cli.main(line)
    change_reader(monkeypatch, refuses=False)
    Path("log.csv").touch()
    cli.main([*line, "eval_seeds=3"])
    configure(RunConfig, line)
    assert "have changed" not in caplog.text
    Path("log.csv").write_text(f"{LOG}\n")
    warnings = []
    monkeypatch.setattr("wwwserve.conf.stored_lengths.warn_once", warnings.append)
    configure(RunConfig, line)
    assert "log.csv have changed since" in warnings[-1]


def test_a_run_of_0_10_0_keeps_reading_its_trace_as_plain(runs):
    line = "env=trace-azure env.providers.0.demand.trace=log.csv tracking=none agents=paper resume=auto hydra.run.dir=job".split()
    cli.main(line)
    store_as("0.10.0", Path("job"))
    for seeds in 3, 4:
        cli.main([*line, f"eval_seeds={seeds}"])
    assert (
        len(runs) == 3 and read_yaml(Path("job/config.yaml"))["env"]["providers"][0]["demand"]["trace_format"]["format"] == "plain"
    )


TRACE_LINE = "env=trace-azure env.providers.0.demand.trace=log.csv tracking=none agents=paper resume=auto".split()
ODD_TRACE = "arrival_s,input_tokens,cached_tokens,output_tokens,run_type\n1,20,980,10,chain\n2,20,980,10,llm\n"
PROMPTS = {"0.10.0": [20, 20], "0.11.0": [1000], "0.12.0": [20, 20], "today": [1000, 1000]}


def store_as(release, folder):
    """Leave in a run what that release has stored."""
    if release == "today":
        return
    if release == "0.14.0":
        (folder / ".releases.json").write_text('{"releases": ["0.14.0"], "before": null}')
        return
    record, config = folder / ".inputs.json", folder / "config.yaml"
    (folder / ".releases.json").unlink()
    if release != "0.13.0":
        config.write_text(re.sub(r" *size_estimator: .*\n", "", config.read_text()))
        record.write_text(json.dumps({key: value for key, value in read_yaml(record).items() if "read_with" not in key}))
    if release == "0.12.0" and (folder / ".hydra").exists():
        (folder / ".hydra/config.yaml").write_text("quote_search:\n  share: ${learns_quote:1,null}")
    if release == "0.10.0":
        record.unlink()
    if release in {"0.10.0", "0.11.0"}:
        config.write_text(re.sub(r" +format: null\n", "", config.read_text()))
        (folder / ".hydra/config.yaml").unlink(missing_ok=True)
    assert StoredRun(folder).release == release


def played(run):
    demand = run.env.providers[0].demand
    return traces.played_rows(demand.trace, 1, 100, form=demand.trace_format)[0][:, 1].tolist()


@pytest.mark.parametrize("release", ["0.11.0", "0.12.0", "today"])
def test_a_run_keeps_its_requests_through_every_restart(runs, release):
    Path("log.csv").write_text(ODD_TRACE)
    line = [*TRACE_LINE, "hydra.run.dir=job"]
    cli.main(line)
    store_as(release, Path("job"))
    for seeds in 3, 4:
        runs.append(configure(RunConfig, ["resume=job"]))
        cli.main([*line, f"eval_seeds={seeds}"])
    assert [*map(played, runs)] == [PROMPTS["today"], *[PROMPTS[release]] * 4]


@pytest.mark.parametrize("release", ["0.10.0", "0.11.0"])
def test_a_run_from_python_keeps_its_requests_and_its_folder(runs, release):
    Path("log.csv").write_text(ODD_TRACE)
    run = configure(RunConfig, TRACE_LINE)
    train(run)
    [folder] = Path("runs/auto").iterdir()
    store_as(release, folder.rename("runs/auto/earlier"))
    train(run)
    train(run)
    assert [*map(played, runs[1:])] == [PROMPTS[release]] * 2


def test_a_run_that_joins_a_sweep_plays_its_requests(runs):
    Path("log.csv").write_text(ODD_TRACE)
    line = ["-m", *TRACE_LINE, "hydra.sweep.dir=sweep"]
    cli.main([*line, "seed=0"])
    store_as("0.12.0", next(Path("sweep").glob("0_*")))
    cli.main([*line, "seed=0,1"])
    assert [*map(played, runs[1:])] == [PROMPTS["0.12.0"]]


ATTEMPTS = "arrival_s,prompt_tokens,output_tokens,request_id,attempt\n" + "".join(
    f"{2 * number + attempt},100,{10 * attempt},{UUID(int=number)},{attempt}\n" for number in range(12) for attempt in (1, 2)
)
CHUNKS = ATTEMPTS.replace("attempt", "latency_ms")


@pytest.mark.parametrize(
    ("release", "log", "requests"),
    [("0.13.0", ATTEMPTS, 12), ("today", ATTEMPTS, 24), ("0.14.0", CHUNKS, 24), ("today", CHUNKS, 12)],
    ids=["attempts in 0.13.0", "attempts today", "chunks in 0.14.0", "chunks today"],
)
def test_a_run_merges_repeated_ids_as_its_release_did(runs, release, log, requests):
    Path("log.csv").write_text(log)
    line = [*TRACE_LINE, "hydra.run.dir=job"]
    with reader_of(release):
        cli.main(line)
    store_as(release, Path("job"))
    for seeds in 3, 4:
        cli.main([*line, f"eval_seeds={seeds}"])
    assert [len(played(run)) for run in runs[1:]] == [requests] * 2
    assert StoredRun(Path("job")).stamps == {"today": [version()], "0.14.0": [release]}.get(release, []) + [version()] * 2


@pytest.mark.parametrize(
    ("release", "log", "requests"), [("0.13.0", ATTEMPTS, 12), ("0.14.0", CHUNKS, 24)], ids=["0.13.0", "0.14.0"]
)
def test_a_search_merges_repeated_ids_as_its_release_did(runs, release, log, requests):
    pytest.importorskip("optuna")
    Path("log.csv").write_text(log)
    line = [*TRACE_LINE[:3], "agents=ppo", "space={agents.gamma:{low:0.9,high:0.99}}"]
    with reader_of(release):
        tune.main([*line, "trials=1"])
    [folder] = Path("runs/tune").iterdir()
    store_as(release, folder / "trial_000")
    for trials in 2, 3:
        tune.main([*line, f"trials={trials}"])
    assert [len(played(run)) for run in runs[1:]] == [requests] * 2


@contextmanager
def reader_of(release):
    read = traces.played_rows
    stated = traces.TraceFormat(format=None if release == "today" else release)
    with patch.object(traces, "played_rows", lambda *args: read(*args[:4], stated)):
        yield


def test_a_damaged_stamp_is_refused_with_a_way_out():
    Path(".releases.json").write_text('{"releases": 14}')
    with pytest.raises(ConfigError, match="releases.json: is damaged .*got 14.*replace its content"):
        StoredRun(Path()).predates("0.13.0")


def test_a_run_of_0_11_0_keeps_its_steady_counter(runs):
    Path("log.csv").write_text("t_s,total_requests\n" + "".join(f"{60 * minute},{30 * minute}\n" for minute in range(1440)))
    line = "env=recorded env.recorded.source=log.csv tracking=none agents=always_on resume=auto hydra.run.dir=job".split()
    train(configure(RunConfig, [*line, "env.recorded.values=counts"]), Path("job"))
    config = Path("job/config.yaml")
    config.write_text(config.read_text().replace("values: counts", "values: null"))
    store_as("0.11.0", Path("job"))
    train(configure(RunConfig, [*line, "eval_seeds=3"]), Path("job"))
    assert [recorded.own_table("log.csv", one.env.recorded.format).counts.max() for one in runs] == [30 * 1439, 30]


SUMMED = "t_s,a,b,Toplam\n" + "".join(f"{60 * at},{9 + at % 7},{9 + at % 5},{18 + at % 7 + at % 5}\n" for at in range(1440))
COUNTS_LINE = "env=tiny env.recorded.source=log.csv tracking=none agents=paper resume=auto".split()


@contextmanager
def playing_sums():
    Path("log.csv").write_text(SUMMED)
    with patch.object(count_table, "without_sums", lambda *args: count_sums.without_named_total(*args[:3])):
        yield
    recorded._read_once.cache_clear()


def played_columns(env):
    return recorded.own_table("log.csv", env.recorded.format).columns


@pytest.mark.parametrize("release", ["0.12.0", "today"])
def test_a_run_keeps_the_sum_that_it_has_played(runs, release):
    line = [*COUNTS_LINE, "hydra.run.dir=job"]
    with playing_sums():
        cli.main(line)
    store_as(release, Path("job"))
    for seeds in 3, 4:
        runs.append(configure(RunConfig, ["resume=job"]))
        cli.main([*line, f"eval_seeds={seeds}"])
    assert [played_columns(run.env) for run in runs[1:]] == [("a", "b", "Toplam")] * 4


def test_a_run_that_has_left_out_a_sum_goes_on_without_it():
    Path("log.csv").write_text(SUMMED)
    cli.main([*COUNTS_LINE, "hydra.run.dir=job"])
    assert played_columns(configure(RunConfig, ["resume=job"]).env) == ("a", "b")


def test_a_run_from_python_keeps_the_sums_in_its_own_files(runs):
    with playing_sums():
        Path("own.yaml").write_text(yaml.safe_dump(asdict(configure(RunConfig, COUNTS_LINE).env)))
        run = configure(RunConfig, "env=own.yaml mixture=[own.yaml] tracking=none resume=auto".split())
        train(run, Path("job"))
    shutil.rmtree("job/.scenarios")  # 0.18.0 has no copies
    for _ in range(2):
        train(run, Path("job"))
        assert played_columns(runs[-1].env) == played_columns(scenario(runs[-1].mixture[0])) == ("a", "b", "Toplam")


@pytest.mark.parametrize("is_deleted", [False, True], ids=["edited", "deleted"])
def test_the_command_of_the_best_trial_has_its_settings_after_its_scenario_has_changed(runs, capsys, is_deleted):
    pytest.importorskip("optuna")
    Path("own.yaml").write_text("defaults: [tiny]\nname: own\nrequest_slots: 300\n")
    tune.main(["env=own.yaml", "tracking=none", "trials=1"])
    [trial] = Path("runs/tune").glob("*/trial_000")
    command = shlex.split(capsys.readouterr().out.splitlines()[-1])[2:]
    Path("own.yaml").write_text("defaults: [tiny]\nname: own\nrequest_slots: 400\n")
    if is_deleted:
        Path("own.yaml").unlink()
    run = configure(RunConfig, tune._reproducing(trial, command))
    assert (run.env, run.agents) == (runs[0].env, runs[0].agents)


def test_a_later_reader_cannot_change_the_demand_of_a_run_silently(monkeypatch):
    run = configure(RunConfig, TRACE_LINE)
    train(run)
    read = traces.played_rows
    monkeypatch.setattr(traces, "played_rows", lambda *args: [2 * rows for rows in read(*args)])
    with pytest.raises(ConfigError, match=r"reads other demand from .*trace=log.csv"):
        train(run)


def test_a_run_keeps_the_requests_of_a_mixture_that_is_now_read_otherwise(runs):
    Path("log.csv").write_text(ODD_TRACE)
    Path("other.yaml").write_text(yaml.safe_dump(asdict(configure(RunConfig, TRACE_LINE).env)))
    run = configure(RunConfig, "env=trace-azure mixture=[other.yaml] tracking=none resume=auto".split())
    train(run, Path("job"))
    Path("job/.inputs.json").write_text("{}")
    store_as("0.12.0", Path("job"))
    shutil.rmtree("job/.scenarios")
    config = Path("job/config.yaml")
    config.write_text(config.read_text().replace("max_idle_s:", "#"))
    for _ in range(2):
        train(run, Path("job"))
        assert played(SimpleNamespace(env=scenario(runs[-1].mixture[0]))) == PROMPTS["0.12.0"]
