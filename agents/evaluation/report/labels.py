"""Labels the points of a plot, so that no label covers another label or a point."""

from collections.abc import Mapping
from itertools import product

import numpy as np
from matplotlib.axes import Axes
from matplotlib.transforms import Bbox

_DIRECTIONS = ((1, 0), (-1, 0), (0, 1), (0, -1), (1, 1), (-1, 1), (1, -1), (-1, -1))
_DISTANCES_PX = (12, 24, 40, 58, 78, 100, 124, 150)
_MARKER_PX = 8


def label_points(axes: Axes, points: Mapping[str, tuple[float, float]], colours: Mapping[str, str]) -> None:
    """Put each name at the nearest free place, with a line to its point. The limits and size of the axes must be final."""
    axes.autoscale_view()
    axes.set_autoscale_on(False)
    pixels = {name: axes.transData.transform(point) for name, point in points.items()}
    taken = [Bbox([pixel, pixel]).padded(_MARKER_PX) for pixel in pixels.values()]
    to_data = axes.transData.inverted().transform
    for name, pixel in pixels.items():
        label = axes.text(*points[name], name, color=colours[name], fontsize=10, ha="center", va="center")
        box = _free_place(pixel, np.array(label.get_window_extent().size) / 2, taken, axes.bbox)
        label.set_position(tuple(to_data(box.get_points().mean(axis=0))))
        label.set_bbox({"facecolor": "white", "edgecolor": "none", "pad": 0})  # hides the lines of other labels
        end = np.clip(pixel, box.min, box.max)
        axes.plot(*to_data([pixel, end]).T, color=colours[name], linewidth=0.6, alpha=0.6)
        taken += [box.padded(2), *(Bbox([dot, dot]) for dot in np.linspace(pixel, end, 8)[1:])]


def _free_place(pixel: np.ndarray, half_size: np.ndarray, taken: list[Bbox], frame: Bbox) -> Bbox:
    boxes = []
    for distance, direction in product(_DISTANCES_PX, np.array(_DIRECTIONS)):
        centre = pixel + direction * (half_size + distance / np.hypot(*direction))
        box = Bbox([centre - half_size, centre + half_size])
        if frame.contains(*box.min) and frame.contains(*box.max) and not box.count_overlaps(taken):
            return box
        boxes.append(box)
    return min(boxes, key=lambda box: box.count_overlaps(taken))
