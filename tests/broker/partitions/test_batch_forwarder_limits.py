"""How much one forwarded request holds, how much is in flight to a node, and when a sender has to wait."""

import pytest
from support.nodes.scripted_leaders import OTHER_TOPIC_ID, STORED, Stage
from support.segments.segment_stores import TOPIC_ID
from support.timing.virtual_time import with_skipped_waits

from walrusmq.broker.forwarding import batch_forwarder
from walrusmq.consensus.transport.errors import ConnectionLost
from walrusmq.protocol.messages.internal.hand_over_batches import (
    BatchOutcome,
    HandOverBatchesResponse,
    PartitionOutcomes,
)
from walrusmq.segments.leader.transaction_admission import Origin


async def store_all(stage):
    while stage.unanswered:
        parts = stage.asked[-len(stage.unanswered)].parts
        answers = [PartitionOutcomes(outcomes=[BatchOutcome()] * len(part.batches)) for part in parts]
        await stage.respond(HandOverBatchesResponse(partitions=answers))

    assert set(stage.codes) == {STORED}
    assert stage.is_idle


@pytest.mark.parametrize("limit", ["MAX_BATCHES", "MAX_BYTES"])
@pytest.mark.parametrize("partitions", [(0, 0, 0, 0), (0, 0, 1, 2), (0, 1, 1, 2), (0, 1, 2, 3)], ids=str)
@with_skipped_waits
async def test_a_request_holds_a_limited_number_of_batches_and_bytes(monkeypatch, limit, partitions):
    stage = Stage()
    stage.image.topics[TOPIC_ID].partitions *= 2
    batches = [stage.forward(sequence, partition) for sequence, partition in enumerate(partitions)]
    monkeypatch.setattr(batch_forwarder, limit, 3 if limit == "MAX_BATCHES" else 3 * batches[0].size)
    await stage.settle()
    await store_all(stage)

    assert stage.sent == [[0, 1, 2], [3]]


@with_skipped_waits
async def test_a_batch_over_the_limit_travels_alone(monkeypatch):
    monkeypatch.setattr(batch_forwarder, "MAX_BYTES", 1000)
    stage = Stage()
    for sequence, padding_bytes in enumerate((0, 2000, 0)):
        stage.forward(sequence, padding_bytes=padding_bytes)
    await stage.settle()
    await store_all(stage)

    assert stage.sent == [[0], [1], [2]]


@with_skipped_waits
async def test_busy_partitions_share_a_request_but_never_one_that_has_left():
    stage = Stage()
    for partition in (0, 1):
        await stage.send(0, 1, partition=partition)
    for _ in range(2):
        await stage.answer(STORED)

    for partition in (0, 1):
        stage.forward(2, partition)
    await stage.settle()
    assert stage.requests == [[0], [1], [0], [1], [0, 1]]
    await store_all(stage)


@with_skipped_waits
async def test_each_leader_gets_only_its_own_partitions():
    stage = Stage()
    stage.move()
    stage.forward(0)
    await stage.send(5, topic_id=OTHER_TOPIC_ID)

    assert (stage.got, stage.forwarder.requests) == ({1: [5], 2: [0]}, {1: 1, 2: 1})


@pytest.mark.parametrize("limit", ["MAX_REQUESTS_PER_NODE", "MAX_BYTES_PER_NODE"])
@pytest.mark.parametrize("is_lost", [False, True])
@with_skipped_waits
async def test_a_node_with_too_much_in_flight_gets_more_as_requests_end_and_delays_no_other(
    monkeypatch, limit, is_lost
):
    stage = Stage()
    stage.move()
    first = stage.forward(0)
    monkeypatch.setattr(batch_forwarder, limit, 2 if limit == "MAX_REQUESTS_PER_NODE" else 2 * first.size)
    await stage.settle()
    await stage.send(1, partition=1)
    await stage.send(2, partition=2)
    await stage.send(3, topic_id=OTHER_TOPIC_ID)
    assert stage.got == {1: [3], 2: [0, 1]}

    await (stage.fail(ConnectionLost("killed")) if is_lost else stage.answer(STORED))
    assert stage.got[2] == [0, 1, 2]


@with_skipped_waits
async def test_all_partitions_that_wait_for_room_go_on_once_there_is_enough(monkeypatch):
    monkeypatch.setattr(batch_forwarder, "MAX_BYTES_PER_NODE", 1000)
    stage = Stage()
    await stage.send(0, padding_bytes=1000)
    for partition in (1, 2):
        await stage.send(partition, partition=partition)
    await stage.answer(STORED)

    assert stage.sent == [[0], [1, 2]]
    await store_all(stage)


@with_skipped_waits
async def test_senders_are_slowed_down_while_the_batches_their_ids_and_their_overhead_exceed_the_limit(monkeypatch):
    stage, origin = Stage(), Origin("x" * 5000, adds_partition=False)
    batch = stage.forward(0, origin=origin)
    held_bytes = len(batch.batch) + 5000 + batch_forwarder.BATCH_OVERHEAD_BYTES
    monkeypatch.setattr(batch_forwarder, "MAX_HELD_BYTES", held_bytes)
    await stage.settle()
    assert (stage.forwarder.held_bytes, stage.forwarder.is_full) == (held_bytes, False)

    await stage.send(1, origin=origin)
    assert stage.forwarder.is_full
    await stage.answer(STORED)
    assert not stage.forwarder.is_full
    await store_all(stage)


@with_skipped_waits
async def test_a_sender_is_settled_once_each_of_its_own_batches_has_an_outcome():
    stage = Stage()
    await stage.send(0, 1)
    await stage.send(0, partition=1)
    await stage.send(0, partition=2, sender=2)
    own = stage.forwarder.forwarded[1]

    for place, partitions in ((0, [0, 1]), (0, [0]), (1, [])):
        assert not own.settled.is_set()
        await stage.answer(STORED, place=place)
        assert list(own.counts) == [(TOPIC_ID, each) for each in partitions]

    assert own.settled.is_set()
    assert list(stage.forwarder.forwarded) == [2]
