"""The CPU build of vLLM in the pods, with the manifest's probes and drain. It skips without `make vllm VLLM_DEVICE=cpu`."""

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.deploy.boot import output
from tests.deploy.guest import soon
from tests.kubernetes.clients import closed_loop
from tests.kubernetes.cluster import SCRATCH, host_path
from tests.kubernetes.installation import CONTAINER, MODEL, ROUTE_ONLY, installed, vllm_patch
from tests.live_bridge.vllm.servers import PYTHON

pytestmark = pytest.mark.kubernetes
FOLDER = f"{SCRATCH}/real"
LIBRARIES = "libnuma.so.1", "libffi.so.8", "libgomp.so.1"
"""Of the host, which the stand-in for the base image lacks."""
START_S = 600
ENVIRONMENT = {
    "HOME": "/root",
    "PYTHONHOME": "/real/python",
    "PYTHONPATH": "/real/packages",
    "LD_LIBRARY_PATH": "/real/libraries:/real/python/lib",
    "OMP_NUM_THREADS": "1",
    "HF_HUB_OFFLINE": "1",
    "VLLM_NO_USAGE_STATS": "1",
    "VLLM_ENABLE_V1_MULTIPROCESSING": "0",
    "VLLM_CPU_KVCACHE_SPACE": "1",
    "VLLM_CPU_OMP_THREADS_BIND": "nobind",
}


def link_or_copy(source, target):
    if subprocess.run(["cp", "-al", source, target], capture_output=True, check=False).returncode:
        shutil.rmtree(target, ignore_errors=True)
        subprocess.run(["cp", "-a", source, target], check=True)


def copy_vllm_into_guest(build, model):
    """Return the path of its Python in a pod."""
    folder = host_path(FOLDER)
    shutil.rmtree(folder, ignore_errors=True)
    (folder / "libraries").mkdir(parents=True)
    prefix = Path(output(PYTHON, "-c", "import sys; print(sys.base_prefix)")).resolve()  # pyenv may name it by a link
    if prefix == Path("/usr"):
        pytest.skip("needs vLLM on a Python that can be copied, such as conda's or pyenv's: make vllm PYTHON=...")
    link_or_copy(prefix, folder / "python")
    link_or_copy(build.parent, folder / "packages")
    shutil.copytree(model, folder / "model")
    for line in output("/sbin/ldconfig", "-p").splitlines():
        if line.split()[0] in LIBRARIES:
            shutil.copy(line.split()[-1], folder / "libraries")
    return f"/real/python/bin/{build.parents[1].name}"


@pytest.fixture(scope="module")
def node(cluster, small_model):
    build = next(Path(PYTHON).parents[1].glob("lib/*/site-packages/vllm_cpu-*.dist-info"), None)
    if build is None:
        pytest.skip("needs `make vllm VLLM_DEVICE=cpu`")
    args = [f"--served-model-name={MODEL}", "--max-model-len=1024", "--enforce-eager", "--dtype=float32"]
    values = {
        "command": [copy_vllm_into_guest(build, small_model), "-m", "vllm.entrypoints.cli.main", "serve", "/real/model", *args],
        "securityContext": {"runAsUser": 0},
        "env": [{"name": name, "value": value} for name, value in ENVIRONMENT.items()],
        "volumeMounts/-": {"name": "real", "mountPath": "/real"},
    }
    patch = vllm_patch(
        *({"op": "add", "path": f"{CONTAINER}/{key}", "value": value} for key, value in values.items()),
        {"op": "add", "path": "/spec/template/spec/volumes/-", "value": {"name": "real", "hostPath": {"path": FOLDER}}},
    )
    settings = {"engine": ROUTE_ONLY | {"profile": "cpu_tiny"}}
    with installed(cluster, "real", settings, security="privileged", patches=[patch]) as installation:
        installation.scale(2)
        installation.wait_for_rollout(patience_s=START_S)
        installation.wait_for_engines(2)
        yield installation


def test_a_pod_that_ends_finishes_its_streams(node):
    with closed_loop(4, node.ip, node.key, tokens=200, is_mock=False) as load:
        soon(lambda: all(engine["running"] for engine in node.status()["engines"]))
        node.scale(1)
        soon(lambda: len(node.pods()) == 1, 150.0)
    print(f"\n{load}")
    assert not load.errors()


def test_no_request_fails_in_a_rollout(node):
    former = node.serving()
    with closed_loop(2, node.ip, node.key, is_mock=False) as load:
        node.kubectl("rollout", "restart", "deployment/vllm")
        node.wait_for_rollout(patience_s=START_S)
        node.wait_for_engines(node.replicas())
    print(f"\n{load}")
    assert not load.errors()
    assert node.serving().isdisjoint(former)
