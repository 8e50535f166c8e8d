"""Counts and logs the records that were sent with acks=0 and refused. Their producer never learns of it."""

from typing import TYPE_CHECKING

from walrusmq.protocol.records.header import HEADER_BYTES, parse_header

if TYPE_CHECKING:
    from walrusmq.broker.handlers.context import Context
    from walrusmq.protocol.errors import KafkaError
    from walrusmq.protocol.messages.produce import TopicProduceData
    from walrusmq.runtime.timing.time_slicer import Steps


def records_in(batch: memoryview | bytes | None) -> int:
    """Return the record count in a batch's header. It may be corrupt, so it is kept between 1 and the batch's size."""
    if batch is None or len(batch) < HEADER_BYTES:
        return 1
    return max(1, min(parse_header(batch).record_count, len(batch)))


def report_dropped(count: int, topic: str | bytes, why: str, context: Context) -> None:
    """Count and log refused records. ``topic`` is a name or an id, as the client sent it."""
    known = context.node.image.topic(topic)
    if known is not None:
        name = known.name
    elif isinstance(topic, bytes):
        name = topic.hex()
    else:
        name = topic

    context.node.metrics.dropped_records += count
    context.connection.report(f"dropped records with acks=0 for topic {name[:250]!r} (records: {count}): {why[:500]!r}")


def report_dropped_topic(topic: TopicProduceData, error: KafkaError, context: Context) -> Steps[None]:
    """Report all batches that a request has for one topic."""
    for data in topic.partition_data:
        report_dropped(records_in(data.records), topic.name or topic.topic_id, str(error) or error.code.name, context)
        yield
