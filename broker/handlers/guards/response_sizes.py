"""Limits response sizes, because a small request can ask for the same large thing 100,000 times.

A handler whose response can be much larger than its request counts each part before building it.
"""

from collections.abc import AsyncIterator, Iterable

from walrusmq.protocol.errors import InvalidRequest
from walrusmq.runtime.timing.time_slicer import TimeSlicer

#: The limit on strings and bytes in a response: less than the 100 MB that librdkafka accepts by default
#: (receive.message.max.bytes).
MAX_RESPONSE_BYTES = 1 << 26
#: The limit on structs in a response: the configs of about 10,000 topics. Each uses about 300 bytes until encoded.
MAX_RESPONSE_STRUCTS = 1 << 19
#: A node builds only one response at a time that exceeds either of these.
LARGE_RESPONSE_BYTES = 1 << 20
LARGE_RESPONSE_STRUCTS = 1 << 13


class ResponseSize:
    """Tracks the size of one response."""

    __slots__ = ("_size_bytes", "_structs")

    def __init__(self) -> None:
        self._structs = 0
        self._size_bytes = 0

    async def each[T](self, things: Iterable[T], slicer: TimeSlicer) -> AsyncIterator[T]:
        """Like `TimeSlicer.each`. Once the response is large, this also waits until no other large one is built."""
        async for thing in slicer.each(things):
            yield thing
            if self._structs > LARGE_RESPONSE_STRUCTS or self._size_bytes > LARGE_RESPONSE_BYTES:
                await slicer.large_response.acquire()

    def grow(self, structs: int, size_bytes: int) -> None:
        """Count structs and their text bytes, before they are built.

        Raises InvalidRequest if they would exceed the limit.
        """
        self._structs += structs
        self._size_bytes += size_bytes
        self.check()

    def check(self) -> None:
        """Raise InvalidRequest if the limit has already been hit, so that later items are skipped."""
        if self._structs > MAX_RESPONSE_STRUCTS or self._size_bytes > MAX_RESPONSE_BYTES:
            raise InvalidRequest(
                f"a response is limited to {MAX_RESPONSE_BYTES >> 20} MB and {MAX_RESPONSE_STRUCTS} parts: ask for less"
            )
