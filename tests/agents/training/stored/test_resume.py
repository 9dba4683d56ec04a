"""A resumed run has its stored settings, whichever release stored them, unless the user overrides them."""

import json
import shutil
import tarfile
from dataclasses import asdict, replace
from pathlib import Path

import pytest
import yaml

from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.agents.training.stored.changes import check_changes
from wwwserve.conf import ConfigError, read_yaml
from wwwserve.conf.compose import configure
from wwwserve.conf.files import merge

pytestmark = pytest.mark.e2e


def released_run(commit: str, folder: Path) -> Path:
    with tarfile.open(Path(__file__).parents[3] / "released" / commit / "data.tar.gz") as archive:
        archive.extractall(folder, filter="data")
    return folder / "run"


def assert_has_stored_settings(run: RunConfig, folder: Path) -> None:
    today, stored = json.loads(json.dumps(asdict(run))), read_yaml(folder / "config.yaml") | {"resume": run.resume}
    for now, before in zip(today["env"].pop("providers"), stored["env"].pop("providers"), strict=True):
        assert merge(now, before) == now
    assert merge(today, stored) == today


@pytest.mark.parametrize(
    ("commit", "env"), [("48e6f95", "tiny"), ("6e62315", "tiny"), ("067561d", "wwwserve"), ("8ddb45e", "wwwserve")]
)
def test_a_released_run_resumes_by_its_own_command(tmp_path: Path, commit: str, env: str) -> None:
    folder = released_run(commit, tmp_path)
    assert_has_stored_settings(configure(RunConfig, [f"env={env}", "agents=ppo", f"resume={folder}"]), folder)


def test_a_run_from_python_keeps_settings_at_any_depth(tmp_path: Path) -> None:
    folder = released_run("067561d", tmp_path)
    shutil.rmtree(folder / ".hydra")
    stored = read_yaml(folder / "config.yaml")
    stored["agents"]["gamma"] = 0.965  # today's default, but not once the run's peer_weight is restored
    stored["env"]["providers"][0]["demand"]["burst"]["factor"] = 2.0
    stored["env"]["workloads"]["batch"]["slo_s"] = 200.0
    stored["env"]["wave"] = None
    stored["agents"]["learning_rate"] = 1e-5
    (folder / "config.yaml").write_text(yaml.safe_dump(stored))
    assert_has_stored_settings(configure(RunConfig, ["tracking=none", f"resume={folder}"]), folder)


def test_new_values_and_other_files_take_precedence(tmp_path: Path) -> None:
    folder = released_run("067561d", tmp_path)
    run = configure(RunConfig, [f"resume={folder}", "agents.gamma=0.5", "env=tiny"])
    assert (run.agents.gamma, run.agents.peer_weight) == (0.5, 0.6)
    assert run.env == configure(RunConfig, ["env=tiny"]).env


def test_a_file_of_the_user_overrides_only_what_it_sets(tmp_path: Path) -> None:
    folder, file = released_run("067561d", tmp_path), tmp_path / "mine.yaml"
    (folder / ".hydra" / "overrides.yaml").write_text(yaml.safe_dump([f"agents={file}"]))
    file.write_text("{defaults: [ppo], steps: 9000}")
    run = configure(RunConfig, [f"agents={file}", f"resume={folder}"])
    assert (run.agents.steps, run.agents.peer_weight) == (9000, 0.6)


def test_a_stored_section_that_is_null_by_default_is_restored(tmp_path: Path) -> None:
    first = configure(RunConfig, ["market=elastic", "env=tiny", "env.front_door.target_attainment=0.9"])
    (tmp_path / "config.yaml").write_text(yaml.safe_dump(asdict(first)))
    assert configure(RunConfig, ["env=tiny", f"resume={tmp_path}"]).env == first.env


def test_a_run_from_python_keeps_its_scenario_learner_and_tracking(tmp_path: Path) -> None:
    first = configure(
        RunConfig, ["env=buyers", "market=fine-prices", "agents=mappo", "agents.heads=[price]", "tracking.mode=offline"]
    )
    (tmp_path / "config.yaml").write_text(yaml.safe_dump(asdict(first)))
    assert_has_stored_settings(configure(RunConfig, [f"resume={tmp_path}"]), tmp_path)


def test_a_scenario_from_code_resumes_and_changes_under_the_weights_are_reported(tmp_path: Path, caplog) -> None:
    first = configure(RunConfig, ["env=tiny", "env.name=mine", "agents.entries=[markup,committed]"])
    (tmp_path / "config.yaml").write_text(yaml.safe_dump(asdict(first)))
    run = configure(RunConfig, [f"resume={tmp_path}"])
    check_changes(tmp_path, asdict(run))
    assert "resume:" not in caplog.text
    other = configure(RunConfig, [f"resume={tmp_path}", "env=waves", "agents.heads=[price]"])
    check_changes(tmp_path, asdict(other))
    assert "env.name" in caplog.text and "agents.heads" in caplog.text
    with pytest.raises(ConfigError, match=r"agents\.entries"):
        check_changes(tmp_path, asdict(replace(run, agents=replace(run.agents, entries=("committed", "markup")))))


def test_only_another_tracker_drops_the_settings_of_the_first(tmp_path: Path) -> None:
    (tmp_path / "config.yaml").write_text(yaml.safe_dump(asdict(configure(RunConfig, ["env=tiny", "tracking.mode=offline"]))))
    (tmp_path / ".hydra").mkdir()
    (tmp_path / ".hydra/overrides.yaml").write_text("[env=tiny, ++tracking.mode=offline]")
    assert configure(RunConfig, [f"resume={tmp_path}", "tracking=none"]).tracking.name == "none"
    assert configure(RunConfig, [f"resume={tmp_path}", "tracking=wandb"]).tracking.mode == "offline"
