"""Detects stuck consumers, which fetch the same offset again and again."""

from walrusmq.broker.handlers.records.subscription import PartitionKey

#: How many repeats in a row count as stuck. One repeat may just be a consumer that dropped its buffer.
REPEATS = 2
#: The limit on tracked partitions per connection. Over this limit, tracking starts over.
MAX_WATCHED_PARTITIONS = 1000


class FetchProgress:
    """Counts how often one connection has fetched the same offset of a partition in a row."""

    __slots__ = ("_offsets", "_repeats")

    def __init__(self) -> None:
        self._offsets: dict[PartitionKey, int] = {}
        self._repeats: dict[PartitionKey, int] = {}

    def is_stuck(self, key: PartitionKey, offset: int) -> bool:
        """Record a fetch from ``offset``, and return whether the records there should be checked."""
        offsets = self._offsets
        repeats = self._repeats
        if offsets.get(key) != offset:
            if len(offsets) >= MAX_WATCHED_PARTITIONS:
                offsets.clear()
            offsets[key] = offset
            if repeats:
                repeats.pop(key, None)
            return False
        repeats[key] = repeats.get(key, 0) + 1
        return repeats[key] % REPEATS == 0

    def last_served(self, key: PartitionKey) -> int | None:
        """The offset of the last fetch that returned records."""
        return self._offsets.get(key)
