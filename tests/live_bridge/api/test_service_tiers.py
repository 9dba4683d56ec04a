"""A request's service tier: from its body, its API key or the node; told to the engine, the user and the operator."""

import json
from hashlib import sha256
from pathlib import Path

from live_bridge.execution.request import with_fields
from tests.live_bridge.real_nodes import Engine, calm, running_nodes


async def test_tiers_come_from_request_or_key_and_are_told_to_engine_user_and_operator(tmp_path: Path) -> None:
    keys = tmp_path / "keys"
    keys.write_text(f"{sha256(b'urgent').hexdigest()} ann - - - priority\n{sha256(b'usual').hexdigest()} bob - -\n")
    settings = calm()
    settings["engine"] |= {"priority_scheduling": True}
    async with (
        Engine() as engine,
        running_nodes(tmp_path, [engine], policy="local_only", api={"keys_file": str(keys)}, **settings) as nodes,
    ):

        async def ask(key: str, **body: object) -> str:
            status, _, headers = await nodes.ask(0, headers=[(b"authorization", b"Bearer " + key.encode())], **body)
            assert status == 200
            return dict(headers)[b"x-service-tier"].decode()

        assert await ask("urgent") == "priority"
        assert await ask("usual") == "flex"
        assert await ask("usual", service_tier="priority") == "priority"
        assert await ask("usual", priority=-5) == "flex", "a user cannot jump the queue"
        assert [json.loads(request.body)["priority"] for request in engine.asked] == [0, 2, 0, 2]
        assert (await nodes.get("/status"))["tiers"] == {
            "priority": {"slo_s": 35.0, "attained": 2, "due": 2},
            "flex": {"slo_s": 300.0, "attained": 2, "due": 2},
        }
        assert await nodes.metric('wwwserve_slo_requests_total{result="attained",tier="flex"}') == 2
        for path in ("/v1/messages", "/v1/responses", "/v1/embeddings", "/v1/rerank", "/invocations"):
            headers = [(b"authorization", b"Bearer usual"), (b"X-Vllm-Priority", b"-5")]
            await nodes.ask(0, path=path, headers=headers, store=False)
            sent = engine.asked[-1]
            assert (sent.path, sent.header(b"x-vllm-priority"), json.loads(sent.body)["priority"]) == (path, b"2", 2)
            for headers, fields, priority in (
                ([(b"X-Vllm-Priority", b"100")], {}, 100),
                ([(b"X-Vllm-Priority", b"last")], {"priority": 7}, 7),
                ([(b"X-Vllm-Priority", b"9" * 30)], {"priority": []}, 2**31 - 1),
            ):
                await nodes.ask(0, path=path, headers=[(b"authorization", b"Bearer usual"), *headers], store=False, **fields)
                sent = engine.asked[-1]
                assert int(sent.header(b"x-vllm-priority")) == json.loads(sent.body)["priority"] == priority, "it may yield"


def test_a_field_that_the_node_sets_replaces_that_of_the_client() -> None:
    assert with_fields(b'{"prompt": "}", "priority": 9} \n', b'"priority":1') == b'{"prompt":"}","priority":1}'
