"""Reads what the object store has of a sealed segment, for a transfer or a salvage."""

from functools import partial
from typing import Protocol

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.tails import Tail, of_segment
from walrusmq.broker.repair.local_replicas import LocalReplicas
from walrusmq.broker.repair.segment_names import name_of
from walrusmq.protocol.errors import KafkaStorageError
from walrusmq.runtime.disk.files import Files
from walrusmq.segments.sealed.local_segments import LocalSegment
from walrusmq.segments.sealed.replica_files import SealedReplica
from walrusmq.segments.segment import SealedSegment


class StoredLogs(Protocol):
    """The logs in the object store. All calls may raise KafkaError."""

    async def read_log(self, segment: SealedSegment, position: int) -> bytes:
        """The next part of the log. Empty if the object ends too soon."""

    async def is_intact(self, segment: SealedSegment) -> bool:
        """Verify the whole object now. A missing or corrupt object gets repaired, possibly from a local file."""

    async def written_ms(self, segment: SealedSegment) -> int:
        """When the log's file was written."""


class StoredReplicas:
    """Treats a segment's object, or else its tails, as one more replica."""

    def __init__(self, image: ClusterImage, files: Files, local: LocalReplicas) -> None:
        self._image = image
        self._files = files
        self._local = local
        self._logs: StoredLogs | None = None

    def use(self, logs: StoredLogs) -> None:
        """Connect the object store. It depends on the repair services, so it is built later."""
        self._logs = logs

    def objects_of(self, held: LocalSegment) -> list[tuple[int, SealedSegment]]:
        """What the object store has of a log, each with its first byte: the whole, or else its tails."""
        if held.segment.stored_key:
            return [(0, held.segment)]
        return [(tail.position, tail.as_segment()) for tail in self.tails_of(held) if tail.stored_key]

    def tails_of(self, held: LocalSegment) -> list[Tail]:
        """The log's tails, including the lost ones. There are none for a node without an object store."""
        topic = self._image.topics.get(held.topic_id)
        if held.segment.generation or topic is None or self._logs is None:
            return []
        return of_segment(topic.partitions[held.index].tails, held.segment.id)

    async def read(self, held: LocalSegment, position: int) -> bytes:
        """The next part of the log. Empty if no object has this position. Raises KafkaError."""
        for start, stored in self.objects_of(held):
            if start <= position < start + stored.size_bytes:
                return await self._require_store().read_log(stored, position - start)
        return b""

    async def written_ms(self, segment: SealedSegment) -> int:
        """When the log's file was written, or -1 if only its tails are stored. Raises KafkaError."""
        return await self._require_store().written_ms(segment) if segment.stored_key else -1

    async def is_intact(self, segment: SealedSegment) -> bool:
        """See `StoredLogs.is_intact`. False for a node without an object store."""
        return self._logs is not None and await self._logs.is_intact(segment)

    async def download_rest(self, held: LocalSegment) -> int:
        """Before a salvage, append what the object store has beyond the end of this node's log, without verifying it.

        A lost tail leaves a hole. Returns the log's size. Raises KafkaError, OSError.
        """
        replica = SealedReplica(self._files, self._local.folder_of(held), held.segment)
        size = await self._local.size_of(held)
        for start, stored in self.objects_of(held):
            while (position := max(size, start)) < start + stored.size_bytes:
                if not (data := await self._require_store().read_log(stored, position - start)):
                    break
                if position and not size:
                    await self._local.run(name_of(held), partial(replica.write_unverified, 0, b""))
                await self._local.run(name_of(held), partial(replica.write_unverified, position, data))
                size = position + len(data)
        return size

    def _require_store(self) -> StoredLogs:
        if self._logs is None:
            raise KafkaStorageError("this node has no remote.storage.url")
        return self._logs
