"""The comparison reports each change of an output that can break a program, and lets plain additions pass."""

import argparse
import json

import pytest

from tests.upgrade.compare import differences, report
from tests.upgrade.outputs import files_of, series_of
from tests.upgrade.probe import arguments_of
from tests.upgrade.scripted_use import received_by, spans_of

FILES = {"requests.csv": "id,due\n1,0\n", "result.json": '{"rows": [{"mean": 1}]}', "policy/card.yaml": "seeds: {train: 0}"}
METRICS = '# TYPE up gauge\nup 1\n# TYPE answers_total counter\nanswers_total{outcome="success"} 3\n'
RECEIVED = {"arguments": ["--own"], "environment": {"HOME": "/"}, "headers": {"x-tier": "2"}, "body": {"user": "whole"}}


def results(name, outline):
    return {f"outputs: {name}": {"outcome": "accepted"} | outline}


def reported(before, after, name="case"):
    lines = differences(results(name, before), results(name, after)).values()
    return [line.removeprefix(f"outputs: {name} > ") for line in lines]


def outline_files(folder, files):
    (folder / "policy").mkdir(parents=True)
    for name, text in files.items():
        if text is not None:
            (folder / name).write_text(text)
    return files_of(folder)


@pytest.mark.parametrize(
    ("changed", "expected"),
    [
        ({"requests.csv": "id,tier,due\n"}, ["requests.csv > due: column 2 -> column 3"]),
        ({"requests.csv": "id\n"}, ["requests.csv > due: removed"]),
        ({"requests.csv": None}, ["requests.csv: removed"]),
        ({"result.json": '{"rows": [{"average": 1}]}'}, ["result.json > rows > [] > mean: removed"]),
        ({"policy/card.yaml": "seeds: 0"}, ["policy/card.yaml > seeds > train: removed"]),
        ({"requests.csv": "id,due,tier\n", "result.json": '{"rows": [{"sum": 3}, {"mean": 2}]}', "new.csv": "id\n"}, []),
    ],
)
def test_the_files_of_a_run_may_only_grow(tmp_path, changed, expected):
    assert reported(outline_files(tmp_path / "old", FILES), outline_files(tmp_path / "new", FILES | changed)) == expected


@pytest.mark.parametrize(
    ("page", "expected"),
    [
        (METRICS.replace("up 1", 'up{engine="a"} 1'), ["up > labels: {} -> {engine}"]),
        (METRICS.replace("up 1", 'up 1\nup{engine="a"} 1'), ["up > labels: {} -> {engine} {}"]),
        (METRICS.replace("success", "ok"), ["answers_total > outcome=success: removed"]),
        (METRICS.replace("counter", "gauge"), ["answers_total > type: counter -> gauge"]),
        (METRICS.replace("up", "alive"), ["up: removed"]),
        (METRICS.replace("3", "4") + 'answers_total{outcome="failed"} 1\nwaiting{engine="a"} 0\n', []),
    ],
)
def test_a_series_keeps_its_name_type_and_labels(page, expected):
    assert reported(series_of(METRICS), series_of(page)) == expected


def test_a_span_keeps_its_attributes():
    def outline(**attributes):
        span = {"name": "chat", "kind": "SERVER", "attributes": attributes, "resource": {"attributes": {}}}
        return spans_of(f"{json.dumps(span, indent=4)}\n" * 2)

    assert reported(outline(model="a", tier=1), outline(model="b", engine=1)) == ["SERVER > attributes > tier: removed"]


@pytest.mark.parametrize(
    ("changed", "expected"),
    [
        ({"arguments": ["--own", "--eager"]}, ["arguments: --own -> --own --eager"]),
        ({"environment": {"HOME": "/", "KERNELS": "0"}}, ["environment > KERNELS: added as 0"]),
        ({"environment": {}}, ["environment > HOME: added as unset"]),
        ({"headers": {"x-tier": "0"}}, ["POST /chat whole > headers > x-tier: 2 -> 0"]),
        ({"headers": {"x-tier": "2", "x-node": "a"}}, ["POST /chat whole > headers > x-node: added as a"]),
        ({"body": {"user": "whole", "seed": 1}}, ["POST /chat whole > body > seed: added as 1"]),
        ({}, []),
    ],
)
def test_an_engine_receives_exactly_the_same(tmp_path, changed, expected):
    def outline(port, arguments, environment, headers, body):
        request = {"route": "POST /chat", "headers": headers | {"host": f"127.0.0.1:{port}"}, "body": body}
        log = tmp_path / "engine.jsonl"
        log.write_text(f"{json.dumps({'arguments': arguments, 'environment': environment})}\n{json.dumps(request)}\n")
        return received_by(log, port, RECEIVED["environment"])

    assert reported(outline(8000, **RECEIVED), outline(8001, **RECEIVED | changed), "engine") == expected


@pytest.mark.parametrize(
    ("flags", "expected"),
    [
        ({"--group": {}}, ["--by: removed"]),
        ({"--by": {"choices": ["day", "peer"], "default": "peer"}}, ["--by > default: day -> peer"]),
        ({"--by": {"choices": ["day"], "default": "day"}}, ["--by > choices > peer: removed"]),
        ({"--by": {"choices": ["day", "peer"], "default": "day"}, "--key": {"required": True}}, ["required: nothing -> --key"]),
        ({"--by": {"choices": ["day", "peer", "model"], "default": "day"}, "--key": {}}, []),
    ],
)
def test_a_command_keeps_its_flags(flags, expected):
    def outline(flags):
        parser = argparse.ArgumentParser()
        for flag, options in flags.items():
            parser.add_argument(flag, **options)
        return arguments_of(parser)

    assert reported(outline({"--by": {"choices": ["day", "peer"], "default": "day"}}), outline(flags)) == expected


def test_a_correction_of_one_exit_status_covers_no_other():
    old = results("mistakes", {"train": "exit status 2", "serve": "exit status 2"})
    new = results("mistakes", {"train": "exit status 1", "serve": "exit status 0"})
    failures = report({"old": old}, new, {}, {"On purpose": ["outputs: mistakes > train: *"]})
    assert failures == ["outputs: mistakes > serve: exit status 2 -> exit status 0"]


def test_a_use_that_crashes_in_both_versions_fails():
    crashed = {"outputs: node": {"outcome": "crashed", "message": "the node ended"}}
    assert report({"old": crashed}, crashed, {}, {}) == ["outputs: node: crashed -> crashed (the node ended)"]
