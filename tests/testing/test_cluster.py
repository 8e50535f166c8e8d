"""Three brokers form a cluster, and clients keep working when one of them restarts."""

import pytest
from confluent_kafka import Consumer
from support.clients.confluent import produce_values
from support.processes.broker_process import free_port
from support.waiting import PROCESS_PATIENCE_S

from walrusmq.testing import Broker, Cluster

pytestmark = pytest.mark.slow

PARTITIONS = 3


def produce_to_each_partition(cluster: Cluster, value: str) -> None:
    config = {"reconnect.backoff.ms": 10, "enable.idempotence": True}
    produce_values(cluster.bootstrap_servers, "orders", [value] * PARTITIONS, range(PARTITIONS), **config)


def test_records_are_found_whichever_node_leads_their_partition() -> None:
    with Cluster(nodes=3) as cluster:
        cluster.create_topic("orders", partitions=PARTITIONS)
        produce_to_each_partition(cluster, "1")
        cluster.brokers[0].roll_over("orders")
        produce_to_each_partition(cluster, "2")
        assert [(record.partition, record.value) for record in cluster.records("orders")] == [
            (0, b"1"), (0, b"2"), (1, b"1"), (1, b"2"), (2, b"1"), (2, b"2")
        ]  # fmt: skip


def test_a_group_survives_killing_and_restarting_each_node() -> None:
    with Cluster(nodes=3) as cluster:
        cluster.create_topic("orders", partitions=PARTITIONS)
        config = {"bootstrap.servers": cluster.bootstrap_servers, "group.id": "billing", "reconnect.backoff.ms": 10}
        consumer = Consumer({**config, "auto.offset.reset": "earliest"})
        consumer.subscribe(["orders"])
        for number, broker in enumerate(cluster.brokers):
            produce_to_each_partition(cluster, str(number))
            found = [consumer.poll(PROCESS_PATIENCE_S) for _ in range(PARTITIONS)]
            assert [each and each.value() for each in found] == [str(number).encode()] * PARTITIONS
            broker.kill()
            broker.restart()
        # Closing gives its commit only a few attempts, so the client must have found the coordinator again.
        cluster.wait_for(lambda: consumer.committed(consumer.assignment(), PROCESS_PATIENCE_S))
        consumer.close()
        assert cluster.wait_for(lambda: cluster.groups["billing"].state == "Empty")
        assert cluster.lag("billing") == 0


def test_records_are_found_on_a_node_that_has_joined_from_outside() -> None:
    with Cluster(nodes=1) as cluster, Broker(join=cluster.brokers[0].internal_address) as guest:
        cluster.create_topic("orders", partitions=PARTITIONS, replication_factor=1)
        produce_to_each_partition(cluster, "1")
        cluster.send("orders", b"2")
        assert guest.records("orders")
        assert cluster.summary() == "topics and records: orders (4); groups: none"
        assert len(cluster.records("orders")) == 4
        with pytest.raises(RuntimeError, match="node 2 has joined from outside"):
            cluster.leader("orders")


def test_the_others_go_on_after_a_node_is_stopped_for_good() -> None:
    with Cluster(nodes=3) as cluster:
        cluster.send("orders", b"1")
        gone = cluster.leader("orders")
        gone.stop()
        cluster.send("orders", b"2")
        assert len(cluster.bootstrap_servers.split(",")) == 2
        assert [record.value for record in cluster.records("orders")] == [b"1", b"2"]
        with pytest.raises(RuntimeError, match="isn't running"):
            gone.restart()


def test_ports_are_honoured() -> None:
    ports = [free_port() for _ in range(3)]
    with Cluster(nodes=3, ports=ports) as cluster:
        assert cluster.bootstrap_servers == ",".join(f"127.0.0.1:{port}" for port in ports)
        cluster.create_topic("orders", partitions=PARTITIONS)
        produce_to_each_partition(cluster, "1")
        with pytest.raises(OSError, match=f"can't listen on 127.0.0.1:{ports[1]} "):
            Cluster(nodes=2, ports=[0, ports[1]]).start()
    with pytest.raises(ValueError, match="3 nodes need 3 ports, not 2"):
        Cluster(nodes=3, ports=ports[:2])


async def test_leaving_the_with_block_checks_the_planned_faults_of_every_node() -> None:
    with pytest.raises(AssertionError, match="planned faults didn't happen"):
        async with Cluster(nodes=2, assert_faults_used=True) as cluster:
            cluster.brokers[1].fail("Produce", error="NOT_ENOUGH_REPLICAS")
    assert cluster.brokers == ()
