"""Each client method against a killed, paused or cut-off broker: it returns in time, and nothing is lost."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import itertools
import os
import signal
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
from support.broker_process import BrokerProcess, installed_command
from support.waiting import until

from walrusmq import Acl, AclFilter
from walrusmq.client import Admin, ClientError, Consumer, Producer, Record, TopicPartition
from walrusmq.client.share_consumer import ShareConsumer
from walrusmq.protocol.messages.metadata import MetadataRequest

pytestmark = pytest.mark.slow

FAULTS = ("kill", "pause", "cut")
TIMEOUT_MS = 6000
BOUND_S = TIMEOUT_MS / 1000 + 1
"""What the docs promise for these settings. A reader needs one request to notice, and then gives up after 0.5 s."""
SHOWS_S = 5
STALL_S = 10
"""What a busy machine may add. With it, both limits are still far below the default timeouts of 30 s."""
WHERE = TopicPartition("t", 0)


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


async def overfill(producer: Producer) -> None:
    first = await producer.enqueue("t", bytes(2000))
    await producer.enqueue("t", b"waits for room")
    await first


async def with_a_record(producer: Producer, then: Callable[[], Awaitable[None]]) -> None:
    producer.send_nowait("t", b"x")
    await then()


async def write_in_a_transaction(producer: Producer) -> None:
    async with producer.transaction():
        await producer.enqueue("t", b"x")


CALLS: dict[type, dict[str, Callable[[Any], Awaitable[object]]]] = {
    Producer: {
        "start": Producer.start,
        "send": lambda producer: producer.send("t", b"x"),
        "send_nowait": lambda producer: producer.send_nowait("unknown", b"x"),
        "enqueue": overfill,
        "flush": lambda producer: with_a_record(producer, producer.flush),
        "close": lambda producer: with_a_record(producer, producer.close),
        "transaction": write_in_a_transaction,
        "commit_transaction": Producer.commit_transaction,
        "abort_transaction": Producer.abort_transaction,
        "send_offsets_to_transaction": lambda producer: producer.send_offsets_to_transaction({WHERE: 1}, "g"),
    },
    Consumer: {
        "start": Consumer.start,
        "__aiter__": lambda consumer: anext(aiter(consumer)),
        "read": lambda consumer: anext(consumer.read(until="end")),
        "batches": lambda consumer: anext(consumer.batches()),
        "getone": Consumer.getone,
        "getmany": lambda consumer: consumer.getmany(timeout_ms=1_000_000),
        "process": lambda consumer: consumer.process(lambda _: asyncio.sleep(0)),
        "assign": lambda consumer: consumer.assign([TopicPartition("other", 0)]),
        "seek_to": lambda consumer: consumer.seek_to(1000),
        "seek_to_beginning": Consumer.seek_to_beginning,
        "seek_to_end": Consumer.seek_to_end,
        "beginning_offsets": lambda consumer: consumer.beginning_offsets([WHERE]),
        "end_offsets": lambda consumer: consumer.end_offsets([WHERE]),
        "commit": Consumer.commit,
        "committed": lambda consumer: consumer.committed(WHERE),
        "lag": Consumer.lag,
        "close": Consumer.close,
    },
    Admin: {
        **{name: getattr(Admin, name) for name in ("start", "list_topics", "list_groups", "describe_cluster", "close")},
        **{
            name: lambda admin, name=name: getattr(admin, name)("t")
            for name in (
                *("create_topic", "delete_topic", "describe_topics", "describe_configs", "describe_segments"),
                *("find_offsets", "describe_group", "group_offsets", "delete_group"),
                *("describe_transaction", "abort_transaction", "delete_user"),
                *("share_group_offsets", "describe_group_configs"),
            )
        },
        **{name: getattr(Admin, name) for name in ("list_transactions", "list_users", "list_acls", "list_quotas")},
        "list_group_protocols": Admin.list_group_protocols,
        "count_records": lambda admin: admin.count_records({WHERE: (0, 1)}),
        "find_last": lambda admin: admin.find_last({WHERE: (0, 1)}, 1),
        "set_user": lambda admin: admin.set_user("ada", "secret"),
        "create_acls": lambda admin: admin.create_acls(Acl.producer("ada", topic="t")),
        "delete_acls": lambda admin: admin.delete_acls([AclFilter()]),
        "alter_quotas": lambda admin: admin.alter_quotas({"producer_byte_rate": 1}, user="ada"),
        "ask": lambda admin: admin.ask(MetadataRequest(), leader=WHERE),
        "add_partitions": lambda admin: admin.add_partitions("t", 2),
        "alter_configs": lambda admin: admin.alter_configs("t", {"retention.ms": None}),
        "alter_replicas": lambda admin: admin.alter_replicas("t", "auto"),
        "reset_group": lambda admin: admin.reset_group("g", "earliest", "t"),
        "reset_share_group": lambda admin: admin.reset_share_group("g", "earliest", "t"),
        "delete_share_group_offsets": lambda admin: admin.delete_share_group_offsets("g", "t"),
        "alter_group_configs": lambda admin: admin.alter_group_configs("g", {"share.delivery.count.limit": None}),
    },
    ShareConsumer: {
        **{name: getattr(ShareConsumer, name) for name in ("start", "getone", "commit", "close")},
        "__aiter__": lambda consumer: anext(aiter(consumer)),
        "batches": lambda consumer: anext(consumer.batches()),
        "getmany": lambda consumer: consumer.getmany(timeout_ms=1_000_000),
        "process": lambda consumer: consumer.process(lambda _: asyncio.sleep(0)),
    },
}
LOCAL = {"assignment", "position", "seek", "pause", "paused", "resume", "begin_transaction"}
LOCAL |= {"accept", "release", "put_back", "stop_processing", "reject", "renew"}
"""These don't talk to a broker, unless it is to finish an earlier call."""
SUCCEED = {(Consumer, "close"), (Admin, "close"), (Producer, "abort_transaction")}
SUCCEED |= {(ShareConsumer, "commit"), (ShareConsumer, "close")}  # they have nothing to acknowledge


@pytest.mark.parametrize("kind", CALLS)
def test_no_method_is_left_out(kind: type) -> None:
    methods = {each.__name__ for name, each in inspect.getmembers(kind, inspect.isfunction) if not name.startswith("_")}
    assert methods - LOCAL <= CALLS[kind].keys()


async def prepared(kind: type, method: str, address: str) -> Any:
    if kind is Producer and "transaction" in method:
        how = {"delivery_timeout_ms": TIMEOUT_MS // 2, "request_timeout_ms": TIMEOUT_MS // 2}  # records, then the end
        await (client := Producer(address, transactional_id=method, **how)).start()
        if method != "transaction":
            await client.begin_transaction()
            await client.send("in-transactions", b"x")
        return client
    if kind is Producer:
        client = Producer(address, delivery_timeout_ms=TIMEOUT_MS, max_buffer_bytes=1000)
    elif kind is Consumer:
        how = {"group": None if method == "assign" else method, "auto_offset_reset": "latest"}
        client = Consumer(address, "t", request_timeout_ms=TIMEOUT_MS, unreachable_timeout_ms=500, **how)
    elif kind is ShareConsumer:
        how = {"request_timeout_ms": TIMEOUT_MS, "unreachable_timeout_ms": 500}
        client = ShareConsumer(address, "t", group=f"queue-{method}", **how)
    else:
        client = Admin(address, request_timeout_ms=TIMEOUT_MS)
    if method != "start":
        await client.start()
        if kind is Producer:
            await client.send("t", b"x")
    return client


async def test_each_method_raises_within_its_bound(tmp_path: Path) -> None:
    async def trial(victim: Victim) -> None:
        async def check(kind: type, method: str) -> None:
            client, began, outcome = clients[kind, method], time.monotonic(), None
            try:
                await CALLS[kind][method](client)
            except ClientError as error:
                outcome = error
            took_s = time.monotonic() - began
            print(story := f"{victim.fault}: {kind.__name__}.{method} took {took_s:.1f} s: {outcome!r}")
            assert took_s < BOUND_S + STALL_S, story
            assert (outcome is None) == ((kind, method) in SUCCEED), story
            with contextlib.suppress(TimeoutError, ClientError):
                await asyncio.wait_for(client.close(), 0.1)

        clients = {(kind, name): await prepared(kind, name, victim.address) for kind in CALLS for name in CALLS[kind]}
        victim.fail()
        await asyncio.gather(*(check(*each) for each in clients))

    await under_each_fault(tmp_path, trial)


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
