"""Seals a segment as Kafka does: when a record arrives that is too late or too large for it, and before that record."""

from typing import TYPE_CHECKING, Any

from walrusmq.segments.rollover_reason import RolloverReason
from walrusmq.testing.faults.aims import api_name, topic_name
from walrusmq.testing.strict.delays import Delay
from walrusmq.testing.strict.notes import note_effect, quoted

if TYPE_CHECKING:
    from walrusmq.broker.handlers.context import Context
    from walrusmq.segments.leader.partition import Partition
    from walrusmq.segments.log_config import LogConfig
    from walrusmq.testing.faults.injection import Handler

NOTICEABLE_MS = 3_600_000
"""No test waits for a longer retention or segment, so those get no note."""


def seal_before_append(serve: Handler, request: Any, context: Context) -> Any:
    """A `Watcher`. The node then puts the request's records into the next segment."""
    if api_name(request) != "Produce" or not context.node.settings.seals_only_on_append:
        return serve(request, context)

    for topic in request.topic_data:
        for data in topic.partition_data:
            partition = context.node.led.get(topic_name(topic, context), data.index)
            if partition is not None and data.records is not None and not partition.config.is_reserved:
                _seal_if_due(partition, len(data.records), context.node.clock.now_ms())
                _note_open_segment(partition, context)
    return serve(request, context)


def _seal_if_due(partition: Partition, batch_bytes: int, now_ms: int) -> None:
    if not partition.is_open or not partition.log.position or partition.request_rollover is None:
        return

    is_too_large = partition.log.position + batch_bytes > partition.config.segment_bytes
    if reason := RolloverReason.BYTES if is_too_large else partition.rollover_due(now_ms):
        partition.stop()  # a rollover for a segment's age would otherwise let this batch in
        partition.request_rollover(partition, reason)


def _note_open_segment(partition: Partition, context: Context) -> None:
    if _is_cleaned_soon(partition.config):
        text = f"kept the newest segment of {quoted(partition.topic)} open, so its old records may have stayed"
        note_effect(Delay.SEGMENTS, text, context)


def _is_cleaned_soon(config: LogConfig) -> bool:
    is_compacted = config.compaction is not None and config.segment_ms <= NOTICEABLE_MS
    return is_compacted or 0 <= config.retention_ms <= NOTICEABLE_MS or config.retention_bytes >= 0
