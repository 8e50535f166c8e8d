"""How old the backlog says that the oldest unstored record is, and how it notices a log that has lost records."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id

from walrusmq.broker.metadata.commands import DeleteTopic, SetHolders
from walrusmq.broker.metadata.store_claim import ClaimStore, segment_key
from walrusmq.broker.metadata.tails import Tail
from walrusmq.broker.object_store.backlog import Backlog
from walrusmq.broker.object_store.health import Health
from walrusmq.runtime.timing import clocks
from walrusmq.segments.sealed.local_segments import LocalSegment

TAILS = {"remote_storage_upload_ms": 40_000, "remote_snapshot_interval_ms": 20_000}


class Led(SimpleNamespace):
    __hash__ = object.__hash__

    def __str__(self):
        return f"{self.topic}-0"


class Leader(list):
    """The partitions of node 1, and what uploads them. Tails are only noted."""

    def __init__(self, bench):
        self.bench = bench.build(**TAILS)
        bench.apply(ClaimStore(owner="owner", folder="folder"))
        self.due_count = 0
        self.has_originals = self.can_restore = False
        self.health = Health(bench.parts.clock, bench.parts.metrics)
        self.backlog = Backlog(bench.parts, SimpleNamespace(led=self, rollovers=self), self, self.health, self)
        bench.image.subscribe(self.backlog.follow)

    def add(self, name="t", position=10, age_s=0, *, is_stored=True, **facts):
        topic = self.bench.create(name, 1)
        is_reserved = name.startswith("__")
        config = SimpleNamespace(is_stored=is_stored, is_reserved=is_reserved)
        config.relies_on_store = is_stored and not is_reserved
        log = SimpleNamespace(segment=topic.partitions[0].open, position=position)
        log.started_ms = -1 if age_s is None else clocks.wall_ms() - age_s * 1000
        usual = {"is_gone": False, "is_open": True, "is_writing": False, "high_position": position}

        led = Led(topic=name, topic_id=topic.id, index=0, config=config, log=log, **usual | facts)
        led.resources = SimpleNamespace(slow_writes=SimpleNamespace(is_writing=lambda _: led.is_writing))
        led.stop = lambda: setattr(led, "is_open", False)
        led.mark_open_log_suspect = self.bench.noting("suspect")
        self.append(led)
        return led

    def log_config(self, topic):
        return next(led.config for led in self if led.topic_id == topic.id)

    def store_soon(self, led):
        self.due_count += 1
        self.bench.note(f"tail of {led.topic}")

    def has_original(self, name):
        return self.has_originals

    def is_restorable(self, key):
        return self.can_restore

    def record_tail(self, size_bytes=10, key="folder/tail"):
        self.bench.mark_draining(3)
        tail = Tail(1, 0, 0, size_bytes, 0, 1, -1, -1, 0, (), (), key, self.bench.image.applied_index)
        self.bench.partition("t").tails = (tail,)

    def snapshot(self):
        self.bench.image.store = self.bench.image.store._replace(snapshot_index=self.bench.image.applied_index)

    async def run(self, seconds, step_s=10):
        for _ in range(seconds // step_s):
            await asyncio.sleep(step_s)
            await self.backlog.check()
        return self.bench.diary()

    async def age_after(self, seconds):
        await self.run(seconds, seconds)
        return self.backlog.age_s


async def test_a_record_is_at_risk_until_a_snapshot_names_its_tail(bench):
    leader = Leader(bench)
    led = leader.add()
    assert await leader.age_after(40) == 40
    await asyncio.sleep(5)
    led.log.position = led.high_position = 20
    leader.record_tail()
    assert await leader.age_after(5) == 50
    leader.snapshot()
    assert await leader.age_after(5) == 15

    leader.record_tail(20)
    assert await leader.backlog.find_unrestorable() == ["t-0"]
    leader.snapshot()
    assert (await leader.age_after(5), await leader.backlog.find_unrestorable()) == (0, [])
    led.log.position = led.high_position = 30
    assert await leader.age_after(7) == 7


@pytest.mark.parametrize(
    ("tail", "diary"),
    [
        ({"size_bytes": 10}, []),
        ({"size_bytes": 5}, ["1 tail of t"]),
        (
            {"size_bytes": 11},
            ["1 ERROR t-0 has lost records that are in the object store, so its segment is sealed", "1 suspect"],
        ),
    ],
)
async def test_after_a_restart_the_log_is_compared_with_its_tails(bench, tail, diary):
    leader = Leader(bench)
    leader.add()
    leader.record_tail(**tail)
    assert await leader.run(1, 1) == diary


def set_key(bench, key):
    segment = bench.partition("t").sealed[0]
    bench.apply(SetHolders(topic_id=topic_id(1), segment_id=1, version=segment.version, holders=[1], stored_key=key))


async def test_a_sealed_segment_keeps_its_age_until_it_is_stored_and_is_late_ten_minutes_after_its_seal_was_due(bench):
    leader = Leader(bench)
    led = leader.add()
    await leader.age_after(20)
    bench.roll("t")
    led.log.position = 0
    assert (await leader.age_after(700), leader.backlog.is_late) == (720, False)

    (error,) = await leader.run(1, 1)
    assert error == "1 ERROR the object store can't keep up: a restore would lose records that are 12 minutes old (t-0)"
    assert leader.backlog.is_late

    set_key(bench, segment_key("folder", topic_id(1), 0, 1, 0, bench.image.applied_index, "a"))
    assert await leader.age_after(1) == 722, "compaction may have replaced it"
    leader.can_restore = True
    assert await leader.run(1, 1) == ["1 INFO the object store can keep up again"]

    set_key(bench, "")
    assert await leader.age_after(3) == 3
    leader.has_originals = True
    assert await leader.age_after(100) == 0
    leader.has_originals = False
    assert await leader.age_after(4) == 4
    bench.apply(DeleteTopic(topic_id=topic_id(1)))
    assert await leader.age_after(1) == 0


@pytest.mark.parametrize(
    ("facts", "is_stored", "age_s"),
    [({}, True, 31), ({"generation": 1}, True, 1), ({"size_bytes": 0}, True, 0), ({}, False, 0)],
)
async def test_a_segment_from_before_the_start_is_as_old_as_its_newest_record(bench, facts, is_stored, age_s):
    leader = Leader(bench)
    leader.add(position=0, is_stored=is_stored)
    bench.image.unsubscribe(leader.backlog.follow)
    sealed = replace(bench.roll("t", max_timestamp=clocks.wall_ms() - 30_000).sealed, **facts)
    bench.partition("t").sealed[0] = sealed
    leader.backlog.found(LocalSegment("t", topic_id(1), 0, sealed))
    assert await leader.age_after(1) == age_s
