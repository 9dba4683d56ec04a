import pytest

from live_bridge.engine.adapters import EngineLoad
from live_bridge.engine.queue_watch import QueueWatch

FULL = [(20, 30)] * 3


@pytest.mark.parametrize(
    ("readings", "expected"),
    [
        pytest.param(FULL, (30, 24), id="lasting"),
        pytest.param([(20, 30), (50, 0), (20, 30), (20, 30)], (0, 0), id="bursts"),
        pytest.param([(20, 3)] * 9, (0, 0), id="prompts await their prefill"),
        pytest.param([*FULL, (20, 3)], (3, 24), id="the node holds the rest"),
        pytest.param([*FULL, (10, 0)], (0, 24), id="the demand falls"),
        pytest.param([*FULL, (24, 0)], (0, 0), id="the engine shows room"),
        pytest.param([*FULL, *[(10, 0)] * 60], (0, 0), id="long ago"),
    ],
)
def test_only_a_lasting_queue_limits_the_batch(readings, expected):
    watch = QueueWatch()
    for number, (running, waiting) in enumerate(readings):
        watch.update(EngineLoad(running, waiting, 0.5, None, 5.0 * number), holds_requests=False)
    assert (watch.waiting, watch.places) == expected


def test_a_queue_that_the_node_expects_corrects_nothing():
    watch = QueueWatch()
    for read_s in (0.0, 60.0):
        watch.update(EngineLoad(20, 30, 1.0, None, read_s), holds_requests=True, foreseen=28)
    assert watch.places == 0
