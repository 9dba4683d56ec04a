import random
from statistics import fmean

import pytest

from live_bridge.execution.sizes import MAX_CLASSES, SizeEstimator, Source
from wwwserve.market.answer_lengths import SURVEY_S

CHAT, AGENT = Source("m", 2, "chat"), Source("m", 2, "agent")
TOKENS_PER_S = 50


def teach(sizes, source, answer, prompt=300, counted=0, limit=None, **more):
    for _ in range(20):
        sizes.record(sizes.expect(source, prompt, limit), counted, answer, 1.0, **more)


def serve(sizes, lengths, per_second=1):
    """Return the forecast of each request, and whether the demand was unknown at its arrival."""
    running, seen = [], []
    for number, tokens in enumerate(lengths):
        now = number / per_second
        for size, _, length in (one for one in running if (now - one[1]) * TOKENS_PER_S >= one[2]):
            sizes.record(size, 0, length, length / TOKENS_PER_S)
        running = [one for one in running if (now - one[1]) * TOKENS_PER_S < one[2]]
        if now % SURVEY_S == 0:
            sizes.survey((size, (now - began_s) * TOKENS_PER_S) for size, began_s, _ in running)
        size = sizes.expect(CHAT, 300, None)
        running.append((size, now, tokens))
        seen.append((size.answer, size.is_unknown))
    return zip(*seen, strict=True)


def test_each_application_and_prompt_size_has_its_mean_and_a_new_one_takes_the_coarser():
    sizes = SizeEstimator()
    teach(sizes, CHAT, 100)
    teach(sizes, AGENT, 8000)
    teach(sizes, AGENT, 2000, prompt=5000)
    asked = (CHAT, 300), (CHAT, 5000), (AGENT, 300), (AGENT, 5000), (CHAT._replace(model="other"), 300)
    assert [sizes.expect(*one, None).answer for one in asked] == [100, 100, 8000, 2000, 1000]
    assert 2000 < sizes.expect(Source("m", 2, "new"), 300, None).answer < 5000
    assert sizes.expect(AGENT, 300, 500).answer == 500


@pytest.mark.parametrize("cut", [{"limit": 5}, {"is_complete": False}])
def test_answers_that_were_cut_short_lower_no_forecast(cut):
    sizes = SizeEstimator()
    teach(sizes, CHAT, 5, **cut)
    assert sizes.expect(CHAT, 300, None).answer == 1000


def test_the_template_of_a_short_prompt_does_not_multiply_a_long_one():
    sizes = SizeEstimator()
    teach(sizes, CHAT, 100, prompt=15, counted=45)
    assert sizes.expect(CHAT, 15, None).prompt == 45 and sizes.expect(CHAT, 10_000, None).prompt < 12_000


def test_short_answers_that_end_first_leave_the_demand_unknown():
    forecasts, unknown = serve(SizeEstimator(), [170, 6000, 6000] * 150)
    assert all(unknown[10:150]) and min(forecasts[10:]) > 2 * 170
    assert not any(unknown[250:]) and all(3200 < tokens < 4900 for tokens in forecasts[150:])


def test_answers_that_become_longer_raise_the_forecast_before_any_ends():
    forecasts, unknown = serve(SizeEstimator(), [100] * 1000 + [8000] * 150)
    assert not unknown[999] and unknown[-1] and forecasts[-1] > 6000


def test_a_steady_heavy_tail_does_not_keep_the_demand_unknown():
    lengths = random.Random(0).choices([100, 8000], [95, 5], k=6000)
    forecasts, unknown = serve(SizeEstimator(), lengths, per_second=4)
    assert not any(unknown[2000:]) and fmean(forecasts[2000:]) == pytest.approx(fmean(lengths), rel=0.15)


def test_fresh_keys_neither_fill_the_memory_nor_evict_the_mean_of_a_tier():
    sizes = SizeEstimator()
    teach(sizes, CHAT, 8000)
    for key in range(2 * MAX_CLASSES):
        sizes.expect(Source("m", 0, str(key)), 300, None)
    assert max(map(len, sizes.to_json())) == MAX_CLASSES and sizes.expect(CHAT, 300, None).answer == 8000


def test_the_demand_is_known_though_every_client_stops_its_answer():
    estimator = SizeEstimator()
    size = estimator.expect(Source("m", 0, "app"), 100, None)
    for _ in range(10):
        estimator.record_closed(size, 300)
    estimator.survey([(size, 150.0)] * 8)
    assert not size.is_unknown
