"""Garbage collection: deletes the objects that have been unreferenced for ``remote.storage.delete.delay.ms``.

The controller does this. An unreferenced object may belong to an upload that is about to be recorded in the metadata.
So the sweeper first raises `StoreClaim.floor`, which makes the metadata refuse such uploads. Only then does it check
the references for the last time. Safety therefore doesn't depend on any clock.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.store_claim import SEGMENTS, ClaimStore, begun_at
from walrusmq.broker.object_store.bucket import Bucket, ObjectMissing, StoreError
from walrusmq.broker.object_store.claim import Claim, named_objects
from walrusmq.broker.repair.transfers import find_sealed, name_of
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.time_slicer import batches

if TYPE_CHECKING:
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.object_store.health import Health
    from walrusmq.broker.object_store.repairs import Repairs
    from walrusmq.segments.sealed.local_segments import LocalSegment

logger = logging.getLogger("walrusmq.store")

SHORTEST_INTERVAL_S = 0.2
LONGEST_INTERVAL_S = 900.0
REPAIRS_AT_ONCE = 16
WHAT = "be swept"  # in reports, this follows "the object store can't"


class Sweeper:
    """Compares the cluster's folder with the metadata. It deletes unused objects, and has missing objects repaired.

    It never deletes an object that the metadata refers to, or whose key ``protected_keys`` returns. If that function
    raises, nothing is deleted.
    """

    def __init__(
        self,
        parts: NodeParts,
        repairs: Repairs,
        bucket: Bucket,
        claim: Claim,
        health: Health,
        protected_keys: Callable[[], Awaitable[Collection[str]]],
    ) -> None:
        self._parts = parts
        self._image = parts.image
        self._repairs = repairs
        self._bucket = bucket
        self._claim = claim
        self._health = health
        self._unnamed_since_s: dict[str, float] = {}
        self._protected_keys = protected_keys

    def interval_s(self) -> float:
        return min(max(self._delay_s / 4, SHORTEST_INTERVAL_S), LONGEST_INTERVAL_S)

    @property
    def _delay_s(self) -> float:
        return self._parts.settings.remote_storage_delete_delay_ms / 1000

    async def sweep(self) -> None:
        """Sweep once, if this node is the controller."""
        if self._parts.proposer.log.leader == self._parts.me.node_id:
            await self.sweep_here()

    async def sweep_here(self) -> None:
        """Sweep once. A node that isn't the controller only looks for missing objects."""
        try:
            await self._claim.check()
            await self._sweep(await self._claim.folder())
        except StoreError as error:
            self._health.failed(WHAT, error, self.interval_s())
        except KafkaError as error:
            logger.info("the object store is swept later: %s", error)
        else:
            self._health.worked(WHAT)

    async def _sweep(self, folder: str) -> None:
        slicer, image = self._parts.slicer, self._image
        unlisted, unnamed = await slicer.run(named_objects(image, folder)), {}
        async for some in self._bucket.list(f"{folder}/{SEGMENTS}"):
            now_s = self._parts.clock.monotonic()
            for key, size_bytes, _ in some:
                if key in unlisted and size_bytes <= unlisted[key].segment.size_bytes:
                    continue  # the object is truncated, so it counts as missing
                if unlisted.pop(key, None) is None and 0 <= begun_at(key) <= image.applied_index:
                    unnamed[key] = self._unnamed_since_s.get(key, now_s)
        self._unnamed_since_s = unnamed
        until_s = self._parts.clock.monotonic() - self._delay_s
        is_controller = self._parts.proposer.log.leader == self._parts.me.node_id
        due = [key async for key, since_s in slicer.each(unnamed.items()) if since_s <= until_s and is_controller]
        lost = await self._repair(unlisted.values())
        await self._delete(folder, [key async for key in slicer.each(due) if self._claim.may_delete(key)])
        if lost:
            first = lost[0]
            raise ObjectMissing(
                f"objects are missing ({len(lost)}), such as {first.segment.stored_key} with offsets "
                f"{first.segment.first_offset} to {first.segment.end_offset - 1} of {first.topic}-{first.index}"
            )

    async def _delete(self, folder: str, due: list[str]) -> None:
        slicer, image = self._parts.slicer, self._image
        if due := await self._unprotected(due):
            floor = max([begun_at(key) async for key in slicer.each(due)]) + 1
            await self._parts.proposer.propose(ClaimStore(floor=floor))
            named = await slicer.run(named_objects(image, folder))
            due = await self._unprotected([key async for key in slicer.each(due) if key not in named])
            await self._claim.delete(due, image.applied_index, self._count_deleted)

    def _count_deleted(self) -> None:
        self._parts.metrics.store_deleted_objects += 1

    async def _unprotected(self, keys: list[str]) -> list[str]:
        protected = await self._protected_keys() if keys else ()
        return [key async for key in self._parts.slicer.each(keys) if key not in protected]

    async def _repair(self, unlisted: Collection[LocalSegment]) -> list[LocalSegment]:
        """Repair missing objects. Returns the segments that are still neither in the store nor on any node."""
        lost = []
        for some in batches(list(unlisted), REPAIRS_AT_ONCE):
            await asyncio.gather(*(self._repairs.repair(each.segment.stored_key) for each in some))
            for each in some:
                if find_sealed(self._image, name_of(each)) == each and not each.segment.holders:
                    try:
                        await self._bucket.size_of(each.segment.stored_key)  # a listing may be incomplete
                    except ObjectMissing:
                        lost.append(each)
        return lost
