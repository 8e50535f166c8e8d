"""Finds what keeps a cluster from being fully copied."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Set

from walrusmq.broker.handlers.context import Services
from walrusmq.broker.metadata.members import possible_copies

__tracebackhide__ = True

FEWEST_SAFE_VOTERS = 3
"""With fewer, the loss of one can stop the cluster."""


def shortages(controller: Services, serving: Mapping[int, int], known: Set[int | None]) -> Iterator[str]:
    """Each segment that lacks a copy, and each change of members that isn't finished.

    ``serving`` has the incarnation of each node that works, by id: the controller may not have noticed a fault yet.
    ``known`` are the ids that are on a disk. Any other node has been replaced.
    """
    image = controller.image
    working = {node_id for node_id, incarnation in serving.items() if image.is_current(node_id, incarnation)}
    for topic, index, partition in image.partitions():
        wanted = possible_copies(image, partition.copies)
        segments = [(each.id, each.holders) for each in partition.sealed if each.size_bytes and not each.stored_key]
        for segment_id, members in (*segments, (partition.open.id, image.current_members(partition))):
            if (count := len(working.intersection(members))) < wanted:
                yield f"segment {segment_id} of {topic.name}/{index} has {count} of {wanted} copies"
    yield from (f"node {each} hasn't registered yet" for each in sorted(serving.keys() - working))
    core = controller.proposer.log.core
    voters, listed = core.configuration.voters, {member.node_id for member in core.configuration.members}
    replaced = [each for each in sorted(listed | image.nodes.keys()) if each not in known]
    yield from (f"node {each} is still being replaced" for each in replaced)
    if core.configuration_index > core.commit or len(voters) < FEWEST_SAFE_VOTERS <= len(working):
        yield "the voters are still being chosen"
