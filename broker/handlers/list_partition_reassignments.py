"""ListPartitionReassignments: the reassignments in progress (KIP-455). The cluster's automatic moves aren't listed."""

from collections.abc import Iterator

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import DESCRIBE, on_cluster
from walrusmq.broker.metadata.image import ClusterImage, PartitionImage
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.messages.list_partition_reassignments import (
    ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse,
    OngoingPartitionReassignment,
    OngoingTopicReassignment,
)


@handles(ListPartitionReassignmentsRequest, needs=on_cluster(DESCRIBE))
async def list_partition_reassignments(
    request: ListPartitionReassignmentsRequest, context: Context
) -> ListPartitionReassignmentsResponse:
    """Like Kafka, omit partitions that aren't moving, whether or not they exist."""
    moving: dict[str, dict[int, OngoingPartitionReassignment]] = {}
    async for name, index, partition in context.slicer.each(_list_requested_partitions(request, context.node.image)):
        if partition is not None and partition.is_reassigning:
            moving.setdefault(name, {})[index] = _describe(index, partition)
    topics = [
        OngoingTopicReassignment(name=name, partitions=list(partitions.values())) for name, partitions in moving.items()
    ]
    return ListPartitionReassignmentsResponse(error_message=None, topics=topics)


def _list_requested_partitions(
    request: ListPartitionReassignmentsRequest, image: ClusterImage
) -> Iterator[tuple[str, int, PartitionImage | None]]:
    if request.topics is None:
        for known_topic in image.visible_topics():
            yield from ((known_topic.name, index, partition) for index, partition in enumerate(known_topic.partitions))
    for requested in request.topics or ():
        topic = image.topics_by_name.get(requested.name)
        partitions = [] if topic is None else topic.partitions
        for index in requested.partition_indexes:
            yield requested.name, index, partitions[index] if 0 <= index < len(partitions) else None


def _describe(index: int, partition: PartitionImage) -> OngoingPartitionReassignment:
    target = partition.assigned
    former = partition.former_assigned
    removing = [node_id for node_id in former if node_id not in target]
    return OngoingPartitionReassignment(
        partition_index=index,
        replicas=[*target, *removing],
        adding_replicas=[node_id for node_id in target if node_id not in former],
        removing_replicas=removing,
    )
