"""Traffic, engine and node settings of each situation: named ones that make one estimate wrong, and drawn mixtures."""

import random
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from live_bridge.config import load_profile
from live_bridge.execution.request import EMBEDDINGS, MESSAGES, RESPONSES
from wwwserve.market.engine_model import BLOCK_TOKENS, decode_s, prefill_s
from wwwserve.market.profile import EngineProfile

CHAT, COMPLETIONS = "/v1/chat/completions", "/v1/completions"
A100, H100, L40S = "a100_qwen3_8b", "h100_qwen3_8b", "l40s_qwen3_4b"
OBJECTIVES = {"ttft_s.flex": 4.0, "tpot_s.flex": 0.1}


@dataclass(frozen=True)
class Flow:
    """Users who arrive at random within `span_s`. Their lengths vary uniformly by half."""

    users: int
    span_s: float
    prompt: int = 1000
    output: int = 200
    start_s: float = 0.0
    route: str = CHAT
    stream: bool = True
    tier: str = ""  # empty = the default, without a deadline
    turns: int = 1  # each extends the one before, as soon as that is answered
    cancel_s: float | None = None  # after which they hang up
    is_scored: bool = True
    padding: int = 0  # bytes of the body that are no tokens
    length_hint: int = 0  # x-expected-output-tokens
    bypasses_node: bool = False
    fields: Mapping[str, Any] = field(default_factory=dict)  # further ones of the body
    prompts: int = 1  # in one request to COMPLETIONS
    max_tokens: int = 0  # a loose limit, for all flows of a situation or none; answers then have log-normal lengths


@dataclass(frozen=True)
class Situation:
    flows: tuple[Flow, ...]
    gpu: str = A100
    believed: float | None = 1.0  # times of the node's profile over the true ones; None = it has no profile
    settings: Mapping[str, Any] = field(default_factory=dict)  # of the node, beside OBJECTIVES
    engine: Mapping[str, Any] = field(default_factory=dict)  # where the engine differs from the profile of `gpu`
    stream_interval: int = 16

    @property
    def profile(self) -> EngineProfile:
        return replace(load_profile(self.gpu), **self.engine)


_LIGHT, _BUSY, _OVERLOAD = Flow(30, 10, 300, 100, start_s=1), Flow(80, 20, 2000), Flow(280, 40, 2000)
_LONG_ANSWER = Flow(1, 0, 200, 1500)
_URGENT = {"ttft_s.priority": 2.0, "tpot_s.priority": 0.03}
_ONLY_URGENT = _URGENT | dict.fromkeys(OBJECTIVES)
_URGENT_CHATS = Flow(10, 10, 200, 50, start_s=12, tier="priority")
_STRICT = {"tpot_s.flex": 0.05}
_TOOLS = {"tools": [{"type": "function", "function": {"name": "edit"}}]}
_HIDDEN = {"include_reasoning": False}
NAMED = {
    "busy": Situation((_BUSY,)),
    "at capacity": Situation((Flow(220, 40, 2000),)),
    "overload": Situation((_OVERLOAD,)),
    "overload, no profile": Situation((_OVERLOAD,), believed=None),
    "overload, profile 10x slow": Situation((_OVERLOAD,), believed=10),
    "overload, profile 10x fast": Situation((_OVERLOAD,), believed=0.1),
    "overload, few places": Situation((Flow(200, 25, 200),), settings={"engine.max_num_seqs": 16}, engine={"max_num_seqs": 16}),
    "profile 10x slow": Situation((_BUSY,), believed=10),
    "profile 10x fast": Situation((_BUSY,), believed=0.1),
    "profile 4x slow, never fitted": Situation((_BUSY,), believed=4, settings={"engine.learn_profile": False}),
    "profile 10x slow, rejecting": Situation((Flow(40, 20, 4000),), believed=10, settings={"limits.reject_set_back": True}),
    "no profile, long answers": Situation((Flow(24, 16, 4000, 1500),), H100, None, stream_interval=32),
    "no profile, not streamed": Situation((replace(_BUSY, route=RESPONSES, stream=False),), believed=None),
    "no profile, embeddings": Situation((Flow(400, 0, 500, route=EMBEDDINGS, stream=False),), "h100_qwen3_0_6b", None),
    "refused prompt": Situation((_LONG_ANSWER, Flow(1, 0, 900_000, start_s=1, is_scored=False), _LIGHT)),
    "cancelled prompts": Situation((_LONG_ANSWER, Flow(3, 5, 100_000, start_s=1, cancel_s=0.2, is_scored=False), _LIGHT)),
    "cached turns": Situation((Flow(10, 20, 12_000, 100, turns=10),)),
    "prompts overestimated": Situation((Flow(40, 10, 500, 500, padding=40_000),)),
    "answers overestimated": Situation((Flow(80, 10, length_hint=8000),)),
    "answers underestimated": Situation((Flow(60, 10, 1000, 800, length_hint=10),)),
    "KV reads overestimated": Situation((Flow(50, 25, 5000, 1000),), settings={"tpot_s.flex": 0.05}, engine={"kv_read_s": 1e-8}),
    "burst, strict TPOT": Situation((Flow(50, 0, 1000, 800),), settings={"tpot_s.flex": 0.03}),
    "batch, strict TPOT": Situation((Flow(200, 0, 2000, stream=False),), settings={"tpot_s.flex": 0.03}),
    "deadline alone": Situation((Flow(100, 20, 1000, 500, tier="priority"),), settings=dict.fromkeys(OBJECTIVES)),
    "urgent chats beside a batch": Situation((Flow(150, 3, 1000, 1000, stream=False), _URGENT_CHATS), settings=_ONLY_URGENT),
    "two tiers": Situation((Flow(180, 30), _URGENT_CHATS), settings=_URGENT),
    "unattainable TPOT": Situation((_BUSY,), settings={"tpot_s.flex": 0.005}),
    "shared engine": Situation((Flow(100, 25), Flow(120, 25, bypasses_node=True, is_scored=False))),
    "shared engine, overload": Situation((Flow(70, 35, 2000), Flow(175, 35, 2000, bypasses_node=True, is_scored=False))),
    "buffered tool calls": Situation((Flow(40, 20, 8000, 1500, fields=_TOOLS),), H100, None, _STRICT, stream_interval=4),
    "buffered tool calls, overload": Situation((replace(_OVERLOAD, fields=_TOOLS),)),
    "hidden reasoning": Situation((Flow(40, 60, 1500, 600, fields=_HIDDEN, is_scored=False), replace(_BUSY, start_s=40))),
    "four choices": Situation((Flow(40, 20, 300, 400, fields={"n": 4}),), believed=None, settings=_STRICT),
    "four choices, overload": Situation((Flow(100, 40, 1000, 400, fields={"n": 4}),), settings=_STRICT),
    "batched prompts, overload": Situation((Flow(70, 40, 2000, route=COMPLETIONS, prompts=4),)),
    "large max_tokens": Situation((Flow(400, 420, 500, 3000, max_tokens=16_000),), stream_interval=128),
    "large max_tokens, not streamed": Situation((Flow(400, 420, 500, 3000, stream=False, max_tokens=16_000),)),
}
QUICK = ("refused prompt", "cancelled prompts", "cached turns", "no profile, long answers", "no profile, embeddings")
ON_PACED_VLLM = ("overload", "profile 10x slow", "no profile, not streamed", "cached turns", "burst, strict TPOT")


def draw(seed: int) -> tuple[str, Situation]:
    """Draw a situation, and describe it. Its load is relative to the largest batch that keeps the TPOT."""
    chance = random.Random(seed)
    gpu, believed = chance.choice([A100, H100, L40S]), chance.choice([1, None, 0.1, 10])
    prompt, output = chance.choice([(2000, 200), (1500, 600), (4000, 100), (8000, 300)])
    prompt *= 3 if gpu == H100 else 1
    ttft_s, tpot_s = chance.choice([2.0, 4.0, 10.0]), chance.choice([0.03, 0.05, 0.1])
    load = chance.choice([0.5, 0.8, 1.0, 1.2, 1.6])
    profile, context = load_profile(gpu), prompt + output / 2
    capacity = 0.0
    for batch in range(1, min(profile.max_num_seqs, int(BLOCK_TOKENS * profile.kv_blocks / context))):
        token_s = decode_s(profile, batch, batch * context) + batch * prefill_s(profile, 0, prompt) / output
        if token_s <= tpot_s:
            capacity = batch / (output * token_s)
    users = round(30 * load * capacity)
    flow = Flow(users - users // 5, 30, prompt, output, route=chance.choice([CHAT, COMPLETIONS, MESSAGES]))
    others = replace(flow, users=users // 5)
    variants = {
        "not streamed": replace(others, stream=False),
        "cancelled": replace(others, cancel_s=1.0, is_scored=False),
        "urgent": replace(others, tier="priority"),
        "in a burst": replace(others, start_s=10, span_s=0),
        "with two turns": replace(others, turns=2, route=CHAT),
    }
    variant = chance.choice(list(variants))
    settings = {"ttft_s.flex": ttft_s, "tpot_s.flex": tpot_s, "ttft_s.priority": ttft_s / 2, "tpot_s.priority": tpot_s}
    belief = {1: "true profile", None: "no profile", 0.1: "profile 10x fast", 10: "profile 10x slow"}[believed]
    name = f"drawn {seed}: load {load:g}, {belief}, a fifth {variant}"
    return name, Situation((flow, variants[variant]), gpu, believed, settings)
