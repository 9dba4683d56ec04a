"""A Debian guest under systemd-nspawn, without a network, with the tracked files in /opt/wwwserve. Its template is kept."""

import os
import shutil
import subprocess
import tomllib
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.deploy.guest import Guest, soon

ROOT = Path(__file__).parents[2]
FOLDER = Path(os.environ.get("DEPLOY_GUEST", ROOT / ".venv-guest"))
PROGRAMS = "apt-get", "debootstrap", "systemd-nspawn", "micromamba", "unshare", "nsenter", "findmnt", "pgrep"
BOOT = """
exec >boot.log 2>&1
echo $$ >"$1/cgroup.procs"
exec unshare --mount --cgroup --net --pid --fork --mount-proc sh -ec '
    mount -t tmpfs tmpfs /run
    mount -t cgroup2 none /sys/fs/cgroup
    exec systemd-nspawn --boot --directory guest --private-network --register=no --keep-unit --resolv-conf=off \
        --link-journal=no --console=passive --system-call-filter="@keyring bpf"'
"""
"""In a cgroup and namespaces of its own, so that the host needs no systemd."""


def output(*command):
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()


def build_template():
    """Build it anew if the node's requirements have changed."""
    node = tomllib.loads((ROOT / "node/pyproject.toml").read_text())
    project = node["project"]
    wanted = "\n".join(node["build-system"]["requires"] + project["dependencies"] + project["optional-dependencies"]["calibrate"])
    requirements = FOLDER / "requirements.txt"
    if not ((FOLDER / "template").exists() and requirements.read_text() == wanted):
        shutil.rmtree(FOLDER / "template", ignore_errors=True)
        FOLDER.mkdir(exist_ok=True)
        requirements.write_text(wanted)
        subprocess.run(["bash", Path(__file__).with_name("build_guest.sh"), FOLDER, requirements], check=True)


@contextmanager
def own_cgroup():
    mount = output("findmnt", "-nft", "cgroup2", "-o", "TARGET")
    if not (mount and os.access(mount, os.W_OK)):
        pytest.skip("needs a cgroup2 file system that it can write")
    cgroup = Path(mount, f"wwwserve-deploy-{os.getpid()}")
    cgroup.mkdir()
    try:
        yield cgroup
    finally:
        subprocess.run(["find", cgroup, "-depth", "-type", "d", "-delete"], check=True)


@pytest.fixture(scope="package")
def guest():
    if missing := [name for name in PROGRAMS if not shutil.which(name)]:
        pytest.skip(f"needs a Debian host with {', '.join(missing)}; systemd-nspawn is in the package systemd-container")
    if os.geteuid() or subprocess.run(["unshare", "--mount", "--net", "true"], check=False).returncode:
        pytest.skip("needs root, with the right to make namespaces")
    with own_cgroup() as cgroup:
        build_template()
        copy = 'rm -rf guest && cp -a template guest && mkdir guest/opt/wwwserve && git -C "$0" ls-files -z'
        copy += ' | tar -C "$0" --null -T - -c | tar -C guest/opt/wwwserve -x'
        subprocess.run(["bash", "-o", "pipefail", "-c", copy, ROOT], cwd=FOLDER, check=True)
        with subprocess.Popen(["sh", "-ec", BOOT, "boot", cgroup], cwd=FOLDER, stdin=subprocess.DEVNULL) as outer:
            nspawn = soon(lambda: output("pgrep", "-P", str(outer.pid), "systemd-nspawn"))
            try:
                booted = Guest(soon(lambda: output("pgrep", "-x", "-P", nspawn, "systemd")))
                soon(lambda: booted.enter("systemctl", "is-active", "multi-user.target").returncode == 0)
                yield booted
            finally:
                output("kill", nspawn)
        shutil.rmtree(FOLDER / "guest")
