"""Works on this node's files of sealed segments: measures and verifies them, and saves what a cut would lose."""

import asyncio
import errno
import logging
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.repair.segment_names import SegmentName, find_sealed, name_of
from walrusmq.protocol.errors import CorruptMessage, KafkaStorageError
from walrusmq.runtime.work.background import BackgroundPool
from walrusmq.segments.log.partition_folder import LOG, PartitionFolder
from walrusmq.segments.sealed.local_segments import LocalSegment
from walrusmq.segments.sealed.replica_files import SealedReplica, first_epoch_in, first_offsets_in, set_aside_surplus
from walrusmq.segments.segment import merged_over

if TYPE_CHECKING:
    from walrusmq.segments.store import SegmentStore

logger = logging.getLogger("walrusmq.repair")


THREADS = 8
"""Several threads work on files, so that small segments share the disk's syncs, and don't wait for large ones."""


class LocalReplicas:
    """All work on one segment's files runs on one thread, in order."""

    def __init__(self, image: ClusterImage, store: SegmentStore) -> None:
        self._image = image
        self._store = store
        self._threads = BackgroundPool("walrus-copies", THREADS)

    async def stop(self) -> None:
        """End the threads."""
        await self._threads.stop()

    def run[T](self, name: SegmentName, work: Callable[[], T]) -> asyncio.Future[T]:
        """Work on a segment's files on a thread, after all earlier work on them."""
        return self._threads.of(name.partition + name.segment_id).run(work)

    def folder_of(self, held: LocalSegment) -> PartitionFolder:
        return self._store.folder_of(held.topic, held.topic_id, held.index)

    def register_folder(self, held: LocalSegment) -> None:
        """Tell the store that a transfer may have created the partition's folder.

        The folder is removed if the topic was deleted.
        """
        self._store.folders.register_folder(held.topic_id, held.index)
        if held.topic_id in self._image.deleted_topics:
            self._store.remove(held.topic_id, held.index)

    async def size_of(self, held: LocalSegment) -> int:
        """Return the size of the local log, or 0 if it is missing. Raises KafkaStorageError."""
        path = self.folder_of(held).log_of(held.segment)
        try:
            return await self.run(name_of(held), partial(self._store.files.size_of, path)) or 0
        except OSError as error:
            raise KafkaStorageError(str(error)) from error

    async def verify_replica(self, held: LocalSegment) -> SealedReplica:
        """Read all of this node's replica. Raises CorruptMessage, OSError."""
        replica = SealedReplica(self._store.files, self.folder_of(held), held.segment)
        while not replica.is_whole:
            if (corruption := await self.run(name_of(held), replica.check)) is not None:
                raise CorruptMessage(corruption)
        return replica

    async def was_repaired(self, held: LocalSegment) -> bool:
        """Verify this node's replica. Returns True if it is corrupt and a repair will follow. Raises OSError."""
        try:
            await self.verify_replica(held)
        except CorruptMessage as corruption:
            return self._store.resources.report_corruption(self.folder_of(held), held.segment, str(corruption))
        return False

    async def set_aside_surplus(self, name: SegmentName) -> None:
        """Save a log's batches beyond its sealed end, before the log is truncated or removed. Raises OSError.

        This applies only after a failover in which all answering replicas had restarted. Their disks may have lost
        acknowledged records, which this replica still has.
        """
        topic = self._image.topics.get(name.topic_id)
        if topic is None or name.segment_id > topic.partitions[name.partition].unwitnessed_id:
            return

        partition = topic.partitions[name.partition]
        current = find_sealed(self._image, name)
        later = partition.segment_after(name.segment_id)
        end_offset = later.first_offset if current is None else current.segment.end_offset

        folder = self._store.folder_of(topic.name, topic.id, name.partition)
        files = self._store.files
        path = folder.file(name.segment_id, LOG)
        size = await self.run(name, partial(files.size_of, path))
        sealed_bytes = 0 if current is None or current.segment.generation else current.segment.size_bytes
        if not size or size <= sealed_bytes:
            return

        if (whole := merged_over(partition.sealed, name.segment_id)) is not None:  # the failover ended its epoch
            epoch = await self.run(name, partial(first_epoch_in, files, path))
            end_offset = next((span.first_offset for span in whole.epochs if span.epoch > epoch), whole.end_offset)

        try:
            await self.run(name, partial(set_aside_surplus, files, folder, name.segment_id, end_offset, sealed_bytes))
        except OSError as error:
            if error.errno != errno.ENOSPC or end_offset > partition.log_start_offset:
                raise

            offsets = await self.run(name, partial(first_offsets_in, files, path))
            if not offsets or offsets[-1] >= partition.log_start_offset:  # it was sealed empty: nothing is deleted
                raise

            logger.error(
                "%s (%s) is removed to free the full disk, since its records are deleted. It also has records from "
                "offset %d on, and there is no room to set them aside. They were never acknowledged, unless the "
                "other nodes' disks have lost them",
                path,
                topic.name,
                end_offset,
            )
