"""Producing to an unknown topic creates it. Looking it up doesn't."""

import asyncio
import logging
import shutil
import subprocess
from collections.abc import Iterator

import pytest
from aiokafka import AIOKafkaProducer
from confluent_kafka.admin import AdminClient
from kafka import KafkaProducer
from support.clients.confluent import consume, produce
from support.clients.samples import Received, Sample
from support.nodes.embedded import batch_of
from support.processes.broker_process import BrokerProcess, StartBroker
from support.waiting import PROCESS_PATIENCE_S
from support.wire.raw_client import RawClient, produce_request

from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from walrusmq.testing import Broker

RECORD = Sample(b"key", b"value")
FIRST = [Received(0, RECORD)]


def topic_names(broker: BrokerProcess) -> set[str]:
    return set(AdminClient({"bootstrap.servers": broker.bootstrap}).list_topics(timeout=PROCESS_PATIENCE_S).topics)


@pytest.fixture
def no_complaints(caplog: pytest.LogCaptureFixture, broker: BrokerProcess) -> Iterator[None]:
    """Check that no client library logged an error and the broker logged no warning."""
    before = len(broker.log_text())
    yield
    logged = [each for each in caplog.get_records("call") if "kafka" in each.name]
    assert [each.getMessage() for each in logged if each.levelno >= logging.ERROR] == []
    warnings = [line for line in broker.log_text()[before:].splitlines() if "WARN" in line.upper()]
    assert warnings == []


@pytest.mark.usefixtures("no_complaints")
def test_confluent_kafka_creates_a_topic_with_its_first_record(broker: BrokerProcess) -> None:
    assert produce(broker.bootstrap, "by-confluent", [RECORD]) == [0]
    assert consume(broker.bootstrap, "by-confluent", 1) == FIRST


@pytest.mark.usefixtures("no_complaints")
def test_kafka_python_creates_a_topic_with_its_first_record(broker: BrokerProcess) -> None:
    producer = KafkaProducer(bootstrap_servers=broker.bootstrap)
    assert producer.send("by-kafka-python", RECORD.value, RECORD.key).get(PROCESS_PATIENCE_S).offset == 0
    producer.close()
    assert consume(broker.bootstrap, "by-kafka-python", 1) == FIRST


@pytest.mark.usefixtures("no_complaints")
async def test_aiokafka_creates_a_topic_with_its_first_record(broker: BrokerProcess) -> None:
    async with asyncio.timeout(PROCESS_PATIENCE_S), AIOKafkaProducer(bootstrap_servers=broker.bootstrap) as producer:
        metadata = await producer.send_and_wait("by-aiokafka", RECORD.value, RECORD.key)
        assert int(metadata.offset) == 0
    assert consume(broker.bootstrap, "by-aiokafka", 1) == FIRST


@pytest.mark.skipif(shutil.which("kcat") is None, reason="needs kcat")
def test_kcat_creates_a_topic_with_its_first_record(broker: BrokerProcess) -> None:
    command = ["kcat", "-b", broker.bootstrap, "-P", "-t", "by-kcat", "-K:"]
    done = subprocess.run(command, input=b"key:value\n", capture_output=True, timeout=PROCESS_PATIENCE_S, check=False)
    assert (done.returncode, done.stderr) == (0, b"")
    assert consume(broker.bootstrap, "by-kcat", 1) == FIRST


def ask_for(broker: BrokerProcess, topic: str, *, may_create: bool, version: int = 12) -> int:
    """The error code in the answer to Metadata for one topic."""
    request = MetadataRequest(topics=[MetadataRequestTopic(name=topic)], allow_auto_topic_creation=may_create)
    with RawClient(broker.bootstrap) as client:
        (found,) = client.ask(request, version).topics
    return int(found.error_code)


def test_a_request_that_disallows_auto_creation_creates_nothing(broker: BrokerProcess) -> None:
    assert ask_for(broker, "not-there", may_create=False) == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assert "not-there" not in topic_names(broker)


def test_listing_all_topics_creates_nothing() -> None:
    with Broker() as empty, RawClient(empty.bootstrap_servers) as client:
        for _ in range(2):
            assert client.ask(MetadataRequest(topics=None, allow_auto_topic_creation=True), 12).topics == []


@pytest.mark.parametrize("name", ["a b", "a/b", "..", "", "é", "x" * 250, "a:b", "../../x", "a\x00b"])
def test_an_illegal_name_is_error_17_and_creates_nothing(broker: BrokerProcess, name: str) -> None:
    before = topic_names(broker)
    assert ask_for(broker, name, may_create=True) == ErrorCode.INVALID_TOPIC_EXCEPTION
    assert topic_names(broker) == before


def test_an_auto_created_topic_is_usable_immediately(broker: BrokerProcess) -> None:
    for number in range(50):
        name = f"usable-{number}"
        assert ask_for(broker, name, may_create=True) == 0
        assert produce(broker.bootstrap, name, [RECORD]) == [0]


def test_with_auto_creation_off_an_unknown_topic_is_not_created(start_broker: StartBroker) -> None:
    broker = start_broker({"auto.create.topics.enable": "false"})
    assert ask_for(broker, "unknown", may_create=True) == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    with RawClient(broker.bootstrap) as client:
        answer = client.ask(produce_request("unknown", batch_of(b"x")), 9)
    assert answer.responses[0].partition_responses[0].error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assert topic_names(broker) == set()
