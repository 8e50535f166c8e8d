"""How large an answer may get: a small request can ask for the same large thing a hundred thousand times.

Handlers whose answers hold more than what a request names say what they add before they make it.
"""

from __future__ import annotations

from walrusmq.protocol.errors import InvalidRequest

#: Text and bytes of one answer: less than the 100 MB that librdkafka takes by default (receive.message.max.bytes).
MAX_ANSWER_BYTES = 1 << 26
#: Structs of one answer: the configs of some 10,000 topics. Each takes some 300 bytes of memory until it is encoded.
MAX_ANSWER_STRUCTS = 1 << 19


class AnswerSize:
    """Counts what one answer holds."""

    __slots__ = ("_size_bytes", "_structs")

    def __init__(self) -> None:
        self._structs = 0
        self._size_bytes = 0

    def grow(self, structs: int, size_bytes: int) -> None:
        """Count structs with so many bytes of text in them, which are about to be made.

        Raises InvalidRequest when an answer can't hold them beside what it has.
        """
        self._structs += structs
        self._size_bytes += size_bytes
        self.check()

    def check(self) -> None:
        """Raise InvalidRequest when something was refused before: what comes after it isn't even looked at."""
        if self._structs > MAX_ANSWER_STRUCTS or self._size_bytes > MAX_ANSWER_BYTES:
            raise InvalidRequest(
                f"a response is limited to {MAX_ANSWER_BYTES >> 20} MB and {MAX_ANSWER_STRUCTS} parts: ask for less"
            )
