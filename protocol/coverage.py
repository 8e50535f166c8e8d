"""The proof that a listing of groups or transactions is whole. Apache Kafka has no equivalent.

Each group or transactional id belongs to one *shard*, a partition of an internal topic. On request, a node says which
shards its answer covers.
"""

from walrusmq.protocol.primitives import Array, Int32
from walrusmq.protocol.schema import field, struct

UNSTATED = -1
MAX_SHARDS = 100_000
"""A higher count in an answer isn't believed."""


@struct
class ListedShards:
    """How many shards there are, and which of them an answer lists in full."""

    count: int = field(Int32, "0+", default=UNSTATED)
    indexes: list[int] = field(Array(Int32), "0+")


class Coverage:
    """Adds up the shards of several answers, which may come from several rounds of questions."""

    def __init__(self) -> None:
        self.is_stated = True
        """False once an answer hasn't named its shards."""
        self.count = 0
        self._indexes: set[int] = set()

    def add(self, listed: ListedShards) -> None:
        """Count one answer. A node that doesn't know of the topic yet says that there are no shards."""
        self.is_stated &= listed.count != UNSTATED
        self.count = max(self.count, min(listed.count, MAX_SHARDS))
        self._indexes.update(listed.indexes)

    @property
    def missing(self) -> list[int]:
        """The shards that no answer is known to cover."""
        return [index for index in range(self.count) if index not in self._indexes]

    @property
    def total(self) -> ListedShards:
        """What the answers cover together."""
        return ListedShards(count=self.count, indexes=sorted(self._indexes)) if self.is_stated else ListedShards()
