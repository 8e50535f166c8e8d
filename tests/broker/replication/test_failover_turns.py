"""When a member tries to close a fenced segment, with which end, and what it reports. The test plays the others."""

import asyncio
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id
from support.nodes.bench import untimed

from walrusmq.broker.lifecycle import Phase
from walrusmq.broker.metadata.commands import Drop, DropFollowers, Loss, MoveLogStart
from walrusmq.broker.metadata.floors import ORIGIN_MS
from walrusmq.broker.pacing.ranked_slots import RankedSlots
from walrusmq.broker.replication import failover
from walrusmq.protocol.errors import ErrorCode, KafkaStorageError, NotEnoughReplicas
from walrusmq.protocol.messages.internal.close_segments import Answer
from walrusmq.runtime.timing import clocks
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.rollover_reason import RolloverReason
from walrusmq.segments.segment import OpenTransaction, SealedSegment

STILL_OPEN = [OpenTransaction(7, 0, 3)]
UNREADABLE = Answer(error_code=ErrorCode.KAFKA_STORAGE_ERROR)
UNREACHABLE = Answer(error_code=ErrorCode.BROKER_NOT_AVAILABLE)
WAITS = "WARNING t-0 has lost its leader, and can't get a new one yet"


class Member:
    """Node 1, with all that its failover calls. A replica has one record in each byte."""

    def __init__(self, bench, monkeypatch):
        self.bench = bench
        self.answers = dict.fromkeys(range(1, 6), Answer(size_bytes=10))
        self.answer_s = {}
        self.config = LogConfig(retention_ms=-1)
        self.errors = []
        """What the next seals raise."""
        self.seal_s = 0
        self.copy_error = self.borrowed = None
        self.is_full = self.is_copy = False
        self.age_ms = 0
        self.followed = {}
        self.meanwhile = lambda: None

        monkeypatch.setattr(failover, "encode_snapshot", lambda snapshot: snapshot)
        monkeypatch.setattr(failover, "metadata_of", self._metadata_of)

    def start(self, slots=10):
        threads = SimpleNamespace(run=lambda work: asyncio.sleep(0, work()))
        files = SimpleNamespace(modified_ms=lambda _: clocks.wall_ms() - self.age_ms)
        resources = SimpleNamespace(file_thread=lambda _: threads, searches=threads)
        store = SimpleNamespace(followed=self.followed, files=files, resources=resources)
        self.bench.parts.disk.is_full = lambda: self.is_full
        self.failover = failover.Failover(
            self.bench.parts, store, self, self, self, self, RankedSlots(slots), is_copy=lambda: self.is_copy
        )
        self.failover.check_soon()
        return self.failover

    async def run(self, seconds):
        """The diary of a failover that is stopped after this time."""
        running = self.start()
        await asyncio.sleep(seconds)
        await running.stop()
        return self.bench.diary()

    def log_config(self, topic):
        return self.config

    async def ask(self, node_id, question):
        await asyncio.sleep(self.answer_s.get(node_id, 0))
        return self.answers[node_id]

    async def stopped_replica(self, question, closer):
        log = SimpleNamespace(
            segment=self.bench.image.partition(question.topic_id, question.partition).open,
            position=self.answers[closer].size_bytes,
            transactions=SimpleNamespace(still_open=lambda: STILL_OPEN),
            folder="",
            file=SimpleNamespace(path=""),
        )
        return SimpleNamespace(log=log, producers=SimpleNamespace(snapshot=lambda _: "own producers"))

    async def complete(self, follower, question, source):
        if follower.log.position < question.size_bytes:
            self.bench.note(f"copy from {source}")
            if self.copy_error:
                raise self.copy_error
            follower.log.position = question.size_bytes
        self.log = follower.log

    async def borrow_producers(self, key, log, lenders):
        return self.borrowed and f"producers of {lenders}"

    def _metadata_of(self, files, log):
        segment = log.segment
        end_offset = segment.first_offset + log.position
        sealed = SealedSegment(
            segment.id, segment.leader, 0, segment.first_offset, end_offset, log.position, -1, -1, ()
        )
        self.meanwhile()
        return sealed

    async def record(self, seal):
        self.seal = seal
        name = self.bench.image.topics[seal.topic_id].name
        self.bench.note(f"{'discard' if seal.is_discard else 'seal'} {name}-{seal.index} at {seal.sealed.end_offset}")
        await asyncio.sleep(self.seal_s)
        if self.errors:
            raise self.errors.pop(0)
        self.close(name, seal.index)

    def close(self, name="t", index=0):
        live = [node.id for node in self.bench.image.live_nodes][:2]
        self.bench.roll(name, *live, index=index, reason=RolloverReason.LEADER_LOST, members=live)


@pytest.fixture
def member(bench, monkeypatch):
    """Node 3 has led ``t``, and has died."""
    bench.build(5).create("t", 3, 1, 2)
    bench.kill(3)
    return Member(bench, monkeypatch)


@pytest.mark.parametrize(
    ("phase", "is_cluster_stopping", "is_in_last_upload", "closes"),
    [
        (Phase.STOPPING, False, False, True),
        (Phase.SHUTTING_DOWN, False, False, False),
        (Phase.RUNNING, True, False, False),
        (Phase.SHUTTING_DOWN, True, True, True),
    ],
)
async def test_a_stop_holds_failovers_back_except_for_a_last_upload(
    bench, member, phase, is_cluster_stopping, is_in_last_upload, closes
):
    bench.lifecycle.advance(phase)
    bench.lifecycle.is_cluster_stopping = lambda: is_cluster_stopping
    bench.lifecycle.is_in_last_upload = is_in_last_upload
    assert bool(await member.run(10)) == closes


@pytest.mark.parametrize(
    ("answer_s", "diary", "members"),
    [
        ({2: 0.125}, ["0.125 copy from 2", "0.125 seal t-0 at 15"], [1, 2]),
        ({2: 5}, ["0.2 seal t-0 at 10"], [1]),
        ({1: 0.5}, ["0.5 copy from 2", "0.5 seal t-0 at 15"], [2, 1]),
    ],
)
async def test_once_a_witness_and_this_node_have_answered_the_others_get_a_moment(
    bench, member, answer_s, diary, members
):
    member.answers[2], member.answer_s = Answer(size_bytes=15), answer_s
    assert (await member.run(1))[:-1] == diary
    assert len(asyncio.all_tasks()) == 1

    seal = member.seal
    assert (seal.members, seal.relies_on, seal.leaders) == (members, members, [1, 2, 4, 5])
    assert (seal.next_first_offset, seal.producers) == (seal.sealed.end_offset, "own producers")
    assert seal.still_open == STILL_OPEN


async def test_a_segment_never_ends_before_the_log_start(bench, member):
    bench.apply(MoveLogStart(topic_id=topic_id(1), partition=0, log_start_offset=12))
    assert (await member.run(1))[0] == "0 seal t-0 at 12"


async def test_a_replica_that_grows_during_an_attempt_fails_it(bench, member):
    member.meanwhile = lambda: setattr(member.log, "position", 11)
    assert await member.run(0.1) == [f"0 {WAITS}: another node is closing its segment"]


@pytest.mark.parametrize(("borrowed", "producers"), [(None, "own producers"), (True, "producers of [2]")])
async def test_a_member_that_has_restarted_may_borrow_the_producer_state(bench, member, borrowed, producers):
    bench.register(1)
    bench.register(2)
    member.borrowed = borrowed
    await member.run(1)
    assert member.seal.producers == producers


def lose_records(bench, *node_ids):
    for node_id in node_ids:
        bench.register(node_id, loss=Loss.ANY)


@pytest.mark.parametrize(
    ("answer", "advice"),
    [(Answer(), "Start it"), (UNREADABLE, "but can't read its replica"), (UNREACHABLE, "hasn't answered yet")],
)
async def test_members_with_losses_wait_for_the_others_and_say_for_whom(bench, member, answer, advice):
    lose_records(bench, 1, 2)
    member.answers[2] = answer
    (line,) = await member.run(10)
    assert line.startswith(f"0 {WAITS}: the nodes that answer have restarted")
    assert advice in line


@pytest.mark.parametrize("by", ["setting", "operator"])
async def test_an_unclean_election_skips_offsets_and_doubts_the_open_transactions(bench, member, by):
    lose_records(bench, 1, 2)
    member.config = LogConfig(allows_unclean_election=by == "setting")
    running = member.start()
    running.unclean.update([((topic_id(1), 0), 1)] * (by == "operator"))
    next_offset = (clocks.wall_ms() - ORIGIN_MS) * 10_000

    _, loss, doubts, _ = untimed(await bench.after(1))
    assert member.seal.next_first_offset == next_offset
    assert loss == (
        "ERROR t-0 may have lost records from offset 10 on, since no node that surely has them is left: "
        f"it continues at offset {next_offset}"
    )
    assert doubts.endswith("producer 7 from offset 3")
    await running.stop()


@pytest.mark.parametrize(
    ("restored", "is_copy", "size_of_3", "is_expected"),
    [((1, 2, 3), False, 9, True), ((1, 2), False, 10, False), ((), True, 10, True), ((), True, 9, False)],
)
async def test_a_gap_after_all_folders_were_copied_is_no_loss_and_gets_one_warning(
    bench, member, restored, is_copy, size_of_3, is_expected
):
    bench.create("u", 3, 1, 2)
    lose_records(bench, 1, 2, 3)
    member.is_copy = is_copy
    for node_id, size in ((1, 10), (2, 10), (3, size_of_3)):
        member.answers[node_id] = Answer(size_bytes=size, is_restored=node_id in restored)

    levels = sorted(line.split()[1] for line in await member.run(1) if "seal" not in line)
    assert levels == (["INFO"] * 3 + ["WARNING"] if is_expected else ["ERROR"] * 4 + ["INFO"])
    assert (member.seal.still_open == STILL_OPEN) == is_expected


@pytest.mark.parametrize(
    ("answer", "first_line"),
    [
        (Answer(size_bytes=20), "copy from 4"),
        (UNREADABLE, "seal t-0 at 10"),
        (
            UNREACHABLE,
            f"{WAITS}: its replicas may have lost records, so it waits for the earlier replica on node 4. "
            "That node is up, and hasn't answered yet",
        ),
    ],
)
async def test_after_losses_a_dropped_follower_may_have_the_longest_replica(bench, monkeypatch, answer, first_line):
    bench.build(4).create("t", 3, 1, 4)
    bench.apply(DropFollowers(drops=[Drop(topic_id=topic_id(1), segment_id=1, followers=[4], min_members=2)]))
    lose_records(bench, 1, 3)
    member = Member(bench, monkeypatch)
    member.answers[4] = answer
    assert untimed(await member.run(0.1))[0] == first_line
    if answer.size_bytes:
        assert member.seal.members == [3, 1, 4]


EXPIRED = [
    "propose MoveLogStart",
    "INFO t-0: retention deleted offsets 0 to 9, because log.retention.ms is 1000 (default)",
    "discard t-0 at 10",
]


@pytest.mark.parametrize(
    ("is_full", "age_ms", "then"),
    [
        (True, 2000, EXPIRED),
        (True, 500, [f"{WAITS}: few"]),
        (False, 2000, [f"{WAITS}: few"]),
    ],
)
async def test_on_a_full_disk_a_segment_that_has_expired_is_discarded(bench, monkeypatch, is_full, age_ms, then):
    bench.build().create("t", 3, 1, 2)
    bench.kill(3)
    member = Member(bench, monkeypatch)
    member.is_full, member.age_ms, member.config = is_full, age_ms, LogConfig(retention_ms=1000)
    member.errors = [NotEnoughReplicas("few")]
    assert untimed(await member.run(0.1))[: len(then) + 1] == ["seal t-0 at 10", *then]


@pytest.mark.parametrize(("is_witness", "last_line"), [(True, "discard t-0 at 10"), (False, f"{WAITS}: no room")])
async def test_a_member_that_cant_copy_the_rest_discards_only_if_it_has_all_that_was_acknowledged(
    bench, member, is_witness, last_line
):
    bench.apply(MoveLogStart(topic_id=topic_id(1), partition=0, log_start_offset=10))
    for node_id in () if is_witness else (1, 2):
        bench.register(node_id)
    member.answers[2] = Answer(size_bytes=15)
    member.is_full, member.copy_error = True, KafkaStorageError("no room")
    assert untimed(await member.run(0.1))[:2] == ["copy from 2", last_line]


@pytest.mark.parametrize(
    ("is_full", "diary"),
    [(False, []), (True, [f"1 {WAITS}: this node's disk is full, and no other member has closed its segment"])],
)
async def test_a_less_reliable_member_tries_last_and_only_to_discard(bench, member, is_full, diary):
    bench.register(1)
    member.is_full = is_full
    assert await member.run(10) == diary
