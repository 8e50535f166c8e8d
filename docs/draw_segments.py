"""Draws the README's animation: `python docs/draw_segments.py` writes pictures/segments.svg.

Each row is a partition, as on the overview page. Its open segment fills up, is sealed, and moves to the left, while the
next one opens on the next node. After three segments a row looks as before, and its animation begins again.
"""

from collections.abc import Callable
from pathlib import Path

PICTURE = Path(__file__).parent / "pictures" / "segments.svg"
WIDTH, ROW, TOP, LEFT, RIGHT = 860, 30, 56, 46, 842
SEALED, OPEN, GAP, HEIGHT = 27, 150, 3, 22
NODES = ("#3b78d4", "#e08a2e", "#1f9d84")
#: How long each partition takes to fill a segment, in seconds, and who leads it first.
PARTITIONS = ((3.1, 0), (4.3, 2), (2.5, 1), (5.2, 0), (3.6, 2))
MOVE_S = 0.6
"""How long a sealed segment takes to move on."""

STYLE = """
text { font: 600 11px system-ui, -apple-system, "Segoe UI", sans-serif; fill: #fff; text-anchor: middle }
.card { fill: #fff; stroke: #d9dbd5 } .free { fill: #ecede8 } .left { text-anchor: start }
.quiet { fill: #666e77; font-weight: 400; font-size: 12px }
.topic { fill: #1c2126; font-size: 14px; text-anchor: start }
@media (prefers-color-scheme: dark) {
  .card { fill: #15191e; stroke: #2c333b } .free { fill: #1f252c } .quiet { fill: #8d969f } .topic { fill: #e6e9ec }
}
"""


def place(slot: int) -> int:
    """Where a segment begins. The open one is in slot 0, the sealed ones are in 1, 2, ... to its left."""
    return RIGHT + GAP if slot < 0 else RIGHT - OPEN - slot * (SEALED + GAP)


def animate(attribute: str, seconds: float, at: list[float], values: list[str]) -> str:
    """A looping animation, or nothing if the value never changes."""
    if len(set(values)) == 1:
        return ""
    how = 'animateTransform type="translate"' if attribute == "transform" else "animate"
    times = ";".join(f"{moment / (3 * seconds):.4f}".rstrip("0") for moment in at)
    return (
        f'<{how} attributeName="{attribute}" dur="{3 * seconds:g}s" repeatCount="indefinite" keyTimes="{times}"'
        f' values="{";".join(values)}"/>'
    )


def segment(slot: int, colour: int, seconds: float) -> str:
    """A segment that is in this slot when the animation begins, and three slots further on at its end."""
    at: list[float] = []
    slots: list[tuple[int, bool]] = []
    """The slot at each moment, and whether the segment is about to leave it."""
    for moved in range(3):
        at += [moved * seconds, (moved + 1) * seconds - MOVE_S]
        slots += [(slot + moved, False), (slot + moved, True)]
    at.append(3 * seconds)
    slots.append((slot + 3, False))

    def values(of: Callable[[int, bool], str]) -> list[str]:
        return [of(*each) for each in slots]

    def width(slot: int, is_full: bool) -> str:
        return str(OPEN if slot == 0 and is_full else SEALED)

    def shade(slot: int, _: bool) -> str:
        return "1" if slot <= 0 else ".6"

    xs = values(lambda slot, _: str(place(slot)))
    widths, shades = values(width), values(shade)
    return (
        f'<g transform="translate({xs[0]})">{animate("transform", seconds, at, xs)}'
        f'<rect width="{widths[0]}" height="{HEIGHT}" rx="4" fill="{NODES[colour]}" fill-opacity="{shades[0]}">'
        f"{animate('width', seconds, at, widths)}{animate('fill-opacity', seconds, at, shades)}</rect>"
        f'<text x="{SEALED / 2:g}" y="15">{colour + 1}</text></g>'
    )


def partition(index: int, seconds: float, leader: int) -> str:
    """A row with its segments."""
    slots = range(-3, (RIGHT - OPEN - LEFT) // (SEALED + GAP) + 2)
    segments = "".join(segment(slot, (leader - slot) % 3, seconds) for slot in slots)
    free = f'<rect class="free" x="{RIGHT - OPEN}" width="{OPEN}" height="{HEIGHT}" rx="4"/>'
    return (
        f'<g transform="translate(0 {TOP + index * ROW})"><text class="quiet" x="28" y="15">{index}</text>'
        f'<g clip-path="url(#strip)">{free}{segments}</g></g>\n'
    )


def draw() -> str:
    """The whole picture."""
    height = TOP + len(PARTITIONS) * ROW + 10
    legend = "".join(
        f'<rect x="{110 + 76 * number}" y="22" width="11" height="11" rx="3" fill="{colour}"/>'
        f'<text class="quiet left" x="{127 + 76 * number}" y="32">node {number + 1}</text>'
        for number, colour in enumerate(NODES)
    )
    rows = "".join(partition(index, *each) for index, each in enumerate(PARTITIONS))
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" role="img"'
        ' aria-label="The segments of a topic travel from node to node">\n'
        f"<style>{STYLE}</style>\n"
        f'<clipPath id="strip"><rect x="{LEFT}" width="{RIGHT - LEFT}" height="{HEIGHT}" rx="4"/></clipPath>\n'
        f'<rect class="card" x=".5" y=".5" width="{WIDTH - 1}" height="{height - 1}" rx="12"/>\n'
        f'<text class="topic" x="20" y="32">orders</text>{legend}\n{rows}</svg>\n'
    )


if __name__ == "__main__":
    PICTURE.write_text(draw())
