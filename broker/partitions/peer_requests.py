"""Handles other nodes' requests about partitions: to lead the next segment, to append, or to read a segment."""

import asyncio
import struct
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from walrusmq.broker.cluster.peer_handlers import PeerHandler
from walrusmq.broker.forwarding.batch_forwarder import origin_of
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.partitions.led_partitions import NO_EPOCH, LedPartitions
from walrusmq.broker.partitions.segment_offers import Offer, accept_offer
from walrusmq.consensus.transport.hello import Peer
from walrusmq.protocol.errors import KafkaError, KafkaStorageError, NotLeaderOrFollower
from walrusmq.protocol.messages.internal.find_timestamp import FindTimestampRequest, FindTimestampResponse
from walrusmq.protocol.messages.internal.hand_over_batches import (
    BatchOutcome,
    HandedOverBatch,
    HandOverBatchesRequest,
    HandOverBatchesResponse,
    PartitionBatches,
    PartitionOutcomes,
    RecordFault,
)
from walrusmq.protocol.messages.internal.offer_segment import OfferSegmentRequest, OfferSegmentResponse
from walrusmq.protocol.messages.internal.read_segment import ReadSegmentRequest, ReadSegmentResponse, SegmentAbort
from walrusmq.protocol.records.scan import CorruptLog
from walrusmq.segments.leader.append_queue import AppendQueue
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.leader.preparation import RecordsRefused
from walrusmq.segments.leader.queued_batches import QueuedBatch
from walrusmq.segments.leader.validation import Appended
from walrusmq.segments.sealed.local_segments import LocalSegment
from walrusmq.segments.segment import place_of
from walrusmq.segments.store import SegmentStore

type _Part = HandOverBatchesRequest | PartitionBatches
"""One partition's batches."""


class PeerRequests:
    """The handlers for OfferSegment, HandOverBatches, ReadSegment and FindTimestamp."""

    def __init__(
        self, parts: NodeParts, store: SegmentStore, led: LedPartitions, has_applied: Callable[[int], Awaitable[None]]
    ) -> None:
        """``has_applied`` waits, for a limited time, until this node has applied a given entry of the metadata log."""
        self._parts = parts
        self._has_applied = has_applied
        self._image = parts.image
        self._store = store
        self._led = led

    def peer_handlers(self) -> dict[type, PeerHandler]:
        """The handlers, by request type."""
        return {
            OfferSegmentRequest: self.accept_offer,
            HandOverBatchesRequest: self.append_forwarded,
            ReadSegmentRequest: self.read,
            FindTimestampRequest: self.find_timestamp,
        }

    async def accept_offer(self, request: OfferSegmentRequest, peer: Peer) -> OfferSegmentResponse:
        """Get ready to lead a partition's next segment, or say why not."""
        if self._led.is_starting:  # a log of that segment may be left from before a restore
            return _refused_offer(NotLeaderOrFollower("it is starting"))

        offer = Offer(
            topic_id=request.topic_id,
            partition=request.partition,
            segment_id=request.segment_id,
            first_offset=request.first_offset,
            producers=request.producers,
            must_lead=True,
        )
        try:
            await accept_offer(self._parts, self._store, offer)
        except KafkaError as error:
            return _refused_offer(error)
        except (OSError, struct.error) as error:
            return _refused_offer(NotLeaderOrFollower(str(error)))
        return OfferSegmentResponse()

    async def append_forwarded(self, request: HandOverBatchesRequest, peer: Peer) -> HandOverBatchesResponse:
        """Append the batches that another node forwards, in order. Each is answered once it is acknowledged.

        Batches for partitions that this node already leads are appended before the first ``await``. Otherwise the next
        request could overtake them.
        """
        parts: Sequence[_Part] = request.partitions or [request]
        taken = [self._append(part) if self._leads(part) else None for part in parts]
        if None in taken:
            await self._has_applied(max(part.applied_index for part in parts))

        if request.early_batch is not None:
            has_none = self._led.earlier.has_none_before(request.topic_id, request.partition, request.early_batch)
            is_leader = self._led.get(request.topic_id, request.partition) is not None
            return HandOverBatchesResponse(has_none_earlier=has_none and not is_leader)

        pending = [self._append(part) if early is None else early for part, early in zip(parts, taken, strict=True)]
        answers = []
        for appended in pending:
            if isinstance(appended, KafkaError):
                answers.append(PartitionOutcomes(error_code=int(appended.code), error_message=str(appended)))
            else:
                answers.append(PartitionOutcomes(outcomes=[await outcome for outcome in appended]))

        if request.partitions:
            return HandOverBatchesResponse(partitions=answers)
        (only,) = answers
        return HandOverBatchesResponse(
            error_code=only.error_code, error_message=only.error_message, outcomes=only.outcomes
        )

    def _leads(self, part: _Part) -> bool:
        partition = self._led.get(part.topic_id, part.partition)
        return partition is not None and partition.leader_epoch == part.leader_epoch

    def _append(self, part: _Part) -> list[asyncio.Future[BatchOutcome]] | KafkaError:
        """Append one partition's batches. Returns a future for each, or the error that refuses them all."""
        partition = self._led.get(part.topic_id, part.partition)
        if partition is None or part.leader_epoch not in (NO_EPOCH, partition.leader_epoch):
            return self._led.why_not_led(part.topic_id, part.partition)

        loop = asyncio.get_running_loop()
        outcomes: list[asyncio.Future[BatchOutcome]] = []
        refused: dict[int, asyncio.Future[BatchOutcome]] = {}
        for batch in part.batches:
            # Refuse the sender's later batches too, so that they don't overtake the retry of the refused batch.
            if batch.sender in refused:
                outcomes.append(refused[batch.sender])
                continue

            outcome = loop.create_future()
            outcomes.append(outcome)
            if (queued := append_forwarded_batch(self._store.appends, partition, batch, outcome)) is not None:
                queued.is_from_peer = True
            elif outcome.done() and outcome.result().error_code == NotLeaderOrFollower.code:
                refused[batch.sender] = outcome
        return outcomes

    async def read(self, request: ReadSegmentRequest, peer: Peer) -> ReadSegmentResponse:
        """Read a sealed segment that this node holds."""
        try:
            held = self._find_local_segment(request)
            batch_range = await self._store.held.read(held, request.offset, request.max_bytes)
        except (KafkaError, OSError) as error:
            return ReadSegmentResponse(error_code=int(KafkaStorageError.code), error_message=str(error))

        aborts = [SegmentAbort(**abort._asdict()) for abort in batch_range.aborts]
        return ReadSegmentResponse(records=batch_range.records, next_offset=batch_range.next_offset, aborts=aborts)

    async def find_timestamp(self, request: FindTimestampRequest, peer: Peer) -> FindTimestampResponse:
        """Look for a time in a sealed segment that this node holds."""
        try:
            held = self._find_local_segment(request)
            if request.start_offset >= held.segment.end_offset:
                return FindTimestampResponse(written_ms=await self._store.written_ms(held))
            found = await self._store.held.first_since(held, request.timestamp, request.start_offset)
        except (KafkaError, CorruptLog, OSError) as error:
            return FindTimestampResponse(error_code=int(KafkaStorageError.code), error_message=str(error))
        return FindTimestampResponse() if found is None else FindTimestampResponse(timestamp=found[0], offset=found[1])

    def _find_local_segment(self, request: ReadSegmentRequest | FindTimestampRequest) -> LocalSegment:
        """Find the requested segment here. Raises KafkaStorageError, UnknownTopicId, UnknownTopicOrPartition."""
        sealed = self._image.partition(request.topic_id, request.partition).sealed
        place = place_of(sealed, request.segment_id)
        if place is None or not self._store.holds(sealed[place]):
            raise KafkaStorageError(f"segment {request.segment_id} isn't here")
        if sealed[place].generation < request.generation:
            raise KafkaStorageError(f"it doesn't know generation {request.generation} of the segment yet")

        topic = self._image.topics[request.topic_id]
        return LocalSegment(topic.name, topic.id, request.partition, sealed[place])


def append_forwarded_batch(
    appends: AppendQueue, partition: Partition, sent: HandedOverBatch, outcome: asyncio.Future[BatchOutcome]
) -> QueuedBatch | None:
    """Append a batch that didn't come directly from a client. Returns its queue entry if it has to wait.

    ``outcome`` is set once it is acknowledged, or has failed.
    """
    batch = memoryview(bytearray(sent.records))
    done = partial(_report_append, partition, sent.is_marker, outcome)
    try:
        appended = appends.append(partition, batch, done, sent.sender, origin_of(sent))
    except KafkaError as error:
        done(error)
        return None

    if isinstance(appended, QueuedBatch):
        return appended
    done(appended)
    return None


def _refused_offer(error: KafkaError) -> OfferSegmentResponse:
    return OfferSegmentResponse(error_code=int(error.code), error_message=str(error))


def _report_append(
    partition: Partition, is_marker: bool, outcome: asyncio.Future[BatchOutcome], appended: Appended | KafkaError
) -> None:
    """Report a batch's outcome, once it is certain."""
    if isinstance(appended, KafkaError):
        refusal = BatchOutcome(error_code=int(appended.code), error_message=str(appended))
        if isinstance(appended, RecordsRefused):
            refusal.record_faults = [RecordFault(place=place, text=text) for place, text in appended.faults.items()]
        _settle(outcome, refusal)
        return

    stored = BatchOutcome(
        base_offset=appended.base_offset,
        end_offset=appended.end_offset,
        log_append_time_ms=appended.log_append_time_ms,
    )

    def acknowledged(error: KafkaError | None) -> None:
        if error is None:
            _settle(outcome, stored)
        else:
            _settle(outcome, BatchOutcome(error_code=int(error.code), error_message=str(error)))

    if is_marker and not partition.is_gone:
        partition.when_abort_is_durable(appended.end_offset, acknowledged)  # it may be a commit, but few are forwarded
    elif appended.acknowledged:
        acknowledged(None)
    else:
        partition.when_acknowledged(appended.end_offset, acknowledged)


def _settle(outcome: asyncio.Future[BatchOutcome], reported: BatchOutcome) -> None:
    if not outcome.done():
        outcome.set_result(reported)
