"""A follower's pending acknowledgements, for entries that it hasn't synced yet."""

from __future__ import annotations

from collections.abc import Iterable

from walrusmq.consensus.raft.types import AppendResponse, Message


def without_promises_from(index: int, messages: Iterable[Message]) -> list[Message]:
    """Filter out the messages that acknowledge entries from ``index`` on, because those are being replaced.

    Sending them would let an earlier term's leader commit entries that this node doesn't have.
    """
    return [
        message
        for message in messages
        if not (isinstance(message, AppendResponse) and message.is_success and message.index >= index)
    ]
