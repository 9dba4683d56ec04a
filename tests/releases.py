"""The released commits, and their sources from git's history."""

import io
import subprocess
import tarfile
from pathlib import Path

ROOT = Path(__file__).parents[1]
RELEASED = ROOT / "tests" / "released"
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
    "0.17.0": "3c157f3",
    "0.18.0": "7118340",
    "0.19.0": "d1f20ed",
}
LAST_RELEASE = list(RELEASES)[-1]


def export(version, folder):
    """Unpack the sources of a release. This fails with CalledProcessError in a clone that lacks its commit."""
    packed = subprocess.check_output(["git", "archive", RELEASES[version], ".", ":!tests", ":!docs"], cwd=ROOT)
    with tarfile.open(fileobj=io.BytesIO(packed)) as archive:
        archive.extractall(folder, filter="data")
    return folder
