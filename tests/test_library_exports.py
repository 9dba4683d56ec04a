"""What BenchMARL and RLlib train is exported, each in its own environment; the checks are in library_exports.py."""

from pathlib import Path

import pytest

from tests.programs import check_evaluates_and_serves, run


@pytest.mark.adapters
@pytest.mark.parametrize(("venv", "library", "policy"), [(".venv-torchrl", "benchmarl", "Qmix"), (".venv-ray", "rllib", "flat")])
def test_an_export_acts_as_the_library_does_and_serves_without_it(venv: str, library: str, policy: str, tmp_path: Path) -> None:
    done = run(venv, tmp_path, "-m", "tests.library_exports", library)
    assert done.returncode == 0, done.stderr
    check_evaluates_and_serves(policy, tmp_path)
