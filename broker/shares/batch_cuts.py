"""Cuts the records that a share consumer has acquired out of a large batch, so that it isn't sent the whole batch."""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Hashable

from walrusmq.protocol.errors import InvalidRecord, KafkaError
from walrusmq.protocol.records.compression import Codec
from walrusmq.protocol.records.header import BatchHeader
from walrusmq.protocol.records.record_bytes import pack, unpack
from walrusmq.protocol.records.varints import read_varint
from walrusmq.runtime.limits.bounded_dict import BoundedDict

#: A batch below both sizes is sent whole: that costs less than cutting it.
MIN_BYTES = 4096
MIN_RECORDS = 64
#: A batch that decompresses to more than this is sent whole too, since cutting it would block the event loop.
MAX_BYTES = 1 << 21
#: The limit on records that one fetch parses. Each takes about a microsecond.
RECORDS_PER_FETCH = 4000
#: The limit on the unpacked batches that a node keeps.
MAX_KEPT_BYTES = 1 << 25
#: The memory for a kept batch without its records.
BATCH_BYTES = 2000
#: A batch with more unused offsets is *sparse*. Its gaps are skipped, since they would take many fetches.
MAX_UNUSED_OFFSETS = 4000
#: The limit on the records of a sparse batch that one fetch gets. Each may need a run of its own.
MAX_SPARSE_RECORDS = 200


def is_sparse(header: BatchHeader) -> bool:
    """Whether a batch has so many offsets without a record that it pays to find them."""
    return header.last_offset_delta - header.record_count >= MAX_UNUSED_OFFSETS


class _Unpacked:
    """A batch's decompressed records, and the positions of those that have been parsed so far."""

    def __init__(self, batch: bytes) -> None:
        """Decompress the batch. Raises KafkaError."""
        self._header, self._records = unpack(batch, MAX_BYTES)
        self._deltas = array("i")
        self._starts = array("i", [0])
        self.size_bytes = 2 * len(self._records)
        """The memory used: the records, and as much again for their positions."""

    def cut(self, first_offset: int, last_offset: int) -> bytes | None:
        """A batch with the records of these offsets. Raises InvalidRecord.

        Returns None if there are none, or if reaching them takes more than `RECORDS_PER_FETCH` steps. The next call
        continues from where this one stopped.
        """
        header = self._header
        deltas = self._deltas
        starts = self._starts
        last_delta = last_offset - header.base_offset

        if not self._parse_to(last_delta):
            return None

        first = bisect_left(deltas, first_offset - header.base_offset)
        end = bisect_right(deltas, last_delta)
        records = self._records[starts[first] : starts[end]]
        return bytes(pack(header._replace(record_count=end - first), records, Codec.NONE)) if records else None

    def find_offsets(self, first_offset: int) -> list[int]:
        """The offsets of the next few records. The batch's end follows the last. Raises InvalidRecord.

        The list is empty if reaching them takes more than `RECORDS_PER_FETCH` steps.
        """
        base_offset = self._header.base_offset
        if not self._parse_to(first_offset - base_offset):
            return []

        first = bisect_left(self._deltas, first_offset - base_offset)
        while len(self._deltas) < first + MAX_SPARSE_RECORDS and not self._is_all_parsed:
            self._parse_next()

        offsets = [base_offset + delta for delta in self._deltas[first : first + MAX_SPARSE_RECORDS]]
        return offsets if len(offsets) == MAX_SPARSE_RECORDS else [*offsets, self._header.last_offset + 1]

    @property
    def _is_all_parsed(self) -> bool:
        return self._starts[-1] >= len(self._records)

    def _parse_to(self, delta: int) -> bool:
        """Parse up to the first record at or after an offset delta. Returns False if that takes too many steps."""
        deltas = self._deltas
        starts = self._starts
        looks_left = RECORDS_PER_FETCH

        while starts[-1] < len(self._records) and (not deltas or deltas[-1] < delta):
            if not looks_left:
                return False
            self._parse_next()
            looks_left -= 1
        return True

    def _parse_next(self) -> None:
        """Find the next record's offset and end. Its headers aren't parsed, since there may be very many."""
        records = self._records
        deltas = self._deltas
        try:
            length, at = read_varint(records, self._starts[-1])
            delta, after = read_varint(records, read_varint(records, at + 1)[1])  # after attributes and timestamp
        except IndexError:
            raise InvalidRecord("the last record is truncated") from None
        is_in_order = (deltas[-1] if deltas else -1) < delta <= self._header.last_offset_delta
        if not (is_in_order and after < at + length <= len(records)):
            raise InvalidRecord(f"record {len(deltas)} has a wrong length or number")
        deltas.append(delta)
        self._starts.append(at + length)


class BatchCuts:
    """Builds small batches from a few records of a large batch. There is one instance per node.

    A cut keeps the batch's header with its range of offsets, like a batch that compaction has thinned out. The batches
    that were cut last stay unpacked, since the next fetch takes their next records.
    """

    def __init__(self) -> None:
        self._kept: BoundedDict[Hashable, _Unpacked | None] = BoundedDict(MAX_KEPT_BYTES, size_of=_bytes_of)
        """The recently cut batches, least recently used first. The value is None for a batch that can't be cut."""

    def cut(
        self, partition_key: Hashable, header: BatchHeader, read: Callable[[], bytes], first: int, last: int
    ) -> bytes | None:
        """An uncompressed batch with the records of these offsets, or None if the whole batch is to be sent.

        A batch that can't be parsed is sent whole too, so that the client reports what is wrong with it.
        """
        is_small = header.size_bytes < MIN_BYTES and header.record_count < MIN_RECORDS
        if is_small or (2 * (last + 1 - first) > header.record_count and not is_sparse(header)):
            return None
        return self._use(partition_key, header, read, lambda unpacked: unpacked.cut(first, last))

    def find_offsets(
        self, partition_key: Hashable, header: BatchHeader, read: Callable[[], bytes], first: int
    ) -> list[int]:
        """See `_Unpacked.find_offsets`. The list is also empty for a batch that is too large, or can't be parsed."""
        return self._use(partition_key, header, read, lambda unpacked: unpacked.find_offsets(first)) or []

    def _use[T](
        self, partition_key: Hashable, header: BatchHeader, read: Callable[[], bytes], work: Callable[[_Unpacked], T]
    ) -> T | None:
        if header.size_bytes > MAX_BYTES:
            return None

        key = partition_key, header.base_offset, header.crc
        try:
            if key not in self._kept:
                self._kept[key] = _Unpacked(read())
            unpacked = self._kept.use(key)
            return None if unpacked is None else work(unpacked)
        except KafkaError:
            self._kept[key] = None
            return None


def _bytes_of(unpacked: _Unpacked | None) -> int:
    return BATCH_BYTES + (0 if unpacked is None else unpacked.size_bytes)
