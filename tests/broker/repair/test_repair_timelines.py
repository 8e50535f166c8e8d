"""Whom a leader asks to hold its sealed segments, when, and what it records. The test plays the holders."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id
from support.nodes.bench import untimed

from walrusmq.broker.metadata.commands import AssignPartition, DeleteTopic, NamedValue, ResourceType, SetConfigs
from walrusmq.broker.metadata.image import StaleMove
from walrusmq.broker.placement.relief import ReplicaMove
from walrusmq.broker.repair.holder_changes import HolderChanges
from walrusmq.broker.repair.kept_logs import KeptLogs
from walrusmq.broker.repair.reconciler import Reconciler
from walrusmq.broker.repair.repair_needs import RepairNeeds
from walrusmq.broker.repair.repair_space import RepairSpace
from walrusmq.broker.repair.replica_reads import LogName, ReplicaReads
from walrusmq.broker.repair.segment_names import SegmentName, find_sealed
from walrusmq.broker.repair.takers import Takers
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import (
    BrokerNotAvailable,
    CorruptMessage,
    InvalidRequest,
    KafkaStorageError,
    NotLeaderOrFollower,
    ReplicaNotAvailable,
    RequestTimedOut,
)
from walrusmq.protocol.messages.internal.describe_node import DescribeNodeRequest, DescribeNodeResponse
from walrusmq.protocol.messages.internal.read_copy import ReadCopyRequest
from walrusmq.runtime.disk.disk_space import EXHAUSTED_BYTES, FULL_BYTES, DiskSpace
from walrusmq.runtime.disk.files import OsFiles
from walrusmq.segments.log.partition_folder import LOG
from walrusmq.segments.log_config import LogConfig

T = topic_id(1)
FIRST = SegmentName(T, 0, 1)


class Leader:
    """Node 1. A node answers after a quarter of a second, with the next of its `refusals`, or else with a yes."""

    def __init__(self, bench, config=None):
        self.bench = bench
        self.config = config or LogConfig(rotates=False)
        self.refusals = {}
        self.kept = KeptLogs(bench.image, ())
        self.local = SimpleNamespace(run=lambda *_: asyncio.sleep(0))
        self.hold = print

        self.changes = HolderChanges(bench.parts, self, self._call, lambda _: self.config)
        self.reconciler = Reconciler(bench.parts, self.changes, Takers(bench.parts, self._call), lambda _: self.config)

    async def _call(self, node_id, request, timeout_ms, here=None):
        if isinstance(request, DescribeNodeRequest):
            self.bench.note(f"disk of {node_id}")
            return DescribeNodeResponse(disk_free_bytes=1 << 40, disk_total_bytes=1 << 40)

        verb = "verify" if request.must_verify else "hold"
        self.bench.note(f"{verb} {node_id}")
        await asyncio.sleep(0.25)
        answer = self.refusals[node_id].pop(0) if self.refusals.get(node_id) else True
        if isinstance(answer, Exception):
            raise answer
        return SimpleNamespace(is_held=answer)

    async def run(self, seconds):
        self.bench.image.subscribe(self.reconciler.follow)
        self.reconciler.catch_up()
        await asyncio.sleep(seconds)
        await self.reconciler.stop()
        self.bench.image.unsubscribe(self.reconciler.follow)
        return await self.bench.after(1000)

    @property
    def holders(self):
        return [set(segment.holders) for segment in self.bench.partition("t").sealed]


def sealed_on(bench, holders, /, assigned=(1, 2, 3), **facts):
    bench.create("t", *assigned)
    bench.roll("t", members=list(holders))
    sealed = bench.partition("t").sealed
    sealed[0] = replace(sealed[0], **facts)
    return find_sealed(bench.image, FIRST)


RECORDS = "propose SetHolders"


@pytest.mark.parametrize(
    ("refusal", "holders"),
    [
        (False, {1, 2, 3}),
        (BrokerNotAvailable(), {1, 2, 3}),
        (TransportError(), {1, 2, 3}),
        (ReplicaNotAvailable(), {1, 2, 3}),
        (CorruptMessage(), {1, 2, 3}),
        (NotLeaderOrFollower(), {1, 2, 4}),
    ],
)
async def test_a_missing_replica_goes_to_another_node_only_after_a_lasting_refusal(bench, refusal, holders):
    sealed_on(bench.build(4), [1, 2])
    leader = Leader(bench)
    leader.refusals = {3: [refusal]}
    await leader.run(10)
    assert (leader.holders, leader.reconciler.problem) == ([holders], None)


@pytest.mark.parametrize(("holders", "earliest_s", "latest_s"), [([1, 2], 5, 9), ([1], 0, 0.25)])
async def test_a_node_that_doesnt_answer_is_waited_for_only_while_the_segment_is_safe(
    bench, holders, earliest_s, latest_s
):
    sealed_on(bench.build(4, repair_delay_ms=5000), holders)
    leader = Leader(bench)
    leader.refusals = {3: [RequestTimedOut("silent")] * 99}
    asked_s = next(float(line.split()[0]) for line in await leader.run(20) if line.endswith("hold 4"))
    assert earliest_s <= asked_s <= latest_s


async def test_a_repair_that_keeps_failing_is_reported_and_tried_at_once_when_the_nodes_change(bench):
    sealed_on(bench.build(), [1, 2])
    leader = Leader(bench)
    leader.refusals = {3: [KafkaStorageError("full")] * 5}
    problem = "segment 1 of t-0 can't be copied: node 3: full"
    for seconds in (1, 2.9, 9):
        bench.at(seconds, lambda: bench.note(f"{leader.reconciler.is_stuck}: {leader.reconciler.problem}"))
    bench.at(3, bench.register, 2)

    assert [line for line in await leader.run(10) if "hold" not in line] == [
        *(f"1 False: {problem}", f"2.75 WARNING {problem}; retrying in 2 s", f"2.9 True: {problem}"),
        *(f"3.25 {RECORDS}", "9 False: None"),
    ]


def assign(copies):
    return lambda bench: bench.apply(AssignPartition(topic_id=T, partition=1, copies=copies))


def set_config(kind, name):
    configs = [NamedValue(name="min.insync.replicas", value="1")]
    return lambda bench: bench.apply(SetConfigs(resource_type=kind, name=name, configs=configs))


@pytest.mark.parametrize(
    ("change", "checked"),
    [
        (lambda bench: bench.roll("t", members=[1, 2]), [0, 1, 0, 0]),
        (lambda bench: bench.roll("t", next_assigned=[1, 2, 3]), [1, 1, 0, 0]),
        (lambda bench: bench.roll("t", 2, 1, 3), [0, 1, 0, 0]),
        (lambda bench: bench.roll("t", 1, 2, 3, index=2), [0, 0, 1, 1]),
        (assign(3), [0, 1, 0]),
        (set_config(ResourceType.TOPIC, "t"), [1, 1, 0]),
        (set_config(ResourceType.BROKER, ""), [1, 1, 0]),
        (lambda bench: bench.register(3), [1, 1, 0]),
        (lambda bench: bench.create("u", 1), [0, 0, 0]),
    ],
)
async def test_a_command_gets_the_led_segments_checked_that_it_may_affect(bench, change, checked):
    """Each partition has lost a replica unnoticed. Node 2 leads the last."""
    bench.build().create("t", 1, 2, 3, partitions=3)
    for index in range(3):
        bench.roll("t", *(2, 1, 3) * (index == 2), index=index)

    def lose_replicas():
        for partition in bench.image.topic("t").partitions:
            partition.sealed[0] = replace(partition.sealed[0], holders=(1, 2))
        change(bench)

    bench.at(1, lose_replicas)
    await Leader(bench).run(10)
    segments = [segment for partition in bench.image.topic("t").partitions for segment in partition.sealed]
    assert [len(segment.holders) - 2 for segment in segments] == checked


@pytest.mark.parametrize(
    ("holders", "copies", "config", "facts", "diary"),
    [
        ([1, 2], 1, {}, {}, ["verify 1", RECORDS]),
        ([4], 3, {}, {}, []),
        ([1, 2], 3, {}, {"size_bytes": 0}, []),
        ([1, 2, 3], 3, {"is_stored": False}, {"stored_key": "key"}, ["verify 1", "verify 2", "verify 3", RECORDS]),
        ([1, 2, 3], 3, {"is_stored": True}, {"stored_key": "key"}, []),
    ],
)
async def test_a_replica_is_verified_before_it_becomes_the_last_or_replaces_the_store(
    bench, holders, copies, config, facts, diary
):
    sealed_on(bench.build(4), holders, **facts)
    bench.apply(AssignPartition(topic_id=T, partition=0, copies=copies))
    bench.kill(4)
    assert untimed(await Leader(bench, LogConfig(rotates=False, **config)).run(10)) == diary
    assert bool(bench.partition("t").sealed[0].stored_key) == config.get("is_stored", False)


@pytest.mark.parametrize(("holders", "counts"), [([1, 2], 2), ([1], 0)])
async def test_rotating_segments_go_to_the_emptiest_nodes_unless_they_are_urgent(bench, holders, counts):
    bench.build(5).create("t", 1, 2, 3)
    bench.create("large", 3)
    bench.roll("large", size_bytes=1 << 30)

    def seal(count):
        for _ in range(count):
            bench.roll("t", members=holders, size_bytes=1 << 20)
            sealed = bench.partition("t").sealed
            sealed[-1] = replace(sealed[-1], absent_members=())

    seal(4)
    bench.at(9, seal, 1)
    bench.at(11, seal, 1)
    leader = Leader(bench, LogConfig())
    assert untimed(await leader.run(20)).count("disk of 1") == counts
    if counts:
        assert sorted(max(each) for each in leader.holders) == [4, 4, 4, 5, 5, 5]


@pytest.mark.parametrize(
    ("source", "target", "event", "outcome"),
    [
        (3, 4, None, {1, 2, 4}),
        (4, 5, None, None),
        (3, 2, None, None),
        (3, 5, None, None),
        (3, 4, "deletion", None),
        (3, 4, "refusal", "node 2: it is full"),
        (3, 4, "restart", "node 4: it has stopped"),
    ],
)
async def test_a_replica_moves_only_once_all_holders_have_confirmed(bench, source, target, event, outcome):
    sealed_on(bench.build(5), [1, 2, 3])
    bench.kill(5)
    leader = Leader(bench)
    leader.refusals = {2: [KafkaStorageError("it is full")] * (event == "refusal"), 4: [False]}
    if event == "deletion":
        bench.at(0.1, bench.apply, DeleteTopic(topic_id=T))
    if event == "restart":
        bench.at(0.1, bench.register, 4)

    move = ReplicaMove(topic_id=T, partition=0, segment_id=1, source=source, target=target, size_bytes=1000)
    (error,) = await asyncio.gather(leader.changes.move(move), return_exceptions=True)
    assert (str(error) if error else leader.holders[0] if bench.proposed else None) == outcome
    assert bool(bench.diary()) == ((source, target) == (3, 4))


async def test_no_two_attempts_get_the_same_generation(bench):
    current = sealed_on(bench.build(), [1, 2, 3])
    changes, generations = Leader(bench).changes, []
    for _ in range(3):
        outdated, (current, generation) = current, await changes.begin_generation(current)
        assert (generation, current) == (bench.image.applied_index, find_sealed(bench.image, FIRST))
        generations.append(generation)

    assert (len(set(generations)), len(bench.proposed)) == (3, 2)
    bench.register(3)
    with pytest.raises(StaleMove):
        await changes.begin_generation(outdated)


@pytest.mark.parametrize(
    ("facts", "elsewhere", "generation", "size", "is_needed", "is_adopted", "is_last"),
    [
        ({"holders": (2,)}, False, 0, 1000, True, True, False),
        ({"holders": (2,)}, False, 0, 999, True, False, False),
        ({"holders": (2,)}, False, 1, 1000, True, False, False),
        ({"holders": (2,)}, True, 0, 1000, True, False, False),
        ({"holders": (2,)}, True, 1, 1000, False, False, False),
        ({"holders": (2, 3, 4)}, True, 0, 1000, False, False, False),
        ({"holders": (1,)}, False, 0, 1000, False, False, False),
        ({"holders": (2,), "size_bytes": 0}, False, 0, 1000, False, False, False),
        ({"holders": (2,), "stored_key": "lost"}, False, 0, 1000, False, False, True),
        ({"holders": (2,), "stored_key": "lost"}, True, 0, 1000, False, False, False),
        ({"holders": (1,), "stored_key": "lost"}, False, 0, 1000, False, False, False),
        ({"holders": (2,), "stored_key": "intact"}, False, 0, 1000, False, False, False),
    ],
)
async def test_an_unlisted_log_is_needed_while_its_segment_lacks_replicas(
    bench, facts, elsewhere, generation, size, is_needed, is_adopted, is_last
):
    current = sealed_on(bench.build(4), [1], **facts)
    corrupt = set()
    needs = RepairNeeds(
        bench.image,
        SimpleNamespace(holds=lambda segment: 1 in segment.holders),
        SimpleNamespace(
            local=SimpleNamespace(size_of=lambda _: asyncio.sleep(0, size)),
            stored=SimpleNamespace(is_intact=lambda segment: asyncio.sleep(0, segment.stored_key == "intact")),
        ),
        SimpleNamespace(is_held_elsewhere=lambda _: asyncio.sleep(0, elsewhere), adopt=bench.noting("adopt", 0)),
        corrupt.__contains__,
    )
    assert await needs.is_needed(current, generation, size) == is_needed
    assert (bool(bench.diary()), await needs.is_last_replica(current)) == (is_adopted, is_last)

    topic, segments = bench.image.topic("t"), [replace(current.segment, id=9, size_bytes=0), current.segment]
    assert await needs.is_any_in_need(topic, 0, segments) == (is_last or (is_needed and not elsewhere))
    if 1 in current.segment.holders:
        assert await needs.is_any_in_need(topic, 0, [replace(current.segment, size_bytes=size + 1)])
        corrupt.add(FIRST)
        assert await needs.is_any_in_need(topic, 0, segments)


@pytest.mark.parametrize(
    ("holders", "generation", "config", "needed_bytes"),
    [
        ([2, 3], 0, {}, FULL_BYTES + 500),
        ([2], 0, {}, FULL_BYTES),
        ([2, 3], 0, {"is_reserved": True}, FULL_BYTES),
        ([2, 3], 1, {}, FULL_BYTES),
        ([1, 2], 0, {}, FULL_BYTES + 500),
        ([1, 2], 1, {}, EXHAUSTED_BYTES),
    ],
)
async def test_only_urgent_copies_may_use_the_last_part_of_the_disk(
    bench, monkeypatch, holders, generation, config, needed_bytes
):
    counted = bench.noting("count", 0, SimpleNamespace(size_bytes=500))
    monkeypatch.setattr("walrusmq.broker.repair.repair_space.total_replica_size", lambda *_: counted())
    current = sealed_on(bench.build(), holders)
    replica = replace(current, segment=replace(current.segment, generation=generation))
    room = RepairSpace(
        bench.parts, SimpleNamespace(holds=lambda segment: 1 in segment.holders), lambda _: LogConfig(**config)
    )

    await room.check(replica, DiskSpace(1 << 40, 1 << 40))
    for _ in range(4):
        await asyncio.sleep(1)
        await room.check(replica, DiskSpace(needed_bytes, 1 << 40))
        with pytest.raises(NotLeaderOrFollower):
            await room.check(replica, DiskSpace(needed_bytes - 1, 1 << 40))
    assert bench.diary() == ["1 count", "3 count"] * (needed_bytes > FULL_BYTES)


async def test_another_nodes_files_are_read_in_parts_and_only_those_of_a_segment(bench):
    path = bench.folder / "log"
    path.write_bytes(b"0123456789")
    store = SimpleNamespace(
        files=OsFiles(),
        folder_of=lambda *_: SimpleNamespace(
            file=lambda segment_id, *_: str(path if segment_id == 1 else bench.folder)
        ),
        resources=SimpleNamespace(searches=SimpleNamespace(run=asyncio.to_thread)),
        verify_replica=lambda key, segment_id: bench.note("verify"),
    )
    reads = ReplicaReads(store, lambda node_id, request, timeout_ms: reads.answer(request, None))
    log = LogName(T, 0, 1)

    parts = [await reads.read(2, log, LOG, *span) for span in ((0,), (7,), (2, 4), (4, 4), (10,))]
    assert parts == [b"0123456789", b"789", b"23", b"", b""]
    assert (await reads.written_ms(2, log), bench.diary()) == (store.files.modified_ms(str(path)), [])
    await reads.doubt(2, log)
    assert bench.diary() == ["0 verify"]

    for file, position, end in ((".other", 0, -1), (LOG, -1, -1), (LOG, 1, 0), (LOG, 5, 4)):
        with pytest.raises(InvalidRequest):
            await reads.answer(ReadCopyRequest(**log._asdict(), file=file, position=position, end=end), None)
    with pytest.raises(KafkaStorageError, match="node 2 says: "):
        await reads.read(2, LogName(T, 0, 2), LOG, 0)
