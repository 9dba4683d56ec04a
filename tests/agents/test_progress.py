"""How far a job is, in a terminal and in a log."""

import re
import sys

from wwwserve.agents.progress import LearningProgress, progress_bar


def test_a_log_gets_the_first_and_the_last_iteration(capsys):
    with LearningProgress("ppo", 0, 1_000_000) as progress:
        progress.expect(3000)
        for done in (1000, 2000, 3000):
            progress.show(done, 500.0, 0.25)
    first, last = capsys.readouterr().err.splitlines()
    assert first.startswith("ppo: 1,000 of 3,000 agent-steps  500 agent-steps/s  reward +0.2500")
    assert last.startswith("ppo: 3,000 of 3,000") and last.endswith("0:00:00 left")


def test_a_terminal_gets_a_bar(capsys, monkeypatch):
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    monkeypatch.setattr("wwwserve.agents.progress.parent_process", lambda: None)
    monkeypatch.setenv("COLUMNS", "120")
    with LearningProgress("ppo", 0, 3000) as progress:
        progress.show(1500, 500.0, 0.25)
    assert re.search("━.*1,500 of 3,000", capsys.readouterr().err)


def test_a_long_job_logs_its_share_under_a_name_that_stays_text(monkeypatch, capsys):
    monkeypatch.setattr("wwwserve.agents.progress.LINE_EVERY_S", 0.0)
    with progress_bar("[bold]mine", 4) as advance:
        advance(3)
    assert re.fullmatch(r"\[bold\]mine: 75% \S+ left\n", capsys.readouterr().err)
