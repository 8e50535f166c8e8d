"""When the backlog asks for tails and seals, and how old it says that the oldest unstored record is."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id

from walrusmq.broker.metadata.commands import DeleteTopic, SetHolders
from walrusmq.broker.metadata.store_claim import ClaimStore, segment_key
from walrusmq.broker.metadata.tails import Tail
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from walrusmq.broker.object_store.backlog import SEALED_BYTES, SEALS_AT_ONCE, TAILS_AT_ONCE, Backlog
from walrusmq.broker.object_store.health import Health
from walrusmq.protocol.errors import RequestTimedOut
from walrusmq.runtime.timing import clocks
from walrusmq.segments.sealed.local_segments import LocalSegment

TAILS = {"remote_storage_upload_ms": 40_000, "remote_snapshot_interval_ms": 20_000}


class Led(SimpleNamespace):
    __hash__ = object.__hash__

    def __str__(self):
        return f"{self.topic}-0"


class Leader(list):
    """The partitions of node 1, and what uploads them. Tails and seals are only noted."""

    def __init__(self, bench, **given):
        self.bench = bench.build(**given or TAILS)
        bench.apply(ClaimStore(owner="owner", folder="folder"))
        self.due_count = 0
        self.has_originals = self.can_restore = False
        self.stuck = set()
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

    def begin(self, led, reason, next_leader=None):
        self.bench.note(f"seal {led.topic}{'' if led.is_open else ' now'}{' and stay' if next_leader else ''}")
        led.is_open = False

    def is_stuck(self, led):
        return led in self.stuck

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


@pytest.mark.parametrize(
    ("given", "facts", "first"),
    [
        ({}, {}, "40 tail of t"),
        ({}, {"age_s": 20}, "20 tail of t"),
        ({}, {"age_s": -100}, "50 tail of t"),
        ({}, {"age_s": None}, "50 tail of t"),
        ({}, {"age_s": 110}, "10 seal t"),
        ({}, {"position": SEALED_BYTES}, "60 seal t"),
        ({"remote_storage_seal_ms": 70_000}, {}, "70 seal t"),
        ({"remote_storage_seal_ms": 0}, {}, None),
        ({}, {"position": 0}, None),
        ({}, {"high_position": 0}, None),
        ({}, {"is_open": False}, None),
        ({}, {"is_gone": True}, None),
        ({}, {"is_stored": False}, None),
        ({}, {"name": OFFSETS_TOPIC}, None),
    ],
)
async def test_new_records_get_a_tail_or_a_seal_in_time(bench, given, facts, first):
    leader = Leader(bench, **given)
    leader.add(**facts)
    assert (await leader.run(130))[:1] == ([first] if first else [])


async def test_tails_are_spread_over_the_last_quarter_of_their_interval(bench):
    leader = Leader(bench)
    for number in range(12):
        leader.add(f"t{number}")
    first_s = {line.split()[-1]: int(line.split()[0]) for line in reversed(await leader.run(40, 1))}
    assert len(first_s) == 12
    assert 30 < min(first_s.values()) < 33 < 38 < max(first_s.values())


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


async def test_a_lost_tail_is_replaced_at_once(bench):
    leader = Leader(bench)
    leader.add()
    await leader.run(1, 1)
    leader.record_tail(key="")
    assert await leader.run(1, 1) == ["1 tail of t"]


async def test_a_topic_that_isnt_stored_any_more_keeps_trying_to_drop_its_tails(bench):
    leader = Leader(bench)
    leader.add(is_stored=False)
    leader.record_tail()
    bench.refusals = [RequestTimedOut("later")]
    assert await leader.run(40) == [
        *("10 propose ForgetTails", "10 INFO the tails of a topic that isn't stored any more are dropped later: later"),
        "20 propose ForgetTails",
    ]
    await leader.backlog.stop()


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


@pytest.mark.parametrize(
    ("given", "check_s"),
    [({"upload_ms": 40_000}, 5), ({"upload_ms": 4000}, 1), ({"upload_ms": 40}, 0.02), ({"seal_ms": 40}, 5)],
)
async def test_the_backlog_is_checked_four_times_for_each_tail(bench, given, check_s):
    given = {f"remote_storage_{name}": value for name, value in given.items()}
    assert Leader(bench, monitor_check_ms=5000, **given).backlog.check_s() == check_s


@pytest.mark.parametrize("is_cluster_stopping", [False, True])
async def test_a_last_upload_seals_the_offsets_first_and_asks_for_tails_of_the_rest(bench, is_cluster_stopping):
    leader = Leader(bench)
    bench.lifecycle.is_cluster_stopping = lambda: is_cluster_stopping
    leader.add()
    leader.record_tail()
    leader.add("small")
    leader.add("unacknowledged", high_position=0)
    leader.add("writing", position=0, is_writing=True)
    leader.add("large", SEALED_BYTES)
    leader.add("closed", SEALED_BYTES, is_open=False)
    leader.add(OFFSETS_TOPIC)
    leader.add(TRANSACTIONS_TOPIC)
    leader.add("local", is_stored=False)

    behind = [OFFSETS_TOPIC, "small", "unacknowledged", "writing", "large", "closed"]
    assert await leader.backlog.hurry() == [f"{name}-0" for name in behind]
    stay = " and stay" * is_cluster_stopping
    assert bench.diary() == [f"0 seal {OFFSETS_TOPIC} now{stay}", "0 tail of small", f"0 seal large now{stay}"]


async def test_a_last_upload_has_only_so_many_seals_and_tails_under_way(bench):
    leader = Leader(bench)
    for number in range(SEALS_AT_ONCE + 3):
        leader.add(f"large{number}", SEALED_BYTES)
    leader.add("a")
    leader.add("b")
    leader.due_count = TAILS_AT_ONCE - 1

    for count in (SEALS_AT_ONCE + 1, 1):
        await leader.backlog.hurry()
        assert len(bench.diary()) == count
        leader.stuck.add(leader[0])
