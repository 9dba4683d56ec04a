"""The promises of the documentation, and the markers of their tests."""

import re
from pathlib import Path

TESTS = Path(__file__).parents[1]


def test_each_promise_has_a_test_and_each_marker_a_promise() -> None:
    promised = re.findall(r"^- \*\*([A-Z]\d+)\*\*", Path(__file__).with_name("README.md").read_text("utf-8"), re.MULTILINE)
    tests = "".join(path.read_text("utf-8") for path in TESTS.rglob("test_*.py"))
    markers = re.findall(r"^@pytest\.mark\.promise\((.*)\)", tests, re.MULTILINE)
    assert promised and sorted(promised) == sorted(set(re.findall(r"\w+", " ".join(markers))))
