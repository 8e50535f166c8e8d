"""The `PeerHandlers` that answer other nodes, and the types of a call. ``peer_calls`` makes the calls."""

from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Protocol

from walrusmq.consensus.transport.hello import Peer
from walrusmq.protocol.errors import InvalidRequest, KafkaError
from walrusmq.protocol.messages.internal import INTERNAL_API_BY_KEY
from walrusmq.protocol.schema import schema_of

type SendRequest = Callable[[int, Any, float], Awaitable[Any]]
"""Sends a request to any node, even this one, with a timeout in ms. Raises TransportError: NotSent, OutcomeUnknown."""
type PeerHandler = Callable[[Any, Peer], Awaitable[Any]]
"""Returns the response to a peer's request, or raises a KafkaError to refuse it."""


type StreamHandler = Callable[[Any, Peer, Callable[[Any], None]], None]
"""See `Receiver.streamed`."""
type AnswerHere = Callable[[Any], Awaitable[Any]]
"""Returns this node's response to its own request, or raises a KafkaError."""


class CallPeer(Protocol):
    """`Cluster.call`, for the parts that need nothing else of the cluster."""

    async def __call__(self, node_id: int, request: Any, timeout_ms: float, here: AnswerHere | None = None) -> Any: ...


class PeerHandlers:
    """Handlers by request type."""

    def __init__(self, streamed: StreamHandler) -> None:
        self.streamed = streamed
        self._handlers: dict[type, PeerHandler] = {}

    def add(self, handlers: Mapping[type, PeerHandler]) -> None:
        """Register more handlers."""
        assert not self._handlers.keys() & handlers.keys(), "a request type has only one handler"
        self._handlers.update(handlers)

    async def handle(self, request: Any, peer: Peer) -> Any:
        """Call the handler. A refusal becomes an error response."""
        try:
            handler = self._handlers.get(type(request))
            if handler is None:
                raise InvalidRequest(f"{type(request).__name__} isn't served here")
            return await handler(request, peer)
        except KafkaError as error:
            api = INTERNAL_API_BY_KEY[schema_of(type(request)).api_key or 0]
            return api.response(error_code=error.code, error_message=str(error) or error.code.name)
