"""The transactions in one segment's log: which are open, which were aborted, and where readers must stop. No I/O.

The metadata says which transactions are open at a segment's first offset. The rest follows from its batches, so the
leader, the followers and a recovery all get the same result.

A *marker* is the control batch that commits or aborts a transaction. An *abort* is an aborted transaction.
"""

from array import array
from bisect import bisect_left
from collections import deque
from collections.abc import Iterable, Iterator
from operator import attrgetter
from struct import Struct

from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.records.header import BatchHeader
from walrusmq.protocol.records.markers import Marker, read_marker
from walrusmq.protocol.records.scan import CorruptLog, Read
from walrusmq.segments.segment import Abort, OpenTransaction

MAX_OPEN_TRANSACTIONS = 5_000
"""The limit per partition. A rollover lists them all, in one entry of the metadata log."""
BLOCK_ABORTS = 256
"""Aborts are grouped in blocks of this size. A read skips a block whose transactions all began after its range."""
UNKNOWN_EPOCH = -1

_COUNTS = Struct("<QII")  # aborts, open transactions, crossing aborts
_OPEN = Struct("<qhq")
_ABORT = Struct("<qqq")


def marker_at(read: Read, position: int, header: BatchHeader) -> Marker | None:
    """The marker in a batch that a scan has found, or None if it has records. Raises CorruptLog, OSError."""
    if not header.is_control:
        return None
    try:
        return read_marker(read(header.size_bytes, position))
    except KafkaError as error:
        raise CorruptLog(position, f"a control batch that can't be read ({error})") from error


class Aborts:
    """Aborted transactions, in the order of their markers. The list only grows, so `before` is safe on any thread."""

    __slots__ = ("_earliest", "first_offsets", "marker_offsets", "producer_ids")

    def __init__(self, aborts: Iterable[Abort] = ()) -> None:
        self.producer_ids = array("q")
        self.first_offsets = array("q")
        self.marker_offsets = array("q")
        self._earliest = array("q")
        """The lowest first offset of each block."""
        for abort in aborts:
            self.add(abort)

    @classmethod
    def of_columns(cls, producer_ids: array[int], first_offsets: array[int], marker_offsets: array[int]) -> Aborts:
        """Build the list from its three arrays, without copying them."""
        aborts = cls()
        aborts.producer_ids = producer_ids
        aborts.first_offsets = first_offsets
        aborts.marker_offsets = marker_offsets
        starts = range(0, len(first_offsets), BLOCK_ABORTS)
        aborts._earliest.extend(min(first_offsets[at : at + BLOCK_ABORTS]) for at in starts)
        return aborts

    def __len__(self) -> int:
        return len(self.marker_offsets)

    def __iter__(self) -> Iterator[Abort]:
        return map(Abort, self.producer_ids, self.first_offsets, self.marker_offsets, strict=False)

    @property
    def size_bytes(self) -> int:
        """The memory used by the entries."""
        return len(self) * _ABORT.size

    def add(self, abort: Abort) -> None:
        """Add the abort with the latest marker."""
        if len(self) % BLOCK_ABORTS:
            self._earliest[-1] = min(self._earliest[-1], abort.first_offset)
        else:
            self._earliest.append(abort.first_offset)
        self.producer_ids.append(abort.producer_id)
        self.first_offsets.append(abort.first_offset)
        self.marker_offsets.append(abort.marker_offset)

    def before(self, end_offset: int) -> Aborts:
        """Return a copy of the aborts whose marker is before this offset."""
        count = bisect_left(self.marker_offsets, end_offset)
        return Aborts.of_columns(self.producer_ids[:count], self.first_offsets[:count], self.marker_offsets[:count])

    def overlapping(self, offset: int, end_offset: int) -> list[Abort]:
        """Return the aborts that began before `end_offset`, and whose marker is at or after `offset`."""
        found: list[Abort] = []
        first_offsets = self.first_offsets
        count = len(self)
        begin = bisect_left(self.marker_offsets, offset)
        for block in range(begin // BLOCK_ABORTS, len(self._earliest)):
            if self._earliest[block] < end_offset:
                found += [
                    Abort(self.producer_ids[at], first_offsets[at], self.marker_offsets[at])
                    for at in range(max(begin, block * BLOCK_ABORTS), min(count, (block + 1) * BLOCK_ABORTS))
                    if first_offsets[at] < end_offset
                ]
        return found

    def end_of(self, count: int, offset: int) -> int | None:
        """The offset after this many markers, counted from `offset`. None if there are fewer."""
        at = bisect_left(self.marker_offsets, offset) + count - 1
        return self.marker_offsets[at] + 1 if at < len(self) else None


NO_ABORTS = Aborts()
"""Shared by all logs that have none. Nothing is ever added to it."""


class AbortFinder:
    """Finds the aborts of a sealed log, from all its batches in order.

    The log doesn't show where a transaction began if its first records are in an earlier segment, or are gone. Pass
    such aborts as `known`. They are kept only if their markers are still in the log.
    """

    def __init__(self, known: Iterable[Abort]) -> None:
        self._known = {abort.marker_offset: abort.first_offset for abort in known}
        self._first_offsets: dict[int, int] = {}
        self.aborts = Aborts()

    def observe(self, header: BatchHeader, marker: Marker | None) -> None:
        """Process the next batch of the log."""
        if marker is not None:
            first_offset = self._known.get(header.base_offset, self._first_offsets.pop(header.producer_id, None))
            if first_offset is not None and not marker.is_commit:
                self.aborts.add(Abort(header.producer_id, first_offset, header.base_offset))
        elif header.is_transactional:
            self._first_offsets.setdefault(header.producer_id, header.base_offset)


class Transactions:
    """The open and the aborted transactions of an open segment, as they are at the end of its log."""

    __slots__ = ("_ending", "_first_offset", "abort_count", "aborts", "committing", "crossing", "open")

    def __init__(self, first_offset: int, opened: Iterable[OpenTransaction] = ()) -> None:
        self._first_offset = first_offset
        self.open = {transaction.producer_id: transaction for transaction in opened}
        """The open transactions by producer id, the oldest first."""
        self.committing: set[OpenTransaction] | None = None
        """The transactions in doubt whose commit the coordinator has accepted. Only the leader knows them."""
        self.aborts = NO_ABORTS
        """The aborts whose marker is in this log. See `has_all_aborts`."""
        self.abort_count = 0
        self.crossing = NO_ABORTS
        """The subset of `aborts` that began in an earlier segment."""
        self._ending: deque[tuple[int, int, OpenTransaction]] | None = None
        """The ended transactions whose markers may still be above the high watermark.

        Each entry has the marker's offset, the first offset of the oldest transaction that was open then, and the
        transaction itself.
        """

    @property
    def has_all_aborts(self) -> bool:
        """Whether `aborts` is complete.

        After a restart, it isn't until the `.aborts` file has been loaded or rebuilt.
        """
        return len(self.aborts) == self.abort_count

    def still_open(self) -> tuple[OpenTransaction, ...]:
        """Return the transactions that are open at the log's end. They continue in the next segment."""
        return tuple(self.open.values())

    def is_in_doubt(self, producer_id: int) -> bool:
        """See `OpenTransaction.is_in_doubt`."""
        return producer_id in self.open and self.open[producer_id].is_in_doubt

    def may_commit(self, producer_id: int) -> bool:
        """Whether a commit marker of this producer may be written. In doubt, that takes `accept_commit`."""
        return not self.is_in_doubt(producer_id) or self.open[producer_id] in (self.committing or ())

    def accept_commit(self, producer_id: int) -> None:
        """Let the next commit marker end this producer's open transaction, although it is in doubt."""
        self.committing = self.committing or set()
        self.committing.add(self.open[producer_id])

    def write(self, producer_id: int, epoch: int, offset: int) -> None:
        """Record a transactional batch. A producer's first such batch opens its transaction."""
        known = self.open.get(producer_id)
        if known is None:
            self.open[producer_id] = OpenTransaction(producer_id, epoch, offset)
        elif known.epoch != epoch:
            self.open[producer_id] = known._replace(epoch=epoch)

    def end(self, marker: Marker, offset: int, high_watermark: int) -> None:
        """Record a marker. For consumers, the transaction stays open until the high watermark has passed the marker."""
        ended = self.open.get(marker.producer_id)
        if ended is None:
            return

        if offset >= high_watermark:
            self._settle(high_watermark)
            self._ending = self._ending or deque()
            self._ending.append((offset, next(iter(self.open.values())).first_offset, ended))

        del self.open[marker.producer_id]
        if not marker.is_commit:
            abort = Abort(marker.producer_id, ended.first_offset, offset)
            self.aborts = _with(self.aborts, abort)
            self.abort_count += 1
            if ended.first_offset < self._first_offset:
                self.crossing = _with(self.crossing, abort)

    def observe(self, header: BatchHeader, marker: Marker | None) -> None:
        """Process the next batch on a follower or during recovery, where the high watermark doesn't matter."""
        if marker is not None:
            self.end(marker, header.base_offset, header.last_offset + 1)
        elif header.is_transactional:
            self.write(header.producer_id, header.producer_epoch, header.base_offset)

    def first_unstable(self, high_watermark: int) -> int:
        """Return the first offset of the oldest transaction that is open for consumers, or else the high watermark."""
        if self._ending:
            self._settle(high_watermark)
            if self._ending:
                return min(self._ending[0][1], high_watermark)
        if self.open:
            return min(next(iter(self.open.values())).first_offset, high_watermark)
        return high_watermark

    def _settle(self, high_watermark: int) -> None:
        while self._ending and self._ending[0][0] < high_watermark:
            self._ending.popleft()

    def rewind(self, end_offset: int) -> None:
        """Undo the batches at or after this offset, which a failed sync has lost.

        A commit that consumers have seen stays.
        """
        candidates = [
            *self.open.values(),
            *(ended for marker_offset, _, ended in self._ending or () if marker_offset >= end_offset),
        ]

        epochs = {opened.producer_id: opened.epoch for opened in candidates if opened.first_offset < end_offset}
        lost = self.aborts.overlapping(end_offset, 2**63 - 1)
        candidates += [OpenTransaction(key, epochs.get(key, UNKNOWN_EPOCH), first) for key, first, _ in lost]
        candidates.sort(key=attrgetter("first_offset"))

        self.open = {opened.producer_id: opened for opened in candidates if opened.first_offset < end_offset}
        self._ending = deque(ending for ending in self._ending or () if ending[0] < end_offset)
        self.abort_count -= len(lost)
        self.aborts = self.aborts.before(end_offset)
        self.crossing = self.crossing.before(end_offset)

    def encode(self) -> bytes:
        """Encode everything except `aborts`, for a checkpoint. The result is empty for a log without transactions."""
        if not (self.open or self.abort_count):
            return b""
        parts = [_COUNTS.pack(self.abort_count, len(self.open), len(self.crossing))]
        parts += [_OPEN.pack(*transaction) for transaction in self.open.values()]
        parts += [_ABORT.pack(*abort) for abort in self.crossing]
        return b"".join(parts)

    @classmethod
    def decode(cls, first_offset: int, data: bytes) -> Transactions:
        """The reverse of `encode`. The checksum of its file has already been verified."""
        if not data:
            return cls(first_offset)
        abort_count, open_count, crossing_count = _COUNTS.unpack_from(data)
        middle = _COUNTS.size + open_count * _OPEN.size
        decoded = cls(first_offset, map(OpenTransaction._make, _OPEN.iter_unpack(data[_COUNTS.size : middle])))
        decoded.abort_count = abort_count
        if crossing_count:
            decoded.crossing = Aborts(map(Abort._make, _ABORT.iter_unpack(data[middle:])))
        return decoded


def _with(aborts: Aborts, abort: Abort) -> Aborts:
    aborts = Aborts() if aborts is NO_ABORTS else aborts
    aborts.add(abort)
    return aborts
