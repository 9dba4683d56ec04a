"""Finds the processes that a tool starts, and the programs that stand in for nodes."""

import os
import sys
import time
from pathlib import Path

from live_bridge.tools.cluster.local_cluster import NodeProcess, reserve_ports

STUB = Path(__file__).with_name("stub_node.py")
ROOT = Path(__file__).parents[3]
STUB_MARKET = ROOT / "tests/live_bridge/tools/stub_market.py"
PROGRAM = """
import sys
from live_bridge import cli
from live_bridge.tools.cluster import cluster_config
real = cluster_config.node
def node(*words):
    member = real(*words)
    return member._replace(words=(member.words[0], sys.argv[1], *member.words[-2:]))
cluster_config.node = node
sys.exit(cli.main(sys.argv[2:]))
"""
"""The command line, but that nodes are stand-ins: `python -c PROGRAM STUB ARGUMENT ...`."""


def stub(folder: Path, how: str, name: str = "", *, file: Path | None = None) -> NodeProcess:
    (port,) = reserve_ports(1)
    words = (sys.executable, str(STUB), str(port), how, *([str(file)] if file else []))
    return NodeProcess(name or how, words, f"http://127.0.0.1:{port}", folder / f"{name or how}.log", {})


def running(pid: int) -> bool:
    """Whether a process is there and not a zombie."""
    try:
        state = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except FileNotFoundError, ProcessLookupError:
        return False
    return state != "Z"


def marked(mark: str) -> set[int]:
    """Processes that run in an environment with MARK=`mark`: those of one test, and all that they have started."""
    found = set()
    for folder in Path("/proc").glob("[0-9]*"):
        try:
            if f"MARK={mark}\0".encode() in (folder / "environ").read_bytes() and running(int(folder.name)):
                found.add(int(folder.name))
        except FileNotFoundError, ProcessLookupError, PermissionError:  # it has ended in the meantime
            continue
    return found - {os.getpid()}


def gone(pids: list[int], within_s: float = 60.0) -> bool:
    until = time.monotonic() + within_s
    while any(running(pid) for pid in pids):
        if time.monotonic() > until:
            return False
        time.sleep(0.02)
    return True
