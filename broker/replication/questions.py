"""Asks other nodes for their part in closing a segment. The questions of many partitions share a request."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial

from walrusmq.broker.cluster.peer_handlers import CallPeer
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.replication.answers import LONGEST_MS, Answers
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import ErrorCode, KafkaError
from walrusmq.protocol.messages.internal.close_segments import (
    Answer,
    CloseSegmentsRequest,
    CloseSegmentsResponse,
    Question,
    Step,
)
from walrusmq.runtime.batcher import NodeBatcher

MAX_QUESTIONS = 50
"""The limit for one request. Each may carry the state of thousands of producers."""
TRAVEL_MS = 100
"""What the network may add to the time that a follower has."""
REPORTS = 4
"""How often a busy node reports its progress in that time."""
ASK_AGAIN_S = 0.005
"""A node that is stopping answers at once that it isn't done."""


class Questions:
    """Waits for an answer as long as the node makes progress, so a long queue at its disk is no failure."""

    def __init__(self, parts: NodeParts, call_peer: CallPeer, answers: Answers, max_lag_ms: Callable[[], int]) -> None:
        self._image = parts.image
        self._call_peer = call_peer
        self._answers = answers
        self._max_lag_ms = max_lag_ms
        self._batchers = {int(step): NodeBatcher(self._send, MAX_QUESTIONS) for step in Step}
        """By step, so that a slow step doesn't hold up a quick one."""
        self._advanced_s: dict[int, float] = {}
        """When each node last reported that its disk gets work done."""

    async def ask(self, node_id: int, question: Question) -> Answer:
        """Ask any node, even this one. If it makes no progress for the time that a follower has, that is the error."""
        loop = asyncio.get_running_loop()
        asked_s = loop.time()
        while loop.time() < (until_s := self._deadline_s(node_id, asked_s)):
            try:
                async with asyncio.timeout_at(until_s):
                    answer = await self._batchers[question.step].call(node_id, question)
            except TimeoutError:
                continue  # the deadline may have moved
            except TransportError as error:
                return Answer(error_code=ErrorCode.BROKER_NOT_AVAILABLE, error_message=str(error))
            if answer.error_code != ErrorCode.REQUEST_TIMED_OUT or not self._image.is_live(node_id):
                return answer
            await asyncio.sleep(ASK_AGAIN_S)
        return Answer(error_code=ErrorCode.REQUEST_TIMED_OUT, error_message="it didn't answer in time")

    def _deadline_s(self, node_id: int, asked_s: float) -> float:
        since_s = max(asked_s, self._advanced_s.get(node_id, asked_s))
        return min(since_s + self._patience_ms / 1000, asked_s + LONGEST_MS / 1000)

    @property
    def _patience_ms(self) -> int:
        return min(self._max_lag_ms(), LONGEST_MS) + TRAVEL_MS

    async def _send(self, node_id: int, questions: list[Question]) -> list[Answer]:
        request = CloseSegmentsRequest(
            applied_index=self._image.applied_index, timeout_ms=self._patience_ms // REPORTS, questions=questions
        )
        here = partial(self._answers.answer_in_time, closer=node_id)
        try:
            response: CloseSegmentsResponse = await self._call_peer(node_id, request, self._patience_ms, here)
        except KafkaError as error:
            return [Answer(error_code=error.code, error_message=str(error))] * len(questions)
        if response.has_advanced:
            self._advanced_s[node_id] = asyncio.get_running_loop().time()
        return response.answers
