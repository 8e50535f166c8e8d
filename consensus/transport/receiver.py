"""The interface through which the transport delivers what other nodes send."""

from collections.abc import Callable
from typing import Any, Protocol

from walrusmq.consensus.raft.types import Message
from walrusmq.consensus.transport.hello import Peer


class Receiver(Protocol):
    """Takes what other nodes send, on the event loop's thread. Messages may get lost or arrive out of order."""

    def received(self, node_id: int, message: Message) -> None:
        """Handle a Raft message from a node."""
        ...

    async def serve(self, request: Any, peer: Peer) -> Any:
        """Answer a request with a response of its API. Raises KafkaError, whose code and text the peer then gets."""
        ...

    def streamed(self, request: Any, peer: Peer, answer: Callable[[Any], None]) -> None:
        """Handle a leader's batches, which are valid until this returns. Call ``answer`` once, now or later."""
        ...

    def is_expected(self, node_id: int) -> bool:
        """Whether the node should be up. Then a missing connection is worth a warning."""
        ...

    def peer_up(self, peer: Peer) -> None:
        """The node is connected: messages and requests to it are sent from now on."""
        ...

    def peer_down(self, node_id: int) -> None:
        """The node isn't connected any more."""
        ...
