"""The engine model meets published GPU measurements, and docs and profiles state the errors that it has."""

from functools import partial
from pathlib import Path

import numpy as np
import pytest

from benchmarks import fidelity
from wwwserve.agents.evaluation.plots import draw_figure
from wwwserve.envs.config_files import profiles


@pytest.fixture(scope="module")
def points() -> list[fidelity.Point]:
    return [fidelity.replay(row) for row in fidelity.measurements()]


@pytest.mark.parametrize(("splits", "ttft"), [({"development", "held out"}, 0.15), ({"held out"}, 0.2)])
def test_median_errors_are_within_their_bounds(points: list[fidelity.Point], splits: set[str], ttft: float) -> None:
    errors = fidelity._median_errors([point for point in points if point.row["split"] in splits])
    np.testing.assert_array_less(errors, [0.06, 0.06, ttft])


def test_a_profile_states_its_measured_error(points: list[fidelity.Point]) -> None:
    for name, profile in profiles({point.row["profile"] for point in points}).items():
        throughput, tpot, _ = fidelity._median_errors([point for point in points if point.row["profile"] == name])
        assert profile.error == round(max(throughput, tpot), 2), name


@pytest.mark.long
def test_the_page_is_up_to_date_and_its_plot_can_be_drawn(points: list[fidelity.Point], tmp_path: Path) -> None:
    assert fidelity._table(points) in fidelity._PAGE.read_text(encoding="utf-8"), "run `python -m benchmarks.fidelity`"
    assert draw_figure(tmp_path / "fidelity.png", partial(fidelity._plot, points), (11.0, 6.4)).is_file()
