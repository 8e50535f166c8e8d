"""The table's column *rotation*: each client, with its own defaults, on three nodes whose leader moves every 2 s.

A client's *pipe* is a program that only produces its input, or prints what it consumes in a group:
``PROGRAM BOOTSTRAP produce|consume TOPIC CLIENT``. All the judging is done here, in the same way for each.
"""

import asyncio
import os
import signal
import tempfile
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from typing import IO

from interop.compat.programs import CLIENTS, ENVIRONMENT, Client, NotHere, Outcome, Verdict, Workshop, from_file
from interop.compat.scenarios import Missing, new_name, require
from support.processes.clusters import ClusterOfProcesses
from support.processes.patient_nodes import patient_cluster
from support.timing.long_leases import LONG_LEASES

from walrusmq.client import Admin
from walrusmq.metrics.kafka_names import GROUP_GENERATION

COLUMN = "rotation"
#: A busy machine must not look like a failure.
SETTINGS = {**LONG_LEASES, "fsync": "never"}
#: More than there are nodes, so that a client meets its first leader again, in another epoch.
ROTATIONS = 4
ROTATION_S = 2.0
LINES_PER_TICK = 25
TICK_S = 0.1
MAX_PAUSE_S = 1.0
PATIENCE_S = 90.0
#: kcat reads its input in blocks of 1 KB.
LINE_BYTES = 64
#: On learning of a new leader, this consumer fetches there although its fetch at the former one may be under way.
FETCHES_TWICE = "@platformatic/kafka"


def _pipe(client: Client) -> Client:
    """The Java programs have both modes built in."""
    return replace(client, program={"": "pipe.py", "java": client.program}.get(client.toolchain, "pipe"))


PIPES = {
    client.name: client
    for client in (
        *map(_pipe, CLIENTS.values()),
        Client("kafka-go", from_file("go/go.mod", r"segmentio/kafka-go v(\S+)"), "pipe", "go"),
        Client(
            "@platformatic/kafka", from_file("node/package.json", r'"@platformatic/kafka": "(\S+)"'), "pipe", "node"
        ),
        Client(
            "confluent-kafka (2023)", from_file("old_python/build.sh", r"confluent-kafka==(\S+)"), "pipe", "old_python"
        ),
        Client("kafka-python (2020)", from_file("old_python/build.sh", r"kafka-python==(\S+)"), "pipe", "old_python"),
    )
}


class Trial:
    """One client's producer and consumer, on a topic of their own."""

    def __init__(self, name: str, command: list[str], nodes: ClusterOfProcesses) -> None:
        self.longest_pause_s = 0.0
        """Between two records at the consumer, once it had caught up."""
        self._command, self._client = command, name.partition(" (")[0]
        self._nodes = nodes
        self._topic = new_name("rotation")
        self._sent = 0
        self._seen: Counter[int] = Counter()
        self._arrivals_s: list[float] = []
        self._running: dict[str, tuple[asyncio.subprocess.Process, IO[bytes]]] = {}

    async def run(self) -> None:
        """Raises Missing."""
        # As in `walrusmq rollover`, the client must wait longer than the time that its request gives the broker.
        async with Admin(self._nodes.bootstrap, request_timeout_ms=40_000) as admin:
            await admin.create_topic(self._topic, partitions=1)
            async with self._started("produce") as producer, self._started("consume") as consumer:
                feeding = asyncio.create_task(self._feed(producer))
                reading = asyncio.create_task(self._read(consumer))
                try:
                    generation = await self._rotate(admin)
                    feeding.cancel()
                    await self._finish(admin, producer, generation)
                finally:
                    feeding.cancel()
                    reading.cancel()

    async def _rotate(self, admin: Admin) -> float:
        """Returns the group's generation before the first rotation."""
        await self._until(lambda: bool(self._seen), "a first record")
        await self._catch_up()
        generation = await self._generation()
        self._arrivals_s = [time.monotonic()]
        for _ in range(ROTATIONS):
            refusals = await admin.roll_over(self._topic, partitions=[0])
            require(not refusals, f"a rotation was refused: {refusals}")
            await asyncio.sleep(ROTATION_S)
        await self._catch_up()
        self.longest_pause_s = max(later - earlier for earlier, later in pairwise(self._arrivals_s))
        return generation

    async def _finish(self, admin: Admin, producer: asyncio.subprocess.Process, generation: float) -> None:
        assert producer.stdin is not None
        producer.stdin.close()
        await self._until(lambda: producer.returncode == 0, "the producer's end")
        await self._until(lambda: self._sent - 1 in self._seen, "the last record")
        with suppress(Missing):  # a producer that has changed its node may have sent them out of order
            await self._until(lambda: len(self._seen) == self._sent, "all records", 10)
        require(len(self._seen) == self._sent, f"{self._sent - len(self._seen)} of {self._sent} records are lost")
        (stored,) = (await admin.find_offsets(self._topic)).values()
        require(stored == self._sent, f"{stored} records are stored, and {self._sent} were sent")
        repeated = self._seen.total() - self._sent
        require(not repeated or self._client == FETCHES_TWICE, f"{repeated} records came twice")
        require(await self._generation() == generation, "the consumer has joined its group again")

    async def _catch_up(self) -> None:
        number = self._sent
        await self._until(lambda: max(self._seen) >= number, "new records")

    async def _generation(self) -> float:
        """On a busy machine, a scrape may lack the groups of a node that answers late."""
        line, until_s = f'{GROUP_GENERATION.name}{{consumergroup="{self._topic}"}}', time.monotonic() + PATIENCE_S
        while line not in (page := await asyncio.to_thread(self._nodes.nodes[1].page, "/metrics/kafka")):
            require(time.monotonic() < until_s, "the group's generation isn't among the metrics")
            await asyncio.sleep(1)
        return float(page.partition(line)[2].split()[0])

    async def _until(self, condition: Callable[[], bool], what: str, patience_s: float = PATIENCE_S) -> None:
        until_s = time.monotonic() + patience_s
        while not condition():
            for mode, (process, errors) in self._running.items():
                if process.returncode not in (None, 0 if mode == "produce" else None):
                    errors.seek(0)
                    raise Missing(f"{mode} has ended: {' '.join(errors.read().decode().split())[:500]}")
            require(time.monotonic() < until_s, f"not within {patience_s:.0f} s: {what}")
            await asyncio.sleep(TICK_S)

    async def _feed(self, producer: asyncio.subprocess.Process) -> None:
        assert producer.stdin is not None
        while producer.returncode is None:
            numbers = range(self._sent, self._sent + LINES_PER_TICK)
            producer.stdin.write(b"".join(b"%0*d\n" % (LINE_BYTES - 1, number) for number in numbers))
            self._sent += LINES_PER_TICK
            await asyncio.sleep(TICK_S)

    async def _read(self, consumer: asyncio.subprocess.Process) -> None:
        assert consumer.stdout is not None
        async for line in consumer.stdout:
            self._seen[int(line)] += 1
            self._arrivals_s.append(time.monotonic())

    @asynccontextmanager
    async def _started(self, mode: str) -> AsyncIterator[asyncio.subprocess.Process]:
        arguments = self._nodes.nodes[1].bootstrap, mode, self._topic, self._client
        with tempfile.TemporaryFile() as errors:
            pipe = asyncio.subprocess.PIPE
            process = await asyncio.create_subprocess_exec(
                *self._command, *arguments, stdin=pipe, stdout=pipe, stderr=errors, env=ENVIRONMENT, process_group=0
            )
            self._running[mode] = process, errors
            try:
                yield process
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)  # a script may have started the program
                await process.communicate()


def measure_rotation(
    names: Iterable[str], workshop: Workshop, folder: Path, *, at_once: int, judges_pauses: bool
) -> tuple[dict[str, Outcome], dict[str, str]]:
    """The outcome of each client that runs here, and why the others don't. Pauses say little on a busy machine."""
    commands, absent = {}, {}
    for name in names:
        try:
            commands[name] = workshop.command(PIPES[name])
        except NotHere as reason:
            absent[name] = str(reason)

    async def outcome(name: str, nodes: ClusterOfProcesses, limit: asyncio.Semaphore) -> Outcome:
        trial = Trial(name, commands[name], nodes)
        async with limit:
            try:
                await trial.run()
                print(f"{name}: the longest pause was {trial.longest_pause_s:.2f} s", flush=True)
                require(not judges_pauses or trial.longest_pause_s < MAX_PAUSE_S, "a pause of a second or more")
            except Missing as reason:
                print(f"{name}: {reason}", flush=True)
                return Outcome(Verdict.MISSING, str(reason))
        return Outcome(Verdict.PASS, "")

    async def outcomes(nodes: ClusterOfProcesses) -> list[Outcome]:
        limit = asyncio.Semaphore(at_once)
        return await asyncio.gather(*(outcome(name, nodes, limit) for name in commands))

    with patient_cluster(folder, 3, settings=SETTINGS) as nodes:
        found = dict(zip(commands, asyncio.run(outcomes(nodes)), strict=True))
        assert not any("Traceback" in node.log_text() for node in nodes.nodes.values())
    return found, absent
