"""Counts and logs the records that were sent with acks=0 and refused. Their producer never learns of it."""

import logging
from functools import partial
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.commands import NamedValue, ResourceType, SetConfigs
from walrusmq.broker.metadata.proposer import propose_with_retries
from walrusmq.broker.metadata.topics import is_known_to_all
from walrusmq.protocol.errors import ErrorCode, KafkaError
from walrusmq.protocol.mirrors import DROPPED_MS, Mirror
from walrusmq.protocol.records.header import HEADER_BYTES, parse_header

if TYPE_CHECKING:
    from walrusmq.broker.handlers.context import Context, Services
    from walrusmq.protocol.messages.produce import TopicProduceData
    from walrusmq.runtime.timing.time_slicer import Steps

NOTE_TRIES = 30
NOTE_PAUSE_S = 1.0
"""A mirror's note is proposed for long enough to outlast an election. The next dropped batch starts again."""

logger = logging.getLogger("walrusmq.connection")


def records_in(batch: memoryview | bytes | None) -> int:
    """Return the record count in a batch's header. It may be corrupt, so it is kept between 1 and the batch's size."""
    if batch is None or len(batch) < HEADER_BYTES:
        return 1
    return max(1, min(parse_header(batch).record_count, len(batch)))


def report_dropped(count: int, topic: str | bytes, code: int, why: str, context: Context) -> None:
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

    if code == ErrorCode.NOT_ENOUGH_REPLICAS and known is not None and Mirror.of(known.configs):
        node = context.node
        if _note_for(known.id, node) is not None:
            node.shared_work.task((DROPPED_MS, known.id), partial(_store_note, known.id, name, node))


def _note_for(topic_id: bytes, node: Services) -> SetConfigs | None:
    """The command that lets a mirror remember its first drop, for ``walrusmq copy``. None if that isn't due."""
    topic = node.image.topics.get(topic_id)
    if topic is None or int(topic.configs.get(DROPPED_MS, 0)) or not is_known_to_all(node.image, DROPPED_MS):
        return None

    note = NamedValue(name=DROPPED_MS, value=str(node.clock.now_ms()))
    return SetConfigs(resource_type=ResourceType.TOPIC, name=topic.name, configs=[note])


async def _store_note(topic_id: bytes, name: str, node: Services) -> None:
    build = partial(_note_for, topic_id, node)
    try:
        await propose_with_retries(node.proposer.propose, build, pause_s=NOTE_PAUSE_S, max_tries=NOTE_TRIES)
    except KafkaError as error:
        logger.warning("can't store that the mirror %s has dropped records: %s", name, error)


def report_dropped_topic(topic: TopicProduceData, error: KafkaError, context: Context) -> Steps[None]:
    """Report all batches that a request has for one topic."""
    for data in topic.partition_data:
        why = str(error) or error.code.name
        report_dropped(records_in(data.records), topic.name or topic.topic_id, error.code, why, context)
        yield
