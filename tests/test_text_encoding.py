"""A user's file gives the same text in each encoding that editors and spreadsheets save."""

import gzip

import pytest

from wwwserve.conf import ConfigError, read_yaml
from wwwserve.envs.demand import traces

NAMES = [
    ("cp1251", "Казань", "Москва"),
    ("cp1252", "España", "São Paulo"),
    ("cp1252", "München", "Zürich"),
    ("cp932", "サーバー1", "サーバー2"),
    ("gbk", "服务器一", "服务器二"),
    ("utf-8", "±±±", "😀§¶"),
    ("utf-8-sig", "Kraków", "Łódź"),
    ("utf-16", "Kraków", "Łódź"),
]


def trace_text(names, rows):
    return "arrival_s,prompt_tokens,output_tokens,provider\n" + "".join(f"{row}.5,100,20,{names[row % 2]}\n" for row in range(rows))


@pytest.mark.parametrize(("encoding", "first", "second"), NAMES)
@pytest.mark.parametrize("pack", [bytes, gzip.compress])
def test_a_trace_keeps_its_names(tmp_path, capsys, monkeypatch, encoding, first, second, pack):
    monkeypatch.setattr("wwwserve.text_encoding._BLOCK_BYTES", 1024)
    file = tmp_path / "trace.csv"
    file.write_bytes(pack(trace_text((first, second), 300).encode(encoding)))
    assert [len(rows) for rows in traces.played_rows(str(file), 2, 1000.0)] == [150, 150]
    assert f"providers, in order: {first}, {second}" in capsys.readouterr().err


def test_names_far_down_in_a_trace_decide_its_encoding(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr("wwwserve.text_encoding._BLOCK_BYTES", 1024)
    file = tmp_path / "trace.csv"
    file.write_bytes((trace_text("aa", 300) + "400.5,100,20,Москва\n" * 2).encode("cp1251"))
    traces.played_rows(str(file), 2, 1000.0)
    assert "providers, in order: a, Москва" in capsys.readouterr().err


@pytest.mark.parametrize("mark", ["", "\N{BYTE ORDER MARK}"])
@pytest.mark.parametrize("rows", [4, 300])
def test_a_stray_byte_leaves_a_trace_in_utf_8(tmp_path, capsys, monkeypatch, mark, rows):
    monkeypatch.setattr("wwwserve.text_encoding._BLOCK_BYTES", 1024)
    file = tmp_path / "trace.csv"
    file.write_bytes((mark + trace_text(("Köln", "München"), rows)).encode() + "400.5,100,20,Köln\n".encode("cp1252"))
    traces.played_rows(str(file), 2, 1000.0)
    assert "providers, in order: Köln, München" in capsys.readouterr().err


@pytest.mark.parametrize(("encoding", "first", "second"), NAMES)
def test_settings_keep_their_values_or_are_refused(tmp_path, encoding, first, second):
    file = tmp_path / "settings.yaml"
    file.write_bytes(f"count: 2  # {first}, {second}\n".encode(encoding))
    assert read_yaml(file) == {"count": 2}
    file.write_bytes(f"regions: [{first}, {second}]\n".encode(encoding))
    if encoding.startswith("utf"):
        assert read_yaml(file) == {"regions": [first, second]}
    else:
        with pytest.raises(ConfigError, match="save it as UTF-8"):
            read_yaml(file)
