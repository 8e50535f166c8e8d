"""Lag as monitoring tools compute it: from the committed offsets and end offsets that admin calls return."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka import Consumer, ConsumerGroupState, ConsumerGroupTopicPartitions, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec
from support.clients.confluent import produce_numbers
from support.clients.topics import make_topic
from support.processes.broker_process import BrokerProcess
from support.waiting import PROCESS_PATIENCE_S

RECORDS = 100
READINGS = 300


@pytest.fixture
def admin(broker: BrokerProcess) -> AdminClient:
    return AdminClient({"bootstrap.servers": broker.bootstrap})


def consumer(broker: BrokerProcess, group: str, **config: object) -> Consumer:
    settings = {"bootstrap.servers": broker.bootstrap, "group.id": group, "auto.offset.reset": "earliest"}
    return Consumer({**settings, "enable.auto.commit": False, **config})


def end(admin: AdminClient, topic: str) -> int:
    partition = TopicPartition(topic, 0)
    offset: int = admin.list_offsets({partition: OffsetSpec.latest()})[partition].result(PROCESS_PATIENCE_S).offset
    return offset


def lag(admin: AdminClient, group: str, topic: str) -> int:
    """Reads the commit before the end offset, so concurrent writes can't make the lag negative."""
    wanted = ConsumerGroupTopicPartitions(group, [TopicPartition(topic, 0)])
    committed = admin.list_consumer_group_offsets([wanted])[group].result(PROCESS_PATIENCE_S).topic_partitions[0].offset
    return end(admin, topic) - max(committed, 0)


def test_an_empty_group_keeps_its_lag(broker: BrokerProcess, admin: AdminClient) -> None:
    """The consumer commits 10 of 100 records and closes."""
    topic = make_topic(broker)
    produce_numbers(broker.bootstrap, topic, range(RECORDS))
    member = consumer(broker, "left")
    member.subscribe([topic])
    seen = 0
    while seen < RECORDS:
        seen += len(member.consume(RECORDS, 1.0))
    member.commit(offsets=[TopicPartition(topic, 0, 10)], asynchronous=False)
    member.close()
    (described,) = admin.describe_consumer_groups(["left"]).values()
    assert described.result(PROCESS_PATIENCE_S).state is ConsumerGroupState.EMPTY
    assert lag(admin, "left", topic) == RECORDS - 10
    assert "left" in [group.group_id for group in admin.list_consumer_groups().result(PROCESS_PATIENCE_S).valid]


@pytest.mark.slow
def test_the_lag_of_an_active_group_is_never_negative_and_ends_at_0(broker: BrokerProcess, admin: AdminClient) -> None:
    """A consumer commits as fast as it reads, while a producer writes."""
    topic = make_topic(broker)
    is_over, is_all_written = threading.Event(), threading.Event()

    def write() -> None:
        while not is_over.is_set():
            produce_numbers(broker.bootstrap, topic, range(20))

    def read() -> None:
        member = consumer(broker, "works")
        member.assign([TopicPartition(topic, 0, 0)])
        while not is_all_written.is_set() or member.position([TopicPartition(topic, 0)])[0].offset < end(admin, topic):
            if member.consume(50, 0.05):
                member.commit(asynchronous=False)
        member.close()

    with ThreadPoolExecutor(2) as threads:
        writer, reader = threads.submit(write), threads.submit(read)
        try:
            readings = [lag(admin, "works", topic) for _ in range(READINGS)]
        finally:
            is_over.set()
            writer.exception(PROCESS_PATIENCE_S)
            is_all_written.set()
        writer.result(PROCESS_PATIENCE_S)
        reader.result(PROCESS_PATIENCE_S)
    assert min(readings) >= 0
    assert max(readings) > 0, "there was something to read"
    assert lag(admin, "works", topic) == 0
