"""Finds the offsets and lags that ``walrusmq groups`` shows."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from walrusmq.cli.groups.history import Numbers, find_ages, oldest
from walrusmq.cli.output.explanations import explained
from walrusmq.cli.output.progress import BAR
from walrusmq.cli.parsing.commands import tell
from walrusmq.client.errors import BrokerError, ClientError
from walrusmq.findings.wording import command
from walrusmq.protocol.lag import is_dropped, total_lag, unread_span
from walrusmq.runtime.text.plurals import counted

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin, SharePosition, TopicDescription
    from walrusmq.client.metadata import TopicPartition

OFFSET_FETCHES_AT_ONCE = 100
"""A request's timeout runs while it waits behind others, so all groups at once would time out."""
MAX_UNANSWERED_BATCHES = 3
"""A batch with an unanswered request takes a whole timeout. After this many, the other groups aren't asked for."""
MAX_TIMED_PARTITIONS = 32
"""Each age costs a read. So `groups list` reads only this many partitions of a group: those with the most lag."""
MAX_TIMED_GROUPS = 1000
"""`groups list` finds the age of the lag for this many groups that have one. Those with members come first."""


@dataclass(slots=True)
class GroupLag:
    """A group's lag in each partition of the topics that it has an offset in, or subscribes to."""

    lags: dict[TopicPartition, int | None]
    next_offsets: dict[TopicPartition, int | None]
    """Where its unread records begin."""
    subscribed: set[str] | None = field(default_factory=set)
    """The topics of its members. None if it has members whose topics are unknown."""

    @property
    def counted(self) -> Numbers:
        """The lags without those in dropped topics."""
        return {where: lag for where, lag in self.lags.items() if not is_dropped(where.topic, self.subscribed or ())}

    @property
    def total(self) -> int | None:
        """See `total_lag`."""
        if not (self.subscribed or self.lags):  # nothing says which topics it reads
            return None
        return total_lag(self.counted.values())

    @property
    def unknown_partitions(self) -> int:
        """How many partitions the total lacks."""
        return list(self.counted.values()).count(None)

    @property
    def dropped_topics(self) -> list[str]:
        """The topics that its members no longer subscribe to."""
        return topics_of(self.lags.keys() - self.counted.keys())

    def describe(self) -> str:
        """The total, to follow the word "lag"."""
        if self.total is None:
            return "unknown"
        return f"{self.total:,} or more" if self.unknown_partitions else f"{self.total:,}"


@dataclass(slots=True)
class Extents:
    """The partitions of the topics that exist, and the first offset and the end of those that have a leader."""

    partitions: dict[str, list[TopicPartition]] = field(default_factory=dict)
    starts: dict[TopicPartition, int] = field(default_factory=dict)
    ends: dict[TopicPartition, int] = field(default_factory=dict)


async def offsets_of_groups[T](offsets_of: Callable[[str], Awaitable[T]], names: Sequence[str]) -> dict[str, T | None]:
    """Fetch each group's offsets. A group that fails gets a warning and None, so the rest can still be listed."""
    unanswered: set[str] = set()

    async def ask(name: str) -> T | None:
        try:
            return await offsets_of(name)
        except ClientError as error:
            if not isinstance(error, BrokerError):
                unanswered.add(name)
            tell(f"The lag of {name} is unknown: {explained(error)}", err=True)
            return None

    found: dict[str, T | None] = dict.fromkeys(names)
    unanswered_batches = 0
    for first in range(0, len(names), OFFSET_FETCHES_AT_ONCE):
        if unanswered_batches == MAX_UNANSWERED_BATCHES:
            rest = counted(len(names) - first, "more group")
            tell(f"The lag of {rest} is unknown, because too many requests got no answer.", err=True)
            break

        batch = names[first : first + OFFSET_FETCHES_AT_ONCE]
        offsets = await asyncio.gather(*map(ask, batch))
        found.update(zip(batch, offsets, strict=True))
        BAR.show("asking for groups", first + len(batch), len(names))
        if not unanswered.isdisjoint(batch):
            unanswered_batches += 1

    BAR.hide()
    return found


async def _subscriptions(admin: Admin, running: Mapping[str, str | None]) -> dict[str, set[str] | None]:
    from walrusmq.client.admin.group_topics import subscribed_topics

    async def ask(name: str) -> set[str] | None:
        try:
            return await subscribed_topics(admin, name, running[name])
        except BrokerError as error:
            tell(f"The lag of {name} covers only topics with a commit: {explained(error)}", err=True)
            return None

    return await offsets_of_groups(ask, list(running))


async def _extents(admin: Admin, topics: set[str]) -> Extents:
    from walrusmq.client.metadata import TopicPartition

    extents = Extents()

    async def add(topic: TopicDescription) -> None:
        led = [partition.partition for partition in topic.partitions if partition.leader >= 0]
        extents.partitions[topic.name] = [TopicPartition(topic.name, found.partition) for found in topic.partitions]
        extents.starts.update(await admin.find_offsets(topic.name, "earliest", partitions=led))
        extents.ends.update(await admin.find_offsets(topic.name, partitions=led))

    await asyncio.gather(*(add(topic) for topic in await admin.describe_topics() if topic.name in topics))

    down = [str(where) for of_topic in extents.partitions.values() for where in of_topic if where not in extents.ends]
    if down:
        tell(f"The lag leaves out partitions whose leader is down: {', '.join(down)}", err=True)
    return extents


def _lag_in_offsets(offsets: Mapping[TopicPartition, int], subscribed: set[str] | None, extents: Extents) -> GroupLag:
    topics = {where.topic for where in offsets}.union(subscribed or ())
    partitions = [where for topic in topics for where in extents.partitions.get(topic, ())]

    found = GroupLag(lags=dict.fromkeys(partitions), next_offsets={}, subscribed=subscribed)
    for where in partitions:
        if where not in extents.starts or where not in extents.ends:
            continue

        span = unread_span(offsets.get(where), start=extents.starts[where], end=extents.ends[where])
        if span is None:
            continue

        first, end = span
        found.next_offsets[where] = first
        found.lags[where] = end - first

    return found


async def _subtract_markers(admin: Admin, lags: Collection[GroupLag]) -> None:
    """Turn lags in offsets into lags in records. All groups share the reads that this takes."""
    from walrusmq.client.admin.offset_queries import Span, count_spans

    unread = []
    for lag in lags:
        for where, offsets in lag.lags.items():
            if offsets and (first := lag.next_offsets[where]) is not None:
                unread.append((lag, Span(where, first, first + offsets)))

    counts = await count_spans(admin, {span for _, span in unread}, len(lags))
    for lag, span in unread:
        lag.lags[span.where] = counts[span]


def _backlog(positions: Mapping[TopicPartition, SharePosition], extents: Extents) -> GroupLag:
    """A share group's lag. Where the group has a start, its coordinator has counted."""
    starts = {where: at.start_offset for where, at in positions.items() if at.start_offset is not None}
    found = _lag_in_offsets(starts, {where.topic for where in positions}, extents)
    found.lags |= {where: positions[where].backlog for where in starts}
    return found


async def lags_of_groups(
    admin: Admin,
    offsets: Mapping[str, Mapping[TopicPartition, int] | None],
    running: Mapping[str, str | None],
    positions: Mapping[str, Mapping[TopicPartition, SharePosition] | None],
) -> tuple[dict[str, GroupLag], Extents]:
    """The lags of the consumer groups whose offsets are known, and of the share groups whose positions are.

    ``running`` has the protocols of the groups with members.
    """
    known = {name: own for name, own in offsets.items() if own is not None}
    queues = {name: own for name, own in positions.items() if own is not None}
    subscriptions = await _subscriptions(admin, {name: running[name] for name in known if name in running})

    topics = {where.topic for own in known.values() for where in own}
    topics.update(where.topic for own in queues.values() for where in own)
    topics.update(topic for subscribed in subscriptions.values() for topic in subscribed or ())
    extents = await _extents(admin, topics)

    lags = {name: _lag_in_offsets(own, subscriptions.get(name, set()), extents) for name, own in known.items()}
    await _subtract_markers(admin, lags.values())
    return lags | {name: _backlog(own, extents) for name, own in queues.items()}, extents


async def ages_of_groups(admin: Admin, names: Sequence[str], lags: Mapping[str, GroupLag]) -> dict[str, int | None]:
    """Each group's lag in seconds, if it is known. If too many have a lag, the last ``names`` are left out."""
    behind = [name for name in names if lags[name].total]
    if left_out := behind[MAX_TIMED_GROUPS:]:
        advice = "`walrusmq groups describe GROUP` shows it"
        tell(f"BEHIND is missing for {counted(len(left_out), 'group')}: {advice}.", err=True)

    caught_up = {name: 0 for name in names if lags[name].total == 0}
    timed = {name: (lags[name].next_offsets, lags[name].counted) for name in behind[:MAX_TIMED_GROUPS]}
    ages = await find_ages(admin, timed, MAX_TIMED_PARTITIONS)
    return caught_up | {name: oldest(ages[name], counted) for name, (_, counted) in timed.items()}


def explain_lag(name: str, lag: GroupLag, offsets: Mapping[TopicPartition, int]) -> None:
    """Say on stderr what a group's total leaves out."""
    if uncommitted := [where for where, records in lag.counted.items() if records is None and where not in offsets]:
        tell(f"The lag is unknown in {counted(len(uncommitted), 'partition')} without a committed offset.", err=True)

    for topic in lag.dropped_topics:
        delete = command("groups delete-offsets", name, "--topic", topic)
        tell(f"The lag leaves out {topic}, which no member subscribes to. {delete} deletes its offsets.", err=True)


def topics_of(offsets: Iterable[TopicPartition]) -> list[str]:
    return sorted({where.topic for where in offsets})
