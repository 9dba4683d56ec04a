"""Ends process groups when their parent is gone, even after kill -9.

Run it as `python -m live_bridge.tools.cluster.process_guard GRACE_S [WORD...]`.

The parent holds the other end of standard input. With WORDs, the guard runs them as a command in a new process group and ends it
when standard input closes. Without, it reads lines: `+GROUP` adds a process group, `-GROUP` removes it; when standard input closes,
it ends the remaining groups with SIGTERM, and with SIGKILL after GRACE_S seconds. It uses only the standard library.
"""

import os
import select
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterable

LOOK_S = 0.05
"""Time between two checks whether a group has ended."""
HEAR_S = 0.2
"""Time between two checks whether a command has ended."""
WORDS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def signal_group(group: int, word: int) -> bool:
    """Send a signal to a process group, or none with 0; return False when it has ended."""
    try:
        os.killpg(group, word)
    except ProcessLookupError, PermissionError:  # macOS raises the latter for a group of zombies
        return False
    return True


def terminate(groups: Iterable[int], grace_s: float, look: Callable[[], object] = lambda: None) -> None:
    """Send SIGTERM to groups, wait until they have ended, and send SIGKILL after `grace_s`.

    look   called before each check, to reap own child processes
    """
    left = [group for group in groups if signal_group(group, signal.SIGTERM)]
    for group in left:
        signal_group(group, signal.SIGCONT)  # a stopped process cannot handle SIGTERM
    until = time.monotonic() + grace_s
    while left and time.monotonic() < until:
        time.sleep(LOOK_S)
        look()
        left = [group for group in left if signal_group(group, 0)]
    for group in left:
        signal_group(group, signal.SIGKILL)


def watch(grace_s: float) -> int:
    """Guard the groups named on standard input until it closes."""
    for word in WORDS:
        signal.signal(word, signal.SIG_IGN)  # these signals are for the parent, whose end the guard waits for
    kept: set[int] = set()
    for line in sys.stdin:
        group = int(line)
        if group > 0:
            kept.add(group)
        else:
            kept.discard(-group)
    terminate(kept, grace_s)
    return 0


def guard(grace_s: float, command: list[str]) -> int:
    """Run a command until it ends, standard input closes, or a signal arrives; then end the rest of its group.

    returns  the command's exit status, or 128 + the signal that ended it
    """
    received: list[int] = []
    for word in WORDS:
        signal.signal(word, lambda got, _frame: received.append(got))
    try:
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, start_new_session=True)
    except OSError as error:
        sys.stderr.write(f"{command[0]}: cannot be started: {error.strerror}\n")
        return 127
    while process.poll() is None and not received and not _hung_up():
        pass
    if process.poll() is None:
        terminate([process.pid], grace_s, process.poll)
    signal_group(process.pid, signal.SIGKILL)  # processes that the command has left behind
    code = process.wait()
    return code if code >= 0 else 128 - code


def _hung_up() -> bool:
    """Return whether standard input is closed; waits briefly."""
    readable, _, _ = select.select([0], [], [], HEAR_S)
    return bool(readable) and os.read(0, 4096) == b""


def main(words: list[str]) -> int:
    """Guard groups, or run a command."""
    grace_s, command = float(words[0]), words[1:]
    return guard(grace_s, command) if command else watch(grace_s)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
