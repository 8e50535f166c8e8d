"""The admin clients of confluent-kafka and kafka-python: partitions, records, sizes, producers, missing features."""

from collections.abc import Iterator

import pytest
from confluent_kafka import Consumer, KafkaException, TopicPartition
from confluent_kafka.admin import (
    AclBinding,
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    AdminClient,
    NewPartitions,
    ResourcePatternType,
    ResourceType,
)
from kafka import KafkaAdminClient
from kafka.structs import TopicPartition as PythonPartition
from support.clients.confluent import produce_numbers
from support.processes.broker_process import BrokerProcess
from support.waiting import PROCESS_PATIENCE_S

from walrusmq.protocol.errors import ErrorCode

RECORDS = 10


@pytest.fixture
def confluent(broker: BrokerProcess) -> AdminClient:
    return AdminClient({"bootstrap.servers": broker.bootstrap})


@pytest.fixture
def python(broker: BrokerProcess) -> Iterator[KafkaAdminClient]:
    client = KafkaAdminClient(bootstrap_servers=broker.bootstrap)
    yield client
    client.close()


def watermarks(broker: BrokerProcess, topic: str) -> tuple[int, int]:
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "none"})
    low, high = consumer.get_watermark_offsets(TopicPartition(topic, 0), PROCESS_PATIENCE_S)
    consumer.close()
    return low, high


def test_confluent_kafka_adds_partitions(broker: BrokerProcess, topic: str, confluent: AdminClient) -> None:
    confluent.create_partitions([NewPartitions(topic, 4)])[topic].result(PROCESS_PATIENCE_S)
    assert len(confluent.list_topics(topic, PROCESS_PATIENCE_S).topics[topic].partitions) == 4
    with pytest.raises(KafkaException) as refused:
        confluent.create_partitions([NewPartitions(topic, 2)])[topic].result(PROCESS_PATIENCE_S)
    assert refused.value.args[0].code() == ErrorCode.INVALID_PARTITIONS


def test_confluent_kafka_deletes_records(broker: BrokerProcess, topic: str, confluent: AdminClient) -> None:
    produce_numbers(broker.bootstrap, topic, range(RECORDS))
    (future,) = confluent.delete_records([TopicPartition(topic, 0, 4)]).values()
    assert future.result(PROCESS_PATIENCE_S).low_watermark == 4
    assert watermarks(broker, topic) == (4, RECORDS)


def test_confluent_kafka_lists_no_acls_and_cannot_create_any(confluent: AdminClient) -> None:
    everything = AclBindingFilter(
        ResourceType.ANY, None, ResourcePatternType.ANY, None, None, AclOperation.ANY, AclPermissionType.ANY
    )
    # librdkafka doesn't report SECURITY_DISABLED as an error here, with Kafka either
    assert confluent.describe_acls(everything).result(PROCESS_PATIENCE_S) == []
    binding = AclBinding(
        ResourceType.TOPIC, "t", ResourcePatternType.LITERAL, "User:a", "*", AclOperation.READ, AclPermissionType.ALLOW
    )
    with pytest.raises(KafkaException) as refused:
        confluent.create_acls([binding])[binding].result(PROCESS_PATIENCE_S)
    assert refused.value.args[0].code() == ErrorCode.SECURITY_DISABLED


def test_confluent_kafka_lists_no_credentials(confluent: AdminClient) -> None:
    assert confluent.describe_user_scram_credentials().result(PROCESS_PATIENCE_S) == {}


def test_kafka_python_adds_partitions_and_deletes_records(
    broker: BrokerProcess, topic: str, python: KafkaAdminClient
) -> None:
    produce_numbers(broker.bootstrap, topic, range(RECORDS))
    python.create_partitions({topic: 3})
    assert len(python.describe_topics([topic])[0]["partitions"]) == 3
    python.delete_records({PythonPartition(topic, 0): 6})
    assert watermarks(broker, topic) == (6, RECORDS)


def test_kafka_python_reads_sizes_producers_and_the_quorum(
    broker: BrokerProcess, topic: str, python: KafkaAdminClient
) -> None:
    produce_numbers(broker.bootstrap, topic, range(RECORDS), **{"enable.idempotence": True})
    (node,) = python.describe_log_dirs()
    (folder,) = node["log_dirs"]
    sizes = {each["name"]: each["partitions"][0]["partition_size"] for each in folder["topics"]}
    assert sizes[topic] > RECORDS
    assert 0 < folder["usable_bytes"] < folder["total_bytes"]
    partition = PythonPartition(topic, 0)
    (producer,) = python.describe_producers([partition])[partition].active_producers
    assert (producer.producer_epoch, producer.last_sequence) == (0, RECORDS - 1)
    (log,) = python.describe_metadata_quorum()["topics"][0]["partitions"]
    assert [voter["replica_id"] for voter in log["current_voters"]] == [log["leader_id"]]


def test_kafka_python_lists_no_reassignments_and_no_credentials(python: KafkaAdminClient) -> None:
    assert python.list_partition_reassignments() == {}
    assert python.describe_user_scram_credentials() == {}
