"""Asks other nodes for their part in closing a segment. The questions of many partitions share a request."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial

from walrusmq.broker.cluster.peer_handlers import SendRequest
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.replication.answers import LONGEST_MS, Answers
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.internal.close_segments import (
    Answer,
    CloseSegmentsRequest,
    CloseSegmentsResponse,
    Question,
)
from walrusmq.runtime.batcher import Batcher

MAX_QUESTIONS = 50
"""The limit for one request. Each may carry the state of thousands of producers."""
TRAVEL_MS = 100
"""How much longer than its receiver the sender waits."""


class Questions:
    """Used on the event loop."""

    def __init__(
        self, parts: NodeParts, send_request: SendRequest, answers: Answers, max_lag_ms: Callable[[], int]
    ) -> None:
        self._me = parts.me
        self._image = parts.image
        self._send_request = send_request
        self._answers = answers
        self._max_lag_ms = max_lag_ms
        self._batchers: dict[tuple[int, int], Batcher[Question, Answer]] = {}
        """By node and step, so that a slow step doesn't hold up a quick one."""

    async def ask(self, node_id: int, question: Question) -> Answer:
        """Ask any node, even this one. If it doesn't answer within the time that a follower has, that is the error."""
        key = node_id, question.step
        if key not in self._batchers:
            self._batchers[key] = Batcher(partial(self._send, node_id), MAX_QUESTIONS)
        try:
            async with asyncio.timeout((self._timeout_ms + TRAVEL_MS) / 1000):
                if node_id == self._me.node_id:
                    return await self._answers.answer(question, node_id)
                return await self._batchers[key].call(question)
        except TimeoutError:
            return Answer(error_code=ErrorCode.REQUEST_TIMED_OUT, error_message="it didn't answer in time")
        except TransportError as error:
            return Answer(error_code=ErrorCode.BROKER_NOT_AVAILABLE, error_message=str(error))

    @property
    def _timeout_ms(self) -> int:
        return min(self._max_lag_ms(), LONGEST_MS)

    async def _send(self, node_id: int, questions: list[Question]) -> list[Answer]:
        timeout_ms = self._timeout_ms
        request = CloseSegmentsRequest(
            applied_index=self._image.applied_index, timeout_ms=timeout_ms, questions=questions
        )
        response: CloseSegmentsResponse = await self._send_request(node_id, request, timeout_ms + TRAVEL_MS)
        if response.error_code:
            return [Answer(error_code=response.error_code, error_message=response.error_message)] * len(questions)
        return response.answers
