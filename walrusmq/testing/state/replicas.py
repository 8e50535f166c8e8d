"""Finds out why a test cluster isn't fully replicated yet, for ``wait_for_copies``."""

from collections.abc import Iterator, Mapping, Set

from walrusmq.broker.handlers.context import Services
from walrusmq.broker.metadata.members import possible_replicas

__tracebackhide__ = True

FEWEST_SAFE_VOTERS = 3
"""With fewer Raft voters, the loss of one voter can stop the cluster."""


def shortages(controller: Services, serving: Mapping[int, int], known: Set[int | None]) -> Iterator[str]:
    """Describe each segment that lacks a replica, and each unfinished change of the cluster's membership.

    ``serving`` maps each working node's id to its incarnation, which identifies its current run. The caller supplies
    this, because the controller may not have noticed a fault yet. ``known`` has the ids of the nodes that still have
    their disks. Any other node has been replaced.
    """
    image = controller.image
    working = {node_id for node_id, incarnation in serving.items() if image.is_current(node_id, incarnation)}

    for topic, index, partition in image.partitions():
        wanted = possible_replicas(image, partition.copies)
        local = [segment for segment in partition.sealed if segment.size_bytes and not segment.stored_key]
        sealed = [(segment.id, segment.holders) for segment in local]
        for segment_id, replicas in (*sealed, (partition.open.id, image.current_members(partition))):
            if (count := len(working.intersection(replicas))) < wanted:
                yield f"segment {segment_id} of {topic.name}/{index} has {count} of {wanted} copies"

    for node_id in sorted(serving.keys() - working):
        yield f"node {node_id} hasn't registered yet"

    core = controller.proposer.log.core
    listed = {member.node_id for member in core.configuration.members}
    for node_id in sorted(listed | image.nodes.keys()):
        if node_id not in known:
            yield f"node {node_id} is still being replaced"

    needs_voters = len(core.configuration.voters) < FEWEST_SAFE_VOTERS <= len(working)
    if core.configuration_index > core.commit or needs_voters:
        yield "the voters are still being chosen"
