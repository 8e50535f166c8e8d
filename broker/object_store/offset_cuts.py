"""Keeps the committed offsets in a snapshot from being newer than its records.

Otherwise a restored service would go on behind inputs whose results are lost. So a snapshot first takes a *cut*: a copy
of the segment lists of ``__consumer_offsets``. The cut is *ready* once the store has every record that was acknowledged
before it, with the markers of the transactions that were decided. A snapshot uses only a ready cut.

Records that no live node has aren't waited for, since that might never end.
"""

import asyncio
import logging
from collections.abc import Callable, Iterator, Set
from dataclasses import replace
from typing import TYPE_CHECKING, Protocol

from walrusmq.broker.metadata.features import Feature
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.object_store.turns import random_name
from walrusmq.broker.repair.segment_names import SegmentName
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.messages.internal.store_records import StoreRecordsRequest, StoreRecordsResponse
from walrusmq.runtime.timing.backoff import Backoff
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.runtime.work.tasks import end_task, start_task

if TYPE_CHECKING:
    from walrusmq.broker.cluster.cluster import Cluster
    from walrusmq.broker.metadata.image import PartitionImage
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.object_store.backlog import Backlog, DueRecords
    from walrusmq.broker.object_store.rewrites import Rewrites
    from walrusmq.broker.partitions.led_partitions import LedPartitions
    from walrusmq.segments.segment import PartitionKey

logger = logging.getLogger("walrusmq.store")

FIRST_PAUSE_S = 0.02
LONGEST_PAUSE_S = 1.0
ANSWER_MS = 3_000

type Cut = dict[PartitionKey, PartitionImage]


class MarkerSender(Protocol):
    """The part of a coordinator's shards that a cut waits for."""

    @property
    def is_loading(self) -> bool: ...

    @property
    def sendings(self) -> Set[object]:
        """The markers that are under way."""


type TransactionShards = Callable[[], MarkerSender | None]
"""Returns the shards of this node's transaction coordinator, if it has started."""


class OffsetCuts:
    """Both sides: the controller calls `newest_ready`, and each node does its part in `answer`."""

    def __init__(
        self,
        parts: NodeParts,
        *,
        cluster: Cluster,
        transaction_shards: TransactionShards,
        led: LedPartitions,
        backlog: Backlog,
        rewrites: Rewrites,
    ) -> None:
        self._parts = parts
        self._image = parts.image
        self._cluster = cluster
        self._transaction_shards = transaction_shards
        self._led = led
        self._backlog = backlog
        self._rewrites = rewrites

        self._ready: Cut | None = None
        self._pending: Cut = {}
        self._waiting: asyncio.Task[None] | None = None
        """Makes the pending cut ready. Large uploads may take longer than a snapshot waits."""

        self._request: StoreRecordsRequest | None = None
        self._due_markers: Set[object] = set()
        self._due_records: DueRecords = {}
        """The last request to this node, and what is left of its work."""
        cluster.register_handlers(lambda: {StoreRecordsRequest: self.answer})

    @property
    def are_needed(self) -> bool:
        """Without tails, each cut would seal all segments, which the operator has ruled out."""
        has_tails = self._parts.settings.store_tails_ms > 0 and self._image.supports(Feature.OFFSET_CUTS)
        return has_tails and OFFSETS_TOPIC in self._image.topics_by_name

    @property
    def is_pending(self) -> bool:
        return self._waiting is not None and not self._waiting.done()

    @property
    def partitions(self) -> list[PartitionImage]:
        """What a later snapshot may name, so its objects must stay."""
        return [*(self._ready or {}).values(), *self._pending.values()]

    async def forget(self) -> None:
        await end_task(self._waiting)
        self._waiting = None
        self._ready = None
        self._pending = {}

    async def newest_ready(self, wait_s: float) -> Cut | None:
        """Take a cut unless one is pending, and wait for it. Returns the last that this node has seen become ready."""
        if not self.is_pending:
            self._pending = self._take()
            self._waiting = start_task(self._make_ready(), name="storing the records before a snapshot")

        assert self._waiting is not None
        await asyncio.wait([self._waiting], timeout=wait_s)
        if self._waiting.done():
            self._waiting.result()
        return self._ready

    def _take(self) -> Cut:
        """A partition that can't be restored now is left out."""
        topic = self._image.topics_by_name[OFFSETS_TOPIC]
        keyed = (((topic.id, index), partition) for index, partition in enumerate(topic.partitions))
        return {
            key: replace(partition, sealed=self._rewrites.restorable_segments(key, partition))
            for key, partition in keyed
            if self._rewrites.is_restorable(key)
        }

    async def _make_ready(self) -> None:
        if _ends(self._pending) != _ends(self._ready or {}):
            name = random_name()
            await self._ask_until_done(StoreRecordsRequest(name=name, only_markers=True))
            await self._ask_until_done(StoreRecordsRequest(name=name))
            await self._wait_for_sealed()

        self._ready = self._pending
        self._pending = {}

    async def _ask_until_done(self, request: StoreRecordsRequest) -> None:
        done: set[int] = set()
        backoff = Backoff(FIRST_PAUSE_S, LONGEST_PAUSE_S)

        async def ask(node_id: int) -> None:
            try:
                answer = await self._cluster.call(node_id, request, ANSWER_MS, self.answer)
                await self._parts.proposer.log.wait_until(
                    lambda: self._image.applied_index >= answer.applied_index, None
                )
            except (TransportError, KafkaError) as error:
                logger.debug("node %d doesn't say what it has uploaded: %s", node_id, error)
            else:
                done.update(() if answer.is_busy else [node_id])

        while True:
            await asyncio.gather(*(ask(node.id) for node in self._image.live_nodes if node.id not in done))
            has_all = done >= {node.id for node in self._image.live_nodes}
            if has_all and not await self._parts.slicer.run(self._is_failing_over()):
                return
            await asyncio.sleep(backoff.advance_s())

    def _is_failing_over(self) -> Steps[bool]:
        """Whether live nodes have an open segment for which no leader answers. It is about to be sealed."""
        for _, partition in self._stored_partitions():
            if self._image.is_fenced(partition) and any(map(self._image.is_live, partition.open.members)):
                return True
            yield
        return False

    async def _wait_for_sealed(self) -> None:
        slicer = self._parts.slicer
        open_ids = {key: partition.open.id async for key, partition in slicer.each(self._stored_partitions())}

        backoff = Backoff(FIRST_PAUSE_S, LONGEST_PAUSE_S)
        async for key, open_id in slicer.each(open_ids.items()):
            while self._lacks_object(key, open_id):  # noqa: ASYNC110
                await asyncio.sleep(backoff.advance_s())

    def _stored_partitions(self) -> Iterator[tuple[PartitionKey, PartitionImage]]:
        for topic in list(self._image.topics.values()):
            if self._led.log_config(topic).relies_on_store:
                yield from (((topic.id, index), partition) for index, partition in enumerate(topic.partitions))

    def _lacks_object(self, key: PartitionKey, open_id: int) -> bool:
        """Whether a live node has yet to upload one of the segments before ``open_id``."""
        topic = self._image.topics.get(key[0])
        if topic is None or not self._led.log_config(topic).relies_on_store:
            return False

        partition = topic.partitions[key[1]]
        return bool(partition.summary.holder_sets) and any(
            segment.id < open_id
            and any(map(self._image.is_live, segment.holders))
            and not self._rewrites.has_original(SegmentName(*key, segment.id))
            for segment in reversed(partition.sealed)
            if segment.size_bytes and not segment.stored_key
        )

    async def answer(self, request: StoreRecordsRequest, peer: object = None) -> StoreRecordsResponse:
        """Do this node's part."""
        shards = self._transaction_shards() if request.only_markers else None
        if self._led.is_starting or (shards is not None and shards.is_loading):
            return StoreRecordsResponse(is_busy=True)

        under_way = set() if shards is None else shards.sendings
        if request != self._request:
            self._due_markers = under_way
            self._due_records = {} if request.only_markers else await self._backlog.acknowledged()
            self._request = request

        self._due_markers &= under_way
        self._due_records = await self._backlog.store_soon(self._due_records)
        is_busy = bool(self._due_markers or self._due_records)
        return StoreRecordsResponse(applied_index=self._image.applied_index, is_busy=is_busy)


def _ends(cut: Cut) -> dict[PartitionKey, int]:
    return {key: partition.open.first_offset for key, partition in cut.items() if partition.open.first_offset}
