"""The Raft messages that wait for a connection. Their number is limited, since Raft resends."""

from collections import deque


class Outbox[T]:
    """A queue. The caller drops what doesn't fit."""

    __slots__ = ("_max_bytes", "_max_messages", "_messages", "size_bytes")

    def __init__(self, max_messages: int, max_bytes: int) -> None:
        self._max_messages = max_messages
        self._max_bytes = max_bytes
        self._messages: deque[tuple[T, int]] = deque()
        self.size_bytes = 0

    def __len__(self) -> int:
        return len(self._messages)

    def put(self, message: T, size_bytes: int) -> bool:
        """Add a message of about this size. Returns False if it doesn't fit."""
        if len(self._messages) >= self._max_messages or self.size_bytes + size_bytes > self._max_bytes:
            return False
        self._messages.append((message, size_bytes))
        self.size_bytes += size_bytes
        return True

    def pop_batch(self, max_bytes: int) -> list[T]:
        """Take the oldest messages up to ``max_bytes``, but at least one."""
        taken: list[T] = []
        room_bytes = max_bytes
        while self._messages and (not taken or self._messages[0][1] <= room_bytes):
            message, size_bytes = self._messages.popleft()
            taken.append(message)
            room_bytes -= size_bytes
            self.size_bytes -= size_bytes
        return taken
