"""A consumer's position in each partition, and its buffered records. No I/O and no clock.

A record passes through these stages, in order. It is *fetched* within a batch, *unpacked* into a `Record`, and *handed
out* to the user's code. It is then *in progress* until it is *handled* (see ``progress``), and can finally be
*committed*. *Markers* are the control batches that end transactions.
"""

from collections import OrderedDict, deque
from collections.abc import Callable, Iterable, Iterator
from struct import Struct
from typing import NamedTuple

from walrusmq.client.consumer.isolation import Aborts
from walrusmq.client.decoding import MAX_RUN, MIN_RUN, decode_few, decode_first, decode_records
from walrusmq.client.encoding import MAX_UNPACKED_BYTES
from walrusmq.client.errors import ClientError, Unreadable
from walrusmq.client.metadata import NO_TOPIC_ID, TopicPartition
from walrusmq.client.records import Record
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.messages.fetch import AbortedTransaction
from walrusmq.protocol.records.header import CODEC_AT, CONTROL, HEADER_BYTES, TRANSACTIONAL, BatchHeader, parse_header
from walrusmq.protocol.records.legacy import CURRENT_MAGIC, LOG_OVERHEAD_BYTES, MAGIC_AT, MIN_BATCH_LENGTH
from walrusmq.protocol.records.record_bytes import unpack, walk

PARTITION_BYTES = 1 << 20
"""A partition isn't fetched while this much of it is unread."""
MAX_JOINED_BATCHES = 500
MAX_JOINED_BYTES = 4 << 20
"""Limits on what `Position.hand_out` unpacks in one call, so that it doesn't hold up the event loop."""
MAX_TINY_BYTES = 16 << 10
"""Batches of a few records each are unpacked in one step, until they add up to this size."""
SAMPLE_BYTES = 64 << 10
"""Batches that a `Sieve` rules out yield one record in this many bytes, which tells the reader how far it is."""

USER = "user"
GROUP = "group"
IN_DOUBT = "in doubt"
"""The reasons to pause a partition: the user's ``pause()``, a rebalance, or a transaction with an unknown outcome."""
NO_OFFSET = -1

_PLACE = Struct(">qi")
"""Base offset and length, which every batch begins with."""
_LAST_DELTA = Struct(">i")
LAST_DELTA_AT = 23
_COUNT = Struct(">57xi")
"""The last field of a batch's header."""

type Sieve = Callable[[TopicPartition, BatchHeader, bytes], bool]
"""Says whether an unpacked batch may hold a record that a search wants."""

MAX_SKIPS = 1000
"""How many skipped ranges are kept between two commits. After an abort, older ranges are no longer skipped."""


class Buffer:
    """One partition's fetched batches, and the records that are unpacked from them. It knows nothing of commits."""

    __slots__ = (
        "_after",
        "_batches",
        "_chunks",
        "_handed",
        "_header",
        "_open_bytes",
        "_sample_at_bytes",
        "_skips",
        "at",
        "buffered_bytes",
        "error",
        "fetched",
        "max_chunk",
        "sieve",
        "unpacked",
        "unpacked_bytes",
        "unreadable",
        "where",
    )

    def __init__(self, where: TopicPartition) -> None:
        self.where = where
        self.unpacked_bytes = 0
        """The size of all batches that were unpacked so far."""
        self.max_chunk = MAX_RUN
        """How many records of a batch are unpacked in one step."""
        self.sieve: Sieve | None = None
        self._sample_at_bytes = 0

        self.unreadable: int | None = None
        """The offset of the last record that has raised Unreadable."""
        self._handed = NO_OFFSET

    def _empty(self, offset: int | None, skipped: Iterable[range]) -> None:
        """Drop all batches and records, and go on at an offset."""
        self.fetched = offset
        """The next offset to fetch."""
        self._batches: deque[memoryview | range] = deque()
        """The fetched batches. A range stands for markers and aborted records. Adjacent ranges are merged."""
        self.buffered_bytes = 0
        self.error: ClientError | None = None
        """The error to raise after the buffered records."""

        self._chunks: Iterator[list[Record]] | None = None
        """The rest of the batch that is being unpacked."""
        self._open_bytes = 0
        self._after = offset
        """The offset that follows the unpacked records."""
        self._skips = [skip for skip in skipped if offset is not None and skip.stop > offset]
        """The offsets that the user has skipped with seeks. They stay skipped after an abort rewinds the position."""

        self.unpacked: list[Record] = []
        self.at = 0
        """How many of the unpacked records have been handed out."""

    def __repr__(self) -> str:
        return str(self.where)

    @property
    def next_offset(self) -> int | None:
        """The offset of the next record to hand out."""
        return self._offset_at(self.at)

    @property
    def last_handed(self) -> int:
        """The highest offset that has been handed out, and that no seek or abort has taken back."""
        return max(self._handed, self.unpacked[self.at - 1].offset) if self.at else self._handed

    def _offset_at(self, index: int) -> int | None:
        """The offset of an unpacked record. After the last one, markers and aborted records count as read."""
        if index < len(self.unpacked):
            return self.unpacked[index].offset
        after = self._after
        if self._batches and type(hidden := self._batches[0]) is range and after is not None:
            is_batch_over = self._chunks is None or after > self._header.last_offset
            return max(after, hidden.stop) if is_batch_over else after
        return after

    @property
    def held_bytes(self) -> int:
        """The size of the buffered batches, and of the unpacked one."""
        return self.buffered_bytes + self._open_bytes

    @property
    def has_unread(self) -> bool:
        """Like `has_records`, but markers and the end of a finished batch don't count."""
        is_inside_batch = self._chunks is not None and (self._after or 0) <= self._header.last_offset
        return self.at < len(self.unpacked) or is_inside_batch or self.buffered_bytes > 0

    @property
    def has_records(self) -> bool:
        """Whether there are records to hand out, or batches that may hold some."""
        return self.at < len(self.unpacked) or self._chunks is not None or bool(self._batches)

    def buffer_batches(self, data: memoryview, aborted: Iterable[AbortedTransaction]) -> None:
        """Buffer whole batches as a leader sent them, with its list of aborts. The last one may be truncated."""
        assert self.fetched is not None
        at = 0
        aborts = None
        while len(data) - at > MAGIC_AT:
            base_offset, length = _PLACE.unpack_from(data, at)
            if data[at + MAGIC_AT] != CURRENT_MAGIC or length < MIN_BATCH_LENGTH:
                self.error = Unreadable(*self.where, self.fetched, _not_a_batch(data[at + MAGIC_AT]))
                break
            end = at + LOG_OVERHEAD_BYTES + length
            if end > len(data):
                break

            batch = data[at:end]
            at = end
            self.fetched = base_offset + _LAST_DELTA.unpack_from(batch, LAST_DELTA_AT)[0] + 1
            is_hidden = False
            if batch[CODEC_AT] & (TRANSACTIONAL | CONTROL):
                aborts = aborts or Aborts(aborted)
                is_hidden = aborts.hides(batch)
            if is_hidden:
                self._hide(base_offset, self.fetched)
            else:
                self._batches.append(batch)
                self.buffered_bytes += len(batch)

            if self._skips and (after := self._past_skips(self.fetched)) > self.fetched:
                self._hide(self.fetched, after)
                self.fetched = after
                break

    def _past_skips(self, offset: int) -> int:
        return next((skip.stop for skip in self._skips if offset in skip), offset)

    def _hide(self, first: int, after: int) -> None:
        if self._batches and isinstance(last := self._batches[-1], range):
            self._batches[-1] = range(last.start, after)
        else:
            self._batches.append(range(first, after))

    def hidden(self) -> list[tuple[int, int]]:
        """The first offset and the end of each buffered run of markers and aborted records."""
        return [(batch.start, batch.stop) for batch in self._batches if isinstance(batch, range)]

    def unused(self, start: int) -> list[tuple[int, int]]:
        """Before any unpacking: the ranges from ``start`` on that compaction or a copy has left without a record."""
        found = []
        for batch in self._batches:
            for run in [batch] if isinstance(batch, range) else _used_offsets(batch):
                if run.start > start:
                    found.append((start, run.start))
                start = max(start, run.stop)

        return found

    def widen(self, min_offset: int) -> int:
        """Before any unpacking: go back to the first batch's start, but not below an offset. Returns the new offset."""
        assert self._after is not None
        if self._batches and not isinstance(first := self._batches[0], range):
            base_offset: int = _PLACE.unpack_from(first)[0]
            self._after = min(self._after, max(min_offset, base_offset))
        return self._after

    def unpack(self) -> None:
        """Unpack more records if none are ready. Raises `error` once all records before it have been handed out.

        An unreadable batch raises until the next seek. After a broker's error, the partition is fetched again.
        """
        while self.at >= len(self.unpacked) and self.has_records:
            if not self._unpack_tiny(MIN_RUN, MAX_TINY_BYTES):
                self._unpack_more()
        if (error := self.error) is not None and not self.has_records:
            if isinstance(error, Unreadable):
                self.unreadable = error.offset
            else:
                self.error = None
            raise error.with_traceback(None)

    def unpack_beyond(self, count: int) -> None:
        """Unpack until more than ``count`` records are ready, if they have arrived."""
        while len(self.unpacked) - self.at <= count and (self._chunks is not None or self._batches):
            self._unpack_more()

    def _unpack_more(self) -> None:
        """Add the next records to those that are left, or move to the next batch."""
        start = self._after
        assert start is not None
        if self._skips:
            self._skips = [skip for skip in self._skips if skip.stop > start]
            start = self._past_skips(start)

        is_ruled_out = False
        try:
            if self._chunks is None:
                batch = self._batches.popleft()
                if isinstance(batch, range):
                    self._after = max(start, batch.stop)
                    return
                self.buffered_bytes -= len(batch)
                if self._skips and (end := _end_of(batch)) <= start:  # a skipped batch may be corrupted
                    self._after = max(self._after or 0, end)
                    return

                header, body = unpack(batch, MAX_UNPACKED_BYTES)
                self._header = header
                self._open_bytes = len(body)
                self.unpacked_bytes = self.unpacked_bytes + len(body)
                is_ruled_out = self.sieve is not None and not self.sieve(self.where, header, body)
                if is_ruled_out and not self._takes_sample():
                    self._open_bytes = 0
                    self._after = max(start, header.last_offset + 1)
                    return

                if is_ruled_out:
                    self._chunks = decode_first(*self.where, header, body)
                else:
                    self._chunks = decode_records(*self.where, header, body, self.max_chunk)
            records = next(self._chunks, None)
        except KafkaError as error:
            self.error = Unreadable(*self.where, start, str(error))
            self._batches.clear()
            self._chunks = None
            self.buffered_bytes = 0
            return

        if records is None:
            self._chunks = None
            self._open_bytes = 0
            self._after = max(start, self._header.last_offset + 1)
            return

        last_offset = self._header.last_offset if is_ruled_out else records[-1].offset
        self._after = max(start, last_offset + 1)
        if records[0].offset < start:
            records = [record for record in records if record.offset >= start]
        for skip in self._skips:
            if skip.start < self._after:
                records = [record for record in records if record.offset not in skip]
        self._add(records)

    def _unpack_tiny(self, count: int, size_bytes: int) -> bool:
        """Unpack batches of a few records, which would cost far more in steps of their own than their records do.

        The limits are those of `unpack_run`. It also stops at anything unusual, and before the last batch, so that only
        `_unpack_more` has to handle those. Returns whether it has added records.
        """
        start = self._after
        if start is None or self._chunks is not None or self._skips or self.sieve is not None:
            return False

        batches = self._batches
        topic, partition = self.where
        found: list[Record] = []
        max_bytes = self.unpacked_bytes + min(size_bytes, MAX_TINY_BYTES)
        while len(batches) > 1 and self.unpacked_bytes <= max_bytes and len(found) < count:
            batch = batches[0]
            if isinstance(batch, range) or not HEADER_BYTES <= len(batch) <= MAX_TINY_BYTES:
                break
            if not 0 < _COUNT.unpack_from(batch)[0] < MIN_RUN:
                break

            try:
                header, body = unpack(batch, MAX_UNPACKED_BYTES)
            except KafkaError:
                break
            records = decode_few(topic, partition, header, body)
            if records is None or records[0].offset < start:
                break

            found += records
            self.buffered_bytes -= len(batches.popleft())
            self.unpacked_bytes += len(body)
            self._header = header
            self._after = start = max(start, header.last_offset + 1)

        if found:
            self._add(found)
        return bool(found)

    def _add(self, records: list[Record]) -> None:
        if self.unpacked and not self.at:  # copying them for each tiny batch would take quadratic time
            self.unpacked += records
            return

        if self.at < len(self.unpacked):
            records = self.unpacked[self.at :] + records
        self._handed = self.last_handed
        self.unpacked = records
        self.at = 0

    def _takes_sample(self) -> bool:
        """Whether the current batch yields its first record although it is ruled out. The last one at hand does."""
        if self._header.record_count < 1 or (self._batches and self.unpacked_bytes < self._sample_at_bytes):
            return False

        self._sample_at_bytes = self.unpacked_bytes + SAMPLE_BYTES
        return True

    def drop_beyond(self, max_bytes: int) -> None:
        """Drop the buffered batches if more than ``max_bytes`` have been unpacked. They will be fetched again."""
        if self.unpacked_bytes > max_bytes and self._batches:
            self._batches.clear()
            self.fetched = self._header.last_offset + 1
            self.buffered_bytes = 0
            self.error = None

    def unpack_run(self, count: int, size_bytes: int) -> None:
        """Unpack until that many records are ready, or batches of that size have been opened."""
        max_bytes = self.unpacked_bytes + size_bytes
        min_left = max(len(self._batches) - MAX_JOINED_BATCHES, 0)
        for _ in range(2 * MAX_JOINED_BATCHES):  # most batches take two steps
            is_enough = len(self.unpacked) - self.at >= count or self.unpacked_bytes > max_bytes
            if is_enough or (self._chunks is None and len(self._batches) <= min_left):
                break
            if not self._unpack_tiny(count - len(self.unpacked) + self.at, max_bytes - self.unpacked_bytes):
                self._unpack_more()


class Position(Buffer):
    """One partition of a consumer: how far its buffer's records have been handed out, handled and committed."""

    __slots__ = (
        "_before_seeks",
        "_origin",
        "_unhandled",
        "attempts",
        "claims",
        "committed",
        "epoch",
        "fetch_bytes",
        "hand",
        "high_watermark",
        "holds",
        "is_gone",
        "is_orphan",
        "last_stable_offset",
        "min_commit",
        "old_topic_id",
        "start_at",
        "topic_id",
        "uncommitted",
        "until",
        "waited",
    )

    def __init__(self, where: TopicPartition, topic_id: bytes, offset: int | None, start_at: int) -> None:
        super().__init__(where)
        self.topic_id = topic_id
        """The id of the topic that the offsets belong to. A re-created topic has the same name, but another id."""
        self.old_topic_id = NO_TOPIC_ID
        """The id of the deleted topic that had this name before."""
        self.is_gone = False
        """Whether the cluster has no such partition at the moment."""
        self.is_orphan = False
        """Whether the topic was deleted. The position then must not switch to a re-created topic until the group
        assigns that topic's partition to this member.
        """

        self.start_at = start_at
        """The ListOffsets timestamp to look up while the offset is unknown."""
        self.holds: set[str] = set()
        """The reasons why the partition is paused. Reading resumes only when none is left."""
        self.committed = offset
        """The offset that the group is known to have."""
        self.until: int | None = None
        """The offset at which ``read(until="end")`` stops. None until it has been looked up."""
        self.epoch = 0
        """Changes with each seek, rewind and removal. A record that was read in an older epoch is stale."""
        self.attempts = 0
        """How many handlers of ``process`` are running, including those of stale records."""
        self.fetch_bytes = PARTITION_BYTES
        """How much the next fetch asks for."""
        self._forget(offset)

    def move(self, offset: int | None) -> None:
        """Go to an offset, and drop the buffered records. None means that it must be looked up first."""
        self._handed = self.last_handed
        self._start(offset)

    def _start(self, offset: int | None) -> None:
        self._empty(offset, self.uncommitted.skipped)
        self.epoch += 1

        self.hand = 0
        """How many records from the latest read are still in progress."""
        self.claims: dict[object, int] = {}
        """For each earlier task or thread that still has records in progress, the offset of its first such record."""
        self._unhandled: OrderedDict[int, None] = OrderedDict()
        """The offsets of the records that are being handled concurrently."""

    def _forget(self, offset: int | None) -> None:
        self.high_watermark: int | None = None
        self.last_stable_offset: int | None = None
        """The partition's ends, as the latest fetch has told them."""
        self.uncommitted = Uncommitted(offset)
        self._before_seeks: Uncommitted | None = None
        """`uncommitted` as it was before the open transaction's first seek. An abort restores this value."""
        self.waited = range(0)
        """The offsets of a gathered batch that was cut short. Their records have waited once, and don't wait again."""
        self.min_commit = NO_OFFSET
        """The last offset that was sent as a commit. Only a seek allows an automatic commit to be lower."""
        self._origin = offset
        """Where the position was before its offset became unknown."""
        self._start(offset)

    def seek(self, offset: int | None) -> None:
        """Move to an offset, and allow the next commit to be lower than the last. The seek itself commits nothing."""
        self._handed = self.last_handed
        self.min_commit = NO_OFFSET
        if (origin := self.next_offset) is not None:
            self._origin = origin
        if offset is not None:
            self._handed = min(self._handed, offset - 1)
            self.uncommitted = self.uncommitted.after_seek(self._origin, offset, self._handed)
        self._start(offset)

    def seek_for_caller(self, offset: int, *, is_in_transaction: bool) -> None:
        """Carry out the user's seek.

        A seek to just after an unreadable record skips only that record. If the position was rewound after the error,
        the records before the unreadable one are still returned.
        """
        if is_in_transaction and self._before_seeks is None:
            self._before_seeks = self.uncommitted
        unreadable = self.unreadable
        self.unreadable = None
        origin = self.next_offset
        if unreadable is not None and origin is not None and origin < unreadable and offset == unreadable + 1:
            self.uncommitted = self.uncommitted.without(range(unreadable, offset))
            offset = origin
        self.seek(offset)

    def keep_unfinished(self, own_offset: int, offset: int) -> int:
        """Return where a seek to ``offset`` must go if it comes from the handler of the record at ``own_offset``.

        Handlers run concurrently, so earlier records may be unfinished. Those come again, and only the records from
        the handler's own up to ``offset`` are skipped.
        """
        finished = self.finished
        if finished is None or finished >= min(own_offset, offset):
            return offset

        self.move(finished)
        self.uncommitted = self.uncommitted.without(range(own_offset, offset))
        return finished

    def confirm(self, offset: int) -> None:
        """Record that the coordinator has stored this offset."""
        self.committed = offset
        if self.min_commit != offset and (sought := self.next_offset) is not None:  # there was a seek meanwhile
            offset = min(offset, sought)
        self.uncommitted = self.uncommitted.after_commit(offset)
        if self._before_seeks is not None:
            self._before_seeks = self._before_seeks.after_commit(offset)

    def keep_seeks(self) -> None:
        """Make the seeks of a committed transaction permanent."""
        self._before_seeks = None

    def go_back(self) -> bool:
        """Undo the reads and seeks of a transaction that hasn't committed. Returns False if there were none."""
        if not self.has_uncommitted and self._before_seeks is None and self.next_offset == self.uncommitted.start:
            return False
        self.uncommitted = self._before_seeks or self.uncommitted
        self._before_seeks = None
        self._handed = self.min_commit = NO_OFFSET
        self._start(self.uncommitted.start)
        return True

    def reset(self, start_at: int) -> None:
        """Forget an offset that is out of range. The fetcher then looks up the timestamp ``start_at``."""
        self.seek(None)
        self.start_at = start_at
        self.committed = None
        self.until = None

    def begin_topic(self, topic_id: bytes, start_at: int) -> None:
        """Switch to a re-created topic, and forget all offsets of the deleted topic."""
        self.old_topic_id = self.topic_id
        self.topic_id = topic_id
        self.unreadable = None
        self._handed = NO_OFFSET
        self._forget(None)
        self.reset(start_at)

    @property
    def finished(self) -> int | None:
        """The offset up to which all records have been handled."""
        offset = next(iter(self._unhandled)) if self._unhandled else self._offset_at(self.at - self.hand)
        return offset if offset is None else min([offset, *self.claims.values()])

    @property
    def committable(self) -> int | None:
        """The offset to commit now, or None if it is unknown."""
        finished = self.finished
        return None if finished is None or IN_DOUBT in self.holds else max(finished, self.min_commit)

    @property
    def has_uncommitted(self) -> bool:
        """Whether records have been handed out that no commit covers."""
        start = self.uncommitted.start
        return start is not None and self.last_handed >= start

    def put_back(self, count: int) -> None:
        """Put the last records back, so that they are returned again."""
        self.at -= count
        self.hand -= count

    @property
    def is_shared(self) -> bool:
        """Whether its records are being handled concurrently."""
        return bool(self._unhandled)

    @property
    def unfinished_count(self) -> int:
        """How many records from `begin` aren't finished."""
        return len(self._unhandled)

    @property
    def is_in_progress(self) -> bool:
        """Whether records that were handed out haven't been handled yet."""
        return bool(self.hand or self.claims or self._unhandled)

    def claim(self, holder: object) -> None:
        """Keep the latest records in progress for ``holder``, while another task or thread reads on."""
        self.claims[holder] = self.unpacked[self.at - self.hand].offset
        self.hand = 0
        self.unpacked = self.unpacked.copy()  # the holder's iterator sees that the list was replaced, and polls again

    def begin(self, offset: int) -> None:
        """Mark a record as being handled concurrently."""
        self._unhandled[offset] = None

    def finish(self, offset: int) -> None:
        """Mark a record from `begin` as handled. Earlier records may still be in progress."""
        del self._unhandled[offset]

    def pass_on(self, finished: int, following: int) -> None:
        """`finish` one record, and hand out and `begin` the next one."""
        del self._unhandled[finished]
        self._unhandled[following] = None
        self.at += 1

    @property
    def wants_more(self) -> bool:
        """Whether to fetch from this partition now."""
        return self.error is None and not self.holds and self.buffered_bytes < PARTITION_BYTES

    @property
    def is_awaited(self) -> bool:
        """Whether a failed fetch counts as an outage. It doesn't if the user has paused, or the buffer is full."""
        return USER not in self.holds and self.buffered_bytes < PARTITION_BYTES

    @property
    def is_readable(self) -> bool:
        """Whether there may be records to hand out now, or there is an error to raise."""
        return not self.holds and (self.has_records or self.error is not None)

    @property
    def is_drained(self) -> bool:
        """Whether everything that was fetched has been handled."""
        return not self.has_records and not self.is_in_progress

    @property
    def is_amid_batch(self) -> bool:
        """Whether part of the current batch is left, so that no fetch is needed."""
        return self._chunks is not None and not self.holds

    def hand_out(self, max_records: int | None = None) -> list[Record]:
        """Return the next records that have arrived, even if they were stored in several batches."""
        self.unpack_run(max_records or MAX_RUN, MAX_JOINED_BYTES)
        records = self.unpacked[self.at : None if max_records is None else self.at + max_records]
        self.hand = len(records)
        self.at += self.hand
        return records


class Uncommitted(NamedTuple):
    """The records at or after ``start`` are uncommitted, except for the ranges that the caller has skipped.

    An aborted transaction rewinds to them. Only a confirmed commit moves ``start`` past a record that was returned. The
    ranges ascend, and don't overlap.
    """

    start: int | None = None
    skipped: tuple[range, ...] = ()

    def after_commit(self, offset: int) -> Uncommitted:
        """Return the state after this offset has been committed."""
        skipped = [span for span in self.skipped if span.stop > offset]
        if skipped and skipped[0].start <= offset:
            offset = skipped.pop(0).stop
        return Uncommitted(offset, tuple(skipped))

    def after_seek(self, origin: int | None, offset: int, last_returned: int) -> Uncommitted:
        """Return the state after a seek from ``origin`` to ``offset``.

        Seeking forward skips the records in between, and seeking backward cancels all skips at or after ``offset``.
        """
        if self.start is None or origin is None or offset < self.start:
            return Uncommitted(offset)

        if offset < origin:
            before = (range(span.start, min(span.stop, offset)) for span in self.skipped if span.start < offset)
            return Uncommitted(self.start, tuple(before))

        later = tuple(span for span in self.skipped if span.start > offset)
        if last_returned < self.start:
            return Uncommitted(offset, later)

        earlier = tuple(range(span.start, min(span.stop, offset)) for span in self.skipped if span.start < offset)
        return Uncommitted(self.start, earlier + later).without(range(origin, offset))

    def without(self, skip: range) -> Uncommitted:
        """Return the state with this range of offsets skipped too."""
        if not skip:
            return self

        before = [span for span in self.skipped if span.stop < skip.start]
        after = [span for span in self.skipped if span.start > skip.stop]
        touched = [skip, *self.skipped[len(before) : len(self.skipped) - len(after)]]
        joined = range(min(span.start for span in touched), max(span.stop for span in touched))
        return Uncommitted(self.start, (*before, joined, *after)[-MAX_SKIPS:])


def whole_batches(data: memoryview, where: TopicPartition, offset: int) -> Iterator[memoryview]:
    """The batches of a response for this offset, except a truncated last one. Raises Unreadable."""
    at = 0
    while len(data) - at > MAGIC_AT:
        _, length = _PLACE.unpack_from(data, at)
        if data[at + MAGIC_AT] != CURRENT_MAGIC or length < MIN_BATCH_LENGTH:
            raise Unreadable(*where, offset, _not_a_batch(data[at + MAGIC_AT]))
        end = at + LOG_OVERHEAD_BYTES + length
        if end > len(data):
            return
        yield data[at:end]
        at = end


def _end_of(batch: memoryview) -> int:
    return int(_PLACE.unpack_from(batch)[0] + _LAST_DELTA.unpack_from(batch, LAST_DELTA_AT)[0] + 1)


def _used_offsets(batch: memoryview) -> list[range]:
    """The runs of a batch's offsets that have records, and an empty one at its end. All count if it is unreadable."""
    header = parse_header(batch)
    first = header.base_offset
    end = header.last_offset + 1
    if header.record_count >= end - first:
        return [range(first, end)]

    try:
        deltas = [delta for _, _, _, delta, *_ in walk(unpack(batch, MAX_UNPACKED_BYTES)[1], header)]
    except KafkaError:
        return [range(first, end)]
    return [*(range(first + delta, first + delta + 1) for delta in deltas), range(end, end)]


def _not_a_batch(magic: int) -> str:
    if magic < CURRENT_MAGIC:
        return f"the records have the format of Kafka before 0.11 (magic {magic}), which this client can't read"
    return "the batch's header is damaged"
