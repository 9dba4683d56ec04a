"""A user's file gives the same result in each encoding that editors and spreadsheets save, or an error that says why not."""

import gzip
import itertools
import json
import random

import pytest

from wwwserve.conf import ConfigError, read_yaml
from wwwserve.conf.count_format import CountFormat
from wwwserve.envs.demand import traces
from wwwserve.envs.demand.count_table import read_counts
from wwwserve.envs.demand.traces import TraceFormat
from wwwserve.plan import request_log
from wwwserve.text_encoding import AS_WESTERN, is_ordered_by_ascii

NAMES = [
    ("cp1250", "Kraków", "Łódź"),
    ("cp1251", "Сервер 2", "Сервер 10"),
    ("cp1252", "España", "São Paulo"),
    ("cp932", "サーバー1", "サーバー2"),
    ("utf-8", "±±±", "😀§¶"),
    ("utf-8-sig", "大阪", "東京"),
    ("utf-16", "Казань", "Москва"),
]
WORDS = [("cp1252", "Requêtes", "Büro"), ("cp1251", "Запросы", "Время"), ("cp932", "さあ", "表示"), ("gbk", "山东", "请求数")]


def trace_text(names, rows):
    lines = (f"{row}.5,{100 + row % 2},20,{names[row % 2]}\n" for row in range(rows))
    return "arrival_s,prompt_tokens,output_tokens,provider\n" + "".join(lines)


def prompts_by_provider(file, form=None):
    return [set(rows[:, 1]) for rows in traces.played_rows(str(file), 2, 1000.0, form=form)]


@pytest.mark.parametrize(("encoding", "first", "second"), NAMES)
@pytest.mark.parametrize("pack", [bytes, gzip.compress])
def test_providers_keep_their_demand(tmp_path, encoding, first, second, pack):
    file = tmp_path / "trace.csv"
    file.write_bytes(pack(trace_text((second, first), 300).encode(encoding)))
    assert prompts_by_provider(file) == [{101}, {100}]


@pytest.mark.parametrize(("encoding", "names"), [("cp932", ("大阪", "東京")), ("cp1251", ("Казань", "Москва"))])
def test_an_order_that_depends_on_the_code_page_is_refused(tmp_path, encoding, names):
    file = tmp_path / "trace.csv"
    file.write_bytes(trace_text(names, 300).encode(encoding))
    with pytest.raises(ValueError, match="depends on a code page .* save it as UTF-8"):
        prompts_by_provider(file)
    assert prompts_by_provider(file, TraceFormat(round_robin=True)) == [{100}, {101}]


@pytest.mark.parametrize(("encoding", "letters"), [("cp932", "東京大阪あい表ア"), ("gbk", "山东北京一丂"), ("cp1251", "ЁАЯаёя")])
def test_an_accepted_order_is_that_of_the_true_names(encoding, letters):
    rng = random.Random(0)
    names = {"".join(rng.choices(letters + "1 Az", k=rng.randint(1, 3))).strip() for _ in range(300)}
    read = sorted((name.encode(encoding).decode(errors=AS_WESTERN).strip(), name) for name in names)
    accepted = [(one[1], other[1]) for one, other in itertools.combinations(read, 2) if is_ordered_by_ascii(one[0], other[0])]
    assert len(accepted) > 1000
    assert all(first < second for first, second in accepted)


@pytest.mark.parametrize("escapes", [True, False])
def test_a_stray_byte_leaves_a_trace_in_utf_8(tmp_path, escapes):
    rows = [
        {"arrival_s": row, "prompt_tokens": 100 + row % 2, "output_tokens": 20, "provider": "東大"[row % 2]} for row in range(9)
    ]
    text = "".join(json.dumps(row | {"prompt": "cut"}, ensure_ascii=escapes) + "\n" for row in rows)
    file = tmp_path / "trace.jsonl"
    file.write_bytes(text.encode().replace(b"cut", b"\xe6\x9d"))
    assert prompts_by_provider(file) == [{101}, {100}]


@pytest.mark.parametrize(("encoding", "name", "other"), WORDS)
def test_a_stated_name_is_found_in_any_code_page(tmp_path, encoding, name, other):
    file = tmp_path / "table.csv"
    file.write_bytes(f"{other};{name};{name} 2\n2030-01-07;1;5\n2030-01-08;2;6\n".encode(encoding))
    table = read_counts(file, CountFormat(columns=(f"{name} 2", name), time_column=other))
    assert table.columns == (f"{name} 2", name)
    assert table.counts.tolist() == [[5, 1], [6, 2]]

    file.write_bytes(
        f"arrival_s,{name},output_tokens,{other},model\n0,7,1,a,{other}\n1,9,1,a,{other}\n2,9,1,b,c\n".encode(encoding)
    )
    form = TraceFormat(prompt_column=name, session_column=other)
    [rows] = traces.played_rows(str(file), 1, 10.0, 1000.0, form)
    assert rows[:, [1, 3]].tolist() == [[7, 1], [9, 1], [9, 2]]
    assert request_log.read(str(file), other, form).requests["shared_tokens"].tolist() == [0, 7]


def test_json_that_a_code_page_breaks_is_refused_with_the_cause(tmp_path):
    file = tmp_path / "trace.jsonl"
    file.write_bytes('{"arrival_s": 0, "prompt_tokens": 9, "output_tokens": 9, "prompt": "表示"}\n'.encode("cp932"))
    with pytest.raises(ValueError, match="save the file as UTF-8"):
        traces.load(file)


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
