"""A node whose clock runs 5 minutes ahead between one SIGUSR1 and the next: `python -m tests.live_bridge.skewed_node serve ...`."""

import signal
import sys
import time

from live_bridge import cli

true_time = time.time


def toggle(*_: object) -> None:
    time.time = (lambda: true_time() + 300.0) if time.time is true_time else true_time


if __name__ == "__main__":
    signal.signal(signal.SIGUSR1, toggle)
    sys.exit(cli.main())
