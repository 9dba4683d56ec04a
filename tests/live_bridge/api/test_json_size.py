import json
import tracemalloc

import pytest

from live_bridge.execution.json_size import too_many_values
from live_bridge.execution.request import read_object
from tests.live_bridge.api.sites import CHAT, RERANK, site

ROOM = 48 << 20


def repeated(value, count):
    return b'{"a":[%b]}' % b",".join([value] * count)


@pytest.mark.parametrize("value", [b"[]", b"{}", b"[[1]]", b'{"a":1000}', b"1000", b"0.5", b'"ab"', b'["\\\\","\\""]'])
def test_a_body_is_refused_before_its_values_exceed_the_room(value):
    tracemalloc.start()
    parsed = json.loads(repeated(value, 1000))
    each = tracemalloc.get_traced_memory()[0] / len(parsed["a"])
    tracemalloc.stop()
    assert "limits.max_body_mb" in too_many_values(repeated(value, int(1.1 * ROOM / each)), 16)


def test_token_ids_forms_and_json_within_a_text_pass_but_no_encoding_hides_values():
    dense = repeated(b'["\\\\"]', 400_000)
    assert too_many_values(repeated(b"12345", 1_000_000), 1) is None
    assert too_many_values(json.dumps({"prompt": dense.decode()}).encode(), 16) is None
    assert too_many_values(b"--cut\r\n" + dense, 16) is None
    assert too_many_values(dense, 64) is None
    assert too_many_values(('["\u0122",' + dense.decode() + "]").encode("utf-16"), 16)


def test_an_emoji_does_not_widen_the_whole_of_a_long_body():
    body = json.dumps({"text": "a 🙂", "image": "A" * (4 << 20)}, ensure_ascii=False).encode()
    tracemalloc.start()
    text = read_object(body)["text"]
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert text == "a 🙂" and peak < 3.5 * len(body)


async def test_each_route_refuses_such_a_body(tmp_path):
    async with site(tmp_path, **{"limits.max_body_mb": 2}) as node:
        for path in (CHAT, RERANK, "/peer/v1/gossip"):
            with await node.client.request("POST", node.url + path, [(b"x-api-key", b"ample")], repeated(b"[]", 500_000)) as reply:
                assert reply.status == 413
