"""Shows a market as text or as an image. renderer.py takes a snapshot of a batch, which terminal.py or image.py draws."""

from wwwserve.envs.render.renderer import FRAMES_PER_S, LEAST_DUE, MEMORY_S, MODES, Rendered, Renderer
from wwwserve.envs.render.snapshot import Snapshot
from wwwserve.envs.render.terminal import MOST_NAMED, TEXT_WIDTH, table, text

__all__ = [
    "FRAMES_PER_S",
    "LEAST_DUE",
    "MEMORY_S",
    "MODES",
    "MOST_NAMED",
    "TEXT_WIDTH",
    "Rendered",
    "Renderer",
    "Snapshot",
    "table",
    "text",
]
