"""A node's report of itself, with its limits, and the batch headers that it reads for lag. The test plays its parts."""

from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id
from support.nodes.reports import ends, services_of

import walrusmq
from walrusmq.broker.activity import hidden_offsets, own_activity, record_times
from walrusmq.broker.activity.hidden_offsets import HiddenOffsets, MarkerScan
from walrusmq.broker.activity.own_activity import OwnActivity
from walrusmq.broker.groups.offsets import CommittedOffset
from walrusmq.broker.metadata.commands import MoveLogStart
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.repair.segment_names import SegmentName
from walrusmq.broker.shares.outcomes import Outcomes
from walrusmq.protocol.coverage import ListedShards
from walrusmq.protocol.errors import NotCoordinator
from walrusmq.protocol.frames import FileRegion
from walrusmq.protocol.messages.internal import describe_activity as messages
from walrusmq.protocol.messages.internal.describe_record_times import UNKNOWN_TIME, DescribeRecordTimesRequest
from walrusmq.protocol.records.header import HEADER_BYTES, PLACED
from walrusmq.runtime.disk.disk_space import DiskSpace
from walrusmq.runtime.timing.time_slicer import run_to_end
from walrusmq.segments.segment import Abort

T = topic_id(1)


class Log:
    """A led partition. Each letter is a batch of one offset, which is as long as its header, and has it as its time.

    A batch is Plain, a Marker, Empty, plain but Copied, or in a transaction of the producer 1 or 2.
    """

    def __init__(self, text, *, index=0, topic="t", aborts=(), held_back=0):
        self.text, self.aborts = text, aborts
        self.topic, self.topic_id, self.index = topic, T, index
        self.log = SimpleNamespace(segment=SimpleNamespace(id=3), position=10 * len(text), unused_offsets="C" in text)
        self.held_back = held_back
        self.log_start_offset = self.pins = self.reads = 0
        self.is_gone = self.is_in_memory = False
        self.error = self.waits_at = None

    high_watermark = property(lambda self: len(self.text))
    last_stable_offset = property(lambda self: len(self.text) - self.held_back)

    def read(self, offset):
        """Two batches at most."""
        self.reads += 1
        if self.error:
            raise self.error
        if offset == self.waits_at or offset >= len(self.text):
            return None

        Log.last_read = self
        end = min(offset + 2, self.last_stable_offset)
        if self.is_in_memory:
            return b"".join(at.to_bytes(HEADER_BYTES) for at in range(offset, end))
        self.pins += 1
        handle = SimpleNamespace(fd=0, unpin=lambda: setattr(self, "pins", self.pins - 1))
        return FileRegion(handle, offset * HEADER_BYTES, (end - offset) * HEADER_BYTES)


def header_in(data, at=0):
    offset = int.from_bytes(data[at : at + HEADER_BYTES])
    kind = Log.last_read.text[offset]
    return SimpleNamespace(
        **dict.fromkeys(("base_offset", "last_offset", "max_timestamp"), offset),
        size_bytes=HEADER_BYTES,
        is_control=kind == "M",
        is_transactional=kind in "M12",
        producer_id=2 if kind == "2" else 1,
        record_count=int(kind != "E"),
        base_sequence=PLACED if kind == "C" else 0,
    )


FILES = SimpleNamespace(pread=lambda fd, size, position: (position // HEADER_BYTES).to_bytes(size))


@pytest.fixture(autouse=True)
def played_logs(monkeypatch):
    monkeypatch.setattr(hidden_offsets, "read_committed", lambda log, offset, *_: (log.read(offset), log.aborts, None))
    monkeypatch.setattr(record_times, "read_records", lambda log, offset, _, minimum_one: log.read(offset))
    for module in (hidden_offsets, record_times):
        monkeypatch.setattr(module, "parse_header", header_in)


@pytest.mark.parametrize("is_in_memory", [False, True])
@pytest.mark.parametrize(
    ("text", "facts", "hidden"),
    [
        ("1MP", {}, []),
        ("PE1MMP2M", {}, [(1, 2), (3, 5), (7, 8)]),
        ("EEC", {}, [(0, 2)]),
        ("11P2121M", {"aborts": [Abort(1, 1, 6)]}, [(1, 2), (4, 5), (7, 8)]),
        ("1M1M1M", {"log_start_offset": 2, "held_back": 1}, [(3, 4)]),
        ("M" + "1" * 8 + "M", {}, [(9, 10)]),
        ("M1M1M1M", {}, [(2, 3), (4, 5), (6, 7)]),
        ("MM", {"log_start_offset": 2}, []),
    ],
)
def test_the_last_runs_of_markers_aborted_records_and_empty_batches_are_found(text, facts, hidden, is_in_memory):
    log, scan = Log(text), MarkerScan(max_offsets=9, max_runs=3)
    vars(log).update(facts, is_in_memory=is_in_memory)
    assert run_to_end(scan.advance(log, FILES))
    assert (list(scan.hidden), scan.scanned, log.pins) == (hidden, log.last_stable_offset, 0)


async def test_scans_go_on_where_they_were_and_wait_only_for_a_moment(bench):
    scanner = HiddenOffsets(services_of(bench.build(), store=SimpleNamespace(files=FILES)))
    late, stuck, broken, gone = logs = [Log("1M1M") for _ in range(4)]
    late.waits_at, stuck.waits_at, broken.error, gone.is_gone = 3, 2, OSError(), True
    bench.at(0.1, setattr, late, "waits_at", None)

    scans = await scanner.scan(logs)
    assert [list(scans[log].hidden) for log in logs] == [[(1, 2), (3, 4)], [(1, 2)], [], []]
    assert bench.time.elapsed_s < 0.25

    late.text, late.reads = "1M1MMP", 0
    for _ in range(2):
        assert {log: list(scan.hidden) for log, scan in (await scanner.scan([late])).items()} == {
            late: [(1, 2), (3, 5)]
        }
        assert late.reads == 1


async def test_a_records_time_is_read_where_the_record_is(bench, monkeypatch):
    monkeypatch.setattr(record_times, "MAX_HELD_READS", 2)
    bench.build().create("t", 1, partitions=4)
    bench.apply(MoveLogStart(topic_id=T, partition=0, log_start_offset=1))
    bench.roll("t", index=2, entries=5, next_first_offset=7)
    bench.roll("t", 2, index=2, entries=5)
    bench.roll("t", 1, index=2, entries=5)
    logs = {0: Log("PPMMP" + "M" * 10), 1: Log("P")}
    logs[1].error = OSError()

    async def read_held(held, offset, max_bytes):
        if offset == 3:
            raise OSError
        return SimpleNamespace(records=offset.to_bytes(HEADER_BYTES))

    store = SimpleNamespace(files=FILES, holds=lambda sealed: 1 in sealed.holders, held=SimpleNamespace(read=read_held))
    node = services_of(bench, store=store, led=SimpleNamespace(get=lambda _, index: logs.get(index)))
    found = {(0, 0): (1, 1), (0, 2): (4, 4), (0, 5): (14, 13), (0, 13): (15, 14), (2, 12): None, (2, 5): (5, 7)}
    found |= dict.fromkeys([(2, 3), (2, 2), (1, 0), (3, 0), (4, 0), (-1, 0)])
    indexes, offsets = map(list, zip(*found, strict=True))

    request = DescribeRecordTimesRequest(topic_ids=[T] * len(found), indexes=indexes, offsets=offsets)
    response = await record_times.describe_record_times(request, node)
    expected = [answer or (offset, UNKNOWN_TIME) for (_, offset), answer in found.items()]
    assert (list(zip(response.record_offsets, response.timestamps, strict=True)), logs[0].pins) == (expected, 0)


class Part:
    """An `OnDemand`."""

    def __init__(self, started=None):
        self.started = started

    def __call__(self):
        return self.started


class Led(list):
    is_starting = False


def shards_with(**facts):
    loaded = [SimpleNamespace(index=0, **facts), SimpleNamespace(index=1, groups={})]
    return SimpleNamespace(
        loaded=loaded,
        log=SimpleNamespace(count=5),
        is_up_to_date=lambda shard: not shard.index,
        now_ms=lambda: 10_000,
        find=lambda name: None if name == "moving" else loaded[0],
    )


@pytest.fixture
def node(bench):
    bench.build().create("t", 1, partitions=3)
    return services_of(
        bench,
        led=Led(),
        store=SimpleNamespace(files=FILES, holds=lambda segment: segment.is_held),
        disk=SimpleNamespace(space=lambda: DiskSpace(10, 30)),
        cluster=SimpleNamespace(failing_disks=lambda: {3: "it hangs"}),
        diagnostics=SimpleNamespace(unstored_age_ms=lambda: 70),
        fetches=SimpleNamespace(is_ending_waits=False),
        transactions=Part(),
        groups=Part(),
        shares=Part(),
        repair=None,
    )


async def report_of(node, **asked):
    counts = SimpleNamespace(bytes_received=1, bytes_sent=2, repaired_bytes=3)
    own = OwnActivity(
        node,
        SimpleNamespace(metrics=counts, connections="abcd"),
        None,
        unready=lambda: ["it is starting"],
        warnings=lambda: ["warning: it is full"],
        is_catching_up=lambda: True,
        sealed=lambda: node.repair,
        health=lambda: messages.NodeHealth(is_known=True),
    )
    return await own.peer_handlers()[messages.DescribeActivityRequest](messages.DescribeActivityRequest(**asked), None)


@pytest.mark.parametrize("include_health", [False, True])
async def test_the_report_of_a_node_without_coordinators(node, include_health):
    node.led += [Log("1M"), Log("EC", index=1)]
    assert await report_of(node, include_health=include_health) == messages.DescribeActivityResponse(
        version=walrusmq.__version__,
        problems=["it is starting"],
        warnings=["it is full"],
        free_disk_bytes=10,
        total_disk_bytes=30,
        bytes_received=1,
        bytes_sent=2,
        repaired_bytes=3,
        connections=4,
        is_catching_up=True,
        disk_failures=[messages.DiskFailure(node_id=3, problem="it hangs")],
        unstored_age_ms=70,
        health=messages.NodeHealth(is_known=include_health),
        partitions=ends((1, 0, 3, 2, 20), (1, 1, 3, 2, 20)),
        transactional=[messages.TransactionalPartition(topic_id=T, index=1, hidden_firsts=[0], hidden_ends=[1])],
        group_shards=ListedShards(count=0),
        transaction_shards=ListedShards(count=0),
    )


def at_once(result):
    yield
    return result


async def test_the_oldest_long_transactions_and_the_last_markers_are_reported(node, monkeypatch):
    def opened(open_ms):
        state = SimpleNamespace(value="Ongoing")
        facts = SimpleNamespace(state=state, timeout_ms=60, partitions={"t": {0: None, 2: None}})
        facts.open_ms = lambda now_ms: now_ms - 10_000 + open_ms
        return str(open_ms), facts

    monkeypatch.setattr(own_activity, "MAX_HIDDEN_RUNS", 5)
    transactions = list(map(opened, (999, 1000, 5000)))
    node.transactions = Part(SimpleNamespace(shards=shards_with(), open_transactions=lambda: at_once(transactions)))
    node.led += [
        Log("M1M1M"),
        Log("1M", index=1),
        Log("P1", index=2, held_back=1),
        Log("P"),
        Log("M", topic=OFFSETS_TOPIC),
    ]

    report = await report_of(node)
    facts = {"state": "Ongoing", "timeout_ms": 60, "topics": [messages.TransactionTopic(topic="t", indexes=[0, 2])]}
    assert report.transactions == [
        messages.LongTransaction(transactional_id=str(ms), open_ms=ms, **facts) for ms in (5000, 1000)
    ]
    assert report.transaction_shards == ListedShards(count=5, indexes=[0])
    assert [(each.index, each.held_back, each.hidden_firsts, each.hidden_ends) for each in report.transactional] == [
        *((0, 0, [2, 4], [3, 5]), (1, 0, [1], [2]), (2, 1, [], [])),
    ]


@pytest.mark.parametrize(("is_stuck", "problem"), [(True, "no room"), (False, "no room"), (True, "")])
async def test_missing_segments_on_their_way_and_records_in_flight_are_reported(node, is_stuck, problem):
    def transfer(is_held):
        held = SimpleNamespace(segment=SimpleNamespace(is_held=is_held, size_bytes=9))
        return SimpleNamespace(source=2, done_bytes=4, held=held)

    transfers = SimpleNamespace(
        in_progress={SegmentName(T, 1, 5): transfer(False), SegmentName(T, 1, 6): transfer(True)}
    )
    node.repair = SimpleNamespace(reconciler=SimpleNamespace(is_stuck=is_stuck, problem=problem), transfers=transfers)
    queues = [
        SimpleNamespace(group_id="q", topic="t", partition=1, in_flight=count, first_free_offset=9) for count in (0, 7)
    ]
    node.shares = Part(SimpleNamespace(queues=lambda: queues, outcomes=Outcomes()))

    report = await report_of(node)
    assert report.repairs == [
        messages.Repair(topic_id=T, partition=1, segment_id=5, source=2, done_bytes=4, size_bytes=9)
    ]
    assert report.repair_problems == (["no room"] if is_stuck and problem else [])
    assert report.in_flight == [messages.InFlight(group_id="q", topic="t", index=1, records=7, first_free_offset=9)]


def with_groups(bench, node, *rows, kind="consumer", **facts):
    """Each row has a group's name, its number of members, the times of its commits in ``t``, and its topics."""
    bench.create(OFFSETS_TOPIC, 1)
    groups, offsets = {}, {}
    for name, members, times_ms, subscribed in rows:
        clients = dict.fromkeys(range(members), SimpleNamespace(client_id="app", client_host="/host"))
        groups[name] = SimpleNamespace(group_id=name, group_type=kind, generation=4, members=clients, **facts)
        vars(groups[name]).update(
            has_members=bool(members), state=SimpleNamespace(value="Stable"), subscribed_topics=subscribed.copy
        )
        commits = {index: CommittedOffset(ms + 1, commit_ms=ms) for index, ms in enumerate(times_ms)}
        offsets[name] = {"t": commits} if commits else {}

    def committed(name):
        if name == "moving":
            raise NotCoordinator
        return offsets[name]

    shards = shards_with(groups=groups, offsets=SimpleNamespace(of=offsets.get), last_member_ms=lambda _: None)
    node.groups = Part(SimpleNamespace(shards=shards, shard=shards.find, committed=SimpleNamespace(of=committed)))


@pytest.mark.parametrize(
    ("max_groups", "max_offsets", "names", "left_out", "running_left_out"),
    [
        (9, 99, "bcda", 0, 0),
        (4, 99, "bcd", 1, 0),
        (1, 99, "b", 4, 2),
        (9, 10, "bcd", 1, 0),
        (9, 9, "bc", 2, 0),
        (9, 5, "cd", 2, 1),
    ],
)
async def test_the_groups_that_matter_most_get_the_room(
    bench, node, monkeypatch, max_groups, max_offsets, names, left_out, running_left_out
):
    """They need room for 3, 6, 1 and 3 members and partitions."""
    monkeypatch.setattr(own_activity, "MAX_GROUPS", max_groups)
    monkeypatch.setattr(own_activity, "MAX_GROUP_OFFSETS", max_offsets)
    rows = [
        ("a", 0, [5], []),
        ("b", 2, [1], ["t", "missing"]),
        ("c", 1, [], []),
        ("moving", 1, [], []),
        ("d", 0, [7, 2], []),
    ]
    with_groups(bench, node, *rows)

    report = await report_of(node)
    assert "".join(each.group_id for each in report.groups) == names
    assert (report.groups_left_out, report.running_groups_left_out) == (left_out, running_left_out)
    assert report.group_shards == ListedShards(count=5, indexes=[0])
    if names[0] == "b":
        assert report.groups[0] == messages.GroupActivity(
            group_id="b",
            state="Stable",
            generation=4,
            group_type="consumer",
            active_ms=1,
            members=[messages.GroupMember(client_id="app", client_host="/host")] * 2,
            committed=[messages.GroupOffsets(topic="t", indexes=[0], offsets=[2], active_ms=1)],
            subscribed=["missing", "t"],
        )


async def test_a_share_group_reports_where_it_starts_and_how_much_of_the_rest_is_done(bench, node):
    def state(start_offset):
        return SimpleNamespace(start_offset=start_offset, lag=lambda start, end, gaps: end - start - 3)

    bench.apply(MoveLogStart(topic_id=T, partition=0, log_start_offset=8))
    by_topic = {topic_id(9): {0: state(0)}, T: {0: state(5), 1: state(0), 2: state(-1), 3: state(0)}}
    with_groups(bench, node, ("q", 1, [], ["t"]), kind="share", states=SimpleNamespace(by_topic=by_topic))
    (queue,) = (await report_of(node)).groups
    assert queue.shares == [messages.ShareOffsets(topic="t", indexes=[0, 1], start_offsets=[8, 0], done_counts=[3, 3])]
    assert queue.subscribed == []


@pytest.mark.parametrize(("is_starting", "is_stopping"), [(False, False), (True, False), (False, True)])
async def test_a_report_starts_the_group_coordinator_only_on_a_node_that_serves(bench, node, is_starting, is_stopping):
    bench.create(OFFSETS_TOPIC, 1)
    node.led.is_starting, node.fetches.is_ending_waits = is_starting, is_stopping
    node.groups = bench.noting("start")
    node.groups.started = None
    await report_of(node)
    assert bool(bench.diary()) != (is_starting or is_stopping)
