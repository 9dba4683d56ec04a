"""The sweep for W&B becomes, by W&B's own rules, command lines that train.py takes."""

from pathlib import Path
from typing import Any

import pytest
import yaml

from wwwserve.agents.training.cli import main
from wwwserve.agents.training.run import RunConfig
from wwwserve.conf import FOLDER, read_yaml
from wwwserve.conf.compose import configure

SWEEP = read_yaml(FOLDER / "wandb_sweep.yaml")


@pytest.mark.parametrize("end", [0, -1])
@pytest.mark.long
def test_both_ends_of_every_parameter_are_settings_of_train(end: int) -> None:
    def value(parameter: dict[str, Any]) -> Any:
        return (
            parameter.get("values") or [parameter.get("min", parameter.get("value")), parameter.get("max", parameter.get("value"))]
        )[end]

    arguments = [f"{name}={value(parameter)}" for name, parameter in SWEEP["parameters"].items()]
    assert SWEEP["program"] == "train.py" and SWEEP["command"][-1] == "${args_no_hyphens}"
    assert configure(RunConfig, [*SWEEP["command"][3:-1], *arguments, "tracking=none"]).eval_first_seed == 2_000_000


def test_settings_with_hyphens_and_a_file_in_capitals_are_taken(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "mine.YAML").write_text("defaults: [tiny]\nname: mine\n")
    main([f"--env={tmp_path}/mine.YAML", "--agents.learning_rate=0.00125", "--cfg=job"])
    settings = yaml.safe_load(capsys.readouterr().out)
    assert (settings["env"]["name"], settings["agents"]["learning_rate"]) == ("mine", 0.00125)
