"""Programs that users have chat through one node, and through two, with a fake engine and with a real vLLM."""

import asyncio
import json
import re
import shutil
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import AsyncExitStack
from types import SimpleNamespace
from typing import Any

import pytest

from tests.live_bridge.real_nodes import ALWAYS, NEVER, PATIENCE_S, RunningNodes, running_nodes, steady
from tests.live_bridge.vllm import coding_agents
from tests.live_bridge.vllm.servers import CLIENTS, FOLDER, ROOT

COMMANDS = {
    "openai": [sys.executable, str(FOLDER / "chat.py"), "openai"],
    "langchain-openai": [str(CLIENTS), str(FOLDER / "chat.py"), "langchain-openai"],
    "llm": [str(CLIENTS), str(FOLDER / "chat.py"), "llm"],
    "java": ["java", str(FOLDER / "Chat.java")],
}


@pytest.fixture(scope="module", params=["fake", pytest.param("vllm", marks=[pytest.mark.live, pytest.mark.slow])])
def market(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[str, RunningNodes]]:
    """A model, and two nodes that serve it, of which the first sends all its work to the second."""
    url, model = "http://127.0.0.1:1", "cpu_tiny"
    if request.param == "vllm":
        url, model = request.getfixturevalue("direct"), "m"
    settings = steady()
    settings["engine"] |= {"kind": request.param}
    engines = [SimpleNamespace(url=url)] * 2  # a fake engine runs inside its node
    with asyncio.Runner() as runner:
        stack = AsyncExitStack()
        nodes = running_nodes(tmp_path_factory.mktemp("market"), engines, profile="cpu_tiny", policy=[ALWAYS, NEVER], **settings)
        yield model, runner.run(stack.enter_async_context(nodes))
        runner.run(stack.aclose())


@pytest.mark.parametrize("client", COMMANDS)
@pytest.mark.promise("V2")
@pytest.mark.e2e
def test_a_client_chats_through_nodes(market: tuple[str, RunningNodes], client: str) -> None:
    command = COMMANDS[client]
    if shutil.which(command[0]) is None:
        pytest.skip(f"{command[0]} does not exist; " + ("install a JDK" if client == "java" else "`make clients` makes it"))
    model, network = market
    nodes = 2 if model == "m" else 1  # each engine and each distance once
    words = [*command, network.urls[-nodes], model]
    process = subprocess.run(words, capture_output=True, text=True, timeout=2 * PATIENCE_S, check=False)
    assert process.returncode == 0, process.stdout[-2000:] + process.stderr[-2000:]
    with urllib.request.urlopen(f"{network.urls[-nodes]}/metrics", timeout=PATIENCE_S) as page:
        delegated = re.search(rb'offers_total{direction="sent",result="accepted"} ([0-9]+)', page.read())
    assert (delegated is not None and int(delegated[1]) > 0) == (nodes == 2)


def converse(*args: str) -> dict[str, Any]:
    if not coding_agents.PACKAGES.exists():
        pytest.skip("Codex and Claude Code are not installed; `make coding-agents` needs npm")
    if not shutil.which("unshare") or subprocess.run([*coding_agents.LOOPBACK_ONLY, "true"], check=False).returncode:
        pytest.skip("needs `unshare`, `ip` and user namespaces, to keep the clients on loopback")
    words = [sys.executable, "-m", coding_agents.__name__, *args]
    return dict(json.loads(subprocess.run(words, cwd=ROOT, stdout=subprocess.PIPE, timeout=4 * PATIENCE_S, check=True).stdout))


@pytest.mark.live
def test_codex_and_claude_code_call_tools_with_a_model_that_only_a_peer_serves() -> None:
    result = converse("codex", "claude")
    assert result["answers"] == ["secret-0", "secret-1"] and result["hosts"] == [[1] * coding_agents.TURNS] * 2
