"""Moves segments during a rolling upgrade from a release without replication (without `Feature.REPLICATION`).

In such a cluster, each segment is on one node. An old node *pushes* a segment with CopySegment, whereas a new node asks
the target to pull it. An old controller may also send EmptyNode, which this release refuses.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.commands import Confirmation, MoveSegment
from walrusmq.broker.metadata.transaction_facts import compaction_command
from walrusmq.broker.repair.segment_names import SegmentName, name_of
from walrusmq.broker.repair.transfers import ASK_TIMEOUT_MS, Transfers
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import InvalidRequest, KafkaError, KafkaStorageError, RequestTimedOut
from walrusmq.protocol.features import Feature
from walrusmq.protocol.messages.internal.copy_segment import CopySegmentRequest, CopySegmentResponse
from walrusmq.segments.log.partition_folder import LOG

if TYPE_CHECKING:
    from walrusmq.broker.cluster.peer_handlers import CallPeer
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.consensus.transport.hello import Peer
    from walrusmq.segments.sealed.local_segments import LocalSegment
    from walrusmq.segments.segment import SealedSegment
    from walrusmq.segments.store import SegmentStore


class BeforeReplication:
    """Works with nodes and commands of releases without replication. Call `can_transfer` before a pull."""

    def __init__(self, parts: NodeParts, store: SegmentStore, transfers: Transfers, call_peer: CallPeer) -> None:
        self._parts = parts
        self._store = store
        self._transfers = transfers
        self._call_peer = call_peer
        self._can_transfer: dict[int, tuple[int, bool]] = {}
        """By node id: the incarnation (process start) that was probed, and the result."""

    async def can_transfer(self, node_id: int) -> bool:
        """Whether a live node knows HoldSegment and ReadCopy. Raises RequestTimedOut.

        An old node would close the connection on these requests. The feature level doesn't identify an old node,
        because ``feature.level.max`` can lower a new node's level. So the node is probed with an empty CopySegment,
        which only new nodes accept.
        """
        node = self._parts.image.nodes[node_id]
        if node.highest_feature_level >= Feature.REPLICATION.level:
            return True

        if self._can_transfer.get(node_id, (None, False))[0] != node.incarnation:
            try:
                await self._call_peer(node_id, CopySegmentRequest(), ASK_TIMEOUT_MS)
            except TransportError as error:
                raise RequestTimedOut(f"node {node_id} can't be reached: {error}") from error
            except KafkaError:
                self._can_transfer[node_id] = node.incarnation, False
            else:
                self._can_transfer[node_id] = node.incarnation, True
        return self._can_transfer[node_id][1]

    async def store_pushed(self, request: CopySegmentRequest, peer: Peer) -> CopySegmentResponse:
        """Store a part of a segment that an old node pushes.

        Index files are ignored, and rebuilt. Raises KafkaError.
        """
        if not any(request.topic_id):  # the empty probe that `can_transfer` sends
            return CopySegmentResponse()

        transfers = self._transfers
        name = SegmentName(request.topic_id, request.partition, request.segment_id)
        current = await transfers.caught_up(name, request.applied_index)
        segment = current.segment
        end = request.position + len(request.data)
        if segment.generation != request.generation or self._store.holds(segment):
            raise InvalidRequest(f"segment {segment.id} was compacted, or is already here")

        transfers.kept.keep(current, segment.generation)
        try:
            if request.is_complete:
                replica = await transfers.local.verify_replica(current)
                await transfers.local.run(name, partial(replica.finish, request.written_ms))
            elif request.file == LOG and 0 <= request.position <= end <= segment.size_bytes:
                replica = await transfers.begin_replica(current)
                await transfers.local.run(name, partial(replica.write_unverified, request.position, request.data))
                transfers.local.register_folder(current)
        except OSError as error:
            raise KafkaStorageError(str(error)) from error
        return CopySegmentResponse()

    async def record_compaction(self, current: LocalSegment, new: SealedSegment) -> None:
        """Record a generation that this node has written. Raises KafkaError."""
        command = compaction_command(current.topic_id, current.index, new)
        command.written_by = self._parts.me.node_id if current.segment.size_bytes else -1
        await self._parts.proposer.propose(command)

    async def record_move(self, current: LocalSegment, target: Confirmation) -> None:
        """Record that another node is the segment's one holder. Raises KafkaError."""
        command = MoveSegment(
            **name_of(current)._asdict(),
            generation=current.segment.generation,
            source=current.segment.holders[0],
            target=target.node_id,
            target_incarnation=target.incarnation,
        )
        await self._parts.proposer.propose(command)
