"""A fault that is aimed at a topic, a partition, a group or a client hits nothing else."""

import pytest
from aiokafka import AIOKafkaConsumer
from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from kafka import KafkaConsumer, KafkaProducer
from kafka.errors import KafkaError as PythonError
from support.clients.kafka_python import WITHOUT_GROUP
from support.waiting import PATIENCE_S, eventually, until

pytestmark = pytest.mark.slow

PLACES = [("orders", 0), ("orders", 1), ("audit", 0), ("audit", 1)]


@pytest.fixture(autouse=True)
def topics(walrus):
    for topic in ("orders", "audit"):
        walrus.create_topic(topic, partitions=2)


def consumer_of(walrus, group, **config):
    return Consumer({"bootstrap.servers": walrus.bootstrap_servers, "group.id": group, "log_level": 0, **config})


@pytest.mark.parametrize(
    ("aim", "failing"),
    [
        ({"topic": "audit"}, PLACES[2:]),
        ({"topic": "orders", "partition": 1}, PLACES[1:2]),
        ({"partition": 0}, PLACES[::2]),
        ({"client_id": "shop"}, PLACES),
        ({"client_id": "other", "topic": "audit"}, []),
    ],
)
@pytest.mark.walrus(assert_faults_used=False)
def test_the_other_batches_of_a_produce_request_are_stored(walrus, aim, failing):
    fault = walrus.fail("Produce", error="INVALID_RECORD", times=None, **aim)
    producer = KafkaProducer(
        bootstrap_servers=walrus.bootstrap_servers, client_id="shop", linger_ms=60_000, enable_idempotence=False
    )
    sent = {place: producer.send(place[0], b"42", partition=place[1]) for place in PLACES}
    producer.flush(PATIENCE_S)
    producer.close()
    assert [place for place in PLACES if isinstance(sent[place].exception, PythonError)] == failing
    stored = [record[:2] for topic in ("orders", "audit") for record in walrus.records(topic)]
    assert stored == [place for place in PLACES if place not in failing]
    assert bool(fault.used) == bool(failing)


def test_a_consumer_with_a_fetch_session_reads_its_other_partitions_and_misses_nothing(walrus):
    consumer = KafkaConsumer("orders", "audit", bootstrap_servers=walrus.bootstrap_servers, **WITHOUT_GROUP)
    got = []

    def has(count):
        got.extend((each.topic, each.partition) for batch in consumer.poll(50).values() for each in batch)
        return len(got) >= count

    walrus.send("orders", b"first", partition=0)
    eventually(lambda: has(1))
    with walrus.fail("Fetch", error="NOT_LEADER_OR_FOLLOWER", times=None, topic="audit", partition=1) as fault:
        eventually(lambda: has(1) and fault.used)
        for topic, partition in reversed(PLACES):
            walrus.send(topic, b"42", partition=partition)
        eventually(lambda: has(4))
        assert sorted(got[1:]) == sorted(PLACES[:3])
    eventually(lambda: has(5))
    consumer.close()
    assert got[4:] == PLACES[3:]


async def test_a_consumer_without_a_session_reads_its_other_topic(walrus):
    with walrus.fail("Fetch", error="NOT_LEADER_OR_FOLLOWER", times=None, topic="audit") as fault:
        config = {"bootstrap_servers": walrus.bootstrap_servers, "auto_offset_reset": "earliest"}
        async with AIOKafkaConsumer("orders", "audit", **config) as consumer:
            await until(lambda: fault.used > 2)  # idle partitions now have encoded answers
            walrus.send("audit", b"1")
            walrus.send("orders", b"2")
            assert (await consumer.getone()).value == b"2"
            fault.cancel()
            assert (await consumer.getone()).value == b"1"


def test_a_commit_fails_only_for_its_group_and_topic(walrus):
    fault = walrus.fail("OffsetCommit", error="OFFSET_METADATA_TOO_LARGE", group="billing", topic="audit")
    for group in ("shipping", "billing"):
        consumer = consumer_of(walrus, group)
        try:
            consumer.commit(offsets=[TopicPartition(*place, 0) for place in PLACES], asynchronous=False)
        except KafkaException:
            assert group == "billing"
        consumer.close()
    assert {name: group.topics for name, group in walrus.groups.items()} == {
        "billing": {"orders"},
        "shipping": {"orders", "audit"},
    }
    assert repr(fault).startswith("fail('OffsetCommit', error='OFFSET_METADATA_TOO_LARGE', topic='audit', group=")


@pytest.mark.parametrize(
    ("request_type", "protocol"), [("JoinGroup", "classic"), ("JoinGroup", "consumer"), ("FindCoordinator", "classic")]
)
def test_only_one_group_is_kept_from_joining(walrus, request_type, protocol):
    fault = walrus.fail(request_type, error="COORDINATOR_NOT_AVAILABLE", times=None, group="billing")
    consumers = [consumer_of(walrus, group, **{"group.protocol": protocol}) for group in ("billing", "shipping")]
    for consumer in consumers:
        consumer.subscribe(["orders"])
    eventually(lambda: [each.poll(0) for each in consumers] and fault.used and consumers[1].assignment())
    assert "billing" not in walrus.groups
    fault.cancel()
    for consumer in consumers:
        consumer.close()


def test_requests_for_whole_topics_fail_for_one_of_them(walrus):
    admin = AdminClient({"bootstrap.servers": walrus.bootstrap_servers})

    def failed(futures):
        return [name for name, future in futures.items() if future.exception(PATIENCE_S)]

    for request in ("CreateTopics", "DeleteTopics"):
        walrus.fail(request, error="POLICY_VIOLATION", topic="b")
    assert failed(admin.create_topics([NewTopic("a"), NewTopic("b")])) == ["b"]
    walrus.create_topic("b")
    assert failed(admin.delete_topics(["a", "b"])) == ["b"]
    assert sorted(admin.list_topics(timeout=PATIENCE_S).topics) == ["audit", "b", "orders"]
    walrus.fail("Metadata", error="TOPIC_AUTHORIZATION_FAILED", times=None, topic="b")
    assert admin.list_topics("b", PATIENCE_S).topics["b"].error.code() == KafkaError.TOPIC_AUTHORIZATION_FAILED
    assert admin.list_topics("orders", PATIENCE_S).topics["orders"].error is None


@pytest.mark.walrus(assert_faults_used=False)
def test_delays_and_lost_connections_are_aimed_too(walrus):
    missed = [walrus.delay("Produce", 100, topic="audit"), walrus.drop_connection(client_id="other")]
    hit = walrus.drop_connection(topic="orders", partition=1)
    producer = KafkaProducer(bootstrap_servers=walrus.bootstrap_servers)
    for partition, used in ((0, 0), (1, 1)):
        producer.send("orders", b"42", partition=partition).get(PATIENCE_S)
        assert [fault.used for fault in (*missed, hit)] == [0, 0, used]
    producer.close()


def test_an_aim_that_could_never_hit_is_refused(walrus):
    with pytest.raises(ValueError, match="a Fetch request names no group: aim at it with topic= or partition= or"):
        walrus.delay("Fetch", 1, group="billing")
    with pytest.raises(ValueError, match="names no topic"):
        walrus.drop_connection("Heartbeat", topic="orders")
    with pytest.raises(TypeError, match="topic must be text"):
        walrus.drop_connection(topic=["orders"])
