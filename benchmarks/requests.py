"""The requests that ``one_in_flight`` repeats: produce one record, fetch from one offset, alter a topic's setting.

They use the last non-flexible versions, which every broker since Kafka 2.4 supports. In those, the position of the
response's error code depends only on the topic name.
"""

import time
from collections.abc import Iterable

from benchmarks.one_in_flight import Request
from walrusmq.protocol.frames import encode_request
from walrusmq.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from walrusmq.protocol.messages.incremental_alter_configs import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from walrusmq.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from walrusmq.protocol.records.batch import Record, encode_batch

CLIENT_ID = "benchmark"
VALUE_BYTES = 100
PRODUCE_VERSION = 8
#: Size, correlation id, count of topics, the name's length, count of partitions, index.
PRODUCE_ERROR_AT = 4 + 4 + 4 + 2 + 4 + 4
FETCH_VERSION = 11
#: Size, correlation id, throttle time, error code, session id, and then as above.
FETCH_ERROR_AT = 4 + 4 + 4 + 2 + 4 + 4 + 2 + 4 + 4
FETCH_BYTES = 1000
ALTER_VERSION = 0
#: Size, correlation id, throttle time, count of resources.
ALTER_ERROR_AT = 4 + 4 + 4 + 4
TOPIC_RESOURCE = 2
SET = 0


def produce_one(topic: str, partition: int, acks: int) -> Request:
    """A Produce request with one batch of one record of 100 bytes."""
    return produce_to_each(topic, [partition], acks)


def produce_to_each(
    topic: str, partitions: Iterable[int], acks: int, record_count: int = 1, value_bytes: int = VALUE_BYTES
) -> Request:
    """A Produce request with a batch for each partition. Only the first partition's error code is checked."""
    records = [Record(offset, int(time.time() * 1000), None, bytes(value_bytes)) for offset in range(record_count)]
    data = [PartitionProduceData(index=partition, records=encode_batch(records)) for partition in partitions]
    topic_data = [TopicProduceData(name=topic, partition_data=data)]
    body = ProduceRequest(acks=acks, timeout_ms=30_000, topic_data=topic_data)
    return Request(encode_request(body, PRODUCE_VERSION, 1, CLIENT_ID), PRODUCE_ERROR_AT + len(topic.encode()))


def fetch_at(topic: str, offset: int) -> Request:
    """A Fetch request for ``offset`` of partition 0."""
    partition = FetchPartition(partition=0, fetch_offset=offset, partition_max_bytes=FETCH_BYTES)
    topics = [FetchTopic(topic=topic, partitions=[partition])]
    body = FetchRequest(max_wait_ms=500, min_bytes=1, max_bytes=FETCH_BYTES, topics=topics)
    return Request(encode_request(body, FETCH_VERSION, 1, CLIENT_ID), FETCH_ERROR_AT + len(topic.encode()))


def alter_retention(topic: str, retention_ms: int) -> Request:
    """An IncrementalAlterConfigs request that sets how long a topic's records are kept: one metadata command."""
    config = AlterableConfig(name="retention.ms", config_operation=SET, value=str(retention_ms))
    resource = AlterConfigsResource(resource_type=TOPIC_RESOURCE, resource_name=topic, configs=[config])
    body = IncrementalAlterConfigsRequest(resources=[resource])
    return Request(encode_request(body, ALTER_VERSION, 1, CLIENT_ID), ALTER_ERROR_AT)
