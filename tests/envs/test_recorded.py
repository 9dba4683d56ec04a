"""Recorded demand: the bundled days, users' files, and the episodes that follow them."""

from pathlib import Path

import pytest

from wwwserve.envs import recorded


def write(folder: Path, text: str) -> str:
    (folder / "counts.csv").write_text(text, encoding="utf-8")
    return str(folder / "counts.csv")


def test_bundled_training_and_test_days_are_whole_and_disjoint():
    train, test = (recorded.days("bundled", split) for split in ("train", "test"))
    assert (len(train), len(test), len({day.name for day in train + test})) == (17, 17, 34)
    assert {day.step_s * len(day.counts) for day in train + test} == {86_400}
    assert [day.counts.shape for day in recorded.days("servegen_m_small_clients", "test")] == [(144, 16)] * 2


def test_the_last_whole_days_of_a_file_are_held_out(tmp_path):
    file = write(tmp_path, "hour,requests\n" + "".join(f"{hour},{hour // 24}\n" for hour in range(7 * 24 + 5)))
    assert [[day.counts.mean() for day in recorded.days(file, split)] for split in ("train", "test")] == [[0, 1, 2, 3, 4], [5, 6]]


@pytest.mark.parametrize(
    "text",
    [
        '\ufeffsep=,\r\n"Time","sum(rate(a{b=""c"",d=""e""}))"\r\n2024-05-10 09:30:00,1.2 K\r\n2024-05-10 09:31:00,0\r\n2024-05-10 09:32:00,30',  # noqa: E501
        "Time,a\n1715333400000,20 req/s\n1715333460000,0 req/s\n1715333520000,0.5 req/s",
        "Report\nDate;10.05.2024\n\nDate;Time;a;note\n10.05.2024;09:30;1.200,0;ok\n10.05.2024;09:31;0;\n;;;\n10.05.2024;09:32;30;",
        'a,Timestamp\n30,5/11/2024 12:01 AM\n0,5/11/2024 12:00 AM\n"1,200",5/10/2024 11:59 PM',
        "\ttime\ta\n0\t45422.5\t1200\n1\t45422.5006944\t0\n2\t45422.5013889\t30",
    ],
    ids=["grafana", "grafana rates", "german spreadsheet", "newest first", "day numbers and an index"],
)
def test_exports_of_grafana_and_spreadsheets_give_the_same_counts(tmp_path, text):
    (day,) = recorded.days(write(tmp_path, text), "test")
    assert (day.step_s, day.counts.tolist()) == (60, [[1200], [0], [30]])


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("t_s,a\n0,1\n60,1\n\n240,1\n300,1", "line 5: .* a gap of 120 s"),
        ("t_s,a\n0,1\n60,1\n60,2", "line 4: repeats the time of line 3"),
        ("t_s,a,b\n0,1,1\n60,1", "line 3: b must be a number >= 0, got ''"),
        ("t_s,a\n0,-1\n60,1", "line 2: a must be a number >= 0, got '-1'"),
        ("t_s,a\n0,1\n60,1\nTotal,2", "line 4: t_s must be"),
        ("t_s,a\n0,1,200\n60,1", "line 2: column 3 has no name"),
        ("t_s;a\n0;1.200\n60;1", "line 2: a can be 1.2 or 1200"),
        ("time,a\n0,1\n60,1", "line 2: time has no unit"),
        ("t_s,a\n0,0\n60,0", "a count above 0"),
        ("0,1\n60,1", "needs a header"),
    ],
)
def test_gaps_and_bad_rows_are_reported_with_their_line(tmp_path, text, message):
    with pytest.raises(ValueError, match=f"counts.csv: .*{message}"):
        recorded.days(write(tmp_path, text), "test")
