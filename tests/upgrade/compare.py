"""Runs two revisions on the same counts, requests, shipped names and reloads, and fails if their results differ."""

import argparse
import json
import subprocess
import sys
import tempfile
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from fnmatch import fnmatchcase
from pathlib import Path

import yaml

from tests.upgrade import inputs, reloads
from tests.upgrade.revisions import (
    LAST_RELEASE,
    ROOT,
    UnknownRevisionError,
    commit_of,
    environment,
    export,
    files_up_to,
    moved_files,
)

PROBE = Path(__file__).with_name("probe.py")
CORRECTED = Path(__file__).with_name("corrected.yaml")


def run_revision(revision, cases_file, folder):
    folder.mkdir()
    source = export(revision, folder / "source") if revision else ROOT
    command = sys.executable, "-P", PROBE, cases_file, folder / "results.json"
    probe = subprocess.run(command, cwd=source, env=environment(source), capture_output=True, text=True, check=False)
    assert probe.returncode == 0, probe.stderr
    return json.loads((folder / "results.json").read_text()) | reloads.run(source, folder / "nodes")


def run_both(old, new, folder):
    """Return the results of both revisions by case. None stands for the checkout, with its uncommitted changes."""
    files = files_up_to(old)
    cases = [
        *inputs.generated_cases(folder),
        *inputs.shipped_cases(files),
        *inputs.command_line_cases(files, moved_files(old, new)),
    ]
    cases_file = folder / "cases.json"
    cases_file.write_text(json.dumps({name: call for name, *call in cases}))
    with ThreadPoolExecutor() as pool:
        return list(pool.map(run_revision, (old, new), (cases_file, cases_file), (folder / "old", folder / "new")))


def differences(old, new):
    """Yield a line for each case that differs. New settings and reworded errors are no difference."""
    for name, before in old.items():
        after = new[name]
        if before["outcome"] == after["outcome"] == "accepted":
            changes = [f"{key} {value} -> {after.get(key)}" for key, value in before.items() if value != after.get(key)]
            if changes:
                yield f"{name}: {'; '.join(changes)}"
        elif before["outcome"] not in {"unsupported", after["outcome"]}:
            message = f" ({after['message']})" if "message" in after else ""
            yield f"{name}: {before['outcome']} -> {after['outcome']}{message}"


def corrections_since(revision):
    """Return the patterns of corrected results by their reason."""
    listed = yaml.safe_load(CORRECTED.read_text("utf-8"))
    return next((corrections for release, corrections in listed.items() if commit_of(release) == commit_of(revision)), {})


def report(old, new, corrections):
    """Print the comparison, and return its failures: unlisted differences, and listed ones that do not occur."""
    lines = list(differences(old, new))
    corrected = set()
    unused = []
    for reason, patterns in corrections.items():
        matches = {pattern: {line for line in lines if fnmatchcase(line, pattern)} for pattern in patterns}
        unused += [f"{CORRECTED.name}: no difference matches {pattern}" for pattern in patterns if not matches[pattern]]
        explained = set().union(*matches.values())
        corrected |= explained
        print(f"corrected ({len(explained)}): {reason}")
    failures = [line for line in lines if line not in corrected] + unused
    for line in failures:
        print(f"FAILED {line}")
    cases, listed, failed = (Counter(line.partition(":")[0] for line in group) for group in (old, corrected, failures))
    for kind, count in cases.items():
        print(f"{kind}: {count} cases, {listed[kind]} corrected, {failed[kind]} failed")
    return failures


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.upgrade.compare", description=__doc__)
    parser.add_argument("old", nargs="?", default=LAST_RELEASE, help="a version or a git revision (default: %(default)s)")
    parser.add_argument("new", nargs="?", help="likewise (default: the checkout)")
    parser.add_argument("--keep", action="store_true", help="keep the generated files, and print their folder")
    args = parser.parse_args()
    try:
        old = commit_of(args.old)
        new = args.new and commit_of(args.new)
    except UnknownRevisionError as error:
        parser.error(str(error))
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(tempfile.mkdtemp() if args.keep else temporary)
        failures = report(*run_both(old, new, folder), corrections_since(old))
    if args.keep:
        print(f"{folder / 'cases.json'} names the file of each case")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
