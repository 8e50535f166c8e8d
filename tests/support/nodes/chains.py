"""Checks a partition's segment chain in a node's image against the readable records and the files."""

from pathlib import Path

from support.metadata.image_check import check_image
from support.nodes.stored_segments import written
from support.waiting import until
from support.wire.reading import Found

from walrusmq.broker.node import Node
from walrusmq.segments.segment import SealedSegment

type Chain = list[tuple[int, int, int, int, int]]
"""Id, first offset, end offset, bytes and leader epoch of each sealed segment."""


async def no_rollover(node: Node) -> None:
    """Return once no rollover is under way. Raises TimeoutError."""
    await until(lambda: not node.rollovers._running)


def sealed_of(node: Node, topic: str, partition: int = 0) -> list[SealedSegment]:
    return node.image.topics_by_name[topic].partitions[partition].sealed


def chain_of(node: Node, topic: str, partition: int = 0) -> Chain:
    """The sealed segments, comparable across restarts."""
    return [
        (facts.id, facts.first_offset, facts.end_offset, facts.size_bytes, facts.leader_epoch)
        for facts in sealed_of(node, topic, partition)
    ]


def check_chain(node: Node, topic: str, found: Found, partition: int = 0) -> int:
    """Check the chain against the files and ``found`` (all readable records). Return the number of sealed segments.

    Ids count up from 1, each segment begins where the one before ends, counts and bytes are exact.
    """
    check_image(node.image)
    topic_image = node.image.topics_by_name[topic]
    image = topic_image.partitions[partition]
    folder = Path(node.store.folder, "topics", f"{topic_image.id.hex()}-{partition}")
    offsets = [offset for offset, _ in found]
    end_offset = 0
    for position, facts in enumerate(image.sealed):
        assert facts.id == position + 1
        assert facts.first_offset == end_offset
        end_offset = facts.end_offset
        readable = sum(facts.first_offset <= offset < facts.end_offset for offset in offsets)
        assert readable == facts.end_offset - facts.first_offset, f"segment {facts.id} says more or less than is there"
        assert written(folder / f"{facts.id:010}.log") == (facts.first_offset, facts.end_offset, facts.size_bytes)
    assert (image.open.id, image.open.first_offset) == (len(image.sealed) + 1, end_offset)
    return len(image.sealed)
