"""What a node answers to offers, forwarded batches and reads of its sealed segments. The test plays its store."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id
from support.nodes.bench import untimed

from walrusmq.broker.lifecycle import Phase
from walrusmq.broker.metadata.commands import MarkLeaving
from walrusmq.broker.partitions.peer_requests import PeerRequests
from walrusmq.broker.partitions.segment_offers import Offer, accept_offer
from walrusmq.protocol.errors import InvalidRecord, KafkaError, KafkaStorageError, NotLeaderOrFollower, RequestTimedOut
from walrusmq.protocol.messages.internal.find_timestamp import FindTimestampRequest, FindTimestampResponse
from walrusmq.protocol.messages.internal.hand_over_batches import (
    BatchOutcome,
    EarlyBatch,
    HandedOverBatch,
    HandOverBatchesRequest,
    HandOverBatchesResponse,
)
from walrusmq.protocol.messages.internal.offer_segment import OfferSegmentRequest
from walrusmq.protocol.messages.internal.read_segment import ReadSegmentRequest, ReadSegmentResponse, SegmentAbort
from walrusmq.runtime.disk.disk_space import DiskSpace
from walrusmq.segments.segment import Abort

ONE = topic_id(1)
ERRORS = {b"moved": NotLeaderOrFollower("moved"), b"bad": InvalidRecord("bad")}


class Node:
    """Node 1 with its store and its partition t-0, in epoch 4. It holds segment 1, of generation 2, but not segment 2.

    A batch says what happens to it.
    """

    files, folder, is_starting, is_gone, leader_epoch = None, "", False, False, 4

    def __init__(self, bench, **settings):
        self.bench = bench.build(**settings)
        sealed = bench.create("t", 1).partitions[0].sealed
        bench.roll("t", 2)
        bench.roll("t", 1)
        sealed[0] = replace(sealed[0], generation=2)
        self.appends = self.held = self.earlier = self
        self.is_led, self.end_offset, self.error = True, 0, None
        self.requests = PeerRequests(bench.parts, self, self, bench.noting("wait for", 0))

    def get(self, topic, index):
        return self if self.is_led else None

    def why_not_led(self, *_):
        return NotLeaderOrFollower("not here")

    def has_none_before(self, topic, index, batch):
        return not batch.base_sequence

    def append(self, partition, batch, done, sender, origin):
        self.last = bytes(batch)
        if self.last in ERRORS:
            raise ERRORS[self.last]
        self.end_offset += 2
        offsets = {"base_offset": self.end_offset - 2, "end_offset": self.end_offset, "log_append_time_ms": 9}
        return SimpleNamespace(**offsets, acknowledged=self.last == b"now")

    def when_acknowledged(self, offset, callback):
        self.bench.at(offset, callback, RequestTimedOut("late") if self.last == b"late" else None)

    def when_abort_is_durable(self, offset, callback):
        self.bench.at(10 * offset, callback, None)

    def holds(self, segment):
        return 1 in segment.holders

    async def read(self, held, offset, max_bytes):
        if self.error:
            raise self.error
        return SimpleNamespace(records=b"%d" % max_bytes, next_offset=offset + held.segment.id, aborts=[Abort(1, 2, 3)])

    async def first_since(self, held, timestamp, start_offset):
        if self.error:
            raise self.error
        return (timestamp + 1, start_offset + 1) if timestamp else None

    async def written_ms(self, held):
        return 77

    async def accept_offer(self, *facts):
        self.bench.note(f"store {facts[0]} {facts[2:]}")


def stored(base_offset):
    return BatchOutcome(base_offset=base_offset, end_offset=base_offset + 2, log_append_time_ms=9)


def refused(error):
    return BatchOutcome(error_code=error.code, error_message=str(error))


MOVED, BAD = map(refused, ERRORS.values())


@pytest.mark.parametrize(
    ("batches", "outcomes", "takes_s"),
    [
        ("a:now a:soon", [stored(0), stored(2)], 4),
        ("a:late a:bad a:now", [refused(RequestTimedOut("late")), BAD, stored(2)], 2),
        ("a:moved b:now a:now", [MOVED, stored(0), MOVED], 0),
        ("marker:now", [stored(0)], 20),
    ],
)
async def test_forwarded_batches_are_answered_when_they_are_safe_and_keep_their_order(
    bench, batches, outcomes, takes_s
):
    sent = [
        HandedOverBatch(records=records.encode(), sender=ord(sender[0]), is_marker=sender == "marker")
        for sender, records in (word.split(":") for word in batches.split())
    ]

    response = await Node(bench).requests.append_forwarded(HandOverBatchesRequest(leader_epoch=4, batches=sent), None)

    assert (response, bench.time.elapsed_s, bench.diary()) == (HandOverBatchesResponse(outcomes=outcomes), takes_s, [])


@pytest.mark.parametrize(("epoch", "is_led", "is_stored"), [(-1, True, True), (3, True, False), (4, False, False)])
async def test_a_node_catches_up_before_it_refuses_batches(bench, epoch, is_led, is_stored):
    node = Node(bench)
    node.is_led = is_led
    request = HandOverBatchesRequest(leader_epoch=epoch, applied_index=55, batches=[HandedOverBatch(records=b"now")])

    response = await node.requests.append_forwarded(request, None)

    refusal = HandOverBatchesResponse(error_code=NotLeaderOrFollower.code, error_message="not here")
    assert (response, bench.diary()) == (
        HandOverBatchesResponse(outcomes=[stored(0)]) if is_stored else refusal,
        ["0 wait for 55"],
    )


@pytest.mark.parametrize(("sequence", "is_led", "has_none"), [(0, False, True), (1, False, False), (0, True, False)])
async def test_a_leader_never_says_that_it_has_no_earlier_batch(bench, sequence, is_led, has_none):
    node = Node(bench)
    node.is_led = is_led
    request = HandOverBatchesRequest(early_batch=EarlyBatch(base_sequence=sequence))
    assert await node.requests.append_forwarded(request, None) == HandOverBatchesResponse(has_none_earlier=has_none)


async def test_a_holder_reads_and_searches_its_sealed_segments(bench):
    handlers, named = Node(bench).requests.peer_handlers(), {"topic_id": ONE, "segment_id": 1, "generation": 2}

    aborts = [SegmentAbort(producer_id=1, first_offset=2, marker_offset=3)]
    response = await handlers[ReadSegmentRequest](ReadSegmentRequest(**named, offset=5, max_bytes=80), None)
    assert response == ReadSegmentResponse(records=b"80", next_offset=6, aborts=aborts)

    for timestamp, start_offset, found in [
        (7, 99, {"timestamp": 8, "offset": 100}),
        (0, 0, {}),
        (7, 100, {"written_ms": 77}),
    ]:
        request = FindTimestampRequest(**named, timestamp=timestamp, start_offset=start_offset)
        assert await handlers[FindTimestampRequest](request, None) == FindTimestampResponse(**found)


@pytest.mark.parametrize("kind", [ReadSegmentRequest, FindTimestampRequest])
@pytest.mark.parametrize(
    ("wrong", "why"),
    [
        ({"segment_id": 2}, "segment 2 isn't here"),
        ({"segment_id": 3}, "segment 3 isn't here"),
        ({"generation": 3}, "it doesn't know generation 3 of the segment yet"),
        ({}, "it is broken"),
    ],
)
async def test_why_a_holder_cannot_help(bench, kind, wrong, why):
    node = Node(bench)
    node.error = OSError("it is broken")
    response = await node.requests.peer_handlers()[kind](kind(**{"topic_id": ONE, "segment_id": 1} | wrong), None)
    assert (response.error_code, response.error_message) == (KafkaStorageError.code, why)


STOPPING = "it is stopping"


@pytest.mark.parametrize(
    ("state", "as_leader", "as_follower"),
    [
        ("", True, True),
        ("shutting down", STOPPING, STOPPING),
        ("marked", STOPPING, False),
        ("shutting down, marked", STOPPING, False),
        ("shutting down, with all", STOPPING, False),
        ("shutting down, marked, killed", STOPPING, STOPPING),
        ("leaving", "it is about to leave the cluster", True),
        ("draining", "it is draining", False),
        ("awaiting", "it lacks this and that", False),
    ],
)
async def test_who_accepts_the_offer_of_a_segment(bench, monkeypatch, state, as_leader, as_follower):
    monkeypatch.setattr(DiskSpace, "of", lambda *_: DiskSpace(1 << 39, 1 << 40))
    node = Node(bench, node_draining=state == "draining")
    bench.lifecycle.is_killed, bench.lifecycle.is_cluster_stopping = "killed" in state, lambda: "with all" in state
    if "shutting down" in state:
        bench.lifecycle.phase = Phase.SHUTTING_DOWN
    if "marked" in state:
        bench.mark_stopping(1)
    if state == "leaving":
        bench.apply(MarkLeaving(node_id=1, is_leaving=True))
    if state == "awaiting":
        bench.image.nodes[1] = replace(bench.image.nodes[1], awaited=("this", "that"))

    offers = [accept_offer(bench.parts, node, Offer(ONE, 0, 4, 200, b"p", must_lead)) for must_lead in (True, False)]
    outcomes = await asyncio.gather(*offers, return_exceptions=True)

    assert [str(each) if isinstance(each, KafkaError) else each for each in outcomes] == [as_leader, as_follower]
    assert untimed(bench.diary()) == ["store t (0, 4, 200, b'p', None)" for each in outcomes if isinstance(each, bool)]

    node.is_starting = True
    assert (await node.requests.accept_offer(OfferSegmentRequest(), None)).error_message == "it is starting"


async def test_an_offer_that_frees_space_may_use_the_reserve_of_an_exhausted_disk(bench, monkeypatch):
    monkeypatch.setattr(DiskSpace, "of", lambda *_: DiskSpace(0, 1 << 40))
    node = Node(bench)
    bench.log.reserve.files_within = lambda share: share.name

    assert not await accept_offer(bench.parts, node, Offer(ONE, 0, 4, 200, b"", must_lead=False, frees_space=True))
    assert bench.diary() == ["0 store t (0, 4, 200, b'', 'SEALING')"]
