"""Stock clients follow a reset of their running group, also while its coordinator is killed."""

import subprocess
import sys
import threading
import time
from collections import Counter
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from interop.test_exactly_once import command_of
from support.processes.clusters import cluster
from support.waiting import eventually
from support.wire.group_members import join_request
from support.wire.raw_client import RawClient

from walrusmq.blocking import Admin, Consumer, Producer
from walrusmq.broker.handlers.steps.removed_members import PLAIN_ASSIGNORS
from walrusmq.client import BrokerError, TopicPartition
from walrusmq.protocol.messages.join_group import JoinGroupRequestProtocol
from walrusmq.testing import Broker

WORKER = [sys.executable, str(Path(__file__).with_name("group_worker.py"))]
SETTINGS = {
    "offsets.topic.num.partitions": 3,
    "transaction.state.log.num.partitions": 3,
    "group.consumer.heartbeat.interval.ms": 1000,
    "group.consumer.min.heartbeat.interval.ms": 1000,
}
PARTITIONS = 2
PATIENCE_S = 90
VARIANTS = {
    "confluent_kafka": (
        "", "manual", "cooperative", "static", "cooperative static manual", "transactional", "transactional static",
        "consumer", "consumer manual", "consumer static", "consumer transactional",
    ),
    "kafka_python": ("", "manual", "cooperative", "static"),
    "aiokafka": ("", "manual", "static"),
    "java": (
        "", "cooperative manual", "static", "cooperative static", "transactional",
        "consumer", "consumer static manual", "consumer transactional",
    ),
    "walrusmq": ("", "static manual", "transactional", "consumer", "consumer static", "consumer transactional"),
}  # fmt: skip
ALL = [f"{library} {options}".strip() for library, variants in VARIANTS.items() for options in variants]


class Workers:
    """The members of a group that reads the topic of the same name, and what they have handled."""

    def __init__(self, bootstrap: str, admin: Admin, producer: Producer, folder: Path, name: str) -> None:
        self.bootstrap, self.admin, self.name, self.sent = bootstrap, admin, name, 0
        self.processes: dict[str, subprocess.Popen] = {}
        self._producer, self._folder = producer, folder
        for topic in (name, f"{name}-out"):
            admin.create_topic(topic, partitions=PARTITIONS)

        # Without offsets, librdkafka may jump to the start half a second after a rebalance: see compatibility.md.
        admin.reset_group(name, "earliest", name)

    def start(self, member: str, command: list[str], kind: str) -> None:
        with (self._folder / "handled").open("ab") as out, (self._folder / "errors").open("ab") as errors:
            words = [*command, self.bootstrap, self.name, self.name, member, *kind.split()]
            self.processes[member] = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=out, stderr=errors)

    def send(self, count: int) -> None:
        for number in range(self.sent, self.sent + count):
            for partition in range(PARTITIONS):
                self._producer.send(self.name, b"%d %d" % (partition, number), partition=partition)
        self.sent += count

    def handled(self) -> Counter[tuple[int, ...]]:
        return Counter(tuple(map(int, line.split())) for line in (self._folder / "handled").read_text().splitlines())

    def until(self, condition) -> None:
        def holds() -> bool:
            errors = (self._folder / "errors").read_text()[-3000:]
            assert all(each.poll() is None for each in self.processes.values()), errors
            return condition()

        eventually(holds, PATIENCE_S)

    def are_settled(self) -> bool:
        try:
            group = self.admin.describe_group(self.name)
        except BrokerError:
            return False
        return group.state == "Stable" and sum(bool(each.partitions) for each in group.members) == len(self.processes)

    def are_done(self) -> bool:
        return list(self.admin.group_offsets(self.name).values()) == [self.sent] * PARTITIONS


@contextmanager
def workers_of(bootstrap: str, folder: Path, name: str):
    with Admin(bootstrap, request_timeout_ms=60_000) as admin, Producer(bootstrap) as producer:
        workers = Workers(bootstrap, admin, producer, folder, name)
        try:
            yield workers
        finally:
            for process in workers.processes.values():
                process.kill()
                process.wait()


def begin(workers: Workers, kinds: list[str], request: pytest.FixtureRequest) -> None:
    for number, kind in enumerate(kinds):
        is_java = kind.startswith("java")
        workers.start(
            f"m{number}", command_of(request.getfixturevalue("workshop"), "worker") if is_java else WORKER, kind
        )
    workers.until(workers.are_settled)
    workers.send(5)
    workers.until(workers.are_done)


def rewind(workers: Workers, during=lambda: None, after=lambda: None) -> None:
    """Rewind partition 0, and give the members records to commit before they find out."""
    before, sent = workers.handled(), workers.sent
    during()
    workers.admin.reset_group(workers.name, {TopicPartition(workers.name, 0): 2}, live=True)
    workers.send(1)
    after()
    workers.send(1)
    workers.until(lambda: all(workers.handled()[0, offset] > before[0, offset] for offset in range(2, sent)))
    workers.until(workers.are_settled)
    workers.until(workers.are_done)
    handled = workers.handled()
    assert handled.keys() == {(index, offset) for index in range(PARTITIONS) for offset in range(workers.sent)}
    assert all(handled[each] == before[each] for each in before if each[0] or each[1] < 2)


def check_outputs(workers: Workers) -> None:
    """The partition that wasn't reset is still processed exactly once."""
    with Consumer(workers.bootstrap, f"{workers.name}-out") as reader:
        values = sorted(record.value for record in reader.read(until="end") if record.value.startswith(b"1"))
    assert values == sorted(b"1 %d" % number for number in range(workers.sent))


@pytest.mark.slow
def test_members_of_two_libraries_read_the_records_again(start_broker, tmp_path, request) -> None:
    with workers_of(start_broker(SETTINGS).bootstrap, tmp_path, "g") as workers:
        begin(workers, ["aiokafka", "confluent_kafka static"], request)
        rewind(workers)


@pytest.mark.slow
def test_aiokafkas_transactions_are_refused_because_they_name_no_member(start_broker, tmp_path, request) -> None:
    with workers_of(start_broker(SETTINGS).bootstrap, tmp_path, "g") as workers:
        begin(workers, ["aiokafka transactional"], request)
        with pytest.raises(BrokerError, match=r"client m0 commits in transactions without naming its member.* m0-"):
            workers.admin.reset_group("g", "earliest", "g", live=True)


@pytest.mark.soak
@pytest.mark.parametrize("kind", [each for each in ALL if "manual" in each and "cooperative" in each])
def test_a_worker_that_keeps_its_partitions_repeats_a_refused_commit(tmp_path, request, kind) -> None:
    """The other tests rely on this, when they wait for the last offsets."""
    with Broker() as broker, workers_of(broker.bootstrap_servers, tmp_path, "g") as workers:
        begin(workers, [kind], request)

        with broker.fail("OffsetCommit", error="REBALANCE_IN_PROGRESS", times=None) as fault:
            workers.send(1)
            workers.until(lambda: fault.used > PARTITIONS)
        workers.until(workers.are_done)


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with cluster(tmp_path_factory.mktemp("nodes"), 3, settings=SETTINGS) as running:
        eventually(lambda: running.voters(1) == set(running.nodes))
        yield running
        assert not any("Traceback" in node.log_text() for node in running.nodes.values())


@pytest.mark.soak
@pytest.mark.timeout(400)
@pytest.mark.parametrize("kind", ALL)
def test_each_client_follows_a_reset_while_the_coordinator_is_killed(nodes, tmp_path, request, kind) -> None:
    @contextmanager
    def coordinator():
        eventually(lambda: all(len(each.in_sync) == 3 for each in workers.admin.describe_topics(*topics)[0].partitions))
        node = nodes.nodes[workers.admin.describe_group(workers.name).coordinator]
        try:
            yield node
        finally:
            if node.is_up:
                node.kill()
            node.start()

    with workers_of(nodes.bootstrap, tmp_path, kind.replace(" ", "-")) as workers:
        topics = ["__consumer_offsets"]
        begin(workers, [kind] * 2, request)
        rewind(workers)
        with coordinator() as node:
            rewind(workers, after=node.kill)
        with coordinator() as node, ExitStack() as stack:
            killing = threading.Timer(0.01, node.kill)
            stack.callback(killing.join)
            rewind(workers, during=killing.start)
        if "transactional" in kind:
            check_outputs(workers)


@pytest.mark.soak
@pytest.mark.timeout(400)
@pytest.mark.parametrize("kind", [each for each in ALL if "consumer" not in each and "transactional" not in each])
def test_each_classic_client_follows_a_reset_in_the_middle_of_a_rebalance(start_broker, tmp_path, request, kind):
    def begin_rebalance() -> None:
        """A member that has its id, but doesn't join with it, keeps the others waiting."""
        protocols = [JoinGroupRequestProtocol(name=name, metadata=b"") for name in PLAIN_ASSIGNORS]
        joining = join_request("g", protocols=protocols, session_timeout_ms=60_000)
        with RawClient(workers.bootstrap) as client:
            assert client.ask(joining, 9).member_id
        workers.start("m1", workers.processes["m0"].args[: -4 - len(kind.split())], kind)
        workers.until(lambda: workers.admin.describe_group("g").state == "PreparingRebalance")
        time.sleep(2)  # two heartbeats: nothing shows whether the first member has rejoined

    with workers_of(start_broker(SETTINGS).bootstrap, tmp_path, "g") as workers:
        begin(workers, [kind], request)
        begin_rebalance()
        workers.admin.reset_group("g", {TopicPartition("g", each): 2 for each in range(PARTITIONS)}, live=True)
        again = [(index, offset) for index in range(PARTITIONS) for offset in range(2, workers.sent)]
        workers.until(lambda: all(workers.handled()[each] > 1 for each in again))
        workers.until(workers.are_settled)
        workers.until(workers.are_done)
