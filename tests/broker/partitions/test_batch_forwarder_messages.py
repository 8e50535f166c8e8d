"""What the leader learns about a forwarded batch, and what its client learns about the outcome."""

from types import SimpleNamespace
from unittest.mock import call

import pytest
from support.nodes.scripted_leaders import NOT_LEADER, OTHER_TOPIC_ID, STORED, TIMED_OUT, Stage
from support.segments.segment_stores import TOPIC_ID
from support.timing.virtual_time import with_skipped_waits

from walrusmq.broker.forwarding.batch_forwarder import TIMEOUT_MS, origin_of
from walrusmq.consensus.transport.errors import ConnectionLost, RequestTooLarge, ResponseTimedOut
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.internal.hand_over_batches import (
    BatchOutcome,
    HandOverBatchesResponse,
    PartitionOutcomes,
    RecordFault,
)
from walrusmq.segments.leader.queued_batches import BatchToForward
from walrusmq.segments.leader.transaction_admission import MARKER, Origin, Ticket
from walrusmq.segments.leader.validation import Appended

ORIGINS = [
    None,
    MARKER,
    Origin("", adds_partition=False),
    Origin("x", adds_partition=True),
    Origin("x", adds_partition=False, ticket=Ticket(7, 3, 0, 5000)),
    Origin("x", adds_partition=True, ticket=Ticket(7, 3, 9, 5000)),
]


@with_skipped_waits
async def test_each_part_names_its_partition_its_epoch_and_an_index_at_which_its_leader_leads():
    stage = Stage()
    stage.image.applied_index = 40
    stage.segment.leader_epoch, stage.other_segment.leader_epoch = 3, 4
    stage.forward(0, partition=2)
    await stage.send(0, topic_id=OTHER_TOPIC_ID)

    stage.move()
    stage.image.applied_index = 50
    await stage.respond(HandOverBatchesResponse(partitions=[PartitionOutcomes(error_code=NOT_LEADER)] * 2))

    assert [
        [(part.topic_id, part.partition, part.leader_epoch, part.applied_index) for part in asked.parts]
        for asked in stage.asked[:2]
    ] == [[(TOPIC_ID, 2, 3, 40), (OTHER_TOPIC_ID, 0, 4, 40)], [(TOPIC_ID, 2, 4, 50)]]
    assert stage.asked[1].timeout_ms == TIMEOUT_MS


@pytest.mark.parametrize("origin", ORIGINS, ids=str)
@with_skipped_waits
async def test_a_handed_over_batch_keeps_its_sender_and_its_origin(origin):
    stage = Stage()
    queued = stage.new_batch(0)
    partition = SimpleNamespace(topic_id=TOPIC_ID, index=2)
    stage.forwarder.begin(partition, [BatchToForward(queued.batch, 33, queued.done, origin)])
    await stage.settle()
    await stage.answer(STORED)

    (message,) = stage.asked[0].parts[0].batches
    assert (message.records, message.sender, origin_of(message)) == (queued.batch, 33, origin)
    assert message.is_marker == (origin_of(message) is MARKER) == (origin is MARKER)
    assert (stage.requests, stage.codes) == ([[2]], [STORED])


@with_skipped_waits
async def test_a_hand_over_keeps_the_order_and_notes_the_batches_that_the_next_leader_must_wait_for():
    stage = Stage()
    waiting = [stage.new_batch(sequence) for sequence in range(3)]
    partition = SimpleNamespace(topic_id=TOPIC_ID, index=2)
    stage.forwarder.begin(partition, [BatchToForward(each.batch, each.sender, each.done) for each in waiting])
    await stage.settle()

    assert stage.sent == [[0, 1, 2]]
    stage.earlier.remember_refusals.assert_called_once_with(partition)
    assert stage.earlier.remember.mock_calls == [call(TOPIC_ID, 2, each.batch) for each in waiting]


async def outcome_of(reported):
    stage = Stage()
    await stage.send(0)
    await stage.respond(HandOverBatchesResponse(outcomes=[reported]))
    return stage.outcomes[0]


@with_skipped_waits
async def test_a_stored_batch_has_the_leaders_offsets_and_time_and_needs_no_further_acknowledgement():
    reported = BatchOutcome(base_offset=10, end_offset=13, log_append_time_ms=5000)

    assert await outcome_of(reported) == Appended(10, 13, 5000, acknowledged=True)


@pytest.mark.parametrize("message", ["the reason", None])
@pytest.mark.parametrize(
    ("code", "faults"),
    [
        (ErrorCode.MESSAGE_TOO_LARGE, None),
        (ErrorCode.INVALID_REQUEST, None),
        (ErrorCode.INVALID_RECORD, {2: "no key", 5: ""}),
        (ErrorCode.INVALID_TIMESTAMP, {0: "too old"}),
    ],
)
@with_skipped_waits
async def test_a_refused_batch_has_the_leaders_error_and_its_invalid_records(code, faults, message):
    listed = [RecordFault(place=place, text=text or None) for place, text in (faults or {}).items()]
    error = await outcome_of(BatchOutcome(error_code=code, error_message=message, record_faults=listed))

    assert (error.code, getattr(error, "faults", None)) == (code, faults)
    assert str(error) == message if message else "None" not in str(error)


@pytest.mark.parametrize(
    ("answer", "code", "failures"),
    [
        (RequestTooLarge("the reason"), ErrorCode.MESSAGE_TOO_LARGE, 0),
        (ConnectionLost("the reason"), TIMED_OUT, 2),
        (ResponseTimedOut("the reason"), TIMED_OUT, 2),
        (None, ErrorCode.KAFKA_STORAGE_ERROR, 0),
        (None, ErrorCode.UNKNOWN_SERVER_ERROR, 0),
    ],
)
@with_skipped_waits
async def test_the_failure_of_a_whole_request_reaches_each_of_its_batches(answer, code, failures):
    stage = Stage()
    for sender in (1, 2):
        for sequence, partition in enumerate((0, 0, 1)):
            stage.forward(sequence, partition, sender)
        await stage.settle()
        refusal = HandOverBatchesResponse(error_code=code, error_message="the reason")
        await (stage.fail(answer) if answer else stage.respond(refusal))

    assert (stage.codes, stage.forwarder.failures[1]) == ([code] * 6, failures)
    assert all("the reason" in str(error) for error in stage.outcomes)
    assert stage.is_idle
