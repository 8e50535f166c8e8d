"""Old clients, each in its own environment, can still produce, consume in groups, and list groups and topics."""

import subprocess
from pathlib import Path

import pytest
from support.clients.confluent import consume
from support.clients.samples import Received, Sample
from support.external.pythons import find_python
from support.processes.broker_process import BrokerProcess
from uv import find_uv_bin

INSTALL_TIMEOUT_S = 240
RUN_TIMEOUT_S = 90
RECORDS = 1000
SENT = [Sample(b"%d" % number, b"value-%d" % number) for number in range(RECORDS)]

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

#: Produces, reads back in a group printing ``offset value`` lines, commits, then prints the committed offset, all
#: groups and all topics. Arguments: address, topic (the name of the group, too), count.
KAFKA_PYTHON = """
import sys
from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer, TopicPartition
bootstrap, topic, count = sys.argv[1], sys.argv[2], int(sys.argv[3])
producer = KafkaProducer(bootstrap_servers=bootstrap, acks="all", batch_size=500, compression_type="gzip")
for number in range(count):
    producer.send(topic, b"value-%d" % number, b"%d" % number, partition=0)
producer.flush(60)
consumer = KafkaConsumer(
    topic, bootstrap_servers=bootstrap, group_id=topic, auto_offset_reset="earliest", consumer_timeout_ms=20000,
    enable_auto_commit=False,
)
for _ in range(count):
    record = next(consumer)
    print(record.offset, record.value.decode())
consumer.commit()
print(consumer.committed(TopicPartition(topic, 0)))
consumer.close()
admin = KafkaAdminClient(bootstrap_servers=bootstrap)
print(*[name for name, _ in admin.list_consumer_groups()])
print(*admin.list_topics())
"""

#: The same for librdkafka. Its group starts from a committed offset, because librdkafka 1.6 looks up the earliest
#: offset with ListOffsets v0, which Kafka 4.0 removed. It also retries listing the groups: with any broker, that client
#: sends the request on connections that are still opening.
LIBRDKAFKA = """
import sys, time
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
bootstrap, topic, count = sys.argv[1], sys.argv[2], int(sys.argv[3])
settings = {"bootstrap.servers": bootstrap}
producer = Producer(dict(settings, **{"acks": "all", "batch.num.messages": 25, "compression.type": "lz4"}))
for number in range(count):
    producer.produce(topic, b"value-%d" % number, b"%d" % number, partition=0)
assert producer.flush(60) == 0
consumer = Consumer(dict(settings, **{"group.id": topic, "enable.auto.commit": False}))
consumer.commit(offsets=[TopicPartition(topic, 0, 0)], asynchronous=False)
consumer.subscribe([topic])
for _ in range(count):
    record = consumer.poll(20)
    assert record is not None and record.error() is None, record and record.error()
    print(record.offset(), record.value().decode())
consumer.commit(asynchronous=False)
print(consumer.committed([TopicPartition(topic, 0)], timeout=20)[0].offset)
consumer.close()
admin = AdminClient(settings)
for tries in range(20, -1, -1):
    try:
        groups = admin.list_groups(timeout=20)
        break
    except KafkaException:
        if not tries:
            raise
        time.sleep(0.2)
print(*[group.id for group in groups])
print(*admin.list_topics(timeout=20).topics)
"""


def old_environment(folder: Path, python: str, requirement: str) -> str:
    """The interpreter of a new environment with ``requirement``; skips where that can't be installed."""
    subprocess.run([python, "-m", "venv", "--without-pip", str(folder)], check=True, timeout=INSTALL_TIMEOUT_S)
    interpreter = str(folder / "bin" / "python")
    installer = [find_uv_bin(), "pip", "install", "--python", interpreter, "--quiet", "--only-binary=:all:"]
    done = subprocess.run([*installer, requirement], capture_output=True, timeout=INSTALL_TIMEOUT_S, check=False)
    if done.returncode:
        pytest.skip(f"{requirement} has no build for {python}: {done.stderr.decode().splitlines()[-1]}")
    return interpreter


def check_client(interpreter: str, program: str, broker: BrokerProcess, topic: str) -> None:
    command = [interpreter, "-c", program, broker.bootstrap, topic, str(RECORDS)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=RUN_TIMEOUT_S, check=False)
    assert done.returncode == 0, done.stderr
    *records, committed, groups, topics = done.stdout.splitlines()
    assert records == [f"{number} value-{number}" for number in range(RECORDS)]
    assert committed == str(RECORDS)
    assert topic in groups.split()
    assert topic in topics.split()
    assert consume(broker.bootstrap, topic, RECORDS) == [Received(*each) for each in enumerate(SENT)]


@pytest.mark.usefixtures("rolls_over")
def test_kafka_python_from_2020(broker: BrokerProcess, topic: str, tmp_path: Path) -> None:
    python = find_python("3.11")  # the newest that can import it
    interpreter = old_environment(tmp_path / "venv", python, "kafka-python==2.0.2")
    check_client(interpreter, KAFKA_PYTHON, broker, topic)


@pytest.mark.usefixtures("rolls_over")
@pytest.mark.soak
def test_librdkafka_from_2021(broker: BrokerProcess, topic: str, tmp_path: Path) -> None:
    python = find_python("3.9")  # the newest for which confluent-kafka 1.6 was built
    interpreter = old_environment(tmp_path / "venv", python, "confluent-kafka==1.6.1")
    check_client(interpreter, LIBRDKAFKA, broker, topic)


def test_librdkafka_from_2024(broker: BrokerProcess, topic: str, tmp_path: Path, request) -> None:
    interpreter = old_environment(tmp_path / "venv", find_python("3.11"), "confluent-kafka==2.6.0")
    request.getfixturevalue("rolls_over")  # only now, since a machine without that Python skips the test
    check_client(interpreter, LIBRDKAFKA, broker, topic)
