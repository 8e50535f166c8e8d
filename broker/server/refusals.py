"""Log lines about refused clients: guesses their protocol, and limits the rate."""

from __future__ import annotations

from walrusmq.protocol.foreign import foreign_protocol

_ADVICE = {
    "an HTTP request": "this port speaks Kafka's protocol (see http.listen for /metrics)",
    "a TLS handshake": "this port is plaintext: use security.protocol=PLAINTEXT",
}


def describe_first_bytes(start: bytes, max_frame_bytes: int, *, is_first: bool) -> str:
    """Say what the client most likely sent, from the first bytes of an invalid frame."""
    foreign = foreign_protocol(start)
    if foreign is not None:
        return f"this looks like {foreign}; {_ADVICE[foreign]}"
    size = int.from_bytes(start[:4], "big", signed=True)
    what = "not a Kafka request" if is_first else "not a valid frame"
    if size > max_frame_bytes:
        return f"{what}: a frame of {size} bytes is announced, socket.request.max.bytes is {max_frame_bytes}"
    return f"{what}: a frame of {size} bytes is announced"


class LogBudget:
    """Limits how many lines are logged per second. The next line then says how many were left out."""

    __slots__ = ("_began_s", "_left_out", "_lines", "_per_second")

    def __init__(self, lines_per_second: int) -> None:
        self._per_second = lines_per_second
        self._began_s = float("-inf")
        self._lines = 0
        self._left_out = 0

    def take(self, now_s: float) -> str | None:
        """None if the line should be left out, else what to append to it: usually nothing."""
        if now_s - self._began_s >= 1:
            self._began_s, self._lines = now_s, 0
        if self._lines >= self._per_second:
            self._left_out += 1
            return None
        self._lines += 1
        left_out, self._left_out = self._left_out, 0
        return f" ({left_out} similar lines suppressed)" if left_out else ""
