"""The disk cache of compiled rules."""

from pathlib import Path

import numba
import pytest

from wwwserve.envs import step
from wwwserve.market.jit import _with_imports, compiled


def double(value: int) -> int:
    return 2 * value


@pytest.mark.parametrize("suffix", ["nbc", "nbi"])
def test_a_damaged_cache_is_replaced(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, suffix: str) -> None:
    monkeypatch.setattr("wwwserve.market.jit._cache_folder", lambda _: str(tmp_path))
    monkeypatch.setattr(numba.config, "CACHE_DIR", numba.config.CACHE_DIR)
    compiled.__wrapped__(double)(1)
    [file] = tmp_path.rglob(f"*.{suffix}")
    file.write_bytes(b"")
    assert compiled.__wrapped__(double)(2) == 4
    again = compiled.__wrapped__(double)
    assert again(3) == 6 and again.stats.cache_hits


def test_the_cache_key_covers_the_simulators_rules_and_no_wrapper() -> None:
    source = Path(step.__file__)
    keyed = {path.stem for entry in (source, source.with_name("reserve.py")) for path in _with_imports(entry)}
    assert keyed >= {"state", "scenario", *(path.stem for path in source.parent.glob("*.py") if "@jit" in path.read_text())}
    assert not keyed & {"env", "gym", "sb3", "batch", "spaces", "render", "config_files"}
