"""The leader's side of reads from followers: tells the high watermark to the followers that have readers.

A follower asks for a partition's *watermarks*, and then gets each change for `WATCH_S`. They travel in frames of their
own on the connection of the batches. So replication doesn't depend on them, and a follower without readers gets none.
A lost frame isn't sent again, because the follower soon repeats its request.
"""

import asyncio
import logging
from collections.abc import Callable
from itertools import islice

from walrusmq.broker.cluster.cluster import Cluster
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.partitions.led_partitions import LedPartitions
from walrusmq.consensus.transport.dialed_connection import DialedConnection
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.consensus.transport.hello import Peer
from walrusmq.protocol.messages.internal.stream_batches import StreamBatchesRequest, Watermark
from walrusmq.protocol.messages.internal.watch_watermarks import WatchWatermarksRequest, WatchWatermarksResponse
from walrusmq.runtime.timing.time_slicer import TimeSlicer
from walrusmq.segments.leader.partition import Partition

logger = logging.getLogger("walrusmq.replication")

WATCH_S = 15.0
"""How long a follower is told the watermarks of a partition, after it has asked for them."""
MAX_WATERMARKS = 500
"""The limit on the partitions in one message, which the other node handles in one go."""


class Watermarks:
    """Answers the followers' requests for watermarks, and keeps a `WatchingFollower` for each."""

    def __init__(self, image: ClusterImage, slicer: TimeSlicer, led: LedPartitions, cluster: Cluster) -> None:
        self._led = led
        self._cluster = cluster
        self._slicer = slicer
        self._image = image
        self._followers: dict[int, WatchingFollower] = {}

    async def answer(self, request: WatchWatermarksRequest, peer: Peer) -> WatchWatermarksResponse:
        """Return the watermarks, and send their changes from now on."""
        await self._cluster.has_applied(request.applied_index)

        self._led.moves.note_rack_reader()
        node_id = peer.node_id
        if node_id not in self._followers:
            self._followers[node_id] = WatchingFollower(node_id, self._cluster.stream_to)

        response = WatchWatermarksResponse()
        async for watched in self._slicer.each(request.partitions):
            partition = self._led.get(watched.topic_id, watched.partition)
            if (
                partition is not None
                and node_id in self._image.partition(partition.topic_id, partition.index).open.members
            ):
                self._followers[node_id].watch(partition)
                response.watermarks.append(_watermark_of(partition))
        return response


class WatchingFollower:
    """Sends one follower the changed watermarks. While a frame is unanswered, further changes wait, and are merged."""

    def __init__(self, node_id: int, connection_to: Callable[[int], DialedConnection | None]) -> None:
        self._node_id = node_id
        self._connection_to = connection_to
        self._loop = asyncio.get_running_loop()
        self._until_s: dict[Partition, float] = {}
        self._untold: dict[Partition, None] = {}
        self._is_sending = False

    def watch(self, partition: Partition) -> None:
        """Send this partition's changes for the next `WATCH_S`."""
        self._until_s[partition] = self._loop.time() + WATCH_S
        partition.watch(self._note_change)

    def _note_change(self, partition: Partition) -> None:
        until_s = self._until_s.get(partition)
        if until_s is None or partition.is_gone or self._loop.time() > until_s:
            partition.unwatch(self._note_change)
            self._until_s.pop(partition, None)
            self._untold.pop(partition, None)
            return

        self._untold[partition] = None
        if not self._is_sending:
            self._is_sending = True
            self._loop.call_soon(self._send_untold)  # one acknowledgement often moves many partitions

    def _send_untold(self, answer: object = None) -> None:
        """Send the next frame, if there is any news. This is also the callback for the answer to the last frame."""
        partitions = list(islice(self._untold, MAX_WATERMARKS))
        for partition in partitions:
            del self._untold[partition]

        self._is_sending = bool(partitions) and self._send_frame(partitions)
        if not self._is_sending:
            self._untold.clear()

    def _send_frame(self, partitions: list[Partition]) -> bool:
        connection = self._connection_to(self._node_id)
        if connection is None:
            return False

        try:
            connection.stream(StreamBatchesRequest(watermarks=list(map(_watermark_of, partitions))), self._send_untold)
        except TransportError as error:
            logger.debug("node %d can't be told the high watermark: %s", self._node_id, error)
            return False
        return True


def _watermark_of(partition: Partition) -> Watermark:
    return Watermark(
        topic_id=partition.topic_id,
        partition=partition.index,
        segment_id=partition.log.segment.id,
        high_watermark=partition.high_watermark,
        position=partition.high_position,
        last_stable_offset=partition.last_stable_offset,
    )
