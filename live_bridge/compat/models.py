"""Keeps the import path of earlier releases."""

from live_bridge.peers.models import *  # noqa: F403
