"""A cluster grows under load: partitions spread over the new nodes, and clients notice nothing."""

import threading
import time
from pathlib import Path

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import NewTopic
from support.clients.confluent import consume_values
from support.processes.clusters import ClusterOfProcesses, cluster
from support.waiting import PROCESS_PATIENCE_S, eventually

pytestmark = pytest.mark.slow

TOPIC = "spread"
PARTITIONS = 6
LOOK_MS = 200


def leaders(nodes: ClusterOfProcesses) -> list[int]:
    partitions = nodes.metadata(1).topics[TOPIC].partitions
    return [partitions[index].leader for index in range(PARTITIONS)]


def produce_until_over(bootstrap: str, is_over: threading.Event, failures: list[str]) -> int:
    """Write a number to each partition and wait until it is stored, in a loop. Return the number of rounds."""
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})
    count = 0
    while not is_over.is_set():
        for partition in range(PARTITIONS):
            producer.produce(
                TOPIC, b"%d" % count, partition=partition,
                on_delivery=lambda error, _: failures.append(str(error)) if error else None,
            )  # fmt: skip
        if producer.flush(PROCESS_PATIENCE_S):
            failures.append(f"round {count} isn't stored in time")
            break
        count += 1
    return count


def test_new_nodes_get_their_share_under_load_and_have_it_again_after_a_rolling_restart(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("WALRUS_MONITOR_CHECK_MS", str(LOOK_MS))
    with cluster(tmp_path, 1) as nodes:
        admin = nodes.admin(1)  # the client must outlive the request
        admin.create_topics([NewTopic(TOPIC, PARTITIONS, 1)])[TOPIC].result(PROCESS_PATIENCE_S)
        is_over, failures, counts = threading.Event(), list[str](), list[int]()
        load = threading.Thread(
            target=lambda: counts.append(produce_until_over(nodes.nodes[1].bootstrap, is_over, failures))
        )
        load.start()
        try:
            nodes.add()
            nodes.add()
            eventually(lambda: sorted(leaders(nodes)) == [1, 1, 2, 2, 3, 3])
            for node in nodes.nodes.values():
                node.stop()
                node.start()
            eventually(lambda: sorted(leaders(nodes)) == [1, 1, 2, 2, 3, 3])
            settled = leaders(nodes)
            time.sleep(10 * LOOK_MS / 1000)  # a real wait, to check that nothing moves
            assert leaders(nodes) == settled
        finally:
            is_over.set()
            load.join(PROCESS_PATIENCE_S)
        assert failures == []
        for partition in range(PARTITIONS):
            assert list(map(int, consume_values(nodes.bootstrap, TOPIC, counts[0], partition))) == list(
                range(counts[0])
            )
