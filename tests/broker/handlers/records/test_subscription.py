"""What a node keeps between a consumer's fetches saves work, and never changes or delays an answer."""

import asyncio
import copy
from collections.abc import AsyncIterator
from itertools import groupby
from pathlib import Path
from random import Random
from typing import Any

import pytest
from support.disks.crash_disk import CrashDisk
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce, running_node
from support.nodes.embedded_clusters import known_to_all, leading, put, three_nodes
from support.seeds import seeds
from support.segments.transactional_log import end, write
from support.timing.long_leases import LONG_LEASES
from support.waiting import until
from support.wire import rights
from support.wire.reading import found_in, only_partition

from walrusmq import Acl, Admin
from walrusmq.broker.handlers import fetch as fetch_handler
from walrusmq.broker.handlers.records import fetch_reads, fetch_sessions
from walrusmq.broker.metadata.commands import MoveLogStart
from walrusmq.broker.node import Node
from walrusmq.broker.security.acl_changes import add_acls, remove_acls
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.delete_topics import DeleteTopicsRequest, DeleteTopicState
from walrusmq.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic, ForgottenTopic, PartitionData
from walrusmq.protocol.packed import PackedArray
from walrusmq.runtime.timing import time_slicer
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.lease import Lease
from walrusmq.segments.rollover_reason import RolloverReason

pytestmark = pytest.mark.medium

FOREVER_MS = 200_000
MIB = 1 << 20
TOPICS = "a", "b"
PARTITIONS = 3
ROUNDS = 80
VERSIONS = 12, 16, 4, 18, 11, 7, 13

type Key = tuple[str | bytes, int]
type Answers = dict[Key, PartitionData]


def answers_in(response: Any) -> Answers:
    assert response.error_code == 0
    named = [(topic.topic or topic.topic_id, data) for topic in response.responses for data in topic.partitions]
    answers = {(topic, data.partition_index): data for topic, data in named}
    assert len(answers) == len(named)
    return answers


def name_or_id(topic: str | bytes) -> dict[str, Any]:
    return {"topic" if isinstance(topic, str) else "topic_id": topic}


def as_topics(entries: list[tuple[Key, FetchPartition]]) -> list[FetchTopic]:
    runs = groupby(entries, lambda entry: entry[0][0])
    return [FetchTopic(**name_or_id(topic), partitions=[entry for _, entry in run]) for topic, run in runs]


class Scenario:
    """A consumer that changes its requests at random, on a node whose partitions change at random."""

    def __init__(self, node: Node, wire: Wire, admin: Wire, seed: int) -> None:
        self.node, self.wire, self.admin, self.chance = node, wire, admin, Random(seed)
        self.version = VERSIONS[seed % len(VERSIONS)]
        self.has_session = seed % 2 == 1 and self.version >= 7
        self.session_id = self.epoch = 0
        self.limits = {"isolation_level": self.chance.randrange(2), "max_bytes": MIB}
        self.wanted: dict[Key, FetchPartition] = {}
        self.sent: dict[Key, FetchPartition] = {}
        self.known: Answers = {}
        self.denials: list[Acl] = []

    def any_partition(self) -> Partition:
        return self.node.led.find(self.chance.choice(TOPICS), self.chance.randrange(PARTITIONS), -1)

    def append(self) -> None:
        partition = self.any_partition()
        if partition.log.transactions.open and self.chance.random() < 0.6:
            end(partition, 1, is_commit=self.chance.random() < 0.5)
        elif self.chance.random() < 0.3:
            write(partition, 1, b"in a transaction")
        else:
            partition.append(memoryview(bytearray(batch_of(b"plain"))), self.node.clock.now_ms())

    async def change_node(self) -> None:
        node, partition = self.node, self.any_partition()
        match self.chance.randrange(20):
            case 0 | 1 | 2 | 3 | 4 if self.denials:
                await remove_acls(node.proposer, [self.denials.pop()])
            case 0:
                self.denials.append(Acl.deny(rights.GUEST, "read", topic=partition.topic))
                await add_acls(node.proposer, self.denials)
            case 1:
                await node.rollovers.begin(partition, RolloverReason.MANUAL)
            case 2:
                place = {"topic_id": partition.topic_id, "partition": partition.index}
                await node.proposer.propose(MoveLogStart(**place, log_start_offset=partition.last_stable_offset))
            case 3:
                doomed = DeleteTopicState(name=partition.topic)
                await self.admin.ask(DeleteTopicsRequest(topics=[doomed], timeout_ms=60_000), 6)
                await create_topic(self.admin, partition.topic, PARTITIONS, retention_ms="-1")
            case number if number < 12:
                self.append()

    def change_request(self) -> None:
        chance, partition = self.chance, self.any_partition()
        for key, data in self.known.items():
            if data.error_code and chance.random() < 0.7:
                del self.wanted[key]
            elif data.records and chance.random() < 0.8:
                self.wanted[key].fetch_offset = found_in(data)[-1][0] + 1
        key = partition.topic_id if self.version >= 13 else partition.topic, partition.index
        entry = self.wanted.setdefault(key, at(partition.index, partition.last_stable_offset))
        match chance.randrange(16):
            case 0 if len(self.wanted) > 1:
                del self.wanted[key]
            case 1:
                entry.fetch_offset = chance.randrange(partition.high_watermark + 2)
            case 2:
                entry.current_leader_epoch = partition.leader_epoch + chance.choice([0, 0, 1])
            case 3:
                entry.high_watermark = 0  # a tagged field in version 18
            case 4:
                self.limits["isolation_level"] ^= 1
            case 5 if not self.has_session:  # a session has an order of its own
                self.limits["max_bytes"] = chance.choice([100, MIB, MIB])
            case 6 if not self.has_session:
                self.version = chance.choice([each for each in VERSIONS if (each >= 13) == (self.version >= 13)])
        self.wanted = dict(chance.sample(list(self.wanted.items()), len(self.wanted)))

    def request(self, **how: int) -> FetchRequest:
        entries = list(self.wanted.items())
        request = FetchRequest(**self.limits, **how)
        if self.has_session:
            request.session_id, request.session_epoch = self.session_id, self.epoch
            entries = [(key, entry) for key, entry in entries if self.sent.get(key) != entry]
            gone = [key for key in self.sent if key not in self.wanted]
            request.forgotten_topics_data = [ForgottenTopic(**name_or_id(key[0]), partitions=[key[1]]) for key in gone]
            self.sent = {key: copy.copy(entry) for key, entry in self.wanted.items()}
        if entries and self.chance.random() < 0.1:  # a duplicate, which the later entry overrides
            entries.insert(0, (entries[0][0], at(entries[0][0][1], 999)))
        request.topics = as_topics(entries)
        return request

    async def receive(self) -> Answers:
        response = await self.wire.receive(FetchRequest(), self.version)
        self.session_id, self.epoch = response.session_id, self.epoch + 1
        answers = answers_in(response)
        self.known = {key: answers.get(key) or self.known[key] for key in self.wanted}
        return answers

    async def read_afresh(self) -> Answers:
        """Nothing is kept for a new connection, so it reads every partition."""
        async with await Wire.to(self.node) as wire:
            request = FetchRequest(topics=as_topics(list(self.wanted.items())), **self.limits)
            return answers_in(await wire.ask(request, self.version))

    async def compare(self) -> None:
        while True:
            fresh = await self.read_afresh()
            self.wire.send(self.request(), self.version)
            answers = await self.receive()
            if fresh == await self.read_afresh():  # otherwise, a pending read has finished in between
                break
        assert self.has_session or list(answers) == list(fresh)
        assert answers == {key: fresh[key] for key in answers}
        for key in fresh.keys() - answers.keys():
            assert not fresh[key].records
            assert not fresh[key].error_code
            for name in "error_code", "high_watermark", "last_stable_offset", "log_start_offset":
                assert getattr(self.known[key], name) == getattr(fresh[key], name)

    async def wait_for_records(self) -> None:
        """Append until a fresh read finds enough. A lost wake-up lets the wait for the response time out."""
        min_bytes = self.chance.choice([1, 1, 140])
        self.wire.send(self.request(max_wait_ms=FOREVER_MS, min_bytes=min_bytes), self.version)
        receiving = asyncio.create_task(self.receive())
        for _ in range(self.chance.randrange(80)):  # the first append may come before, during or after its first read
            await asyncio.sleep(0)
        while not receiving.done():
            self.append()
            if sum(len(data.records) for data in (await self.read_afresh()).values()) >= min_bytes:
                break
        assert any(data.records for data in (await receiving).values())


def at(index: int, offset: int) -> FetchPartition:
    return FetchPartition(partition=index, fetch_offset=offset, partition_max_bytes=MIB)


@pytest.mark.parametrize("seed", seeds(6, 300))
async def test_a_fetch_answers_like_a_fresh_read_and_misses_no_wake_up(
    tmp_path: Path, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    if seed % 3 == 2:  # each step gets a slice of its own
        monkeypatch.setattr(fetch_handler, "SHORT_STEPS", seed % 20)
        monkeypatch.setattr(time_slicer, "SLICE_S", 0)
        monkeypatch.setattr(time_slicer, "FIRST_S", 0)
    async with running_node(tmp_path, fsync="never", **rights.SETTINGS) as node, await Wire.to(node) as admin:
        for topic in TOPICS:
            await create_topic(admin, topic, PARTITIONS, retention_ms="-1")
        async with await Wire.to(node) as wire:
            scenario = Scenario(node, wire, admin, seed)
            for _ in range(ROUNDS):
                scenario.change_request()
                await scenario.change_node()
                await scenario.compare()
                if scenario.chance.random() < 0.3 and not any(data.error_code for data in scenario.known.values()):
                    await scenario.wait_for_records()
            node.services.fetches.sessions.close(scenario.session_id)
        await until(lambda: not (node.services.fetches.kept_subscriptions or any(each._watchers for each in node.led)))


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[Node]:
    async with running_node(tmp_path, fsync="never") as started:
        async with await Wire.to(started) as wire:
            await create_topic(wire, "t", 300, retention_ms="-1")
        yield started


def from_each(entries: list[FetchPartition], **how: int) -> FetchRequest:
    return FetchRequest(topics=[FetchTopic(topic="t", partitions=entries)], **how)


def count_calls(monkeypatch: pytest.MonkeyPatch, cls: type, name: str) -> list[Any]:
    calls, method = [], getattr(cls, name)
    monkeypatch.setattr(cls, name, lambda *given, **named: calls.append(given) or method(*given, **named))
    return calls


@pytest.mark.parametrize("version", [4, 12])
async def test_idle_partitions_are_neither_decoded_nor_read(
    node: Node, version: int, chance: Random, monkeypatch: pytest.MonkeyPatch
) -> None:
    entries = [at(index, 0) for index in range(300)]
    async with await Wire.to(node) as wire:
        await put([node], "t", b"x", partition=7)
        await wire.ask(from_each(entries), version)
        entries[7].fetch_offset = 1
        chance.shuffle(entries)
        reads = count_calls(monkeypatch, fetch_reads, "read_for_consumer")
        decoded = count_calls(monkeypatch, PackedArray, "__getitem__")
        answers = answers_in(await wire.ask(from_each(entries), version))
    assert list(answers) == [("t", entry.partition) for entry in entries]
    assert (len(reads), len(decoded)) == (0, 1)


@pytest.mark.parametrize("batches", [1, 2])
async def test_records_that_arrive_between_two_slices_of_a_read_end_the_wait(
    node: Node, batches: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The first partition gets a batch after it was read. For two batches, the last partition has the other one."""
    batch, read = batch_of(b"x"), fetch_reads.read_for_consumer

    def append_and_read(partition: Partition, *arguments: Any, **named: Any) -> Any:
        if partition.index == 200:
            for index in [0, 299][:batches]:
                node.led.find("t", index, -1).append(memoryview(bytearray(batch)), node.clock.now_ms())
            monkeypatch.setattr(fetch_reads, "read_for_consumer", read)
        return read(partition, *arguments, **named)

    monkeypatch.setattr(fetch_reads, "read_for_consumer", append_and_read)
    monkeypatch.setattr(time_slicer, "SLICE_S", 0)
    request = from_each([at(index, 0) for index in range(300)], max_wait_ms=FOREVER_MS, min_bytes=batches * len(batch))
    async with await Wire.to(node) as wire:
        assert answers_in(await wire.ask(request, 12))["t", 0].records


async def test_the_kept_partitions_are_limited(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fetch_sessions, "MAX_KEPT_PARTITIONS", 10)
    node.services.fetches.kept_subscriptions = fetch_sessions.KeptSubscriptions()
    async with await Wire.to(node) as first, await Wire.to(node) as second:
        for wire, count, kept in (first, 6, 6), (second, 4, 10), (second, 5, 5), (first, 11, 5):
            assert len(answers_in(await wire.ask(from_each([at(index, 0) for index in range(count)]), 12))) == count
            await until(lambda kept=kept: sum(len(each._watchers) for each in node.led) == kept)
        await second.ask(fetch("x" * 250, 0), 12)
        assert not node.services.fetches.kept_subscriptions


async def test_an_abandoned_session_hears_of_only_one_append(node: Node) -> None:
    async with await Wire.to(node) as wire:
        await wire.ask(fetch("t", 0, session_epoch=0), 12)
    await put([node], "t", b"x")
    assert not node.led.find("t", 0, -1)._watchers


async def test_a_second_fetch_in_a_session_ends_the_session_and_not_the_first_fetch(node: Node) -> None:
    async with await Wire.to(node) as first, await Wire.to(node) as second:
        session_id = (await first.ask(fetch("t", 0, session_epoch=0), 12)).session_id
        first.send(FetchRequest(session_id=session_id, session_epoch=1, max_wait_ms=FOREVER_MS, min_bytes=1), 12)
        await until(lambda: node.services.fetches.waiting)
        refused = await second.ask(FetchRequest(session_id=session_id, session_epoch=2), 12)
        assert refused.error_code == ErrorCode.FETCH_SESSION_ID_NOT_FOUND
        await put([node], "t", b"x")
        assert found_in(only_partition(await first.receive(FetchRequest(), 12))) == [(0, b"x")]
        await until(lambda: not node.led.find("t", 0, -1)._watchers)


async def test_an_idle_consumer_learns_that_a_failed_sync_has_cut_the_log(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    async with running_node(tmp_path, files=disk, fsync="never") as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        await wire.ask(produce("t", batch_of(b"x")), 9)
        assert only_partition(await wire.ask(fetch("t", 1), 12)).error_code == 0
        partition = node.led.find("t", 0, -1)
        partition.request_rollover = None  # the rollover that follows would tell the consumer too
        disk.fail("fdatasync", path="/topics/")
        partition.sync_soon()
        await until(lambda: partition.high_watermark == 0)
        assert only_partition(await wire.ask(fetch("t", 1), 12)).error_code == ErrorCode.OFFSET_OUT_OF_RANGE


@pytest.mark.slow
async def test_an_idle_consumer_learns_that_its_leader_has_lost_its_lease(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with (
        three_nodes(tmp_path, **LONG_LEASES) as nodes,
        Admin("{}:{}".format(*nodes[0].listen_address)) as admin,
    ):
        await admin.create_topic("t", partitions=1, replication_factor=3)
        await known_to_all(nodes, "t")
        await put(nodes, "t", b"x")
        async with await Wire.to(leading(nodes, "t")) as wire:
            session_id = (await wire.ask(fetch("t", 1, session_epoch=0), 12)).session_id
            assert not (await wire.ask(FetchRequest(session_id=session_id, session_epoch=1), 12)).responses
            assert only_partition(await wire.ask(fetch("t", 1), 12)).error_code == 0
            with monkeypatch.context() as patch:
                patch.setattr(Lease, "is_valid", False)
                for request in fetch("t", 1), FetchRequest(session_id=session_id, session_epoch=2):
                    assert only_partition(await wire.ask(request, 12)).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER


@pytest.mark.parametrize("change", ["none", "current_leader_epoch", "last_fetched_epoch", "replica", "transaction"])
@pytest.mark.parametrize("isolation_level", [0, 1])
async def test_a_consumer_that_has_caught_up_gets_the_answer_of_a_fresh_read(
    tmp_path: Path, change: str, isolation_level: int
) -> None:
    async with running_node(tmp_path, fsync="never") as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", retention_ms="-1")
        if change == "transaction":
            write(node.led.find("t", 0, -1), 1, b"x")
        else:
            await put([node], "t", b"x")
        await wire.ask(from_each([at(0, 0)]), 12)

        entry = at(0, 1)
        if change.endswith("epoch"):
            setattr(entry, change, 99)
        request = from_each([entry], isolation_level=isolation_level, replica_id=2 if change == "replica" else -1)
        async with await Wire.to(node) as fresh:
            assert await wire.ask(request, 12) == await fresh.ask(request, 12)


@pytest.mark.parametrize("change", ["log start", "denial", "deletion", "deposed", "records", "beyond the end"])
@pytest.mark.parametrize("has_session", [False, True])
@pytest.mark.medium
async def test_a_consumer_at_the_end_learns_of_each_change(
    tmp_path: Path, change: str, has_session: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running_node(tmp_path, fsync="never", **rights.SETTINGS) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", 2, retention_ms="-1")
        partition = node.led.find("t", 1, -1)
        await put([node], "t", b"x", b"y", partition=1)
        first = await wire.ask(from_each([at(1, 0)], session_epoch=0 if has_session else -1), 12)

        match change:
            case "log start":
                await node.proposer.propose(MoveLogStart(topic_id=partition.topic_id, partition=1, log_start_offset=1))
            case "denial":
                await add_acls(node.proposer, [Acl.deny(rights.GUEST, "read", topic="t")])
            case "deletion":
                await wire.ask(DeleteTopicsRequest(topics=[DeleteTopicState(name="t")], timeout_ms=60_000), 6)
                await create_topic(wire, "t", 2)
            case "deposed":
                monkeypatch.setattr(Partition, "may_be_deposed", True)
            case "records":
                await put([node], "t", b"z", partition=1)

        entries = [at(1, 3 if change in ("records", "beyond the end") else 2)]
        request = from_each(entries, session_id=first.session_id, session_epoch=1 if has_session else -1)
        async with await Wire.to(node) as fresh:
            assert answers_in(await wire.ask(request, 12)) == answers_in(await fresh.ask(from_each(entries), 12))


@pytest.mark.parametrize("has_session", [False, True])
@pytest.mark.parametrize("log_start", [0, 1])
async def test_a_consumer_that_has_caught_up_is_read_for_only_once_its_min_bytes_have_arrived(
    tmp_path: Path, has_session: bool, log_start: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running_node(tmp_path, fsync="never") as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", retention_ms="-1")
        partition = node.led.find("t", 0, -1)
        await put([node], "t", b"x")
        partition.advance_log_start(log_start)
        first = await wire.ask(fetch("t", log_start, session_epoch=0 if has_session else -1), 12)

        entry = at(0, 1)
        entry.current_leader_epoch = entry.last_fetched_epoch = partition.leader_epoch
        batch = batch_of(b"y")
        session = {"session_id": first.session_id, "session_epoch": 1 if has_session else -1}
        reads = count_calls(monkeypatch, fetch_reads, "read_for_consumer")
        wire.send(from_each([entry], max_wait_ms=FOREVER_MS, min_bytes=len(batch) + 1, **session), 12)
        await until(lambda: node.services.fetches.waiting)

        async with await Wire.to(node) as producer:
            for _ in range(2):
                await producer.ask(produce("t", batch), 9)
        assert found_in(only_partition(await wire.receive(FetchRequest(), 12))) == [(1, b"y"), (2, b"y")]
        assert len(reads) == 1


async def test_a_partition_that_has_caught_up_with_a_sealed_segment_is_idle_until_enough_has_arrived(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running_node(tmp_path, fsync="never") as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", retention_ms="-1")
        await put([node], "t", b"x")
        await node.rollovers.begin(node.led.find("t", 0, -1), RolloverReason.MANUAL)
        await wire.ask(fetch("t", 0), 12)

        checks = count_calls(monkeypatch, fetch_reads.FetchReader, "_has_caught_up")
        await wire.ask(fetch("t", 1), 12)
        wire.send(fetch("t", 1, max_wait_ms=FOREVER_MS, min_bytes=100), 12)
        await until(lambda: node.services.fetches.waiting)

        for _ in range(2):
            await put([node], "t", b"y")
        assert found_in(only_partition(await wire.receive(FetchRequest(), 12))) == [(1, b"y"), (2, b"y")]
        assert len(checks) == 2
