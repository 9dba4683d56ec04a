"""An error names the file that holds the wrong value."""

import pytest

from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.conf import ConfigError
from wwwserve.conf.compose import configure
from wwwserve.envs.config_files import scenario

CHILD = "defaults: [parent.yaml]\n"


@pytest.fixture(autouse=True)
def parent(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "parent.yaml").write_text("defaults: [tiny]\nreward: {team_share: 7}")


@pytest.mark.parametrize(
    ("text", "overrides", "message"),
    [
        ("defaults: [tiny]\nname: zürich", "env=mine.yaml", "mine.yaml: name must be .* got zürich"),
        ("defaults: [waves]\nname: zürich", "env=mine.yaml preset=finetune", "mine.yaml: name must be"),
        ("defaults: [ppo]\nname: ppo2", "agents=mine.yaml", "mine.yaml: name must be .* got ppo2; did you mean ppo"),
        (CHILD + "reward: {credit: 1}", "env=mine.yaml", "parent.yaml: reward.team_share must"),
        (CHILD + "reward: {team_share: 8}", "env=mine.yaml", "mine.yaml: reward.team_share must"),
        (CHILD, "mixture=[mine.yaml]", "parent.yaml: reward.team_share must"),
        ("", "mixture=[gone.yaml]", "command line: mixture cannot be used"),
        ("defaults: [tiny]\nhorizon_s: ${length}", "env=mine.yaml", "mine.yaml: horizon_s cannot be resolved"),
        ("defaults: [tiny]\nhorizon_s: ${length", "env=mine.yaml", "mine.yaml: horizon_s cannot be resolved"),
        (CHILD + "reward: {team_share: '${seed}'}", "env=mine.yaml seed=3", "mine.yaml: .*taken from command line: seed"),
        ("defaults: [a100_qwen3_8b]\ntypo: 1", "env.providers.0.profiles=[mine.yaml]", "mine.yaml: typo"),
        ("", "preset=finetune agents=recurrent_ppo", "conf/preset/finetune.yaml: agents.warm_start"),
    ],
)
@pytest.mark.long
def test_training_names_the_source_of_a_wrong_value(tmp_path, text, overrides, message):
    (tmp_path / "mine.yaml").write_text(text, encoding="utf-8")
    with pytest.raises(ConfigError, match=f"^{message}"):
        configure(RunConfig, overrides.split())


def test_the_python_api_names_the_parent_too(tmp_path):
    (tmp_path / "mine.yaml").write_text(CHILD)
    with pytest.raises(ConfigError, match=r"^parent\.yaml: reward"):
        scenario("mine.yaml")
