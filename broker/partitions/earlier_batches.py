"""Keeps an idempotent producer's first batches in order across a leader change.

A new leader may get a batch with a sequence number above 0 from a producer that it doesn't know. Either the producer's
state has expired, and the batch should be accepted, or its earlier batches are still on their way. To tell the cases
apart, every node remembers the batches that it has forwarded or refused, and the new leader asks all nodes.
"""

import asyncio
import logging
from collections.abc import Callable
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.messages.internal.hand_over_batches import (
    EarlyBatch,
    HandOverBatchesRequest,
    HandOverBatchesResponse,
)
from walrusmq.protocol.records.header import HEADER_BYTES, parse_header
from walrusmq.runtime.limits.bounded_dict import BoundedDict
from walrusmq.runtime.work.tasks import Tasks
from walrusmq.segments.log.producers import HAND_OVER_MS, comes_after

if TYPE_CHECKING:
    from walrusmq.broker.cluster.peer_handlers import SendRequest
    from walrusmq.broker.metadata.image import ClusterImage
    from walrusmq.broker.settings import Settings
    from walrusmq.runtime.timing.awake_clock import AwakeClock
    from walrusmq.runtime.timing.clocks import Clock
    from walrusmq.segments.leader.partition import Partition

logger = logging.getLogger("walrusmq.partitions")

MAX_NOTED = 20_000
"""The limit on remembered producers in all partitions.

After evicting an entry, this node answers that there may be earlier batches, until that entry would have expired.
"""
MAX_QUESTIONS = 256
"""The limit on batches that other nodes are being asked about. Producers have to retry any further batches."""
ASK_AFTER_S = 0.02
"""The wait before other nodes are asked. It lets them read an earlier batch that is still in their sockets."""
TIMEOUT_MS = 1_000

type Key = tuple[bytes, int, int, int]
"""Topic id, partition, producer id and producer epoch."""


class _Noted(NamedTuple):
    base_sequence: int
    until_s: float


class EarlierBatches:
    """Remembers the idempotent batches that this node has seen and not stored, and asks others about theirs.

    It admits an unknown producer's batch only if no node reports an earlier one.
    """

    def __init__(
        self, image: ClusterImage, settings: Settings, clock: Clock, send_request: SendRequest, awake: AwakeClock
    ) -> None:
        self._image = image
        self._settings = settings
        self._clock = clock
        self._awake = awake
        self._send_request = send_request
        self._noted: BoundedDict[Key, _Noted] = BoundedDict(MAX_NOTED, on_evicted=self._forget)
        """The lowest sequence number seen from each producer."""
        self._incomplete_until_s = 0.0
        self._questions: set[tuple[Partition, Key, int]] = set()
        self._tasks = Tasks(logger)

    async def stop(self) -> None:
        """Cancel the questions in progress."""
        await self._tasks.end()

    def remember(self, topic_id: bytes, index: int, batch: memoryview | None) -> None:
        """Remember a batch that this node has forwarded or refused."""
        if batch is not None and len(batch) >= HEADER_BYTES and (header := parse_header(batch)).has_sequence:
            self._remember((topic_id, index, header.producer_id, header.producer_epoch), header.base_sequence)

    def remember_refusals(self, partition: Partition) -> None:
        """Remember the batches that a partition refused with a retriable error.

        They will be resent to the next leader.
        """
        for producer_id, epoch, base_sequence in partition.producers.list_expected_retries(self._clock.now_ms()):
            self._remember((partition.topic_id, partition.index, producer_id, epoch), base_sequence)

    def has_none_before(self, topic_id: bytes, index: int, batch: EarlyBatch) -> bool:
        """Whether this node is sure that it has seen no earlier batch of that producer."""
        now_s = self._awake.monotonic()
        noted = self._noted.get((topic_id, index, batch.producer_id, batch.producer_epoch))
        if noted is not None and now_s < noted.until_s and comes_after(batch.base_sequence, noted.base_sequence):
            return False
        return now_s >= self._incomplete_until_s

    def ask_nodes(self, partition: Partition, batch: memoryview, retry: Callable[[], None]) -> None:
        """Ask all nodes about an unknown producer's batch. If none has an earlier one, admit it and call ``retry``."""
        header = parse_header(batch)
        key = partition.topic_id, partition.index, header.producer_id, header.producer_epoch
        self._remember(key, header.base_sequence)

        question = partition, key, header.base_sequence
        if question not in self._questions and len(self._questions) < MAX_QUESTIONS:
            self._questions.add(question)
            self._tasks.run(self._admit_if_first(*question, retry), f"looking for earlier batches of {partition}")

    async def _admit_if_first(
        self, partition: Partition, key: Key, base_sequence: int, retry: Callable[[], None]
    ) -> None:
        _, _, producer_id, producer_epoch = key
        early = EarlyBatch(producer_id=producer_id, producer_epoch=producer_epoch, base_sequence=base_sequence)

        try:
            await asyncio.sleep(ASK_AFTER_S)
            request = HandOverBatchesRequest(
                topic_id=partition.topic_id,
                partition=partition.index,
                applied_index=self._image.applied_index,
                early_batch=early,
            )
            others = [node_id for node_id in self._image.nodes if node_id != partition.log.segment.leader]
            responses = await asyncio.gather(*(self._has_none(node_id, request) for node_id in others))
        finally:
            self._questions.remove((partition, key, base_sequence))

        if all(responses) and self.has_none_before(partition.topic_id, partition.index, early):
            partition.producers.admit(early.producer_id, early.producer_epoch, base_sequence)
            retry()

    async def _has_none(self, node_id: int, request: HandOverBatchesRequest) -> bool:
        """Ask whether a node knows of no earlier batch.

        If the node doesn't answer, this returns True only if the node was declared dead.

        A node that was declared dead is asked too: it may still run, and have forwarded this very batch.
        """
        try:
            response: HandOverBatchesResponse = await self._send_request(node_id, request, TIMEOUT_MS)
        except TransportError:
            return not self._image.is_live(node_id)
        return not self._image.is_live(node_id) if response.error_code else response.has_none_earlier

    def _remember(self, key: Key, base_sequence: int) -> None:
        """Remember the batch, unless an earlier batch of the same producer is already remembered.

        Apart from pauses, an entry expires no later than an idle producer's state. Otherwise a producer whose state has
        expired would be blocked by the entry for a batch that was stored long ago.
        """
        now_s = self._awake.monotonic()
        known = self._noted.get(key)
        if known is not None and now_s < known.until_s and comes_after(base_sequence, known.base_sequence):
            return

        kept_s = min(HAND_OVER_MS, self._settings.producer_id_expiration_ms) / 1000
        self._noted[key] = _Noted(base_sequence, now_s + kept_s)

    def _forget(self, evicted: _Noted) -> None:
        self._incomplete_until_s = max(self._incomplete_until_s, evicted.until_s)
