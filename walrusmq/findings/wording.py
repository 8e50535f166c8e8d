"""Formats the numbers, lists and commands in findings."""

from itertools import pairwise

from walrusmq.runtime.text.shell_commands import command as command

SECONDS_PER_UNIT = {"d": 86_400, "h": 3600, "m": 60, "s": 1}


def roughly(seconds: float) -> str:
    """Format a duration for people, such as "3 minutes"."""
    for unit, unit_s in (("days", 86_400), ("hours", 3_600), ("minutes", 60)):
        if seconds >= 2 * unit_s:
            return f"{seconds // unit_s:.0f} {unit}"
    return "1 second" if round(seconds) == 1 else f"{seconds:.0f} seconds"


def duration_text(seconds: float) -> str:
    """A duration in its two largest units, as the commands read it: ``45s``, ``3m20s``, ``2d4h``."""
    left = max(0, int(seconds))
    for (unit, unit_s), (smaller, smaller_s) in pairwise(SECONDS_PER_UNIT.items()):
        if left >= unit_s:
            rest = left % unit_s // smaller_s
            return f"{left // unit_s}{unit}" + (f"{rest}{smaller}" if rest else "")
    return f"{left}s"


def printable(text: str) -> str:
    """Escape the control characters in a text."""
    return "".join(char if char.isprintable() else char.encode("unicode_escape").decode() for char in text)
