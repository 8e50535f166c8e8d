"""Consumers read in their own rack, and get each committed record once, while leaders move and their replica dies."""

import asyncio
import os
import signal
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path

import pytest
from interop.compat.programs import ENVIRONMENT, Client, NotHere, Workshop
from interop.compat.rotation import PATIENCE_S, PIPES, SETTINGS
from support.processes.clusters import ClusterOfProcesses
from support.processes.patient_nodes import patient_cluster

from walrusmq.client import Admin, Producer
from walrusmq.metrics.catalogue import BYTES_FETCHED
from walrusmq.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic

pytestmark = [pytest.mark.slow, pytest.mark.timeout(800)]

READERS = PIPES | {"walrusmq": Client("walrusmq", str, "pipe.py")}
SOAKED = ("Java", "confluent-kafka", "franz-go", "sarama", "aiokafka", "walrusmq")
RACKS = "abc"
"""The consumers are in ``b``."""
PARTITIONS = 2
RECORDS_PER_TRANSACTION = 10
MAX_OTHER_SHARE = 0.05


class Trial:
    """Writes the same numbers to a topic for each consumer."""

    def __init__(self, nodes: ClusterOfProcesses, producer: Producer, topics: list[str]) -> None:
        self.seen: dict[str, Counter[int]] = {topic: Counter() for topic in topics}
        self.sent = 0
        self._nodes = nodes
        self._producer = producer
        self._change = asyncio.Event()

    @asynccontextmanager
    async def consuming(self, command: list[str], topic: str) -> AsyncIterator[None]:
        """Run the client that the topic is named after."""
        process = await asyncio.create_subprocess_exec(
            *command,
            *(self._nodes.nodes[1].bootstrap, "consume", topic, topic),
            stdout=asyncio.subprocess.PIPE,
            env=ENVIRONMENT | {"PIPE_OPTIONS": "rack commits"},
            process_group=0,
        )
        reading = asyncio.create_task(self._read(process, topic))
        try:
            yield
        finally:
            reading.cancel()
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)  # a script may have started the program
            await process.wait()

    async def _read(self, process: asyncio.subprocess.Process, topic: str) -> None:
        assert process.stdout is not None
        async for line in process.stdout:
            self.seen[topic][int(line)] += 1
            self._change.set()

    async def write(self) -> None:
        """Abort a transaction of negative numbers, and commit one with the next numbers."""
        numbers = range(self.sent, self.sent + RECORDS_PER_TRANSACTION)
        with suppress(InterruptedError):
            async with self._producer.transaction():
                await self._send([-1 - number for number in numbers])
                raise InterruptedError

        async with self._producer.transaction():
            await self._send(list(numbers))
        self.sent = numbers.stop

    async def _send(self, numbers: list[int]) -> None:
        for topic in self.seen:
            for number in numbers:
                await self._producer.enqueue(topic, b"%d" % number, partition=number % PARTITIONS)
        await self._producer.flush()

    async def catch_up(self) -> None:
        """Wait until each consumer has as many records as were committed."""
        with suppress(TimeoutError):
            async with asyncio.timeout(PATIENCE_S):
                while any(len(seen) < self.sent for seen in self.seen.values()):
                    await self._change.wait()
                    self._change.clear()

        expected = Counter(range(self.sent))
        assert self.seen == dict.fromkeys(self.seen, expected)

    def count_fetched(self) -> Counter[str]:
        """The bytes that the running nodes have sent to consumers in the same and in other racks."""
        running = [node for node in self._nodes.nodes.values() if node.is_up]
        kinds = "same", "other"
        return Counter(
            {kind: sum(node.metric(BYTES_FETCHED.name, consumer_rack=kind) for node in running) for kind in kinds}
        )

    async def settle_in_rack(self) -> None:
        """Write until a whole transaction is read in the consumers' rack."""
        async with asyncio.timeout(PATIENCE_S):
            while True:
                before = self.count_fetched()
                await self.write()
                await self.catch_up()
                if set(self.count_fetched() - before) == {"same"}:
                    return


async def rotate(admin: Admin, topics: list[str]) -> None:
    for topic in topics:
        refusals = await admin.roll_over(topic)
        assert not refusals


async def find_replica_in_rack(admin: Admin, topic: str) -> int:
    response = await admin.ask(MetadataRequest(topics=[MetadataRequestTopic(name=topic)]))
    in_rack = {broker.node_id for broker in response.brokers if broker.rack == "b"}
    (node_id,) = in_rack.intersection(response.topics[0].partitions[0].replica_nodes)
    return node_id


async def run_trial(nodes: ClusterOfProcesses, commands: dict[str, list[str]], rotations: int) -> None:
    topics = list(commands)
    async with AsyncExitStack() as stack:
        admin = await stack.enter_async_context(Admin(nodes.bootstrap, request_timeout_ms=40_000))
        for topic in topics:
            await admin.create_topic(topic, partitions=PARTITIONS)
        producer = await stack.enter_async_context(Producer(nodes.bootstrap, transactional_id="writer"))
        trial = Trial(nodes, producer, topics)

        # The consumers begin with a backlog, in segments of other nodes.
        for _ in range(2):
            await trial.write()
            await rotate(admin, topics)
        for topic, command in commands.items():
            await stack.enter_async_context(trial.consuming(command, topic))

        for _ in range(rotations):
            await trial.write()
            await rotate(admin, topics)
            await trial.write()
            await trial.catch_up()
        fetched = trial.count_fetched()
        print(f"{topics} on {len(nodes.nodes)} nodes have fetched {dict(fetched)}")
        assert fetched["other"] < MAX_OTHER_SHARE * fetched["same"] / len(topics)

        replica = nodes.nodes[await find_replica_in_rack(admin, topics[0])]
        await trial.write()
        replica.kill()
        await trial.write()
        await trial.catch_up()

        await asyncio.to_thread(replica.start)
        await trial.settle_in_rack()


@pytest.mark.parametrize(
    ("names", "size", "rotations"),
    [
        pytest.param(["confluent-kafka", "walrusmq"], 3, 2, id="quick"),
        *(
            pytest.param([name], size, 7, id=f"{name}-{size}", marks=pytest.mark.soak)
            for name in SOAKED
            for size in (3, 6)
        ),
    ],
)
def test_consumers_read_each_record_once_in_their_rack_through_rotations_and_the_kill_of_their_replica(
    workshop: Workshop, tmp_path: Path, names: list[str], size: int, rotations: int
) -> None:
    try:
        commands = {name: workshop.command(READERS[name]) for name in names}
    except NotHere as reason:
        pytest.skip(str(reason))

    few_shards = {"offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1}
    with patient_cluster(tmp_path, 0, SETTINGS | few_shards | {"replica.rejoin.ms": 200}) as nodes:
        for place in range(size):
            nodes.add({"broker.rack": RACKS[place % len(RACKS)]})
        asyncio.run(run_trial(nodes, commands, rotations))
        assert not any("Traceback" in node.log_text() for node in nodes.nodes.values())
