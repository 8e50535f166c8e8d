"""The partitions that a consumer reads, kept between its fetches so that a fetch costs only what has changed.

A partition is either *idle* or *due*. It is idle if its last read found the consumer at its end, and nothing has
happened since that could change the answer. A fetch reads only the partitions that are due. Three things make an idle
partition due:

1. The consumer asks for something else, such as the next offset (`Subscription.update`).
2. The partition notifies its watchers, as it does whenever its high watermark moves.
3. The conditions that all answers depend on change (`Subscription.due_under`). They include the index of the metadata
   log, which covers permissions, leaders, epochs, log starts and deletions, and the validity of the node's lease.
"""

from collections.abc import Callable
from dataclasses import dataclass
from itertools import compress, count, filterfalse
from operator import not_
from typing import TYPE_CHECKING, Any

from walrusmq.broker.metadata.topics import MAX_NAME_LENGTH
from walrusmq.protocol.packed import PackedArray
from walrusmq.runtime.timing.time_slicer import Steps, TimeSlicer, batches

if TYPE_CHECKING:
    from walrusmq.protocol.messages.fetch import FetchPartition, FetchTopic
    from walrusmq.segments.leader.consumer_batches import Gap
    from walrusmq.segments.reads.readable_partition import ReadablePartition

#: The first version of Fetch that names topics by id (KIP-516).
FIRST_VERSION_WITH_IDS = 13
#: How many partitions one step may handle in bulk.
PARTITIONS_PER_STEP = 2000

type TopicKey = str | bytes
"""A topic's name (Fetch up to 12) or id (from 13)."""
type PartitionKey = tuple[TopicKey, int]


@dataclass(slots=True, eq=False)
class WantedPartition:
    """What a consumer asks of one partition, what it was last sent, and what the last read found."""

    topic: TopicKey
    index: int
    fetch_offset: int
    max_bytes: int
    current_leader_epoch: int
    last_fetched_epoch: int
    row: bytes | None = None
    """This partition's encoded entry in the last full request, or None if it isn't known."""

    sent_high_watermark: int = -1
    """The value that the consumer knows from its fetch session. It is -1 at first, and after an error."""
    sent_log_start_offset: int = -1
    answer: Any = None
    """The partition's element of a response. Without a session, an idle partition keeps an `EncodedElement` here."""

    watched: ReadablePartition | None = None
    """The partition whose changes the subscription watches. It is always set while this entry is idle."""
    segment_id: int = -1
    """The open segment at the last read. It is -1 if positions in that segment can't tell what a new read would get."""
    position: int = 0
    """Where the consumer's next records begin in that segment."""
    counted_bytes: int = 0
    """How many bytes after ``position`` a waiting fetch has counted towards its ``min_bytes``."""
    stable_offset: int | None = None
    """The last stable offset as last seen, if an open transaction holds back a read_committed consumer."""
    gap: Gap | None = None
    """The offsets without records that the last read has passed over."""


class Subscription:
    """One consumer's partitions. It belongs to a fetch session or to a connection, and serves one fetch at a time.

    ``version`` is the API version of the consumer's *full* requests, which name all its partitions. ``slicer`` spreads
    out the work of closing the subscription. ``on_added`` gets the topic of each new partition.
    """

    __slots__ = (
        "_by_row",
        "_conditions",
        "_due",
        "_is_closed",
        "_next_rank",
        "_on_added",
        "_on_change",
        "_ranks",
        "_slicer",
        "_watched",
        "by_topic",
        "has_illegal_name",
        "partitions",
        "version",
    )

    def __init__(self, version: int, slicer: TimeSlicer, on_added: Callable[[TopicKey], None] = lambda _: None) -> None:
        self.version = version
        self._on_added = on_added
        self.partitions: dict[PartitionKey, WantedPartition] = {}
        self.by_topic: dict[TopicKey, list[WantedPartition]] = {}
        """The partitions in the order of the last full request. A session doesn't use it."""
        self.has_illegal_name = False
        """Whether a topic's name was too long to be valid. Keeping it would take up to 32 KB."""
        self._slicer = slicer
        self._ranks: dict[WantedPartition, int] = {}
        """All partitions, by rising rank. That is the order in which they share a response's bytes."""
        self._next_rank = count()
        self._by_row: dict[TopicKey, dict[bytes, WantedPartition]] = {}
        self._due: dict[WantedPartition, Any] = {}
        """Only the keys matter."""
        self._watched: dict[ReadablePartition, WantedPartition] = {}
        self._conditions: object = None
        self._on_change: Callable[[WantedPartition, ReadablePartition], None] | None = None
        self._is_closed = False

    def __len__(self) -> int:
        return len(self.partitions)

    def in_order(self) -> list[WantedPartition]:
        """All partitions, in the order in which they are served."""
        return list(self._ranks)

    def replace(self, topics: list[FetchTopic]) -> Steps[None]:
        """Hold exactly the partitions of a full request, in its order. Only new entries are decoded."""
        named: list[WantedPartition] = []
        by_topic: dict[TopicKey, list[WantedPartition]] = {}
        for topic in topics:
            if topic.partitions:
                key = self._key_of(topic)
                matched = yield from self._match(key, topic.partitions)
                by_topic.setdefault(key, []).extend(matched)
                named += matched
            yield

        ranks = dict(zip(named, count())) if len(named) <= PARTITIONS_PER_STEP else (yield from _rank_partitions(named))
        yield
        if len(ranks) < len(named):  # as in Kafka, a duplicate has the place of its first entry, and the last one wins
            ranks = yield from _rank_partitions(list(ranks))
            for topic in topics:
                for entry in topic.partitions:
                    self.update(self._key_of(topic), entry)
                    yield
            for key, matched in by_topic.items():
                by_topic[key] = list((yield from _rank_partitions(matched)))
                yield

        if len(ranks) < len(self._ranks):
            for wanted in list(filterfalse(ranks.__contains__, self._ranks)):
                self.remove((wanted.topic, wanted.index))
                yield

        assert len(ranks) == len(self.partitions), "each partition has a rank"
        self.by_topic = by_topic
        self._ranks = ranks
        self._next_rank = count(len(ranks))

    def _key_of(self, topic: FetchTopic) -> TopicKey:
        return topic.topic_id if self.version >= FIRST_VERSION_WITH_IDS else topic.topic

    def _match(
        self, topic: TopicKey, entries: list[FetchPartition] | PackedArray[FetchPartition]
    ) -> Steps[list[WantedPartition]]:
        """Find the partition of each entry. No line of Python runs for an entry whose bytes are already known."""
        rows: Any = entries.rows if isinstance(entries, PackedArray) else [None] * len(entries)
        matched: list[Any] = list(map(self._by_row.get(topic, {}).get, rows))
        for place in compress(count(), map(not_, matched)):
            matched[place] = self.update(topic, entries[place], rows[place])
            yield
        return matched

    def update(self, topic: TopicKey, entry: FetchPartition, row: bytes | None = None) -> WantedPartition:
        """Add a partition, or change what is asked of it. ``row`` is the entry's bytes."""
        asked = entry.fetch_offset, entry.partition_max_bytes, entry.current_leader_epoch, entry.last_fetched_epoch
        wanted = self.partitions.get((topic, entry.partition))
        if wanted is None:
            wanted = self.partitions[topic, entry.partition] = WantedPartition(topic, entry.partition, *asked)
            self._ranks[wanted] = next(self._next_rank)
            self._due[wanted] = None
            self.has_illegal_name |= len(topic) > MAX_NAME_LENGTH
            self._on_added(topic)
        elif asked != (wanted.fetch_offset, wanted.max_bytes, wanted.current_leader_epoch, wanted.last_fetched_epoch):
            wanted.fetch_offset, wanted.max_bytes, wanted.current_leader_epoch, wanted.last_fetched_epoch = asked
            self._due[wanted] = None

        self._set_row(wanted, row)
        return wanted

    def _set_row(self, wanted: WantedPartition, row: bytes | None) -> None:
        if row == wanted.row:
            return
        rows = self._by_row.setdefault(wanted.topic, {})
        if wanted.row is not None:
            del rows[wanted.row]
        wanted.row = row
        if row is not None:
            rows[row] = wanted
        elif not rows:
            del self._by_row[wanted.topic]

    def remove(self, key: PartitionKey) -> None:
        """Drop a partition, if it is there."""
        wanted = self.partitions.pop(key, None)
        if wanted is not None:
            del self._ranks[wanted]
            self._due.pop(wanted, None)
            self._set_row(wanted, None)
            self.watch(wanted, None)

    def clear(self) -> Steps[None]:
        """Drop the partitions of a full request one by one. Freeing very many at once would hold up the event loop."""
        while self.by_topic:
            topic, partitions = self.by_topic.popitem()
            while partitions:
                self.remove((topic, partitions.pop().index))
                yield

    def move_to_end(self, wanted: WantedPartition) -> None:
        """Serve this partition last from now on, so that it can't starve the others."""
        if self._ranks.pop(wanted, None) is not None:
            self._ranks[wanted] = next(self._next_rank)

    def due_under(self, conditions: object) -> list[WantedPartition]:
        """The partitions to read, in order. That is all of them if ``conditions`` changed after the last call."""
        if conditions != self._conditions:
            self._conditions = conditions
            if len(self._due) < len(self._ranks):
                self._due = self._ranks.copy()  # several times faster than inserting each key
        if len(self._due) == len(self._ranks):
            return self.in_order()
        if len(self._due) > PARTITIONS_PER_STEP:  # sorting so many would hold up the event loop
            return list(filter(self._due.__contains__, self._ranks))
        due = sorted(self._due, key=self._ranks.__getitem__)
        self._due = dict.fromkeys(due)  # a dict that once was large stays slow to iterate
        return due

    def invalidate(self) -> None:
        """Have the next fetch read all partitions."""
        self._conditions = None

    def set_idle(self, wanted: WantedPartition) -> None:
        """Skip a partition that was just read, until it becomes due again."""
        assert wanted.watched is not None, "an idle partition is watched, or its next records would go unnoticed"
        del self._due[wanted]

    def watch(self, wanted: WantedPartition, partition: ReadablePartition | None) -> None:
        """Follow the changes of ``partition``, in place of any that was watched for ``wanted`` before."""
        if wanted.watched is not None:
            wanted.watched.unwatch(self._mark_due)
            del self._watched[wanted.watched]
        wanted.watched = partition
        if partition is not None:
            partition.watch(self._mark_due)
            self._watched[partition] = wanted

    def _mark_due(self, partition: ReadablePartition) -> None:
        """Mark a changed partition as due.

        This runs on the append path. If no fetch is in progress, it also stops watching the partition, so an abandoned
        session doesn't slow down later appends.
        """
        wanted = self._watched.get(partition)
        if wanted is None:  # an earlier watcher of the same change has caused this one's removal
            return
        self._due[wanted] = None
        if self._on_change is None or partition.is_gone:
            self.watch(wanted, None)
        if self._on_change is not None:
            self._on_change(wanted, partition)

    @property
    def is_in_use(self) -> bool:
        """Whether a fetch is in progress."""
        return self._on_change is not None

    def attach(self, on_change: Callable[[WantedPartition, ReadablePartition], None]) -> None:
        """Begin a fetch. ``on_change`` is called for each change of a watched partition, until `detach`."""
        assert not self.is_in_use, "a subscription serves one fetch at a time"
        self._on_change = on_change

    def detach(self) -> None:
        """End the fetch."""
        self._on_change = None
        if self._is_closed:
            self.close()

    def close(self) -> None:
        """Remove all watchers. A fetch in progress keeps them until it ends."""
        self._is_closed = True
        if not self.is_in_use:
            self._slicer.work_off(self._unwatch_next)

    def _unwatch_next(self) -> bool:
        if self._watched:
            partition, wanted = self._watched.popitem()
            partition.unwatch(self._mark_due)
            wanted.watched = None
        return bool(self._watched)


def _rank_partitions(partitions: list[WantedPartition]) -> Steps[dict[WantedPartition, int]]:
    """Number the partitions from 0. A duplicate has the place of its first entry, and the number of its last."""
    ranks: dict[WantedPartition, int] = {}
    numbers = count()
    for batch in batches(partitions, PARTITIONS_PER_STEP):
        ranks.update(zip(batch, numbers, strict=False))
        yield
    return ranks
