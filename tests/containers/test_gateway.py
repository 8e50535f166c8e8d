"""Three nodes in containers, with only one published port. Docker picks its number, and no node knows it."""

from contextlib import ExitStack, closing

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from testcontainers.core.container import DockerContainer
from testcontainers.core.network import Network
from testcontainers.core.wait_strategies import LogMessageWaitStrategy

GATEWAY_PORT = 9095
CONTAINER_START_S = 60
SETTINGS = {
    "WALRUS_INTERNAL_LISTEN": "0.0.0.0:9093",
    "WALRUS_CLUSTER_SECRET": "known to these three",
    "WALRUS_ADVERTISED_LISTENER": "nowhere.invalid:9092",
}


def test_one_mapped_port_is_enough_for_the_whole_cluster(image: str) -> None:
    with Network() as network, ExitStack() as stack:
        first = DockerContainer(image, env=dict(SETTINGS), network=network, network_aliases=["node-1"])
        second, third = (
            DockerContainer(image, env=SETTINGS | {"WALRUS_JOIN": "node-1:9093"}, network=network) for _ in range(2)
        )
        third.with_env("WALRUS_GATEWAY_LISTEN", f"0.0.0.0:{GATEWAY_PORT}").with_exposed_ports(GATEWAY_PORT)
        for node in (first, second, third):
            stack.enter_context(node.waiting_for(LogMessageWaitStrategy(" ready on ").with_poll_interval(0.1)))
        address = f"127.0.0.1:{third.get_exposed_port(GATEWAY_PORT)}"
        config: dict[str, str | int | float | bool] = {"bootstrap.servers": address, "client.id": f"app,via={address}"}

        admin = AdminClient(config)
        admin.create_topics([NewTopic("t", 3, replica_assignment=[[1], [2], [3]])])["t"].result(CONTAINER_START_S)
        brokers = admin.list_topics(timeout=CONTAINER_START_S).brokers.values()
        assert [f"{broker.host}:{broker.port}" for broker in brokers] == [address]

        producer = Producer(config | {"enable.idempotence": True})
        for index in range(3):
            producer.produce("t", b"%d" % index, partition=index)
        assert producer.flush(CONTAINER_START_S) == 0

        with closing(Consumer(config | {"group.id": "g", "auto.offset.reset": "earliest"})) as consumer:
            consumer.subscribe(["t"])
            assert {message.value() for message in consumer.consume(3, CONTAINER_START_S)} == {b"0", b"1", b"2"}
            ends = [TopicPartition("t", index, 1) for index in range(3)]
            consumer.commit(offsets=ends, asynchronous=False)
            assert [each.offset for each in consumer.committed(ends, CONTAINER_START_S)] == [1, 1, 1]
