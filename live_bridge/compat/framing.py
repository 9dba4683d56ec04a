"""Keeps the import path of earlier releases."""

from live_bridge.execution.framing import *  # noqa: F403
