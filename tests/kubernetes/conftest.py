import pytest

from benchmarks.live.engines import download
from tests.deploy.boot import skip_reason
from tests.kubernetes.cluster import running_cluster
from tests.live_bridge.vllm.servers import PYTHON

VERSIONS = "kubelet --version; etcd --version | sed -n 1p; containerd --version; coredns -version | sed -n 1p; docker --version"


@pytest.fixture(scope="package")
def small_model(request):
    """Its folder, if a test needs it. The guest's network, which `cluster` enters, cannot download it."""
    is_needed = PYTHON.exists() and not skip_reason() and any("real_vllm" in item.nodeid for item in request.session.items)
    return download("HuggingFaceTB/SmolLM2-135M-Instruct", PYTHON) if is_needed else None


@pytest.fixture(scope="package")
def cluster(small_model):
    if reason := skip_reason():
        pytest.skip(reason)
    with running_cluster() as running, running.network():
        print(f"\n{running.run(VERSIONS)}")
        yield running


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    """Add the node's log and the pods to a failure, since the namespace is gone afterwards."""
    report = yield
    if report.failed and call.when == "call" and (node := item.funcargs.get("node")):
        script = f"kubectl -n {node.namespace} get pods -o wide; kubectl -n {node.namespace} logs -l app --tail=60"
        status = node.status() or {}
        report.sections.append(("cluster", node.cluster.attempt(script).stdout))
        report.sections.append(("/status", f"{status.get('replica_sets')}\n{status.get('engines')}"))
    return report
