"""A new node leads its share of new segments, and every client can read the whole topic through any node."""

import json
import subprocess
import sys
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import KafkaError, Message, Producer
from confluent_kafka.admin import NewTopic
from interop.compat.programs import CLIENTS, NotHere, Verdict, Workshop, measured
from support.clients.confluent import delivered_offset
from support.processes.clusters import ClusterOfProcesses
from support.processes.patient_nodes import patient_cluster
from support.waiting import PROCESS_PATIENCE_S, eventually

ENTRIES = 1000
RING_OF_3 = {1: 2, 2: 3, 3: 1}
RING_OF_4 = {1: 2, 2: 3, 3: 4, 4: 1}

#: The first run of a toolchain's clients fetches and compiles them.
pytestmark = [pytest.mark.slow, pytest.mark.soak, pytest.mark.timeout(800)]


def state(nodes: ClusterOfProcesses) -> dict[str, Any]:
    """What `walrusmq state logs` prints."""
    command = [str(Path(sys.executable).with_name("walrusmq")), "state", "logs"]
    command += ["--bootstrap", nodes.nodes[1].bootstrap]
    printed: dict[str, Any] = json.loads(subprocess.run(command, capture_output=True, text=True, check=True).stdout)
    return printed


def fill_segments(nodes: ClusterOfProcesses, start: int, segments: int) -> int:
    """Send numbers from ``start`` until ``segments`` more segments are sealed. Return the next number."""
    before, number = state(nodes)["current_segment"], start
    producer = Producer({"bootstrap.servers": nodes.bootstrap, "enable.idempotence": True, "linger.ms": 5})

    def stored(error: KafkaError | None, message: Message) -> None:
        assert error is None, str(error)
        assert delivered_offset(message, int(message.value())) == int(message.value())

    while state(nodes)["current_segment"] < before + segments:
        for _ in range(ENTRIES):
            producer.produce("logs", b"%d" % number, partition=0, on_delivery=stored)
            number += 1
        assert producer.flush(PROCESS_PATIENCE_S) == 0
    return number


def test_a_fourth_node_leads_every_fourth_segment_and_all_clients_read_the_whole_topic(
    tmp_path: Path, workshop: Workshop
) -> None:
    with patient_cluster(tmp_path, 3) as nodes:
        admin = nodes.admin(1)  # the client must outlive the request
        topic = NewTopic("logs", 1, config={"walrus.segment.entries": str(ENTRIES)})
        admin.create_topics([topic])["logs"].result(PROCESS_PATIENCE_S)
        count = fill_segments(nodes, 0, 4)
        three = state(nodes)["segment_leaders"]
        assert all(RING_OF_3[last] == following for last, following in pairwise(three.values()))
        nodes.add()
        eventually(lambda: all(len(nodes.metadata(node_id).brokers) == 4 for node_id in nodes.nodes))
        count = fill_segments(nodes, count, 8)
        four = state(nodes)["segment_leaders"]
        assert four.items() >= three.items(), "old segments stay where they are"
        since = [leader for segment, leader in four.items() if int(segment) >= len(three)]
        assert all(RING_OF_4[last] == following for last, following in pairwise(since))
        assert since.count(4) >= 2
        for name, client in CLIENTS.items():
            try:
                command = workshop.command(client)
            except NotHere:
                continue  # the compatibility table reports missing clients
            for node in nodes.nodes.values():
                outcome = measured(command, node.bootstrap, "read", "logs", str(count))
                assert outcome.verdict is Verdict.PASS, f"{name} through {node.bootstrap}: {outcome.remark}"
