import json
import subprocess
import sys
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from live_bridge.api.sizing import FILE, RequestSizer
from live_bridge.engine.answers import read_answer
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import parse_request
from live_bridge.http.types import Request
from live_bridge.identity import Identity
from tests.live_bridge.schedulers import runner_of, scheduler


def sizer_in(folder):
    sizer = RequestSizer(runner_of(scheduler()), Mock())
    sizer.load(folder, Identity(bytes(32)))
    return sizer


def job_of(sizer, key=b"secret"):
    request = Request("POST", "/v1/completions", "", [(b"authorization", b"Bearer " + key)], b'{"prompt": "secret"}')
    job = InFlightRequest.of("r", request, parse_request(request, 0, 2), 0.0)
    job.size = sizer.expect(request, job.facts, "m")
    return job


async def test_the_lengths_of_each_key_survive_a_restart_without_key_or_prompt(tmp_path):
    sizer = sizer_in(tmp_path)
    for key, tokens in [(b"secret", 8000), (b"other", 50)] * 10:
        job = job_of(sizer, key)
        job.begin_attempt(0).outcome = "success"
        job.tokens = tokens
        sizer.record(job)
    await sizer.save()
    assert [job_of(sizer_in(tmp_path), key).size.answer for key in (b"secret", b"other")] == [8000, 50]
    assert b"secret" not in (tmp_path / FILE).read_bytes()


@pytest.mark.parametrize("text", ["", "[]", '{"classes": [1, 2, 3]}', '{"classes": [{"m 2": [9, -1, 0, 0]}, {}, {}]}'])
def test_a_damaged_file_is_reported_and_learned_again(tmp_path, monkeypatch, text):
    monkeypatch.setattr("live_bridge.api.sizing.LOG", log := Mock())
    (tmp_path / FILE).write_text(text)
    assert job_of(sizer_in(tmp_path)).size.answer == 1000 and log.warning.called


@pytest.mark.parametrize(("seconds", "learned"), [(1.0, 300), (100.0, 9000)])
def test_a_peers_tokens_without_text_count_only_if_they_took_time(tmp_path, monkeypatch, seconds, learned):
    sizer = sizer_in(tmp_path)
    monkeypatch.setattr(sizer, "_executed_s", lambda _: seconds)
    job = job_of(sizer)
    attempt = job.begin_attempt("ann")
    attempt.outcome, attempt.claimed_tokens, attempt.evident_tokens = "success", 9000, 100
    sizer.record(job)
    assert job_of(sizer).size.answer == learned


@pytest.mark.linux
@pytest.mark.parametrize(
    "seed", [pytest.param(seed, marks=pytest.mark.long if seed < 4 else pytest.mark.slow) for seed in range(8)]
)
def test_a_node_sees_its_demand_whatever_its_clients_send(tmp_path, seed):
    command = [sys.executable, "-m", "tests.live_bridge.seen_demand", str(seed), str(tmp_path)]
    run = json.loads(subprocess.check_output(command, cwd=Path(__file__).parents[3]))
    assert all(0.8 < ratio < 1.2 for ratio in run["seen_over_true"]), run


@pytest.mark.parametrize(
    ("choice", "learned"),
    [
        ({"text": " abc" * 400, "logprobs": {"tokens": [" abc"] * 400}}, 400),
        ({"message": {"reasoning": "жж" * 100, "content": "abcd" * 100}}, 200),
        ({"audio": "abcd" * 50}, 1000),
    ],
)
async def test_an_answer_without_usage_counts_by_its_text_so_that_the_demand_becomes_known(tmp_path, choice, learned):
    sizer = sizer_in(tmp_path)
    reply = Mock(status=200, headers=[], body=AsyncMock(return_value=json.dumps({"choices": [choice]}).encode()))
    for _ in range(10):
        job = job_of(sizer)
        job.begin_attempt(0)
        await read_answer(reply, job, AsyncMock(), float, job.facts.usage, None)
        assert sizer.record(job) == (0, 0), "an estimate is not shown as measured"
    size = job_of(sizer).size
    sizer.estimator.survey([(size, learned / 2)] * 4)
    assert size.answer == learned and not size.is_unknown
