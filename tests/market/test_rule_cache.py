"""The disk cache of compiled rules."""

from pathlib import Path

import numba
import pytest

from wwwserve.market.jit import compiled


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
