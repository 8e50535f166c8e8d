"""One cluster in containers grows and suffers faults under load, while Prometheus watches.

`CheckedTraffic` fails a test if a record is lost, duplicated or misplaced, or if its consumer group gets stuck.
"""

import json
import os
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from itertools import product

import docker
import pytest
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from docker.models.containers import Container
from support.clients.steady_producer import PERSISTENT
from support.external.containers import PROMETHEUS_PORT, get, run, wait_for_series
from testcontainers.core.container import DockerContainer

from benchmarks.containers import PARTITIONS, PATIENCE_S, CheckedTraffic, ContainerCluster, live_nodes, until

SETTINGS = {
    "WALRUS_MONITOR_CHECK_MS": "100",
    "WALRUS_MAX_SEGMENT_ENTRIES": "25",
    # Each fault and each new node moves these partitions, and the few groups here don't need 50.
    "WALRUS_OFFSETS_TOPIC_NUM_PARTITIONS": "5",
}
MAX_NODES = 5
#: Every 25 records cost a rollover on three nodes. The producer never slows down, so a busy machine must keep up.
RECORDS_PER_S = 75
#: A node with less than 64 MB free refuses to lead. Its journal, the segments that the balancer brings, and the traffic
#: of `PATIENCE_S` must all fit above that.
SMALL_DISK_MB = 256


@pytest.fixture(scope="module")
def cluster(image: str) -> Iterator[ContainerCluster]:
    with ContainerCluster(image, SETTINGS) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def prometheus(cluster: ContainerCluster, base_image: str, prometheus_program: str) -> Iterator[Container]:
    nodes = [{"targets": [f"node-{n}:9094"], "labels": {"node": str(n)}} for n in range(1, MAX_NODES + 1)]
    jobs = [
        {"job_name": "nodes", "static_configs": nodes},
        {"job_name": "cluster", "static_configs": [{"targets": ["node-1:9094"]}], "metrics_path": "/metrics/kafka"},
    ]
    config = json.dumps({"global": {"scrape_interval": "1s"}, "scrape_configs": jobs})
    command = "/prometheus --config.file=/prometheus.yml"
    server = DockerContainer(base_image, command=command, network=cluster.network, ports=[PROMETHEUS_PORT])
    server.with_volume_mapping(prometheus_program, "/prometheus")
    with server.with_copy_into_container(config.encode(), "/prometheus.yml"):
        yield server.get_wrapped_container()


def segment_holders(cluster: ContainerCluster, topic: str) -> set[int]:
    state = run(cluster.nodes[0].get_wrapped_container(), "walrusmq", "state", topic)
    return set(json.loads(state)["segment_leaders"].values())


def test_a_group_with_members_on_the_host_and_in_a_container_reads_everything_across_rollovers(
    cluster: ContainerCluster, prometheus: Container, image: str, engine: docker.DockerClient
) -> None:
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    admin.create_topics([NewTopic("shared", PARTITIONS)])["shared"].result()
    command = ["consume", "shared", "--follow", "--group", "readers", "--bootstrap", "node-2:9092"]
    beside = engine.containers.run(image, command, network=cluster.network.name, detach=True)
    consumer = Consumer(
        {"bootstrap.servers": cluster.bootstrap, "group.id": "readers", "auto.commit.interval.ms": 200}
        | {"auto.offset.reset": "earliest", "partition.assignment.strategy": "cooperative-sticky"}
    )
    producer = Producer({"bootstrap.servers": cluster.bootstrap, **PERSISTENT})
    here: list[bytes] = []

    def read_by_both() -> list[int]:
        here.extend(message.value() for message in consumer.consume(1000, 0.1) if message.error() is None)
        return sorted(map(int, here + beside.logs(stderr=False).split()))

    try:
        consumer.subscribe(["shared"])
        until(lambda: not read_by_both() and 0 < len(consumer.assignment()) < PARTITIONS)
        for number in range(900):
            producer.produce("shared", str(number), partition=number % PARTITIONS)
        run(beside, "sh", "-c", "seq 900 1799 | walrusmq produce shared --bootstrap node-3:9092")
        until(lambda: not producer.flush(0) and len(read_by_both()) >= 1800)
        assert read_by_both() == list(range(1800))
        wait_for_series(prometheus, 'sum(kafka_consumergroup_current_offset{consumergroup="readers"}) == 1800')
    finally:
        beside.remove(force=True, v=True)
        consumer.close()
    assert 0 < len(here) < 1800
    assert len(segment_holders(cluster, "shared")) > 1
    wait_for_series(prometheus, "count(sum by (node) (walrus_segment_rollovers_total) > 0) >= 3")


@contextmanager
def killed(node: Container) -> Iterator[None]:
    node.kill("SIGKILL")
    try:
        yield
    finally:
        node.start()


@contextmanager
def paused(node: Container) -> Iterator[None]:
    node.kill("SIGSTOP")  # `docker pause` can fail on a busy machine
    try:
        yield
    finally:
        node.kill("SIGCONT")


@contextmanager
def cut_off(node: Container) -> Iterator[None]:
    """Drop all packets between this node and the others. Clients and Prometheus still reach it."""
    if os.geteuid() or shutil.which("nsenter") is None or shutil.which("iptables") is None:
        pytest.skip("needs root, nsenter and iptables")
    node.reload()
    iptables = ["nsenter", "-t", str(node.attrs["State"]["Pid"]), "-n", "iptables"]
    try:
        for chain, side in product(("INPUT", "OUTPUT"), ("--sport", "--dport")):
            subprocess.run([*iptables, "-A", chain, "-p", "tcp", side, "9093", "-j", "DROP"], check=True)
        yield
    finally:
        subprocess.run([*iptables, "-F"], check=True)


@pytest.mark.parametrize(
    ("fault", "number", "metric"),
    [(killed, 1, "up"), pytest.param(paused, 2, "up", marks=pytest.mark.soak), (cut_off, 3, "walrus_ready")],
)
def test_no_record_is_lost_when_a_node_is(
    cluster: ContainerCluster,
    prometheus: Container,
    fault: Callable[[Container], AbstractContextManager[None]],
    number: int,
    metric: str,
) -> None:
    victim = cluster.nodes[number - 1]
    others = [node.get_bootstrap_server() for node in cluster.nodes if node is not victim]
    series = f'{metric}{{node="{number}"}}'
    with CheckedTraffic(cluster.bootstrap, fault.__name__, records_per_s=RECORDS_PER_S) as traffic:
        traffic.wait_for_progress()
        wait_for_series(prometheus, f"{series} == 1")
        with fault(victim.get_wrapped_container()):
            until(lambda: all(live_nodes(other) == len(others) for other in others))
            wait_for_series(prometheus, f"{series} == 0")
        cluster.wait_for_all()
        traffic.wait_for_progress()
    traffic.read_again()
    wait_for_series(prometheus, f"{series} == 1")
    wait_for_series(
        prometheus, f'sum(kafka_topic_partition_current_offset{{topic="{fault.__name__}"}}) == {traffic.sent}'
    )


def test_a_node_without_a_majority_is_alive_but_not_ready(cluster: ContainerCluster) -> None:
    first, second, third = (node.get_wrapped_container() for node in cluster.nodes[:3])
    _, *health_check = first.attrs["Config"]["Healthcheck"]["Test"]
    until(lambda: first.exec_run(health_check) == (0, b"ready\n"))  # after an earlier fault, it may be catching up

    with killed(second), killed(third):
        until(lambda: get(first, "/readyz")[0] == 503)
        code, output = first.exec_run(health_check)
        assert code == 1
        assert b"majority" in output
        assert get(first, "/healthz")[0] == 200
    until(lambda: first.exec_run(health_check) == (0, b"ready\n"))
    cluster.wait_for_all()


def test_a_fourth_node_joins_and_gets_segments(cluster: ContainerCluster, prometheus: Container) -> None:
    with CheckedTraffic(cluster.bootstrap, "growth", records_per_s=RECORDS_PER_S) as traffic:
        traffic.wait_for_progress()
        cluster.new_node().start(PATIENCE_S)
        until(lambda: len(cluster.nodes) in segment_holders(cluster, "growth"))
        wait_for_series(prometheus, f'walrus_entries_appended_total{{node="{len(cluster.nodes)}"}} > 0')
    traffic.read_again()


def test_a_node_with_a_full_disk_loses_nothing_and_recovers_without_a_restart(
    cluster: ContainerCluster, prometheus: Container
) -> None:
    node = cluster.new_node(type="tmpfs", device="tmpfs", o=f"size={SMALL_DISK_MB}m,uid=10001")
    small, number = node.start(PATIENCE_S).get_wrapped_container(), len(cluster.nodes)
    long_segments = {"walrus.segment.entries": "1000000"}
    with CheckedTraffic(cluster.bootstrap, "full", record_bytes=5000, configs=long_segments) as traffic:
        until(lambda: small.exec_run(f"walrusmq rollover full --to {number}").exit_code == 0)
        traffic.wait_for_progress()
        assert b"No space left" in small.exec_run("cp /dev/zero /data/ballast").output
        until(lambda: "No space left" in get(small, "/readyz")[1])
        wait_for_series(prometheus, f'walrus_failed_writes_total{{node="{number}"}} > 0')
        assert len(run(small, "walrusmq", "consume", "full", "--max", "150").split()) == 150
        run(small, "rm", "/data/ballast")
        traffic.wait_for_progress()
    traffic.read_again()
    wait_for_series(prometheus, f'walrus_ready{{node="{number}"}} == 1')
