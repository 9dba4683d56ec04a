"""Runs the real Codex and Claude Code against two nodes with scripted engines, and prints where each turn ran, as JSON.

`make coding-agents`, then `python -m tests.live_bridge.vllm.coding_agents codex claude [--equal]`. Everything runs in a network
namespace that has only a loopback interface. The clients get an empty environment, a temporary home and a made-up key.
"""

import argparse
import asyncio
import json
import os
import re
import shutil
import sys
import tempfile
from itertools import pairwise
from pathlib import Path
from statistics import fmean
from typing import Any

from live_bridge.http.server import Response
from live_bridge.http.types import Request
from tests.live_bridge.real_nodes import EVENTS, PATIENCE_S, Engine, running_nodes, steady
from tests.live_bridge.vllm.servers import ROOT

PACKAGES = ROOT / ".venv-coding-agents" / "node_modules"
LOOPBACK_ONLY = [
    "unshare",
    "--map-root-user",
    "--net",
    "--pid",
    "--mount-proc",
    "--kill-child",
    "sh",
    "-c",
    'ip link set lo up && exec "$@"',
    "sh",
]
MODEL, KEY = "coder", "made-up"
CODEX_CONFIG = """
model = "{model}"
model_provider = "wwwserve"
model_context_window = 131072
web_search = "disabled"
check_for_update_on_startup = false
analytics.enabled = false
feedback.enabled = false

[model_providers.wwwserve]
name = "wwwserve"
base_url = "{url}/v1"
env_key = "WWWSERVE_KEY"
request_max_retries = 0
stream_max_retries = 0
"""
TURNS = 3
"""Requests of a conversation: all but the last are answered with a tool call."""


async def converse(client: str, number: int, url: str, home: Path) -> str:
    """Let a client read a file with its shell tool; return its last answer."""
    (home / ".codex").mkdir(parents=True)
    (home / "secret.txt").write_text(f"secret-{number}\n")
    environment = {"HOME": str(home), "TMPDIR": str(home), "PATH": os.defpath}
    if client == "codex":
        (home / ".codex" / "config.toml").write_text(CODEX_CONFIG.format(model=MODEL, url=url))
        command = [PACKAGES / "@openai/codex/bin/codex.js", "exec", "--skip-git-repo-check"]
        environment |= {"WWWSERVE_KEY": KEY}
    else:
        command = [PACKAGES / "@anthropic-ai/claude-code/cli-wrapper.cjs", "--print"]
        environment |= {"ANTHROPIC_BASE_URL": url, "ANTHROPIC_AUTH_TOKEN": KEY, "CLAUDE_CODE_MAX_RETRIES": "0"}
        environment |= {"CLAUDE_CODE_MAX_CONTEXT_TOKENS": "131072"}
        environment |= dict.fromkeys(("ANTHROPIC_MODEL", "ANTHROPIC_DEFAULT_HAIKU_MODEL"), MODEL)
        environment |= dict.fromkeys(("CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC", "DISABLE_TELEMETRY", "DISABLE_AUTOUPDATER"), "1")
    pipes: dict[str, Any] = {"stdin": asyncio.subprocess.DEVNULL, "stdout": asyncio.subprocess.PIPE}
    task = f"This is task-{number}. What is in secret.txt?"
    process = await asyncio.create_subprocess_exec(str(shutil.which("node")), *command, task, cwd=home, env=environment, **pipes)
    return (await process.communicate())[0].decode().strip()


def responses_events(call_id: str, answer: str | None, usage: dict[str, int]) -> list[dict[str, Any]]:
    item: dict[str, Any] = {"type": "function_call", "call_id": call_id, "name": "exec_command"}
    item["arguments"] = json.dumps({"cmd": "cat secret.txt", "login": False})
    if answer:
        item = {"type": "message", "role": "assistant", "content": [{"type": "output_text", "text": answer}]}
    whole = {
        "id": f"resp_{call_id}",
        "status": "completed",
        "output": [item],
        "usage": usage | {"total_tokens": sum(usage.values())},
    }
    return [
        {"type": "response.created", "response": {"id": whole["id"], "status": "in_progress"}},
        {"type": "response.output_item.done", "output_index": 0, "item": item},
        {"type": "response.completed", "response": whole},
    ]


def messages_events(call_id: str, answer: str | None, usage: dict[str, int]) -> list[dict[str, Any]]:
    block: dict[str, Any] = {"type": "tool_use", "id": call_id, "name": "Bash", "input": {}}
    delta = {"type": "input_json_delta", "partial_json": json.dumps({"command": "cat secret.txt"})}
    if answer:
        block, delta = {"type": "text", "text": ""}, {"type": "text_delta", "text": answer}
    message = {"id": f"msg_{call_id}", "type": "message", "role": "assistant", "model": MODEL, "content": []}
    return [
        {"type": "message_start", "message": message | {"usage": usage | {"output_tokens": 0}}},
        {"type": "content_block_start", "index": 0, "content_block": block},
        {"type": "content_block_delta", "index": 0, "delta": delta},
        {"type": "content_block_stop", "index": 0},
        {"type": "message_delta", "delta": {"stop_reason": "end_turn" if answer else "tool_use"}, "usage": usage},
        {"type": "message_stop"},
    ]


async def run(clients: list[str], folder: Path, *, is_equal: bool) -> dict[str, Any]:
    """Send one conversation for each of `clients` to the first node, all at once."""
    hosts: list[list[int]] = [[] for _ in clients]

    def coder(host: int, model: str) -> Engine:
        async def script(request: Request, response: Response) -> None:
            text = request.body.decode()
            number = int(re.findall(r"task-(\d+)", text)[0])
            hosts[number].append(host)
            turn = len(hosts[number])
            answer = None if turn < TURNS else [*re.findall(r"secret-\d+", text), "the tool call failed"][0]
            events = messages_events if request.path == "/v1/messages" else responses_events
            first, *rest = events(f"call_{number}_{turn}", answer, {"input_tokens": len(text) // 4, "output_tokens": 60})
            response.start(200, EVENTS)
            for event in (first, *rest):
                await response.write(f"event: {event['type']}\ndata: {json.dumps(event)}\n\n".encode())
                await asyncio.sleep(2.0 if event is first else 0.0)  # as long as a GPU takes, so that conversations overlap
            response.end()

        engine = Engine(script, model, context_tokens=131_072)
        gauges = engine.metrics  # vLLM also reports its KV cache, which holds at least one whole context
        engine.metrics = lambda: gauges() + 'vllm:cache_config_info{block_size="16",num_gpu_blocks="8192"} 1\n'
        return engine

    async with (
        coder(0, MODEL if is_equal else "other") as own,
        coder(1, MODEL) as peer,
        running_nodes(folder, [own, peer], policy="ppo_general", **steady(defaults=["quotes"])) as nodes,
        asyncio.timeout(2 * PATIENCE_S),
    ):
        answers = await asyncio.gather(
            *(converse(client, k, nodes.urls[0], folder / f"home{k}") for k, client in enumerate(clients))
        )
    stays = [before == after for turns in hosts for before, after in pairwise(turns)]
    at_peer = fmean(host for turns in hosts for host in turns) if any(hosts) else 0.0
    return {"answers": answers, "hosts": hosts, "share_at_peer": at_peer, "share_staying": fmean(stays or [0.0])}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("clients", nargs="+", choices=("codex", "claude"))
    parser.add_argument("--equal", action="store_true", help="both nodes serve the model (default: only the peer)")
    args = parser.parse_args()
    if "WWWSERVE_LOOPBACK_ONLY" not in os.environ:
        os.execvpe("unshare", [*LOOPBACK_ONLY, sys.executable, *sys.orig_argv[1:]], os.environ | {"WWWSERVE_LOOPBACK_ONLY": "1"})
    with tempfile.TemporaryDirectory() as folder:
        print(json.dumps(asyncio.run(run(args.clients, Path(folder), is_equal=args.equal))))


if __name__ == "__main__":
    main()
