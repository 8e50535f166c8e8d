"""Clients report a killed, paused or cut-off broker process, and lose nothing."""

import asyncio
import contextlib
import itertools
import os
import signal
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import pytest
from support.processes.broker_process import BrokerProcess, installed_command
from support.waiting import until

from walrusmq.client import Consumer, Producer, Record

pytestmark = pytest.mark.slow

FAULTS = ("kill", "pause", "cut")
TIMEOUT_MS = 6000
SHOWS_S = 5
STALL_S = 10
"""What a busy machine may add. With it, the limit is still far below the default timeouts of 30 s."""


class Victim:
    """A broker behind a cable that can be cut."""

    def __init__(self, fault: str) -> None:
        self.fault = fault
        self._cuts = 0
        self._is_cut = False
        self._ends: list[asyncio.StreamWriter] = []

    @contextlib.asynccontextmanager
    async def running(self, folder: Path) -> AsyncIterator[Victim]:
        cable = await asyncio.start_server(self._connect, "127.0.0.1", 0)
        address = "{}:{}".format(*cable.sockets[0].getsockname())
        settings = {"advertised.listener": address} if self.fault == "cut" else {}
        command = installed_command()  # `fail` can only wait for a child of this process
        self._broker = BrokerProcess(
            folder / self.fault,
            {**settings, "offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1},
            command,
        )
        await asyncio.to_thread(self._broker.start)
        self.address = address if self.fault == "cut" else self._broker.bootstrap
        try:
            async with Consumer(self.address, "t", group="first"):  # triggers the one-time setup
                pass
            yield self
        finally:
            cable.close()
            for end in self._ends:
                end.transport.abort()
            if self._broker.is_up:
                self._broker.kill()

    async def _connect(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        async def carry(source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
            """A connection that was cut stays dead, and neither end is told."""
            while (data := await source.read(1 << 16)) and not self._is_cut and self._cuts == cuts:
                sink.write(data)

        cuts = self._cuts
        with contextlib.suppress(ConnectionError, asyncio.CancelledError):
            far_reader, far_writer = await asyncio.open_connection(*self._broker.bootstrap.split(":"))
            self._ends += writer, far_writer
            await asyncio.gather(carry(reader, far_writer), carry(far_reader, writer))

    def fail(self) -> None:
        if self.fault == "kill":
            self._broker.kill()
        elif self.fault == "pause":
            os.kill(self._broker.pid, signal.SIGSTOP)
            os.waitpid(self._broker.pid, os.WUNTRACED)
        else:
            self._cuts, self._is_cut = self._cuts + 1, True

    async def heal(self) -> None:
        if self.fault == "kill":
            await asyncio.to_thread(self._broker.start)
        os.kill(self._broker.pid, signal.SIGCONT)
        self._is_cut = False


async def under_each_fault(folder: Path, trial: Callable[[Victim], Awaitable[None]]) -> None:
    """Run the trial under all faults concurrently, since it mostly waits."""

    async def run(fault: str) -> None:
        async with Victim(fault).running(folder) as victim:
            await trial(victim)

    async with asyncio.TaskGroup() as trials:
        for fault in FAULTS:
            trials.create_task(run(fault))


async def test_an_outage_is_logged_promptly_and_loses_nothing(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    async def trial(victim: Victim) -> None:
        sent, looped, processed = [], set(), set()

        async def send() -> None:
            for number in itertools.count():
                sent.append(producer.send_nowait("t", b"%d" % number, key=b"%d" % (number % 7)))
                await asyncio.sleep(0.01)

        async def loop() -> None:
            async for record in looping:
                looped.add(int(record.value))

        async def handle(record: Record) -> None:
            await asyncio.sleep(0.001)
            processed.add(int(record.value))

        how = {"request_timeout_ms": TIMEOUT_MS, "auto_commit_interval_ms": 0, "heartbeat_interval_ms": 200}
        async with (
            Producer(victim.address, request_timeout_ms=TIMEOUT_MS - 2000, delivery_timeout_ms=90_000) as producer,
            Consumer(victim.address, "t", group="loop", **how) as looping,
            Consumer(victim.address, "t", group="process", **how) as processing,
            asyncio.TaskGroup() as tasks,
        ):
            sending, *readers = map(tasks.create_task, (send(), loop(), processing.process(handle, concurrency=8)))
            await until(lambda: len(looped & processed) > 20)
            victim.fail()
            async with asyncio.timeout(SHOWS_S + STALL_S):
                await until(lambda: victim.address in caplog.text)
            await victim.heal()
            sending.cancel()
            numbers = list(range(len(sent)))
            assert [(await each).offset for each in sent] == numbers
            await until(lambda: looped == processed == set(numbers))
            for reader in readers:
                reader.cancel()
        async with Consumer(victim.address, "t") as consumer:
            assert [int(record.value) async for record in consumer.read(until="end")] == numbers

    await under_each_fault(tmp_path, trial)


async def test_memory_is_bounded_without_acks_too(tmp_path: Path) -> None:
    async def flood() -> None:
        for _ in range(200):
            await producer.enqueue("t", bytes(500_000))

    async with (
        Victim("pause").running(tmp_path) as victim,
        Producer(victim.address, acks=0, compression_type=None, max_buffer_bytes=1 << 20) as producer,
    ):
        await producer.send("t", b"x")
        victim.fail()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(flood(), 1)
        await victim.heal()
