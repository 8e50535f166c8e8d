"""Java's KafkaShareConsumer and franz-go work off a queue: on one node, on three, and through the gateway."""

import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import cycle
from pathlib import Path

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic
from interop.compat.programs import Client, NotHere, Workshop
from support.clients.confluent import first_messages
from support.processes.clusters import GATEWAY_ONLY, ClusterOfProcesses, cluster
from support.waiting import PROCESS_PATIENCE_S, eventually

pytestmark = [pytest.mark.soak, pytest.mark.timeout(800)]

#: What a worker does with a record of this key, and how often that gets it delivered.
DELIVERIES = {"accept": 1, "reject": 1, "renew": 1, "retry": 2, "poison": 3}
DEAD = ("reject", "poison")
PARTITIONS = 3
ROUND = 150
WORK_S = 120.0
GROUP_CONFIGS = {
    "share.auto.offset.reset": "earliest",
    "share.delivery.count.limit": "3",
    "errors.deadletterqueue.topic.name": "dlq.jobs",
    "errors.deadletterqueue.copy.record.enable": "true",
}


@contextmanager
def running(command: list[str], output: Path) -> Iterator[None]:
    with output.open("ab") as file:
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
    try:
        yield
    finally:
        process.kill()
        process.wait(PROCESS_PATIENCE_S)


@pytest.mark.parametrize("program", ["java", "franz-go"])
@pytest.mark.parametrize(("size", "has_gateway"), [(1, False), (3, False), (3, True)])
def test_each_record_is_delivered_as_often_as_its_verdicts_say(
    workshop: Workshop, tmp_path: Path, program: str, size: int, has_gateway: bool
) -> None:
    """The first records lie in sealed segments on all nodes. The others come while the workers wait."""
    try:
        command = workshop.command(Client(program, lambda: "as in build.sh", program, "queues"))
    except NotHere as reason:
        pytest.skip(str(reason))
    output, expected = tmp_path / "deliveries", []
    settings = {"offsets.topic.num.partitions": 3, **(GATEWAY_ONLY if has_gateway else {})}
    with cluster(tmp_path, size, settings=settings) as nodes, ExitStack() as workers:
        eventually(lambda: len(nodes.voters(1)) == size)
        bootstrap = nodes.nodes[1].gateway if has_gateway else nodes.bootstrap
        usual = {"bootstrap.servers": bootstrap, "log_level": 0}
        admin, producer = AdminClient(usual), Producer({**usual, "batch.num.messages": 4, "enable.idempotence": True})
        jobs = NewTopic("jobs", PARTITIONS, 1, config={"walrus.segment.entries": "10"})
        letters = NewTopic("dlq.jobs", 1, 1, config={"errors.deadletterqueue.group.enable": "true"})
        configs = [ConfigEntry(*each, incremental_operation=AlterConfigOpType.SET) for each in GROUP_CONFIGS.items()]
        group = ConfigResource(ConfigResource.Type.GROUP, "workers", incremental_configs=configs)
        for done in (admin.create_topics([jobs, letters]) | admin.incremental_alter_configs([group])).values():
            done.result(PROCESS_PATIENCE_S)

        def add_round(first: int) -> None:
            for number, key in zip(range(first, first + ROUND), cycle(DELIVERIES)):
                producer.produce("jobs", f"{key}-{number}", key, number % PARTITIONS)
                expected.extend(f"{key}-{number} {count + 1}" for count in range(DELIVERIES[key]))
            assert producer.flush(PROCESS_PATIENCE_S) == 0

        def is_finished() -> bool:
            assert "error" not in output.read_text().lower()
            return len(output.read_text().splitlines()) >= len(expected)

        add_round(0)
        for mode in ("batch_optimized", "record_limit"):
            workers.enter_context(running([*command, bootstrap, "jobs", "workers", mode], output))
        eventually(is_finished, WORK_S)
        add_round(ROUND)
        eventually(is_finished, WORK_S)
        dead = {line.split()[0].encode() for line in expected if line.startswith(DEAD)}
        assert {each.value() for each in first_messages(bootstrap, "dlq.jobs", len(dead))} == dead
        eventually(lambda: total(nodes, "walrus_share_backlog_entries", group="workers", topic="jobs") == 0)
        assert total(nodes, "walrus_share_acknowledged_records_total", type="renew") == 2 * ROUND // len(DELIVERIES)
    assert sorted(output.read_text().splitlines()) == sorted(expected)


def total(nodes: ClusterOfProcesses, name: str, **labels: str) -> float:
    return sum(node.metric(name, **labels) for node in nodes.nodes.values())
