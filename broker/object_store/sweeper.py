"""Garbage collection: deletes the objects that have been unreferenced for ``remote.storage.delete.delay.ms``.

The controller does this. An unreferenced object may belong to an upload that is about to be recorded in the metadata.
So the sweeper first raises `StoreClaim.cutoff_index`, which makes the metadata refuse such uploads. Only then does it
check the references for the last time. Safety therefore doesn't depend on any clock.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING

from walrusmq.broker.bucket_interface import Bucket
from walrusmq.broker.metadata.store_claim import SEGMENTS, TAILS, ClaimStore, begun_at
from walrusmq.broker.object_store.bucket import ObjectMissing, Rejected, StoreError
from walrusmq.broker.object_store.claim import Claim
from walrusmq.broker.object_store.listings import Listings, unnamed_among
from walrusmq.broker.object_store.scans import partitions_of
from walrusmq.broker.repair.segment_names import find_sealed, name_of
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.timing.time_slicer import Steps, batches

if TYPE_CHECKING:
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.object_store.health import Health
    from walrusmq.broker.object_store.repairs import Repairs
    from walrusmq.segments.sealed.local_segments import LocalSegment

logger = logging.getLogger("walrusmq.store")

SHORTEST_INTERVAL_S = 0.2
LONGEST_INTERVAL_S = 900.0
RETRY_S = 10.0
"""The pause after a sweep that an outage has ended. Its alert lasts until the next sweep succeeds."""
REPAIRS_AT_ONCE = 16
DELETED_AT_ONCE = 20_000
"""How many keys are compared with the metadata and the snapshots together."""
KINDS = SEGMENTS, TAILS
"""Each kind of object is swept by itself, so that a slow listing of one doesn't hold up the other."""
OPERATION = "be swept"  # in reports, this follows "the object store can't"


class Sweeper:
    """Compares the cluster's folder with the metadata. It deletes unused objects, and has missing objects repaired.

    It never deletes an object that the metadata refers to, or whose key ``unprotected`` leaves out. If that function
    raises, nothing is deleted.
    """

    def __init__(
        self,
        parts: NodeParts,
        repairs: Repairs,
        bucket: Bucket,
        claim: Claim,
        health: Health,
        unprotected: Callable[[list[str]], Awaitable[list[str]]],
    ) -> None:
        self._parts = parts
        self._image = parts.image
        self._repairs = repairs
        self._bucket = bucket
        self._claim = claim
        self._health = health
        self._unnamed_since_s: dict[str, dict[str, dict[str, float]]] = {SEGMENTS: {}, TAILS: {}}
        """By kind, partition and key, so that no single table gets large."""
        self._failing: dict[str, type[StoreError]] = {}
        """The kinds whose last sweep has failed, and how."""
        self._deleting = asyncio.Lock()
        self._unprotected = unprotected

    def interval_s(self, kind: str) -> float:
        """The pause before the next sweep. A listing costs money, so a lasting fault doesn't shorten it."""
        may_pass = kind in self._failing and not issubclass(self._failing[kind], Rejected | ObjectMissing)
        return min(max(self._delay_s / 4, SHORTEST_INTERVAL_S), RETRY_S if may_pass else LONGEST_INTERVAL_S)

    @property
    def _delay_s(self) -> float:
        return self._parts.settings.remote_storage_delete_delay_ms / 1000

    async def sweep(self, kinds: Sequence[str] = KINDS) -> None:
        """Sweep once, if this node is the controller."""
        if self._parts.proposer.log.leader == self._parts.me.node_id:
            await self.sweep_here(kinds)

    async def sweep_here(self, kinds: Sequence[str] = KINDS) -> None:
        """Sweep once. A node that isn't the controller only looks for missing objects."""
        for kind in kinds:
            try:
                await self._claim.check()
                await self._sweep(await self._claim.folder(), kind)
            except StoreError as error:
                self._failing[kind] = type(error)
                self._health.failed(OPERATION, error, self.interval_s(kind))
            except KafkaError as error:
                logger.info("the object store is swept later: %s", error)
            else:
                self._failing.pop(kind, None)
                if not self._failing:
                    self._health.worked(OPERATION)

    async def _sweep(self, folder: str, kind: str) -> None:
        slicer = self._parts.slicer
        prefix = f"{folder}/{kind}"
        listings = Listings(self._image)
        listed_at = self._image.applied_index
        async for some in self._bucket.list(prefix):
            await slicer.run(listings.add(some))

        missing = []
        async for topic, index, partition in slicer.each(partitions_of(self._image.topics.values())):
            absent = await slicer.run(listings.compare(topic, index, partition, prefix))
            missing += [held for held in absent if begun_at(held.segment.stored_key) <= listed_at]

        due = await slicer.run(self._due_among(listings, kind))
        lost = await self._repair(missing)
        if self._parts.proposer.log.leader == self._parts.me.node_id:
            for keys in batches(due, DELETED_AT_ONCE):
                async with self._deleting:  # so that each snapshot is downloaded only once
                    await self._delete([key async for key in slicer.each(keys) if self._claim.may_delete(key)])

        if lost:
            first = lost[0]
            raise ObjectMissing(
                f"objects are missing ({len(lost)}), such as {first.segment.stored_key} with offsets "
                f"{first.segment.first_offset} to {first.segment.end_offset - 1} of {first.topic}-{first.index}"
            )

    def _due_among(self, listings: Listings, kind: str) -> Steps[list[str]]:
        """Note since when each object has been unreferenced. Returns those whose delay is over."""
        now_s = self._parts.clock.monotonic()
        before = self._unnamed_since_s[kind]
        self._unnamed_since_s[kind] = {}

        due = []
        for prefix, keys in listings.find_unreferenced_keys():
            known = before.pop(prefix, {})
            unnamed = self._unnamed_since_s[kind].setdefault(prefix, {})
            for key in keys:
                if 0 <= begun_at(key) <= self._image.applied_index:
                    unnamed[key] = known.get(key, now_s)
                    if unnamed[key] <= now_s - self._delay_s:
                        due.append(key)
                yield

        while before:
            before.popitem()
            yield
        return due

    async def _delete(self, due: list[str]) -> None:
        slicer = self._parts.slicer
        image = self._image
        if due := await self._unprotected(due):
            cutoff_index = max([begun_at(key) async for key in slicer.each(due)]) + 1
            await self._parts.proposer.propose(ClaimStore(floor=cutoff_index))
            due = await self._unprotected(await slicer.run(unnamed_among(image, due)))
            await self._claim.delete(due, image.applied_index, self._count_deleted)

    def _count_deleted(self) -> None:
        self._parts.metrics.store_deleted_objects += 1

    async def _repair(self, unlisted: list[LocalSegment]) -> list[LocalSegment]:
        """Repair missing objects. Returns the segments that are still neither in the store nor on any node."""
        lost = []
        for some in batches(unlisted, REPAIRS_AT_ONCE):
            await asyncio.gather(*(self._repairs.repair(held.segment.stored_key) for held in some))
            for held in some:
                if find_sealed(self._image, name_of(held)) == held and not held.segment.holders:
                    try:
                        await self._bucket.size_of(held.segment.stored_key)  # a listing may be incomplete
                    except ObjectMissing:
                        lost.append(held)
        return lost
