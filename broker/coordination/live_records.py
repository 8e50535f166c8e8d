"""Compacts a coordinator's records in memory, and packs the result for ``snapshots.py``. It has no I/O."""

from collections.abc import Iterator
from struct import Struct

from walrusmq.broker.coordination.effects import NO_PRODUCER_ID
from walrusmq.protocol.records.markers import Marker
from walrusmq.runtime.timing.time_slicer import Steps

_ENTRY = Struct(">qqii")
"""The header of a packed record: its offset, producer id, key size and value size. The key and the value follow."""


class LiveRecords:
    """The latest record of each key, and the records of open transactions. Records must be added in log order.

    Replaying these gives a shard the same state as replaying the whole log. They are never decoded here.
    """

    def __init__(self) -> None:
        self._by_offset: dict[int, tuple[bytes, bytes, int]] = {}
        """Key, value and producer id, in log order."""
        self._latest: dict[bytes, int] = {}
        """The offset of each key's latest record that is in no open transaction."""
        self._pending: dict[int, dict[bytes, int]] = {}
        """For each open transaction, by producer id: the offset of each key's latest record."""
        self._producers: dict[bytes, set[int]] = {}
        """For each key, the producer ids of the open transactions that have written it."""

    def __iter__(self) -> Iterator[tuple[int, bytes, bytes, int]]:
        """Offset, key, value and producer id, in log order. Only an open transaction's records have a producer id."""
        return ((offset, *entry) for offset, entry in self._by_offset.items())

    def add(self, offset: int, key: bytes, value: bytes | None, producer_id: int) -> None:
        """Add a record. A tombstone (a record without a value) deletes its key, in open transactions too."""
        if value is None:
            self._by_offset.pop(self._latest.pop(key, -1), None)
            for pending_id in self._producers.pop(key, ()):
                del self._by_offset[self._pending[pending_id].pop(key)]
            return

        latest = self._latest
        if producer_id != NO_PRODUCER_ID:
            latest = self._pending.setdefault(producer_id, {})
            self._producers.setdefault(key, set()).add(producer_id)

        self._by_offset.pop(latest.get(key, -1), None)
        latest[key] = offset
        self._by_offset[offset] = key, value, producer_id

    def end_transaction(self, marker: Marker) -> Steps[None]:
        """Apply a commit or abort marker.

        If two transactions commit the same key, the record with the higher offset wins.
        """
        for key, offset in self._pending.pop(marker.producer_id, {}).items():
            self._producers[key].remove(marker.producer_id)
            if not self._producers[key]:
                del self._producers[key]
            if marker.is_commit and offset > self._latest.get(key, -1):
                self._by_offset.pop(self._latest.get(key, -1), None)
                self._latest[key] = offset
                self._by_offset[offset] = key, self._by_offset[offset][1], NO_PRODUCER_ID
            else:
                del self._by_offset[offset]
            yield

    def pack_parts(self, part_bytes: int) -> Steps[list[bytes]]:
        """All records, cut into parts of at most this size. There is at least one part."""
        parts = []
        rest = bytearray()
        for offset, key, value, producer_id in self:
            rest += _ENTRY.pack(offset, producer_id, len(key), len(value)) + key + value
            while len(rest) > part_bytes:
                parts.append(bytes(rest[:part_bytes]))
                del rest[:part_bytes]
            yield
        return [*parts, bytes(rest)]

    def add_packed(self, parts: list[bytes]) -> Steps[None]:
        """Add what `pack_parts` has returned."""
        rest = b""
        for part in parts:
            data = rest + part
            at = 0
            while at + _ENTRY.size <= len(data):
                offset, producer_id, key_bytes, value_bytes = _ENTRY.unpack_from(data, at)
                value_at = at + _ENTRY.size + key_bytes
                if value_at + value_bytes > len(data):
                    break

                key = data[at + _ENTRY.size : value_at]
                value = data[value_at : value_at + value_bytes]
                self.add(offset, key, value, producer_id)
                at = value_at + value_bytes
                yield
            rest = data[at:]

        assert not rest, "the parts of a snapshot end with a record"
