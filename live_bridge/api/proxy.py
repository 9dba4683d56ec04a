"""Keeps the import path of earlier releases."""

from live_bridge.api.client_writer import *  # noqa: F403
from live_bridge.engine.client import *  # noqa: F403
from live_bridge.execution.attempt import *  # noqa: F403
from live_bridge.execution.usage import *  # noqa: F403
from live_bridge.execution.writers import *  # noqa: F403
