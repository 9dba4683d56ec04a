"""A node learns its engine's speed from starts, ends and sizes of requests."""

from collections import deque
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import numpy as np
import pytest

from live_bridge.clock import Clock
from live_bridge.config import load_profile
from live_bridge.engine.adapters import ADAPTERS
from live_bridge.engine.learner import FILE, RELEASED_TRIAL_S, RIVAL_TRIAL_S, SETTLED, SETTLED_S, TRIAL_S, ProfileLearner
from live_bridge.engine.monitor import EngineMonitor
from live_bridge.engine.speed import Measured, fit
from live_bridge.execution.attempt import CANCELLED, SUCCESS, Attempt
from live_bridge.node.deployment.setup import node_settings
from tests.live_bridge.api.helpers import job_of
from tests.live_bridge.schedulers import runner_of, scheduler
from wwwserve.market import engine_model
from wwwserve.market.jit import record_class
from wwwserve.market.profile import EngineProfile, to_record
from wwwserve.market.provider import forecast_alone

GUESS = load_profile("l4_qwen3_8b")


def alone_s(profile: EngineProfile, prompt: int = 1000, output: int = 200) -> float:
    return forecast_alone(to_record(profile)[0], prompt, output)


def served_by(profile: EngineProfile, at_once: float, count: int = 200, *, streamed: bool = False) -> list[Measured]:
    """Poisson arrivals at the simulator's engine, of which about `at_once` would overlap if they did not slow each other."""
    draw, record, engine = np.random.default_rng(0), to_record(profile)[0], record_class(engine_model.ENGINE)()
    engine_model.reset_engine(engine, 0.0)
    starts = np.cumsum(draw.exponential(alone_s(profile) / at_once, count)).tolist()
    requests = [record_class(engine_model.REQUEST)() for _ in starts]
    for index, (start_s, request) in enumerate(zip(starts, requests, strict=True)):
        request.prompt_tokens, request.output_tokens = (int(draw.lognormal(np.log(median), 0.7)) + 1 for median in (800, 160))
        engine_model.advance(engine, record, requests, start_s)
        engine_model.enqueue(engine, requests, index, start_s)
    engine_model.advance(engine, record, requests, 1e6)
    late_s = profile.http_overhead_s
    return [
        Measured(
            start_s, one.finish_s + late_s, one.prompt_tokens, one.output_tokens, True, streamed * (one.first_token_s + late_s)
        )
        for start_s, one in zip(starts, requests, strict=True)
    ]


@pytest.mark.parametrize("name", ["l4_qwen3_8b", "a100_qwen3_32b", "h100_qwen3_8b", "h200_qwen3_0_6b"])
@pytest.mark.parametrize(("at_once", "count"), [(0.3, 3), (8.0, 200)])
@pytest.mark.parametrize("streamed", [False, True])
def test_the_speed_of_an_engine_is_found_from_a_wrong_guess(name: str, at_once: float, count: int, streamed: bool) -> None:
    true = load_profile(name)
    learned = fit(GUESS, served_by(true, at_once, count, streamed=streamed))
    assert alone_s(learned) == pytest.approx(alone_s(true), rel=0.1)
    assert engine_model.decode_s(learned, 30, 30_000) == pytest.approx(engine_model.decode_s(true, 30, 30_000), rel=0.2)


@pytest.mark.parametrize(("slowdown", "is_kept"), [(1.02, True), (1.15, False)])
@pytest.mark.parametrize("streamed", [False, True])
def test_a_calibration_is_kept_until_the_engine_clearly_differs(slowdown, is_kept, streamed):
    calibrated = replace(GUESS, provenance="measured")
    served = served_by(replace(GUESS, weight_read_s=slowdown * GUESS.weight_read_s), 2.0, streamed=streamed)
    assert (fit(calibrated, served).weight_read_s == pytest.approx(GUESS.weight_read_s, rel=1e-3)) == is_kept


@pytest.mark.parametrize("at_once", [2.0, 12.0])
def test_late_first_tokens_leave_a_calibrated_decode_step_as_it_is(at_once):
    calibrated = replace(GUESS, provenance="measured")
    served = [one._replace(first_s=one.first_s + 0.2) for one in served_by(GUESS, at_once, streamed=True)]
    learned = fit(calibrated, served)
    assert learned.http_overhead_s > 2 * GUESS.http_overhead_s
    assert engine_model.decode_s(learned, 30, 60_000) == pytest.approx(engine_model.decode_s(GUESS, 30, 60_000), rel=1e-3)


def test_a_few_streams_separate_prefill_from_decoding() -> None:
    true = replace(GUESS, token_s=GUESS.token_s / 5)
    assert fit(GUESS, served_by(true, 1.0, 8, streamed=True)).token_s == pytest.approx(true.token_s, rel=0.2)


def test_cached_turns_do_not_make_prefill_look_cheap() -> None:
    served = served_by(GUESS, 2.0, streamed=True)
    turns = [one._replace(prompt_tokens=one.prompt_tokens + 2000, cached_tokens=2000) for one in served]
    turns[::4] = served[::4]
    assert fit(GUESS, turns).token_s == pytest.approx(GUESS.token_s, rel=0.1)


def test_slow_readers_and_incomplete_answers_do_not_make_an_engine_slow() -> None:
    served = served_by(GUESS, 2.0)
    served[::10] = [one._replace(end_s=one.start_s + 10 * (one.end_s - one.start_s)) for one in served[::10]]
    assert alone_s(fit(GUESS, served)) == pytest.approx(alone_s(GUESS), rel=0.1)
    assert fit(GUESS, [Measured(0.0, 9.0, 5, 1, False), Measured(0.0, 9.0, 5, 0, True)]) is None


@pytest.mark.parametrize("start_s", [0.0, 210.0])
async def test_what_is_learned_is_kept_as_a_profile_for_the_same_engine(tmp_path: Path, start_s: float) -> None:
    true = load_profile("h100_qwen3_8b")

    async def believed_s(served: list[Measured], url: str = "http://127.0.0.1:1") -> float:
        runner, engine = runner_of(scheduler()), Mock(index=0, traffic=Mock(served=deque(served), executions={}), load=lambda: None)
        settings = node_settings(None, {"data_dir": str(tmp_path), "engine.url": url})
        await ProfileLearner(settings, runner, [engine], lambda: (4.2, start_s)).learn()
        return forecast_alone(runner.scheduler.world.profile[0], 1000, 200)

    learned_s = await believed_s(served_by(true, 2.0))
    assert learned_s == pytest.approx(alone_s(true), rel=0.1)
    assert await believed_s([]) == alone_s(load_profile(str(tmp_path / FILE))) == learned_s
    kept = load_profile(str(tmp_path / FILE))
    assert (kept.cost_per_hour, kept.start_s, "is assumed" in kept.source) == (4.2, start_s or GUESS.start_s, not start_s)
    assert await believed_s([], "http://127.0.0.1:2") == alone_s(GUESS)
    (tmp_path / FILE).write_text("token_s: [")
    assert await believed_s([]) == alone_s(GUESS)


async def test_a_faster_clock_does_not_make_fits_more_frequent(tmp_path: Path) -> None:
    wall_s = 0.0
    runner = Mock(clock=Clock(20.0, lambda: wall_s))
    traffic = Mock(served=deque([Measured(1e4, 1e4 + 5.0, 100, 100, True)] * SETTLED), executions={})
    engine = Mock(traffic=traffic, load=lambda: None)
    learner = ProfileLearner(node_settings(None, {"data_dir": str(tmp_path)}), runner, [engine], lambda: (1.0, 0.0))
    for wall_s, fits in ((0.0, 1), (SETTLED_S / 2, 1), (SETTLED_S, 2)):
        await learner.learn()
        assert runner.dispatch.call_count == fits, wall_s


class Followed:
    """A learner whose engine has the profile TRUE, and answers one request at a time."""

    TRUE = load_profile("a100_qwen3_8b")

    def __init__(self, folder: Path, replicas=tuple, **engine: object) -> None:
        self.now_s, self.queries, self.hits, self.believed = 0.0, 0, 0, self.TRUE
        self.deferred = 0
        self.engine = Mock(index=0, traffic=Mock(served=deque(), executions={}), load=self._load)
        settings = node_settings(None, {"data_dir": str(folder), "engine": {"profile": "a100_qwen3_8b", **engine}})
        runner = Mock(clock=Clock(1.0, lambda: self.now_s), dispatch=self._believe)
        self.learner = ProfileLearner(settings, runner, [self.engine], lambda: (1.0, 0.0), replicas)

    def _believe(self, event) -> None:
        self.believed = replace(self.believed, **event.values)

    def _load(self):
        page = f"vllm:num_requests_running 0\nvllm:num_requests_waiting {self.deferred}\nvllm:kv_cache_usage_perc 0\n"
        page += f'vllm:num_requests_waiting_by_reason{{reason="deferred"}} {self.deferred}\n'
        page += f"vllm:prefix_cache_queries_total {self.queries}\nvllm:prefix_cache_hits_total {self.hits}\n"
        return ADAPTERS["vllm"].load(page, "", self.now_s)

    @property
    def slowdown(self) -> float:
        return alone_s(self.believed) / alone_s(self.TRUE)

    async def idle(self, span_s: float) -> None:
        self.now_s += span_s
        await self.learner.learn()

    async def answer(self, slowdowns, *, streamed=True, cached=0, told_by=(), dropped=0, is_rough=False) -> None:
        true = self.TRUE
        prompt = cached + dropped + 500
        step_s = engine_model.decode_s(true, 1, prompt + 100)
        first_s = true.http_overhead_s + engine_model.prefill_s(true, cached, prompt - cached) + step_s
        await self.idle(0.0)
        for slowdown in slowdowns:
            self.engine.on_request()
            start_s = self.now_s + 0.5
            self.now_s = start_s + slowdown * (first_s + 199 * step_s)
            self.queries += prompt
            self.hits += cached * ("metrics" in told_by)
            is_assumed = "conversation" in told_by
            hits = cached + dropped if is_assumed else cached * ("usage" in told_by)
            details = streamed * (start_s + slowdown * first_s), hits, is_assumed, is_rough
            self.engine.traffic.served.append(Measured(start_s, self.now_s, prompt, 200, True, *details))
            await self.idle(0.5)


@pytest.mark.parametrize(("slowdown", "answers"), [(6.0, 4), (2.0, 6), (1.4, 8), (0.5, 12)])
@pytest.mark.parametrize("streamed", [False, True])
async def test_a_few_answers_at_a_new_speed_outweigh_many_earlier_ones(tmp_path, slowdown, answers, streamed):
    node = Followed(tmp_path)
    await node.answer([1.0] * 30 + [slowdown] * answers, streamed=streamed)
    assert node.slowdown == pytest.approx(slowdown, rel=0.1)


async def test_noise_and_slow_readers_do_not_change_the_speed(tmp_path):
    node = Followed(tmp_path)
    await node.answer([1.0] * 20)
    slowdowns = np.random.default_rng(0).lognormal(0.0, 0.15, 60)
    slowdowns[::15] = 10.0
    for slowdown in slowdowns:
        await node.answer([slowdown])
        assert node.slowdown == pytest.approx(1.0, rel=0.05)


@pytest.mark.parametrize("restarts", [False, True])
async def test_a_slow_engine_gets_ever_rarer_trials_and_one_answer_shows_its_recovery(tmp_path, restarts):
    node = Followed(tmp_path)
    await node.answer([1.0] * 10 + [4.0] * 10)
    node = Followed(tmp_path) if restarts else node
    trials = 0
    for _ in range(60):
        await node.idle(TRIAL_S)
        if node.slowdown < 1.1:
            trials += 1
            node.engine.on_request()
            assert node.slowdown == pytest.approx(4.0, rel=0.1)
            await node.answer([4.0])
    assert 5 <= trials <= 12
    await node.idle(TRIAL_S)
    await node.answer([1.0])
    assert node.slowdown == pytest.approx(1.0, rel=0.1)


@pytest.mark.parametrize("told_by", [["usage"], ["metrics"], ["usage", "metrics"], ["conversation", "metrics"]])
@pytest.mark.parametrize("streamed", [False, True])
async def test_a_cached_system_prompt_teaches_the_speed_but_no_cheap_prefill(tmp_path, told_by, streamed):
    node = Followed(tmp_path)
    await node.answer([2.0] * 10, streamed=streamed, cached=6000, told_by=told_by)
    assert node.believed.token_s == pytest.approx(2.0 * node.TRUE.token_s, rel=0.1)
    assert node.slowdown == pytest.approx(2.0, rel=0.05)
    assert node.engine.traffic.hit_share == pytest.approx(6000 / 6500, abs=0.001)


@pytest.mark.parametrize("learns", [False, True])
async def test_a_wrong_speed_lasts_only_with_a_fixed_profile(tmp_path, learns):
    node = Followed(tmp_path, learn_profile=learns)
    await node.answer([3.0] * 30)
    (row,) = node.learner.comparison.report("gpu")
    assert row["measured"] / row["forecast"] == pytest.approx(1.0 if learns else 3.0, rel=0.05)
    assert (row["warning"] is None) == (tmp_path / FILE).exists() == (node.believed != node.TRUE) == learns


@pytest.mark.parametrize("cached", [0, 2000])
@pytest.mark.parametrize("streamed", [False, True])
async def test_earlier_turns_count_as_cached_only_as_far_as_the_metrics_confirm_it(tmp_path, cached, streamed):
    node = Followed(tmp_path)
    await node.answer([1.0] * 10, streamed=streamed, cached=cached, dropped=12_000, told_by=["conversation", "metrics"])
    assert node.believed.weight_read_s == pytest.approx(node.TRUE.weight_read_s, rel=0.1)
    assert node.engine.traffic.hit_share == pytest.approx(cached / (cached + 12_500), abs=0.001)


async def test_rough_answers_teach_only_where_no_exact_ones_do(tmp_path):
    node = Followed(tmp_path)
    await node.answer([2.0] * 10, is_rough=True)
    assert node.slowdown == pytest.approx(2.0, rel=0.1)
    await node.answer([1.0] * 3)
    await node.answer([2.0] * 10, is_rough=True)
    assert node.slowdown == pytest.approx(1.0, rel=0.1)


async def test_a_wait_for_a_lora_slot_does_not_make_an_engine_slow(tmp_path):
    node = Followed(tmp_path)
    await node.answer([1.0] * 3)
    for _ in range(10):
        start_s = node.now_s
        node.deferred = 1
        await node.idle(20.0)
        node.deferred = 0
        node.now_s += alone_s(node.TRUE)
        node.engine.traffic.served.append(Measured(start_s, node.now_s, 1000, 200, True))
        await node.idle(0.5)
    assert node.slowdown == pytest.approx(1.0, rel=0.1)


async def test_an_engine_that_was_never_healthy_bids_briefly_at_the_speed_of_a_busy_replica(tmp_path):
    replica = Mock(working_profile=lambda _: None)
    node = Followed(tmp_path, lambda: [replica], profile=node_settings(None, {}).engine.profile)
    await node.answer([3.0] * 10)
    await node.idle(TRIAL_S)
    assert node.slowdown == pytest.approx(3.0, rel=0.1)
    replica.working_profile = lambda _: node.TRUE
    await node.idle(1.0)
    assert node.slowdown < 1.0
    await node.idle(RIVAL_TRIAL_S)
    assert node.slowdown == pytest.approx(3.0, rel=0.1)
    await node.idle(TRIAL_S)
    assert node.slowdown < 1.0
    await node.answer([0.5])
    assert node.slowdown == pytest.approx(0.5, rel=0.1)


async def test_a_promising_trial_is_followed_by_the_next_at_once(tmp_path):
    node = Followed(tmp_path)
    await node.answer([1.0] * 10 + [2.0] * 20)
    await node.idle(TRIAL_S)
    await node.answer([1.4])
    assert node.slowdown > 1.5
    await node.idle(1.0)
    assert node.slowdown == pytest.approx(1.0, rel=0.1)


async def test_the_slowness_of_a_released_engine_expires(tmp_path):
    node = Followed(tmp_path)
    await node.answer([1.0] * 10 + [4.0] * 10)
    node.engine.is_in_service = False
    await node.idle(TRIAL_S)
    assert node.slowdown == pytest.approx(4.0, rel=0.1)
    await node.idle(RELEASED_TRIAL_S)
    assert node.slowdown == pytest.approx(1.0, rel=0.1)


def new_monitor():
    return EngineMonitor(None, "http://engine", "vllm", Clock(), 1.0, 5.0, [], lambda _: None)


@pytest.mark.parametrize(
    ("path", "fields", "attempt", "expected"),
    [
        ("/v1/embeddings", {}, {"prompt_tokens": 50}, [(1, False)]),
        ("/v1/rerank", {}, {"prompt_tokens": 50, "text_tokens": 40}, [(1, False)]),
        ("/v1/completions", {"n": 3}, {"tokens": 27}, [(9, False)]),
        ("/v1/completions", {"prompt": ["a", "b"]}, {"tokens": 10}, [(5, True)]),
        ("/v1/completions", {}, {"text_tokens": 7}, [(7, True)]),
        ("/v1/completions", {"stream": True}, {"outcome": CANCELLED, "tokens": 9, "is_complete": True}, [(9, False)]),
        ("/v1/completions", {"stream": True}, {"outcome": CANCELLED, "tokens": 4}, [(4, True)]),
        ("/v1/completions", {}, {"outcome": CANCELLED}, []),
        ("/v1/responses", {"background": True}, {"prompt_tokens": 50}, []),
        ("/tokenize", {}, {"prompt_tokens": 50}, []),
    ],
)
def test_every_request_that_runs_the_model_teaches_its_speed_once(path, fields, attempt, expected):
    monitor, job = new_monitor(), job_of(path, **{"stream": False} | fields)
    job.attempt = Attempt(**{"outcome": SUCCESS} | attempt)
    monitor.record_speed(job, 0.0)
    assert [(one.output_tokens, one.is_rough) for one in monitor.traffic.served if one.is_whole and one.output_tokens] == expected


def test_zero_cached_tokens_are_believed_once_the_engine_has_reported_a_hit():
    monitor, job = new_monitor(), job_of()
    job.expected_prompt, job.cached_tokens = 1000, 800
    for reported in (0, 500, 0, None):
        job.attempt = Attempt(outcome=SUCCESS, tokens=9, reported_cached=reported)
        monitor.record_speed(job, 0.0)
    cached = [(one.cached_tokens, one.is_cache_assumed) for one in monitor.traffic.served]
    assert cached == [(800, True), (500, False), (0, False), (800, True)]
