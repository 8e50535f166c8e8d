"""Each client reads each shape of log: from each boundary, at both isolation levels, directly and through the gateway.

It gets each record once, reaches the end, idles without spinning, and then gets a new record.
"""

import os
import signal
import subprocess
import time
from collections import defaultdict
from contextlib import ExitStack, contextmanager, nullcontext
from dataclasses import replace

import pytest
from interop.compat.log_shapes import ON_KAFKA, SETTINGS, SHAPES, Log
from interop.compat.programs import ENVIRONMENT, NotHere
from interop.compat.rotation import PIPES
from support.external.apache_kafka import running_kafka
from support.processes.broker_process import free_address
from support.waiting import eventually

from walrusmq.blocking import Producer

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

READERS = {
    **{name: client for name, client in PIPES.items() if name not in ("kcat", "@platformatic/kafka")},
    "sarama (2.1)": PIPES["sarama"],
    "walrusmq": replace(PIPES["aiokafka"], name="walrusmq"),
}
#: These hand markers and aborted records to the application, on Kafka too.
SHOW_EVERYTHING = ("kafka-go", "kafka-python (2020)")
WITHOUT_ISOLATION = ("kafka-python (2020)",)
WITHOUT_POSITION = ("franz-go", "sarama", "sarama (2.1)", "kafka-go", "kafkajs")
COMMIT_MARKER = "marker"
PATIENCE_S = 180
IDLE_S = 2
#: No client waits for less than half a second in a fetch, and the gateway's count twice.
MAX_IDLE_FETCHES_PER_S = 4


def starts_of(log):
    """The log's start and end, where segments begin, and the first and last offset of each gap."""
    end = log.end()
    edges = {offset + step for offset in log.values for step in (-1, 1)} - log.values.keys()
    return sorted(offset for offset in {0, end - 1, end, *log.boundaries, *edges} if 0 <= offset <= end)


def expected_of(log, client, isolation):
    """The records that a client must get from offset 0 on, and the position that it must reach."""
    end = log.end(isolation)
    records = {offset: value.hex() for offset, value in log.values.items() if offset < end}
    if client in SHOW_EVERYTHING:
        records |= {offset: COMMIT_MARKER for offset in log.markers if offset < end}
    elif isolation == "read_committed":
        records = {offset: value for offset, value in records.items() if offset not in log.aborted}
    return sorted(records.items()), end


class Followers:
    """One process of a client, with a consumer for each cursor."""

    def __init__(self, client, logs, folder):
        self.client = client
        self.logs = {log.topic: log for log in logs}
        self.isolations = ["read_uncommitted"] + ["read_committed"] * (client not in WITHOUT_ISOLATION)
        self.cursors = [
            (log.topic, start, each) for log in logs for start in starts_of(log) for each in self.isolations
        ]
        folder.mkdir()
        self._output = folder / "output"
        self._errors = folder / "errors"

    @contextmanager
    def running(self, program, bootstrap):
        cursors = ",".join(":".join(map(str, cursor)) for cursor in self.cursors)
        with self._output.open("wb") as output, self._errors.open("wb") as errors:
            self._process = subprocess.Popen(
                [*program, bootstrap, "follow", cursors, self.client.partition(" (")[0]],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=errors,
                env=ENVIRONMENT | {"PIPE_OPTIONS": self.client},
                process_group=0,
            )
        try:
            yield self
        finally:
            if self._process.poll() is None:
                os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait()

    def expected(self):
        return {
            (topic, isolation): expected_of(log, self.client, isolation)
            for topic, log in self.logs.items()
            for isolation in self.isolations
        }

    def differences(self, expected):
        """What each cursor has got, if that isn't what it should have."""
        assert self._process.poll() is None, self._errors.read_text()[-3000:]
        records, positions = defaultdict(list), {}
        for line in self._output.read_text().split("\n")[:-1]:
            name, offset, value = line.split(" ")
            if offset == "at":
                positions[name] = int(value)
            else:
                is_marker = int(offset) in self.logs[name.split(":")[0]].markers
                records[name].append((int(offset), COMMIT_MARKER if is_marker else value))

        found = {}
        for topic, start, isolation in self.cursors:
            name = f"{topic}:{start}:{isolation}"
            all_records, end = expected[topic, isolation]
            if records[name] != [each for each in all_records if each[0] >= start]:
                found[name] = f"has got the offsets {[offset for offset, _ in records[name][:30]]}"
            elif self.client not in WITHOUT_POSITION and start < end and positions.get(name) != end:
                found[name] = f"is at {positions.get(name)}, and not at {end}"
        return found

    def wait_for_everything(self, expected):
        give_up_s = time.monotonic() + PATIENCE_S
        while (found := self.differences(expected)) and time.monotonic() < give_up_s:
            time.sleep(0.3)
        assert found == {}


def add_a_record(log):
    if log.open_producer:
        marker = log.end()
        log.open_producer.commit_transaction()
        log.open_producer.close()
        log.markers.add(marker)
        eventually(lambda: log.end() > marker)
    with Producer(log.bootstrap) as producer:
        log.send(producer, "new")


def read_everything(client, workshop, folder, shapes, bootstraps, node=None):
    try:
        program = workshop.command(READERS[client])
    except NotHere as reason:
        pytest.skip(str(reason))

    logs = [Log(f"{name}.{folder.name}", bootstraps()[0], node) for name in SHAPES if name in shapes]
    for log in logs:
        SHAPES[log.topic.partition(".")[0]](log)

    # Hundreds of consumers keep the node busy, so it is asked for the logs' ends as seldom as possible.
    addresses = bootstraps()
    routes = [Followers(client, logs, folder / f"route-{number}") for number in range(len(addresses))]
    expected = routes[0].expected()

    with ExitStack() as stack:
        for followers, bootstrap in zip(routes, addresses, strict=True):
            stack.enter_context(followers.running(program, bootstrap))
        for followers in routes:
            followers.wait_for_everything(expected)

        if node:
            began_s, before = time.monotonic(), node.metric("walrus_requests_total", api="Fetch")
            time.sleep(IDLE_S)
            fetches = node.metric("walrus_requests_total", api="Fetch") - before
            consumers = sum(len(followers.cursors) for followers in routes)
            assert fetches / (time.monotonic() - began_s) <= MAX_IDLE_FETCHES_PER_S * consumers

        for log in logs:
            add_a_record(log)
        expected = routes[0].expected()
        for followers in routes:
            followers.wait_for_everything(expected)


TRAPS = ("restored", "compacted", "copied")


@pytest.mark.parametrize(
    ("client", "shapes"),
    [
        *(pytest.param(client, TRAPS, id=f"{client}-traps") for client in ("kafka-go", "kafkajs")),
        # All shapes need nearly 500 consumers. They saturate a node that shares its core, and then even a spinning
        # client stays below `MAX_IDLE_FETCHES_PER_S`.
        *(pytest.param(client, SHAPES, id=f"{client}-all", marks=pytest.mark.alone) for client in READERS),
    ],
)
def test_a_client_reads_each_record_once_then_idles_and_gets_a_new_one(
    client, shapes, workshop, start_broker, tmp_path
):
    node = start_broker({**SETTINGS, "gateway.listen": free_address()})
    read_everything(client, workshop, tmp_path, shapes, lambda: [node.bootstrap, node.gateway], node)


@pytest.fixture(scope="module")
def kafka(tmp_path_factory):
    properties = "log.cleaner.backoff.ms=100\ntransaction.state.log.num.partitions=1\n"
    with running_kafka(tmp_path_factory.mktemp("kafka"), properties) as bootstrap:
        yield bootstrap


@pytest.mark.soak
@pytest.mark.parametrize("shape", ON_KAFKA)
@pytest.mark.parametrize("client", READERS)
def test_kafka_gives_each_client_the_same(client, shape, workshop, kafka, tmp_path_factory):
    """Only kafka-go fails there: Kafka sends the empty batches of several producers in a row."""
    is_trapped = client == "kafka-go" and shape != "transactions"
    with pytest.raises(AssertionError, match="markRead: negative count") if is_trapped else nullcontext():
        read_everything(client, workshop, tmp_path_factory.mktemp("on-kafka"), [shape], lambda: [kafka])
