"""Transactions with confluent-kafka, aiokafka and kafka-python, while segments roll over."""

import time
from contextlib import closing
from threading import Thread

import aiokafka
import confluent_kafka
import kafka
import pytest
from support.clients.kafka_python import WITHOUT_GROUP
from support.clients.topics import make_topic
from support.nodes.embedded import batch_of
from support.processes.broker_process import BrokerProcess, StartBroker
from support.waiting import PROCESS_PATIENCE_S, eventually
from support.wire.raw_client import RawClient, produce_request
from support.wire.transactional_producer import TransactionalProducer

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.protocol.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
from walrusmq.protocol.messages.describe_transactions import DescribeTransactionsRequest
from walrusmq.protocol.records.batch import Producer
from walrusmq.protocol.records.header import TRANSACTIONAL
from walrusmq.testing.nodes.local_broker import LocalBroker

#: Each transaction has this many records, and a segment has 100.
RECORDS = 60
OUTCOMES = (True, False, False, True)
LAST = b"last"


def values_of_transaction(number: int) -> list[bytes]:
    return [b"%d-%d" % (number, each) for each in range(RECORDS)]


EXPECTED = [*values_of_transaction(0), *values_of_transaction(3)]


def confluent_producer(broker: BrokerProcess, name: str, **given: object) -> confluent_kafka.Producer:
    named = {key.replace("_", "."): value for key, value in given.items()}
    producer = confluent_kafka.Producer(
        {"bootstrap.servers": broker.bootstrap, "transactional.id": name, "log_level": 0, **named}
    )
    producer.init_transactions(PROCESS_PATIENCE_S)
    return producer


def confluent_consumer(broker: BrokerProcess, group: str) -> closing[confluent_kafka.Consumer]:
    given = {"group.id": group, "enable.auto.commit": False, "enable.partition.eof": True, "fetch.wait.max.ms": 20}
    return closing(confluent_kafka.Consumer({"bootstrap.servers": broker.bootstrap, **given}))


def read_committed(broker: BrokerProcess, topic: str, last: bytes) -> list[bytes]:
    """What librdkafka delivers, up to a value."""
    found, until_s = [], time.monotonic() + PROCESS_PATIENCE_S
    with confluent_consumer(broker, "reader") as consumer:
        consumer.assign([confluent_kafka.TopicPartition(topic, 0, 0)])
        while last not in found and time.monotonic() < until_s:
            found += [each.value() for each in consumer.consume(500, 0.05) if not each.error()]
    return found


def committed_offset(broker: BrokerProcess, topic: str) -> int:
    with confluent_consumer(broker, topic) as consumer:
        return consumer.committed([confluent_kafka.TopicPartition(topic, 0)], PROCESS_PATIENCE_S)[0].offset


def use_newer_connection(broker: BrokerProcess, topic: str) -> None:
    """Act as the producer for a moment. Its own next TxnOffsetCommit and EndTxn then lose their connections."""
    with RawClient(broker.bootstrap) as client:
        (state,) = client.ask(DescribeTransactionsRequest(transactional_ids=[topic]), 0).transaction_states
        twin = TransactionalProducer(None, topic)
        twin.producer_id, twin.epoch = state.producer_id, state.producer_epoch
        adding = AddOffsetsToTxnRequest(transactional_id=topic, group_id=topic, **twin.identity)
        assert client.ask(adding, 3).error_code == 0
        assert client.ask(twin.offset_request(topic, 99, topic), 3).topics[0].partitions[0].error_code == 0


def test_confluent_kafka_commits_and_aborts_records_with_offsets(broker: BrokerProcess, topic: str) -> None:
    producer = confluent_producer(broker, topic)
    with confluent_consumer(broker, topic) as consumer:
        for number, is_commit in enumerate((*OUTCOMES, False)):
            producer.begin_transaction()
            if number == 3:
                use_newer_connection(broker, topic)
            for value in values_of_transaction(number):
                producer.produce(topic, value)
            assert producer.flush(PROCESS_PATIENCE_S) == 0
            offsets = [confluent_kafka.TopicPartition(topic, 0, number)]
            producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), PROCESS_PATIENCE_S)
            (producer.commit_transaction if is_commit else producer.abort_transaction)(PROCESS_PATIENCE_S)
    assert read_committed(broker, topic, EXPECTED[-1]) == EXPECTED
    assert committed_offset(broker, topic) == 3


@pytest.mark.parametrize("unanswered", [1, 3])
def test_librdkafka_is_told_when_it_reuses_the_sequence_of_an_aborted_batch(
    broker: BrokerProcess, topic: str, unanswered: int
) -> None:
    """An abort drops the batches that it would have retried, and it gives their sequence numbers to the next ones."""
    producer = confluent_producer(broker, topic)
    producer.begin_transaction()
    producer.produce(topic, b"aborted", partition=0)
    assert producer.flush(PROCESS_PATIENCE_S) == 0
    with RawClient(broker.bootstrap) as client:
        (state,) = client.ask(DescribeTransactionsRequest(transactional_ids=[topic]), 0).transaction_states
        sender = Producer(state.producer_id, state.producer_epoch, 1)
        request = produce_request(topic, batch_of(*[b"unanswered"] * unanswered, producer=sender, flags=TRANSACTIONAL))
        request.transactional_id = topic
        assert client.ask(request, 11).responses[0].partition_responses[0].error_code == 0
    producer.abort_transaction(PROCESS_PATIENCE_S)

    def commit_one() -> None:
        producer.begin_transaction()
        producer.produce(topic, LAST, partition=0)
        producer.commit_transaction(PROCESS_PATIENCE_S)

    with pytest.raises(confluent_kafka.KafkaException) as refused:
        commit_one()
    assert refused.value.args[0].txn_requires_abort()
    producer.abort_transaction(PROCESS_PATIENCE_S)
    commit_one()
    assert read_committed(broker, topic, LAST) == [LAST]


async def test_aiokafka_commits_and_aborts_records_with_offsets(broker: BrokerProcess, topic: str) -> None:
    place = aiokafka.TopicPartition(topic, 0)
    async with aiokafka.AIOKafkaProducer(bootstrap_servers=broker.bootstrap, transactional_id=topic) as producer:
        for number, is_commit in enumerate((*OUTCOMES, False)):
            await producer.begin_transaction()
            if number == 3:
                use_newer_connection(broker, topic)
            for value in values_of_transaction(number):
                await producer.send(topic, value)
            await producer.send_offsets_to_transaction({place: number}, topic)
            await (producer.commit_transaction() if is_commit else producer.abort_transaction())
    given = {"isolation_level": "read_committed", "auto_offset_reset": "earliest", "fetch_max_wait_ms": 20}
    async with aiokafka.AIOKafkaConsumer(topic, bootstrap_servers=broker.bootstrap, **given) as consumer:
        assert [(await consumer.getone()).value for _ in EXPECTED] == EXPECTED
    assert committed_offset(broker, topic) == 3


def test_kafka_python_commits_and_aborts_records_with_offsets(broker: BrokerProcess, topic: str) -> None:
    place = kafka.TopicPartition(topic, 0)
    with closing(kafka.KafkaProducer(bootstrap_servers=broker.bootstrap, transactional_id=topic)) as producer:
        producer.init_transactions()
        for number, is_commit in enumerate((*OUTCOMES, False)):
            producer.begin_transaction()
            if number == 3:
                use_newer_connection(broker, topic)
            for value in values_of_transaction(number):
                producer.send(topic, value)
            producer.flush()
            producer.send_offsets_to_transaction({place: kafka.OffsetAndMetadata(number, "", -1)}, topic)
            (producer.commit_transaction if is_commit else producer.abort_transaction)()
    given = {"isolation_level": "read_committed", "fetch_max_wait_ms": 20, **WITHOUT_GROUP}
    with closing(kafka.KafkaConsumer(topic, bootstrap_servers=broker.bootstrap, **given)) as consumer:
        assert [next(consumer).value for _ in EXPECTED] == EXPECTED
    assert committed_offset(broker, topic) == 3


def test_a_second_instance_fences_the_first(broker: BrokerProcess, topic: str) -> None:
    def begun(value: bytes) -> confluent_kafka.Producer:
        producer = confluent_producer(broker, topic)
        producer.begin_transaction()
        producer.produce(topic, value)
        assert producer.flush(PROCESS_PATIENCE_S) == 0
        return producer

    first, second = begun(b"first"), begun(LAST)
    with pytest.raises(confluent_kafka.KafkaException) as raised:
        first.commit_transaction(PROCESS_PATIENCE_S)
    assert raised.value.args[0].code() == confluent_kafka.KafkaError._FENCED
    second.commit_transaction(PROCESS_PATIENCE_S)
    assert read_committed(broker, topic, LAST) == [LAST]


@pytest.mark.slow
def test_after_a_kill_an_open_transaction_commits_and_an_abandoned_one_times_out(start_broker: StartBroker) -> None:
    broker = start_broker()
    topic = make_topic(broker)
    abandoned = confluent_producer(broker, "abandoned", transaction_timeout_ms=1000)
    patient = confluent_producer(broker, "patient", reconnect_backoff_max_ms=200)
    for producer, value in ((patient, LAST), (abandoned, b"abandoned")):
        producer.begin_transaction()
        producer.produce(topic, value)
        assert producer.flush(PROCESS_PATIENCE_S) == 0
    broker.kill()
    broker.start()
    patient.produce(topic, b"after")
    patient.commit_transaction(PROCESS_PATIENCE_S)
    eventually(lambda: "after its timeout" in broker.log_text())
    assert read_committed(broker, topic, b"after") == [LAST, b"after"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("answered", "config"),
    [
        pytest.param(0, {}, id="lost before the call"),
        pytest.param(1, {"connections.max.idle.ms": 2000}, id="lost during the call"),
    ],
)
def test_librdkafka_sends_its_offsets_once_the_group_has_a_coordinator_again(monkeypatch, answered, config) -> None:
    """If FindCoordinator is refused three times in a row, librdkafka asks again only when a connection opens or ends.

    The call's first request is AddOffsetsToTxn. If that is refused, the producer doesn't get so far.
    """
    has_leader = ClusterImage.has_leader
    refusals = iter([False] * answered + [True] * 4)
    results = []

    def leaderless_at_first(image, partition):
        offsets = image.topics_by_name.get(OFFSETS_TOPIC)
        is_refused = offsets is not None and partition is offsets.partitions[0] and next(refusals, False)
        return has_leader(image, partition) and not is_refused

    with LocalBroker(offsets_topic_num_partitions=1) as broker:
        given = {"bootstrap.servers": broker.bootstrap_servers, "transactional.id": "t", "log_level": 0}
        producer = confluent_kafka.Producer(given | config)
        producer.init_transactions(PROCESS_PATIENCE_S)
        producer.begin_transaction()
        producer.produce("t", b"value")
        assert producer.flush(PROCESS_PATIENCE_S) == 0
        with closing(confluent_kafka.Consumer({"group.id": "g", "log_level": 0})) as consumer:
            arguments = [confluent_kafka.TopicPartition("t", 0, 1)], consumer.consumer_group_metadata()
        monkeypatch.setattr(ClusterImage, "has_leader", leaderless_at_first)
        Thread(target=lambda: results.append(producer.send_offsets_to_transaction(*arguments)), daemon=True).start()
        eventually(lambda: results)
        assert next(refusals, None) is None
        producer.commit_transaction(PROCESS_PATIENCE_S)
