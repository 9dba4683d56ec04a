"""A fresh copy of the guest, with the working tree in /opt/wwwserve. Its template is kept."""

import shutil
import subprocess

import pytest

from tests.deploy.boot import FOLDER, booted, build_template, copy_working_tree, skip_reason


@pytest.fixture(scope="package")
def guest():
    if reason := skip_reason():
        pytest.skip(reason)
    build_template()
    subprocess.run(["sh", "-c", "rm -rf guest && cp -a template guest"], cwd=FOLDER, check=True)
    copy_working_tree(FOLDER / "guest/opt/wwwserve")
    with booted(FOLDER) as running:
        yield running
    shutil.rmtree(FOLDER / "guest")
