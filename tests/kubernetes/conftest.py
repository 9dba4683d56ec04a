import pytest

from tests.deploy.boot import skip_reason
from tests.kubernetes.cluster import running_cluster

VERSIONS = "kubelet --version; etcd --version | sed -n 1p; containerd --version; coredns -version | sed -n 1p; docker --version"


@pytest.fixture(scope="package")
def cluster():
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
