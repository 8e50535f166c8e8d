"""Where a node gets a segment's bytes from, and what it does if nobody has them. No file or peer is real."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id
from support.nodes.bench import untimed

from walrusmq.broker.repair import transfers
from walrusmq.broker.repair.replica_repair import ReplicaRepair
from walrusmq.broker.repair.segment_names import SegmentName, find_sealed
from walrusmq.broker.repair.transfers import Transfers
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import CorruptMessage, KafkaError, KafkaStorageError
from walrusmq.protocol.messages.internal.hold_segment import HoldSegmentRequest
from walrusmq.segments.log.partition_folder import GAPS
from walrusmq.segments.segment import STORE

NAME = SegmentName(topic_id(1), 0, 2)
CUT = TransportError("cut")


async def outcome(work):
    try:
        return await work
    except (KafkaError, OSError) as error:
        return f"{type(error).__name__}: {error}"


class Node:
    """Node 1 of four, with its store. Segment 2 of t-0 has three batches of one byte each.

    A copy is a text: "+" is an intact batch, and "x" a damaged one. Each read takes a second, and gives one batch.
    """

    folder, path, was_corrupt, is_restored = "/data", "/log", False, False

    def __init__(self, bench, own="", copies=(), **facts):
        self.bench, self.own, self.copies = bench.build(4), own, dict(copies)
        self.sealed = bench.create("t", 2).partitions[0].sealed
        for _ in range(2):
            bench.roll("t", size_bytes=3)
        self.sealed[1] = replace(self.sealed[1], **facts)
        self.resources = self.files = self.local = self.stored = self
        self.gaps, self.has_gaps, self.salvaged_logs = {}, False, set()
        self.report_corruption = lambda _, __, why: bench.note(f"report {why}")

    @property
    def held(self):
        return find_sealed(self.bench.image, NAME)

    def holds(self, segment):
        return 1 in segment.holders

    async def run(self, name, work):
        return work()

    def folder_of(self, held):
        return self

    def file(self, segment_id, kind, generation):
        return f"/{segment_id}.{generation}"

    async def size_of(self, held):
        return len(self.own)

    async def read(self, source, log, file=None, position=None, end=-1):
        if file is None:
            source, position = STORE, log
        copy = (self.gaps if file == GAPS else self.copies).get(source, "")
        self.bench.note(f"read {'store' if source == STORE else source} at {'gaps ' * (file == GAPS)}{position}")
        await asyncio.sleep(1)
        if isinstance(copy, Exception):
            raise copy
        return copy[position : position + 1].encode()


class Copier(Node):
    """It is also the replica that is being completed."""

    def __init__(self, bench, monkeypatch, *arguments, **facts):
        super().__init__(bench, *arguments, **facts)
        self.room_error, self.segment = None, None
        self.register_folder = lambda _: bench.note("register")
        self.finish = bench.noting("finish")
        for name in ("LocalReplicas", "StoredReplicas"):
            monkeypatch.setattr(transfers, name, lambda *_: self)
        monkeypatch.setattr(transfers, "SealedReplica", self.open)
        monkeypatch.setattr(transfers, "DiskSpace", SimpleNamespace(of=lambda *_: SimpleNamespace(after=int)))
        monkeypatch.setattr(transfers, "write_whole", lambda _, path, data: bench.note(f"write {data.decode()}"))
        self.transfers = Transfers(bench.parts, self, self, self.check_room)
        self.transfers.is_serving = True

    def open(self, files, folder, segment):
        self.segment, self.position = segment, 0
        return self

    wanted_position = property(lambda self: self.position)
    is_whole = property(lambda self: self.position == self.segment.size_bytes)

    def file_thread(self, folder):
        return self

    async def drained(self, *_):
        pass

    set_aside_surplus = stop = drained

    def begin(self):
        pass

    forget_added = begin

    def check(self):
        return self.add(self.own[self.position : self.position + 1].encode())

    def add(self, data):
        self.position += data == b"+"
        return None if data == b"+" else "it is damaged"

    def lacks_gaps(self):
        return not self.has_gaps

    def add_gaps(self, data):
        self.has_gaps = data == b"ok"

    def exists(self, path):
        return bool(self.own)

    def objects_of(self, held):
        return STORE in self.copies

    async def written_ms(self, source, log=None):
        return 70 + (source if log else 9)

    async def verify_replica(self, held):
        self.bench.note("verify")
        if self.own != "+++":
            raise CorruptMessage("it is damaged")

    async def check_room(self, held, missing_bytes):
        self.bench.note(f"room for {missing_bytes}")
        if self.room_error:
            raise self.room_error

    async def hold(self, **fields):
        usual = {"applied_index": self.bench.image.applied_index, "version": 0, **NAME._asdict()}
        answer = await outcome(self.transfers.answer(HoldSegmentRequest(**usual | fields), SimpleNamespace(node_id=4)))
        return getattr(answer, "is_held", answer)


SHORT = "its replica is missing or short"
FINISHED = ["finish -1", "register"]


def lacking(kind, position, *problems):
    return f"{kind}: no node can send the batch at byte {position} ({'; '.join(problems)})"


@pytest.mark.parametrize(
    ("own", "copies", "reads", "result"),
    [
        ("+++", {2: "+++"}, "", None),
        ("+x", {2: "+++", 3: "+++"}, "2:1 2:2", None),
        ("", {2: "x++", 3: "++x"}, "2:0 3:0 3:1 3:2 2:2", None),
        ("++", {2: CUT, 3: KafkaStorageError("no"), STORE: "+++"}, "2:2 3:2 store:2", None),
        ("+", {}, "", lacking("CorruptMessage", 1, "no other is live")),
        ("+", {2: "+", 3: "+x"}, "2:1 3:1", lacking("CorruptMessage", 1, f"node 2: {SHORT}", "node 3: it is damaged")),
        ("", {2: KafkaStorageError("no")}, "2:0", lacking("CorruptMessage", 0, "node 2: no")),
        ("", {2: CUT, 3: ""}, "2:0 3:0", lacking("ReplicaNotAvailable", 0, "node 2: cut", f"node 3: {SHORT}")),
        ("", {STORE: KafkaStorageError("no")}, "store:0", lacking("ReplicaNotAvailable", 0, "the object store: no")),
        ("", {2: OSError("no")}, "2:0", "KafkaStorageError: no"),
    ],
)
async def test_each_batch_comes_from_the_first_source_that_has_it_intact(
    bench, monkeypatch, own, copies, reads, result
):
    node = Copier(bench, monkeypatch, own, copies)

    assert await outcome(node.transfers.complete(node.held, [each for each in copies if each != STORE])) == result

    room = [f"room for {3 - len(own)}"] * (len(own) < 3)
    ending = [] if result else FINISHED[: 1 + bool(reads)]
    assert untimed(bench.diary()) == room + [f"read {each.replace(':', ' at ')}" for each in reads.split()] + ending
    counts = bench.parts.metrics.repaired_segments, bench.parts.metrics.repaired_bytes
    assert (counts, node.transfers.in_progress) == ((0, 0) if result else (1, 3 - own.count("+")), {})


@pytest.mark.parametrize(("own", "source", "written_ms"), [("++", 2, 72), ("++", STORE, 79), ("+++", 2, -1)])
async def test_a_log_without_timestamps_keeps_the_time_of_its_source(bench, monkeypatch, own, source, written_ms):
    node = Copier(bench, monkeypatch, own, {source: "+++"}, max_timestamp=-1, holders=(1,))
    node.was_corrupt = True

    await node.transfers.complete(node.held, [2] * (source == 2))

    lines = [line for line in untimed(bench.diary()) if not line.startswith("re")]
    assert lines == [f"finish {written_ms}", "WARNING /log (t) had damage, and was repaired from another replica"]


@pytest.mark.parametrize(
    ("own", "fields", "answer", "lines"),
    [
        ("+++", {}, True, []),
        ("+++", {"must_verify": True}, True, ["verify"]),
        ("++", {}, "CorruptMessage: it is damaged", ["verify", "report it is damaged"]),
        ("+++", {"version": 1}, "StaleMove: segment 2 has changed since version 1", []),
        ("+++", {"generation": 2}, "StaleMove: segment 2 has changed since version 0", []),
        ("+++", {"generation": 4}, "InvalidRequest: a log can't have 0 bytes", []),
        ("+++", {"segment_id": 3}, "StaleMove: segment 3 is gone", []),
        (
            "+++",
            {"applied_index": 999},
            "BrokerNotAvailable: it is starting, stopping, or behind with the metadata",
            [],
        ),
        ("", {"generation": 4, "size_bytes": 1, "merged_from": 2}, "StaleMove: segment 2 is gone", []),
        ("", {"generation": 4, "size_bytes": 1, "merged_from": 7}, "StaleMove: segment 7 is gone", []),
    ],
)
async def test_what_a_holder_answers(bench, monkeypatch, own, fields, answer, lines):
    node = Copier(bench, monkeypatch, own, holders=(1,), generation=3)
    assert (await node.hold(**{"generation": 3} | fields), untimed(bench.diary())) == (answer, lines)


@pytest.mark.parametrize(("merged_from", "first_offset"), [(0, 100), (1, 0)])
async def test_a_new_generation_comes_from_the_node_that_asks(bench, monkeypatch, merged_from, first_offset):
    node = Copier(bench, monkeypatch, "", {4: "+"}, stored_key="key")
    node.has_gaps = True

    assert await node.hold(generation=4, size_bytes=1, max_timestamp=5, merged_from=merged_from)

    assert untimed(bench.diary()) == ["room for 1", "read 4 at 0", *FINISHED]
    segment = node.segment
    assert (segment.first_offset, segment.generation, segment.max_timestamp, segment.stored_key) == (
        first_offset,
        4,
        5,
        "",
    )


@pytest.mark.parametrize(
    ("meanwhile", "error"),
    [
        ("compacted", "StaleMove: segment 2 is gone, or was compacted"),
        ("deleted", "StaleMove: segment 2 is gone, or was compacted"),
        ("stopped", "BrokerNotAvailable: it is stopping"),
        ("full", "KafkaStorageError: full"),
    ],
)
async def test_a_transfer_ends_when_it_has_lost_its_point(bench, monkeypatch, meanwhile, error):
    node = Copier(bench, monkeypatch, "", {2: "+++"})
    node.room_error = KafkaStorageError("full") if meanwhile == "full" else None
    held = node.held
    copying = asyncio.create_task(outcome(node.transfers.complete(held, [2])))
    await asyncio.sleep(0.5)

    if meanwhile == "stopped":
        await node.transfers.stop()
        assert await outcome(node.transfers.complete(held, [2])) == error
        assert (await node.hold()).startswith("BrokerNotAvailable: it is starting, stopping")
    else:
        node.sealed[1:] = [replace(held.segment, generation=1)] * (meanwhile == "compacted")

    assert (await copying, node.transfers.in_progress, bench.time.elapsed_s <= 1) == (error, {}, True)


NEEDS_GAPS = "ReplicaNotAvailable: segment 2 needs the .gaps file of another holder"


@pytest.mark.parametrize(
    ("gaps", "dead", "reads", "result"),
    [
        ({2: "ok", 3: "ok"}, None, "222", None),
        ({2: CUT, 3: "ok"}, None, "2333", None),
        ({2: "x"}, None, "223", None),
        ({3: CUT}, 2, "3", f"{NEEDS_GAPS} (node 2 is down; node 3: cut)"),
        ({2: KafkaStorageError("no")}, None, "23", f"{NEEDS_GAPS} (node 2: no)"),
    ],
)
async def test_a_list_of_gaps_is_waited_for_while_a_holder_may_have_it(bench, monkeypatch, gaps, dead, reads, result):
    node = Copier(bench, monkeypatch, "+++", holders=(1, 2, 3, 9), generation=1)
    node.gaps = gaps
    if dead:
        bench.kill(dead)

    assert await outcome(node.transfers.restore_gaps(node.held)) == result

    lines = untimed(bench.diary())
    assert "".join(line.split()[1] for line in lines if "gaps" in line) == reads
    assert ("write ok" in lines) == node.has_gaps == ("ok" in gaps.values())


@pytest.mark.parametrize(("second", "is_stored"), [(CUT, False), (CUT, True), (KafkaStorageError(), False)])
async def test_a_compacted_log_is_not_judged_while_no_source_can_be_reached(bench, monkeypatch, second, is_stored):
    node = Copier(bench, monkeypatch, "+++", {STORE: ""} if is_stored else {}, generation=1)
    node.gaps = {2: CUT, 3: second}

    unreachable = "ReplicaNotAvailable: no node can be reached (node 2: cut; node 3: cut)"
    result = await outcome(node.transfers.complete(node.held, [2, 3]))
    assert result == (unreachable if second is CUT and not is_stored else None)


class Mender(Node):
    """Its own replica is damaged."""

    def __init__(self, bench, copies=(), **facts):
        super().__init__(bench, "", copies, **{"holders": (1,)} | facts)
        self.transfers = self
        self.repair = ReplicaRepair(bench.parts, self, self, self)

    async def record(self, held, holders, confirmed=()):
        self.bench.note(f"record {list(holders)}")

    async def mend(self, *, has_bytes=True, spare=None):
        result = await outcome(self.repair.repair(self.held, has_bytes=has_bytes, spare_generation=spare))
        return untimed(self.bench.diary()) + [result] * bool(result)


LAST = ["read 2 at 2", "read 3 at 2"]


@pytest.mark.parametrize(
    ("copies", "dead", "how", "lines"),
    [
        ({}, None, {"has_bytes": False}, ["record [2, 3]"]),
        ({3: "+++"}, None, {}, [*LAST, "record [2, 3]"]),
        ({2: CUT, 3: "+++"}, None, {}, [*LAST, "record [2, 3]"]),
        ({2: CUT}, None, {}, [*LAST, "ReplicaNotAvailable: node 2 can't be reached: cut"]),
        ({2: "++"}, None, {}, [*LAST, "record [1]"]),
        ({}, None, {"has_bytes": False, "spare": 0}, [*LAST, "record [1]"]),
        ({}, 3, {}, [LAST[0], "ReplicaNotAvailable: segment 2 of t-0 waits for its holders"]),
    ],
)
async def test_a_damaged_replica_is_given_up_only_for_a_whole_one(bench, copies, dead, how, lines):
    node = Mender(bench, copies, holders=(1, 2, 3))
    if dead:
        bench.kill(dead)
    assert await node.mend(**how) == lines
