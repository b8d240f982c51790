"""The chart of `compare --families --svg`: one dot per workload, by family, on a logarithmic axis."""

import math
import statistics
from collections.abc import Mapping, Sequence
from html import escape

WIDTH, LEFT, RIGHT, TOP, ROW = 760, 130, 90, 72, 22
AHEAD, BEHIND = "#1f6fb2", "#c2410c"


def text(x: float, y: float, words: str, anchor: str = "start", weight: str = "normal") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}" font-weight="{weight}">{escape(words)}</text>'


def svg(families: Mapping[str, Sequence[float]], others: Sequence[str]) -> str:
    """`families` holds the ratios of each family, and `others` names the servers that Ouro is compared with."""
    exponents = [math.log2(ratio) for ratios in families.values() for ratio in ratios]
    low, high = math.floor(min([-1, *exponents])), math.ceil(max([1, *exponents]))
    bottom = TOP + ROW * len(families)

    def x(ratio: float) -> float:
        return LEFT + (math.log2(ratio) - low) / (high - low) * (WIDTH - LEFT - RIGHT)

    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{bottom + 30}" font-family="sans-serif"'
        ' font-size="13" fill="#222">',
        '<rect width="100%" height="100%" fill="white"/>',
        text(16, 24, "Requests per CPU second, relative to the best of " + " and ".join(others), weight="bold"),
        text(16, 44, "Each dot is one workload. To the right of 1x, Ouro is faster."),
        text(WIDTH - 16, TOP - 6, "Median", "end", "bold"),
    ]
    for ratio in (2.0**exponent for exponent in range(low, high + 1)):
        parts.append(f'<path d="M{x(ratio):.0f} {TOP}V{bottom}" stroke="{"#222" if ratio == 1 else "#ddd"}"/>')
        parts.append(text(x(ratio), bottom + 18, f"{ratio:g}x", "middle"))
    for i, (name, ratios) in enumerate(sorted(families.items(), key=lambda item: -statistics.median(item[1]))):
        y = TOP + ROW * i + ROW // 2
        parts.append(text(LEFT - 12, y + 4, name, "end"))
        parts.append(text(WIDTH - 16, y + 4, f"{statistics.median(ratios):.1f}x", "end"))
        for ratio in ratios:
            color = AHEAD if ratio >= 1 else BEHIND
            parts.append(f'<circle cx="{x(ratio):.0f}" cy="{y}" r="4" fill="{color}" opacity="0.7"/>')
    return "\n".join([*parts, "</svg>\n"])
