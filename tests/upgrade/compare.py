"""Runs revisions on the same files, searches, shipped names, reloads and commands, and fails if a result changes for the worse."""

import argparse
import json
import math
import subprocess
import sys
import tempfile
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from fnmatch import fnmatchcase
from pathlib import Path

import yaml

from tests.upgrade import inputs, outputs, reloads, scripted_use
from tests.upgrade.revisions import (
    KEPT_FOR_FILES,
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
SEARCHED_LOG = "lengths: export of Anthropic"
"""Releases read it differently."""


def probe(source, cases, folder):
    (folder / "cases.json").write_text(json.dumps({name: call for name, *call in cases}))
    command = sys.executable, "-P", PROBE, folder / "cases.json", folder / "results.json"
    done = subprocess.run(command, cwd=source, env=environment(source), capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return json.loads((folder / "results.json").read_text())


def run_all(old, new, folder):
    """Return the results of the releases by their names, `old` last, then those of `new`, and the true ones.

    None stands for the checkout, with its uncommitted changes.
    """
    releases = [*(KEPT_FOR_FILES if commit_of(old) == commit_of(LAST_RELEASE) else ()), old]
    folders = {revision: folder / f"revision-{index}" for index, revision in enumerate([*releases, new])}
    folders[new].mkdir(exist_ok=True)
    sources = {revision: export(revision, own / "source") if revision else ROOT for revision, own in folders.items()}
    generated, truths = inputs.generated_cases(folder)
    log = next(arguments[0] for name, _, arguments in generated if name == SEARCHED_LOG)
    searches = []
    for release in releases:
        arguments = [log, str(folders[release] / "search")]
        probe(sources[release], [("search", "search", arguments)], folders[release])
        searches.append((f"stored: a search of {release}", "continued_search", arguments))
        truths[searches[-1][0]] = {"the stored lengths": {"trials": 2, "readings": 1}}
    former_readings = [case for release in releases for case in inputs.as_read_by(release, generated)]
    files = files_up_to(old)
    shipped = [*inputs.shipped_cases(files), *inputs.command_line_cases(files, moved_files(old, new)), *inputs.flag_cases()]

    def run(revision):
        source, own = sources[revision], folders[revision]
        if revision not in {old, new}:
            return probe(source, generated, own)
        continued = former_readings if revision is None else []
        read = probe(source, generated + searches + shipped + continued, own)
        return read | reloads.run(source, own / "nodes") | scripted_use.run(source, own / "use")

    with ThreadPoolExecutor() as pool:
        *results, latest = pool.map(run, [*releases, new])
    for release, read in zip(releases, results, strict=True) if new is None else ():
        for name, *_ in inputs.as_read_by(release, generated):
            before = read[name.partition(", ")[2]]
            if before["outcome"] == "accepted":
                results[-1][name] = before
    return dict(zip(releases, results, strict=True)), latest, truths


def differences(old, new):
    """Return a line for each case that differs, by its name. New settings and reworded errors are no difference."""
    lines = {}
    for name, before in old.items():
        after = new[name]
        if name.startswith(outputs.PREFIX):
            lines |= outputs.differences(name, before, after)
        elif before["outcome"] == after["outcome"] == "accepted":
            changes = [f"{key} {value} -> {after.get(key)}" for key, value in before.items() if value != after.get(key)]
            if changes:
                lines[name] = f"{name}: {'; '.join(changes)}"
        elif before["outcome"] not in {"unsupported", after["outcome"]}:
            message = f" ({after['message']})" if "message" in after else ""
            lines[name] = f"{name}: {before['outcome']} -> {after['outcome']}{message}"
    return lines


def meaning_of(result, truths):
    """Name the first of the true results that `result` gives, if any."""

    def agrees(key, value):
        return (
            math.isclose(result.get(key, math.nan), value, rel_tol=0.025) if isinstance(value, float) else result.get(key) == value
        )

    return next((meaning for meaning, truth in truths.items() if all(agrees(*fact) for fact in truth.items())), None)


def judge(releases, new, truths):
    """Print how `new` reads the generated files. Return the corrected and the newly refused cases, and the failures."""
    changes = {release: differences(results, new) for release, results in releases.items()}
    last = list(releases)[-1]
    corrected, refused, failures, tally, conflicts = set(), set(), {}, Counter(), defaultdict(list)
    for name, meanings in truths.items():
        read = {release: meaning_of(results[name], meanings) for release, results in releases.items() if name in results}
        today = meaning_of(new[name], meanings)
        is_refused = new[name]["outcome"] == "refused"
        kept = [meaning for meaning in meanings if meaning in read.values()]
        if today and today in [*meanings][:1] + kept[:1]:
            if today != read[last]:
                corrected.add(name)
            if others := [meaning for meaning in dict.fromkeys([next(iter(meanings)), *kept]) if meaning != today]:
                conflicts[name.partition(":")[0], today, *others].append(name)
            tally["right"] += bool(kept)
        elif kept:
            release = next(release for release in reversed(read) if read[release] == kept[0])
            failures[name] = f"{changes[release][name]}; {release} reads it as {kept[0]}"
            tally["refused" if is_refused else "wrong"] += 1
        elif meanings and name in changes[last]:
            if is_refused:  # instead of a wrong reading
                refused.add(name)
            else:
                failures[name] = f"{changes[last][name]}; that is not true"
    print(f"read correctly by {' or '.join(releases)}: {tally['right']} right, {tally['refused']} refused, {tally['wrong']} wrong")
    print(f"read correctly by none, and now refused: {len(refused)}")
    for (_, today, *others), names in conflicts.items():
        print(f"the same bytes have two meanings ({len(names)}): read as {today}, not as {' or '.join(others)}; such as {names[0]}")
    return corrected, refused, failures


def corrections_since(revision):
    """Return the patterns of corrected results by their reason."""
    listed = yaml.safe_load(CORRECTED.read_text("utf-8"))
    return next((corrections for release, corrections in listed.items() if commit_of(release) == commit_of(revision)), {})


def report(releases, new, truths, corrections):
    """Print the comparison, and return its failures: untrue results, unlisted differences, and listed ones that do not occur."""
    old = list(releases.values())[-1]
    lines = differences(old, new)
    corrected, refused, untrue = judge(releases, new, truths)
    unused = []
    for reason, patterns in corrections.items():
        matches = {pattern: {name for name, line in lines.items() if fnmatchcase(line, pattern)} for pattern in patterns}
        unused += [f"{CORRECTED.name}: no difference matches {pattern}" for pattern in patterns if not matches[pattern]]
        claimed = set().union(*matches.values())
        confirmed = claimed - untrue.keys() - refused
        corrected |= confirmed
        print(f"corrected ({len(confirmed)} of {len(claimed)} listed): {reason}")
    failures = [line for name, line in (lines | untrue).items() if name not in corrected and name not in refused] + unused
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
        for revision in filter(None, (args.old, args.new)):
            commit_of(revision)
    except UnknownRevisionError as error:
        parser.error(str(error))
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(tempfile.mkdtemp() if args.keep else temporary)
        failures = report(*run_all(args.old, args.new, folder), corrections_since(args.old))
    if args.keep:
        print(f"{folder / 'revision-0' / 'cases.json'} names the file of each case")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
