"""When a forwarded batch is sent again, and when its client gets an error instead."""

import asyncio
from itertools import pairwise

import pytest
from support.nodes.scripted_leaders import NOT_LEADER, STORED, Stage, response_with, with_two_in_flight
from support.segments.segment_stores import TOPIC_ID
from support.timing.virtual_time import with_skipped_waits

from walrusmq.broker.forwarding.batch_forwarder import FAILOVER_POLL_S, MAX_UNCONNECTED_TRIES, RETRY_PAUSES_S
from walrusmq.consensus.transport.errors import PeerUnreachable
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.internal.hand_over_batches import HandOverBatchesResponse

TRIES = len(RETRY_PAUSES_S)
NO_TOPIC = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
UNREACHABLE = None
"""In place of a leader's error code."""


async def refuse(stage, times, code=NOT_LEADER):
    """Refuse the next requests as soon as they come."""
    for _ in range(times):
        await stage.next_request()
        if code is UNREACHABLE:
            await stage.fail(PeerUnreachable("the reason"))
        else:
            await stage.respond(HandOverBatchesResponse(error_code=code, error_message="the reason"))


def pauses_s(stage, since=0):
    """The time between the requests."""
    return pytest.approx([later.at_s - earlier.at_s for earlier, later in pairwise(stage.asked[since:])])


@pytest.mark.parametrize(
    ("code", "retries", "failures"),
    [
        (NOT_LEADER, TRIES, 0),
        (NO_TOPIC, TRIES, 0),
        (ErrorCode.UNKNOWN_TOPIC_ID, TRIES, 0),
        (ErrorCode.INVALID_REQUEST, TRIES, 0),
        (UNREACHABLE, MAX_UNCONNECTED_TRIES, 1),
    ],
)
@with_skipped_waits
async def test_the_pauses_grow_until_all_waiting_batches_get_the_leaders_reason(code, retries, failures):
    stage = Stage()
    await stage.send(0, 1)
    await refuse(stage, retries, code)
    await stage.next_request()
    await stage.send(0, sender=2)
    await refuse(stage, 1, code)

    assert pauses_s(stage) == list(RETRY_PAUSES_S[:retries])
    assert stage.codes == [NOT_LEADER] * 3
    assert all("the reason" in str(error) for error in stage.outcomes)
    assert (stage.forwarder.requests, stage.forwarder.failures[1]) == ({1: retries + 1}, failures)
    assert stage.forwarder.retries == 2 * retries - 1
    assert stage.is_idle


@with_skipped_waits
async def test_a_single_batch_gets_the_leaders_reason():
    stage = Stage()
    await stage.send(0)
    await refuse(stage, TRIES + 1)

    assert [str(error) for error in stage.outcomes] == ["the reason"]


@with_skipped_waits
async def test_a_leader_that_could_not_be_reached_at_first_gets_all_tries():
    stage = Stage()
    await stage.send(0)
    await refuse(stage, 1, UNREACHABLE)
    await refuse(stage, TRIES - 1)

    assert stage.codes == [None]


@with_skipped_waits
async def test_each_time_that_a_leader_is_given_up_counts_as_a_failure():
    stage = Stage()
    for _ in range(2):
        await stage.send(0)
        await refuse(stage, MAX_UNCONNECTED_TRIES + 1, UNREACHABLE)

    assert stage.forwarder.failures == {1: 2}


@pytest.mark.parametrize("event", ["stored", "moved", "given up"])
@with_skipped_waits
async def test_the_tries_are_counted_anew(event):
    def retry_at_once():
        stage.after_outcome = lambda: None
        stage.forward(0)

    stage = Stage()
    if event != "moved":
        stage.after_outcome = retry_at_once
    await stage.send(0)
    await refuse(stage, TRIES)
    await stage.next_request()
    if event == "moved":
        stage.move()
    await stage.answer(STORED if event == "stored" else NOT_LEADER)

    await refuse(stage, TRIES + 1)
    assert pauses_s(stage, since=TRIES + 1) == list(RETRY_PAUSES_S)


@with_skipped_waits
async def test_a_batch_that_comes_as_the_last_try_fails_is_refused_with_the_others():
    stage = Stage()
    await stage.send(0)
    await refuse(stage, TRIES)
    await stage.next_request()

    stage.unanswered.popleft().set_result(response_with(NOT_LEADER))
    await stage.send(1)
    assert stage.codes == [NOT_LEADER] * 2
    assert stage.is_idle


@with_skipped_waits
async def test_refused_batches_go_to_a_known_successor_without_a_pause():
    stage = Stage()
    await stage.send(0)
    for leader in (2, 1):
        stage.move(leader)
        await stage.answer(NOT_LEADER)

    assert [(asked.node_id, asked.at_s) for asked in stage.asked] == [(1, 0), (2, 0), (1, 0)]
    assert stage.forwarder.retries == 2


@pytest.mark.parametrize("is_simultaneous", [False, True])
@with_skipped_waits
async def test_a_new_batch_does_not_end_a_pause(is_simultaneous):
    stage = Stage()
    await stage.send(0)
    stage.unanswered.popleft().set_result(response_with(NOT_LEADER))
    if not is_simultaneous:
        await stage.settle()
    await stage.send(1)
    await stage.next_request()

    assert (stage.sent, stage.asked[1].at_s) == ([[0], [0, 1]], RETRY_PAUSES_S[0])


@with_skipped_waits
async def test_a_rollover_ends_a_pause_but_not_the_next_one():
    stage = Stage()
    await stage.send(0)
    await refuse(stage, 5)
    stage.forwarder.resume_forwarding((TOPIC_ID, 0))
    await stage.settle()
    assert stage.unanswered

    await refuse(stage, 2)
    assert pauses_s(stage, since=4) == [0, RETRY_PAUSES_S[5]]


@with_skipped_waits
async def test_a_rollover_changes_nothing_for_a_partition_that_is_not_paused():
    stage = Stage()
    await stage.send(0, 1)
    for partition in (0, 1):
        stage.forwarder.resume_forwarding((TOPIC_ID, partition))
    await stage.settle()

    assert stage.sent == [[0]]


@with_skipped_waits
async def test_a_failover_uses_up_no_tries_while_the_lost_leader_still_counts_as_live():
    stage = Stage()
    stage.is_failing_over = True
    await stage.send(0)
    await refuse(stage, TRIES + 2, UNREACHABLE)
    assert pauses_s(stage) == [FAILOVER_POLL_S] * (TRIES + 1)

    stage.move()
    await stage.next_request()
    await stage.answer(STORED)
    assert (stage.codes, stage.got[2]) == ([STORED], [0])


@with_skipped_waits
async def test_batches_fail_if_the_failover_that_they_wait_for_is_given_up():
    stage = Stage()
    stage.has_leader, stage.is_failing_over = False, True
    await stage.send(0)
    await asyncio.sleep(1)
    assert stage.codes == [None]

    stage.is_failing_over = False
    await asyncio.sleep(1.5 * FAILOVER_POLL_S)
    assert (stage.codes, stage.asked) == ([NOT_LEADER], [])
    assert stage.is_idle


@pytest.mark.parametrize("code", [NOT_LEADER, NO_TOPIC], ids=["leader down", "topic deleted"])
@with_skipped_waits
async def test_batches_without_a_leader_fail_once_those_in_flight_are_answered(code):
    stage = await with_two_in_flight()
    if code == NO_TOPIC:
        del stage.image.topics[TOPIC_ID]
    else:
        stage.has_leader = False
    await stage.send(3)
    await stage.answer(STORED)
    assert stage.codes == [STORED, STORED, None, None]

    await stage.answer(NOT_LEADER)
    await asyncio.sleep(1)
    assert (stage.codes[2:], len(stage.asked)) == ([code, code], 3)
    assert stage.is_idle


@pytest.mark.parametrize("is_failing_over", [False, True])
@with_skipped_waits
async def test_a_stop_ends_the_requests_and_refuses_later_batches(is_failing_over):
    stage = Stage()
    await stage.send(0)
    stage.is_failing_over = is_failing_over
    await stage.forwarder.cancel()
    await stage.send(0, partition=1)

    assert [request.cancelled() for request in stage.unanswered] == [True]
    assert stage.codes[1] == NOT_LEADER
    stage.earlier.stop.assert_awaited_once()
