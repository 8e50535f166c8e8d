"""Who is asked for a sealed segment and when, and what is fetched ahead. The test plays the holders and the store."""

import asyncio
from functools import partial
from types import SimpleNamespace

import pytest
from support.nodes.bench import untimed

from walrusmq.broker.partitions import fetched_chunks
from walrusmq.broker.partitions.fetched_chunks import FetchedChunks
from walrusmq.broker.partitions.holder_requests import HolderRequests, HolderUnreachable
from walrusmq.broker.partitions.remote_reads import END_OF_TIME, MAX_RANGE_BYTES, RemoteReads
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import InvalidRequest, KafkaStorageError
from walrusmq.protocol.messages.internal.find_timestamp import FindTimestampRequest, FindTimestampResponse
from walrusmq.protocol.messages.internal.read_segment import ReadSegmentRequest, ReadSegmentResponse, SegmentAbort
from walrusmq.segments.segment import Abort, EpochSpan, SealedSegment

CUT, REFUSAL = TransportError("cut"), InvalidRequest("no")


class Holders:
    """Each answers after its `delays_s`, with its entry in `answers`, or else with ten bytes for one offset."""

    def __init__(self, bench):
        self.bench = bench
        self.delays_s, self.answers, self.dead, self.asked = {}, {}, set(), []
        self.requests = HolderRequests(self.call, self.is_live)

    def is_live(self, node_id):
        return node_id not in self.dead

    async def call(self, holder, request, timeout_ms):
        self.bench.note(f"ask {holder}")
        self.asked.append((request, timeout_ms))
        try:
            await asyncio.sleep(self.delays_s.get(holder, 0.1))
        except asyncio.CancelledError:
            self.bench.note(f"cancel {holder}")
            raise

        answer = self.answers.get(holder) or ReadSegmentResponse(records=bytes(10), next_offset=request.offset + 1)
        if isinstance(answer, Exception):
            raise answer
        return answer

    async def ask(self, *holders):
        try:
            await self.requests.ask(holders, ReadSegmentRequest(), 1000)
            self.bench.note("done")
        except KafkaStorageError as error:
            self.bench.note(f"{'unreachable: ' * isinstance(error, HolderUnreachable)}{error}")
        return await self.bench.after(0)


@pytest.mark.parametrize(
    ("answer", "why"),
    [
        (CUT, "unreachable: node 3, which holds it, can't be reached: cut"),
        (REFUSAL, "node 3, which holds it, says: no"),
    ],
)
async def test_a_holder_that_has_failed_is_asked_last_for_half_a_minute_or_until_it_answers(bench, answer, why):
    holders = Holders(bench)
    assert await holders.ask() == ["0 nobody holds it"]

    holders.answers = {2: CUT, 3: answer}
    assert await holders.ask(2, 3) == ["0 ask 2", "0.1 ask 3", f"0.2 {why}"]

    holders.answers, holders.dead = {4: CUT}, {5}
    assert await holders.ask(5, 2, 3, 4) == ["0 ask 4", "0.1 ask 2", "0.2 done"]
    assert await holders.ask(3, 2, 6) == ["0 ask 2", "0.1 done"]

    await bench.after(29.5)
    assert await holders.ask(3, 2) == ["0 ask 2", "0.1 done"]
    await bench.after(0.2)
    assert await holders.ask(3, 2) == ["0 ask 3", "0.1 done"]


async def test_the_next_holder_is_asked_too_after_twice_the_last_wait_and_the_first_answer_wins(bench):
    holders = Holders(bench)
    holders.delays_s = {2: 9, 3: 9, 4: 1, 5: 2.5, 6: 9}

    assert await holders.ask(2, 3, 4) == [
        "0 ask 2",
        "0.3 ask 3",
        "0.6 ask 4",
        "1.6 done",
        "1.6 cancel 2",
        "1.6 cancel 3",
    ]
    assert await holders.ask(2, 5, 6) == ["0 ask 5", "2 ask 6", "2.5 done", "2.5 cancel 6"]


async def test_a_request_that_waits_behind_others_is_not_repeated_elsewhere(bench):
    holders = Holders(bench)
    holders.delays_s = {2: 9}
    waiting = asyncio.create_task(holders.requests.ask((2, 3), ReadSegmentRequest(), 1000))
    await asyncio.sleep(0.01)

    holders.delays_s = {2: 0.125}
    for _ in range(4):
        await holders.requests.ask((2,), ReadSegmentRequest(), 1000)

    await waiting
    assert [line for line in bench.diary() if "3" in line.split()] == ["0.9 ask 3"]


def segment(number, size_bytes=30, offsets=3, **facts):
    first = 100 * number
    return SealedSegment(number, 2, 0, first, first + offsets, size_bytes, 0, 0, **{"holders": (2,)} | facts)


class Reader(Holders):
    """The partition t-4 of a leader that holds only the segments that node 1 holds."""

    topic_id, index = b"t" * 16, 4

    def __init__(self, bench, *sealed, max_message_bytes=20):
        super().__init__(bench)
        self.chain, self.sealed = self, list(sealed)
        self.config = SimpleNamespace(max_message_bytes=max_message_bytes)
        self.notify = bench.noting("notify")
        self.reads = RemoteReads(self.call, self.is_live)

    def __str__(self):
        return "t-4"

    def at_offset(self, offset):
        return offset // 100

    def holds(self, segment):
        return 1 in segment.holders

    def add_store(self):
        def noting(name, result, takes_s=None):
            note = self.bench.noting(f"store {name}", takes_s, result)
            return lambda partition, segment, *more: note(partition, segment.id, *more)

        reader = SimpleNamespace(read=noting("read", b"stored"), first_since=noting("search", (8, 9), 0))
        reader.written_ms = noting("time", 77, 0)
        self.reads.use_object_store(reader)

    def read(self, offset, max_bytes=15, *, minimum_one=False):
        return self.reads.read(self, self.sealed[offset // 100], offset, max_bytes, minimum_one)

    async def fetched(self):
        await asyncio.sleep(0.2)
        asked, self.asked = self.asked, []
        return [(request.offset, request.max_bytes) for request, _ in asked]


async def test_each_chunk_of_a_segment_is_fetched_once_and_the_next_ahead_of_its_consumer(bench):
    reader = Reader(bench, segment(0), segment(1))
    assert reader.read(0) is reader.read(0) is None
    assert await reader.fetched() == [(0, 15)]
    assert bench.diary() == ["0 ask 2", "0.1 notify"]

    assert reader.read(0, 9) is None
    assert reader.read(0, 10) == bytes(10)
    assert await reader.fetched() == [(1, 10)]

    assert reader.read(0) is None
    assert await reader.fetched() == [(0, 15)]
    assert reader.read(0, 9, minimum_one=True) == bytes(10)
    assert await reader.fetched() == [], "the next is here already"

    assert reader.read(1) == bytes(10)
    assert await reader.fetched() == [(2, 15)]
    assert reader.read(2, 1000) == bytes(10)
    assert await reader.fetched() == []


@pytest.mark.parametrize(("wait_s", "is_kept"), [(59, True), (61, False)])
async def test_a_prefetched_chunk_is_kept_for_a_minute(bench, wait_s, is_kept):
    reader = Reader(bench, segment(0))
    reader.read(0)
    await asyncio.sleep(3000)
    assert reader.read(0) == bytes(10)

    await asyncio.sleep(wait_s)
    assert (reader.read(1) is not None) == is_kept
    await reader.reads.stop()
    assert reader.read(2) is None


async def test_small_segments_that_only_other_nodes_have_are_fetched_together(bench):
    others = [segment(1, holders=(1, 2)), segment(2, holders=(3,), stored_key="k"), segment(3, 7), segment(4, 8)]
    reader = Reader(bench, segment(0, 10, 1), *others, segment(5, 1))
    reader.dead = {3}
    reader.read(0)
    await reader.fetched()

    assert reader.read(0, 85) == bytes(10)
    assert await reader.fetched() == [(300, 7), (400, 8)]


async def test_a_request_names_the_generation_and_gets_time_for_the_largest_batch(bench):
    reader = Reader(bench, segment(0, 9_000_000), segment(1, 2_000_000, generation=6), max_message_bytes=3_000_000)
    reader.answers[2] = ReadSegmentResponse(
        records=b"x", next_offset=103, aborts=[SegmentAbort(producer_id=1, first_offset=2, marker_offset=3)]
    )
    reader.read(0, 1 << 30)
    reader.read(101)
    await asyncio.sleep(1)

    named = partial(ReadSegmentRequest, topic_id=reader.topic_id, partition=4)
    assert reader.asked == [
        (named(segment_id=0, offset=0, max_bytes=MAX_RANGE_BYTES, generation=0), 8000),
        (named(segment_id=1, offset=101, max_bytes=15, generation=6), 7000),
    ]
    records = reader.read(101)
    assert (records, records.aborts) == (b"x", [Abort(1, 2, 3)])


async def test_the_store_stands_in_for_dead_or_failing_holders(bench):
    reader = Reader(bench, segment(0), segment(1, stored_key="k", holders=(2, 3)))
    reader.answers, reader.dead = {2: CUT, 3: CUT}, {2, 3}
    with pytest.raises(KafkaStorageError, match="is in the object store, and this node has no remote"):
        reader.read(100)

    reader.add_store()
    assert reader.read(100, minimum_one=True) == b"stored"
    assert bench.diary() == ["0 store read t-4 1 100 15 True"]

    reader.dead = {2}
    assert reader.read(0) is reader.read(100) is None
    await asyncio.sleep(0.5)
    assert reader.read(100) == b"stored"
    with pytest.raises(KafkaStorageError, match="t-4 can't be read at offset 0: node 2, which holds it, can't be"):
        reader.read(0)

    await asyncio.sleep(0.25)
    assert reader.read(0) is reader.read(100) is None
    await reader.reads.stop()


@pytest.mark.parametrize(
    ("facts", "answer", "found", "written_ms"),
    [
        ({"generation": 2}, FindTimestampResponse(timestamp=6, offset=0, written_ms=0), (6, 0), 0),
        ({"generation": 2, "epochs": (EpochSpan(0, 0, 3),)}, FindTimestampResponse(written_ms=4), None, 4),
        ({}, CUT, *["segment 1 of t-4 can't be searched: node 2, which holds it, can't be reached: cut"] * 2),
        ({"stored_key": "k"}, CUT, (8, 9), 77),
        ({"stored_key": "k", "holders": ()}, None, (8, 9), 77),
    ],
)
async def test_times_are_looked_up_by_a_holder_or_else_in_the_store(bench, facts, answer, found, written_ms):
    reader, sealed = Reader(bench), segment(1, **facts)
    reader.add_store()
    reader.answers[2] = answer

    outcomes = await asyncio.gather(
        reader.reads.first_since(reader, sealed, 5, 101),
        reader.reads.written_ms(reader, sealed),
        return_exceptions=True,
    )

    assert [str(each) if isinstance(each, KafkaStorageError) else each for each in outcomes] == [found, written_ms]
    generation = 2 if "epochs" in facts else 0
    named = partial(FindTimestampRequest, topic_id=reader.topic_id, partition=4, segment_id=1, generation=generation)
    asked = [named(timestamp=5, start_offset=101), named(timestamp=END_OF_TIME, start_offset=103)]
    assert reader.asked == [(request, 5000) for request in asked if answer]
    stored = [line for line in untimed(bench.diary()) if "store" in line]
    assert stored == ["store search t-4 1 5 101", "store time t-4 1"] * ("stored_key" in facts)


@pytest.fixture
def chunks(monkeypatch):
    """With room for 100 bytes, and 20 to spare."""
    monkeypatch.setattr(fetched_chunks, "MAX_KEPT_BYTES", 100)
    monkeypatch.setattr(fetched_chunks, "SPARE_BYTES", 20)
    return FetchedChunks()


@pytest.mark.parametrize(
    ("kept", "reserved", "admitted", "prefetch_bytes"),
    [
        ([], 0, [2, 3], 50),
        ([10, 20], 15, [2, 3], 5),
        ([500, 99], 0, [2, 3], None),
        ([500, 100], 0, [], None),
        ([500, 100], 5, [], None),
        ([50, 40], 59, [2, 3], None),
        ([50, 40], 60, [3], None),
        ([50, 40], 79, [3], None),
        ([50, 40], 80, [], None),
        ([], 100, [3], None),
    ],
)
async def test_the_room_for_chunks(bench, chunks, kept, reserved, admitted, prefetch_bytes):
    for key, size_bytes in enumerate([7, *kept]):
        chunks.keep(key, bytes(size_bytes), 0, 60)
    chunks.forget_chunk(0)
    for holders, size_bytes in [((2,), reserved), ((2,), 3), ((3,), 4)]:
        chunks.reserve(holders, size_bytes)
    chunks.release((2,), 3)
    chunks.release((3,), 4)

    assert [holder for holder in (2, 3) if chunks.admits(Reader(bench), (holder,))] == admitted
    assert max(filter(chunks.admits_prefetch, range(100)), default=None) == prefetch_bytes
    assert chunks.is_overfull == (kept == [500, 100])

    chunks.stop()
    assert (len(chunks), await bench.after(100)) == (0, [])


@pytest.mark.parametrize(
    ("case", "age_s", "left"),
    [
        ("stalled", 0, "cdefgh"),
        ("collected", 0, "abcdefg"),
        ("on its way", 0, "abcdefgh"),
        ("on its way", 9.4, "abcdefgh"),
        ("on its way", 9.6, "dh"),
        ("gave up", 20, "abcdefgh"),
    ],
)
async def test_chunks_give_way_to_a_read_that_keeps_waiting_if_they_seem_abandoned(bench, chunks, case, age_s, left):
    for key, size_bytes in zip("abcdefg", [15, 30, 10, 30, 20, 20, 20], strict=True):
        chunks.keep(key, bytes(size_bytes), 0, 60)
    await bench.after(age_s)
    chunks.keep("h", b"x", 0, 60)

    partition = Reader(bench)
    assert not chunks.admits(partition, (2,))
    if case == "on its way":
        chunks.reserve((3,), 1)
    if case == "collected":
        bench.at(0.3, chunks.forget_chunk, "h")
    if case != "gave up":
        bench.at(0.4, chunks.admits, partition, (2,))

    assert await bench.after(5) == ["0.25 notify", "0.5 notify"][: 1 if case == "gave up" else 2]
    assert "".join(key for key in "abcdefgh" if chunks.get(key)) == left
    chunks.stop()
