"""The fixture ``walrus_cluster``, used as an application's tests would use it."""

import contextlib
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from support.processes.kit_process import keep_data_in, kit_process
from support.timing.long_leases import LONG_LEASES
from support.waiting import PROCESS_PATIENCE_S, eventually
from support.wire.raw_client import RawClient

from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from walrusmq.testing import Broker, Cluster

pytestmark = pytest.mark.slow

PARTITIONS = 3
QUICK = {"reconnect.backoff.ms": 10, "reconnect.backoff.max.ms": 200, "retry.backoff.max.ms": 200, "log_level": 2}


class Shop:
    """An idempotent producer, and a group that must read each of its records once and in order."""

    def __init__(self, cluster: Cluster) -> None:
        cluster.create_topic("orders", partitions=PARTITIONS, replication_factor=3, min_insync_replicas=2)
        self._cluster = cluster
        config = {"bootstrap.servers": cluster.bootstrap_servers, "topic.metadata.refresh.interval.ms": 500, **QUICK}
        self._producer = Producer({**config, "enable.idempotence": True})
        self.consumer = Consumer(
            {**config, "group.id": "billing", "auto.offset.reset": "earliest", "auto.commit.interval.ms": 50}
        )
        self.consumer.subscribe(["orders"])
        self.sent: list[tuple[int, bytes]] = []
        self._read: list[tuple[int, bytes]] = []

    def send(self) -> None:
        """Send a record to each partition, without waiting."""
        for partition in range(PARTITIONS):
            self.sent.append((partition, b"%04d" % len(self.sent)))
            self._producer.produce("orders", self.sent[-1][1], partition=partition)

    def check(self) -> None:
        """Send more, and wait until all is stored, read and committed."""
        self.send()
        assert self._producer.flush(PROCESS_PATIENCE_S) == 0
        while len(self._read) < len(self.sent):
            message = self.consumer.poll(PROCESS_PATIENCE_S)
            assert message is not None
            assert message.error() is None
            self._read.append((message.partition(), message.value()))
        assert sorted(self._read, key=lambda each: each[0]) == sorted(self.sent)
        assert [(each.partition, each.value) for each in self._cluster.records("orders")] == sorted(self.sent)
        self._cluster.wait_for(lambda: self._cluster.lag("billing") == 0, timeout=PROCESS_PATIENCE_S)


@pytest.fixture
def data(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Has the nodes' folders."""
    keep_data_in(tmp_path, monkeypatch)
    return tmp_path


@pytest.fixture
def shop(walrus_cluster: Cluster) -> Iterator[Shop]:
    shop = Shop(walrus_cluster)
    shop.check()
    yield shop
    shop.consumer.close()
    assert not re.search(" (ERROR|CRITICAL) ", walrus_cluster.log)


def in_sync(broker: Broker) -> set[int]:
    """The nodes that write the first partition, as this node tells it. A stock client might ask an isolated one."""
    with RawClient(broker.bootstrap_servers) as client:
        (topic,) = client.ask(MetadataRequest(topics=[MetadataRequestTopic(name="orders")]), 12).topics
    return set(topic.partitions[0].isr_nodes)


def test_clients_go_on_without_the_leader_the_coordinator_or_the_controller(
    walrus_cluster: Cluster, shop: Shop
) -> None:
    cluster = walrus_cluster
    for find in (lambda: cluster.leader("orders"), lambda: cluster.coordinator("billing"), cluster.controller):
        victim = find()
        shop.send()
        victim.kill()
        assert find() is not victim
        shop.check()
        with pytest.raises(AssertionError, match=r"has 2 of 3 copies.*brokers\[\d\] is down"):
            cluster.wait_for_copies(timeout=0)
        victim.restart()
        cluster.wait_for_copies()


@pytest.mark.medium
@pytest.mark.walrus(offsets_topic_replication_factor=1, offsets_topic_num_partitions=1)
def test_a_coordinator_without_a_leader_is_looked_for_like_any_other_leader(walrus_cluster: Cluster) -> None:
    victim = walrus_cluster.coordinator("billing")
    victim.kill()
    with RawClient(walrus_cluster.controller().bootstrap_servers) as client:
        eventually(lambda: client.ask(FindCoordinatorRequest(key="billing"), 3).error_code)

    with pytest.raises(RuntimeError, match="no node that works has __consumer_offsets/0"):
        walrus_cluster.coordinator("billing")
    victim.restart()
    assert walrus_cluster.coordinator("billing") is victim


@pytest.mark.walrus(**LONG_LEASES)
def test_a_batch_that_only_a_killed_leader_has_is_removed_without_an_alarm(data: Path, walrus_cluster: Cluster) -> None:
    cluster = walrus_cluster
    cluster.create_topic("orders")
    leader = cluster.leader("orders")
    producer = Producer({"bootstrap.servers": leader.bootstrap_servers, "acks": 0, **QUICK})
    producer.list_topics("orders", PROCESS_PATIENCE_S)
    with cluster.isolate(leader):
        producer.produce("orders", b"never acknowledged")
        (log,) = cluster.wait_for(
            lambda: [each for each in data.glob("*/topics/*/*.log") if b"never" in each.read_bytes()]
        )
        leader.kill()
    cluster.send("orders", b"acknowledged")
    leader.restart()
    cluster.wait_for(lambda: not log.exists())
    assert [record.value for record in cluster.records("orders")] == [b"acknowledged"]
    assert "set-aside" not in cluster.log


def test_every_disk_can_be_lost_in_turn(walrus_cluster: Cluster, shop: Shop) -> None:
    addresses = walrus_cluster.bootstrap_servers
    for broker in walrus_cluster.brokers:
        shop.send()
        broker.lose_disk()
        shop.check()
        walrus_cluster.wait_for_copies()
    assert walrus_cluster.bootstrap_servers == addresses
    assert [broker.node_id for broker in walrus_cluster.brokers] == [4, 5, 6]
    assert in_sync(walrus_cluster.leader("orders")) == {4, 5, 6}
    shop.check()


def test_clients_go_on_while_a_link_is_cut_or_the_leader_is_isolated(walrus_cluster: Cluster, shop: Shop) -> None:
    cluster = walrus_cluster
    one = cluster.leader("orders")
    other = next(each for each in cluster.brokers if each is not one)
    cluster.cut_link(one, other)
    shop.check()
    with pytest.raises(AssertionError, match=r"has 2 of 3 copies.*the link between .* is cut"):
        cluster.wait_for_copies(timeout=0)
    cluster.heal(other, one)
    cluster.wait_for_copies()
    with cluster.isolate(isolated := cluster.leader("orders")):
        assert isolated.node_id not in in_sync(cluster.leader("orders"))
        shop.check()
    cluster.wait_for_copies()
    shop.check()


@pytest.mark.laptop
def test_clients_that_only_know_an_isolated_leader_find_the_next_one(walrus_cluster: Cluster) -> None:
    walrus_cluster.create_topic("orders")
    walrus_cluster.coordinator("billing")  # before any group has been used
    leader = walrus_cluster.leader("orders")
    config = {"bootstrap.servers": leader.bootstrap_servers, "log_level": 2}
    producer = Producer({**config, "enable.idempotence": True})
    consumer = Consumer({**config, "group.id": "billing", "enable.auto.commit": False})
    consumer.assign([TopicPartition("orders", 0, 0)])

    def arrives(value: bytes) -> bool:
        producer.produce("orders", value)
        message = consumer.poll(PROCESS_PATIENCE_S)
        return message is not None and message.value() == value and producer.flush(PROCESS_PATIENCE_S) == 0

    with contextlib.closing(consumer):
        assert arrives(b"before")
        with walrus_cluster.isolate(leader):
            assert arrives(b"meanwhile")


def test_the_whole_cluster_pauses_dies_and_comes_back_in_any_order(walrus_cluster: Cluster, shop: Shop) -> None:
    cluster = walrus_cluster
    with cluster.pause(), pytest.raises(RuntimeError, match=r"no majority: brokers\[0\] is paused"):
        cluster.records("orders")
    cluster.kill()
    with pytest.raises(RuntimeError, match=r"all nodes of this cluster are down: call restart\(\)"):
        cluster.kill()
    first, second, third = cluster.brokers
    third.restart()
    with pytest.raises(RuntimeError, match="can't start until it reaches a majority"):
        third.records("orders")
    second.restart()
    first.restart()
    shop.check()
    cluster.shut_down()
    cluster.restart()
    shop.check()


def test_faults_and_groups_work_as_on_one_broker(walrus_cluster: Cluster, shop: Shop) -> None:
    cluster = walrus_cluster
    faults = [
        cluster.fail("Produce", error="NOT_ENOUGH_REPLICAS", times=2),
        cluster.drop_connection("Produce", after="append"),
        cluster.delay("Fetch", 0.01, times=2),
    ]
    shop.check()
    cluster.wait_for(lambda: [fault.used for fault in faults] == [2, 1, 2])
    assert [name for broker in cluster.brokers for name in broker.groups] == ["billing"]
    assert "billing" in cluster.coordinator("billing").groups
    (member,) = cluster.groups["billing"].members
    cluster.rebalance("billing")
    assert cluster.groups["billing"].state == "PreparingRebalance"
    cluster.expire_session(member)
    assert member not in cluster.groups["billing"].members
    shop.consumer.unsubscribe()
    cluster.reset()
    assert cluster.records("orders") == []
    assert not any(group.offsets for group in cluster.groups.values())


@pytest.mark.walrus(nodes=4, num_partitions=4)
def test_all_nodes_share_the_mark_the_clock_and_the_upkeep(walrus_cluster: Cluster) -> None:
    cluster = walrus_cluster
    cluster.create_topic("prices", cleanup_policy="compact")
    for partition in range(4):
        cluster.send("orders", b"42", partition=partition)
        for price in (b"old", b"new"):
            cluster.send("prices", price, key=b"fish", partition=partition)
    cluster.roll_over("orders")
    assert len(cluster.records("orders")) == 4
    cluster.leader("prices").kill()
    cluster.wait_for_copies()  # the fourth node takes its place
    cluster.compact()
    assert [record.value for record in cluster.records("prices")] == [b"new"] * 4
    cluster.send("orders", b"43")
    cluster.clock.advance(days=8)
    cluster.apply_retention()
    assert cluster.records("orders") == []


@pytest.mark.posix("it counts descriptors")
def test_misuse_is_explained_and_nothing_is_left_behind(data: Path) -> None:
    cluster = Cluster()
    for call in (cluster.kill, cluster.restart, cluster.heal, cluster.wait_for_copies, lambda: cluster.leader("a")):
        with pytest.raises(RuntimeError, match="this cluster isn't running"):
            call()
    child = kit_process()
    threads, files = child.num_threads(), child.num_fds()
    with cluster:
        first, second, third = cluster.brokers
        assert len(list(data.iterdir())) == 3
        cluster.create_topic("single", replication_factor=1)
        with pytest.raises(LookupError, match=r"no partition 1 of 'single'; topics and records: single \(0\)"):
            cluster.leader("single", 1)
        with pytest.raises(LookupError, match="there is no group 'nobody'"):
            cluster.rebalance("nobody")
        with pytest.raises(ValueError, match="1 isn't a node of this cluster"):
            cluster.isolate(1)
        with pytest.raises(ValueError, match="a link connects two nodes"):
            cluster.cut_link(first, first)
        cluster.leader("single").kill()
        with pytest.raises(RuntimeError, match=r"no node that works has single/0; brokers\[\d\] is down"):
            cluster.records("single")
        cluster.lose_disk()
        assert cluster.summary() == "topics and records: none; groups: none"
        second.pause()
        cluster.isolate(third)
        third.restart()
    assert list(data.iterdir()) == []
    eventually(lambda: child.num_threads() <= threads)
    assert child.num_fds() <= files
