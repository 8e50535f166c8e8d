"""The rules that keep a lane in order. The test plays the nodes, and so decides each race."""

from __future__ import annotations

from collections import deque
from types import SimpleNamespace
from typing import Any

import pytest
from support.embedded import batch_of, produce
from support.reading import only_partition
from support.waiting import until

from walrusmq.broker.gateway import produce as gateway
from walrusmq.broker.gateway.lanes import Lanes
from walrusmq.broker.gateway.link import Done, NoResponse
from walrusmq.broker.server.request_memory import RequestMemory
from walrusmq.protocol.codec import codec
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.produce import (
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceResponse,
)
from walrusmq.protocol.records.batch import Producer, decode_batches
from walrusmq.runtime.clock import SystemClock
from walrusmq.runtime.time_slicer import TimeSlicer
from walrusmq.runtime.waits import Deferred

VERSION = 8
STORED, NOT_LEADER, TIMED_OUT = ErrorCode.NONE, ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.REQUEST_TIMED_OUT


class PlayedLink:
    def __init__(self) -> None:
        self.got: list[int] = []
        self.failure: str | None = None
        self.unanswered: deque[Done] = deque()

    def send(self, parts: list[Any], done: Done) -> None:
        request, _ = codec(ProduceRequest, VERSION).decode(b"".join(parts[1:]))
        (batch,) = decode_batches(request.topic_data[0].partition_data[0].records)
        self.got.append(int(batch.records[0].value or b""))
        self.unanswered.append(done)

    def answer(self, *codes: ErrorCode) -> None:
        for code in codes:
            topic = TopicProduceResponse(name="t", partition_responses=[PartitionProduceResponse(error_code=code)])
            body = codec(ProduceResponse, VERSION).encode(ProduceResponse(responses=[topic]))
            self.unanswered.popleft()(memoryview(bytes(4) + body))


class Stage:
    """One lane, whose leader has stored batch 0."""

    def __init__(self) -> None:
        self.link = PlayedLink()
        self._answers: list[Deferred] = []
        segment = SimpleNamespace(leader=1, leader_epoch=0)
        self.is_failing_over = False
        upstreams = SimpleNamespace(
            open_segment=lambda *_: segment, is_failing_over=lambda *_: self.is_failing_over, retries=0
        )
        links: Any = SimpleNamespace(upstreams=upstreams, to=lambda _: self.link)
        node: Any = SimpleNamespace(clock=SystemClock(), slicer=TimeSlicer())
        lanes = Lanes(links, node, RequestMemory(1 << 20))
        self._context: Any = SimpleNamespace(lanes=lanes, api_version=VERSION, client_id="test")
        self.send(0)
        self.link.answer(STORED)

    def send(self, *sequences: int) -> None:
        for each in sequences:
            request = produce("t", batch_of(b"%d" % each, producer=Producer(7, 0, each)))
            self._answers.append(gateway.produce(request, self._context))

    def change_link(self) -> tuple[PlayedLink, PlayedLink]:
        last, self.link = self.link, PlayedLink()
        return last, self.link

    @property
    def codes(self) -> list[int | None]:
        """What the client was told after batch 0."""
        return [only_partition(each.response).error_code if each.is_done else None for each in self._answers[1:]]


async def test_refused_batches_go_to_the_next_leader_in_order_starting_with_just_one() -> None:
    stage = Stage()
    stage.send(1, 2)
    last, following = stage.change_link()
    stage.send(3)
    assert (last.got, following.got) == ([0, 1, 2], [])
    last.answer(NOT_LEADER, NOT_LEADER)
    await until(lambda: following.got == [1])
    following.answer(NOT_LEADER)
    await until(lambda: following.got == [1, 1])
    following.answer(STORED)
    assert following.got == [1, 1, 2, 3]
    following.answer(STORED, STORED)
    assert stage.codes == [STORED] * 3


async def test_a_refused_batch_is_not_sent_again_behind_a_later_one() -> None:
    stage = Stage()
    stage.send(1, 2)
    stage.link.answer(NOT_LEADER, STORED)
    assert stage.codes == [NOT_LEADER, STORED]


async def test_after_a_lost_answer_only_the_client_retries_and_no_later_batch_overtakes() -> None:
    stage = Stage()
    stage.send(1)
    broken, fresh = stage.change_link()
    stage.send(2)
    broken.unanswered.popleft()(NoResponse("killed", was_sent=True))
    stage.send(3)
    assert (stage.codes, fresh.got) == ([TIMED_OUT, NOT_LEADER, NOT_LEADER], [])
    stage.send(1, 2, 3)
    fresh.answer(STORED)
    assert fresh.got == [1, 2, 3]


async def test_batches_wait_for_a_failover_in_place_of_an_error() -> None:
    stage = Stage()
    broken, fresh = stage.change_link()
    broken.failure, stage.is_failing_over = "killed", True
    stage.send(1, 2)
    assert (stage.codes, fresh.got) == ([None, None], [])
    stage.is_failing_over = False
    await until(lambda: fresh.got == [1])
    fresh.answer(STORED, STORED)
    assert stage.codes == [STORED] * 2


@pytest.mark.parametrize("unknown", [TIMED_OUT, ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND])
async def test_an_unknown_outcome_is_passed_on_and_no_later_batch_overtakes(unknown: ErrorCode) -> None:
    stage = Stage()
    stage.send(1, 2)
    deposed, fresh = stage.change_link()
    deposed.answer(unknown, NOT_LEADER)
    await until(lambda: None not in stage.codes or bool(fresh.got))
    assert (stage.codes, fresh.got) == ([unknown, NOT_LEADER], [])


async def test_the_client_gets_the_error_if_no_node_takes_a_batch(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("walrusmq.broker.gateway.lanes.RETRY_PAUSES_S", (0,))
    stage = Stage()
    stage.send(1, 2)
    stage.link.answer(NOT_LEADER, NOT_LEADER)
    await until(lambda: bool(stage.link.unanswered))
    stage.link.answer(NOT_LEADER)
    assert stage.codes == [NOT_LEADER] * 2
