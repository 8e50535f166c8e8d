"""A cluster image in any state, without the commands that would lead there."""

from walrusmq.broker.metadata.commands import FEATURE_LEVEL
from walrusmq.broker.metadata.image import ClusterImage, NodeImage, PartitionImage, TopicImage
from walrusmq.segments.segment import OpenSegment, SealedSegment

SEGMENT_BYTES = 100


def image_with(
    members=(1, 2, 3), sealed=(), *, nodes=3, copies=3, dead=(), restarted=(), wiped=(), leaving=(), racks="",
    assigned=(1, 2, 3), partitions=1,
):  # fmt: skip
    """One topic, t. The first of ``members`` leads it, and ``sealed`` has the holders of each sealed segment."""
    image = ClusterImage()
    image.feature_level = FEATURE_LEVEL
    for each in range(1, nodes + 1):
        incarnation = 100 + each if each in (*restarted, *wiped) else each
        rack = racks[each - 1] if racks else None
        node = image.nodes[each] = NodeImage(
            each, incarnation, rack, {}, "", FEATURE_LEVEL, each not in dead, each in leaving
        )
        if each in wiped:
            node.losses = incarnation, incarnation
    segments = [
        SealedSegment(at + 1, holders[0], 0, 10 * at, 10 * at + 10, SEGMENT_BYTES, 5, 0, holders)
        for at, holders in enumerate(sealed)
    ]
    opened = OpenSegment(len(sealed) + 1, members[0], 1, 10 * len(sealed), members)
    chains = [PartitionImage(assigned, 0, list(segments), opened, members, copies) for _ in range(partitions)]
    image.topics[bytes(16)] = image.topics_by_name["t"] = TopicImage(bytes(16), "t", {}, chains)
    return image
