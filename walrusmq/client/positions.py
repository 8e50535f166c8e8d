"""A consumer's position in each partition, and its buffered records. No I/O and no clock."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from struct import Struct

from walrusmq.client.decoding import decode_records
from walrusmq.client.errors import ClientError, Unreadable
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.records import Record
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.records.header import HEADER_BYTES
from walrusmq.protocol.records.legacy import LOG_OVERHEAD_BYTES
from walrusmq.protocol.records.record_bytes import unpack

PARTITION_BYTES = 1 << 20
"""A partition isn't fetched while this much of it is unread."""
MAX_UNPACKED_BYTES = 256 << 20
"""The limit for one batch. No broker accepts one that needs more."""

USER, GROUP = "user", "group"

_PLACE = Struct(">qi")
"""Base offset and length, which every batch begins with."""
_LAST_DELTA = Struct(">i")
LAST_DELTA_AT = 23


class Position:
    """One partition: how far it has been read, and the records that come next."""

    __slots__ = (
        "_after",
        "_batches",
        "_chunks",
        "_handled",
        "_header",
        "_unhandled",
        "at",
        "buffered_bytes",
        "end",
        "error",
        "fetched",
        "hand",
        "holds",
        "topic_id",
        "unpacked",
        "where",
    )

    def __init__(self, where: TopicPartition) -> None:
        self.where = where
        self.topic_id: bytes | None = None
        """Which topic of this name the offsets belong to, once that is known."""
        self.holds: set[str] = set()
        """Who has paused the partition: USER, GROUP, or both. Neither can lift the other's pause."""
        self.end = -1
        """The offset after the last readable record, as last reported by the leader, or -1 if unknown."""
        self.move(None)

    def __repr__(self) -> str:
        return str(self.where)

    def move(self, offset: int | None) -> None:
        """Seek to an offset, and drop the buffered records. None means that it must be looked up first."""
        self.fetched = offset
        """The next offset to fetch."""
        self.buffered_bytes = 0
        self.at = 0
        """How many of the unpacked records have been handed out."""
        self.hand = 0
        """How many of the records handed out last are still being handled."""
        self.error: ClientError | None = None
        """The error that blocks this partition until the next seek."""
        self.unpacked: list[Record] = []
        self._unhandled: deque[int] = deque()
        self._handled: set[int] = set()
        self._after = offset
        self._batches: deque[memoryview] = deque()
        self._chunks: Iterator[list[Record]] | None = None
        """The rest of the batch that is being unpacked."""

    @property
    def next_offset(self) -> int | None:
        """The offset of the next record to hand out."""
        return self._offset_at(self.at)

    @property
    def finished(self) -> int | None:
        """The offset up to which all records have been handled."""
        if self._unhandled:
            return self._unhandled[0]
        return self._offset_at(self.at - self.hand)

    @property
    def committable(self) -> int | None:
        """What a manual commit stores. It includes the loop's record, but none that `process` is still working on."""
        return self._unhandled[0] if self._unhandled else self.next_offset

    def take_back(self, count: int) -> None:
        """Put the last records back, so that they are returned again."""
        self.at -= count
        self.hand -= count

    def _offset_at(self, index: int) -> int | None:
        return self.unpacked[index].offset if index < len(self.unpacked) else self._after

    @property
    def is_in_hand(self) -> bool:
        """Whether records that were handed out haven't been handled yet."""
        return self.hand > 0 or bool(self._unhandled)

    def begin(self, offset: int) -> None:
        """Mark a record as being handled concurrently."""
        self._unhandled.append(offset)

    def finish(self, offset: int) -> None:
        """A record has been handled, perhaps before earlier ones."""
        if self._unhandled and self._unhandled[0] <= offset <= self._unhandled[-1]:  # otherwise there was a seek
            self._handled.add(offset)
        while self._unhandled and self._unhandled[0] in self._handled:
            self._handled.remove(self._unhandled.popleft())

    @property
    def wants_more(self) -> bool:
        """Whether to fetch from this partition now."""
        return (
            self.fetched is not None and self.error is None and not self.holds and self.buffered_bytes < PARTITION_BYTES
        )

    @property
    def is_readable(self) -> bool:
        """Whether there are records to hand out now, batches that may hold some, or an error to raise."""
        has_more = self.at < len(self.unpacked) or self._chunks is not None or bool(self._batches)
        return not self.holds and (has_more or self.error is not None)

    @property
    def is_amid_batch(self) -> bool:
        """Whether part of the current batch is left, so that no fetch is needed."""
        return self._chunks is not None and not self.holds

    def take(self, data: memoryview) -> None:
        """Buffer whole batches as a leader sent them. The last one may be truncated."""
        at = 0
        while len(data) - at >= HEADER_BYTES:
            base_offset, length = _PLACE.unpack_from(data, at)
            end = at + LOG_OVERHEAD_BYTES + length
            if length < 0 or end > len(data):
                break
            self._batches.append(data[at:end])
            self.buffered_bytes += end - at
            self.fetched = base_offset + _LAST_DELTA.unpack_from(data, at + LAST_DELTA_AT)[0] + 1
            at = end

    def records(self) -> list[Record]:
        """The unpacked records, of which ``at`` have been handed out. Unpacks the next ones if none are left.

        If an error blocks the partition, every call raises it until the next seek.
        """
        if self.error is not None:
            raise self.error
        while self.at >= len(self.unpacked) and (self._chunks is not None or self._batches):
            try:
                self._unpack_more()
            except KafkaError as error:
                assert self._after is not None
                self.error = Unreadable(*self.where, self._after, str(error))
                raise self.error from None
        return self.unpacked

    def _unpack_more(self) -> None:
        """Unpack the next records, or move to the next batch."""
        if self._chunks is None:
            batch = self._batches.popleft()
            self.buffered_bytes -= len(batch)
            self._header, body = unpack(batch, MAX_UNPACKED_BYTES)
            self._chunks = iter(()) if self._header.is_control else decode_records(*self.where, self._header, body)
        records = next(self._chunks, None)
        start = self._after
        assert start is not None
        if records is None:
            self._chunks, records = None, []
            self._after = max(start, self._header.last_offset + 1)
        else:
            self._after = max(start, records[-1].offset + 1)
            if records[0].offset < start:
                records = [record for record in records if record.offset >= start]
        self.unpacked, self.at, self.hand = records, 0, 0

    def hand_out(self, max_records: int | None = None) -> list[Record]:
        """Return the next unpacked records."""
        records = self.records()
        if max_records is not None or self.at:
            records = records[self.at : None if max_records is None else self.at + max_records]
        self.hand = len(records)
        self.at += self.hand
        return records
