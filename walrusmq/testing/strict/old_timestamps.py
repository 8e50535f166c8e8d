"""Notes the records that a strict broker may delete at once, because their timestamps are beyond the retention."""

from typing import TYPE_CHECKING, Any

from walrusmq.protocol.records.header import HEADER_BYTES, parse_header
from walrusmq.testing.faults.aims import api_name, topic_name
from walrusmq.testing.strict.delays import Delay
from walrusmq.testing.strict.notes import note_effect, quoted

if TYPE_CHECKING:
    from walrusmq.broker.handlers.context import Context
    from walrusmq.testing.faults.injection import Handler


def note_old_timestamps(serve: Handler, request: Any, context: Context) -> Any:
    """A `Watcher`."""
    if api_name(request) != "Produce" or not context.node.settings.has_kafkas_expiry:
        return serve(request, context)

    for topic in request.topic_data:
        for data in topic.partition_data:
            partition = context.node.led.get(topic_name(topic, context), data.index)
            if partition is None or len(data.records or b"") < HEADER_BYTES or partition.config.retention_ms < 0:
                continue

            oldest_kept_ms = context.node.clock.now_ms() - partition.config.retention_ms
            if 0 <= parse_header(data.records).max_timestamp < oldest_kept_ms:
                text = f"counted new records of {quoted(partition.topic)} as expired, by their timestamps"
                note_effect(Delay.EXPIRY, text, context)
    return serve(request, context)
