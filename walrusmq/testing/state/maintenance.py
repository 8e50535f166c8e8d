"""Seals segments on demand, for a test's ``roll_over``, ``compact`` and ``apply_retention``.

To *seal* a partition's open segment is to close it for writes, and begin a new segment.
"""

from walrusmq.broker.handlers.context import Services
from walrusmq.broker.metadata.commands import MoveLogStart
from walrusmq.protocol.errors import NotLeaderOrFollower, UnknownTopicOrPartition
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.leader.partition_lookups import is_open_past
from walrusmq.testing.state.records import read_partition
from walrusmq.testing.strict.delays import Delay
from walrusmq.testing.strict.notes import NOTES, Note, quoted

__tracebackhide__ = True


async def roll_over(node: Services, topic: str) -> None:
    """Seal the open segment of each partition of a topic. Raises UnknownTopicOrPartition."""
    known = node.image.topics_by_name.get(topic)
    if known is None:
        raise UnknownTopicOrPartition(f"there is no topic {topic!r}")
    for index in range(len(known.partitions)):
        await node.requested_rollovers.roll_over(known.id, index)
    await node.proposer.others_have_applied()


async def seal_compacted(node: Services, partition: Partition) -> None:
    """Seal the records of a compacted partition, because only sealed segments are compacted."""
    if partition.config.needs_keys:
        await _seal_records(node, partition)


async def check_segments_are_local(node: Services, partition: Partition) -> None:
    """Raise NotLeaderOrFollower while the leader of a compacted partition still fetches segments from other nodes."""
    if partition.config.needs_keys and any(
        segment.size_bytes and not node.store.holds(segment) for segment in partition.chain.sealed
    ):
        raise NotLeaderOrFollower(f"some segments of {partition} aren't here yet")


async def seal_expired(node: Services, partition: Partition) -> None:
    """Seal the records that exceed their topic's retention time, because only sealed segments are removed."""
    retention_ms = partition.config.retention_ms
    if retention_ms >= 0 and is_open_past(partition, node.clock.now_ms() - retention_ms):
        await _seal_records(node, partition)


async def expire_offsets(node: Services) -> None:
    """Remove the committed offsets that have expired. By default, only those of a strict broker do."""
    if (groups := node.groups.started) is None:
        return

    before = {group.group_id for group in groups.groups()}
    await groups.expire_offsets()
    if node.settings.has_kafkas_expiry:
        for name in before - {group.group_id for group in groups.groups()}:
            NOTES.add(Note(Delay.EXPIRY.value, f"removed the offsets of the idle group {quoted(name)}"))


async def trim_to_size(node: Services, partition: Partition) -> None:
    """Delete the batches beyond ``retention.bytes`` on a strict broker, whose segments don't shrink to that size."""
    room_bytes = partition.config.retention_bytes
    if room_bytes < 0 or not node.settings.seals_only_on_append:
        return

    start = partition.high_watermark
    headers = [header for read in await read_partition(partition, "read_uncommitted") for header, _ in read.batches]
    while headers and room_bytes > 0:
        newest = headers.pop()
        start = newest.base_offset
        room_bytes -= newest.size_bytes

    if headers and start > partition.log_start_offset:
        command = MoveLogStart(topic_id=partition.topic_id, partition=partition.index, log_start_offset=start)
        await node.proposer.propose(command)


async def _seal_records(node: Services, partition: Partition) -> None:
    if partition.log_end_offset > partition.log.segment.first_offset:
        await node.requested_rollovers.roll_over(partition.topic_id, partition.index)
        await node.proposer.others_have_applied()
