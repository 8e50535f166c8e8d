"""Inspects and disrupts share groups: what their coordinator has stored, and the locks that the leaders keep."""

from typing import TYPE_CHECKING

from walrusmq.broker.groups.share.share_group import ShareGroup
from walrusmq.broker.groups.share.share_state import NO_OFFSET, RecordState, ShareState
from walrusmq.client.metadata import TopicPartition

if TYPE_CHECKING:
    from walrusmq.broker.handlers.context import Services
    from walrusmq.segments.leader.partition import Partition

__tracebackhide__ = True


def stored_states(node: Services, group: object) -> dict[TopicPartition, ShareState]:
    """A share group's progress in the partitions in which it has begun."""
    if not isinstance(group, ShareGroup):
        return {}

    topics = node.image.topics
    return {
        TopicPartition(topics[topic_id].name, index): state
        for topic_id, states in group.states.by_topic.items()
        for index, state in states.items()
        if topic_id in topics and state.start_offset != NO_OFFSET
    }


def stored_counts(state: ShareState | None) -> dict[int, int]:
    """The delivery counts of the records that wait for another delivery."""
    if state is None:
        return {}

    runs = [run for run in state.runs if run.state == RecordState.AVAILABLE and run.delivery_count]
    return {offset: run.delivery_count for run in runs for offset in range(run.first_offset, run.last_offset + 1)}


async def live_counts(group: str, node: Services, partition: Partition) -> dict[int, int] | None:
    """The delivery counts that a leader has. None while no member has a session for the partition."""
    deliveries = node.shares.started
    if deliveries is None or deliveries.runs(group, partition.topic, partition.index) is None:
        return None
    return deliveries.delivery_counts(group, partition.topic, partition.index)


async def expire_locks(group: str, offset: int | None, node: Services, partition: Partition) -> int:
    """End a group's locks in a partition, or one of them. Returns the number of records."""
    deliveries = node.shares.started
    return 0 if deliveries is None else deliveries.expire_locks(group, partition.topic, partition.index, offset)
