"""An output file has the format of its name, or the command says otherwise before it plays."""

from pathlib import Path

import pytest
from PIL import Image

from wwwserve import cli, configure, load
from wwwserve.agents.evaluation import evaluate
from wwwserve.agents.evaluation.episodes import Settings


@pytest.mark.parametrize(
    ("words", "error"),
    [
        ("evaluate gif=x.MP4", "got x.MP4; write gif=x.gif"),
        ("record out=x.csv", "write out=x.json"),
        ("record observations=y.json", "write observations=y.npz"),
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
