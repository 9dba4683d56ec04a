"""Hand-written rules decide by what they say they read."""

import numpy as np
import pytest

from wwwserve.agents.baselines import rules
from wwwserve.agents.baselines.rules import specialist
from wwwserve.agents.policies.policy import RulePolicy, load
from wwwserve.market.action import ACCEPT_LEVELS, COMMIT_LEVELS, MASK_SIZE
from wwwserve.market.observation import AT, OBSERVATION_SIZE

PEERS = 9


def sight(faster: int = 0, priority: float = 0.5, room: float = 0.8) -> np.ndarray:
    """What one of ten providers sees: peers with faster hardware, share of urgent work in the market, room for it here."""
    row = np.zeros((1, OBSERVATION_SIZE), np.float32)
    row[0, [AT.online, AT.peers_alive, AT.faster]] = 1, PEERS / (8 + PEERS), faster / PEERS
    row[0, [AT.mix_priority, AT.mix_flex]] = priority, 1 - priority
    row[0, AT.room_priority] = room / (0.5 + room)
    return row


@pytest.mark.parametrize(("priority", "urgent"), [(0.0, 0), (0.3, 3), (0.5, 5), (0.8, 8), (1.0, 10)])
def test_a_specialist_hosts_the_urgent_tier_where_fewer_peers_are_faster_than_the_mix_asks_for(
    priority: float, urgent: int
) -> None:
    hosted = [ACCEPT_LEVELS[specialist(sight(faster, priority), bias=1.0)[0, 0]] for faster in range(PEERS + 1)]
    assert hosted == ["priority"] * urgent + ["flex"] * (PEERS + 1 - urgent)


def test_a_specialist_fills_its_engine_as_far_as_the_pace_of_its_tier_allows() -> None:
    filled = [COMMIT_LEVELS[specialist(sight(room=room), fill=0.5)[0, 2]] for room in (0.2, 0.8, 1.4)]
    assert filled == [0.1, 0.4, 0.7]
    assert COMMIT_LEVELS[specialist(sight(faster=PEERS, room=0.2))[0, 2]] == 1.0, "patient work needs no pace"


def test_time_only_follows_its_timetable_from_the_beginning_of_each_episode(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rules, "TIMETABLE", ((40.0, (1, 2, 3)), (float("inf"), (4, 0, 1))))
    policy, mask = load("time_only").policy, np.ones((2, MASK_SIZE), np.int8)
    assert isinstance(policy, RulePolicy)
    for _ in range(2):
        policy.reset(20.0)
        levels = [policy.act(np.repeat(sight(), 2, axis=0), mask).tolist() for _ in range(3)]
        assert levels == [[[1, 2, 3]] * 2, [[1, 2, 3]] * 2, [[4, 0, 1]] * 2]
