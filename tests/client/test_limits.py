"""The clients at a limit: nothing is lost there, and a refusal names the limit."""

import ssl
import subprocess
import sys

import pytest
from support.skips import skip_as_not_applicable

from walrusmq import TopicPartition
from walrusmq.blocking import Admin, Consumer, Producer
from walrusmq.client import BrokerError, ConnectError
from walrusmq.testing import Broker

FLUSH_AND_VANISH = """
import os, ssl, sys
from walrusmq.blocking import Producer

context = ssl.create_default_context(cafile=sys.argv[2])
producer = Producer(sys.argv[1], acks=0, ssl_context=context, compression_type=None)
producer.start()
producer.enqueue("large", bytes(30_000_000))
producer.flush()
os._exit(0)
"""


@pytest.mark.slow
def test_what_is_flushed_without_acks_over_tls_has_left_the_process():
    with Broker(tls=True, message_max_bytes=40_000_000) as broker:
        broker.create_topic("large")
        program = [sys.executable, "-c", FLUSH_AND_VANISH, broker.bootstrap_servers, broker.certificates.ca]

        subprocess.run(program, check=True, timeout=100)

        assert [len(record.value) for record in broker.wait_for_records("large", 1)] == [30_000_000]


def test_a_refusal_without_acks_over_tls_stores_no_other_record_twice():
    with Broker(tls=True) as broker:
        broker.create_topic("orders", partitions=1)
        broker.create_topic("small", partitions=1, max_message_bytes=200)
        context = ssl.create_default_context(cafile=broker.certificates.ca)
        options = {"compression_type": None, "linger_ms": 1000, "delivery_timeout_ms": 10_000}

        with Producer(broker.bootstrap_servers, acks=0, ssl_context=context, **options) as producer:
            for small in (b"", bytes(1000)):  # the first round finds the leaders, so the second is one request
                producer.enqueue("orders", b"%d" % len(small))
                producer.enqueue("small", small)
                producer.flush()

        assert [record.value for record in broker.wait_for_records("orders", 2)] == [b"0", b"1000"]
        assert len(broker.records("orders")) == 2


def test_the_producer_refuses_only_the_record_that_consumers_cannot_unpack(bootstrap, topic, monkeypatch):
    monkeypatch.setattr("walrusmq.client.producer.sender.MAX_UNPACKED_BYTES", 1 << 20)
    monkeypatch.setattr("walrusmq.client.consumer.positions.MAX_UNPACKED_BYTES", 1 << 20)
    largest = bytes((1 << 20) - 24)

    with Producer(bootstrap) as producer:
        with pytest.raises(BrokerError, match="over 1 MiB before compression"):
            producer.send(topic, largest + b"x", partition=0)
        producer.send(topic, largest, partition=0)

    with Consumer(bootstrap, topic) as consumer:
        assert [record.value for record in consumer.read(until="end")] == [largest]


@pytest.mark.parametrize(
    ("arguments", "limit"),
    [
        ({"session_timeout_ms": 5999}, "group.min.session.timeout.ms"),
        ({"commit_metadata": "x" * 4097}, "offset.metadata.max.bytes"),
        ({"group": "g" * 256}, "255 characters"),
    ],
)
def test_a_refused_member_is_told_the_limit(bootstrap, topic, arguments, limit, request):
    if "group" in arguments and request.node.callspec.params["bootstrap"] == "kafka":
        skip_as_not_applicable("Kafka takes longer group ids")

    def read_and_commit():
        with Consumer(bootstrap, topic, **{"group": topic, "group_protocol": "classic", **arguments}) as consumer:
            consumer.getone()
            consumer.commit({TopicPartition(topic, 0): 1})

    with Producer(bootstrap) as producer:
        producer.send(topic, b"tea")

    with pytest.raises(BrokerError, match=limit):
        read_and_commit()


def test_a_refused_connection_is_told_of_the_limit_on_connections():
    with Broker(max_connections_per_ip=1) as broker, Admin(broker.bootstrap_servers):
        second = Admin(broker.bootstrap_servers, request_timeout_ms=1000)
        with pytest.raises(ConnectError, match=r"max\.connections\.per\.ip"):
            second.start()
