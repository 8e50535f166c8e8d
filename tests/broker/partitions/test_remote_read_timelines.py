"""Who is asked for a sealed segment and when, and what is fetched ahead. The test plays the holders and the store."""

import asyncio
from functools import partial
from types import SimpleNamespace

import pytest
from support.nodes.bench import untimed

from walrusmq.broker.partitions.holder_requests import HolderRequests
from walrusmq.broker.partitions.remote_reads import END_OF_TIME, MAX_RANGE_BYTES, RemoteReads
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import KafkaStorageError
from walrusmq.protocol.messages.internal.find_timestamp import FindTimestampRequest, FindTimestampResponse
from walrusmq.protocol.messages.internal.read_segment import ReadSegmentRequest, ReadSegmentResponse, SegmentAbort
from walrusmq.segments.segment import Abort, EpochSpan, SealedSegment

CUT = TransportError("cut")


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

    def add_store(self):
        def noting(name, result, takes_s=None):
            note = self.bench.noting(f"store {name}", takes_s, result)
            return lambda partition, segment, *more: note(partition, segment.id, *more)

        reader = SimpleNamespace(read=noting("read", b"stored"), first_since=noting("search", (8, 9), 0))
        reader.written_ms = noting("time", 77, 0)
        self.reads.use_object_store(reader)

    def read(self, offset, max_bytes=15, *, minimum_one=False):
        return self.reads.read(self, self.sealed[offset // 100], offset, max_bytes, minimum_one)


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
