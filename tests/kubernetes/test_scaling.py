"""The node sets the replicas, with the kubectl of its image and the shipped Role."""

import json
import time
from contextlib import ExitStack

import pytest

from tests.deploy.guest import soon
from tests.kubernetes.clients import CLIENTS, chat, closed_loop, rate_of_one_engine
from tests.kubernetes.installation import installed

pytestmark = pytest.mark.kubernetes
NO_ROLE = {"patch": "{$patch: delete, apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: wwwserve-scale-vllm}}"}
VARIANTS = {
    "zero": {"settings": {"capacity": {"min_running": 0}}},
    "all": {"settings": {"capacity": {"min_running": 3}, "engine": {"max_num_seqs": 4}}},
    "no-role": {"patches": [NO_ROLE]},
    "two-gpus": {"settings": {"capacity": {"min_running": 3}, "engine": {"start_timeout_s": 60}}, "gpus": 2},
    "shipped": {},
}
SCALE_DOWN_S = 240.0
"""An engine stays on for a minute after its start, and the policy decides every 20 s."""


@pytest.fixture(scope="module")
def installations(cluster):
    """All at once, since they mostly wait."""
    with ExitStack() as stack:
        yield {name: stack.enter_context(installed(cluster, name, **changes)) for name, changes in VARIANTS.items()}


@pytest.fixture
def node(installations, request):
    soon(installations[request.param].status)
    return installations[request.param]


def variant(name):
    return pytest.mark.parametrize("node", [name], indirect=True)


def replica_set(node):
    (only,) = node.status()["replica_sets"]
    return only


def generation_of(node):
    """Return a number that grows with each change of the Deployment."""
    return node.kubectl("get", "deployment/vllm", "-o", "jsonpath={.metadata.generation}")


def warnings_about(node, text):
    records = [json.loads(line) for line in node.log().splitlines()]
    return [record for record in records if record["level"] in {"warning", "error"} and text in json.dumps(record)]


@variant("shipped")
def test_the_node_scales_down_under_a_light_load_and_no_request_fails(node):
    node.wait_for_engines(3)
    begin_s = time.monotonic()
    with closed_loop(1, node.ip, node.key) as load:
        soon(lambda: replica_set(node)["wanted"] == 1, SCALE_DOWN_S)
        node.wait_for_engines(1)
    print(f"\n3 -> 1 after {time.monotonic() - begin_s:.0f} s; {load}")
    assert not load.errors()
    assert (node.replicas(), replica_set(node)["running"], replica_set(node)["error"]) == (1, 1, None)


@variant("zero")
def test_an_idle_node_scales_to_zero_and_back_on_demand(node):
    soon(lambda: replica_set(node)["wanted"] == 0, SCALE_DOWN_S)
    node.wait_for_engines(0)
    with closed_loop(4, node.ip, node.key) as load:
        soon(lambda: len(load.outcomes) >= 12)
    print(f"\n0 -> {node.replicas()}; {load}")
    assert not load.errors()
    assert node.replicas() >= 1


@variant("all")
def test_throughput_is_that_of_three_engines_under_the_fleets_policy(node):
    node.wait_for_engines(3)
    three_engines = 3 * rate_of_one_engine(node)
    with closed_loop(CLIENTS, node.ip, node.key) as load:
        soon(lambda: len(load.outcomes) >= CLIENTS)
        rate = load.measure_rate(40.0)  # two of the policy's decisions
    print(f"\nrequests/s: 3 x one saturated engine {three_engines:.1f}, the node {rate:.1f} ({rate / three_engines:.0%}); {load}")
    assert not load.errors()
    assert rate >= 0.9 * three_engines


@variant("all")
def test_another_apply_leaves_the_replicas_alone(node):
    node.wait_for_engines(3)
    generation = generation_of(node)
    node.apply(**VARIANTS["all"])
    assert (generation_of(node), node.replicas()) == (generation, 3)


@variant("all")
def test_a_rollout_fails_no_request_and_the_node_does_not_interfere(node):
    node.wait_for_engines(3)
    with closed_loop(6, node.ip, node.key) as load:
        node.kubectl("rollout", "restart", "deployment/vllm")
        generation = generation_of(node)
        node.wait_for_rollout()
        node.wait_for_engines(3)
    print(f"\n{load}")
    assert not load.errors()
    assert generation_of(node) == generation
    assert replica_set(node)["error"] is None


@variant("no-role")
def test_without_the_role_the_node_says_so_once_and_serves(node):
    error = soon(lambda: replica_set(node)["error"])
    print(f"\n{error}")
    assert "cannot set 3 replicas" in error
    assert chat(node.ip, node.key).error is None
    assert len(warnings_about(node, "replicas")) == 1
    assert node.log().count("is forbidden") == 1
    assert node.replicas() == 1


@variant("two-gpus")
def test_a_pending_pod_gets_one_message_until_a_gpu_is_free(node):
    error = soon(lambda: replica_set(node)["error"], SCALE_DOWN_S)
    print(f"\n{error}")
    assert "pending" in error.lower()
    assert chat(node.ip, node.key).error is None
    assert len(warnings_about(node, "replicas")) == 1
    assert (node.replicas(), replica_set(node)["running"]) == (3, 2)
    node.offer_gpus(3)
    node.wait_for_engines(3)
    soon(lambda: replica_set(node)["error"] is None)


@variant("shipped")
@pytest.mark.parametrize(
    "action", ["patch deployment/vllm", "patch deployment/other --subresource=scale", "list pods", "get secret/wwwserve-keys"]
)
def test_the_role_allows_no_more(node, action):
    account = f"system:serviceaccount:{node.namespace}:wwwserve"
    assert node.cluster.attempt(f"kubectl -n {node.namespace} auth can-i --as {account} {action}").stdout.strip() == "no"
