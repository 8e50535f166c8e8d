"""The rules that keep a partition's batches in order. The test plays the leaders, and so decides each race."""

from __future__ import annotations

import asyncio
from collections import deque
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from support.nodes.embedded import batch_of
from support.segments.segment_stores import TOPIC_ID
from support.timing.clocks import pausable
from support.waiting import until

from walrusmq.broker.partitions import batch_forwarder
from walrusmq.consensus.transport.errors import ConnectionLost, PeerUnreachable
from walrusmq.protocol.errors import ErrorCode, KafkaError
from walrusmq.protocol.features import Feature
from walrusmq.protocol.messages.internal.hand_over_batches import (
    BatchOutcome,
    HandOverBatchesResponse,
    PartitionOutcomes,
)
from walrusmq.protocol.records.batch import Producer, decode_batches
from walrusmq.runtime.timing.awake_clock import MAX_STEP_S, AwakeClock
from walrusmq.segments.leader.queued_batches import QueuedBatch

STORED, NOT_LEADER, TIMED_OUT = ErrorCode.NONE, ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.REQUEST_TIMED_OUT


class Stage:
    """One producer's forwarded batches. Node 1 leads at first."""

    def __init__(self, feature_level: int = Feature.BATCHED_FORWARDING.level) -> None:
        self.requests: list[list[int]] = []
        """The partitions of each."""
        self.got: dict[int, list[int]] = {1: [], 2: []}
        self.unanswered: deque[asyncio.Future[Any]] = deque()
        self.codes: list[int | None] = []
        self.segment = SimpleNamespace(leader=1, leader_epoch=0)
        self.has_leader, self.is_failing_over = True, False
        topic = SimpleNamespace(partitions=[SimpleNamespace(open=self.segment)] * 3)
        image: Any = SimpleNamespace(topics={TOPIC_ID: topic}, applied_index=1, has_leader=lambda _: self.has_leader)
        image.supports = lambda feature: feature.level <= feature_level
        awake = AwakeClock(asyncio.get_running_loop().time, MAX_STEP_S)
        self.forwarder = batch_forwarder.BatchForwarder(image, self._ask, Mock(), lambda _: self.is_failing_over, awake)

    def _ask(self, node_id: int, request: Any, timeout_ms: float) -> asyncio.Future[Any]:
        parts = request.partitions or [request]
        self.requests.append([part.partition for part in parts])
        for each in (batch for part in parts for batch in part.batches):
            self.got[node_id] += [int(batch.records[0].value or b"") for batch in decode_batches(each.records)]
        self.unanswered.append(asyncio.get_running_loop().create_future())
        return self.unanswered[-1]

    async def settle(self) -> None:
        for _ in range(5):
            await asyncio.sleep(0)

    async def send(self, *sequences: int, partition: int = 0) -> None:
        """Each batch comes in a loop iteration of its own."""
        for each in sequences:
            self.forward(each, partition)
            await self.settle()

    def forward(self, sequence: int, partition: int, sender: int = 1) -> None:
        place = len(self.codes)
        self.codes.append(None)

        def done(outcome: Any) -> None:
            assert self.codes[place] is None
            self.codes[place] = outcome.code if isinstance(outcome, KafkaError) else STORED

        batch = memoryview(batch_of(b"%d" % sequence, producer=Producer(7, 0, sequence)))
        self.forwarder.forward((TOPIC_ID, partition), QueuedBatch(batch, done, sender, None))

    async def answer(self, *codes: ErrorCode, place: int = 0) -> None:
        """Answer one request, with a code for each of its batches."""
        self.unanswered[place].set_result(HandOverBatchesResponse(outcomes=[BatchOutcome(error_code=c) for c in codes]))
        del self.unanswered[place]
        await self.settle()

    async def fail(self, error: Exception) -> None:
        self.unanswered.popleft().set_exception(error)
        await self.settle()

    def move(self) -> None:
        self.segment.leader, self.segment.leader_epoch = 2, 1


async def with_two_in_flight() -> Stage:
    """Node 1 has stored batch 0, and hasn't answered the requests with 1 and 2."""
    stage = Stage()
    await stage.send(0, 1)
    assert stage.got[1] == [0], "a leader gets one request at first"
    await stage.answer(STORED)
    await stage.send(2)
    assert (stage.got[1], len(stage.unanswered)) == ([0, 1, 2], 2)
    return stage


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
    ("senders", "feature_level", "max_partitions", "requests"),
    [
        ((1, 1, 1), Feature.BATCHED_FORWARDING.level, 3, [[0, 1, 2]]),
        ((1, 1, 1), Feature.BATCHED_FORWARDING.level, 2, [[0, 1], [2]]),
        ((1, 2, 1), Feature.BATCHED_FORWARDING.level, 3, [[0, 2], [1]]),
        ((1, 1, 1), Feature.BATCHED_FORWARDING.level - 1, 3, [[0], [1], [2]]),
    ],
)
async def test_the_partitions_of_one_sender_share_a_request_if_all_nodes_can_read_that(
    monkeypatch: pytest.MonkeyPatch, senders: tuple[int, ...], feature_level: int, max_partitions: int,
    requests: list[list[int]],
) -> None:  # fmt: skip
    monkeypatch.setattr(batch_forwarder, "MAX_PARTITIONS", max_partitions)
    stage = Stage(feature_level)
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
