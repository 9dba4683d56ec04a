"""SGLang applies a LoRA adapter only under the name BASE:ADAPTER."""

import json

from live_bridge.engine.adapters import ADAPTERS
from tests.live_bridge.engine.helpers import listing

PAGE = json.dumps({"data": [{"id": "base", "max_model_len": 4096}, {"id": "law", "parent": "base", "max_model_len": None}]})


def test_only_sglang_gets_the_name_with_the_context_of_the_base_and_the_root_by_which_the_adapter_is_priced():
    models = ADAPTERS["sglang"].models(PAGE)
    assert list(models) == ["base", "law", "base:law"]
    assert models["base:law"] == {"id": "base:law", "parent": "base", "root": "law", "max_model_len": 4096}
    assert list(ADAPTERS["vllm"].models(PAGE)) == ["base", "law"]


def test_an_alias_stands_for_the_base_at_the_engine_that_has_the_adapter():
    with_adapter = {"kind": "sglang", "models": list(ADAPTERS["sglang"].models(PAGE)), "aliases": ["chat"]}
    pool = listing({"kind": "sglang", "models": ["base"], "aliases": ["chat"]}, with_adapter)
    assert pool.resolve_aliases() == []
    assert [pool.able(name) for name in ("chat", "base:law", "chat:law")] == [(0, 1), (1,), (1,)]
    assert pool.monitors[1].models.listed_name("chat:law") == "base:law"
    assert list(pool.monitors[1].offered_models()) == ["base", "law", "base:law", "chat", "chat:law"]
