"""Draws the latencies of the measure `live` over its throughput, as an SVG."""

import math
import re
import statistics
from collections.abc import Mapping

WIDTH, HEIGHT = 720, 360
LEFT, RIGHT, TOP, BOTTOM = 60, 560, 40, 310
COLOURS = ("#b3541e", "#1f6fb2", "#2e8540", "#6f42c1")
# The dashes of each quantile's line.
QUANTILES = {"p99": "none", "p50": "5 4"}


def text(x: float, y: float, words: str, anchor: str = "middle", colour: str = "#333") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}" fill="{colour}">{words}</text>'


def line(points: list[tuple[float, float]], colour: str, dashes: str = "none", width: int = 2) -> str:
    path = " ".join(f"{x:.0f},{y:.0f}" for x, y in points)
    style = f'fill="none" stroke="{colour}" stroke-width="{width}" stroke-dasharray="{dashes}"'
    return f'<polyline points="{path}" {style}/>'


def draw(rows: Mapping[str, Mapping[str, list[float]]]) -> str:
    """`rows` has the samples of each side for each row of the table."""
    curves: dict[tuple[str, str], dict[int, float]] = {}
    for row, sides in rows.items():
        if found := re.fullmatch(r"(\d+) MB/s: (p50|p99), ms", row):
            for side, samples in sides.items():
                curves.setdefault((side, found[2]), {})[int(found[1])] = statistics.median(samples)
    rates = sorted({rate for curve in curves.values() for rate in curve})
    decades = [math.log10(ms) for curve in curves.values() for ms in curve.values()]
    low, high = math.floor(min(decades)), math.floor(max(decades)) + 1

    def place(rate: float, ms: float) -> tuple[float, float]:
        x = LEFT + (RIGHT - LEFT) * rate / rates[-1]
        return x, BOTTOM - (BOTTOM - TOP) * (math.log10(ms) - low) / (high - low)

    parts = [text(LEFT, 22, "Time to the acknowledgement, ms", "start"), text((LEFT + RIGHT) / 2, 350, "MB/s")]
    for ms in [step * 10.0**decade for decade in range(low, high) for step in (1, 2, 5)] + [10.0**high]:
        y = place(0, ms)[1]
        parts += [line([(LEFT, y), (RIGHT, y)], "#ddd", width=1), text(LEFT - 8, y + 4, f"{ms:g}", "end")]
    parts += [text(place(rate, 1)[0], BOTTOM + 18, str(rate)) for rate in rates]
    names = list(dict.fromkeys(side for side, _ in curves))
    for number, (side, quantile) in enumerate((side, quantile) for side in names for quantile in QUANTILES):
        colour, y = COLOURS[names.index(side) % len(COLOURS)], TOP + 22 * number
        parts.append(line([place(*point) for point in curves[side, quantile].items()], colour, QUANTILES[quantile]))
        parts.append(line([(RIGHT + 16, y), (RIGHT + 46, y)], colour, QUANTILES[quantile]))
        parts.append(text(RIGHT + 52, y + 4, f"{side}, {quantile}", "start", colour))
    look = f'width="{WIDTH}" height="{HEIGHT}" font-family="sans-serif" font-size="13"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {look}>'
    return "\n".join([head, '<rect width="100%" height="100%" fill="white"/>', *parts, "</svg>\n"])
