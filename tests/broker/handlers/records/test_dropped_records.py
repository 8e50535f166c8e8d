"""Records that are refused with acks=0 are counted and logged, whatever their batch claims."""

import pytest
from support.metadata.handler_fakes import FakeContext, FakeNode
from support.metadata.image_commands import create, topic_id
from support.nodes.embedded import batch_of

from walrusmq.broker.handlers.records.dropped_records import records_in, report_dropped_topic
from walrusmq.broker.monitoring.node_metrics import new_metrics
from walrusmq.protocol.errors import InvalidTopic
from walrusmq.protocol.messages.produce import PartitionProduceData, TopicProduceData
from walrusmq.protocol.records.header import HEADER_BYTES
from walrusmq.runtime.timing.time_slicer import run_to_end

THREE = batch_of(b"a", b"b", b"c")


@pytest.mark.parametrize(("claimed", "counted"), [(-1, 1), (0, 1), (3, 3), (1000, HEADER_BYTES)])
def test_a_batch_counts_as_one_record_at_least_and_as_one_for_each_byte_at_most(claimed, counted):
    header = THREE[: HEADER_BYTES - 4] + claimed.to_bytes(4, signed=True)

    assert (records_in(header), records_in(header[:-1]), records_in(None)) == (counted, 1, 1)


@pytest.mark.parametrize(
    ("named", "message", "shown", "why"),
    [
        ({"topic_id": topic_id(1)}, "no", "topic-1", "no"),
        ({"topic_id": topic_id(2)}, "", topic_id(2).hex(), "INVALID_TOPIC_EXCEPTION"),
        ({"name": "n" * 1000}, "m" * 1000, "n" * 250, "m" * 500),
    ],
    ids=["a known id", "an unknown id", "a long name"],
)
def test_each_batch_is_counted_and_reported_with_its_topic(named, message, shown, why):
    context = FakeContext(node := FakeNode(), 13)
    node.metrics = new_metrics()
    node.apply(create())
    topic = TopicProduceData(**named, partition_data=[PartitionProduceData(records=THREE)] * 2)

    run_to_end(report_dropped_topic(topic, InvalidTopic(message), context))

    assert node.metrics.dropped_records == 6
    assert context.connection.reports == [f"dropped records with acks=0 for topic {shown!r} (records: 3): {why!r}"] * 2
