"""Checks the settings that name output files, before anything is played."""

from collections.abc import Sequence
from pathlib import Path

ANIMATION_FORMATS = {".gif": "GIF", ".png": "PNG", ".apng": "PNG", ".webp": "WEBP"}
"""Pillow's formats by suffix."""
_FORMAT_SUFFIXES = {
    *ANIMATION_FORMATS,
    *(".mp4", ".m4v", ".mov", ".avi", ".mkv", ".webm", ".mpg", ".mpeg", ".ogv", ".wmv", ".flv"),
    *(".jpg", ".jpeg", ".bmp", ".tif", ".tiff", ".avif", ".svg", ".pdf", ".html"),
    *(".json", ".csv", ".tsv", ".parquet", ".xlsx", ".npz", ".h5", ".hdf5", ".pkl", ".pt", ".gz", ".xz", ".bz2", ".zst"),
}
"""Suffixes that promise a format. A name with another suffix, or with none, gets the setting's usual format."""


def check_output_file(key: str, name: str | None, suffixes: Sequence[str]) -> None:
    """Raise ValueError for a name that cannot be written, or that promises a format that `suffixes` lack."""
    if not name:
        return
    path = Path(name)
    if path.is_dir():
        raise ValueError(f"{key} must name a file, got the folder {name}; write {key}={path / f'episode{suffixes[0]}'}")
    if path.suffix.lower() in _FORMAT_SUFFIXES.difference(suffixes):
        way_out = f"write {key}={path.with_suffix(suffixes[0])}"
        raise ValueError(f"{key} is written as {' or '.join(suffixes)}, got {name}; {way_out}")
    _check_no_file(key, name, path.parent)


def check_output_folder(key: str, name: str | None) -> None:
    """Raise ValueError if a file is in the way of the folder."""
    if name:
        _check_no_file(key, name, Path(name))


def _check_no_file(key: str, name: str, folder: Path) -> None:
    for part in (folder, *folder.parents):
        if part.exists() and not part.is_dir():
            raise ValueError(f"{key} is {name}, but {part} is a file and must be a folder; choose another path")
