"""Detects a busy client among those whose requests this node forwards to a partition's new leader."""

#: A client is busy once this much was forwarded for it within `BUSY_S`. Only then is a redirect worth its price: a
#: pause, two warnings in a Java producer's log, or a risk to the order of batches that aren't idempotent.
BUSY_BYTES = 1 << 23
BUSY_S = 1.0


class ForwardedRate:
    """How much is forwarded for one connection."""

    __slots__ = ("_bytes", "_since_s", "busy_until_s")

    def __init__(self) -> None:
        self._bytes = 0
        self._since_s = self.busy_until_s = float("-inf")

    def add(self, size_bytes: int, now_s: float) -> bool:
        """Count forwarded bytes, and return whether the client is busy."""
        if now_s - self._since_s > BUSY_S:
            self._bytes = 0
            self._since_s = now_s
        self._bytes += size_bytes
        if self._bytes > BUSY_BYTES:
            self.busy_until_s = now_s + BUSY_S
        return now_s < self.busy_until_s
