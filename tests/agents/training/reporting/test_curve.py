"""When the learning curve takes its points."""

import pytest

from tests.agents.learners import Notes
from wwwserve.agents.training.algorithms.loop import Trained
from wwwserve.agents.training.algorithms.mappo import Actor
from wwwserve.agents.training.reporting.curve import LearningCurve


@pytest.mark.parametrize(
    ("steps", "thousands"),
    [
        (5_000_000, [*range(0, 1000, 100), *range(1000, 5001, 500)]),
        (500_000, [*range(0, 501, 50)]),
    ],
)
def test_the_curve_begins_at_step_0_and_is_dense_in_the_first_million(steps, thousands, monkeypatch) -> None:
    monkeypatch.setattr(LearningCurve, "_welfare", lambda *_: 1.0)
    notes, actor = Notes(), Actor([4])
    curve = LearningCurve(None, 1, [], 20.0, notes, steps)
    for step in range(0, steps + 1, 10_000):
        curve(Trained(actor, step, 0.0))
    assert [step // 1000 for step, _ in notes.rows] == thousands
