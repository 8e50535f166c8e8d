"""When an unknown producer's batch is admitted, and where a renumbered epoch ends. The test plays the other nodes."""

import asyncio
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id
from support.nodes.bench import untimed

from walrusmq.broker.partitions import earlier_batches, epoch_ends
from walrusmq.broker.partitions.earlier_batches import EarlierBatches
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import KafkaStorageError
from walrusmq.protocol.messages.internal.hand_over_batches import (
    EarlyBatch,
    HandOverBatchesRequest,
    HandOverBatchesResponse,
)
from walrusmq.protocol.records.header import HEADER_BYTES
from walrusmq.segments.segment import EpochSpan, SealedSegment

NONE, SOME = (HandOverBatchesResponse(has_none_earlier=each) for each in (True, False))
REFUSED = HandOverBatchesResponse(error_code=1, has_none_earlier=True)
SILENT = TransportError("it is silent")


def header(sequence=0, producer_id=7, leader_epoch=0):
    """Of a batch from a producer in its epoch 3."""
    producer = producer_id.to_bytes(8, signed=True) + (3).to_bytes(2) + sequence.to_bytes(4, signed=True)
    return bytes(12) + leader_epoch.to_bytes(4) + b"\2" + bytes(26) + producer + bytes(4)


def early(sequence, producer_id=7, producer_epoch=3):
    return EarlyBatch(producer_id=producer_id, producer_epoch=producer_epoch, base_sequence=sequence)


class Leader:
    """Node 1, and its partition 4."""

    topic_id, index = topic_id(1), 4

    def __init__(self, bench, **settings):
        self.bench = bench.build(**settings)
        self.log = SimpleNamespace(segment=SimpleNamespace(leader=1))
        self.producers = SimpleNamespace(admit=bench.noting("admit"), list_expected_retries=lambda _: self.refusals)
        self.answers, self.refusals, self.asked = {}, [], []
        parts = bench.parts
        self.earlier = EarlierBatches(parts.image, parts.settings, parts.clock, self.send, parts.awake)

    async def send(self, node_id, request, timeout_ms):
        sequence = request.early_batch.base_sequence
        self.asked.append((node_id, sequence))
        named = {"topic_id": self.topic_id, "partition": 4, "applied_index": self.bench.image.applied_index}
        assert (request, timeout_ms) == (HandOverBatchesRequest(**named, early_batch=early(sequence)), 1000)

        answer = await asyncio.sleep(0.1, self.answers.get(node_id, NONE))
        if answer is SILENT:
            raise answer
        return answer

    def ask(self, sequence):
        self.earlier.ask_nodes(self, memoryview(header(sequence)), self.bench.noting("retry"))

    def remember(self, *facts):
        self.earlier.remember(self.topic_id, 4, memoryview(header(*facts)))

    def is_first(self, *facts, index=4):
        return self.earlier.has_none_before(self.topic_id, index, early(*facts))


@pytest.mark.parametrize("node_id", [2, 3])
@pytest.mark.parametrize("is_dead", [False, True])
@pytest.mark.parametrize("answer", [NONE, SOME, REFUSED, SILENT])
async def test_a_batch_is_admitted_once_each_node_knows_of_no_earlier_one_or_is_dead(bench, node_id, is_dead, answer):
    leader = Leader(bench)
    leader.answers[node_id] = answer
    if is_dead:
        bench.kill(node_id)

    is_admitted = answer is NONE or (is_dead and answer is not SOME)
    for _ in range(2):
        leader.ask(5)
        leader.ask(5)
        assert untimed(await bench.after(1)) == ["admit 7 3 5", "retry"] * is_admitted
    assert sorted(leader.asked) == [(2, 5), (2, 5), (3, 5), (3, 5)], "a question under way isn't repeated"


async def test_only_the_earliest_of_several_batches_is_admitted_and_questions_are_limited(bench, monkeypatch):
    monkeypatch.setattr(earlier_batches, "MAX_QUESTIONS", 2)
    leader = Leader(bench, nodes=2)
    for sequence in (6, 5, 7):
        leader.ask(sequence)
    assert untimed(await bench.after(1)) == ["admit 7 3 5", "retry"]
    assert len(leader.asked) == 2

    leader.ask(5)
    await asyncio.sleep(0.01)
    await leader.earlier.stop()
    assert await bench.after(1) == []


@pytest.mark.parametrize(("expiration_ms", "kept_s"), [(4000, 4), (60_000, 10)])
async def test_the_lowest_sequence_of_each_producer_is_remembered_for_a_while(bench, expiration_ms, kept_s):
    leader = Leader(bench, producer_id_expiration_ms=expiration_ms)
    leader.refusals = [(8, 3, 1), (9, 3, 2**31 - 1)]
    leader.earlier.remember_refusals(leader)
    leader.earlier.remember(leader.topic_id, 4, None)
    leader.earlier.remember(leader.topic_id, 4, memoryview(header(0))[: HEADER_BYTES - 1])
    leader.remember(-1, -1)
    leader.remember(9)
    leader.remember(5)

    await asyncio.sleep(kept_s - 0.5)
    leader.remember(6)
    assert [sequence for sequence in range(12) if leader.is_first(sequence)] == [0, 1, 2, 3, 4, 5]
    assert (leader.is_first(2, 8), leader.is_first(0, 9)) == (False, False)
    assert all([leader.is_first(6, index=5), leader.is_first(6, 10), leader.is_first(6, 7, 4), leader.is_first(6, -1)])

    await asyncio.sleep(1)
    assert leader.is_first(11)
    leader.remember(8)
    assert (leader.is_first(8), leader.is_first(9)) == (True, False)


async def test_a_node_that_has_had_to_forget_a_batch_is_unsure_until_that_would_have_expired(bench, monkeypatch):
    monkeypatch.setattr(earlier_batches, "MAX_NOTED", 2)
    leader = Leader(bench)
    for producer_id in (1, 2, 1):
        leader.remember(0, producer_id)
        await asyncio.sleep(1)
    assert leader.is_first(0)

    leader.remember(0, 3)
    assert [await asyncio.sleep(seconds) or leader.is_first(0) for seconds in (0, 7.5, 1)] == [False, False, True]


class Renumbered:
    """Segments of ten offsets each, with ids from 1 and these epochs. The last is open. All batches have one epoch."""

    log_start_offset = 0

    def __init__(self, epochs, *, merged=False):
        *older, self.leader_epoch = epochs
        self.sealed = [
            SealedSegment(at + 1, 1, epoch, 10 * at, 10 * at + 10, 1, 0, 0, (1,), epochs=spans)
            for at, epoch in enumerate(older)
            for spans in [(EpochSpan(epoch, 10 * at, 10 * at + 10),) * merged]
        ]
        opened = SimpleNamespace(id=len(epochs), leader_epoch=self.leader_epoch, first_offset=10 * len(older))
        self.high_watermark = 10 * len(epochs)
        self.chain, self.log = self, SimpleNamespace(segment=opened, end_offset=self.high_watermark)

    def at_epoch(self, epoch):
        return sum(segment.leader_epoch <= epoch for segment in self.sealed)

    def segment_after(self, segment_id):
        return next((each for each in self.sealed if each.id > segment_id), self.log.segment)


@pytest.mark.parametrize(
    ("epochs", "asked", "following", "end"),
    [
        ([0, 1, 2], 3, None, None),
        ([0, 1, 2], 1, "unused", (1, 20)),
        ([0, 0, 5], 4, "unused", (0, 20)),
        ([0, 4, 4, 5], 1, header(leader_epoch=2), (0, 10)),
        ([0, 4, 4, 5], 1, header(leader_epoch=1), (1, 30)),
        ([0, 4, 4, 5], 1, header(leader_epoch=2)[:-1], (1, 30)),
        ([0, 4, 4, 5], 1, None, (1, 30)),
        ([0, 4, 4, 5], 1, KafkaStorageError(), (1, 30)),
        ([0, 4, 4, 5], 1, OSError(), (1, 30)),
        ([0, 4, 4, 5], 1, "slow", (1, 30)),
        ([0, 4, 4, 5], 1, "in a file", (0, 10)),
        ([0, 4, 4, 5], 1, "merged", (0, 10)),
        ([0, 4], 1, "unacknowledged", (1, 20)),
    ],
)
async def test_the_batch_after_an_epoch_says_if_that_was_renumbered(bench, monkeypatch, epochs, asked, following, end):
    partition = Renumbered(epochs, merged=following == "merged")
    if following == "unacknowledged":
        partition.high_watermark = 10
    partition.resources = SimpleNamespace(files=SimpleNamespace(pread=bench.noting("read", None, header(0, 7, 2))))

    async def read(_, offset, max_bytes):
        assert (offset, max_bytes) == (10, 1)
        assert following not in ("unused", "merged", "unacknowledged")
        if isinstance(following, Exception):
            raise following
        if following == "in a file":
            return SimpleNamespace(handle=SimpleNamespace(fd=8, unpin=bench.noting("unpin")), position=99)
        return await asyncio.sleep(9 if following == "slow" else 0, following)

    monkeypatch.setattr(epoch_ends, "read_when_ready", read)

    assert await epoch_ends.end_of_epoch(partition, partition, asked) == end
    assert bench.time.elapsed_s == pytest.approx(0.2 * (following == "slow"))
    assert bench.diary() == [f"0 read 8 {HEADER_BYTES} 99", "0 unpin"] * (following == "in a file")
