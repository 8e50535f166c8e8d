"""Repairs segments whose objects are missing or corrupt. A *holder* is a node that has a replica of a segment.

If a node has the segment, the object's key is removed from the metadata, which causes a new upload. The data may also
come from a local file that awaits deletion, or from the folder that the cluster was restored from. Without any such
source, a missing object is left alone, since it may come back. From a corrupt object, the intact batches are salvaged
after every node has been asked for a replica. A bad tail is marked as lost, and its leader uploads it again.
"""

import asyncio
import logging
from contextlib import aclosing, suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.commands import Confirmation, ForgetTails
from walrusmq.broker.metadata.holders import live_holders
from walrusmq.broker.object_store.bucket import ObjectMissing, StoreError
from walrusmq.broker.object_store.objects import CorruptObject
from walrusmq.broker.object_store.old_folders import original_of
from walrusmq.broker.object_store.scans import pages_of, partition_at, partitions_of, segment_at
from walrusmq.broker.pacing.throttle import Throttle
from walrusmq.broker.repair.holder_changes import refusals
from walrusmq.broker.repair.replica_repair import write_generation
from walrusmq.broker.repair.segment_names import find_sealed, name_of
from walrusmq.protocol.errors import CorruptMessage, KafkaError, ReplicaNotAvailable
from walrusmq.runtime.work.tasks import SharedWork
from walrusmq.runtime.work.work_queue import RetryPolicy, WorkQueue
from walrusmq.segments.log.abort_files import write_aborts
from walrusmq.segments.log.partition_folder import ABORTS
from walrusmq.segments.sealed.compacted_files import salvage
from walrusmq.segments.sealed.local_segments import LocalSegment

if TYPE_CHECKING:
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.object_store.claim import Claim
    from walrusmq.broker.object_store.downloads import Downloads
    from walrusmq.broker.object_store.health import Health
    from walrusmq.broker.repair.holder_changes import HolderChanges
    from walrusmq.runtime.disk.files import Files

logger = logging.getLogger("walrusmq.store")

MAX_CONCURRENT_REPAIRS = 4
RETRY_S = 5.0
"""The pause after a failed repair. However often readers suspect an object, it is checked about this seldom."""
LASTING_S = 2.0
"""Corruption must last this long before records count as lost, because an operator may be replacing the object."""
DELAYS_PER_SCRUB = 24
"""The pause between two scrubs, in multiples of ``remote.storage.delete.delay.ms``. By default that is a day."""
SHORTEST_PAUSE_S = 5.0
MIN_READ_BYTES = 1 << 20
"""Each scrubbed object adds this many bytes to the rate limit's count, because stores charge for each request."""
SPREAD = 2_654_435_761
"""A large prime, so that scrubbing begins at a different object after each restart."""
OPERATION = "be repaired"  # in reports, this follows "the object store can't"


class Repairs:
    """Repairs missing and corrupt objects. To find them, it also *scrubs* the store: it slowly reads the objects.

    The metadata only forgets an object while a live node has the segment's file, or after its batches were salvaged.
    """

    def __init__(
        self, parts: NodeParts, files: Files, changes: HolderChanges, claim: Claim, downloads: Downloads, health: Health
    ) -> None:
        self._parts = parts
        self._image = parts.image
        self._files = files
        self._changes = changes
        self._transfers = changes.transfers
        self._local = changes.transfers.local
        self._claim = claim
        self._downloads = downloads
        self._health = health
        self._queue = WorkQueue(
            self.repair, MAX_CONCURRENT_REPAIRS, logger, "repairing an object", RetryPolicy(RETRY_S, RETRY_S)
        )
        self._work = SharedWork()
        self._checked: set[str] = set()
        self._throttle = Throttle(lambda: parts.settings.scrub_bytes_per_second)
        self._has_scrubbed = False

    async def stop(self) -> None:
        await self._queue.stop()
        await self._work.end()

    def suspect(self, key: str) -> None:
        """Queue an object to be checked and repaired."""
        if key not in self._checked and key not in self._queue:
            self._queue.add(key)

    async def forget_checks(self) -> None:
        """Call this every `RETRY_S`."""
        self._checked.clear()

    async def repair(self, key: str) -> None:
        """Check and repair an object now. A failure is reported, and retried later."""
        self._checked.add(key)
        try:
            await self._work.outcome(key, partial(self._repair, key))
        except (KafkaError, OSError) as error:
            self._queue.retry(key)
            if await self._object_at(key) is not None:
                self._health.failed(OPERATION, StoreError(f"{key}: {error}"))
        else:
            self._health.worked(OPERATION)

    async def _segment_at(self, key: str) -> LocalSegment | None:
        return await self._parts.slicer.run(segment_at(self._image, key))

    def _tail_at(self, key: str) -> LocalSegment | None:
        if (found := partition_at(self._image, key)) is None:
            return None
        topic, index, _ = found
        tails = (tail for tail in topic.partitions[index].tails if tail.stored_key == key)
        return next((LocalSegment(topic.name, topic.id, index, tail.as_segment()) for tail in tails), None)

    async def _object_at(self, key: str) -> LocalSegment | None:
        return self._tail_at(key) or await self._segment_at(key)

    async def _fault_of(self, key: str) -> ObjectMissing | CorruptObject | None:
        try:
            if (current := await self._object_at(key)) is not None:
                await self._downloads.verify(current.segment)
        except (ObjectMissing, CorruptObject) as error:
            await self._claim.check()  # the whole store may be gone
            return error
        return None

    async def _repair(self, key: str) -> None:
        fault = await self._fault_of(key)
        current = await self._segment_at(key)
        if isinstance(fault, CorruptObject) and current is not None and not current.segment.holders:
            await asyncio.sleep(LASTING_S)
            fault = await self._fault_of(key)
            current = await self._segment_at(key)

        if fault is not None and (tail := self._tail_at(key)) is not None:
            forget = ForgetTails(topic_id=tail.topic_id, partition=tail.index, lost_key=key)
            await self._parts.proposer.propose_batched(forget)
            _report(tail, fault)

        if fault is None or current is None:
            return
        if current.segment.holders:
            await self._store_again(current, fault)
        elif (original := await original_of(self._image, current.segment, self._downloads)) is not None:
            await self._become_holder(current, fault, replace(current, segment=original))
        elif isinstance(fault, CorruptObject) or await self._local.size_of(current):
            await self._become_holder(current, fault, current)

    async def _store_again(self, current: LocalSegment, fault: StoreError) -> None:
        """Have the metadata forget the object, so that a holder uploads the segment again.

        If the holders' replicas are corrupt too, the object is kept until they have repaired themselves from it. A
        missing object is forgotten even then, because nothing can be repaired from it.
        """
        answers = await self._changes.ask(current, live_holders(self._image, current.segment), must_verify=True)
        enough = (Confirmation, CorruptMessage) if type(fault) is ObjectMissing else Confirmation
        if not any(isinstance(answer, enough) for answer in answers.values()):
            raise ReplicaNotAvailable(f"{fault}, and no live node has it intact. {refusals(answers)}")
        await self._changes.record(current, current.segment.holders, stored_key="")
        _report(current, fault)

    async def _become_holder(self, current: LocalSegment, fault: StoreError, source: LocalSegment) -> None:
        """Rebuild a segment that has no holders, and make this node its holder.

        The bytes come from leftover files on any live node, and from the object of ``source``.
        """
        image = self._image
        me = self._parts.me.node_id
        confirmed = self._changes.own_confirmation()
        asked = [node.id for node in image.live_nodes if node.id != me]
        try:
            await self._transfers.complete(source, asked)
        except CorruptMessage:
            if dead := sorted(image.nodes.keys() - {me, *asked}):
                raise ReplicaNotAvailable(f"{fault}, and node {dead[0]} may have a copy: start or remove it") from None
            await self._salvage(current, fault)
        else:
            await self._changes.record(current, confirmed, confirmed, stored_key="")
            _report(current, fault)

    async def _salvage(self, current: LocalSegment, fault: StoreError) -> None:
        """Rewrite the segment with only its intact batches. The corrupt bytes are kept in a separate local file."""
        changes = self._changes
        name = name_of(current)
        folder = self._local.folder_of(current)
        old = current.segment
        confirmed = changes.own_confirmation()
        kept_bytes = 0

        if await self._download_rest(current):
            write = partial(salvage, self._files, folder, old, old.generation)
            current, (new, _) = await write_generation(changes, current, write)
            await self._local.run(name, partial(folder.set_aside_corrupt, old.id, old.generation))
            if kept_bytes := new.size_bytes:
                await changes.record(current, confirmed, confirmed, new)

        if not kept_bytes and not old.crossing_aborts:
            await changes.record(current, [], new=replace(old, generation=old.generation + 1, size_bytes=0))
        elif not kept_bytes:
            # The segment lists aborted transactions that began in earlier segments. The metadata keeps that list only
            # if the segment is removed by its last holder. So this node becomes the holder first.
            await changes.record(current, confirmed, confirmed, stored_key="")
            if (held := find_sealed(self._image, name)) is not None:
                await changes.record(held, [])

        logger.error(
            "%s-%d: %s, and no node has a replica. %d of %d bytes are left: "
            "consumers skip the rest of offsets %d to %d",
            current.topic,
            current.index,
            fault,
            kept_bytes,
            old.size_bytes,
            old.first_offset,
            old.end_offset - 1,
        )

    async def _download_rest(self, current: LocalSegment) -> int:
        """Append the rest of the object to this node's file, without verifying it. Returns the file's size."""
        segment = current.segment
        name = name_of(current)
        folder = self._local.folder_of(current)
        await self._downloads.check_steady(segment)
        position = await self._transfers.stored.download_rest(current)

        if position and segment.abort_count:
            with suppress(CorruptObject):  # without the table, only the aborts that the metadata knows stay aborted
                aborts = (await self._downloads.table(segment)).aborts
                path = folder.file(segment.id, ABORTS, segment.generation)
                await self._local.run(
                    name, partial(write_aborts, self._files, path, aborts, position, segment.end_offset)
                )
        return position

    def scrub_pause_s(self) -> float:
        delay_s = self._parts.settings.remote_storage_delete_delay_ms / 1000
        return max(delay_s * (DELAYS_PER_SCRUB if self._has_scrubbed else 1), SHORTEST_PAUSE_S)

    async def scrub(self) -> None:
        """Slowly verify the objects whose first holder is this node, and the tails of the partitions that it leads.

        The aim is to find corruption while a holder can still upload the segment again.
        """
        self._has_scrubbed = True
        me = self._parts.me
        slicer = self._parts.slicer

        partitions = [partition async for _, _, partition in slicer.each(partitions_of(self._image.topics.values()))]
        first = me.incarnation * SPREAD % len(partitions) if partitions else 0
        async for partition in slicer.each(partitions[first:] + partitions[:first]):
            keys = [tail.stored_key for tail in partition.tails if partition.open.leader == me.node_id]
            async for page in slicer.each(pages_of(partition)):
                keys += [segment.stored_key for segment in page if segment.holders[:1] == (me.node_id,)]

            start = me.incarnation * SPREAD % len(keys) if keys else 0
            async for key in slicer.each(keys[start:] + keys[:start]):
                if key:
                    await self._scrub(key)

    async def _scrub(self, key: str) -> None:
        await self._throttle.spend(MIN_READ_BYTES)
        if (current := await self._object_at(key)) is not None:
            # `Downloads` has already reported a bad object to `suspect`, and outages are reported elsewhere.
            with suppress(StoreError):
                async with aclosing(self._downloads.parts(current.segment)) as parts:
                    async for part in parts:
                        await self._throttle.spend(len(part))


def _report(current: LocalSegment, fault: StoreError) -> None:
    logger.error("%s-%d: segment %d is stored again: %s", current.topic, current.index, current.segment.id, fault)
