"""Who has used a node, by key and model."""

import asyncio
from hashlib import sha256
from pathlib import Path

import pytest

from live_bridge.cli import main as command
from live_bridge.observability.metrics import MOST_MODELS, NodeMetrics, Usage
from tests.live_bridge.observability.helpers import IDLE
from tests.live_bridge.real_nodes import NEVER, Engine, running_nodes, steady


def test_use_is_counted_by_key_and_model_here_and_at_peers(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    keys = tmp_path / "keys"
    keys.write_text("".join(f"{sha256(name.encode()).hexdigest()} {name} - -\n" for name in ("alice", "bob")))

    async def scene() -> None:
        settings = steady() | {"policy": [NEVER, NEVER], "api": {"keys_file": str(keys)}}
        async with (
            Engine(model="small") as mine,
            Engine(model="large") as theirs,
            running_nodes(tmp_path, [mine, theirs], **settings) as nodes,
        ):
            for name, model in (("alice", "small"), ("alice", "large"), ("bob", "small"), ("bob", "small")):
                code, _, _ = await nodes.ask(0, model=model, headers=[(b"authorization", f"Bearer {name}".encode())])
                assert code == 200
            code, _, _ = await nodes.ask(0, model="no such name", headers=[(b"authorization", b"Bearer bob")])
            assert code == 404
            assert await asyncio.to_thread(command, ["usage", "--data-dir", str(nodes.data_dirs[0])]) == 0

    asyncio.run(scene())
    head, *rows = capsys.readouterr().out.splitlines()
    assert head.split("  ")[0] == "key" and head.endswith("prompt tokens  answer tokens")
    assert sorted(row.split()[:5] for row in rows) == [
        ["alice", "large", "1", "100.0%", "1"],
        ["alice", "small", "1", "100.0%", "0"],
        ["bob", "small", "2", "100.0%", "0"],
    ]
    assert all(int(row.split()[-1]) > 0 for row in rows)


def test_peers_cannot_make_a_series_for_each_model_that_they_invent() -> None:
    metrics = NodeMetrics()
    for number in range(MOST_MODELS + 50):
        metrics.request("success", 1.0, 1.0, 9.0, "flex", Usage("", f"model {number}", 1, 1, is_delegated=True))
    shown = metrics.render(IDLE).decode()
    assert shown.count('wwwserve_key_tokens_total{key="",model="') == 2 * (MOST_MODELS + 1)
    assert 'model="other",provider="peer",result="attained"} 50.0' in shown
