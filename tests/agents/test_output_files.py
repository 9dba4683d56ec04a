"""An output file has the format of its name, or the command says otherwise before it plays."""

import json
from pathlib import Path

import numpy as np
import pytest
from PIL import Image

from wwwserve import cli, configure, load
from wwwserve.agents.evaluation import evaluate
from wwwserve.agents.evaluation.episodes import Settings


@pytest.mark.parametrize(
    ("words", "error"),
    [
        ("evaluate gif=x.MP4", "got x.MP4; write gif=x.gif"),
        ("evaluate gif=folder", "gif must name a file"),
        ("evaluate gif=file/x.gif", "file is a file"),
        ("evaluate output=file", "file is a file"),
        ("crossplay output=file/results", "file is a file"),
        ("record out=folder", "out must name a file"),
    ],
)
def test_an_output_that_cannot_be_written_is_refused(words, error, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    Path("folder").mkdir()
    Path("file").touch()
    assert cli.main(words.split()) == 2
    assert error in capsys.readouterr().err
    assert sorted(path.name for path in tmp_path.rglob("*")) == ["file", "folder"]


@pytest.mark.parametrize(("name", "kind"), [("x.png", "PNG"), ("x.webp", "WEBP"), ("x", "GIF"), ("load_0.5", "GIF")])
def test_an_animation_has_the_format_of_its_name(name, kind, tmp_path, monkeypatch):
    monkeypatch.setattr(evaluate, "GIF_FRAMES", 2)
    settings = configure(Settings, ["env=tiny", f"gif={tmp_path / name}"], "evaluate")
    evaluate.record_gif(settings, load("always_on"), 0, Path(settings.gif))
    with Image.open(settings.gif) as animation:
        assert (animation.format, animation.n_frames) == (kind, 2)


def test_a_recording_is_written_under_any_name_with_a_warning(tmp_path, monkeypatch, caplog):
    monkeypatch.chdir(tmp_path)
    assert cli.main(["record", "env=tiny", "replays=1", "policies=[always_on]", "out=x.csv", "observations=y.json"]) == 0
    assert "write out=x.json" in caplog.text and "write observations=y.npz" in caplog.text
    assert "demand" in json.loads(Path("x.csv").read_text())
    with np.load("y.json") as arrays:
        assert "observations" in arrays
