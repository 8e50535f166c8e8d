"""Tests that `test_installs.py` runs in an environment without WalrusMQ's extras, and without those of any client."""

import asyncio
import json
import subprocess
import sys
import urllib.error
import urllib.request
from importlib.util import find_spec
from pathlib import Path

import aiokafka
import confluent_kafka
import kafka
import pytest

from walrusmq import blocking
from walrusmq.client import Unreadable
from walrusmq.protocol.records.compression import CodecMissing
from walrusmq.testing.nodes.local_broker import LocalBroker

EXTRA = 'the extra "codecs": pip install "cramjam'
LONG = b"walrus " * 1000


def command(walrus, *arguments):
    line = [Path(sys.executable).with_name("walrusmq"), *arguments, "--bootstrap", walrus.bootstrap_servers]
    return subprocess.run(line, capture_output=True, text=True, timeout=60, check=False)


def errors_of_producing(walrus, topic, codec, *keys):
    """Send one batch with librdkafka, and return the names of its errors."""
    errors = []
    producer = confluent_kafka.Producer({"bootstrap.servers": walrus.bootstrap_servers, "compression.type": codec})
    producer.list_topics(topic, 30)
    for key in keys:
        producer.produce(topic, LONG, key, on_delivery=lambda error, _: error and errors.append(error.name()))
    assert producer.flush(30) == 0
    return errors


def check_all_clients_read(walrus, topic, values):
    address = walrus.bootstrap_servers

    async def with_aiokafka():
        async with aiokafka.AIOKafkaConsumer(topic, bootstrap_servers=address, auto_offset_reset="earliest") as reader:
            return [(await asyncio.wait_for(reader.getone(), 30)).value for _ in values]

    assert asyncio.run(with_aiokafka()) == values
    reader = kafka.KafkaConsumer(
        topic,
        bootstrap_servers=address,
        auto_offset_reset="earliest",
        consumer_timeout_ms=30_000,
        metadata_max_age_ms=1000,  # it misses a subscription while a metadata request is in flight
    )
    assert [next(reader).value for _ in values] == values
    reader.close()
    reader = confluent_kafka.Consumer({"bootstrap.servers": address, "group.id": "plain"})
    reader.assign([confluent_kafka.TopicPartition(topic, 0, 0)])
    assert [reader.poll(30).value() for _ in values] == values
    reader.close()
    with blocking.Consumer(address, topic) as reader:
        assert [record.value for record in reader.read(until="end")] == values


def test_no_codec_library_is_installed():
    assert [name for name in ("cramjam", "snappy", "zstandard") if find_spec(name)] == []


def test_all_clients_read_what_the_kit_sends_and_the_broker_rewrites(walrus):
    walrus.create_topic("users", cleanup_policy="compact")
    assert (
        errors_of_producing(walrus, "users", "none", b"a", b"b")
        == errors_of_producing(walrus, "users", "gzip", b"c", b"d")
        == []
    )
    walrus.send("users", b"1", key=b"a")
    walrus.send("users", LONG + b"2", key=b"c")
    walrus.compact()
    check_all_clients_read(walrus, "users", [LONG, LONG, b"1", LONG + b"2"])


def test_the_commands_and_our_clients_read_each_others_records(walrus):
    assert command(walrus, "produce", "greetings", "hello").returncode == 0
    with blocking.Producer(walrus.bootstrap_servers) as producer:
        producer.send("greetings", LONG)
    assert command(walrus, "consume", "greetings").stdout == f"hello\n{LONG.decode()}\n"
    assert [record.value for record in walrus.records("greetings")] == [b"hello", LONG]


@pytest.fixture
def local_walrus():
    with LocalBroker() as broker:
        yield broker


def test_whatever_cannot_unpack_a_batch_names_the_extra(local_walrus, caplog):
    walrus, codec = local_walrus, "snappy"
    walrus.create_topic("users", cleanup_policy="compact")
    for _ in range(2):
        assert errors_of_producing(walrus, "users", codec, b"a") == ["UNSUPPORTED_COMPRESSION_TYPE"]
    assert sum(EXTRA in line for line in caplog.messages) == 1  # a busy machine may add warnings of its own

    assert errors_of_producing(walrus, "logs", codec, b"a") == []
    with pytest.raises(CodecMissing, match="codecs"):
        walrus.records("logs")
    with blocking.Consumer(walrus.bootstrap_servers, "logs", auto_offset_reset=1) as reader:
        assert sum(EXTRA in line for line in caplog.messages) == 2
        with pytest.raises(Unreadable, match="codecs"):
            reader.getone()
    for arguments in (["consume", "logs"], ["topics", "create", "more", "--config", f"compression.type={codec}"]):
        done = command(walrus, *arguments)
        assert done.returncode
        assert EXTRA in done.stderr
    page = "http://{}:{}/records?topic=logs".format(*walrus._host.node.http_address)
    with pytest.raises(urllib.error.HTTPError) as refusal:
        urllib.request.build_opener(urllib.request.ProxyHandler({})).open(page, timeout=30)
    assert EXTRA in refusal.value.read().decode()


def test_the_doctor_names_the_extra(walrus):
    assert any(EXTRA in each["what"] for each in json.loads(command(walrus, "doctor", "--json").stdout))
