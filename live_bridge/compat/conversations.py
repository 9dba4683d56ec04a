"""Keeps the import path of earlier releases."""

from live_bridge.execution.conversations import *  # noqa: F403
