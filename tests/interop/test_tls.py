"""Each client library writes and reads through TLS, and gets nowhere with a bad certificate at either end."""

import asyncio
import contextlib
import random
import ssl
import uuid

import aiokafka
import confluent_kafka
import kafka
import pytest
from support.clients.kafka_python import WITHOUT_GROUP
from support.nodes.tls import issue, trusting
from support.processes.broker_process import free_address
from support.waiting import PROCESS_PATIENCE_S, eventually

import walrusmq.blocking
from walrusmq.certificates import make_certificates
from walrusmq.testing.nodes.local_broker import LocalBroker

VALUES = [random.Random(size).randbytes(size) for size in (1, 20_000, 900_000)]


def with_confluent(address, ca, pair, topic, is_refused):
    config = {"bootstrap.servers": address, "security.protocol": "SSL", "ssl.ca.location": str(ca.ca), "log_level": 0}
    config |= {"ssl.certificate.location": str(pair.certificate), "ssl.key.location": str(pair.key)}
    producer = confluent_kafka.Producer(config)
    for value in VALUES:
        producer.produce(topic, value)
    eventually(lambda: not producer.flush(0.02) or is_refused())
    producer.purge()
    if is_refused():
        return []
    with contextlib.closing(confluent_kafka.Consumer(config | {"group.id": topic})) as consumer:
        consumer.assign([confluent_kafka.TopicPartition(topic, 0, 0)])
        return [each.value() for each in consumer.consume(len(VALUES), PROCESS_PATIENCE_S)]


def with_kafka_python(address, ca, pair, topic, is_refused):
    config = {"bootstrap_servers": address, "security_protocol": "SSL", "ssl_context": trusting(ca, pair)}
    if is_refused.is_expected and "bootstrap_timeout_ms" in kafka.KafkaProducer.DEFAULT_CONFIG:
        config["bootstrap_timeout_ms"] = 300
    with contextlib.closing(kafka.KafkaProducer(**config)) as producer:
        for value in VALUES:
            producer.send(topic, value).get(PROCESS_PATIENCE_S)
    with contextlib.closing(kafka.KafkaConsumer(topic, **WITHOUT_GROUP, **config)) as consumer:
        return [next(consumer).value for _ in VALUES]


def with_aiokafka(address, ca, pair, topic, is_refused):
    async def write_and_read():
        config = {"bootstrap_servers": address, "security_protocol": "SSL", "ssl_context": trusting(ca, pair)}
        producer = aiokafka.AIOKafkaProducer(**config)
        try:
            await producer.start()
            for value in VALUES:
                await producer.send_and_wait(topic, value)
        finally:
            await producer.stop()
        async with aiokafka.AIOKafkaConsumer(topic, auto_offset_reset="earliest", **config) as consumer:
            return [(await consumer.getone()).value for _ in VALUES]

    return asyncio.run(write_and_read())


def with_ours(address, ca, pair, topic, is_refused):
    with walrusmq.blocking.Producer(address, ssl_context=trusting(ca, pair)) as producer:
        for value in VALUES:
            producer.send(topic, value)
    with walrusmq.blocking.Consumer(
        address, topic, auto_offset_reset="earliest", ssl_context=trusting(ca, pair)
    ) as consumer:
        return [record.value for _, record in zip(VALUES, consumer, strict=False)]


LIBRARIES = [with_confluent, with_kafka_python, with_aiokafka, with_ours]
REFUSALS = (kafka.errors.KafkaError, aiokafka.errors.KafkaError, walrusmq.client.ConnectError, ssl.SSLError)


class Refusals:
    """Tells whether the node has refused a handshake since this was made."""

    def __init__(self, broker, is_expected):
        self.is_expected = is_expected
        self._counts = broker._host.node.metrics.connections_refused
        self._before = self._counts.get("tls", 0)

    def __call__(self):
        return self.is_expected and self._counts.get("tls", 0) > self._before


@pytest.fixture(scope="module")
def made(tmp_path_factory):
    return make_certificates(tmp_path_factory.mktemp("tls"), clients=["alice"])


@pytest.fixture(scope="module")
def secured(made):
    address, files = free_address(), {name.replace(".", "_"): path for name, path in made.settings().items()}
    with LocalBroker(listeners=f"SSL://{address}", ssl_client_auth="required", **files) as broker:
        yield broker, address


@pytest.mark.parametrize("library", LIBRARIES)
def test_a_library_writes_and_reads_with_a_client_certificate(secured, made, library):
    (broker, address), topic = secured, uuid.uuid4().hex
    assert library(address, made, made.clients["alice"], topic, Refusals(broker, False)) == VALUES


@pytest.mark.parametrize("library", LIBRARIES)
@pytest.mark.parametrize("mistake", ["untrusted client", "expired client", "untrusted node"])
def test_a_library_gets_nowhere_with_a_bad_certificate(secured, made, tmp_path, library, mistake):
    (broker, address), topic = secured, uuid.uuid4().hex
    other = make_certificates(tmp_path, clients=["alice"])
    ca, pair = {
        "untrusted client": (made, other.clients["alice"]),
        "expired client": (made, issue(made, "expired", days=(-2, -1))),
        "untrusted node": (other, made.clients["alice"]),
    }[mistake]
    broker.create_topic(topic)
    is_refused = Refusals(broker, True)

    def has_tried():
        """On a busy machine, kafka-python may give up before its handshake."""
        with contextlib.suppress(*REFUSALS):
            assert library(address, ca, pair, topic, is_refused) == []
        return is_refused()

    eventually(has_tried)
    assert broker.records(topic) == []
