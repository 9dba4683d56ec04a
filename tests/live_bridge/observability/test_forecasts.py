"""An operator sees a lasting error of a forecast, and no alarm for noise."""

import numpy as np
import pytest

from live_bridge.observability.forecasts import ANSWER, MAX_MODELS, PROMPT, Forecasts
from live_bridge.observability.metrics import GaugeValues, NodeMetrics


def forecasts_at(rate: float) -> Forecasts:
    return Forecasts((number / rate for number in range(10**6)).__next__)


def wrong(forecasts: Forecasts) -> list[str]:
    return [row["quantity"] for row in forecasts.report() if row["warning"]]


@pytest.mark.parametrize(("prompt", "answer", "quantity"), [(400, 100, PROMPT), (100, 400, ANSWER), (0, 25, ANSWER)])
def test_a_lasting_error_is_reported_until_it_ends(prompt, answer, quantity):
    forecasts = forecasts_at(1.0)
    for _ in range(310):
        forecasts.record_sizes("m", 100, prompt, 100, answer)
    assert wrong(forecasts) == [quantity]
    page = NodeMetrics().render(GaugeValues(0, 0, 0, 0, {}, {"forecasts": forecasts.report()})).decode()
    assert f'wwwserve_forecast_wrong{{quantity="{quantity}",subject="m"}} 1.0' in page
    assert f'wwwserve_forecast_answer_tokens{{model="m",source="measured"}} {answer}.0' in page
    for _ in range(60):
        forecasts.record_sizes("m", 100, 100, 100, 100)
    assert not wrong(forecasts)


@pytest.mark.parametrize("rate", [0.01, 10.0])
def test_first_answers_and_heavy_tails_are_no_lasting_error(rate):
    forecasts = forecasts_at(rate)
    for tokens in [5] * 200 + [300] * 50 + [*np.random.default_rng(0).lognormal(np.log(300) - 1.125, 1.5, 10_000)]:
        forecasts.record_sizes("m", 100, 0, 300, int(tokens) + 1)
        assert not wrong(forecasts)


def test_the_number_of_models_is_bounded():
    forecasts = forecasts_at(1.0)
    for number in range(2 * MAX_MODELS):
        forecasts.record_sizes(str(number), 1, 1, 1, 0)
    assert len(forecasts.report()) == MAX_MODELS + 1
