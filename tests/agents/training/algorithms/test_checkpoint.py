"""A checkpoint is read whole or refused by name, and runs no code."""

import os
from pathlib import Path

import pytest
import torch

from wwwserve.agents.training.algorithms.loop import CHECKPOINT_FILE, Checkpoint, CheckpointError, read_checkpoint, write_checkpoint

STORED = Checkpoint(128, 1.5, None, {"actor": {"weight": torch.arange(50.0)}})


def test_a_checkpoint_is_read_from_its_file_and_from_the_folder_of_its_run(tmp_path: Path) -> None:
    write_checkpoint(tmp_path / CHECKPOINT_FILE, STORED)
    for place in (tmp_path, tmp_path / CHECKPOINT_FILE):
        found = read_checkpoint(place)
        assert found[:3] == STORED[:3] and torch.equal(found.states["actor"]["weight"], torch.arange(50.0))


@pytest.mark.parametrize("keep", [0, 1, 3, 10, 500, -1])
def test_a_truncated_checkpoint_is_refused(tmp_path: Path, keep: int) -> None:
    write_checkpoint(tmp_path / CHECKPOINT_FILE, STORED)
    (tmp_path / CHECKPOINT_FILE).write_bytes((tmp_path / CHECKPOINT_FILE).read_bytes()[:keep])
    with pytest.raises(CheckpointError, match=f"{CHECKPOINT_FILE}: is not a valid checkpoint .*; start again without resume"):
        read_checkpoint(tmp_path)


def test_what_is_no_checkpoint_is_refused(tmp_path: Path) -> None:
    with pytest.raises(CheckpointError, match=f"there is no checkpoint; a run writes {CHECKPOINT_FILE} into its folder"):
        read_checkpoint(tmp_path)
    (tmp_path / "text").write_text("resume me")
    torch.save({"weights": 3}, tmp_path / "weights")
    for name in ("text", "weights"):
        with pytest.raises(CheckpointError, match=f"{name}: is not a valid checkpoint"):
            read_checkpoint(tmp_path / name)


def test_code_in_a_checkpoint_is_not_run(tmp_path: Path) -> None:
    class Harm:
        def __reduce__(self) -> tuple[object, ...]:
            return os.mkdir, (str(tmp_path / "trace"),)

    torch.save({"steps": Harm()}, tmp_path / CHECKPOINT_FILE)
    with pytest.raises(CheckpointError, match="is not a valid checkpoint"):
        read_checkpoint(tmp_path)
    assert not (tmp_path / "trace").exists()
