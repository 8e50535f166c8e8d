"""A model of a compacted topic: it must keep at least the last acknowledged or read value of each key."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from walrusmq.protocol.records.batch import Record


class Content(NamedTuple):
    """The fields that identify a record within a test."""

    key: bytes | None
    value: bytes | None
    timestamp: int


def content_of(record: Record) -> Content:
    return Content(record.key, record.value, record.timestamp)


class CompactedModel:
    """Records are identified by key, value and timestamp, so a test must make that combination unique."""

    def __init__(self) -> None:
        self._sent: dict[Content, int] = {}
        """Each record's position in send order."""
        self._safe: dict[int, Content] = {}
        """The records that were ever acknowledged or read, by offset."""
        self._doubtful: set[Content] = set()
        """Tombstones that were sent but never seen. Each may have been stored and may have deleted its key."""

    def sent(self, record: Record) -> None:
        """Note that the record may be in the log from now on."""
        content = content_of(record)
        self._sent[content] = len(self._sent)
        if record.value is None:
            self._doubtful.add(content)

    def acknowledged(self, base_offset: int, records: Sequence[Record]) -> None:
        """Mark these records as safe, at consecutive offsets."""
        for offset, record in enumerate(records, base_offset):
            self._safe[offset] = content_of(record)
            self._doubtful.discard(content_of(record))

    def check(self, found: Iterable[Record]) -> set[bytes | None]:
        """Check a read of the whole log against the model. The records read are safe from now on.

        Returns the keys for which the reader saw an old value but missed the later tombstone. That can happen if the
        tombstone expired (``delete.retention.ms``) during the read. A reader that starts later sees neither.
        """
        offsets: list[int] = []
        newest: dict[bytes | None, int] = {}
        for record in found:
            content = content_of(record)
            offsets.append(record.offset)
            newest[record.key] = record.offset
            assert content in self._sent, f"never sent: {record}"
            assert self._safe.setdefault(record.offset, content) == content, f"offset {record.offset} holds another"
            self._doubtful.discard(content)
        assert offsets == sorted(set(offsets)), "offsets grow"
        missed = set()
        for key, offset in self.newest().items():
            seen, last = newest.get(key, -1), self._safe[offset]
            if seen < offset:
                assert last.value is None or self._may_be_deleted(last), f"{last}, the last of its key, is lost"
                if seen >= 0:
                    missed.add(key)
        return missed

    def _may_be_deleted(self, content: Content) -> bool:
        """Whether a later tombstone for its key was sent with an unknown outcome."""
        sent = self._sent[content]
        return any(self._sent[each] > sent for each in self._doubtful if each.key == content.key)

    def offsets(self) -> dict[bytes | None, list[int]]:
        """The offsets of each key's safe records."""
        found: dict[bytes | None, list[int]] = {}
        for offset, content in self._safe.items():
            found.setdefault(content.key, []).append(offset)
        return found

    def newest(self) -> dict[bytes | None, int]:
        """The offset of each key's last safe record."""
        return {content.key: offset for offset, content in sorted(self._safe.items())}
