"""What the log says about failed attempts."""

import logging
from unittest.mock import Mock

from live_bridge.api.completions import CompletionsHandler
from live_bridge.execution.attempt import SUCCESS, Attempt, Failure
from live_bridge.execution.outcome import RequestOutcome


def test_a_failed_attempt_is_logged_although_its_duplicate_has_answered(caplog) -> None:
    caplog.set_level(logging.INFO, "live_bridge")
    attempt = Attempt()
    attempt.fail(Failure.ERROR, "the connection broke")
    CompletionsHandler._end(Mock(), RequestOutcome(Mock(), Mock(), SUCCESS, "", "m", 0, Mock(attempts=[attempt])))
    assert [record.reason for record in caplog.records] == ["the connection broke"]
