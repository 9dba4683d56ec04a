"""Keeps the import path of earlier releases."""

from live_bridge.engine.periodic import *  # noqa: F403
