"""Keeps the import path of earlier releases."""

from live_bridge.execution.job import *  # noqa: F403
from live_bridge.execution.request import *  # noqa: F403
