"""The table of handlers for requests from other nodes. Each package adds its own."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from walrusmq.consensus.transport.hello import Peer
from walrusmq.protocol.errors import InvalidRequest, KafkaError
from walrusmq.protocol.messages.internal import INTERNAL_API_BY_KEY
from walrusmq.protocol.schema import schema_of

Answer = Callable[[Any, Peer], Awaitable[Any]]
"""Returns the response to a peer's request, or raises a KafkaError to refuse it."""


class Answers:
    """Handlers by request type."""

    def __init__(self) -> None:
        self._answers: dict[type, Answer] = {}

    def add(self, answers: Mapping[type, Answer]) -> None:
        """Register more handlers."""
        assert not self._answers.keys() & answers.keys(), "a request type has only one handler"
        self._answers.update(answers)

    async def answer(self, request: Any, peer: Peer) -> Any:
        """Call the handler. A refusal becomes an error response."""
        try:
            answer = self._answers.get(type(request))
            if answer is None:
                raise InvalidRequest(f"{type(request).__name__} isn't served here")
            return await answer(request, peer)
        except KafkaError as error:
            api = INTERNAL_API_BY_KEY[schema_of(type(request)).api_key or 0]
            return api.response(error_code=error.code, error_message=str(error) or error.code.name)
