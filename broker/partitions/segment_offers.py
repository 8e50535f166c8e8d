"""Decides whether this node accepts an *offer*: a request to lead or follow a partition's next segment.

An unreplicated partition sends its offer as OfferSegment, and a replicated one as a step of CloseSegments. Both
handlers call `accept_offer`.
"""

from typing import TYPE_CHECKING, NamedTuple

from walrusmq.broker.metadata.reserve_shares import Share
from walrusmq.protocol.errors import InvalidRequest, KafkaStorageError, NotLeaderOrFollower
from walrusmq.runtime.disk.disk_space import DiskSpace

if TYPE_CHECKING:
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.segments.store import SegmentStore


class Offer(NamedTuple):
    """A segment that isn't open yet, with the producer state at its first offset."""

    topic_id: bytes
    partition: int
    segment_id: int
    first_offset: int
    producers: bytes
    must_lead: bool
    """Whether this node would be the segment's only replica, so that it can accept only as the leader."""
    frees_space: bool = False
    """Whether the segment before it is discarded. A node with a full disk then accepts too, and uses its reserve."""


async def accept_offer(parts: NodeParts, store: SegmentStore, offer: Offer) -> bool:
    """Store an offer, and return whether this node may lead the segment. Raises KafkaError, OSError, struct.error.

    This node's metadata may lag, so the offered segment needn't be the very next one.
    """
    image = parts.image
    known = image.partition(offer.topic_id, offer.partition).open
    if offer.segment_id <= known.id:
        raise InvalidRequest(f"segment {offer.segment_id} is already open or sealed")
    if offer.first_offset < known.first_offset:
        raise InvalidRequest(f"the next segment can't begin at offset {offer.first_offset}")
    if parts.lifecycle.is_shutting_down and not _is_needed_to_the_end(parts):
        raise NotLeaderOrFollower("it is stopping")

    space = DiskSpace.of(store.files, store.folder)
    if offer.must_lead:
        own = image.nodes.get(parts.me.node_id)
        if own is None or own.is_leaving:
            raise NotLeaderOrFollower("it is about to leave the cluster")
        if (why := _why_not_lead(parts, space)) is not None:
            raise NotLeaderOrFollower(why)
    if space.is_exhausted and not offer.frees_space:
        raise KafkaStorageError(str(space))

    name = image.topics[offer.topic_id].name
    files = parts.proposer.log.reserve.files_within(Share.SEALING) if offer.frees_space else None
    await store.accept_offer(
        name, offer.topic_id, offer.partition, offer.segment_id, offer.first_offset, offer.producers, files
    )
    return _why_not_lead(parts, space) is None


def _is_needed_to_the_end(parts: NodeParts) -> bool:
    """Whether a node that is shutting down still follows. Once it is marked, it is only asked if no other can."""
    is_last_resort = parts.image.is_stopping(parts.me.node_id) or parts.lifecycle.is_cluster_stopping()
    return is_last_resort and not parts.lifecycle.is_killed


def _why_not_lead(parts: NodeParts, space: DiskSpace) -> str | None:
    if parts.lifecycle.is_shutting_down or parts.image.is_stopping(parts.me.node_id):
        return "it is stopping"
    if parts.settings.node_draining:
        return "it is draining"
    if (own := parts.image.nodes.get(parts.me.node_id)) is not None and own.awaited:
        return f"it lacks {' and '.join(own.awaited)}"
    return str(space) if space.is_full else None
