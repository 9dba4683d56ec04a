"""The node only routes, and the test changes the pods."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.deploy.guest import soon
from tests.kubernetes.clients import CLIENTS, chat, closed_loop, rate_of_one_engine
from tests.kubernetes.installation import CONTAINER, ROUTE_ONLY, installed, vllm_patch

pytestmark = pytest.mark.kubernetes
SETTINGS = {"engine": ROUTE_ONLY | {"max_num_seqs": 4}}
PATCHES = {"as shipped": [], "without preStop": [vllm_patch({"op": "remove", "path": f"{CONTAINER}/lifecycle"})]}
"""Without preStop, a pod refuses requests before its address leaves DNS."""


@pytest.fixture(scope="module")
def installation(cluster):
    with installed(cluster, "routing", SETTINGS) as installation:
        yield installation


@pytest.fixture
def node(installation, request):
    """With three replicas; an indirect parameter names the PATCHES."""
    installation.apply(SETTINGS, patches=PATCHES[getattr(request, "param", "as shipped")])
    installation.scale(3)
    installation.wait_for_rollout()
    installation.wait_for_engines(3)
    return installation


def scale_to_one_and_back(node):
    for replicas in (1, 3):
        node.scale(replicas)
        node.wait_for_engines(replicas)


def test_throughput_is_that_of_three_engines_also_after_scaling_to_one_and_back(node):
    three_engines = 3 * rate_of_one_engine(node)
    with closed_loop(CLIENTS, node.ip, node.key) as load:
        soon(lambda: len(load.outcomes) >= CLIENTS)
        before = load.measure_rate()
        scale_to_one_and_back(node)
        after = load.measure_rate()
    print(f"\nrequests/s: 3 x one saturated engine {three_engines:.1f}, the node {before:.1f} ({before / three_engines:.0%}),")
    print(f"after 3 -> 1 -> 3 {after:.1f} ({after / three_engines:.0%}); {load}")
    assert not load.errors()
    assert min(before, after) >= 0.9 * three_engines


def test_a_new_pod_of_the_node_keeps_its_identity_and_the_old_one_finishes_its_stream(node):
    identity = node.status()["id"]
    with ThreadPoolExecutor() as pool:
        stream = pool.submit(chat, node.ip, node.key, tokens=200)
        soon(lambda: any(engine["running"] for engine in node.status()["engines"]))
        begin_s = time.monotonic()
        node.kubectl("delete", "pod/wwwserve-0")
        assert soon(node.status)["id"] == identity
    print(f"\nnode {identity[:8]} is back after {time.monotonic() - begin_s:.0f} s")
    assert stream.result().error is None
    assert chat(node.ip, node.key).error is None


def test_a_chat_needs_a_key_of_the_secret(node):
    assert chat(node.ip, "wrong").error.startswith("401")


def test_the_namespace_of_these_tests_refuses_pods_that_are_not_restricted(node):
    refusal = node.cluster.attempt(f"kubectl -n {node.namespace} run plain --image=pause:stand-in --dry-run=server")
    assert refusal.returncode and 'violates PodSecurity "restricted' in refusal.stderr


@pytest.mark.parametrize("node", PATCHES, indirect=True, scope="class")
class TestNoRequestFails:
    def test_in_a_rollout_without_a_spare_gpu(self, node):
        former = node.serving()
        with closed_loop(CLIENTS, node.ip, node.key) as load:
            soon(lambda: len(load.outcomes) >= CLIENTS)
            node.kubectl("rollout", "restart", "deployment/vllm")
            node.wait_for_rollout()
            node.wait_for_engines(3)
        print(f"\n{load}")
        assert not load.errors()
        assert node.serving().isdisjoint(former)

    def test_in_five_rounds_of_scaling_to_one_and_back(self, node):
        with closed_loop(CLIENTS, node.ip, node.key) as load:
            soon(lambda: len(load.outcomes) >= CLIENTS)
            for _ in range(5):
                scale_to_one_and_back(node)
        print(f"\n{load}")
        assert not load.errors()
