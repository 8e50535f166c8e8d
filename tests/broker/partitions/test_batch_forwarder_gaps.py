"""After an idempotent batch has failed, its producer's later batches are refused until it is sent again."""

import asyncio

import pytest
from support.nodes.scripted_leaders import NOT_LEADER, OTHER_TOPIC_ID, STORED, TIMED_OUT, Stage, with_two_in_flight
from support.segments.segment_stores import TOPIC_ID
from support.timing.virtual_time import with_skipped_waits

from walrusmq.broker.forwarding import batch_forwarder
from walrusmq.protocol.errors import ErrorCode
from walrusmq.segments.log.producers import MAX_SEQUENCE, REFUSAL_MS

OUT_OF_ORDER = ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
OTHERS = [
    {"sender": 2},
    {"producer": (8, 0)},
    {"producer": (7, 1)},
    {"producer": None},
    {"partition": 1},
    {"topic_id": OTHER_TOPIC_ID},
]


async def lose(stage, sequence, code=TIMED_OUT, **how):
    await stage.send(sequence, **how)
    await stage.answer(code)


async def is_sent(stage, sequence, **how):
    """Whether the leader gets a new batch. It stores it. Otherwise the client is told to retry."""
    await stage.send(sequence, **how)
    if not stage.unanswered:
        assert stage.codes[-1] == NOT_LEADER
        return False

    await stage.answer(STORED)
    return True


@pytest.mark.parametrize("other", OTHERS, ids=str)
@with_skipped_waits
async def test_only_the_same_producer_on_the_same_connection_is_held_back_in_that_partition(other):
    stage = Stage()
    await lose(stage, 5)

    assert await is_sent(stage, 6, **other)
    assert not await is_sent(stage, 6)


@pytest.mark.parametrize("other", [each for each in OTHERS if each != {"producer": None}], ids=str)
@with_skipped_waits
async def test_a_retry_frees_only_its_own_producer(other):
    stage = Stage()
    await lose(stage, 5)
    await lose(stage, 5, **other)

    assert [await is_sent(stage, sequence) for sequence in (5, 6)] == [True, True]
    assert [await is_sent(stage, sequence, **other) for sequence in (6, 5, 6)] == [False, True, True]
    assert stage.forwarder._gaps == {}


@pytest.mark.parametrize(
    ("lost", "sequence", "may_pass"), [(5, 4, True), (MAX_SEQUENCE, 0, False), (0, MAX_SEQUENCE, True)]
)
@with_skipped_waits
async def test_an_earlier_batch_may_pass_also_where_the_numbers_wrap_around(lost, sequence, may_pass):
    stage = Stage()
    await lose(stage, lost)

    assert await is_sent(stage, sequence) == may_pass


@with_skipped_waits
async def test_the_producer_has_to_begin_with_the_first_of_its_failed_batches():
    stage = await with_two_in_flight()
    await stage.answer(TIMED_OUT)
    await stage.answer(TIMED_OUT)

    assert [await is_sent(stage, sequence) for sequence in (2, 2, 1, 2)] == [False, False, True, True]


@with_skipped_waits
async def test_a_batch_that_failed_for_want_of_a_leader_is_not_overtaken_when_the_leader_is_back():
    stage = Stage()
    stage.has_leader = False
    await stage.send(0)
    stage.has_leader = True

    assert not await is_sent(stage, 1)


@pytest.mark.parametrize(
    ("code", "producer"), [(ErrorCode.MESSAGE_TOO_LARGE, (7, 0)), (OUT_OF_ORDER, (7, 0)), (TIMED_OUT, None)]
)
@with_skipped_waits
async def test_a_final_error_or_a_batch_without_a_sequence_holds_nothing_back(code, producer):
    stage = Stage()
    await lose(stage, 5, code, producer=producer)

    assert await is_sent(stage, 6, producer=producer)
    assert (stage.codes, stage.forwarder._gaps) == ([code, STORED], {})


@with_skipped_waits
async def test_a_batch_that_is_too_short_for_a_header_gets_its_error():
    stage = Stage()
    batch = stage.new_batch(0)
    batch.batch = batch.batch[:20]
    stage.forwarder.forward((TOPIC_ID, 0), batch)
    await stage.settle()
    await stage.answer(TIMED_OUT)

    assert stage.codes == [TIMED_OUT]


@with_skipped_waits
async def test_a_batch_that_is_out_of_order_because_of_a_refusal_is_sent_again_behind_it():
    stage = await with_two_in_flight()
    await stage.answer(NOT_LEADER)
    await stage.answer(OUT_OF_ORDER)
    await asyncio.sleep(1)
    await stage.answer(STORED, STORED)

    assert (stage.sent[3:], stage.codes) == ([[1, 2]], [STORED] * 3)


@with_skipped_waits
async def test_another_senders_refusal_does_not_hide_that_a_batch_is_out_of_order():
    stage = Stage()
    stage.forward(0, sender=2)
    await stage.send(5)
    await stage.answer(NOT_LEADER, OUT_OF_ORDER)

    assert stage.codes == [None, OUT_OF_ORDER]


@pytest.mark.parametrize("first", [NOT_LEADER, TIMED_OUT])
@with_skipped_waits
async def test_an_unknown_outcome_behind_a_failed_batch_is_not_reported_as_a_refusal(first):
    stage = await with_two_in_flight()
    await stage.answer(first)
    await stage.answer(TIMED_OUT)

    assert stage.codes == [STORED, first, TIMED_OUT]


@pytest.mark.parametrize("has_company", [False, True])
@with_skipped_waits
async def test_a_batch_whose_request_has_timed_out_is_neither_sent_nor_overtaken(has_company):
    stage = Stage()
    stage.forward(0).withdraw()
    stage.forward(1)
    if has_company:
        stage.forward(5, sender=2)
    await stage.settle()

    assert (stage.codes[:2], stage.sent) == ([TIMED_OUT, NOT_LEADER], [[5]] * has_company)


@with_skipped_waits
async def test_a_producer_is_held_back_only_for_as_long_as_it_may_retry():
    stage = Stage()
    stage.awake.stop()
    await asyncio.sleep(1000)
    await lose(stage, 5)

    await asyncio.sleep(REFUSAL_MS / 1000 - 0.01)
    assert not await is_sent(stage, 6)
    await asyncio.sleep(0.02)
    assert await is_sent(stage, 6)


@with_skipped_waits
async def test_the_failures_of_one_partition_can_be_forgotten():
    stage = Stage()
    for partition in (0, 1):
        await lose(stage, 5, partition=partition)
    for partition in (0, 2):
        stage.forwarder.forget_gaps((TOPIC_ID, partition))

    assert [await is_sent(stage, 6, partition=partition) for partition in (0, 1)] == [True, False]


@with_skipped_waits
async def test_a_limited_number_of_failures_is_remembered(monkeypatch):
    monkeypatch.setattr(batch_forwarder, "MAX_GAPS", 2)
    stage, counts = Stage(), []
    for sender in range(7):
        await lose(stage, 5, sender=sender)
        counts.append(len(stage.forwarder._gaps[TOPIC_ID, 0]))

    assert counts == [1, 2, 1, 2, 3, 1, 2]
    assert not await is_sent(stage, 6, sender=6)
