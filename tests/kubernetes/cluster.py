"""A real Kubernetes cluster in the guest of tests/deploy, and the node's image from the working tree.

`python -m tests.kubernetes.cluster` keeps one running until Ctrl-C. Meanwhile `running_cluster` attaches to it.
"""

import fcntl
import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress
from pathlib import Path
from uuid import uuid4

from tests.deploy import boot
from tests.deploy.guest import Guest, soon

HERE = Path(__file__).parent
FOLDER = boot.FOLDER / "kubernetes"
PID_FILE = FOLDER / "init.pid"
SCRATCH = "/srv/scratch"
"""In the guest; emptied at each boot."""
IMAGE = "registry.example.com/wwwserve-node"
STAND_INS = f"""
{boot.IMPORT_BASE_IMAGE}
tar -C /usr -c bin/kubectl | docker import - registry.k8s.io/kubectl:v1.34.3
printf 'FROM python:3.14-slim\\nENTRYPOINT ["sleep", "infinity"]' | docker build -t pause:stand-in -
"""


class Cluster(Guest):
    """Runs commands in the guest, with a copy of the working tree in `checkout` and its image under `tag`."""

    def __init__(self, init_pid):
        super().__init__(init_pid)
        self.tag = uuid4().hex[:8]
        self.checkout = f"{SCRATCH}/{self.tag}"
        boot.copy_working_tree(host_path(self.checkout))
        plain = f"{IMAGE}:{self.tag}-plain"
        self.run(f"cd {self.checkout} && docker build --network host -f deploy/Dockerfile -t {plain} .")
        self.run(f"docker build --build-arg NODE={plain} -t {IMAGE}:{self.tag} {self.checkout}/deploy/kubernetes")

    def kubectl(self, *args):
        return self.run(shlex.join(["kubectl", *args])).strip()

    def apply(self, *objects):
        self.run(f"kubectl apply -f - <<<{shlex.quote(json.dumps({'apiVersion': 'v1', 'kind': 'List', 'items': objects}))}")

    @contextmanager
    def network(self):
        """Move this thread into the guest's network, with the threads and processes that it starts. Names do not resolve."""
        with Path("/proc/thread-self/ns/net").open("rb") as own, Path(f"/proc/{self.init_pid}/ns/net").open("rb") as guests:
            os.setns(guests, os.CLONE_NEWNET)
            try:
                yield
            finally:
                os.setns(own, os.CLONE_NEWNET)


def host_path(guest_path):
    return FOLDER / "guest" / guest_path.lstrip("/")


def _build_guest():
    """Build it again if its script or the template has changed. It keeps Docker's layers between runs."""
    boot.build_template()
    script = HERE / "build_guest.sh"
    wanted = script.read_text() + (boot.FOLDER / "requirements.txt").read_text()
    stamp = FOLDER / "built-from.txt"
    if not (stamp.exists() and stamp.read_text() == wanted):
        stamp.unlink(missing_ok=True)
        subprocess.run(["bash", script, boot.FOLDER / "template", FOLDER], check=True)
        stamp.write_text(wanted)


@contextmanager
def _new_cluster():
    """Yield the pid of the guest's init process."""
    PID_FILE.unlink(missing_ok=True)
    _build_guest()
    shutil.rmtree(host_path(SCRATCH), ignore_errors=True)
    with boot.booted(FOLDER) as guest:
        shutil.copy(HERE / "start_cluster.sh", host_path("/srv"))
        guest.run("bash /srv/start_cluster.sh")
        guest.run(boot.SERVE_WHEELS)
        if not guest.succeeds("docker image inspect pause:stand-in"):
            guest.run(STAND_INS)
        guest.run(f"docker images --format '{{{{.Repository}}}}:{{{{.Tag}}}}' {IMAGE} | xargs -r docker rmi")
        guest.run("docker builder prune --force --keep-storage 2GB")
        PID_FILE.write_text(guest.init_pid)
        try:
            yield guest.init_pid
        finally:
            PID_FILE.unlink()
            # otherwise the shutdown waits 90 s for pods that ignore SIGTERM
            guest.attempt("systemctl stop test-kubelet; ctr -n k8s.io tasks ls -q | xargs -rn1 ctr -n k8s.io tasks kill -s KILL")


def _try_lock(file):
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


@contextmanager
def running_cluster():
    """Start a cluster and stop it afterwards, or attach to the one that another process runs. Check `boot.skip_reason` first."""
    FOLDER.mkdir(parents=True, exist_ok=True)
    with (FOLDER / "lock").open("w") as lock:
        if _try_lock(lock):
            with _new_cluster() as init_pid:
                yield Cluster(init_pid)
        else:
            yield Cluster(soon(lambda: PID_FILE.exists() and PID_FILE.read_text(), 900))


if __name__ == "__main__":
    if reason := boot.skip_reason():
        sys.exit(reason)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with suppress(KeyboardInterrupt), running_cluster() as cluster:
        print(
            f"The cluster runs. For a shell with kubectl: nsenter --all --target {cluster.init_pid} env -i HOME=/root bash -l",
            flush=True,
        )
        signal.pause()
