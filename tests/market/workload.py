"""What the serving tests share: engines to serve, requests to serve, and the drivers that serve them."""

from types import SimpleNamespace
from typing import Any, NamedTuple

import numpy as np

from tests.market import oracle
from wwwserve.market import engine_model
from wwwserve.market import jit as rules
from wwwserve.market.jit import allocate_records, copy_into, jit


class Workload(NamedTuple):
    """A profile and the requests that one engine gets, by time of arrival."""

    profile: dict[str, float]
    arrivals_s: list[float]
    prompts: list[int]
    outputs: list[int]
    forecasts: list[int]


def draw(profile: dict[str, float], seed: int, count: int, gap_s: float, longest: int) -> Workload:
    """Draw `count` requests that fit in the engine; mean gap `gap_s` (s), prompts and outputs of up to `longest` tokens."""
    rng = np.random.default_rng(seed)
    room = 16 * int(profile["kv_blocks"])
    prompts = rng.integers(1, min(longest, room - 1) + 1, count)
    outputs = np.minimum(rng.integers(1, longest + 1, count), room - prompts)
    forecasts = rng.integers(0, 2 * longest, count)
    arrivals = rng.exponential(gap_s, count).cumsum()
    return Workload(profile, arrivals.tolist(), prompts.tolist(), outputs.tolist(), forecasts.tolist())


class World(NamedTuple):
    """One engine, its profile (records of length 1) and the records of its requests."""

    engine: Any
    profile: Any
    requests: Any


def build(load: Workload, compiled: bool = False) -> World:
    """Make an empty engine and the records of a workload, for plain rules or compiled ones."""
    profile, engine, requests = (
        allocate_records(kind, count, compiled)
        for kind, count in ((engine_model.PROFILE, 1), (engine_model.ENGINE, 1), (engine_model.REQUEST, max(len(load.prompts), 1)))
    )
    copy_into(profile, np.array([tuple(load.profile[name] for name in engine_model.PROFILE.names or ())], engine_model.PROFILE))
    rows = np.zeros(len(requests), engine_model.REQUEST)
    rows["prompt_tokens"][: len(load.prompts)] = load.prompts
    rows["output_tokens"][: len(load.prompts)] = load.outputs
    rows["forecast_tokens"][: len(load.prompts)] = load.forecasts
    copy_into(requests, rows)
    (rules.compiled(engine_model.reset_engine) if compiled else engine_model.reset_engine)(engine[0], 0.0)
    return World(engine, profile, requests)


@jit
def serve(engine, profile, requests, arrivals_s, looks_s, most_blocks):
    """Serve all requests with `advance` alone, looking in at `looks_s` too (sorted); most_blocks[0]: most KV blocks ever seen."""
    look = 0
    for i in range(len(arrivals_s)):
        while look < len(looks_s) and looks_s[look] < arrivals_s[i]:
            engine_model.advance(engine[0], profile[0], requests, looks_s[look])
            most_blocks[0] = max(most_blocks[0], engine[0].blocks_used)
            look += 1
        engine_model.advance(engine[0], profile[0], requests, arrivals_s[i])
        engine_model.enqueue(engine[0], requests, i, arrivals_s[i])
        most_blocks[0] = max(most_blocks[0], engine[0].blocks_used)
    while look < len(looks_s):
        engine_model.advance(engine[0], profile[0], requests, looks_s[look])
        most_blocks[0] = max(most_blocks[0], engine[0].blocks_used)
        look += 1
    engine_model.advance(engine[0], profile[0], requests, engine_model.NEVER)


def serve_by_events(engine, profile, requests, arrivals_s, collected):
    """Serve all requests from event to event: advance, collect, enqueue, begin; returns how many were collected, or -1.

    collected   gets the indices of the requests in the order of collection; -1: collected before its time or the clock ran back
    """
    count = 0
    arrived = 0
    now = 0.0
    event = engine_model.NEVER
    while True:
        arrival = arrivals_s[arrived] if arrived < len(arrivals_s) else engine_model.NEVER
        before = now
        now = min(arrival, event)
        if now == engine_model.NEVER:
            return count
        if now < before or count > len(collected):
            return -1
        engine_model.advance(engine[0], profile[0], requests, now)
        index = engine_model.pop_finished(engine[0], requests, now)
        while index != engine_model.NONE:
            if requests[index].finish_s > now:
                return -1
            collected[count] = index
            count += 1
            index = engine_model.pop_finished(engine[0], requests, now)
        while arrived < len(arrivals_s) and arrivals_s[arrived] == now:
            engine_model.enqueue(engine[0], requests, arrived, now)
            arrived += 1
        event = engine_model.schedule_next(engine[0], profile[0], requests, now)


COEFFICIENTS = {
    "weight_read_s": 0.0118,
    "compute_fixed_s": 0.0068,
    "token_s": 5.67e-5,
    "sequence_s": 2.18e-5,
    "kv_read_s": 9.56e-8,
    "prefill_fixed_s": 0.002,
    "prefill_attention_s": 1e-9,
    "http_overhead_s": 0.006,
}


def sizes(kv_blocks: int, max_num_seqs: int, max_num_batched_tokens: int) -> dict[str, float]:
    """Make a profile: an A100's coefficients with an engine of other sizes."""
    engine = {"kv_blocks": kv_blocks, "max_num_seqs": max_num_seqs, "max_num_batched_tokens": max_num_batched_tokens}
    return {**COEFFICIENTS, **engine, "quality": 0.0, "async_scheduling": 0}


def judged(load: Workload, leaves_s: list[float]) -> list[oracle.Job]:
    """Serve a workload with the oracle, taking job i out between iterations, at the first that starts at or after leaves_s[i]."""
    jobs = [oracle.Job(*row) for row in zip(load.arrivals_s, load.prompts, load.outputs, strict=True)]
    engine = oracle.Oracle(SimpleNamespace(**load.profile))
    events = sorted([(at, 0, i) for i, at in enumerate(load.arrivals_s)] + [(at, 1, i) for i, at in enumerate(leaves_s)])
    while events or engine.waiting or engine.running:
        if not engine.waiting and not engine.running:
            engine.clock = max(engine.clock, events[0][0]) if events else engine.clock
        while events and events[0][0] <= engine.clock:
            _, leaves, index = events.pop(0)
            job = jobs[index]
            if not leaves:
                engine.waiting.append(job)
                continue
            job.blocks = 0
            for queue in (engine.waiting, engine.running):
                queue[:] = [other for other in queue if other is not job]
        if engine.waiting or engine.running:
            engine.step()
    return jobs
