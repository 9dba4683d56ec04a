"""A column that sums others is left out, whatever its name. A service that only resembles a sum plays."""

import numpy as np
import pytest

from wwwserve.conf.count_format import CountFormat
from wwwserve.envs.demand.count_table import read_counts

RNG = np.random.default_rng(0)
DAY = 1.0 + 0.6 * np.sin(np.arange(96) / 4.0)
A, B, C, D = (RNG.poisson(mean * np.roll(DAY, shift)) for mean, shift in ((900, 0), (300, 5), (50, 9), (400, 2)))
SPARSE = RNG.poisson(0.02, (40, 96))
BUSY = np.rint(20_000 * DAY)


def played(tmp_path, series, stated=None):
    rows = [["hour", *series], *zip(range(96), *series.values(), strict=True)]
    file = tmp_path / "counts.csv"
    file.write_text("\n".join(",".join(map(str, row)) for row in rows))
    return list(read_counts(file, stated).columns)


@pytest.mark.parametrize(
    "series",
    [
        {"a": A, "b": B, "Toplam": A + B},
        {"Toplam": A + B + C, "a": A, "b": B, "c": C},
        {"a": A, "Toplam": A + B + C, "b": B, "c": C},
        {"a": A, "b": A, "Toplam": 2 * A},
        {"a": A, "b": C // 50, "Toplam": A + C // 50},
        {"a": (A / 300).round(2), "b": (B / 300).round(2), "Toplam": ((A + B) / 300).round(2)},
        {"a": A.cumsum(), "b": B.cumsum(), "Toplam": (A + B).cumsum()},
        {"a": A, "b": B, "Toplam 1": A + B, "c": C, "d": D, "Toplam 2": C + D, "Toplam": A + B + C + D},
        {"a": A, "b": B, "Toplam 1": A + B, "c": C, "Total": A + B + C},
    ],
)
def test_a_sum_is_recognised_by_its_values(tmp_path, series):
    assert played(tmp_path, series) == [name for name in series if len(name) == 1]


@pytest.mark.parametrize(
    "columns",
    [
        (A, A),
        (A, 0 * A, A),
        (A, 2 * A, 3 * A, 4 * A),
        (A, B, RNG.poisson(A + B)),
        [RNG.poisson(share * BUSY) for share in (1, 1, 2)],
        [10**7 * share + column.cumsum() for share, column in ((1, A), (1, B), (2, D))],
        SPARSE,
    ],
)
def test_services_that_resemble_a_sum_all_play(tmp_path, columns):
    series = {f"s{index}": column for index, column in enumerate(columns)}
    assert played(tmp_path, series) == list(series)


def test_a_constant_sum_is_refused_unless_the_columns_are_stated(tmp_path):
    series = {"a": [100] * 96, "b": [200] * 96, "c": [300] * 96}
    with pytest.raises(ValueError, match=r"c can be a service, or the sum .* env\.recorded\.columns"):
        played(tmp_path, series)
    assert played(tmp_path, series, CountFormat(columns=("a", "b", "c"))) == list(series)
