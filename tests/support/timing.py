"""Checks of wall-clock time that hold on a busy machine."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

TRIES = 4


def assert_faster_than(limit_s: float, scenario: Callable[[Path], float], folder: Path) -> None:
    """Run a scenario in new folders until the time that it returns is below the limit.

    Other processes can slow down one try, but slow code slows down all of them. An exception fails the test at once.
    """
    times_s = []
    for number in range(TRIES):
        (own := folder / f"try-{number}").mkdir()
        times_s.append(scenario(own))
        if times_s[-1] < limit_s:
            return
    raise AssertionError(f"every try took {limit_s} s or more: {times_s}")
