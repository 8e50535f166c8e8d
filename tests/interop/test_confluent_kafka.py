"""confluent-kafka (librdkafka): every codec, every acks, across rollovers."""

from contextlib import closing

import pytest
from confluent_kafka import Consumer, KafkaError, TopicPartition
from support.clients.confluent import consume, produce
from support.clients.samples import Sample, check_same, samples
from support.processes.broker_process import BrokerProcess
from support.waiting import PROCESS_PATIENCE_S

RECORDS = 2000


@pytest.mark.parametrize("codec", ["none", "gzip", "lz4", "snappy", "zstd"])
@pytest.mark.usefixtures("rolls_over")
def test_idempotent_records_round_trip_with_every_codec(broker: BrokerProcess, topic: str, codec: str) -> None:
    sent = samples(RECORDS)
    offsets = produce(broker.bootstrap, topic, sent, compression_type=codec, enable_idempotence=True)
    assert offsets == list(range(RECORDS))
    check_same(consume(broker.bootstrap, topic, RECORDS), sent)


@pytest.mark.parametrize("acks", ["0", "1", "all"])
@pytest.mark.usefixtures("rolls_over")
def test_records_round_trip_with_every_acks_setting(broker: BrokerProcess, topic: str, acks: str) -> None:
    sent = samples(RECORDS)
    offsets = produce(broker.bootstrap, topic, sent, acks=acks)
    if acks != "0":
        assert offsets == list(range(RECORDS))
    check_same(consume(broker.bootstrap, topic, RECORDS), sent)


@pytest.mark.parametrize("first_offset", [1, 99, 100, 1555, 1999])
def test_reading_may_start_at_any_offset(broker: BrokerProcess, topic: str, first_offset: int) -> None:
    sent = samples(RECORDS, large=0)
    produce(broker.bootstrap, topic, sent, compression_type="lz4")
    received = consume(broker.bootstrap, topic, RECORDS - first_offset, first_offset)
    check_same(received, sent[first_offset:], first_offset)


def test_a_consumer_that_waits_at_the_end_gets_new_records(broker: BrokerProcess, topic: str) -> None:
    config = {"bootstrap.servers": broker.bootstrap, "group.id": "none", "enable.auto.commit": False}
    with closing(Consumer({**config, "enable.partition.eof": True, "fetch.wait.max.ms": 100})) as consumer:
        consumer.assign([TopicPartition(topic, 0, 0)])
        for offset, value in enumerate((b"first", b"second")):
            end = consumer.poll(PROCESS_PATIENCE_S)
            assert end is not None
            assert (end.error(), end.offset()) == (KafkaError._PARTITION_EOF, offset)
            produce(broker.bootstrap, topic, [Sample(None, value)])
            message = consumer.poll(PROCESS_PATIENCE_S)
            assert message is not None
            assert (message.offset(), message.value()) == (offset, value)


def test_null_and_empty_keys_and_values_round_trip(broker: BrokerProcess, topic: str) -> None:
    sent = [
        Sample(None, None),
        Sample(None, b""),
        Sample(b"", None),
        Sample(b"", b""),
        Sample(None, None, (("h", None),)),
    ]
    assert produce(broker.bootstrap, topic, sent) == list(range(len(sent)))
    check_same(consume(broker.bootstrap, topic, len(sent)), sent)
