"""Tells when a partition's records arrived, from where its leaders saw it end. Timestamps play no part."""

from bisect import bisect_left
from collections.abc import Iterable
from itertools import accumulate

from walrusmq.protocol.gaps import Gaps, count_between

SPANS_S = range(15, 91, 5)
"""Arrivals are counted over each of these last spans. One of them fits the rhythm of a job that writes each minute."""


class Arrivals:
    """A partition's recent ends."""

    def __init__(self, samples: Iterable[tuple[int, int]]) -> None:
        """Each sample is an age in ms and an end offset, in any order. The leader's present end has the age 0."""
        ordered = sorted(samples)
        self._ages_ms = [age_ms for age_ms, _ in ordered]

        # A deposed leader may still report an end that the partition has passed.
        self._ends = list(accumulate((end for _, end in reversed(ordered)), max))[::-1]

    @property
    def oldest_end(self) -> int:
        """The end at the earliest time that is remembered, or 0."""
        return self._ends[-1] if self._ends else 0

    def end_before(self, age_ms: int) -> int | None:
        """An end that the partition had reached so long ago. None if no node remembers that time."""
        place = bisect_left(self._ages_ms, age_ms)
        return self._ends[place] if place < len(self._ends) else None

    def has_waited(self, offset: int, age_ms: int) -> bool | None:
        """Whether the record at an offset was seen so long ago. None if that is unknown."""
        end = self.end_before(age_ms)
        return None if end is None else offset < end

    def rates(self, gaps: Gaps = ()) -> list[float]:
        """The offsets per second in each of `SPANS_S` that is remembered. Empty if the leader hasn't answered."""
        if not self._ages_ms or self._ages_ms[0]:
            return []

        spans_s = [span_s for span_s in SPANS_S if 1000 * span_s <= self._ages_ms[-1]]
        return [self._count_since(1000 * span_s, gaps) / span_s for span_s in spans_s]

    def _count_since(self, age_ms: int, gaps: Gaps) -> float:
        """Records are taken to arrive evenly between two samples."""
        older = bisect_left(self._ages_ms, age_ms)
        newer = older - 1
        share = (age_ms - self._ages_ms[newer]) / (self._ages_ms[older] - self._ages_ms[newer])

        between = count_between(self._ends[older], self._ends[newer], gaps)
        return share * between + count_between(self._ends[newer], self._ends[0], gaps)
