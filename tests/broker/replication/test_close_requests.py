"""How long a closer waits for an answer, and how a member answers, and completes its replica."""

import asyncio
import math
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id
from support.nodes.embedded import batch_of

from walrusmq.broker.metadata.commands import MoveLogStart
from walrusmq.broker.replication import close_requests
from walrusmq.broker.replication.close_requests import MAX_QUESTIONS, CloseHandler, CloseRequests
from walrusmq.broker.replication.rejoins import Rejoins
from walrusmq.broker.replication.replica_timeout import ReplicaTimeout
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import ErrorCode, InvalidRequest, KafkaStorageError, RequestTimedOut
from walrusmq.protocol.messages.internal.close_segments import (
    Answer,
    CloseSegmentsRequest,
    CloseSegmentsResponse,
    Question,
    Step,
)
from walrusmq.segments.follower.follower_log import CorruptAppend
from walrusmq.segments.log_config import Durability, LogConfig

AT_WORK = Answer(error_code=ErrorCode.REQUEST_TIMED_OUT, error_message="it is still at work")
TOO_LATE = Answer(error_code=ErrorCode.REQUEST_TIMED_OUT, error_message="it didn't answer in time")
DONE = Answer(size_bytes=5)


def question(step=Step.DESCRIBE, **facts):
    return Question(**{"step": step, "topic_id": topic_id(1), "partition": 0, "segment_id": 1} | facts)


class Asker:
    """Node 1 asks node 2, whose work takes `work_s`. The replica timeout is 0.9 s, and one second with the network."""

    def __init__(self, bench, work_s=math.inf, advances_s=0, link_advances_s=None, error=None, is_frozen=False):
        self.bench = bench.build(replica_lag_time_max_ms=900)
        self.work_s, self.advances_s, self.error, self.is_frozen = work_s, advances_s, error, is_frozen
        self.requests = []
        self.rejoins = Rejoins(lambda: 1000)

        now_s = bench.parts.awake.monotonic
        began_s = now_s()
        link = link_advances_s and SimpleNamespace(advanced_s=lambda: min(now_s(), began_s + link_advances_s))
        timeout = ReplicaTimeout(bench.parts, self.rejoins, lambda _: link)
        self.ask = CloseRequests(bench.parts, self._call, SimpleNamespace(answer_in_time=print), timeout).ask

    async def _call(self, node_id, request, timeout_ms, here):
        assert (request.applied_index, request.timeout_ms, timeout_ms) == (self.bench.image.applied_index, 250, 1000)
        self.requests.append((node_id, [each.step for each in request.questions]))
        if self.error:
            raise self.error

        time = self.bench.time
        await asyncio.sleep(1000 if self.is_frozen else min(0.25, max(0, self.work_s - time.elapsed_s)))
        answers = [DONE if time.elapsed_s >= self.work_s else AT_WORK] * len(request.questions)
        return CloseSegmentsResponse(answers=answers, has_advanced=time.elapsed_s <= self.advances_s)


@pytest.mark.parametrize(
    ("peer", "answer", "took_s"),
    [
        ({"work_s": 0.9}, DONE, 0.9),
        ({}, TOO_LATE, 1),
        ({"is_frozen": True}, TOO_LATE, 1),
        ({"advances_s": 0.6}, TOO_LATE, 1.505),
        ({"advances_s": 100, "work_s": 5}, DONE, 5),
        ({"advances_s": 100}, TOO_LATE, 60),
        ({"is_frozen": True, "link_advances_s": 3}, TOO_LATE, 4),
        ({"error": TransportError("gone")}, Answer(error_code=ErrorCode.BROKER_NOT_AVAILABLE, error_message="gone"), 0),
        ({"error": InvalidRequest("bad")}, Answer(error_code=ErrorCode.INVALID_REQUEST, error_message="bad"), 0),
    ],
)
async def test_a_node_is_waited_for_while_it_makes_progress(bench, peer, answer, took_s):
    assert await Asker(bench, **peer).ask(2, question()) == answer
    assert bench.time.elapsed_s == pytest.approx(took_s, abs=0.006)


async def test_a_node_that_answers_at_once_isnt_flooded_and_a_dead_one_isnt_asked_again(bench):
    asker = Asker(bench, error=RequestTimedOut("it is stopping"))
    bench.at(0.0975, bench.kill, 2)
    assert (await asker.ask(2, question())).error_message == "it is stopping"
    assert len(asker.requests) == 21


async def test_a_node_that_is_asked_again_after_a_timeout_gets_that_much_longer(bench):
    asker = Asker(bench, is_frozen=True)
    asker.rejoins.record_failure(2, bench.parts.clock.monotonic())
    for total_s in (1, 3, 6):
        assert await asker.ask(2, question()) == TOO_LATE
        assert bench.time.elapsed_s == pytest.approx(total_s)


async def test_questions_share_requests_by_node_and_step(bench):
    asker = Asker(bench, work_s=0)
    asked = [(2, Step.HOLD)] * 51 + [(3, Step.HOLD), (2, Step.OFFER)]
    assert await asyncio.gather(*(asker.ask(node_id, question(step)) for node_id, step in asked)) == [DONE] * 53
    assert sorted(asker.requests) == [(2, [Step.HOLD]), (2, [Step.HOLD] * 50), (2, [Step.OFFER]), (3, [Step.HOLD])]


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
        self.handler = CloseHandler(bench.parts, self, self, lambda _: self.config, self.has_opened)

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

    async def written_ms(self, source, name):
        return -1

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
    ("part_bytes", "appended"),
    [(1000, [len(LOG) - len(BATCHES[0])]), *((size, list(map(len, BATCHES[1:]))) for size in (70, len(BATCHES[1])))],
)
async def test_a_hold_stops_the_replica_copies_whole_batches_and_syncs(bench, replica, part_bytes, appended):
    replica.part_bytes, replica.failure = part_bytes, OSError("an earlier failure")
    response = await replica.ask(HOLD, closer=2)
    assert (response.answers, response.has_advanced) == ([Answer(size_bytes=len(LOG), is_restored=True)], True)
    assert replica.data == LOG

    writes = [step for size in appended for step in (f"append {size}", "flush")]
    assert [line.partition(" ")[2] for line in bench.diary()] == ["stop", "flush", *writes, f"sync {len(LOG)}"]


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


async def test_a_stop_ends_the_copies_in_progress(bench, replica):
    asking = asyncio.create_task(replica.ask(HOLD, closer=2))
    await asyncio.sleep(0.1)
    await replica.handler.stop()
    assert (await asking).answers == [AT_WORK]
    assert await bench.after(10) == ["0 stop", "0 flush"]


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
