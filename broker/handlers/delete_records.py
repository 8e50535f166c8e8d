"""DeleteRecords: advance the start offsets of partitions (KIP-107)."""

import asyncio
from functools import partial
from typing import NamedTuple

from walrusmq.broker.handlers.context import Context, Services
from walrusmq.broker.handlers.guards.needs import DELETE, each_topic
from walrusmq.broker.handlers.steps.audit import audit
from walrusmq.broker.metadata.commands import MoveLogStart
from walrusmq.broker.metadata.proposer import propose_each, propose_with_retries
from walrusmq.broker.metadata.reserve_shares import ReserveSpent
from walrusmq.broker.metadata.topics import is_internal
from walrusmq.broker.partitions.led_partitions import NO_EPOCH
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import InvalidTopic, KafkaError, OffsetOutOfRange, PolicyViolation
from walrusmq.protocol.messages.delete_records import (
    DeleteRecordsPartitionResult,
    DeleteRecordsRequest,
    DeleteRecordsResponse,
    DeleteRecordsTopicResult,
)
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.sync.commit import settles

#: Stands for the high watermark: delete everything that consumers can see.
ALL = -1
NO_OFFSET = -1
#: Kafka waits only for followers, so a timeout of 0 works there. Here, the metadata log needs some time.
MIN_TIMEOUT_MS = 1000
RESERVE_RETRY_S = 0.5


class _Move(NamedTuple):
    partition: Partition
    offset: int


@handles(DeleteRecordsRequest, needs=each_topic(DELETE))
async def delete_records(request: DeleteRecordsRequest, context: Context) -> DeleteRecordsResponse:
    """Report each partition's result, once the metadata log has recorded its new start offset."""
    node = context.node

    # for a duplicate partition, the last offset wins, as in Kafka
    requested: dict[str, dict[int, int]] = {}
    async for topic in context.slicer.each(request.topics):
        offsets = requested.setdefault(topic.name, {})
        offsets.update((partition.partition_index, partition.offset) for partition in topic.partitions)

    results: dict[tuple[str, int], DeleteRecordsPartitionResult] = {}
    moves: dict[tuple[str, int], _Move] = {}
    keys = ((name, index) for name, offsets in requested.items() for index in offsets)
    async for name, index in context.slicer.each(keys):
        result = DeleteRecordsPartitionResult(partition_index=index, low_watermark=NO_OFFSET)
        results[name, index] = result
        try:
            moves[name, index] = _plan(
                node, name, index, requested[name][index], overrides_policy=request.overrides_policy
            )
        except KafkaError as error:
            result.error_code = error.code

    timeout_ms = max(request.timeout_ms, MIN_TIMEOUT_MS)
    until_s = asyncio.get_running_loop().time() + timeout_ms / 1000
    outcomes = await propose_each(partial(_move, node, until_s), list(moves.values()), timeout_ms, context.slicer)

    for (name, index), outcome in zip(moves, outcomes, strict=True):
        detail = f"before offset {requested[name][index]}"
        audit(context, "deleted records of", f"{name}-{index}", detail, outcome=outcome)
        if isinstance(outcome, KafkaError):
            results[name, index].error_code = outcome.code
        else:
            results[name, index].low_watermark = outcome

    return DeleteRecordsResponse(
        topics=[
            DeleteRecordsTopicResult(name=name, partitions=[results[name, index] for index in offsets])
            async for name, offsets in context.slicer.each(requested.items())
            if offsets
        ]
    )


def _plan(node: Services, name: str, index: int, offset: int, *, overrides_policy: bool) -> _Move:
    """The partition's new start offset.

    Raises InvalidTopic, PolicyViolation, OffsetOutOfRange, and the errors of `LedPartitions.find`.
    """
    partition = node.led.find(name, index, NO_EPOCH)
    if is_internal(name):
        raise InvalidTopic(f"records of {name} belong to the broker and can't be deleted")
    if partition.config.is_only_compacted and not overrides_policy:
        raise PolicyViolation(f"{name} has cleanup.policy compact: only compaction removes its records")
    if offset == ALL:
        offset = partition.high_watermark
    if not 0 <= offset <= partition.high_watermark:
        raise OffsetOutOfRange(f"{partition} has offsets up to {partition.high_watermark}: it can't begin at {offset}")
    return _Move(partition, offset)


async def _move(node: Services, until_s: float, move: _Move) -> int:
    """Advance a partition's start offset, unless it is already later. Returns the start offset.

    Raises a KafkaError if a sync or the metadata log fails.
    """
    partition, offset = move
    if offset > partition.log_start_offset:
        await _make_durable(partition, offset)

        command = MoveLogStart(topic_id=partition.topic_id, partition=partition.index, log_start_offset=offset)
        command.point_ms = node.points.point_ms(node.image.existing_topic(partition.topic_id))
        await propose_with_retries(
            node.proposer.propose,
            lambda: command,
            retry_on=ReserveSpent,  # retention soon frees the partitions that have gone before this one
            pause_s=RESERVE_RETRY_S,
            until_s=until_s - RESERVE_RETRY_S,
        )
    return max(offset, partition.log_start_offset)  # a partition that has moved meanwhile isn't updated


async def _make_durable(partition: Partition, offset: int) -> None:
    """Sync the records first, so that a failed sync can't truncate the log to before its start offset.

    After such a truncation, new records would get offsets that count as deleted. The sync is needed even with
    ``fsync=never``, because that config can change later.
    """
    log = partition.log
    if offset <= log.synced_offset or log.has_final_end:
        return
    synced: asyncio.Future[KafkaError | None] = asyncio.get_running_loop().create_future()
    partition.sync_soon()
    partition.when_synced(offset, settles(synced))
    error = await synced
    if error is not None:
        raise error
