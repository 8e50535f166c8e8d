"""Uploads the new bytes of open segments as *tails*, so that a quiet partition needs no seal to be safe.

A tail is an object like a segment's. It has only verified batches that are acknowledged, and can't be lost in a crash.
One command records the tails of many partitions. ``backlog`` decides when a tail is due, and seals a segment instead if
that doesn't work.
"""

import asyncio
import logging
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import takewhile
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.commands import MAX_BATCHED, NewTail, RecordTails
from walrusmq.broker.metadata.store_claim import is_in_folder, tail_key
from walrusmq.broker.metadata.tails import Tail, command_tail, count_tails_to_keep, of_segment
from walrusmq.broker.object_store.bucket import StoreError, UnreadableCopy
from walrusmq.broker.object_store.objects import LogBlocks
from walrusmq.broker.object_store.turns import random_name
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.records.scan import CorruptLog
from walrusmq.runtime.disk.whole_files import read_exactly
from walrusmq.runtime.timing.time_slicer import batches
from walrusmq.runtime.work.background import Background, Pace
from walrusmq.runtime.work.work_queue import WorkQueue
from walrusmq.segments.log.scanner import LogPlace, scan_log
from walrusmq.segments.log.transactions import Transactions, marker_at
from walrusmq.segments.segment import NO_TIMESTAMP

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image import ClusterImage
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.object_store.claim import Claim
    from walrusmq.broker.object_store.health import Health
    from walrusmq.broker.object_store.uploads import Uploads
    from walrusmq.runtime.disk.files import Files
    from walrusmq.segments.leader.partition import Partition
    from walrusmq.segments.log.open_log import OpenLog

logger = logging.getLogger("walrusmq.store")

MAX_CONCURRENT_SMALL = 16
MAX_CONCURRENT_LARGE = 2
LARGE_BYTES = 1 << 20
"""The limits on parallel uploads, which keep their memory below 50 MB."""
LINGER_S = 1.0
"""How long an uploaded tail waits for those that are under way, so that they share a command."""
MAX_LISTED = 20_000
"""How many transactions and aborts one command lists. An entry of the metadata log may have 1 MB."""
OPERATION = "take the newest records"  # in reports, this follows "the object store can't"


def usable_tails(image: ClusterImage, partition: Partition) -> list[Tail]:
    """The open segment's tails, up to the first that is lost, or is in another cluster's folder."""
    tails = of_segment(image.partition(partition.topic_id, partition.index).tails, partition.log.segment.id)
    return list(takewhile(lambda tail: is_in_folder(tail.stored_key, image.store.folder), tails))


def describe_tail(files: Files, log: OpenLog, place: LogPlace, before: Tail | None) -> Tail:
    """Scan the log from the end of the tail ``before`` to the end of ``place``. Raises CorruptLog, OSError."""
    segment = log.segment
    pace = Pace()
    position = before.end_position if before else 0
    first_offset = before.end_offset if before else segment.first_offset
    transactions = Transactions(first_offset, before.transactions if before else segment.transactions)
    end_offset = first_offset
    max_timestamp = NO_TIMESTAMP
    max_timestamp_offset = NO_TIMESTAMP

    fd = files.open(log.file.path)
    try:
        read = partial(read_exactly, files, fd)
        for at, header in scan_log(read, position, place.size_bytes, first_offset, place):
            transactions.observe(header, marker_at(read, at, header))
            if header.max_timestamp > max_timestamp:
                max_timestamp = header.max_timestamp
                max_timestamp_offset = header.base_offset
            end_offset = header.last_offset + 1
            pace.step()
    finally:
        files.close(fd)

    return Tail(
        segment_id=segment.id,
        leader_epoch=segment.leader_epoch,
        position=position,
        size_bytes=place.size_bytes - position,
        first_offset=first_offset,
        end_offset=end_offset,
        max_timestamp=max_timestamp,
        max_timestamp_offset=max_timestamp_offset,
        abort_count=transactions.abort_count,
        crossing_aborts=tuple(transactions.crossing),
        transactions=transactions.still_open(),
        written_ms=log.last_write_ms(),
    )


class Tails:
    """Uploads and records tails for the partitions that it is given. It doesn't retry: the caller asks again."""

    def __init__(self, parts: NodeParts, files: Files, uploads: Uploads, claim: Claim, health: Health) -> None:
        self._parts = parts
        self._image = parts.image
        self._files = files
        self._uploads = uploads
        self._claim = claim
        self._health = health
        self._thread = Background("walrus-tails")
        self._due: set[Partition] = set()
        """The partitions whose tails are queued, under way, or not recorded yet."""
        self._uploaded: dict[Partition, NewTail] = {}
        self._small = WorkQueue(self._store, MAX_CONCURRENT_SMALL, logger, "storing a tail")
        self._large = WorkQueue(self._store, MAX_CONCURRENT_LARGE, logger, "storing a tail")
        self._recordings: WorkQueue[None] = WorkQueue(self._record_uploaded, 1, logger, "recording tails")
        self._puts = 0
        self._has_failed = False
        """Whether an upload has failed since the last recording."""

    async def stop(self) -> None:
        await self._small.stop()
        await self._large.stop()
        await self._recordings.stop()
        await self._thread.stop()

    @property
    def due_count(self) -> int:
        return len(self._due)

    @property
    def is_under_way(self) -> bool:
        """Whether a tail is being uploaded, or waits to be recorded."""
        return bool(self._puts or self._uploaded)

    def store_soon(self, partition: Partition) -> None:
        if partition in self._due or not self._is_open(partition, partition.log):
            return

        self._due.add(partition)
        tails = usable_tails(self._image, partition)
        staying = tails[: count_tails_to_keep(tails, partition.high_position)]
        size_bytes = partition.high_position - (staying[-1].end_position if staying else 0)
        queue = self._large if size_bytes > LARGE_BYTES else self._small
        queue.add(partition)

    async def _store(self, partition: Partition) -> None:
        with self._reporting():
            if tail := await self._upload(partition, await self._claim.folder()):
                self._uploaded[partition] = tail

        if partition not in self._uploaded:
            self._due.discard(partition)

        if len(self._uploaded) >= min(len(self._due), MAX_BATCHED):
            self._recordings.add(None)
        else:
            self._recordings.add_later(None, LINGER_S)

    async def _record_uploaded(self, _: None) -> None:
        for uploaded in batches(list(self._uploaded.items()), MAX_BATCHED):
            with self._reporting():
                # If a network folder was unmounted, the uploads have gone to the local disk without an error.
                await self._claim.check()
                for command in _commands([tail for _, tail in uploaded]):
                    await self._parts.proposer.propose(command)
                if not self._has_failed:
                    self._health.worked(OPERATION)

            for partition, _tail in uploaded:
                del self._uploaded[partition]
                self._due.discard(partition)
        self._has_failed = False

    @contextmanager
    def _reporting(self) -> Iterator[None]:
        try:
            yield
        except StoreError as error:
            self._has_failed = True
            self._health.failed(OPERATION, error)
        except KafkaError as error:
            logger.info("tails are stored later: %s", error)

    async def _upload(self, partition: Partition, folder: str) -> NewTail | None:
        """Returns None if the partition needs no tail any more. Raises KafkaError."""
        log = partition.log
        place = LogPlace.of_open(log.segment, partition.high_watermark, partition.high_position)
        if not log.segment.is_replicated and log.synced_position < place.size_bytes:
            await _sync(partition)  # or a crash could put other records at these offsets

        try:
            if self._is_open(partition, log):
                return await self._put(partition, log, place, folder)
        except (OSError, CorruptLog) as error:
            if self._is_open(partition, log):
                if isinstance(error, CorruptLog):
                    log.is_corrupt = True
                partition.mark_open_log_suspect()
                raise UnreadableCopy(f"this node's copy of {partition} can't be read: {error}") from error
        return None

    def _is_open(self, partition: Partition, log: OpenLog) -> bool:
        return partition.is_open and partition.log is log and partition.topic_id in self._image.topics

    async def _put(self, partition: Partition, log: OpenLog, place: LogPlace, folder: str) -> NewTail | None:
        tails = usable_tails(self._image, partition)
        if tails and tails[-1].end_position >= place.size_bytes:
            return None

        staying = tails[: count_tails_to_keep(tails, place.size_bytes)]
        tail = await self._thread.run(partial(describe_tail, self._files, log, place, staying[-1] if staying else None))
        index = self._image.applied_index
        name = (partition.topic_id, partition.index, tail.segment_id)
        tail = tail._replace(stored_key=tail_key(folder, *name, tail.position, index, random_name()))

        segment = tail.as_segment()
        parts = self._uploads.parts_of(LogBlocks(self._files, log.file.path, segment, tail.position))
        self._puts += 1
        try:
            await self._uploads.put(segment, parts)
        finally:
            self._puts -= 1
        return NewTail(topic_id=partition.topic_id, partition=partition.index, tail=command_tail(tail))


async def _sync(partition: Partition) -> None:
    """Wait until the partition is synced up to its high watermark. Raises KafkaError."""
    synced: asyncio.Future[KafkaError | None] = asyncio.get_running_loop().create_future()
    partition.sync_soon()
    partition.when_synced(partition.high_watermark, lambda error: None if synced.done() else synced.set_result(error))
    if (error := await synced) is not None:
        raise error


def _commands(tails: Sequence[NewTail]) -> Iterator[RecordTails]:
    some: list[NewTail] = []
    listed = 0
    for new in tails:
        count = len(new.tail.transactions) + len(new.tail.crossing_aborts)
        if some and listed + count > MAX_LISTED:
            yield RecordTails(tails=some)
            some = []
            listed = 0
        some.append(new)
        listed += count
    yield RecordTails(tails=some)
