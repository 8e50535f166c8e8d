"""The first consumer group on a new node needs no configuration and starts without delay."""

import pytest
from confluent_kafka import Consumer, KafkaError, Producer
from confluent_kafka.admin import AdminClient, ConfigResource
from interop.compat.programs import CLIENTS, NotHere, Verdict, Workshop, measured
from support.processes.broker_process import BrokerProcess, StartBroker
from support.seeds import soak_only
from support.waiting import PROCESS_PATIENCE_S

INTERNAL_TOPIC = "__consumer_offsets"


@pytest.mark.slow
@pytest.mark.timeout(800)
@pytest.mark.parametrize("name", ["confluent-kafka", "aiokafka", *soak_only("Java")])
def test_the_first_group_of_a_new_node_reads_without_delay(
    start_broker: StartBroker, workshop: Workshop, name: str
) -> None:
    """If internal topics required three replicas, groups would hang silently on a single node."""
    broker = start_broker()
    try:
        command = workshop.command(CLIENTS[name])
    except NotHere as reason:
        pytest.skip(str(reason))
    outcome = measured(command, broker.bootstrap, "first")
    assert outcome.verdict is Verdict.PASS, outcome.remark
    topics = AdminClient({"bootstrap.servers": broker.bootstrap}).list_topics(timeout=PROCESS_PATIENCE_S).topics
    replicas = {len(partition.replicas) for partition in topics[INTERNAL_TOPIC].partitions.values()}
    assert replicas == {1}


def test_there_is_no_initial_rebalance_delay(broker: BrokerProcess) -> None:
    """Kafka's default is to wait three seconds."""
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    (node,) = admin.list_topics(timeout=PROCESS_PATIENCE_S).brokers
    resource = ConfigResource(ConfigResource.Type.BROKER, str(node))
    configs = admin.describe_configs([resource])[resource].result(PROCESS_PATIENCE_S)
    assert configs["group.initial.rebalance.delay.ms"].value == "0"


def test_a_pattern_subscription_picks_up_a_topic_created_later(broker: BrokerProcess) -> None:
    consumer = Consumer(
        {
            "bootstrap.servers": broker.bootstrap,
            "group.id": "early",
            "auto.offset.reset": "earliest",
            "topic.metadata.refresh.interval.ms": 100,
        }
    )
    consumer.subscribe(["^made-later-.*"])
    nothing = consumer.poll(PROCESS_PATIENCE_S)
    assert nothing is not None
    assert nothing.error().code() == KafkaError.UNKNOWN_TOPIC_OR_PART
    producer = Producer({"bootstrap.servers": broker.bootstrap})
    producer.produce("made-later-by-producing", b"one")
    assert producer.flush(PROCESS_PATIENCE_S) == 0
    message = consumer.poll(PROCESS_PATIENCE_S)
    assert message is not None
    assert message.value() == b"one"
    consumer.close()
