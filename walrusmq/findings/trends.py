"""Says where a lag is heading, for the page, ``doctor`` and ``groups describe``.

A group's commits in the last 20 to 40 seconds are compared with the records that arrived. Leaders note their
partitions' end offsets every five seconds, so timestamps play no part. There is no verdict:

- while a partition with records has no committed offset, or its leader doesn't answer;
- unless all spans from the last 15 to the last 90 seconds give the same verdict. They don't after a change of pace, or
  if a job writes once a minute. If bursts come every 45 seconds or more often, the spans that fit between two of them
  are left out;
- in the first 30 seconds of a topic or a leader's run, and up to 90 seconds unless records arrive evenly;
- against Apache Kafka.

A burst that is more than 90 seconds old is forgotten, so a group can be catching up between the runs of an hourly job.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from itertools import pairwise
from typing import NamedTuple

from walrusmq.findings.arrivals import SPANS_S
from walrusmq.findings.wording import roughly
from walrusmq.protocol.messages.clients import ClientReport, GroupOutlook, RestingPartition, TopicTrend
from walrusmq.protocol.topic_partition import TopicPartition

TOLERANCE = 0.05
"""Rates that differ by no more than this share count as equal."""
MIN_SPANS = 4
"""Arrivals must be known for this many of `SPANS_S`: half a minute."""
EVEN_SHARE = 0.75
"""Arrivals are even if their lowest rate is more than this share of the highest."""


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


def find_trend(records: int, read_per_s: float, written_per_s: Sequence[float]) -> Trend | None:
    """The trend, if the arrivals in all spans agree on it. They don't after a change of pace.

    ``written_per_s`` has a rate for each of `SPANS_S` that is known. If the longest aren't, a burst may lie just beyond
    the others, so only even arrivals count.
    """
    rates = sorted(written_per_s)
    if len(rates) < MIN_SPANS or (len(rates) < len(SPANS_S) and not _are_even(rates)):
        return None

    if len(rates) == len(SPANS_S):
        rates = sorted(written_per_s[_find_rhythm(written_per_s) :])

    if Trend(records, read_per_s, rates[0]).heading is not Trend(records, read_per_s, rates[-1]).heading:
        return None
    return Trend(records, read_per_s, rates[len(rates) // 2])


def _find_rhythm(written_per_s: Sequence[float]) -> int:
    """The index of the shortest span in which about as many records arrive in bursts again and again, or else 0.

    Shorter spans say nothing, since they may lie between two bursts. But if the oldest arrivals were even, it is the
    short spans that show a change of pace.
    """
    counts = {span_s: span_s * per_s for span_s, per_s in zip(SPANS_S, written_per_s, strict=True)}
    for index, span_s in enumerate(SPANS_S):
        ends_s = range(span_s, SPANS_S.stop, span_s)
        repeats = _differences([0.0, *(counts[end_s] for end_s in ends_s)])
        if len(repeats) < 2 or not _are_even(repeats):
            continue

        oldest = _differences([counts[end_s] for end_s in range(ends_s[-2], ends_s[-1] + 1, SPANS_S.step)])
        return 0 if _are_even(oldest) else index
    return 0


def _differences(totals: Sequence[float]) -> list[float]:
    return [later - earlier for earlier, later in pairwise(totals)]


def _are_even(arrivals: Sequence[float]) -> bool:
    return min(arrivals) > EVEN_SHARE * max(arrivals)


@dataclass(slots=True)
class Outlook:
    """What is known of a group's course. It is empty unless the group runs and is behind."""

    stuck: set[TopicPartition] = field(default_factory=set)
    waiting: set[TopicPartition] = field(default_factory=set)
    """The partitions that rest while their consumer works on others."""
    trends: dict[str, Trend] = field(default_factory=dict)
    is_partial: bool = False
    """Whether it may also be behind in a topic that has no trend."""

    @property
    def heading(self) -> Heading | None:
        """The worst of all its topics, if that is known."""
        if self.stuck:
            return Heading.STUCK

        worst = max((trend.heading for trend in self.trends.values()), key=list(Heading).index, default=None)
        return None if self.is_partial and worst is not Heading.FALLING_BEHIND else worst

    def to_wire(self) -> GroupOutlook:
        """Encode it for ``groups describe``."""
        resting = [
            RestingPartition(topic=where.topic, index=where.partition, is_stuck=where in self.stuck)
            for where in sorted(self.stuck | self.waiting)
        ]
        trends = [TopicTrend(topic=topic, **trend._asdict()) for topic, trend in self.trends.items()]
        return GroupOutlook(resting=resting, trends=trends, is_partial=self.is_partial)

    @classmethod
    def from_wire(cls, sent: GroupOutlook) -> Outlook:
        """Decode what a node has sent."""
        return cls(
            stuck={TopicPartition(each.topic, each.index) for each in sent.resting if each.is_stuck},
            waiting={TopicPartition(each.topic, each.index) for each in sent.resting if not each.is_stuck},
            trends={each.topic: Trend(each.records, each.read_per_s, each.written_per_s) for each in sent.trends},
            is_partial=sent.is_partial,
        )


def read_rates(reports: Iterable[ClientReport]) -> dict[tuple[str, str], float]:
    """The offsets per second, by group and topic."""
    return {(rate.group_id, rate.topic): rate.offsets_per_s for report in reports for rate in report.read_rates}


def _rate(per_s: float) -> str:
    return f"{per_s:,.0f}" if per_s >= 10 else f"{per_s:.2g}"
