"""Keeps the import path of earlier releases."""

from live_bridge.execution.fields import *  # noqa: F403
