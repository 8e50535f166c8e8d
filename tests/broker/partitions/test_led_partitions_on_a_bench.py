"""What each change of the metadata does to a leader's partitions, as a command and in a snapshot. No file is real."""

import asyncio
import errno
from contextlib import contextmanager
from dataclasses import replace
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import compact, move, topic_id
from support.nodes.bench import untimed

from walrusmq.broker.metadata.commands import (
    ALL_NODES,
    DeleteTopic,
    MoveLogStart,
    ResourceType,
    SetConfigs,
    SetHolders,
)
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, SCHEMAS_TOPIC
from walrusmq.broker.partitions import led_partitions
from walrusmq.broker.partitions.led_partitions import LedPartitions
from walrusmq.broker.partitions.moves import RACK_READER_S, Moves
from walrusmq.broker.partitions.topic_traffic import MAX_TOPICS, OTHER_TOPICS, Appends, TopicTraffic
from walrusmq.protocol.errors import KafkaError, KafkaStorageError, NotLeaderOrFollower
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.rollover_reason import RolloverReason

ONE = topic_id(1)


class Played:
    """A partition."""

    is_open, may_be_deposed, followers, recovery = True, False, None, None
    high_watermark = high_position = 0

    def __init__(self, bench, topic, index=0, topic_id=ONE, config=None, sealed=(), open_segment=None, **_):
        self.topic, self.index, self.topic_id, self.config = topic, index, topic_id, config
        self.log = SimpleNamespace(segment=open_segment, unused_offsets=0)
        self.chain = SimpleNamespace(sealed=list(sealed))
        self.note = lambda text: bench.note(f"{self} {text}")
        self.check_leader_epoch = bench.noting("check epoch")

    def __str__(self):
        return f"{self.topic}-{self.index}"

    def was_sealed(self, segment):
        self.note(f"sealed {segment.id}")

    def open_next(self, segment, sealed):
        self.note(f"opens {segment.id} after {sealed and sealed.id}")
        self.log.segment = segment
        self.chain.sealed += [sealed] if sealed else []

    def stop(self):
        self.note("stops")

    def notify(self):
        self.note("notifies")

    def gone_error(self):
        return NotLeaderOrFollower("it is gone")


class Leader:
    """Node 1, with its store and its forwarder. Each partition has a batch in its queue."""

    is_full = False

    def __init__(self, bench, monkeypatch, nodes=3, **settings):
        self.bench = bench.build(nodes, **settings)
        self.with_files, self.crashed, self.offered, self.errors, self.forwarded = set(), set(), set(), [], {}
        self.opener = self.folders = self.offers = self.appends = self.earlier = self
        self.scanned = []

        noting = bench.noting
        self.settle_losses, self.step_down, self.resume = noting("settle"), noting("step down"), noting("resume")
        self.remember_refusals = noting("remember refusals of")
        self.begin = lambda partition, waiting: partition.note(f"forwards {[each.batch for each in waiting]}")
        for name in ("remove", "set_aside", "release", "remember"):
            setattr(self, name, lambda topic, *more, name=name: noting(name)(topic[-1], *more))
        for name in ("forget_gaps", "resume_forwarding"):
            setattr(self, name, lambda key, name=name: noting(name)(key[0][-1], key[1]))

        for name, show in {
            "move_log_start": lambda offset: f"starts at {offset}",
            "switch_generation": lambda number, new: f"switches {number} to {new and new.generation}",
            "switch_holders": lambda new: f"finds {new.id} on {new.holders}",
        }.items():
            monkeypatch.setattr(led_partitions, name, lambda partition, *more, show=show: partition.note(show(*more)))

        parts = bench.parts
        rollovers = SimpleNamespace(begin=lambda partition, reason: partition.note(f"rolls: {reason.name}"))
        self.led = LedPartitions(
            parts.me, parts.image, parts.settings, self, rollovers, parts.slicer, self, self.stream
        )
        bench.image.subscribe(self.led.follow)

    def stream(self, partition):
        partition.followers = "followers"
        partition.note("replicates")

    def open_partition(self, *, scanned, **facts):
        if self.errors:
            self.bench.note("try")
            raise self.errors.pop(0)

        partition = Played(self.bench, **facts)
        partition.note(f"is opened{' as scanned' * bool(scanned)}")
        if partition.topic in self.crashed:
            partition.recovery = SimpleNamespace(needs_rollover=partition.index == 0)
        return partition

    async def scan_ahead(self, name, key, sealed, opened, log_start_offset):
        return await asyncio.sleep(0.25, "scanned")

    def has_files(self, key):
        return (key[0][-1], key[1]) in self.with_files

    def folder_of(self, name, _, index):
        return SimpleNamespace(path=f"/{name}-{index}")

    def clear_strays(self, known, deleted):
        self.bench.note(f"keep {sorted((topic[-1], index) for topic, index in known)}, {len(deleted)} deleted")

    def found_of(self, deleted):
        return [(topic, index) for topic in deleted for index in (0, 1)]

    def get(self, topic, index):
        return self.led.by_id.get(topic, {}).get(index)

    def has_recent(self, key, segment_id, seconds):
        return (key[1], segment_id) in self.offered

    def hand_over(self, partition):
        return [SimpleNamespace(batch="batch", done=self.bench.noting("refuse:"))]

    def lines(self):
        return untimed(self.bench.diary())

    @contextmanager
    def missing(self, is_missed=True):
        """The node learns of what happens meanwhile from a snapshot."""
        self.lines()
        image = self.bench.image
        if is_missed:
            image.unsubscribe(self.led.follow)
        yield
        if is_missed:
            image.subscribe(self.led.follow)
            image.load(image.snapshot())


@pytest.fixture
async def node(bench, monkeypatch):
    node = Leader(bench, monkeypatch)
    yield node
    await node.led.stop()


def refused(why):
    return ["t-0 stops", "remember refusals of t-0", "remember 1 0 batch", f"refuse: {why}: nothing was written"]


RESUME = "resume_forwarding 1 0"
LEAVE = ["forget_gaps 1 0", "release 1 0"]
HAND_OVER = [*LEAVE, "t-0 forwards ['batch']"]
STEP_DOWN = ["forget_gaps 1 0", *refused("node 1 no longer leads t-0"), "step down t-0"]
REOPEN = [*LEAVE, *refused("t-0 has had other segments meanwhile"), "t-0 is opened"]
NEXT = ["t-0 opens 3 after 2", "resume t-0"]
SAME = ["t-0 starts at 0"]


def set_holders(bench, holders, **more):
    version = bench.partition("t").sealed[0].version
    bench.apply(SetHolders(topic_id=ONE, segment_id=1, version=version, holders=holders, size_bytes=1000, **more))


@pytest.mark.parametrize("is_missed", [False, True])
@pytest.mark.parametrize(
    ("members", "change", "by_command", "by_snapshot"),
    [
        ([1], lambda bench: bench.roll("t"), [RESUME, "t-0 sealed 2", *NEXT], NEXT + SAME),
        (
            [1],
            lambda bench: [bench.roll("t"), bench.apply(MoveLogStart(topic_id=ONE, log_start_offset=200))],
            [RESUME, "t-0 sealed 2", *NEXT, "t-0 starts at 200"],
            ["t-0 opens 3 after None", "resume t-0", "t-0 starts at 200", "t-0 switches 1 to None", "t-0 notifies"],
        ),
        ([1], lambda bench: bench.roll("t", 2), [RESUME, "t-0 sealed 2", *HAND_OVER], HAND_OVER),
        (
            [1],
            lambda bench: [bench.roll("t", 2), bench.roll("t", 1)],
            [RESUME, "t-0 sealed 2", *HAND_OVER, RESUME, "t-0 is opened"],
            REOPEN,
        ),
        (
            [1, 2],
            lambda bench: bench.roll("t"),
            [RESUME, "t-0 sealed 2", NEXT[0], "t-0 replicates", NEXT[1]],
            [*REOPEN, "t-0 replicates"],
        ),
        ([1, 2], lambda bench: bench.roll("t", 2, 1), [RESUME, "t-0 sealed 2", *HAND_OVER], REOPEN[:-1]),
        ([1, 2], lambda bench: bench.kill(1), STEP_DOWN, STEP_DOWN),
        ([1, 2], lambda bench: bench.register(1), STEP_DOWN, STEP_DOWN),
        ([1, 2], lambda bench: bench.kill(2), [], SAME),
        ([1], lambda bench: bench.kill(1), [], SAME),
        (
            [1],
            lambda bench: bench.apply(MoveLogStart(topic_id=ONE, log_start_offset=7)),
            ["t-0 starts at 7"],
            ["t-0 starts at 7"],
        ),
        (
            [1],
            lambda bench: bench.apply(compact(1)),
            ["t-0 switches 1 to 1"],
            [*SAME, "t-0 switches 1 to 1", "t-0 notifies"],
        ),
        (
            [1],
            lambda bench: bench.apply(move(bench.image, 1, 1, 3)),
            ["t-0 finds 1 on (3,)"],
            [*SAME, "t-0 finds 1 on (3,)", "t-0 notifies"],
        ),
        (
            [1, 2],
            lambda bench: set_holders(bench, []),
            ["t-0 switches 1 to None", "t-0 notifies"],
            [*SAME, "t-0 switches 1 to None", "t-0 notifies"],
        ),
        (
            [1],
            lambda bench: bench.apply(DeleteTopic(topic_id=ONE)),
            ["INFO deleted topic t (partitions: 2)", "remove 1 0", "remove 1 1"],
            ["remove 1 1", "remove 1 0"],
        ),
    ],
)
async def test_a_partition_follows_the_metadata(bench, node, members, change, by_command, by_snapshot, is_missed):
    bench.create("t", *members, partitions=2)
    bench.roll("t")
    assert node.lines()[:3] == ["INFO created topic t (partitions: 2)", RESUME, "t-0 is opened"]

    with node.missing(is_missed):
        change(bench)

    assert node.lines() == (by_snapshot if is_missed else by_command)
    topic = bench.image.topics.get(ONE)
    is_led = topic is not None and node.led.leads(topic.partitions[0])
    assert [str(partition) for partition in node.led] == ["t-0"] * is_led
    assert (list(node.led.by_name), list(node.led.by_id)) == (["t"] * is_led, [ONE] * is_led)
    assert node.led.moves.has_led(ONE, 0) == any("forwards" in line for line in (by_command, by_snapshot)[is_missed])


async def test_a_coordinators_batches_are_refused_instead_of_forwarded(bench, node):
    bench.create(OFFSETS_TOPIC, 1)
    node.led.get(ONE, 0)
    bench.roll(OFFSETS_TOPIC, 2)
    assert node.lines()[-3:] == [*LEAVE, "refuse: it is gone"]

    for node_id, has_led in [(2, True), (1, False)]:
        bench.kill(node_id)
        assert node.led.moves.has_led(ONE, 0) == has_led


async def test_a_topic_that_is_missing_without_a_deletion_is_set_aside_in_slices(bench, node, monkeypatch):
    monkeypatch.setattr(led_partitions, "PARTITIONS_AT_ONCE", 2)
    before = bench.image.snapshot()
    bench.create("t", 1, partitions=3)
    partitions = [node.led.get("t", index) for index in range(3)]
    assert list(node.led) == partitions
    node.lines()

    bench.image.load(before)

    assert (node.lines(), list(node.led), node.led.by_name) == (["set_aside 1 0", "set_aside 1 1"], [], {})
    assert untimed(await bench.after(1)) == ["set_aside 1 2"]


async def test_why_a_partition_is_not_found(bench, node):
    bench.create("t", 1, partitions=3)
    bench.roll("t", 2, index=1)
    node.led.unopened[ONE, 2] = "why"

    def outcome(topic, index, epoch=-1):
        try:
            return str(node.led.find(topic, index, epoch))
        except KafkaError as error:
            return f"{type(error).__name__}: {error}"

    assert [outcome("t", index) for index in range(-1, 4)] == [
        "UnknownTopicOrPartition: topic t has 3 partitions, and no partition -1",
        "t-0",
        "NotLeaderOrFollower: node 1 doesn't lead t/1",
        "KafkaStorageError: t/2 can't be opened: the log of its node says why",
        "UnknownTopicOrPartition: topic t has 3 partitions, and no partition 3",
    ]
    assert outcome("u", 0) == "UnknownTopicOrPartition: there is no topic u"
    assert outcome(b"\1\2", 0) == "UnknownTopicId: there is no topic with id 0102"
    assert outcome("t", 0, -2) == "FencedLeaderEpoch: -2 isn't a valid leader epoch"
    assert (outcome("t", 0, 5), node.lines()[-3:]) == ("t-0", ["t-0 is opened", "check epoch -1", "check epoch 5"])

    node.led.get("t", 0).may_be_deposed = True
    assert outcome("t", 0) == "NotLeaderOrFollower: no controller answers, so another node may lead t-0 by now"


@pytest.mark.parametrize("nodes", [1, 2])
async def test_a_partition_may_change_its_leader_while_it_is_sealed_or_offered(bench, monkeypatch, nodes):
    node = Leader(bench, monkeypatch, nodes)
    bench.create("t", 1, partitions=4)
    node.led.get("t", 0).is_open = False
    node.led.get("t", 1)
    node.offered = {(1, 2), (2, 2), (3, 1), (3, 3), (-1, 2)}

    assert [index for index in range(-1, 5) if node.led.is_changing_leader("t", index)] == [0, 2] * (nodes - 1)
    assert not node.led.is_changing_leader("u", 0)


async def test_a_sender_waits_while_its_forwarded_batches_could_be_overtaken_or_use_too_much(bench, node):
    bench.create("t", 2, partitions=2)
    node.forwarded[7] = SimpleNamespace(checked_index=0, counts=[(ONE, 0), (ONE, 1)])
    assert (node.led.must_wait(7), node.forwarded[7].checked_index) == (False, bench.image.applied_index)

    node.is_full = True
    assert (node.led.must_wait(7), node.led.must_wait(8)) == (True, False)

    node.is_full = False
    bench.roll("t", 1, index=1)
    assert node.led.must_wait(7)
    assert node.led.must_wait(7)


async def test_a_start_opens_what_has_files_and_seals_what_has_crashed_or_lacks_members(bench, node):
    node.led.defer_opening()
    bench.create("t", 1, partitions=3)
    bench.create("theirs", 2)
    bench.create("short", 1, 2, 3, min_insync_replicas="2")
    bench.roll("short", 1)
    node.with_files, node.crashed = {(1, 0), (1, 1), (2, 0)}, {"t"}
    assert node.led.get("t", 0) is None
    node.lines()

    node.led.open_all()

    assert node.lines() == [
        "t-0 is opened",
        "t-1 is opened",
        "short-0 is opened",
        "short-0 rolls: REPLICA_GAINED",
        "settle",
        "keep [(1, 0), (1, 1), (1, 2), (2, 0), (3, 0)], 0 deleted",
        "t-0 rolls: RECOVERY",
    ]
    assert str(node.led.get("t", 2)) == "t-2"


@pytest.mark.parametrize(("code", "tries"), [(errno.EIO, [1.25, 3.5, 7.75]), (errno.ENOSPC, [1.25, 2.5, 3.75])])
async def test_a_partition_that_cannot_be_opened_is_tried_again(bench, node, code, tries):
    bench.create("t", 1)
    node.with_files, node.crashed, node.errors = {(1, 0)}, {"t"}, [OSError(code, "no")] * 2 + [KafkaStorageError()]
    node.lines()

    node.led.open_all()
    why = f"t-0 can't be opened from /t-0: [Errno {code}] no"
    assert (node.led.get("t", 0), node.led.unopened) == (None, {(ONE, 0): why})
    bench.image.load(bench.image.snapshot())

    opened = ["t-0 is opened as scanned", "t-0 rolls: RECOVERY", "INFO t-0 is open now", "settle"]
    assert await bench.after(60) == [
        "0 try",
        f"0 ERROR {why}. The node continues without it, and keeps trying",
        "0 keep [(1, 0)], 0 deleted",
        *(f"{at} try" for at in tries[:2]),
        *(f"{tries[2]} {line}" for line in opened),
    ]
    assert node.led.unopened == {}


@pytest.mark.parametrize("meanwhile", ["nothing", "start", "handed over", "deleted", "stop"])
async def test_a_postponed_partition_is_prepared_first_if_this_node_still_leads_it(bench, node, meanwhile):
    topic = bench.create("t", 1)
    node.led.open_later(topic, 0, KafkaStorageError("no"), bench.noting("prepare", 0))
    if meanwhile == "start":
        node.led.defer_opening()
        bench.at(2, setattr, node.led, "is_starting", False)
    elif meanwhile == "handed over":
        bench.roll("t", 2)
    elif meanwhile == "deleted":
        bench.apply(DeleteTopic(topic_id=ONE))
    elif meanwhile == "stop":
        await node.led.stop()
    node.lines()

    at = 3 if meanwhile == "start" else 1
    opened = [f"{at}.25 {line}" for line in ("t-0 is opened as scanned", "INFO t-0 is open now", "settle")]
    expected = {"handed over": ["1 settle"], "deleted": ["1 settle"], "stop": []}
    assert await bench.after(9) == expected.get(meanwhile, [f"{at} prepare", *opened])


@pytest.mark.parametrize(
    ("kind", "name", "is_applied"),
    [
        ("TOPIC", "t", True),
        ("TOPIC", "u", False),
        ("BROKER", ALL_NODES, True),
        ("BROKER", "1", True),
        ("BROKER", "2", False),
    ],
)
async def test_configs_are_applied_to_the_partitions_that_they_concern(bench, node, kind, name, is_applied):
    bench.create("t", 1)
    bench.create("u", 1)
    partition = node.led.get("t", 0)
    assert partition.config is node.led.get("u", 0).config
    partition.config = None

    bench.apply(SetConfigs(resource_type=ResourceType[kind], name=name, configs=[]))

    assert partition.config is (node.led.log_config(bench.image.topics[ONE]) if is_applied else None)


@pytest.mark.parametrize(
    ("settings", "own", "segment_ms"),
    [
        ({}, {}, None),
        ({"remote_storage_url": "file:///nowhere", "remote_storage_upload_ms": 40_000}, {}, "set"),
        (
            {"remote_storage_url": "file:///nowhere", "remote_storage_upload_ms": 40_000},
            {"segment_ms": "70000"},
            70_000,
        ),
    ],
)
async def test_the_topic_of_schemas_is_compacted_once_a_registry_owns_it(bench, monkeypatch, settings, own, segment_ms):
    node = Leader(bench, monkeypatch, **settings)
    plain = node.led.log_config(bench.create("t", 1, **own))
    compacted = node.led.log_config(bench.create("c", 1, cleanup_policy="compact", **own))
    bench.create(SCHEMAS_TOPIC, 1, **own)
    partition = node.led.get(SCHEMAS_TOPIC, 0)
    assert partition.config is plain

    node.led.reserve_schemas()

    segment_ms = {None: plain.segment_ms, "set": bench.parts.settings.store_within_ms}.get(segment_ms, segment_ms)
    assert partition.config == replace(compacted, is_reserved=True, segment_ms=segment_ms)
    assert [node.led.is_reserved(name) for name in (SCHEMAS_TOPIC, OFFSETS_TOPIC, "t")] == [True, True, False]


async def test_positions_stay_valid_until_a_failover_or_a_snapshot(bench):
    moves = Moves()

    def intact(after=None, sealed_epoch=0):
        if after is not None:
            epochs = (SimpleNamespace(leader_epoch=sealed_epoch + more) for more in (0, 1))
            moves.rolled_over(ONE, 3, after, SimpleNamespace(**dict(zip(("sealed", "open"), epochs, strict=True))))
        assert not moves.is_intact_since(ONE, 2, 9)
        return next((epoch for epoch in range(9) if moves.is_intact_since(ONE, 3, epoch)), None)

    assert [intact(), intact(RolloverReason.ENTRIES, 2), intact(RolloverReason.ENTRIES, 3)] == [None, 2, 2]
    assert intact(RolloverReason.RECOVERY, 4) == 5

    for number in (1, 2):
        moves.handed_over(topic_id(number), 3)
    moves.image_replaced({ONE})
    assert (intact(), moves.has_led(ONE, 3), moves.has_led(topic_id(2), 3)) == (None, True, False)

    intact(RolloverReason.ENTRIES)
    moves.forget(ONE)
    assert (intact(), moves.has_led(ONE, 3)) == (None, False)

    assert not moves.may_strand_readers(LogConfig())
    moves.note_rack_reader()
    assert not moves.may_strand_readers(LogConfig(is_reserved=True))
    strands = [
        await asyncio.sleep(seconds) or moves.may_strand_readers(LogConfig()) for seconds in (RACK_READER_S - 1, 2)
    ]
    assert strands == [True, False]


@pytest.mark.parametrize("limit", [2, 1000])
def test_traffic_counts_records_and_never_decreases_and_its_topics_are_limited(bench, limit):
    traffic, count = TopicTraffic(), min(limit, MAX_TOPICS)
    partitions = [Played(bench, str(number)) for number in [*range(count + 2), 0]]
    for partition in partitions:
        partition.high_watermark, partition.high_position = 100, 1000
        traffic.start_counting(partition, limit)

    for end, position, unused in [(105, 1050, 0), (103, 1030, 0), (110, 1040, 2), (111, 1045, 2)]:
        for partition in partitions:
            traffic.count(partition)
            partition.high_watermark, partition.high_position, partition.log.unused_offsets = end, position, unused
    for partition in partitions:
        traffic.stop_counting(partition)
        partition.high_watermark = 500
        traffic.count(partition)
    traffic.forget("1")

    single = {str(number): Appends(9, 65) for number in range(2, count)}
    assert traffic.by_topic == {"0": Appends(18, 130), OTHER_TOPICS: Appends(18, 130)} | single
