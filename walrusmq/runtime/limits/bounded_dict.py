"""A dict with a limit, for caches and for whatever is remembered about an unlimited number of clients."""

from collections import OrderedDict
from collections.abc import Callable, Iterator, MutableMapping


class BoundedDict[K, V](MutableMapping[K, V]):
    """Evicts the entries that were set or used longest ago. The newest stays, even if it alone exceeds the limit.

    Args:
        limit: The limit on the sum of all sizes.
        size_of: A value's size, which must not change. By default, the entries are counted.
        on_evicted: Called with each value that has to make room.
    """

    __slots__ = ("_entries", "_limit", "_on_evicted", "_size_of", "size")

    def __init__(
        self, limit: int, *, size_of: Callable[[V], int] = lambda _: 1, on_evicted: Callable[[V], None] = lambda _: None
    ) -> None:
        self.size = 0
        self._entries: OrderedDict[K, V] = OrderedDict()
        self._limit = limit
        self._size_of = size_of
        self._on_evicted = on_evicted

    def use(self, key: K) -> V | None:
        """Like ``get``, but the entry becomes the newest."""
        if key not in self._entries:
            return None

        self._entries.move_to_end(key)
        return self._entries[key]

    def __setitem__(self, key: K, value: V) -> None:
        if key in self._entries:  # it is replaced in place, so that another thread never finds it missing
            self.size -= self._size_of(self._entries[key])
            self._entries.move_to_end(key)

        self._entries[key] = value
        self.size += self._size_of(value)

        while self.size > self._limit and len(self._entries) > 1:
            _, oldest = self._entries.popitem(last=False)
            self.size -= self._size_of(oldest)
            self._on_evicted(oldest)

    def __delitem__(self, key: K) -> None:
        self.size -= self._size_of(self._entries.pop(key))

    def __getitem__(self, key: K) -> V:
        return self._entries[key]

    def __contains__(self, key: object) -> bool:
        return key in self._entries

    def __iter__(self) -> Iterator[K]:
        return iter(self._entries)

    def __len__(self) -> int:
        return len(self._entries)

    def clear(self) -> None:
        self._entries.clear()
        self.size = 0
