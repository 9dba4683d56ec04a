"""The history of `wwwserve plan --example`: two working days of a production service, scaled down."""

from importlib import resources

import numpy as np

from wwwserve.envs.demand import traces
from wwwserve.plan.history import REQUEST, History, in_order

FLAGS = {"gpus": ["6xrtx4090_qwen3_8b"], "slo_s": 30.0, "start_s": 120.0}
_PEAK = 5.0
"""Requests per s, for which the fleet is sized."""


def read() -> History:
    lines = (resources.files("wwwserve.plan") / "example.csv").read_text(encoding="utf-8").splitlines()
    minutes, per_minute = np.loadtxt([line for line in lines if line[0].isdecimal()], delimiter=",").T
    rng, span_s = np.random.default_rng(0), 60.0 * minutes[-1]
    times = np.sort(rng.uniform(0.0, span_s, round(_PEAK * span_s)))
    times = times[rng.random(len(times)) < np.interp(times, 60.0 * minutes, per_minute / per_minute.max())]
    requests = np.zeros(len(times), REQUEST)
    requests["arrival_s"], requests["latency_s"] = times, np.nan
    requests["prompt_tokens"], requests["output_tokens"] = rng.choice(traces.load("azure-conversation")[:, 1:], len(times)).T
    note = "Requests are drawn along the rate of Azure's code service in May 2024, with the lengths of its conversations of 2023."
    return History("the example", None, in_order(requests), [note])
