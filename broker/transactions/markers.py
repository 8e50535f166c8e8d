"""Sends a transaction's commit or abort markers to its partitions' leaders, and appends those sent to this node.

A marker is resent until it is acknowledged or its topic is deleted. Resending is safe, because a partition writes each
transaction's marker once (see ``segments/leader/transaction_admission.py``).
"""

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.commands import DeleteTopic, RolloverSegment
from walrusmq.broker.metadata.restore_points import id_in
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.pacing.batcher import NodeBatcher
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import ErrorCode, KafkaError
from walrusmq.protocol.messages.internal.write_markers import (
    MarkedPartition,
    MarkerToWrite,
    WriteMarkersRequest,
    WriteMarkersResponse,
)
from walrusmq.protocol.records.markers import Marker, encode_marker
from walrusmq.runtime.timing.backoff import Backoff
from walrusmq.runtime.timing.time_slicer import batches
from walrusmq.runtime.work.tasks import Tasks
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.leader.queued_batches import QueuedBatch
from walrusmq.segments.leader.transaction_admission import MARKER, is_late
from walrusmq.segments.leader.validation import Appended
from walrusmq.segments.sync.commit import Acknowledged

if TYPE_CHECKING:
    from walrusmq.broker.cluster.cluster import Cluster
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.partitions.led_partitions import LedPartitions
    from walrusmq.consensus.transport.hello import Peer

logger = logging.getLogger("walrusmq.transactions")

FIRST_PAUSE_S = 0.002
LONGEST_PAUSE_S = 0.5
"""The pause before a resend doubles up to this. When the partition gets a new leader, the marker is resent at once."""
MAX_PARTITIONS = 250
MAX_MARKERS = 64
"""The limits on the partitions per marker, and on the markers per request."""
MAX_REQUESTS = 32
"""The limit on requests in flight to one node. It leaves room for metadata commands on the same connection."""
ANSWER_WITHIN_S = 1.0
"""A leader answers within this time, so that one stuck partition doesn't hold up the others in its request."""
TIMEOUT_MS = 3_000

type Key = tuple[str, int]
"""A topic's name, and a partition's index."""
type AppendMarker = Callable[[Partition, Marker, Acknowledged], None]


class PendingMarkers:
    """One transaction's markers, until all are acknowledged."""

    __slots__ = ("backoff", "done", "due", "failed", "hidden", "is_cancelled", "marker", "timer", "unacknowledged")

    def __init__(self, marker: Marker, partitions: Iterable[Key], done: Callable[[], None]) -> None:
        self.marker = marker
        self.done = done
        self.due = deque(partitions)
        self.failed: set[Key] = set()
        """The partitions whose marker is resent when `timer` fires."""
        self.unacknowledged = len(self.due)
        self.timer: asyncio.TimerHandle | None = None
        self.backoff = Backoff(FIRST_PAUSE_S, LONGEST_PAUSE_S)
        self.is_cancelled = False
        self.hidden: set[Key] = set()
        """The partitions of deleted topics that get the marker too."""

    def cancel(self) -> None:
        """Send no more, and never call back. Markers that are on their way may still be written."""
        self.is_cancelled = True


class Markers:
    """Sends each marker to its partitions' leaders, again and again until all have it or their topic is deleted."""

    def __init__(self, parts: NodeParts, led: LedPartitions, cluster: Cluster, append_to_offsets: AppendMarker) -> None:
        """``append_to_offsets`` passes a marker for ``__consumer_offsets`` to the group coordinator."""
        self._image = parts.image
        self._settings = parts.settings
        self._clock = parts.clock
        self._slicer = parts.slicer
        self._led = led
        self._cluster = cluster
        self._append_to_offsets = append_to_offsets
        self._paused: dict[PendingMarkers, None] = {}
        self._batcher = NodeBatcher(self._request, MAX_MARKERS, MAX_REQUESTS)
        self._tasks = Tasks(logger)
        self._is_stopped = False
        self.gate: Callable[[PendingMarkers, Callable[[], None]], None] | None = None
        """Gets each transaction's markers first, with the function that sends them. A strict test broker sets it."""
        self._image.subscribe(self._follow)

    async def stop(self) -> None:
        """Send no more. The next coordinator resends what is missing."""
        self._is_stopped = True
        self._image.unsubscribe(self._follow)
        for sending in self._paused:
            if sending.timer is not None:
                sending.timer.cancel()
        await self._tasks.end()

    def send(self, marker: Marker, partitions: Iterable[Key], done: Callable[[], None]) -> PendingMarkers:
        """Call ``done`` once all the partitions have acknowledged the marker. That may be before this returns."""
        sending = PendingMarkers(marker, partitions, done)
        if not sending.due:
            done()
        elif self.gate is None:
            self._send_due(sending)
        else:
            self.gate(sending, partial(self._send_due, sending))
        return sending

    def append(self, partition: Partition, marker: Marker, done: Acknowledged) -> QueuedBatch | None:
        """Append a marker to a partition that this node leads. Returns the queued batch if it has to wait."""
        if partition.topic == OFFSETS_TOPIC:
            self._append_to_offsets(partition, marker, done)
            return None

        def appended(outcome: Appended | KafkaError) -> None:
            if isinstance(outcome, KafkaError):
                done(outcome)
            elif outcome.acknowledged and partition.is_gone:
                # the marker was forwarded to the next leader, which has synced it
                done(None)
            elif marker.is_commit:
                partition.when_durable(outcome.end_offset, done)
            else:
                partition.when_abort_is_durable(outcome.end_offset, done)

        batch = memoryview(bytearray(encode_marker(marker, self._clock.now_ms())))
        try:
            outcome: Appended | QueuedBatch
            if partition.is_held and partition.is_open and is_late(partition.producers, marker):
                outcome = partition.append(batch, self._clock.now_ms(), origin=MARKER)  # writes nothing
            else:
                outcome = self._led.appends.append(partition, batch, appended, origin=MARKER)
        except KafkaError as error:
            done(error)
            return None
        if isinstance(outcome, QueuedBatch):
            return outcome
        appended(outcome)
        return None

    async def write(self, request: WriteMarkersRequest, peer: Peer) -> WriteMarkersResponse:
        """Append another coordinator's markers."""
        await self._cluster.has_applied(request.applied_index)
        wanted = [(requested, place) for requested in request.markers for place in requested.partitions]
        codes = _Codes(len(wanted))
        queued = []
        async for at, (requested, place) in self._slicer.each(enumerate(wanted)):
            done = partial(codes.settle, at)
            partition = self._led.get(place.topic_id, place.partition)
            if partition is None:
                done(self._led.why_not_led(place.topic_id, place.partition))
                continue
            marker = Marker(requested.producer_id, requested.producer_epoch, requested.number, requested.is_commit)
            waiting = self.append(partition, marker, done)
            # Behind a full link, a marker keeps its place. Each resend would begin at the end of the queue again.
            if waiting is not None and not partition.is_held:
                queued.append(waiting)

        try:
            async with asyncio.timeout(ANSWER_WITHIN_S):
                await codes.are_complete.wait()
        except TimeoutError:
            for waiting in queued:
                waiting.withdraw()
        return WriteMarkersResponse(error_codes=list(codes.values))

    def _send_due(self, sending: PendingMarkers) -> None:
        elsewhere: dict[int, list[tuple[Key, MarkedPartition]]] = {}

        def step() -> bool:
            if sending.is_cancelled or self._is_stopped:
                return False
            if sending.due:
                self._route(sending, sending.due.popleft(), elsewhere)
            if sending.due:
                return True
            for node_id, places in elsewhere.items():
                for some in batches(places, MAX_PARTITIONS):
                    self._tasks.run(self._send_to(node_id, sending, some), "sending markers")
            return False

        self._slicer.work_off(step)

    def _route(
        self, sending: PendingMarkers, key: Key, elsewhere: dict[int, list[tuple[Key, MarkedPartition]]]
    ) -> None:
        """Append the marker if this node leads the partition. Otherwise add it to ``elsewhere``, or retry later."""
        name, index = key
        if name in self._image.hidden_topics:
            self._add_hidden(sending, key)

        # A hidden topic may have been restored since its key was added.
        topic = self._image.topics.get(id_in(name)) if key in sending.hidden else self._image.topic(name)
        if topic is None or not 0 <= index < len(topic.partitions):  # deleted, and perhaps created again
            self._settle(sending, key, None)
            return

        image = topic.partitions[index]
        partition = self._led.get(topic.id, index)
        if partition is not None:
            self.append(partition, sending.marker, partial(self._settle, sending, key))
        elif self._image.has_leader(image) and image.open.leader != self._led.node_id:
            elsewhere.setdefault(image.open.leader, []).append(
                (key, MarkedPartition(topic_id=topic.id, partition=index))
            )
        else:
            self._pause(sending, key)

    def _add_hidden(self, sending: PendingMarkers, key: Key) -> None:
        """End the transaction in deleted topics of this name too, or it would be open after their restore."""
        name, index = key
        since_ms = self._clock.now_ms() - self._settings.transaction_max_timeout_ms
        for topic in self._image.hidden_topics[name]:
            if index >= len(topic.partitions) or (topic.name, index) in sending.hidden:
                continue

            # A hidden partition is sealed soon, and then the metadata lists its open transactions.
            listed = topic.partitions[index].open.transactions
            if topic.deleted_ms >= since_ms or any(each.producer_id == sending.marker.producer_id for each in listed):
                sending.hidden.add((topic.name, index))
                sending.due.append((topic.name, index))
                sending.unacknowledged += 1

    async def _send_to(
        self, node_id: int, sending: PendingMarkers, places: Sequence[tuple[Key, MarkedPartition]]
    ) -> None:
        producer_id, epoch, number, is_commit = sending.marker
        marker = MarkerToWrite(
            producer_id=producer_id,
            producer_epoch=epoch,
            number=number,
            is_commit=is_commit,
            partitions=[place for _, place in places],
        )

        try:
            codes = await self._batcher.call(node_id, marker)
        except (TransportError, KafkaError) as error:
            logger.debug("node %d didn't take the markers of producer %d: %s", node_id, producer_id, error)
            codes = [int(ErrorCode.NETWORK_EXCEPTION)] * len(places)

        for (key, _), code in zip(places, codes, strict=True):
            if code:
                self._pause(sending, key)
            else:
                self._settle(sending, key, None)

    async def _request(self, node_id: int, markers: list[MarkerToWrite]) -> list[list[int]]:
        request = WriteMarkersRequest(applied_index=self._image.applied_index, markers=markers)
        response: WriteMarkersResponse = await self._cluster.call(node_id, request, TIMEOUT_MS)
        codes = iter(response.error_codes)
        return [list(islice(codes, len(marker.partitions))) for marker in markers]

    def _settle(self, sending: PendingMarkers, key: Key, error: KafkaError | None) -> None:
        if error is not None:
            logger.debug("%s-%d didn't take the marker of producer %d: %s", *key, sending.marker.producer_id, error)
            self._pause(sending, key)
            return
        sending.unacknowledged -= 1
        if not (sending.unacknowledged or sending.is_cancelled):
            sending.done()

    def _pause(self, sending: PendingMarkers, key: Key) -> None:
        sending.failed.add(key)
        if sending.timer is None and not (sending.is_cancelled or self._is_stopped):
            sending.timer = asyncio.get_running_loop().call_later(sending.backoff.advance_s(), self._resend, sending)
            self._paused[sending] = None

    def _resend(self, sending: PendingMarkers) -> None:
        assert sending.timer is not None, "only paused markers are resent"
        sending.timer.cancel()
        sending.timer = None
        del self._paused[sending]
        sending.due += sorted(sending.failed)
        sending.failed.clear()
        self._slicer.schedule(partial(self._send_due, sending))

    def _follow(self, change: MetadataChange) -> None:
        """Resend waiting markers at once when their partition gets a new segment or leader, or a topic is deleted."""
        command = change.command
        if not self._paused or not isinstance(command, RolloverSegment | DeleteTopic):
            return
        key = (
            (self._image.topics[command.topic_id].name, command.partition)
            if isinstance(command, RolloverSegment)
            else None
        )
        for sending in [paused for paused in self._paused if key is None or key in paused.failed]:
            sending.backoff.reset()
            self._resend(sending)


class _Codes:
    """The outcomes of one request's markers."""

    def __init__(self, count: int) -> None:
        self.values = [int(ErrorCode.REQUEST_TIMED_OUT)] * count
        self.are_complete = asyncio.Event()
        self._missing = count

    def settle(self, at: int, error: KafkaError | None) -> None:
        self.values[at] = 0 if error is None else int(error.code)
        self._missing -= 1
        if not self._missing:
            self.are_complete.set()
