"""Rollovers that an operator or the controller requests, for a partition on any node.

A *rollover* seals the open segment and opens the next, which is also how a partition changes its leader. The request is
forwarded to the partition's present leader.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Protocol

from walrusmq.broker.metadata.members import is_draining
from walrusmq.consensus.transport.errors import NotSent, TransportError
from walrusmq.protocol.errors import (
    NotLeaderOrFollower,
    PolicyViolation,
    ReplicaNotAvailable,
    RequestTimedOut,
)
from walrusmq.protocol.messages.internal.roll_over import ANY_NODE, RollOverRequest, RollOverResponse
from walrusmq.segments.rollover_reason import RolloverReason

if TYPE_CHECKING:
    from walrusmq.broker.cluster.peer_handlers import CallPeer, PeerHandler
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.partitions.led_partitions import LedPartitions
    from walrusmq.broker.partitions.rollovers import Rollovers
    from walrusmq.consensus.transport.hello import Peer
    from walrusmq.segments.leader.partition import Partition

TIMEOUT_S = 10.0
"""How long to wait for a rollover. A slower one continues in the background."""
TRAVEL_S = 2.0
POLL_S = 0.05


class UncleanFailover(Protocol):
    """The failover methods that an unclean election calls. The failover is in the layer above."""

    unclean: set[tuple[tuple[bytes, int], int]]
    """The segments that may be closed although records may be lost, as (partition, segment id)."""

    def check_soon(self) -> None:
        """Close the segments that have lost their leader."""


class RequestedRollovers:
    """Carries out requested rollovers and unclean elections, on this node or by asking the one that is in charge."""

    def __init__(
        self,
        parts: NodeParts,
        led: LedPartitions,
        rollovers: Rollovers,
        call_peer: CallPeer,
        unreachable_nodes: Callable[[], Sequence[int]],
        failover: Callable[[], UncleanFailover],
    ) -> None:
        self._me = parts.me
        self._settings = parts.settings
        self._image = parts.image
        self._proposer = parts.proposer
        self._led = led
        self._rollovers = rollovers
        self._call_peer = call_peer
        self._unreachable_nodes = unreachable_nodes
        self._failover = failover

    def peer_handlers(self) -> Mapping[type, PeerHandler]:
        """The handlers for requests from other nodes."""
        return {RollOverRequest: self._answer}

    async def roll_over(
        self,
        topic_id: bytes,
        index: int,
        next_leader: int = ANY_NODE,
        reason: RolloverReason = RolloverReason.MANUAL,
        assigned: Sequence[int] = (),
    ) -> None:
        """Ask a partition's leader to seal the open segment; the next one opens on ``next_leader``.

        The balancer may also name the partition's ``assigned`` nodes.
        Raises a KafkaError if it failed, or if the outcome isn't known yet.
        """
        request = RollOverRequest(
            topic_id=topic_id, partition=index, next_leader=next_leader, reason=reason, assigned=list(assigned)
        )
        await self._ask(self._image.partition(topic_id, index).open.leader, "leads the partition", request)

    async def elect_uncleanly(self, topic_id: bytes, index: int, closer: int) -> None:
        """Ask the replica ``closer`` to finish a failover, even if that loses records. Raises KafkaError."""
        request = RollOverRequest(topic_id=topic_id, partition=index, reason=RolloverReason.LEADER_LOST)
        await self._ask(closer, "should take over", request)

    async def _ask(self, node_id: int, role: str, request: RollOverRequest) -> None:
        timeout_ms = round((self._rollovers.scaled_timeout_s(TIMEOUT_S) + TRAVEL_S) * 1000)
        try:
            await self._call_peer(node_id, request, timeout_ms, self._do)
        except NotSent as error:
            raise NotLeaderOrFollower(f"node {node_id} {role} and can't be reached: {error}") from None
        except TransportError as error:
            raise RequestTimedOut(f"node {node_id} {role} and didn't answer: {error}") from None

    async def _answer(self, request: RollOverRequest, peer: Peer) -> RollOverResponse:
        response = await self._do(request)
        await self._proposer.others_have_applied()  # the node that asked may not have heard of the rollover yet
        return response

    async def _do(self, request: RollOverRequest) -> RollOverResponse:
        if request.reason == RolloverReason.LEADER_LOST:
            await self._close_here(request.topic_id, request.partition)
        else:
            is_named = request.reason in (RolloverReason.REBALANCE, RolloverReason.AGE)
            reason = RolloverReason(request.reason) if is_named else RolloverReason.MANUAL
            await self._roll_over_here(request, reason)
        return RollOverResponse()

    async def _close_here(self, topic_id: bytes, index: int) -> None:
        """Run an unclean election on this node.

        Losing records is allowed only for this segment, during this request.
        """
        segment_id = self._image.partition(topic_id, index).open.id
        failover = self._failover()
        segment = ((topic_id, index), segment_id)
        until_s = asyncio.get_running_loop().time() + self._rollovers.scaled_timeout_s(TIMEOUT_S)

        failover.unclean.add(segment)
        try:
            failover.check_soon()
            while self._awaits_failover(topic_id, index, segment_id):
                if asyncio.get_running_loop().time() >= until_s:
                    raise RequestTimedOut(
                        f"the partition has no leader yet: the log of node {self._me.node_id} says why"
                    )
                await asyncio.sleep(POLL_S)
        finally:
            failover.unclean.discard(segment)

    def _awaits_failover(self, topic_id: bytes, index: int, segment_id: int) -> bool:
        partition = self._image.partition(topic_id, index)
        return partition.open.id == segment_id and self._image.is_fenced(partition)

    def _check_balancing(self, partition: Partition, request: RollOverRequest) -> None:
        """Raise PolicyViolation if the balancer mustn't make this move. Its plan may be outdated.

        Raise ReplicaNotAvailable if the next leader can't be reached, so that no segment is sealed in vain.
        """
        from walrusmq.broker.placement.pools import may_move, pool_of

        if partition.share_groups and request.next_leader != self._me.node_id:
            raise PolicyViolation(f"{partition} stays where it is while share groups read it")

        topic = self._image.topics[partition.topic_id]
        known = topic.partitions[partition.index]
        goes_home = request.next_leader == known.assigned[0] and not request.assigned
        if not (goes_home or may_move(pool_of(topic, self._settings), known)):
            raise PolicyViolation(f"{partition} stays where it is: it is pinned, or was assigned by hand")

        if request.next_leader in self._unreachable_nodes():
            raise ReplicaNotAvailable(f"node {self._me.node_id} can't reach node {request.next_leader}")

    async def _roll_over_here(self, request: RollOverRequest, reason: RolloverReason) -> None:
        topic_id = request.topic_id
        index = request.partition
        partition = self._led.get(topic_id, index)
        if partition is None:
            raise self._led.why_not_led(topic_id, index)
        if reason is RolloverReason.AGE and partition.log_end_offset == partition.log.segment.first_offset:
            return
        if reason is RolloverReason.REBALANCE:
            self._check_balancing(partition, request)

        requested = None if request.next_leader == ANY_NODE else request.next_leader
        drains = is_draining(self._image, self._me.node_id)
        if drains:
            reason = RolloverReason.DRAIN
        rollover = self._rollovers.begin(partition, reason, requested, assigned=request.assigned)
        await asyncio.wait([rollover], timeout=self._rollovers.scaled_timeout_s(TIMEOUT_S))
        if not rollover.done():
            raise RequestTimedOut(f"the rollover of {partition} isn't recorded yet; it is still in progress")

        leader = self._image.partition(topic_id, index).open.leader
        if drains and leader == self._me.node_id:
            raise ReplicaNotAvailable(f"no other node took {partition}: the log of node {leader} says why")
        if requested is not None and leader != requested:
            raise ReplicaNotAvailable(
                f"node {requested} didn't take the next segment, node {leader} leads it: the log of node"
                f" {self._me.node_id} says why"
            )
