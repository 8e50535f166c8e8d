"""The follower's side of replication: stores the batches that leaders send, and acknowledges them.

A leader sends *frames* (StreamBatches requests), each with *chunks* of batches for several segments. A follower accepts
a chunk only if the segment is open, and the follower hasn't restarted since it opened. When the leader's session ends,
the segment is *fenced*. The follower then acknowledges nothing more, so a failover can rely on the size of its replica.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Callable
from functools import partial

from walrusmq.broker.metadata.image import PartitionImage, TopicImage
from walrusmq.broker.node_parts import NodeParts
from walrusmq.consensus.transport.hello import Peer
from walrusmq.protocol.errors import ErrorCode, KafkaError
from walrusmq.protocol.messages.internal.stream_batches import (
    Chunk,
    StreamBatchesRequest,
    StreamBatchesResponse,
    Watermark,
)
from walrusmq.runtime.work.tasks import Tasks
from walrusmq.segments.follower.follower_log import FollowerLog
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.segment import PartitionKey
from walrusmq.segments.store import SegmentStore

logger = logging.getLogger("walrusmq.replication")

CATCH_UP_S = 5.0
"""How long frames wait for this node to start, or to learn of their segments."""
MAX_BACKLOG = 32
"""The limit on one leader's waiting frames.

A leader has at most `MAX_FRAMES` in flight, so this limit is only reached with frames that it has given up on.
"""

type Answer = Callable[[StreamBatchesResponse], None]


class _Reply:
    """The response to a frame. It goes out once each chunk is stored or refused."""

    __slots__ = ("_answer", "response", "unsettled")

    def __init__(self, answer: Answer) -> None:
        self._answer = answer
        self.response = StreamBatchesResponse()
        self.unsettled = 1

    def refuse(self, at: int, why: object) -> None:
        self.response.refused.append(at)
        self.response.error_message = self.response.error_message or str(why)

    def settle(self, at: int, error: KafkaError | None) -> None:
        if error is not None:
            self.refuse(at, error)
        self.unsettled -= 1
        if not self.unsettled:
            self._answer(self.response)


class Followers:
    """Stores the frames that leaders stream to this node, each leader's in order.

    A frame is answered once each of its chunks is stored or refused.
    """

    def __init__(
        self,
        parts: NodeParts,
        store: SegmentStore,
        log_config: Callable[[TopicImage], LogConfig],
        has_opened: asyncio.Event,
        on_watermarks: Callable[[list[Watermark]], None],
    ) -> None:
        """``has_opened`` is set once the node has registered and checked its files."""
        self._on_watermarks = on_watermarks
        self._me = parts.me
        self._awake = parts.awake
        self._disk = parts.disk
        self._image = parts.image
        self._proposer = parts.proposer
        self._store = store
        self._log_config = log_config
        self._has_opened = has_opened
        self._backlogs: dict[int, deque[tuple[StreamBatchesRequest, Answer]]] = {}
        self._tasks = Tasks(logger)

    async def stop(self) -> None:
        """Drop the frames that wait."""
        await self._tasks.end()

    def streamed(self, request: StreamBatchesRequest, peer: Peer, answer: Answer) -> None:
        """Handle a frame, after the earlier ones of its leader."""
        backlog = self._backlogs.get(peer.node_id)
        if backlog is None and self._is_ready_for(request):
            self._store_frame(request, peer.node_id, answer)
            return

        if backlog is None:
            backlog = self._backlogs[peer.node_id] = deque()
            self._tasks.run(self._work_off(peer.node_id, backlog), f"catching up with node {peer.node_id}")
        if len(backlog) >= MAX_BACKLOG:
            why = "it is behind with the metadata log"
            answer(StreamBatchesResponse(error_code=ErrorCode.REPLICA_NOT_AVAILABLE, error_message=why))
            return

        for chunk in request.chunks:
            chunk.batches = bytes(chunk.batches)
        backlog.append((request, answer))

    def _is_ready_for(self, request: StreamBatchesRequest) -> bool:
        """Whether a frame can be stored now. This node's metadata may lag, as long as it knows the frame's segments.

        The node may then not know yet that a segment is fenced. That is safe, because the size that this node later
        reports to the failover includes these batches.
        """
        if not self._has_opened.is_set():
            return False
        return self._image.applied_index >= request.applied_index or all(map(self._is_known, request.chunks))

    def _is_known(self, chunk: Chunk) -> bool:
        partition = self._partition((chunk.topic_id, chunk.partition))
        return partition is not None and partition.open.id >= chunk.segment_id

    async def _work_off(self, leader: int, backlog: deque[tuple[StreamBatchesRequest, Answer]]) -> None:
        try:
            while backlog:
                request, answer = backlog[0]
                try:
                    async with self._awake.timeout(self._disk.scaled_timeout_s(CATCH_UP_S)):
                        await self._has_opened.wait()
                        await self._proposer.log.wait_until(partial(self._is_ready_for, request), None)
                except TimeoutError:
                    why = "it is starting, or behind with the metadata log"
                    answer(StreamBatchesResponse(error_code=ErrorCode.REPLICA_NOT_AVAILABLE, error_message=why))
                else:
                    self._store_frame(request, leader, answer)
                backlog.popleft()
        finally:
            del self._backlogs[leader]

    def _store_frame(self, request: StreamBatchesRequest, leader: int, answer: Answer) -> None:
        if request.watermarks:
            self._on_watermarks(request.watermarks)

        reply = _Reply(answer)
        for at, chunk in enumerate(request.chunks):
            follower = self._follower(chunk, leader)
            if follower is None:
                reply.refuse(at, f"it doesn't follow segment {chunk.segment_id}, or that is closed")
                continue

            follower.append(chunk.position, chunk.batches)
            if follower.failure is not None:
                reply.refuse(at, follower.failure)
            elif not follower.is_stored:
                reply.unsettled += 1
                follower.when_stored(partial(reply.settle, at))

        reply.settle(0, None)

    def _follower(self, chunk: Chunk, leader: int) -> FollowerLog | None:
        key = chunk.topic_id, chunk.partition
        follower = self._store.followed.get(key)
        if follower is None:
            partition = self._partition(key)
            if partition is None or partition.open.id != chunk.segment_id or not self._follows(partition):
                return None
            topic = self._image.topics[chunk.topic_id]
            follower = self._store.follow(topic.name, key, partition.open, self._log_config(topic))

        segment = follower.log.segment
        if segment.id != chunk.segment_id or segment.leader != leader or follower.is_stopped:
            return None
        return follower

    def _follows(self, partition: PartitionImage) -> bool:
        me = self._me.node_id
        is_member = partition.open.leader != me and me in self._image.current_members(partition)
        return is_member and not self._image.is_fenced(partition)

    def _partition(self, key: PartitionKey) -> PartitionImage | None:
        topic = self._image.topics.get(key[0])
        return topic.partitions[key[1]] if topic is not None and 0 <= key[1] < len(topic.partitions) else None

    def node_changed(self, node_id: int) -> None:
        """Stop the replicas that may no longer be written, after a leader or this node has died or restarted."""
        for key, follower in self._store.followed:
            if node_id in (self._me.node_id, follower.log.segment.leader) and not follower.is_stopped:
                partition = self._partition(key)
                if partition is None or not self._follows(partition):
                    follower.stop()

    def catch_up(self) -> None:
        """Bring all replicas in line with the image, after a snapshot or a change of settings."""
        for key, follower in self._store.followed:
            partition = self._partition(key)
            segment_id = follower.log.segment.id
            if partition is None:
                self._store.followed.end(key)
            elif partition.open.id != segment_id:
                self._store.end_replica(follower.log.folder.topic, key, segment_id)
            else:
                follower.config = self._log_config(self._image.topics[key[0]])
                if not self._follows(partition):
                    follower.stop()
