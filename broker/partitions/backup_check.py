"""Refuses to start on a backup that lacks records, before the start gives them up.

A backup lacks records if it was copied in part, so slowly that files vanished, or ``topics/`` before ``metadata/``.
The metadata says which sealed segments it must have, and ``log_ends`` how long the open ones must be.

In a cluster, a node learns its metadata only from the others, and that may be newer than its backup. So it checks only
the open segments here. Its `Inventory` reports and repairs the sealed ones.
"""

import logging
from functools import partial
from typing import TYPE_CHECKING

from walrusmq.broker.data_folder import IncompleteBackup
from walrusmq.segments.chain import find_retention_start
from walrusmq.segments.log.partition_folder import folder_name
from walrusmq.segments.restarts.log_ends import LogEnd, read_log_ends
from walrusmq.segments.restarts.missing_logs import BackupFolder

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image import TopicImage
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.partitions.led_partitions import LedPartitions
    from walrusmq.segments.segment import PartitionKey, SealedSegment
    from walrusmq.segments.store import SegmentStore

logger = logging.getLogger("walrusmq.partitions")

MAX_LOGGED = 100
MAX_NAMED = 3
"""How many losses the log lists, and how many the refusal names."""


class BackupCheck:
    """Compares a copied data folder with its own metadata. It runs before the node registers."""

    def __init__(self, parts: NodeParts, store: SegmentStore, led: LedPartitions) -> None:
        self._parts = parts
        self._store = store
        self._led = led

    async def run(self, *, may_go_on: bool) -> None:
        """Log what is missing. Raises IncompleteBackup unless the node ``may_go_on`` without it, and OSError."""
        ends = await self._store.background.run(partial(read_log_ends, self._store.files, self._store.folder))
        losses = []
        if self._parts.proposer.log.is_alone:
            for topic, index, _ in list(self._parts.image.partitions()):
                losses += await self._check_partition(topic, index, ends.get((topic.id, index)))
        else:
            for key, end in ends.items():
                losses += await self._check_open_log(key, end)

        for loss in losses[:MAX_LOGGED]:
            logger.error("the backup is incomplete: %s", loss)
        if len(losses) > MAX_LOGGED:
            logger.error("the backup is incomplete in %d more places", len(losses) - MAX_LOGGED)

        if losses and not may_go_on:
            more = f", and {len(losses) - MAX_NAMED} more" if len(losses) > MAX_NAMED else ""
            raise IncompleteBackup(
                f"{self._store.folder} is an incomplete backup: {'; '.join(losses[:MAX_NAMED])}{more}. It was copied "
                "in part, so slowly that files vanished, or topics/ before metadata/. Copy it again, or use another "
                "backup. To start without what is missing, set allow.incomplete.backup=true"
            )

    async def _check_partition(self, topic: TopicImage, index: int, end: LogEnd | None) -> list[str]:
        partition = self._parts.image.partition(topic.id, index)
        if not (partition.sealed or end):
            return []

        folder = await self._list((topic.id, index))
        now_ms = self._parts.clock.now_ms()

        async def written_ms(_: SealedSegment) -> int:
            return now_ms

        # Retention goes on while a backup is copied. What it would delete now isn't missed.
        config = self._led.log_config(topic)
        later_bytes = folder.bytes_from(partition.open.id)
        start = partition.log_start_offset
        start = await find_retention_start(partition.sealed, now_ms, config, later_bytes, start, written_ms) or start

        known: list[SealedSegment | LogEnd] = [
            segment
            for segment in partition.sealed
            if segment.end_offset > start and self._store.holds(segment) and not segment.stored_key
        ]
        if end is not None and end.id >= partition.open.id and end.end_offset > start:
            known.append(end)

        missing = await self._store.background.run(partial(folder.find_missing, known, partition.open.id))
        return [f"{topic.name}-{index} lacks {what}" for what in missing]

    async def _check_open_log(self, key: PartitionKey, end: LogEnd) -> list[str]:
        folder = await self._list(key)
        missing = await self._store.background.run(partial(folder.find_missing, [end], None))
        return [f"this node's replica in topics/{folder_name(*key)} lacks {what}" for what in missing]

    async def _list(self, key: PartitionKey) -> BackupFolder:
        return await self._store.background.run(
            partial(BackupFolder, self._store.files, self._store.folder_of("", *key))
        )
