"""What a group's lag is. The commands, the overview page and the metrics share these rules.

A group's topics are those that it has an offset in, or subscribes to. Each of their partitions counts, whether the
group runs or not. A partition's lag is unknown if it has no leader, or has records but no offset of the group.
"""

from collections.abc import Collection, Iterable

BEHIND_S = 30
"""A group counts as behind at this lag. Clients commit every 5 seconds by default, so a few seconds are normal."""
MAX_COUNTED_OFFSETS = 1_000
"""Longer ranges aren't read for a lag, because a few markers hardly change their count."""


def unread_span(committed: int | None, *, start: int, end: int) -> tuple[int, int] | None:
    """The offsets that a group has yet to read in a partition. The records among them are its lag.

    Deleted records don't count. Without a commit, the result is None, since the consumer may have begun anywhere.

    >>> unread_span(3, start=5, end=9), unread_span(None, start=5, end=9), unread_span(None, start=9, end=9)
    ((5, 9), None, (9, 9))
    """
    if start >= end:
        return end, end

    if committed is None or committed < 0:
        return None

    # The commit may be newer than what we know of the end.
    return min(max(committed, start), end), end


def total_lag(lags: Iterable[int | None]) -> int | None:
    """The sum of the known lags. It is 0 only if all are known, so that nobody takes a stuck group for a finished one.

    >>> total_lag([2, None]), total_lag([0, None]), total_lag([0, 0])
    (2, None, 0)
    """
    listed = list(lags)
    known = sum(lag for lag in listed if lag is not None)
    return None if known == 0 and None in listed else known


def is_dropped(topic: str, subscribed: Collection[str]) -> bool:
    """Whether a running group has stopped reading a topic. Such a topic isn't part of the group's lag.

    ``subscribed`` is empty if the group has no members, or if their topics are unknown.
    """
    return bool(subscribed) and topic not in subscribed
