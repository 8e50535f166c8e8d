"""How a member answers a closer, and completes its replica."""

import asyncio
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id
from support.nodes.embedded import batch_of

from walrusmq.broker.metadata.commands import MoveLogStart
from walrusmq.broker.replication import close_requests
from walrusmq.broker.replication.close_requests import MAX_QUESTIONS, CloseHandler
from walrusmq.protocol.errors import ErrorCode, InvalidRequest, KafkaStorageError, RequestTimedOut
from walrusmq.protocol.messages.internal.close_segments import (
    Answer,
    CloseSegmentsRequest,
    Question,
    Step,
)
from walrusmq.segments.follower.follower_log import CorruptAppend
from walrusmq.segments.log_config import Durability, LogConfig

AT_WORK = Answer(error_code=ErrorCode.REQUEST_TIMED_OUT, error_message="it is still at work")


def question(step=Step.DESCRIBE, **facts):
    return Question(**{"step": step, "topic_id": topic_id(1), "partition": 0, "segment_id": 1} | facts)


BATCHES = [batch_of(b"x" * size) for size in (1, 300, 20)]
LOG = b"".join(BATCHES)


class Replica:
    """Node 1's replica of ``t``, with its store. The other nodes have `theirs`, and send `part_bytes` at a time."""

    def __init__(self, bench):
        self.bench = bench
        self.data = BATCHES[0]
        self.log = self
        self.theirs, self.part_bytes = LOG, 100
        self.failure = self.next_failure = self.sync_error = self.led = None
        self.sync_s = 0

        self.stop = bench.noting("stop")
        self.doubt = lambda source, name: bench.noting("doubt", 0)(source)
        self.opener = SimpleNamespace(verdict=SimpleNamespace(is_whole_copy=True))
        self.resources = SimpleNamespace(disk_progress=0)
        self.followed = SimpleNamespace(get=lambda _: self, end=lambda _: bench.note("close"))
        self.config = LogConfig()
        self.has_opened = asyncio.Event()
        self.has_opened.set()
        reads = SimpleNamespace(read=self.read, doubt=self.doubt, written_ms=lambda *_: asyncio.sleep(0, result=0))
        self.handler = CloseHandler(bench.parts, self, reads, lambda _: self.config, self.has_opened)

    @property
    def position(self):
        return len(self.data)

    def get(self, topic_id, index):
        return self.led

    async def recover_replica(self, *_):
        return self

    async def wait_for_writes(self):
        self.bench.note("flush")

    async def read(self, source, name, file, position, end):
        await asyncio.sleep(0.125)
        return self.theirs[position : min(end, position + self.part_bytes)]

    def retry(self):
        self.failure = None

    def append(self, position, batches):
        assert position == self.position
        self.bench.note(f"append {len(batches)}")
        self.failure = self.next_failure
        self.data += b"" if self.failure else batches

    async def finish(self, size_bytes):
        self.bench.note(f"sync {size_bytes}")
        await asyncio.sleep(self.sync_s)
        self.resources.disk_progress += 1

    def ask(self, *questions, closer=3, timeout_ms=1000, ahead=0):
        index = self.bench.image.applied_index + ahead
        request = CloseSegmentsRequest(applied_index=index, timeout_ms=timeout_ms, questions=list(questions))
        return self.handler.answer_all(request, SimpleNamespace(node_id=closer))


@pytest.fixture
def replica(bench):
    bench.build().create("t", 2, 1, 3)
    return Replica(bench)


HOLD = question(Step.HOLD, size_bytes=len(LOG))


@pytest.mark.parametrize(
    ("trouble", "message", "is_doubted"),
    [
        ({"theirs": LOG[:-1]}, f"the replica on node 2 is damaged, or ends before byte {len(LOG)}", True),
        ({"next_failure": CorruptAppend("a bad checksum")}, "a bad checksum", True),
        ({"next_failure": OSError("no room")}, "no room", False),
    ],
)
async def test_a_failed_copy_doubts_its_source_unless_the_own_disk_is_to_blame(
    bench, replica, trouble, message, is_doubted
):
    vars(replica).update(trouble)
    assert await replica.handler.answer(HOLD, 2) == Answer(error_code=KafkaStorageError.code, error_message=message)
    assert bench.diary()[-1].endswith("doubt 2") == is_doubted


@pytest.mark.parametrize(
    ("asked", "closer", "is_fenced", "is_led", "refusal"),
    [
        (question(), 3, True, False, None),
        (question(), 2, False, False, "segment 1 isn't fenced"),
        (HOLD, 3, False, False, "segment 1 isn't fenced"),
        (question(), 3, True, True, "segment 1 isn't fenced"),
        (question(segment_id=2), 3, True, False, "segment 2 isn't the open one"),
        (question(3), 3, True, False, "there is no step 3 for 0 bytes"),
        (question(size_bytes=-1), 3, True, False, "there is no step 0 for -1 bytes"),
    ],
)
async def test_only_a_fence_or_its_leader_stops_a_replica(bench, replica, asked, closer, is_fenced, is_led, refusal):
    replica.led = is_led or None
    if is_fenced:
        bench.kill(2)
    response = await replica.ask(asked, closer=closer)
    assert (response.answers[0].error_message, response.has_advanced) == (refusal, False)
    assert bench.diary() == ([] if refusal else ["0 stop", "0 flush"])


async def test_a_replica_whose_sync_has_failed_is_opened_again_before_it_is_described(bench, replica):
    bench.kill(2)
    replica.sync_error = OSError()
    await replica.ask(question())
    assert bench.diary() == ["0 flush", "0 close", "0 stop", "0 flush"]


async def test_unfinished_work_goes_on_and_a_repeated_question_waits_for_it(bench, replica):
    replica.data, replica.sync_s = LOG, 1.5
    assert (await replica.ask(HOLD, closer=2)).answers == [AT_WORK]
    assert not (await replica.ask(HOLD, closer=2)).answers[0].error_code
    assert (bench.time.elapsed_s, len(bench.diary())) == (1.5, 3)

    replica.sync_s = 1000
    assert (await replica.ask(HOLD, closer=2, timeout_ms=100_000)).answers == [AT_WORK]
    assert bench.time.elapsed_s == 61.5


@pytest.mark.parametrize("is_starting", [False, True])
async def test_a_node_answers_only_once_it_has_started_and_knows_what_the_closer_knows(bench, replica, is_starting):
    if is_starting:
        replica.has_opened.clear()
    with pytest.raises(RequestTimedOut, match="it is starting, or behind"):
        await replica.ask(question(), ahead=not is_starting)
    assert bench.time.elapsed_s == 1


async def test_a_request_has_a_limited_number_of_questions(replica):
    assert len((await replica.ask(*[question()] * MAX_QUESTIONS)).answers) == MAX_QUESTIONS
    for count in (0, MAX_QUESTIONS + 1):
        with pytest.raises(InvalidRequest):
            await replica.ask(*[question()] * count)


@pytest.mark.parametrize(("size_bytes", "log_start", "frees_space"), [(0, 5, True), (0, 0, False), (9, 5, False)])
async def test_the_offer_after_a_discard_may_use_the_reserve(
    bench, replica, monkeypatch, size_bytes, log_start, frees_space
):
    async def accept_offer(parts, store, offer):
        assert (offer.segment_id, offer.first_offset, offer.producers) == (2, 40, b"state")
        assert (offer.must_lead, offer.frees_space) == (False, frees_space)
        return frees_space

    monkeypatch.setattr(close_requests, "accept_offer", accept_offer)
    bench.apply(MoveLogStart(topic_id=topic_id(1), partition=0, log_start_offset=log_start))
    replica.config = LogConfig(durability=Durability.BATCH if size_bytes else Durability.NEVER)
    offer = question(Step.OFFER, size_bytes=size_bytes, next_first_offset=40, producers=b"state")
    assert await replica.handler.answer(offer, 2) == Answer(may_lead=frees_space, is_synced=bool(size_bytes))
