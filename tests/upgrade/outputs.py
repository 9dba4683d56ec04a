"""Reduces outputs to what programs rely on, and compares that. An outline is a tree of dicts, whose leaves must stay equal."""

import csv
import json

import yaml
from prometheus_client.parser import text_string_to_metric_families

PREFIX = "outputs: "
RECEIVED = f"{PREFIX}engine"
"""The case in which an addition is a difference, too."""
VARYING_LABELS = {"id", "version", "checksum", "run", "wandb"}
VARYING_METRICS = {"wwwserve_engine_scrapes_total"}
"""Their label values depend on timing."""


def keys_of(*values):
    """Outline the keys that any of these JSON values has. Those of a list's items stand under `[]`."""
    children = {}
    for value in values:
        if isinstance(value, dict):
            for key, child in value.items():
                children.setdefault(str(key), []).append(child)
        elif isinstance(value, list):
            children.setdefault("[]", []).extend(value)
    return {key: keys_of(*alike) for key, alike in children.items()}


def columns_of(text):
    header = next(csv.reader(text.splitlines()), [])
    return {name: f"column {position}" for position, name in enumerate(header, 1)}


def series_of(page):
    """Outline a page of Prometheus metrics: the type, label names and label values of each series."""
    outline = {}
    for family in text_string_to_metric_families(page):
        for sample in family.samples:
            series = outline.setdefault(sample.name, {"type": family.type, "labels": []})
            names = "{" + ",".join(sorted(sample.labels)) + "}"
            series["labels"] = sorted({*series["labels"], names})
            for label, value in sample.labels.items():
                if label not in VARYING_LABELS and sample.name not in VARYING_METRICS:
                    series[f"{label}={value}"] = {}
    return {name: series | {"labels": " ".join(series["labels"])} for name, series in outline.items()}


def files_of(folder):
    """Outline the files in a folder, with their columns or keys. The content of hidden files is internal."""
    readers = {
        ".csv": columns_of,
        ".json": lambda text: keys_of(json.loads(text)),
        ".yaml": lambda text: keys_of(yaml.safe_load(text)),
    }
    outline = {}
    for file in sorted(folder.rglob("*")):
        name = file.relative_to(folder).as_posix()
        if file.is_file():
            is_read = file.suffix in readers and not name.startswith(".")
            outline[name] = readers[file.suffix](file.read_text("utf-8")) if is_read else {}
    return outline


def changes(before, after, path, *, reports_additions):
    """Yield the path and a description of each change between two outlines."""
    if not isinstance(before, dict) or not isinstance(after, dict):
        if before != after:
            yield path, f"{before} -> {after}"
        return
    for key in before | after:
        place = f"{path} > {key}"
        if key not in after:
            yield place, "removed"
        elif key in before:
            yield from changes(before[key], after[key], place, reports_additions=reports_additions)
        elif reports_additions:
            yield place, "added" if isinstance(after[key], dict) else f"added as {after[key]}"


def differences(name, before, after):
    """Return a line for each change of a case, by its path, so that a correction covers no other change."""
    if not before["outcome"] == after["outcome"] == "accepted":  # nothing was compared, which must not pass
        return {name: f"{name}: {before['outcome']} -> {after['outcome']} ({after.get('message') or before.get('message')})"}
    return {path: f"{path}: {change}" for path, change in changes(before, after, name, reports_additions=name == RECEIVED)}
