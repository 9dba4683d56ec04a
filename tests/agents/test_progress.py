"""How far learning is, in a terminal and elsewhere."""

import io

from wwwserve.agents.progress import LearningProgress, progress_bar


def test_progress_without_a_terminal_is_the_first_and_the_last_line() -> None:
    stream = io.StringIO()
    with LearningProgress("ppo", 0, 3000, stream) as progress:
        for done in (1000, 2000, 3000):
            progress.show(done, 500.0, 0.25)
    lines = stream.getvalue().splitlines()
    assert lines[0] == "ppo: 1,000 of 3,000 agent-steps  500 agent-steps/s  reward +0.2500  0:00:04 left"
    assert len(lines) == 2 and lines[1].startswith("ppo: 3,000 of 3,000")


def test_progress_in_a_terminal_is_a_bar_with_rate_and_time_left() -> None:
    class Terminal(io.StringIO):
        def isatty(self) -> bool:
            return True

    stream = Terminal()
    with LearningProgress("ppo", 0, 3000, stream) as progress:
        progress.show(1500, 500.0, 0.25)
    assert "50%" in stream.getvalue() and "1500/3000" in stream.getvalue()


def test_the_time_left_follows_a_total_that_a_time_limit_has_lowered() -> None:
    stream = io.StringIO()
    with LearningProgress("ppo", 0, 1_000_000, stream) as progress:
        progress.expect(700)
        progress.show(100, 10.0, 0.0)
    assert "100 of 700" in stream.getvalue() and "0:01:00 left" in stream.getvalue()


def test_the_time_left_follows_the_mean_rate_since_the_resume(monkeypatch):
    monkeypatch.setattr("wwwserve.agents.progress.LINE_EVERY_S", 0.0)
    stream = io.StringIO()
    with LearningProgress("ppo", 5000, 7000, stream) as progress:
        progress.show(5900, 100.0, 0.0)
        progress.show(6000, 5.0, 0.0)
    assert stream.getvalue().endswith("0:00:29 left\n")


def test_a_long_step_prints_its_share_without_a_terminal(monkeypatch, capsys) -> None:
    monkeypatch.setattr("wwwserve.agents.progress.LINE_EVERY_S", 0.0)
    with progress_bar("evaluate", 4) as advance:
        advance(3)
        advance()
    assert capsys.readouterr().err == "evaluate: 75%\n"
