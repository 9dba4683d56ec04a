"""The released commits, and their sources from git's history."""

import io
import os
import subprocess
import tarfile
from pathlib import Path

ROOT = Path(__file__).parents[2]
RELEASES = {
    "0.1.0": "2a9b608",
    "0.2.0": "48e6f95",
    "0.3.0": "6e62315",
    "0.4.0": "067561d",
    "0.5.0": "8ddb45e",
    "0.6.0": "5e14302",
    "0.7.0": "5e71136",
    "0.8.0": "9f4d8fe",
    "0.9.0": "e63a4f7",
    "0.10.0": "d4c3fc5",
    "0.11.0": "5c0e631",
    "0.12.0": "8137dba",
    "0.13.0": "674732b",
    "0.14.0": "d03723b",
    "0.15.0": "99afd7e",
    "0.16.0": "448ddd3",
}
LAST_RELEASE = list(RELEASES)[-1]
KEPT_FOR_FILES = ("0.10.0", "0.11.0", "0.12.0", "0.13.0", "0.14.0")
"""Earlier releases that also read the generated files, when the last one is compared."""


class UnknownRevisionError(ValueError):
    pass


def git(*args):
    return subprocess.check_output(["git", *args], cwd=ROOT, stderr=subprocess.PIPE)


def commit_of(revision):
    """Resolve a released version or any revision of git."""
    try:
        return git("rev-parse", "--verify", f"{RELEASES.get(revision, revision)}^{{commit}}").decode().strip()
    except subprocess.CalledProcessError:
        advice = f"name a commit or a version such as {LAST_RELEASE}, or run `git fetch --unshallow`"
        raise UnknownRevisionError(f"the history lacks {revision}; {advice}") from None


def export(revision, folder):
    packed = git("archive", commit_of(revision), ".", ":!tests", ":!docs")
    with tarfile.open(fileobj=io.BytesIO(packed)) as archive:
        archive.extractall(folder, filter="data")
    return folder


def files_up_to(revision):
    """List the files of a revision and of all releases before it."""
    commit = commit_of(revision)
    releases = [one for one in git("rev-list", commit).decode().split() if one.startswith(tuple(RELEASES.values()))]
    return sorted({file for one in (commit, *releases) for file in git("ls-tree", "-r", "--name-only", one).decode().splitlines()})


def moved_files(old, new):
    """List the paths of `old` that `new` lacks. None stands for the checkout."""
    commits = [commit_of(revision) for revision in (old, new) if revision]
    return git("diff", "--name-only", "--no-renames", "--diff-filter=D", *commits).decode().splitlines()


def environment(source):
    """Return the variables with which Python imports the packages in `source`, and compiles no rules."""
    return os.environ | {"PYTHONPATH": str(source), "RULES": "python", "OMP_NUM_THREADS": "1"}
