"""What one check of retention proposes, seals and reports, and what a node's replicas measure. No file is real."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id
from support.nodes.bench import untimed

from walrusmq.broker.metadata.commands import MoveLogStart
from walrusmq.broker.partitions import retention
from walrusmq.broker.partitions.deletion_log import DeletionLog
from walrusmq.broker.partitions.holder_requests import HolderUnreachable
from walrusmq.broker.partitions.partition_sizes import led_segments, replica_size_of, total_replica_size
from walrusmq.broker.partitions.retention import FROM_THE_FUTURE, Retention
from walrusmq.protocol.errors import KafkaStorageError, RequestTimedOut
from walrusmq.protocol.messages.internal.describe_node import LedSegment
from walrusmq.segments.log_config import LogConfig

DAY_MS = 86_400_000
LOST, SILENT = KafkaStorageError("lost"), HolderUnreachable("silent")


class Partition:
    """Node 1's t-0. Each segment has 100 offsets and 1,000 bytes, and the ages of its newest record and of its file."""

    topic_id, index, is_gone, is_open, is_all_deleted, sealed = topic_id(1), 0, False, True, False, None

    def __init__(self, bench, monkeypatch, ages_ms, *, open_age_ms=None, configs=None, **limits):
        self.bench, self.now_ms = bench.build(), bench.parts.clock.now_ms()
        self.chain = bench.create("t", 1, **configs or {}).partitions[0]
        for age_ms, _ in ages_ms:
            bench.roll("t", max_timestamp=-1 if age_ms is None else self.now_ms - age_ms)
        self.file_ages_ms = {number: ages[1] for number, ages in enumerate(ages_ms, 1)}
        self.config = replace(LogConfig(), **{"retention_ms": 10} | limits)
        self.log, self.high_watermark = SimpleNamespace(position=5, segment=self.chain.open), 100 * len(ages_ms)
        self.retry_now, self.meanwhile = bench.noting("retry"), lambda: None

        open_ms = None if open_age_ms is None else self.now_ms - open_age_ms
        monkeypatch.setattr(retention, "written_ms", self.written_ms)
        monkeypatch.setattr(retention, "open_written_ms", lambda _: open_ms)
        monkeypatch.setattr(retention, "is_open_past", lambda _, before_ms: open_ms is not None and open_ms < before_ms)
        parts = bench.parts
        deletions = DeletionLog(parts.image, parts.settings)
        self.retention = Retention(
            parts.clock, parts.proposer, [self], self, parts.metrics, parts.slicer, deletions, parts.image, None
        )

    def __str__(self):
        return "t-0"

    @property
    def log_start_offset(self):
        return self.chain.log_start_offset

    async def written_ms(self, partition, segment):
        self.meanwhile()
        if isinstance(age_ms := self.file_ages_ms[segment.id], Exception):
            raise age_ms
        return self.now_ms - age_ms

    def is_stuck(self, partition):
        return not self.is_open

    def begin(self, partition, reason):
        self.bench.note(f"seal for {reason.name}")

    async def check(self):
        await self.retention.apply()
        return [line for line in untimed(self.bench.diary()) if not line.startswith("propose")]


def deleted(last, because="log.retention.ms is 10 (default)", first=0):
    return f"INFO t-0: retention deleted offsets {first} to {last}, because {because}"


OLD, FRESH, AHEAD = (11, 0), (10, 0), (-DAY_MS, -DAY_MS)
LATER = "WARNING t-0: segment 1 expires with the next one: "
HELD_UP = f"WARNING t-0: retention is held up: {FROM_THE_FUTURE}"
BY_SIZE = "log.retention.bytes is 1005 (default)"


@pytest.mark.parametrize(
    ("ages_ms", "options", "lines"),
    [
        ([OLD, OLD, FRESH, OLD], {}, [deleted(199)]),
        ([OLD], {"configs": {"retention_ms": "10"}}, [deleted(99, "the topic has retention.ms=10")]),
        ([FRESH] * 3, {"retention_bytes": 1005}, [deleted(199, BY_SIZE)]),
        ([OLD] * 2, {"retention_bytes": 1005}, [deleted(199)]),
        ([OLD] * 2, {"retention_ms": -1, "retention_bytes": 1005, "open_age_ms": DAY_MS}, [deleted(99, BY_SIZE)]),
        ([(None, 11), (None, 10)], {}, [deleted(99)]),
        ([(None, LOST), (None, LOST), (None, 11)], {}, [f"{LATER}lost", deleted(299)]),
        ([(None, SILENT), (None, 11)], {}, [f"{LATER}silent"]),
        ([(None, SILENT)], {"open_age_ms": 11}, [f"{LATER}silent", deleted(99), "seal for AGE"]),
        ([AHEAD, AHEAD, (11, 11)], {}, [deleted(299)]),
        ([AHEAD, AHEAD], {}, [HELD_UP]),
        ([AHEAD], {"open_age_ms": -DAY_MS}, [HELD_UP]),
        ([AHEAD], {"open_age_ms": 0}, []),
        ([AHEAD], {"retention_ms": DAY_MS}, []),
        ([], {"open_age_ms": 10}, []),
        ([], {"open_age_ms": 1, "retention_ms": 0}, ["seal for AGE"]),
        ([], {"open_age_ms": 6, "local_retention_ms": 5}, []),
    ],
)
async def test_one_check_of_retention(bench, monkeypatch, ages_ms, options, lines):
    partition = Partition(bench, monkeypatch, ages_ms, **options)

    assert await partition.check() == lines

    count = len(ages_ms) - len(partition.chain.sealed)
    assert (bench.parts.metrics.retention_segments, bench.parts.metrics.retention_bytes) == (count, 1000 * count)
    held_up = [f"retention is held up in 1 of its partitions: {FROM_THE_FUTURE}"]
    assert partition.retention.problems() == held_up * (HELD_UP in lines)


@pytest.mark.parametrize("ending", ["is_gone", "config"])
async def test_a_partition_that_is_held_up_is_reported_once_and_until_that_ends(bench, monkeypatch, ending):
    partition = Partition(bench, monkeypatch, [AHEAD])
    assert [await partition.check() for _ in range(2)] == [[HELD_UP], []]

    setattr(partition, ending, replace(partition.config, retention_ms=-1))
    assert (await partition.check(), partition.retention.problems()) == ([], [])


@pytest.mark.parametrize("meanwhile", ["is_gone", "config"])
async def test_nothing_is_deleted_by_an_outdated_check(bench, monkeypatch, meanwhile):
    partition = Partition(bench, monkeypatch, [(None, 11)], open_age_ms=11)
    partition.meanwhile = lambda: setattr(partition, meanwhile, LogConfig())
    assert await partition.check() == []


async def test_a_refusal_is_logged_now_and_then_and_the_next_check_goes_on(bench, monkeypatch):
    partition = Partition(bench, monkeypatch, [OLD, OLD])
    bench.apply(MoveLogStart(topic_id=topic_id(1), log_start_offset=30))
    bench.refusals, partition.high_watermark = [RequestTimedOut("late")] * 2, 150

    refused = "WARNING t-0: retention couldn't move the log's start to 150: late"
    assert [await partition.check() for _ in range(4)] == [[refused], [], [deleted(149, first=30)], []]

    partition.high_watermark = 200
    assert await partition.check() == [deleted(199, first=150)]
    assert (bench.parts.metrics.retention_segments, bench.parts.metrics.retention_bytes) == (2, 2000)


@pytest.mark.parametrize(("is_stuck", "is_all_deleted"), [(False, False), (False, True), (True, False), (True, True)])
async def test_a_segment_that_cannot_be_sealed_expires_as_if_it_were(bench, monkeypatch, is_stuck, is_all_deleted):
    partition = Partition(bench, monkeypatch, [(None, 0)], open_age_ms=11 if is_stuck else 0)
    partition.sealed = partition.chain.sealed.pop()
    partition.is_open, partition.is_all_deleted = not is_stuck, is_all_deleted

    ending = ["retry t-0" if is_stuck else "seal for AGE"] * is_all_deleted
    assert await partition.check() == [deleted(99)] * is_stuck + ending


class Store(list):
    node_id = 1

    def __init__(self, led, followed):
        super().__init__(led.values())
        self.get, self.followed = lambda *key: led.get(key), followed

    def holds(self, segment):
        return 1 in segment.holders


async def test_a_node_measures_its_replicas_from_the_start_of_each_log(bench):
    def opened(name, end_offset, position, shares=(), segment=None):
        log = SimpleNamespace(segment=segment or bench.partition(name).open, end_offset=end_offset, position=position)
        return SimpleNamespace(topic_id=bench.image.topic(name).id, index=0, log=log, share_groups=shares)

    bench.build()
    histories = {"led": "1 2 1 1", "followed": "21", "behind": "2 1 21", "theirs": "2 2", "shared": "1", "unused": "1"}
    for number, (name, history) in enumerate(histories.items(), 1):
        for at, members in enumerate(history.split()):
            (bench.roll if at else bench.create)(name, *map(int, members))
        if number <= 3:
            bench.apply(MoveLogStart(topic_id=topic_id(number), log_start_offset=3))

    led = {(topic_id(1), 0): opened("led", 307, 70), (topic_id(5), 0): opened("shared", 0, 0, "g")}
    outdated = opened("behind", 9, 90, segment=bench.partition("followed").open)
    store = Store(led, {(topic_id(2), 0): opened("followed", 8, 80), (topic_id(3), 0): outdated})

    sizes = [replica_size_of(topic, 0, store) for topic in bench.image.topics.values()]
    assert sizes == [(204, 2070), (5, 80), (100, 1000), None, (0, 0), (0, 0)]
    assert await total_replica_size(bench.image, store, bench.parts.slicer) == (309, 3150)

    store.append(opened("unused", 0, 0))
    assert await led_segments(store, bench.parts.slicer) == [
        LedSegment(topic_id=topic_id(1), segment_id=4, size_bytes=70),
        LedSegment(topic_id=topic_id(5), segment_id=1, has_share_groups=True),
    ]
