"""Code that asks for production's replicas runs against a single broker."""

import aiokafka.admin
import kafka.admin
import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewPartitions, NewTopic
from support.waiting import PROCESS_PATIENCE_S

from walrusmq.client import BrokerError
from walrusmq.testing import Broker

CONFIGS = {"min.insync.replicas": "2"}


async def test_each_client_creates_a_topic_with_three_replicas_and_writes_to_it(walrus: Broker) -> None:
    address = walrus.bootstrap_servers
    walrus.create_topic("kit", replication_factor=3, min_insync_replicas=2)
    confluent = AdminClient({"bootstrap.servers": address})
    confluent.create_topics([NewTopic("confluent", 1, 3, config=CONFIGS)])["confluent"].result()
    confluent.create_partitions([NewPartitions("confluent", 2)])["confluent"].result()
    blocking = kafka.admin.KafkaAdminClient(bootstrap_servers=address)
    blocking.create_topics([kafka.admin.NewTopic("kafka-python", 1, 3, topic_configs=CONFIGS)])
    blocking.close()
    awaiting = aiokafka.admin.AIOKafkaAdminClient(bootstrap_servers=address)
    await awaiting.start()
    await awaiting.create_topics([aiokafka.admin.NewTopic("aiokafka", 1, 3, topic_configs=CONFIGS)])
    await awaiting.close()

    topics = {"kit", "confluent", "kafka-python", "aiokafka"}
    assert set(confluent.list_topics(timeout=PROCESS_PATIENCE_S).topics) == topics
    producer = Producer({"bootstrap.servers": address, "acks": "all"})
    for topic in topics:
        producer.produce(topic, b"42")
    assert producer.flush(PROCESS_PATIENCE_S) == 0
    assert all(len(walrus.records(topic)) == 1 for topic in topics)


@pytest.mark.walrus(default_replication_factor=3, offsets_topic_replication_factor=3, min_insync_replicas=2)
def test_the_settings_of_production_work(walrus: Broker) -> None:
    assert walrus.send("orders", b"42").offset == 0


@pytest.mark.walrus(allow_fewer_replicas=False)
def test_a_test_can_ask_for_kafkas_refusal(walrus: Broker) -> None:
    with pytest.raises(BrokerError, match="INVALID_REPLICATION_FACTOR"):
        walrus.create_topic("orders", replication_factor=3)


def test_a_single_broker_keeps_its_records_through_a_shutdown_but_not_without_its_disk(walrus: Broker) -> None:
    address = walrus.bootstrap_servers
    walrus.send("orders", b"42")
    walrus.shut_down()
    with pytest.raises(RuntimeError, match=r"was shut down: call restart\(\) first"):
        walrus.records("orders")
    walrus.restart()
    assert len(walrus.records("orders")) == 1
    walrus.lose_disk()
    assert (walrus.bootstrap_servers, walrus.records("orders")) == (address, [])
    assert walrus.send("orders", b"43").offset == 0
