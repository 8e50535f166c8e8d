"""Which commands a start proposes for what it finds in a partition's folder. The test plays the folder."""

import asyncio
import errno
from dataclasses import replace
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id
from support.nodes.bench import untimed

from walrusmq.broker.metadata.commands import DeleteTopic, RaiseFloors, RolloverSegment
from walrusmq.broker.metadata.floors import EPOCH_MS, offset_beyond
from walrusmq.broker.metadata.tails import Tail
from walrusmq.broker.partitions import found_segments
from walrusmq.broker.partitions.found_segments import MAX_FAILURES, MOVE_ADVICE, StartupRepair
from walrusmq.protocol.errors import RequestTimedOut
from walrusmq.segments.restarts.verdict import Finding, FolderVerdict
from walrusmq.segments.rollover_reason import RolloverReason
from walrusmq.segments.segment import OpenTransaction, SealedSegment

OPEN = [OpenTransaction(7, 0, 100)]
GAP = "gap"


class Folder:
    """The store of node 1, with the topic t. Its segment 1 is sealed at offset 100, and each of its `logs` has ten."""

    is_restored = False

    def __init__(self, bench, *logs, nodes=1, **configs):
        self.bench, self.logs = bench.build(nodes), set(logs)
        bench.create("t", 1, **configs)
        bench.roll("t")
        self.opener = self.background = self.files = self.folders = self.resources = self
        self.uploaded_ends, self.epochs, self.gathered, self.compacted, self.still_open = {}, {}, [], [], []
        self.is_doubtful, self.is_loss, self.size_bytes, self.errors, self.postponed = True, False, 100, [], []
        self.set_aside_given_up = lambda *_: bench.note("set aside what was given up")
        self.repair = StartupRepair(bench.parts, self)

    async def run(self, work):
        return work()

    def folder_of(self, name, _, index):
        return SimpleNamespace(file=lambda segment_id, kind: f"/{name}-{index}/{segment_id}")

    def own_folder(self, name, _, index):
        if name == "unreadable":
            raise OSError(errno.EIO, "no")
        return name

    def size_of(self, path):
        return self.size_bytes

    def has_files(self, key):
        return self.bench.image.topics[key[0]].name != "unused"

    def may_have_lost(self, *_):
        return self.is_doubtful

    def check_size(self, *_):
        return lambda: SimpleNamespace(is_loss=self.is_loss, value="is short")

    def found_segments(self, name, key):
        if self.errors:
            raise self.errors.pop(0)
        return self

    def gather_sealed(self, sealed, opened):
        gathered, self.gathered = self.gathered, []
        return [replace(sealed[0], generation=generation) for generation in gathered]

    def split_later(self, opened):
        self.bench.note("look")

    def list_logs(self, sealed, opened):
        return self.compacted

    def other_generation(self, sealed, generation):
        return replace(sealed[0], generation=generation)

    def has_log(self, segment_id):
        return segment_id in self.logs

    def was_sealed(self, opened):
        return any(segment_id > opened.id for segment_id in self.logs)

    def first_batch_after(self, segment_id):
        following = min(each for each in self.logs if each > segment_id)
        return SimpleNamespace(partition_leader_epoch=self.epochs.get(following, 0), base_offset=100 * following)

    def seal(self, sealed, opened, min_end_offset):
        size_bytes = self.size_bytes if opened.id in self.logs else 0
        end_offset = max(opened.first_offset + size_bytes // 10, min_end_offset)
        facts = opened.id, 1, opened.leader_epoch, opened.first_offset, end_offset, size_bytes, -1, -1, (1,)
        return SealedSegment(*facts), self.still_open

    def open_later(self, topic, index, error, prepare):
        self.bench.note(f"postpone {topic.name}-{index}: {error}")
        self.postponed.append(prepare)

    async def start(self, *findings):
        await self.repair.run(FolderVerdict(findings), self)
        return [line for line in untimed(self.bench.diary()) if not line.startswith("propose")]

    def chain(self):
        """The id, end and size of each later sealed segment, and where and in which epoch the open one begins."""
        partition = self.bench.partition("t")
        first = partition.open.first_offset
        is_beyond = 0 <= offset_beyond(0, self.bench.parts.clock.now_ms()) - first < 10**9
        sealed = [(each.id, each.end_offset, each.size_bytes) for each in partition.sealed[1:]]
        return sealed, GAP if is_beyond else first, partition.open.leader_epoch


def recorded(count, offset):
    what = f"recorded the segments found on disk ({count}), up to offset {offset}"
    return f"WARNING the metadata was older than the files of t-0: {what}"


@pytest.mark.parametrize(
    ("logs", "epochs", "chain", "reasons"),
    [
        ([2, 3, 4], {}, ([(2, 110, 100), (3, 120, 100)], 120, 0), "MANUAL MANUAL"),
        ([2, 3], {3: 5}, ([(2, 110, 100)], 110, 5), "RECOVERY"),
        ([3], {}, ([], 300, 0), "MANUAL"),
    ],
)
async def test_segments_that_the_metadata_lacks_keep_their_offsets_and_epochs(bench, logs, epochs, chain, reasons):
    folder = Folder(bench, *logs)
    folder.epochs = epochs

    assert await folder.start() == ["look", recorded(len(reasons.split()), chain[1])]
    assert folder.chain() == chain
    seals = [command for command in bench.proposed if isinstance(command, RolloverSegment)]
    assert [RolloverReason(command.reason).name for command in seals] == reasons.split()


async def test_only_later_generations_are_recorded(bench):
    folder = Folder(bench, 2)
    folder.gathered, folder.compacted = [2, 2], [1, 3]

    assert await folder.start() == ["look", recorded(4, 100)]
    assert [command.generation for command in bench.proposed] == [2, 3]


LOST = (
    "ERROR t-0 has lost records from offset 100 or later on: /t-0/2 is short. It continues after a gap in its offsets"
)
CONTINUES = ["look", "set aside what was given up"]
IN_DOUBT = "ERROR t-0 may have lost the outcome of transactions"


@pytest.mark.parametrize("logs", [[2], []])
async def test_a_partition_that_has_lost_its_end_continues_after_a_gap_in_a_new_epoch(bench, logs):
    folder = Folder(bench, *logs)
    folder.is_loss, folder.still_open = True, OPEN

    *lines, doubts = await folder.start()

    assert (lines, doubts.startswith(IN_DOUBT)) == (["look", LOST, *CONTINUES], True)
    sealed, first_offset, epoch = folder.chain()
    assert (sealed, first_offset, epoch > 0) == ([(2, 110, 100)] * len(logs), GAP, True)


@pytest.mark.parametrize("size_bytes", [None, 100, 199, 200])
async def test_an_open_log_that_ends_before_its_tails_is_sealed_with_their_size(bench, size_bytes):
    folder = Folder(bench, *[2] * bool(size_bytes))
    folder.is_doubtful, folder.size_bytes = False, size_bytes
    tails = [Tail(2, 0, 100 * at, 100, 100 + 10 * at, 110 + 10 * at, 5, 100, 0, (), (), "key") for at in (0, 1)]
    bench.partition("t").tails = tails

    lines = await folder.start()

    assert {path: end.position for path, end in folder.uploaded_ends.items()} == {"/t-0/2": 200}
    if size_bytes == 200:
        assert (lines, bench.proposed) == ([], [])
    else:
        assert lines[1].startswith("ERROR t-0 has lost the end of its open segment. What the object store has is")
        assert folder.chain()[:2] == ([(2, 120, 200)], GAP)


async def test_a_partition_whose_files_or_gap_fail_stays_closed_and_still_gets_its_gap(bench):
    folder = Folder(bench, 2)
    folder.errors = [OSError(errno.EIO, "no")]
    assert await folder.start() == ["postpone t-0: [Errno 5] no"]

    folder.is_loss, bench.refusals = True, [RequestTimedOut("late")] * MAX_FAILURES
    assert await folder.start() == ["look", LOST, *CONTINUES, "postpone t-0: late"]

    folder.is_loss = False
    for _ in range(2):
        await folder.postponed[1]()
        assert (folder.chain()[:2], bench.partition("t").open.id) == (([(2, 110, 100)], GAP), 4)


async def test_segments_that_cannot_be_recorded_do_not_keep_their_partition_closed(bench):
    folder = Folder(bench, 2, 3)
    bench.refusals = [RequestTimedOut("late")] * MAX_FAILURES
    assert await folder.start() == ["look", "ERROR segments of t-0 can't be recorded, and are set aside: late"]


GAPS = "each partition that only this node writes (1) continues after a gap in its offsets, in a new leader epoch"
COPIED = "WARNING the data folder was restored or copied"


@pytest.mark.parametrize("policy", ["delete", "compact"])
@pytest.mark.parametrize(
    ("findings", "warning", "has_doubts"),
    [
        (
            [Finding.COPIED_METADATA, Finding.COPIED_TOPICS],
            f"{COPIED} (metadata and topics): {GAPS}{MOVE_ADVICE}",
            False,
        ),
        ([Finding.LOST_TOPICS], f"{COPIED} (topics): {GAPS}", True),
        ([Finding.LOST_JOURNAL], f"WARNING the journal has lost entries: {GAPS}", True),
    ],
)
async def test_after_a_restore_each_partition_continues_after_a_gap(bench, findings, warning, has_doubts, policy):
    folder = Folder(bench, 2, cleanup_policy=policy)
    folder.is_doubtful, folder.still_open = False, OPEN

    lines = await folder.start(*findings)

    assert [line.partition(". Unless")[0] for line in lines] == [
        warning,
        *CONTINUES[: 1 if policy == "compact" else 2],
        *[IN_DOUBT] * has_doubts,
    ]
    assert folder.chain()[:2] == ([(2, 110, 100)], GAP)
    assert isinstance(bench.proposed[0], RaiseFloors) == (Finding.COPIED_METADATA in findings)


@pytest.mark.parametrize("is_deleted", [False, True])
async def test_a_restore_stops_the_start_if_a_gap_cannot_be_recorded_unless_the_topic_is_gone(bench, is_deleted):
    folder = Folder(bench, 2)
    bench.refusals = [RequestTimedOut("late")] * MAX_FAILURES
    if is_deleted:
        bench.at(0.01, bench.apply, DeleteTopic(topic_id=topic_id(1)))

    (outcome,) = await asyncio.gather(folder.start(Finding.LOST_JOURNAL), return_exceptions=True)
    assert isinstance(outcome, list if is_deleted else RequestTimedOut)


@pytest.mark.parametrize("controller", [1, 2])
async def test_floors_are_raised_and_the_start_waits_for_the_clocks_next_epoch(bench, controller):
    folder = Folder(bench, nodes=2)
    bench.roll("t", 2)
    folder.has_files = lambda _: False
    bench.log.leader = controller
    await asyncio.sleep(0.125)

    (warning,) = await folder.start(Finding.COPIED_METADATA)

    assert warning == f"{COPIED} (metadata): no partition depends on this node alone{MOVE_ADVICE}"
    assert [command.keeps_folder for command in bench.proposed] == [controller == 2]
    assert (bench.parts.clock.now_ms() + 1) % EPOCH_MS <= 2
    assert bench.time.elapsed_s <= 0.625


@pytest.mark.parametrize("is_restored", [False, True])
async def test_later_logs_of_partitions_that_others_write_are_set_aside(bench, monkeypatch, is_restored):
    monkeypatch.setattr(found_segments, "set_aside_later_logs", bench.noting("set aside from"))
    folder = Folder(bench, nodes=3)
    folder.is_doubtful, folder.is_restored = False, is_restored
    for name, *members in [("unused", 2), ("theirs", 2), ("led", 1, 2), ("copied", 2, 3), ("dropped", 2, 3)]:
        bench.create(name, *members)
    bench.partition("dropped").open = replace(bench.partition("dropped").open, dropped_members=(1,))

    firsts = [("theirs", (1, 0)), ("led", (1, 1)), ("copied", (1, 0 if is_restored else 1)), ("dropped", (1, 1))]
    assert await folder.start() == [f"set aside from {firsts}"]

    bench.create("unreadable", 2)
    if is_restored:
        with pytest.raises(OSError, match="no"):
            await folder.start()
    else:
        failed = "ERROR unreadable-0 can't be read: the node continues without it: [Errno 5] no"
        assert await folder.start() == [failed, f"set aside from {firsts}"]
