"""A workload takes its lengths from a request log or from four numbers."""

import gzip
import json
from dataclasses import asdict

import numpy as np
import pytest
import yaml

from wwwserve import market_v4, play
from wwwserve.agents.evaluation.evaluate import Settings
from wwwserve.agents.fingerprint import fingerprint
from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.conf import ConfigError
from wwwserve.conf.compose import configure
from wwwserve.envs.config_files import scenario, terms, with_overrides
from wwwserve.envs.demand import lengths, trace_lengths
from wwwserve.errors import warn_once

KEY = "env.workloads.batch.lengths"
NUMBERS = {"prompt_median": 1700, "prompt_p95": 5100, "output_median": 3, "output_p95": 20}
HEAD = "prompt_tokens,output_tokens\n"
ROWS = [(100, 10), (7, 0), (1300, 30)]
RECORDS = [{"usage": {"prompt_tokens": prompt, "completion_tokens": output or None}} for prompt, output in ROWS]
SCENARIO = """defaults: [_base, _world, _tiers]
name: mine
horizon_s: 60
arrivals_until_s: 60
workloads: {batch: {lengths: log.csv}}
providers:
  - {count: 2, profiles: [h100_qwen3_4b], regions: [europe], workloads: [batch],
     demand: {unit: requests_per_s, schedule: [[60, 40, 40]]}}
"""


@pytest.fixture
def mine(tmp_path):
    warn_once.cache_clear()
    (tmp_path / "log.csv").write_text(HEAD + "".join(f"{10 * step},{step}\n" for step in range(101)))
    (tmp_path / "mine.yaml").write_text(SCENARIO)
    return str(tmp_path / "mine.yaml")


@pytest.mark.parametrize(("overrides", "expected"), [({}, [505, 950, 50, 95]), ({KEY: NUMBERS}, list(NUMBERS.values()))])
def test_played_medians_and_p95_match(mine, overrides, expected):
    env = market_v4.parallel_env(scenario=mine, overrides=overrides)
    for actions in play("always_on", env, seed=0):
        env.step(actions)
    outcomes = env.unwrapped.batch.outcomes()
    played = [np.quantile(outcomes[name], share) for name in ("prompt_tokens", "output_tokens") for share in (0.5, 0.95)]
    assert played == pytest.approx(expected, rel=0.1)


def test_own_tables_do_not_pad_shipped_ones():
    assert {len(lengths.load(name)) for name in lengths.names()} == {len(trace_lengths.SHARES)}


@pytest.mark.parametrize(
    "text",
    [
        "Timestamp;Request tokens;Response tokens\nsoon;100;10\n;7;0\n5;1.300;30\n",
        "\n".join(map(json.dumps, RECORDS)),
        json.dumps({"data": RECORDS}, indent=1),
        json.dumps({"input_lens": [100, 7, 1300], "output_lens": [10, 0, 30]}),
        json.dumps([{"start_time": 0, "info": {"input_tokens": prompt, "output_tokens": output}} for prompt, output in ROWS]),
        None,
    ],
    ids=["csv", "lines", "array", "vllm", "inference-perf", "numpy"],
)
def test_only_the_token_counts_of_a_log_matter(tmp_path, monkeypatch, text):
    monkeypatch.setattr(trace_lengths, "_BLOCK", 1)
    file = tmp_path / ("log" if text else "log.npy")
    if text:
        file.write_text(text)
    else:
        np.save(file, [(0.0, *row) for row in ROWS])
    own = lengths.resolve(file)
    assert (own.stored.requests, own.stored.left_out) == (2, 1)
    assert lengths.load(own)[:, 1:] == pytest.approx(np.quantile(ROWS[::2], trace_lengths.SHARES, axis=0), abs=0.06)


def test_unknown_columns_can_be_named(tmp_path):
    file = tmp_path / "log.csv"
    file.write_text("out,in\n5,9\n")
    with pytest.raises(ValueError, match="prompt_column: NAME"):
        lengths.resolve(file)
    own = lengths.resolve({"log": file, "prompt_column": "in", "output_column": "out"})
    assert lengths.load(own)[0].tolist() == [0, 9, 5]


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (HEAD + "1,1\n" * 99 + "many,1\n", "row 101: prompt_tokens must be a number"),
        (HEAD + "1,1e9\n", "row 2: output_tokens must be at most"),
        (HEAD + "1,0\n", "holds no request"),
        (HEAD + "1,1\n" * 60_000, "GB unpacked"),
        (json.dumps(RECORDS * 700), "a JSON document or a row must have at most"),
    ],
    ids=["text", "tokens", "failed", "file", "document"],
)
def test_a_bad_or_oversized_log_is_refused(tmp_path, monkeypatch, text, words):
    monkeypatch.setattr(trace_lengths, "MAX_BYTES", 200_000)
    monkeypatch.setattr(trace_lengths, "MAX_ROW_BYTES", 100_000)
    (tmp_path / "log").write_text(text)
    with pytest.raises(ValueError, match=words):
        lengths.resolve(tmp_path / "log")


@pytest.mark.parametrize(
    ("value", "words"),
    [
        ({"prompt_median": 5}, ".prompt_p95 is missing"),
        (NUMBERS | {"output_p95": 2}, ".output_p95 must be >= output_median"),
        (NUMBERS | {"prompt_median": 0}, ".prompt_median must be greater"),
        (NUMBERS | {"prompt_p99": 9}, ".prompt_p99 is not a setting; did you mean prompt_p95"),
        (NUMBERS | {"log": "log.csv"}, ".log must be null"),
        ("gone.csv", " names no file"),
    ],
)
def test_bad_lengths_get_one_error_with_their_key(mine, value, words):
    with pytest.raises(ConfigError, match=f"^overrides: {KEY}{words}.*$"):
        with_overrides(scenario(mine), terms("wwwserve"), {KEY: value})


def test_an_oversized_gzip_file_is_refused_before_it_is_read(tmp_path, monkeypatch):
    monkeypatch.setattr(trace_lengths, "MAX_BYTES", 1000)
    (tmp_path / "log.gz").write_bytes(gzip.compress(b"x" * 2000))
    with pytest.raises(ValueError, match="got at least 2,000 bytes"):
        lengths.resolve(tmp_path / "log.gz")


@pytest.mark.parametrize(("prompt_p95", "output_p95", "remedy"), [(1e6, 1000, "more KV cache"), (90, 9000, "batch.max_tokens")])
def test_limits_that_cut_many_tokens_need_truncate(mine, prompt_p95, output_p95, remedy):
    stated = {KEY: {"prompt_median": 9, "prompt_p95": prompt_p95, "output_median": 900, "output_p95": output_p95}}
    with pytest.raises(ConfigError, match=f"must keep 95% of the .*{remedy}.*, or set workloads.batch.truncate=true"):
        with_overrides(scenario(mine), terms("wwwserve"), stated)
    env, _ = with_overrides(scenario(mine), terms("wwwserve"), stated | {"env.workloads.batch.truncate": True})
    assert env.workloads["batch"].max_tokens == 4096


def test_a_card_replaces_a_deleted_log(mine, tmp_path):
    env = scenario(mine)
    (tmp_path / "card.yaml").write_text(yaml.safe_dump({"config": {"env": asdict(env), "market": {}}}))
    (tmp_path / "log.csv").unlink()
    assert scenario(str(tmp_path / "card.yaml")) == env
    assert configure(Settings, [f"env={mine}", f"policies=['{tmp_path}']"], "evaluate").env == env


def store_run(mine, folder):
    (folder / "config.yaml").write_text(yaml.safe_dump(asdict(configure(RunConfig, [f"env={mine}"]))))
    (folder / ".hydra").mkdir()
    (folder / ".hydra/overrides.yaml").write_text(yaml.safe_dump([f"env={mine}"]))
    (folder / "checkpoint.pt").touch()


def test_a_resumed_run_keeps_its_lengths_unless_another_log_is_named(mine, tmp_path):
    store_run(mine, tmp_path)
    for name in ("log.csv", "other.csv"):
        (tmp_path / name).write_text(HEAD + "1,1\n")
    line = [f"env={mine}", "resume=auto", f"hydra.run.dir={tmp_path}"]
    runs = configure(RunConfig, line), configure(RunConfig, [*line, f"{KEY}={tmp_path / 'other.csv'}"])
    assert [run.env.workloads["batch"].lengths.stored.requests for run in runs] == [100, 1]


@pytest.mark.parametrize(("rows", "has_changed"), [("5,5\n", False), (None, False), ("5,6\n", True), ("", True)])
@pytest.mark.long
def test_a_resumed_run_warns_if_its_log_has_changed(mine, tmp_path, caplog, rows, has_changed):
    log = tmp_path / "log.csv"
    log.write_text(HEAD + "5,5\n")
    env = scenario(mine)
    store_run(mine, tmp_path)
    log.rename(tmp_path / "rotated.csv")
    if rows is not None:
        log.write_text(HEAD + rows)
    assert configure(RunConfig, [f"env={mine}", "resume=auto", f"hydra.run.dir={tmp_path}"]).env == env
    assert ("log.csv have changed" in caplog.text) == has_changed


def test_the_fingerprint_follows_what_was_read(mine, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    env = scenario(mine)
    before = fingerprint(env, sources=())
    (tmp_path / "log.csv").write_text(HEAD + "1,1\n")
    assert fingerprint(env, sources=()) == before != fingerprint(scenario(mine), sources=())
