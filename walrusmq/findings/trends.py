"""Says where a lag is heading, for the page, ``doctor`` and ``groups describe``."""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum
from typing import NamedTuple

from walrusmq.findings.wording import roughly
from walrusmq.protocol.messages.clients import ClientReport

WRITES_S = 30
"""The rate of writes counts the records whose timestamps are at most this old."""
TOLERANCE = 0.05
"""Rates that differ by no more than this share count as equal."""


class Heading(StrEnum):
    """--json prints the value."""

    CATCHING_UP = "catching_up"
    STEADY = "steady"
    FALLING_BEHIND = "falling_behind"
    STUCK = "stuck"


class Trend(NamedTuple):
    """A moving group's lag in one topic, and the rates at its two ends."""

    records: int
    read_per_s: float
    written_per_s: float

    @property
    def heading(self) -> Heading:
        gain_per_s = self.read_per_s - self.written_per_s
        if abs(gain_per_s) <= TOLERANCE * self.written_per_s:
            return Heading.STEADY
        return Heading.CATCHING_UP if gain_per_s > 0 else Heading.FALLING_BEHIND

    @property
    def seconds_left(self) -> int | None:
        """How long it takes to catch up at these rates. None for never."""
        if self.heading is not Heading.CATCHING_UP:
            return None
        return round(self.records / (self.read_per_s - self.written_per_s))

    def describe(self) -> str:
        """Words to follow "it is"."""
        rates = f"it reads {_rate(self.read_per_s)} records a second, and {_rate(self.written_per_s)} arrive"
        if self.seconds_left is not None:
            return f"catching up, with about {roughly(self.seconds_left)} left: {rates}"
        return f"{'only keeping pace' if self.heading is Heading.STEADY else 'falling behind'}: {rates}"


def worst_heading(trends: Iterable[Trend], *, is_stuck: bool) -> Heading | None:
    """The heading of a whole group."""
    if is_stuck:
        return Heading.STUCK
    return max((trend.heading for trend in trends), key=list(Heading).index, default=None)


def read_rates(reports: Iterable[ClientReport]) -> dict[tuple[str, str], float]:
    """The offsets per second, by group and topic."""
    return {(rate.group_id, rate.topic): rate.offsets_per_s for report in reports for rate in report.read_rates}


def _rate(per_s: float) -> str:
    return f"{per_s:,.0f}" if per_s >= 10 else f"{per_s:.2g}"
