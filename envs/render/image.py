"""Draws a market as an image: providers on a circle, delegated requests between them, and their earnings.

Size = work ahead, colour = SLO attainment, ring = stake, arrows = requests at peers, bars = profit and reward.
"""

import functools
import math
from typing import Any

import numpy as np
from numpy.typing import NDArray
from PIL import Image, ImageDraw, ImageFont

from wwwserve.envs.render.snapshot import Earnings, Snapshot
from wwwserve.market.provider import RELEASED, STARTING

WIDTH, HEIGHT = 960, 640
FINE = 2
"""Supersampling factor, for smooth edges."""
CENTRE, RADIUS = (300.0, 352.0), 205.0
BARS = 620.0
"""Left edge of the table of providers."""
PAPER, INK, FAINT, GREY = (250, 250, 247), (38, 40, 46), (116, 119, 126), (205, 206, 210)
BAD, FAIR, GOOD = (201, 64, 54), (232, 184, 58), (58, 148, 92)
RING, FLOW = (62, 84, 168), (118, 128, 156)
PARTS = {"credit": (96, 125, 190), "stake": RING, "escrow": (196, 150, 92), "unbonding": (170, 174, 198)}
PROFIT, REWARD = (214, 126, 44), (96, 125, 190)
MOST_BARS = 24

Colour = tuple[int, int, int]


@functools.cache
def _font(size: int) -> Any:
    return ImageFont.load_default(size * FINE)


class _Canvas:
    """A drawing in units of the finished picture."""

    def __init__(self) -> None:
        self.image = Image.new("RGB", (WIDTH * FINE, HEIGHT * FINE), PAPER)
        self._draw = ImageDraw.Draw(self.image)

    def disc(self, x: float, y: float, radius: float, fill: Colour, outline: Colour | None = None, width: float = 0) -> None:
        box = [(x - radius) * FINE, (y - radius) * FINE, (x + radius) * FINE, (y + radius) * FINE]
        self._draw.ellipse(box, fill=fill, outline=outline, width=round(width * FINE))

    def line(self, points: list[tuple[float, float]], colour: Colour, width: float) -> None:
        self._draw.line([(x * FINE, y * FINE) for x, y in points], fill=colour, width=max(1, round(width * FINE)), joint="curve")

    def area(self, points: list[tuple[float, float]], colour: Colour) -> None:
        self._draw.polygon([(x * FINE, y * FINE) for x, y in points], fill=colour)

    def bar(self, x: float, y: float, width: float, height: float, colour: Colour) -> None:
        if width > 0.0:
            self._draw.rectangle([x * FINE, y * FINE, (x + width) * FINE, (y + height) * FINE], fill=colour)

    def text(self, x: float, y: float, words: str, size: int = 13, colour: Colour = INK, anchor: str = "lm") -> None:
        self._draw.text((x * FINE, y * FINE), words, fill=colour, font=_font(size), anchor=anchor)


def draw(scene: Snapshot, earnings: Earnings | None = None) -> NDArray[np.uint8]:
    """Draw a network: (640, 960, 3) uint8. Without `earnings`, it shows all providers and their credits."""
    canvas = _Canvas()
    if earnings:
        present = len(earnings.profit)
        power = None if scene.power is None else scene.power[:present]
        scene = scene._replace(online=scene.online[:present], power=power, flows=scene.flows[:present, :present])
        _earnings(canvas, scene, earnings)
    else:
        _bars(canvas, scene)
    places = _places(len(scene.online))
    sizes = _sizes(scene)
    _head(canvas, scene)
    for origin, executor in np.argwhere(scene.flows).tolist():
        _arrow(canvas, places[origin], places[executor], sizes[origin], sizes[executor], int(scene.flows[origin, executor]))
    for p, centre in enumerate(places):
        _provider(canvas, scene, p, centre, sizes[p])
    _legend(canvas)
    return np.asarray(canvas.image.reduce(FINE))


def _places(count: int) -> list[tuple[float, float]]:
    angles = [2 * math.pi * p / count - math.pi / 2 for p in range(count)]
    return [(CENTRE[0] + RADIUS * math.cos(angle), CENTRE[1] + RADIUS * math.sin(angle)) for angle in angles]


def _sizes(scene: Snapshot) -> list[float]:
    room = min(1.0, 2 * math.pi * RADIUS / (110.0 * len(scene.online)))
    return [room * (13.0 + 30.0 * float(load)) for load in scene.load]


def _head(canvas: _Canvas, scene: Snapshot) -> None:
    mean = "-" if math.isnan(scene.market_attainment) else f"{scene.market_attainment:.0%}"
    canvas.text(28, 32, f"{scene.title}", 22)
    canvas.text(28, 58, f"{scene.now_s:g} of {scene.horizon_s:g} s", 13, FAINT)
    canvas.text(572, 32, f"{mean}", 22, INK, "rm")
    canvas.text(572, 58, "attained, of the latest requests", 13, FAINT, "rm")
    if scene.power is not None:
        canvas.text(CENTRE[0], 32, f"{(scene.online & (scene.power != RELEASED)).sum()} of {scene.online.sum()}", 22, INK, "mm")
        canvas.text(CENTRE[0], 58, "GPUs run", 13, FAINT, "mm")
    canvas.bar(28, 74, 544, 3, GREY)
    canvas.bar(28, 74, 544 * min(scene.now_s / scene.horizon_s, 1.0), 3, INK)


def _blend(share: float) -> Colour:
    """Red at 0, amber at 0.7, green at 1: attainment below 70 % is bad."""
    low, high, way = (BAD, FAIR, share / 0.7) if share < 0.7 else (FAIR, GOOD, (share - 0.7) / 0.3)
    red, green, blue = (round(a + (b - a) * way) for a, b in zip(low, high, strict=True))
    return red, green, blue


def _provider(canvas: _Canvas, scene: Snapshot, p: int, centre: tuple[float, float], size: float) -> None:
    x, y = centre
    out = (x - CENTRE[0]) / RADIUS, (y - CENTRE[1]) / RADIUS
    if not scene.online[p]:
        canvas.disc(x, y, 13, PAPER, GREY, 2)
        canvas.line([(x - 6, y - 6), (x + 6, y + 6)], FAINT, 2)
        canvas.line([(x - 6, y + 6), (x + 6, y - 6)], FAINT, 2)
    elif scene.power is not None and scene.power[p] in (RELEASED, STARTING):
        canvas.disc(x, y, 17, PAPER, *((GREY, 2) if scene.power[p] == RELEASED else (FAIR, 4)))
        canvas.text(x, y, "off" if scene.power[p] == RELEASED else "start", 11, FAINT, "mm")
    else:
        stakes = scene.credits["stake"][: len(scene.online)]
        ring = 8.0 * float(stakes[p] / max(stakes.max(), 1e-9))
        share = float(scene.attainment[p])
        if ring > 0.3:
            canvas.disc(x, y, size + 2 + ring, RING)
        canvas.disc(x, y, size + 2, PAPER)
        canvas.disc(x, y, size, GREY if math.isnan(share) else _blend(share))
        if size >= 12:
            busy = int(scene.running[p] + scene.waiting[p])
            light = math.isnan(share) or 0.4 <= share < 0.9
            canvas.text(x, y, str(busy), 13, INK if light else PAPER, "mm")
    if len(scene.online) <= MOST_BARS:
        distance = size + 24 if scene.online[p] else 30
        canvas.text(x + out[0] * distance, y + out[1] * distance, str(p), 13, INK if scene.online[p] else FAINT, "mm")


def _arrow(canvas: _Canvas, start: tuple[float, float], end: tuple[float, float], gap: float, end_gap: float, count: int) -> None:
    """Draw a curve that bends to the right, so that opposite arrows do not overlap."""
    way = np.subtract(end, start)
    side = np.array([-way[1], way[0]])
    knee = np.add(start, end) / 2 + 0.16 * side
    steps = np.linspace(0.0, 1.0, 48)[:, None]
    curve = (1 - steps) ** 2 * start + 2 * steps * (1 - steps) * knee + steps**2 * end
    from_start, to_end = np.hypot(*(curve - start).T), np.hypot(*(curve - end).T)
    curve = curve[(from_start > gap + 12) & (to_end > end_gap + 18)]
    if len(curve) < 2:
        return
    width = min(1.0 + 0.9 * math.sqrt(count), 8.0)
    # every third point is enough for the eye, and the joints between points take most of the time
    canvas.line([(float(x), float(y)) for x, y in (*curve[:-1:3], curve[-1])], FLOW, width)
    ahead = (curve[-1] - curve[-2]) / max(float(np.hypot(*(curve[-1] - curve[-2]))), 1e-9)
    across = np.array([-ahead[1], ahead[0]]) * (3.0 + width)
    corners = [curve[-1] + across, curve[-1] - across, curve[-1] + ahead * (7.0 + 1.5 * width)]
    canvas.area([(float(x), float(y)) for x, y in corners], FLOW)


def _bars(canvas: _Canvas, scene: Snapshot) -> None:
    wealth = scene.credits["wealth"]
    canvas.text(BARS, 32, "credits", 22)
    shown = min(len(wealth), MOST_BARS)
    more = f", first {shown} of {len(wealth)} providers" if shown < len(wealth) else ""
    canvas.text(BARS, 58, f"{wealth.sum():,.0f} in all{more}", 13, FAINT)
    step = min(46.0, 440.0 / shown)
    scale = 230.0 / max(float(wealth.max()), 1e-9)
    for p in range(shown):
        y = 92.0 + step * p
        canvas.text(BARS, y + 0.3 * step, str(p), 13, INK if scene.online[p] else FAINT)
        x = BARS + 28
        for name, colour in PARTS.items():
            width = scale * float(scene.credits[name][p])
            canvas.bar(x, y, width, 0.6 * step, colour if scene.online[p] else GREY)
            x += width
        canvas.text(x + 8, y + 0.3 * step, f"{wealth[p]:,.0f}", 12, FAINT)
    x = BARS
    for name, colour in PARTS.items():
        canvas.bar(x, 566, 11, 11, colour)
        canvas.text(x + 17, 572, name, 12, FAINT)
        x += 36 + 7.2 * len(name)


def _gpu_state(scene: Snapshot, provider: int) -> tuple[str, Colour]:
    if not scene.online[provider]:
        return "down", BAD
    if scene.power is None:
        return "on", GOOD
    return {RELEASED: ("off", GREY), STARTING: ("start", FAIR)}.get(int(scene.power[provider]), ("on", GOOD))


def _earnings(canvas: _Canvas, scene: Snapshot, earnings: Earnings) -> None:
    """Draw a row for each provider: its GPU, its price, and bars for its profit and reward."""
    count = len(earnings.profit)
    shown = min(count, MOST_BARS)
    canvas.text(BARS, 32, "providers" if shown == count else f"first {shown} of {count} providers", 22)
    canvas.text(BARS + 22, 58, "GPU", 13, FAINT)
    if earnings.markup is not None:
        canvas.text(BARS + 158, 58, "price", 13, FAINT, "rm")
    canvas.text(BARS + 186, 58, "profit", 13, PROFIT)
    canvas.text(BARS + 232, 58, "reward", 13, REWARD)
    step = min(54.0, 480.0 / shown)
    amounts = np.r_[0.0, earnings.profit[:shown], earnings.reward[:shown]]
    scale = 108.0 / max(float(np.ptp(amounts)), 1.0)
    zero = BARS + 174 - scale * amounts.min()
    for provider in range(shown):
        y = 76.0 + step * (provider + 0.5)
        state, colour = _gpu_state(scene, provider)
        ink = INK if state == "on" else FAINT
        canvas.bar(BARS, y - step / 2, 322, 0.2, GREY)
        canvas.text(BARS, y, str(provider))
        canvas.disc(BARS + 27, y, 5, colour)
        canvas.text(BARS + 37, y, state, 13, ink)
        if earnings.dollars_per_hour.any():
            canvas.text(BARS + 78, y, f"${earnings.dollars_per_hour[provider]:.2f}/h", 11, FAINT)
        if earnings.markup is not None:
            canvas.text(BARS + 158, y, f"{earnings.markup[provider]:.1f}x", 13, ink, "rm")
        for values, colour, middle in ((earnings.profit, PROFIT, y - 0.2 * step), (earnings.reward, REWARD, y + 0.2 * step)):
            width = scale * float(values[provider])
            canvas.bar(zero + min(width, 0.0), middle - 0.15 * step, abs(width), 0.3 * step, colour)
            canvas.text(zero + max(width, 0.0) + 5, middle, f"{round(values[provider]):+,}", min(12, int(0.45 * step)), colour)
    canvas.text(BARS, 576, "profit: sales minus purchases and GPU cost", 12, PROFIT)
    canvas.text(BARS, 595, "reward, without latency: profit + serving own users", 12, REWARD)
    if earnings.markup is not None:
        canvas.text(BARS, 614, "price: markup on the cost of a request", 12, FAINT)


def _legend(canvas: _Canvas) -> None:
    for row, line in enumerate(("arrow: forwarded requests", "disc: work and requests held", "ring: stake")):
        canvas.text(28, 580 + 17 * row, line, 12, FAINT)
    canvas.text(572, 597, "SLO attainment, 0 to 100%", 12, FAINT, "rm")
    for i in range(48):
        canvas.bar(428 + 3 * i, 609, 3, 10, _blend(i / 47))
