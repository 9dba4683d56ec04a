from unittest.mock import Mock

import pytest

from live_bridge.engine.adapters import ADAPTERS, EngineLoad
from live_bridge.engine.load_reporter import LoadReporter
from live_bridge.engine.models import Models
from live_bridge.engine.queue_watch import QueueWatch
from live_bridge.scheduler.events import RequestArrived
from tests.live_bridge.schedulers import PROFILE, context, runner_of, scheduler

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


def vllm_load(*ranks, read_s=0.0):
    """Each data-parallel rank is (running, waiting for capacity, deferred); an older vLLM has None for the last."""
    page = "vllm:kv_cache_usage_perc 0.1\n"
    for rank, (running, ready, deferred) in enumerate(ranks):
        page += f'vllm:num_requests_running{{engine="{rank}"}} {running}\n'
        page += f'vllm:num_requests_waiting{{engine="{rank}"}} {ready + (deferred or 0)}\n'
        for reason, count in () if deferred is None else (("capacity", ready), ("deferred", deferred)):
            page += f'vllm:num_requests_waiting_by_reason{{engine="{rank}",reason="{reason}"}} {count}\n'
    return ADAPTERS["vllm"].load(page, "", read_s)


@pytest.mark.parametrize(
    ("ranks", "waiting", "blocking"),
    [
        pytest.param([(2, 0, 4)], 4, 0, id="deferred"),
        pytest.param([(2, 3, 4)], 7, 3, id="both"),
        pytest.param([(2, 3, None)], 3, 3, id="no reasons"),
        pytest.param([(8, 5, 0), (1, 0, 0)], 5, 0, id="another rank has room"),
        pytest.param([(8, 5, 1), (8, 0, 0)], 6, 5, id="all ranks are full"),
    ],
)
def test_only_a_wait_for_capacity_blocks_new_requests(ranks, waiting, blocking):
    load = vllm_load(*ranks)
    assert (load.waiting, load.blocking) == (waiting, blocking)


@pytest.mark.parametrize(
    ("rank", "settings", "is_held"),
    [
        pytest.param((2, 20, 0), {}, True, id="full"),
        pytest.param((2, 0, 20), {}, False, id="deferred"),
        pytest.param((2, 0, PROFILE.max_num_seqs), {}, False, id="more deferred than places"),
        pytest.param((PROFILE.max_num_seqs, 0, 20), {}, True, id="deferred and full"),
        pytest.param((2, 20, 0), {"engine.priority_scheduling": True}, False, id="priorities"),
    ],
)
def test_the_node_holds_no_request_that_would_overtake_the_queue_in_the_engine(rank, settings, is_held):
    runner, monitor = runner_of(scheduler(peers=())), Mock(index=0, alive=True, models=Models())
    runner.view.members = lambda: ["me", "peer"]
    reporter, engine = LoadReporter(runner, monitor, context(settings).settings), runner.scheduler.engine
    for number in range(sum(rank)):
        runner.dispatch(RequestArrived(str(number), 2, 10, 10))
    for read_s in (0.0, 20.0, 40.0):
        monitor.load.return_value = vllm_load(rank, read_s=read_s)
        reporter.report()
    for number in range(20):
        runner.dispatch(RequestArrived(f"later {number}", 2, 10, 10))
    assert (runner.scheduler.node.queued > 0) == is_held
    monitor.load.return_value = vllm_load((0, 0, 0), read_s=1000.0)
    reporter.report()
    assert engine.profile.max_num_seqs == PROFILE.max_num_seqs
