"""Counts the requests that succeed while the keeper is away. Only the seller can help the buyer."""

import asyncio
import signal
from collections import Counter
from collections.abc import Sequence
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

import yaml

from benchmarks.outage.network import MARKETS, Answer, Network, running_network
from live_bridge.config import load_profile

MODEL, OTHER_MODEL = "l4_qwen3_8b", "l4_qwen3_4b"
SLO_S = 15.0
FAULTS = ("up", "killed", "frozen", "restarted")
CASES = tuple((market, buyer) for market in MARKETS for buyer in ("released", "overloaded", "peer-only"))
LEAD_S = 2.5
"""Load before a fault, so that it hits running requests."""


def fake_node(**engine: object) -> dict[str, Any]:
    return {"engine": {"kind": "fake", "profile": MODEL, **engine}, "slo_s": {"priority": SLO_S}}


def buyer_node(kind: str, folder: Path) -> dict[str, Any]:
    if kind == "released":
        return fake_node(release="sleep", cost_per_hour=4)
    if kind == "peer-only":
        return fake_node(profile=OTHER_MODEL)
    folder.mkdir(parents=True)
    file = folder / f"{MODEL}.yaml"  # a fake engine's model is named after its profile
    profile = replace(load_profile(MODEL), max_num_seqs=2)  # one answer of 32 tokens a second
    file.write_text(yaml.safe_dump(asdict(profile)), encoding="utf-8")
    return fake_node(profile=str(file), max_num_seqs=2)


def count(answers: Sequence[Answer]) -> dict[str, Any]:
    return {
        "sent": len(answers),
        "succeeded": sum(not answer.error and answer.latency_s <= SLO_S for answer in answers),
        "bought": sum(answer.is_bought for answer in answers),
        "errors": Counter(answer.error for answer in answers if answer.error),
    }


async def inject(network: Network, fault: str, seconds: float) -> None:
    """Return once the keeper is back."""
    await asyncio.sleep(LEAD_S)
    period = asyncio.create_task(asyncio.sleep(seconds))
    if fault == "killed":
        await network.stop("keeper")
        await period
        await network.start("keeper")
    elif fault == "frozen":
        network.send_signal("keeper", signal.SIGSTOP)
        await period
        network.send_signal("keeper", signal.SIGCONT)
    elif fault == "restarted":
        await network.stop("keeper", signal.SIGTERM)
        await network.start("keeper")
    await period
    await network.until("buyer", "found the ledger again", lambda status: "ledger" not in status["faults"])


async def under_faults(folder: Path, market: str, buyer: str, seconds: float) -> dict[str, Any]:
    """Return the counts for each of FAULTS, which run in turn on one network."""
    members = {
        "keeper": fake_node(profile=OTHER_MODEL) | {"market": market},
        "seller": fake_node(),
        "buyer": buyer_node(buyer, folder),
    }
    rate = 3 if buyer == "overloaded" else 1
    fields = {"service_tier": "priority", "max_tokens": 32} if buyer == "overloaded" else {}
    async with running_network(folder, MODEL, members) as network:
        if buyer == "released" and market == "open":
            await network.load(rate, network.until_buyer_released())
        elif buyer == "released":  # here, no default policy releases a node's only engine
            await network.command("buyer", "pause", None)
        await network.load(rate, asyncio.sleep(seconds), **fields)  # the policies adapt
        return {fault: count(await network.load(rate, inject(network, fault, seconds), **fields)) for fault in FAULTS}


async def after_changes(folder: Path, market: str, seconds: float) -> dict[str, Any]:
    """Return the counts of a buyer without the model, after each change that happens while the keeper is dead."""

    async def measure() -> dict[str, Any]:
        await network.until_ready()
        return count(await network.load(1, asyncio.sleep(seconds)))

    other = fake_node(profile=OTHER_MODEL)
    members = {"keeper": other | {"market": market}, "seller": fake_node(release="sleep"), "buyer": other}
    async with running_network(folder, MODEL, members) as network:
        await network.stop("keeper")
        counts = {"they have never traded": await measure()}

        await asyncio.gather(network.stop("buyer"), network.stop("seller"))
        await network.start("buyer", "seller")
        counts["both are killed and restart"] = await measure()

        await network.start("keeper")
        await network.command("seller", "pause", None)
        await asyncio.sleep(seconds)  # its stake falls
        await network.stop("keeper")
        await network.command("seller", "resume", None)
        counts["the seller starts its engine"] = await measure()
        return counts
