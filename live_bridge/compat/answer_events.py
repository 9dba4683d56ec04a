"""Keeps the import path of earlier releases."""

from live_bridge.execution.answer_events import *  # noqa: F403
from live_bridge.former_names import restore_former_names

restore_former_names(__name__)
