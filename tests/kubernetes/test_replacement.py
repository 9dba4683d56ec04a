"""deploy/kubernetes-rolling replaces the node's pod while clients go on."""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.deploy.guest import soon
from tests.kubernetes.clients import chat, closed_loop
from tests.kubernetes.installation import installed

pytestmark = pytest.mark.kubernetes
SETTINGS = {"engine": {"max_num_seqs": 4}}
BASE = "kubernetes-rolling"
LONG_TOKENS = 2000
"""For about 50 s, which is longer than a node's default shutdown."""


@pytest.fixture
def node(cluster):
    with installed(cluster, "rolling", SETTINGS, base=BASE) as installation:
        installation.wait_for_engines(3)
        yield installation


def node_pods(node):
    return json.loads(node.kubectl("get", "pods", "-l", "app=wwwserve", "-o", "json"))["items"]


def test_no_request_fails_in_three_replacements_of_the_node_and_a_long_stream_outlasts_one(node):
    replacements = (
        lambda: node.kubectl("rollout", "restart", "deployment/wwwserve"),
        lambda: node.apply(SETTINGS | {"log": {"level": "debug"}}, base=BASE),
        lambda: node.kubectl("rollout", "restart", "deployment/wwwserve"),
    )
    identities = [node.status()["id"]]
    with ThreadPoolExecutor() as pool, closed_loop(6, node.ip, node.key) as load:
        stream = pool.submit(chat, node.ip, node.key, tokens=LONG_TOKENS)
        soon(lambda: len(load.outcomes) >= 6)
        for number, replace in enumerate(replacements):
            replace()
            node.wait_for_rollout("wwwserve")
            if number == 0:
                assert not stream.done()
            soon(lambda: len(node_pods(node)) == 1, 180.0)
            identities.append(node.status()["id"])
    long = stream.result()
    print(f"\n{load}; a stream of {long.end_s - long.begin_s:.0f} s had {long.error or 'no error'}")
    assert (load.errors(), long.error, len(set(identities))) == ([], None, 4)
    (replicas,) = node.status()["replica_sets"]
    assert (replicas["error"], node.replicas()) == (None, replicas["wanted"])
