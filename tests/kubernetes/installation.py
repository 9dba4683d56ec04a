"""Applies the manifests in a namespace of the cluster, with mocks in place of vLLM, and asks the node there."""

import http.client
import json
import shutil
import subprocess
import sys
from contextlib import closing, contextmanager
from pathlib import Path

import yaml

from tests.deploy.guest import soon
from tests.kubernetes.cluster import IMAGE, host_path

MODEL = "Qwen/Qwen3-8B"
PORT = 9000
MOCK_PROFILE = Path(__file__).with_name("overlay") / "profile.yaml"
CONTAINER = "/spec/template/spec/containers/0"
ROUTE_ONLY = {"max_replicas": None, "scale_command": None}
"""Settings under `engine` with which the caller sets the replicas."""


def merged(settings, changes):
    """Merge mappings at any depth; None removes a key."""
    result = dict(settings)
    for key, value in changes.items():
        if value is None:
            result.pop(key, None)
        else:
            result[key] = merged(result.get(key, {}), value) if isinstance(value, dict) else value
    return result


def vllm_patch(*operations):
    """Return a patch of kustomize that applies JSON Patch operations to the Deployment."""
    return {"target": {"kind": "Deployment", "name": "vllm"}, "patch": json.dumps(operations)}


class Installation:
    """One node and its Deployment of mocks. Requests to the node work within `cluster.network()`."""

    def __init__(self, cluster, namespace):
        self.cluster = cluster
        self.namespace = namespace
        self.folder = f"{cluster.checkout}/{namespace}"
        self.gpu = f"mock.example.com/{namespace}"
        """Stands in for nvidia.com/gpu, so that namespaces do not compete."""
        self.key = ""
        self.ip = ""

    @property
    def url(self):
        return f"http://{self.ip}:{PORT}"

    def prepare(self, gpus, security="restricted"):
        """Create the namespace, the API key, and what a real cluster offers: a volume and GPUs."""
        labels = {"pod-security.kubernetes.io/enforce": security}
        anywhere = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/os", "operator": "Exists"}]}]}
        volume = {
            "accessModes": ["ReadWriteOnce"],
            "capacity": {"storage": "5Gi"},
            "claimRef": {"namespace": self.namespace, "name": "data-wwwserve-0"},
            "local": {"path": f"{self.folder}/volume"},  # unlike hostPath, it obeys fsGroup
            "nodeAffinity": {"required": anywhere},
        }
        host_path(f"{self.folder}/volume").mkdir(parents=True)
        self.cluster.apply(
            {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": self.namespace, "labels": labels}},
            {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": self.namespace}, "spec": volume},
        )
        self.offer_gpus(gpus)
        add_key = [sys.executable, "-m", "live_bridge", "keys", "add", "alice", "--file", host_path(f"{self.folder}/users.keys")]
        self.key = subprocess.run([*add_key, "--operator"], capture_output=True, text=True, check=True).stdout.strip()
        self.kubectl("create", "secret", "generic", "wwwserve-keys", "--from-file", f"{self.folder}/users.keys")

    def offer_gpus(self, count):
        status = {"status": {part: {self.gpu: str(count)} for part in ("capacity", "allocatable")}}
        self.cluster.kubectl("patch", "node/guest", "--subresource=status", "-p", json.dumps(status))

    def apply(self, settings=None, *, mock_profile=None, mock_args=(), patches=(), base="kubernetes"):
        """Run `kubectl apply -k` on the overlay, with changes.

        settings      merged into deploy/kubernetes/settings.yaml; engine.profile may name /etc/wwwserve/profile.yaml, the mock's
        mock_profile  a file in place of overlay/profile.yaml
        mock_args     further arguments of `live_bridge fake-engine`
        patches       further patches of kustomize
        base          the folder in deploy/
        """
        folder = host_path(self.folder)
        shutil.copy(mock_profile or MOCK_PROFILE, folder / "profile.yaml")
        overlay = shutil.copytree(MOCK_PROFILE.parent, folder / "overlay", dirs_exist_ok=True) / "kustomization.yaml"
        overlay.write_text(overlay.read_text().replace("../../../deploy/kubernetes", f"../../deploy/{base}"))
        generators = [{"name": "mock", "behavior": "replace", "files": ["profile.yaml"]}]
        if settings:
            shipped = yaml.safe_load((folder.parent / "deploy/kubernetes/settings.yaml").read_text())
            (folder / "settings.yaml").write_text(yaml.safe_dump(merged(shipped, settings)))
            generators.append({"name": "wwwserve", "behavior": "replace", "files": ["settings.yaml", "profile.yaml"]})
        limits = f"{CONTAINER}/resources/limits"
        mock = vllm_patch(
            {"op": "move", "from": f"{limits}/nvidia.com~1gpu", "path": f"{limits}/{self.gpu.replace('/', '~1')}"},
            *({"op": "add", "path": f"{CONTAINER}/args/-", "value": arg} for arg in mock_args),
        )
        kustomization = {
            "resources": ["overlay"],
            "images": [{"name": IMAGE, "newTag": self.cluster.tag}],
            "configMapGenerator": generators,
            "patches": [mock, *patches],
        }
        (folder / "kustomization.yaml").write_text(yaml.safe_dump(kustomization))
        self.kubectl("apply", "-k", self.folder)
        self.ip = self.kubectl("get", "service/wwwserve", "-o", "jsonpath={.spec.clusterIP}")

    def remove(self):
        self.cluster.kubectl("delete", f"namespace/{self.namespace}", f"persistentvolume/{self.namespace}", "--wait=false")

    def kubectl(self, *args):
        return self.cluster.kubectl("--namespace", self.namespace, *args)

    def scale(self, replicas):
        self.kubectl("scale", "deployment/vllm", f"--replicas={replicas}")

    def replicas(self):
        """Return the number that the Deployment asks for."""
        return int(self.kubectl("get", "deployment/vllm", "-o", "jsonpath={.spec.replicas}"))

    def pods(self):
        """Return the pods of the mocks, including pending and terminating ones."""
        return json.loads(self.kubectl("get", "pods", "-l", "app=vllm", "-o", "json"))["items"]

    def log(self):
        return self.kubectl("logs", "wwwserve-0")

    def status(self):
        """Return the node's /status, or None while its Service does not answer."""
        with closing(http.client.HTTPConnection(self.ip, PORT, timeout=5)) as connection:
            try:
                connection.request("GET", "/status", headers={"authorization": f"Bearer {self.key}"})
                return json.load(connection.getresponse())
            except OSError, http.client.HTTPException:
                return None

    def serving(self):
        """Return the addresses of the engines that serve, by the node's account."""
        engines = (self.status() or {}).get("engines", [])
        return {engine["address"] for engine in engines if engine["state"] == "serving" and engine["address"]}

    def wait_for_rollout(self, name="vllm", patience_s=120):
        self.kubectl("rollout", "status", f"deployment/{name}", f"--timeout={patience_s}s")

    def wait_for_engines(self, count):
        """Wait until exactly so many pods exist, and the node uses them all."""

        def is_settled():
            pods = self.pods()
            return len(pods) == count and self.serving() == {pod["status"].get("podIP") for pod in pods}

        soon(is_settled)


@contextmanager
def installed(cluster, namespace, settings=None, *, gpus=3, security="restricted", **changes):
    """Apply the manifests in a new namespace, and delete it afterwards; neither waits for pods. See `Installation.apply`."""
    installation = Installation(cluster, f"{namespace}-{cluster.tag}")
    installation.prepare(gpus, security)
    try:
        installation.apply(settings, **changes)
        yield installation
    finally:
        installation.remove()
