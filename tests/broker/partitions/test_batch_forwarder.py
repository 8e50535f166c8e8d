"""The rules that keep a partition's batches in order. The test plays the leaders, and so decides each race."""

import pytest
from support.nodes.scripted_leaders import NOT_LEADER, STORED, TIMED_OUT, Stage, with_two_in_flight
from support.timing.clocks import pausable
from support.waiting import until

from walrusmq.broker.forwarding import batch_forwarder
from walrusmq.consensus.transport.errors import ConnectionLost, PeerUnreachable
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.internal.hand_over_batches import (
    BatchOutcome,
    HandOverBatchesResponse,
    PartitionOutcomes,
)


async def test_refused_batches_go_to_the_next_leader_in_order_whichever_answer_comes_first() -> None:
    stage = await with_two_in_flight()
    stage.move()
    await stage.send(3)
    await stage.answer(NOT_LEADER, place=1)
    assert stage.got[2] == []
    await stage.answer(NOT_LEADER)
    await stage.send(4)
    assert stage.got[2] == [1, 2, 3]
    await stage.answer(NOT_LEADER, NOT_LEADER, NOT_LEADER)  # it doesn't know yet that it leads
    await until(lambda: stage.unanswered)
    assert stage.got[2][3:] == [1, 2, 3, 4]
    await stage.answer(*[STORED] * 4)
    assert stage.codes == [STORED] * 5
    assert (stage.forwarder.held_bytes, stage.forwarder.forwarded, stage.forwarder._queues) == (0, {}, {})


async def test_a_refused_batch_is_not_sent_again_behind_a_later_one() -> None:
    stage = await with_two_in_flight()
    await stage.answer(NOT_LEADER)
    await stage.answer(STORED)
    assert stage.codes == [STORED, NOT_LEADER, STORED]


async def test_after_a_lost_answer_only_the_client_retries_and_no_later_batch_overtakes() -> None:
    stage = await with_two_in_flight()
    await stage.fail(ConnectionLost("killed"))
    await stage.answer(ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER)
    stage.move()
    await stage.send(3)
    await until(lambda: None not in stage.codes)
    assert (stage.codes, stage.got[2]) == ([STORED, TIMED_OUT, NOT_LEADER, NOT_LEADER], [])
    await stage.send(1, 2, 3)
    await stage.answer(STORED)
    assert stage.got[2] == [1, 2, 3]


@pytest.mark.parametrize("unknown", [TIMED_OUT, ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND])
async def test_an_unknown_outcome_is_passed_on_and_no_later_batch_overtakes(unknown: ErrorCode) -> None:
    stage = await with_two_in_flight()
    stage.move()
    await stage.answer(unknown)
    await stage.answer(NOT_LEADER)
    assert (stage.codes, stage.got[2]) == ([STORED, unknown, NOT_LEADER], [])


async def test_no_batch_overtakes_a_failed_one_after_a_pause(monkeypatch: pytest.MonkeyPatch) -> None:
    pause, stage = pausable(monkeypatch), Stage()
    await stage.send(0)
    await stage.answer(TIMED_OUT)
    pause(3600)
    await stage.send(1)
    assert (stage.codes, stage.got[1]) == ([TIMED_OUT, NOT_LEADER], [0])


async def test_batches_wait_for_a_failover_but_not_for_a_leader_that_is_down() -> None:
    stage = Stage()
    stage.has_leader, stage.is_failing_over = False, True
    await stage.send(0, 1)
    assert (stage.codes, stage.got[1]) == ([None, None], [])
    stage.move()
    stage.has_leader = True
    await until(lambda: stage.got[2] == [0, 1])
    await stage.answer(STORED, STORED)
    stage.has_leader = stage.is_failing_over = False
    await stage.send(2)
    assert stage.codes == [STORED, STORED, NOT_LEADER]


async def test_the_client_gets_the_error_if_no_node_takes_a_batch(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(batch_forwarder, "MAX_UNCONNECTED_TRIES", 1)
    stage = Stage()
    await stage.send(0, 1)
    await stage.fail(PeerUnreachable("cut off"))
    await until(lambda: stage.unanswered)
    await stage.fail(PeerUnreachable("cut off"))
    assert stage.codes == [NOT_LEADER] * 2


async def test_lanes_take_turns_while_a_leader_has_all_the_requests_that_it_may(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(batch_forwarder, "MAX_REQUESTS_PER_NODE", 1)
    stage = Stage()
    for number, partition in enumerate((0, 1, 0, 2)):
        await stage.send(number, partition=partition)
    for _ in range(4):
        assert len(stage.unanswered) == 1
        await stage.answer(STORED)
    assert (stage.got[1], stage.codes) == ([0, 1, 3, 2], [STORED] * 4)


@pytest.mark.parametrize(
    ("senders", "max_partitions", "requests"),
    [
        ((1, 1, 1), 3, [[0, 1, 2]]),
        ((1, 1, 1), 2, [[0, 1], [2]]),
        ((1, 2, 1), 3, [[0, 2], [1]]),
    ],
)
async def test_the_partitions_of_one_sender_share_a_request(
    monkeypatch: pytest.MonkeyPatch, senders: tuple[int, ...], max_partitions: int, requests: list[list[int]]
) -> None:
    monkeypatch.setattr(batch_forwarder, "MAX_PARTITIONS", max_partitions)
    stage = Stage()
    for partition, sender in enumerate(senders):
        stage.forward(0, partition, sender)
    await stage.settle()
    assert stage.requests == requests
    while stage.unanswered:
        await stage.fail(ConnectionLost("killed"))
    assert (stage.codes, stage.forwarder.held_bytes, stage.forwarder._queues) == ([TIMED_OUT] * 3, 0, {})


async def test_only_the_refused_partition_of_a_shared_request_is_sent_again() -> None:
    stage = Stage()
    stage.forward(0, partition=0)
    stage.forward(0, partition=1)
    await stage.settle()
    answers = [PartitionOutcomes(error_code=NOT_LEADER), PartitionOutcomes(outcomes=[BatchOutcome()])]
    stage.unanswered.popleft().set_result(HandOverBatchesResponse(partitions=answers))
    await until(lambda: stage.unanswered)
    assert (stage.codes, stage.requests) == ([None, STORED], [[0, 1], [0]])


async def test_a_flight_does_not_join_a_request_that_leaves_before_its_lanes_earlier_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(batch_forwarder, "MAX_BATCHES", 2)
    stage = await with_two_in_flight()
    stage.forward(0, partition=1, sender=1)
    for sequence, sender in ((3, 1), (4, 2), (5, 1)):
        stage.forward(sequence, partition=0, sender=sender)
    await stage.settle()
    assert stage.got[1][3:] == [0, 3, 4, 5]


@pytest.mark.parametrize("leader", [1, 2])
async def test_a_new_epoch_begins_with_one_request_once_those_of_the_old_one_are_answered(leader: int) -> None:
    stage = await with_two_in_flight()
    stage.move(leader)
    await stage.send(3)
    await stage.answer(STORED)
    assert len(stage.asked) == 3

    await stage.answer(STORED)
    await stage.send(4)
    assert [(asked.node_id, asked.sequences) for asked in stage.asked[3:]] == [(leader, [3])]


@pytest.mark.parametrize(("code", "is_pipelined"), [(TIMED_OUT, False), (ErrorCode.CORRUPT_MESSAGE, True)])
async def test_a_leader_that_may_have_lost_its_partition_gets_one_request_at_a_time(
    code: ErrorCode, is_pipelined: bool
) -> None:
    stage = await with_two_in_flight()
    await stage.answer(code)
    await stage.send(0, sender=2)

    assert len(stage.unanswered) == 1 + is_pipelined


async def test_no_new_batch_is_sent_between_a_refusal_and_the_answer_to_its_retry() -> None:
    stage = await with_two_in_flight()
    await stage.answer(NOT_LEADER)
    await stage.send(3)
    await stage.answer(NOT_LEADER)
    await until(lambda: stage.unanswered)
    await stage.send(4)

    assert stage.sent[3:] == [[1, 2, 3]]


async def test_a_refused_batch_is_sent_again_although_another_senders_batch_was_stored() -> None:
    stage = Stage()
    stage.forward(0, sender=1)
    await stage.send(5, sender=2)
    await stage.answer(NOT_LEADER, STORED)
    await until(lambda: stage.unanswered)

    assert (stage.codes, stage.sent) == ([None, STORED], [[0, 5], [0]])


async def test_outcomes_are_reported_in_order_whichever_answer_comes_first() -> None:
    stage = await with_two_in_flight()
    await stage.answer(STORED, place=1)
    assert stage.codes == [STORED, None, None]

    await stage.answer(STORED)
    assert stage.codes == [STORED] * 3
    assert stage.is_idle
