"""Audits of real models; `-s` shows the counts. The prompts are model-written."""

import asyncio
from itertools import islice, product
from pathlib import Path
from types import SimpleNamespace

import pytest

from benchmarks.live.engines import download
from tests.live_bridge.real_nodes import ALWAYS, NEVER, running_nodes, steady
from tests.live_bridge.vllm.servers import PYTHON, reason_to_skip, serving

pytestmark = [pytest.mark.live, pytest.mark.slow]
TOPICS = (
    "tides jazz rice chess Mars inflation vaccines trains bees sleep Rome Python glass rain maps tea owls DNA taxes poetry".split()
)
FORMS = "Explain|Write a story about|List facts on|Joke about|Write an email on|Praise|Ask me about|Criticise|Define|Write code for"
FORMS += "|Give the history of|Write a song about|Advertise|Quiz me on|Tweet about"
WORDS = "--max-model-len", "256", "--max-num-batched-tokens", "256", "--max-num-seqs", "32"


def model(size: str) -> Path:
    return Path(download(f"HuggingFaceTB/SmolLM2-{size}-Instruct", PYTHON))


async def audit(folder: Path, urls: list[str], most: int, at_once: int) -> dict[str, int]:
    """Let the first engine audit the second until it is avoided, or `most` times."""
    folder.mkdir()
    questions, engines = map(" ".join, product(TOPICS, FORMS.split("|"))), [SimpleNamespace(url=url) for url in urls]
    results: dict[str, int] = {}
    roomy = {"kind": "openai", "profile": "h100_qwen3_8b", "learn_profile": False}  # so that the peer accepts a whole batch
    settings = steady(initial_credit=5000, gossip_s=2, collateral=0.01) | {
        "engine": roomy | {"metrics_interval_s": 3, "metrics_max_age_s": 60}
    }
    async with running_nodes(folder, engines, policy=[ALWAYS, NEVER], audits={"share": 1}, **settings) as nodes:
        sent = 0
        while sent < most and not results.get("avoided") and (batch := list(islice(questions, at_once))):
            chats = [[{"role": "system", "content": "Help."}, {"role": "user", "content": f"{one}."}] for one in batch]
            usual = {"path": "/v1/chat/completions", "model": "m", "prompt": None, "temperature": 0, "max_tokens": 20}
            await asyncio.gather(*(nodes.ask(messages=chat, stream=k % 2 == 1, **usual) for k, chat in enumerate(chats)))
            sent = (await nodes.get("/status"))["totals"]["delegated"]
            async with asyncio.timeout(300):
                while sum(results.values()) < sent and not results.get("avoided"):
                    await asyncio.sleep(0.5)
                    results = next(iter((await nodes.get("/status"))["audits"].values()), {})
            print(folder.name, results, flush=True)
    return results


def test_a_smaller_model_is_avoided_within_10_audits_and_the_right_one_not_within_200(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("tests.live_bridge.real_nodes.PATIENCE_S", 600.0)  # for a batch on a busy core
    if reason := reason_to_skip():
        pytest.skip(reason)
    with serving(model("360M"), tmp_path / "large.log", WORDS) as large:
        with serving(model("135M"), tmp_path / "small.log", WORDS) as small:
            cheat = asyncio.run(audit(tmp_path / "cheat", [large, small], 10, 1))
        honest = asyncio.run(audit(tmp_path / "honest", [large, large], 200, 25))
    assert cheat["avoided"] and not honest["avoided"] and sum(honest.values()) >= 200 and honest["passed"] >= 180
