"""Builds the template of a Debian guest, and boots a copy of it under systemd-nspawn, without a network."""

import os
import shutil
import subprocess
import tomllib
from contextlib import contextmanager
from pathlib import Path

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
IMPORT_BASE_IMAGE = "tar -C /srv/base -c . | docker import -c 'ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin' - python:3.14-slim"
SERVE_WHEELS = "systemd-run -q python3 -m http.server -b 172.17.0.1 -d /srv/wheels 8080"


def output(*command):
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()


def cgroup_mount():
    return output("findmnt", "-nft", "cgroup2", "-o", "TARGET")


def skip_reason():
    """Return why this host cannot run a guest, or None."""
    if missing := [name for name in PROGRAMS if not shutil.which(name)]:
        return f"needs a Debian host with {', '.join(missing)}; systemd-nspawn is in the package systemd-container"
    if os.geteuid() or subprocess.run(["unshare", "--mount", "--net", "true"], check=False).returncode:
        return "needs root, with the right to make namespaces"
    if not os.access(cgroup_mount(), os.W_OK):
        return "needs a cgroup2 file system that it can write"
    return None


def build_template():
    """Build it again if the node's requirements have changed."""
    node = tomllib.loads((ROOT / "node/pyproject.toml").read_text())
    project = node["project"]
    wanted = "\n".join(node["build-system"]["requires"] + project["dependencies"] + project["optional-dependencies"]["calibrate"])
    requirements = FOLDER / "requirements.txt"
    if not ((FOLDER / "template").exists() and requirements.read_text() == wanted):
        shutil.rmtree(FOLDER / "template", ignore_errors=True)
        FOLDER.mkdir(exist_ok=True)
        requirements.write_text(wanted)
        subprocess.run(["bash", Path(__file__).with_name("build_guest.sh"), FOLDER, requirements], check=True)


def copy_working_tree(target):
    """Copy the files that git does not ignore."""
    target.mkdir(parents=True)
    copy = 'git ls-files -coz --exclude-standard | tar --ignore-failed-read --null -T - -c | tar -C "$0" -x'
    subprocess.run(["bash", "-o", "pipefail", "-c", copy, target.resolve()], cwd=ROOT, check=True)


@contextmanager
def own_cgroup():
    cgroup = Path(cgroup_mount(), f"wwwserve-deploy-{os.getpid()}")
    cgroup.mkdir()
    try:
        yield cgroup
    finally:
        subprocess.run(["find", cgroup, "-depth", "-type", "d", "-delete"], check=True)


@contextmanager
def booted(folder):
    """Run `folder`/guest. Its processes, mounts and firewall rules end with it."""
    with (
        own_cgroup() as cgroup,
        subprocess.Popen(["sh", "-ec", BOOT, "boot", cgroup], cwd=folder, stdin=subprocess.DEVNULL) as outer,
    ):
        nspawn = soon(lambda: output("pgrep", "-P", str(outer.pid), "systemd-nspawn"))
        try:
            guest = Guest(soon(lambda: output("pgrep", "-x", "-P", nspawn, "systemd")))
            soon(lambda: guest.enter("systemctl", "is-active", "multi-user.target").returncode == 0)
            yield guest
        finally:
            output("kill", nspawn)
            try:
                outer.wait(30)  # after Ctrl-C, Popen would not wait
            except subprocess.TimeoutExpired:  # a guest's shutdown can hang after a cluster has run in it
                output("kill", "-KILL", nspawn)
                outer.wait()
