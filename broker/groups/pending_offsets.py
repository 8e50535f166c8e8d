"""The offsets that open transactions have committed. They take effect when the transaction's commit marker arrives."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from walrusmq.broker.groups.offsets import CommittedOffset, TopicPartition, bytes_of_offset
from walrusmq.broker.pacing.fair_share import FairBudget

#: The memory that a pending offset needs beyond a committed one.
PENDING_OFFSET_BYTES = 500


@dataclass(slots=True)
class _Pending:
    committed: CommittedOffset
    is_overtaken: bool = False
    """Whether a later record in the log has already set this offset.

    The later record wins, even if this offset's transaction commits.
    """


def bytes_of_pending(committed: CommittedOffset) -> int:
    """The memory used by a pending offset."""
    return PENDING_OFFSET_BYTES + bytes_of_offset(committed)


class PendingOffsets:
    """Holds one shard's transactional offsets until their marker. Records must be passed in log order."""

    __slots__ = ("_by_group", "_by_producer", "_memory")

    def __init__(self, memory: FairBudget) -> None:
        self._memory = memory
        self._by_group: dict[str, dict[TopicPartition, dict[int, _Pending]]] = {}
        """By group, partition and producer id. The producer ids are in the order of their records."""
        self._by_producer: dict[int, set[tuple[str, TopicPartition]]] = {}

    def __contains__(self, group_id: str) -> bool:
        return group_id in self._by_group

    @property
    def producer_ids(self) -> list[int]:
        """The producers that have pending offsets."""
        return list(self._by_producer)

    def of(self, group_id: str) -> Mapping[TopicPartition, object]:
        """Return a mapping whose keys are the partitions for which a group has a pending offset."""
        return self._by_group.get(group_id, {})

    def offsets_of(self, group_id: str) -> list[CommittedOffset]:
        """A group's pending offsets."""
        return [
            pending.committed for rivals in self._by_group.get(group_id, {}).values() for pending in rivals.values()
        ]

    def add(self, producer_id: int, group_id: str, key: TopicPartition, committed: CommittedOffset) -> None:
        """Apply a transaction's stored commit."""
        if (group_id, key) in self._by_producer.get(producer_id, ()):
            self._pop(producer_id, group_id, key)
        self._by_group.setdefault(group_id, {}).setdefault(key, {})[producer_id] = _Pending(committed)
        self._by_producer.setdefault(producer_id, set()).add((group_id, key))
        self._memory.reserve(committed.owner, bytes_of_pending(committed))

    def overtake(self, group_id: str, key: TopicPartition) -> None:
        """Mark a partition's pending offsets as superseded by a commit outside any transaction."""
        if group_id in self._by_group:
            for pending in self._by_group[group_id].get(key, {}).values():
                pending.is_overtaken = True

    def remove(self, group_id: str, key: TopicPartition) -> None:
        """Apply a stored removal."""
        for producer_id in list(self._by_group.get(group_id, {}).get(key, ())):
            self._pop(producer_id, group_id, key)

    def end(self, producer_id: int, *, is_commit: bool) -> Iterator[tuple[str, TopicPartition, CommittedOffset | None]]:
        """Remove a transaction's offsets, and yield each. Its value is None if it was aborted or superseded."""
        for group_id, key in list(self._by_producer.get(producer_id, ())):
            rivals = self._by_group.get(group_id, {}).get(key, {})
            if producer_id not in rivals:
                continue  # it was removed between two steps

            if is_commit:
                for other_id, other in rivals.items():
                    if other_id == producer_id:
                        break
                    other.is_overtaken = True

            pending = self._pop(producer_id, group_id, key)
            yield group_id, key, pending.committed if is_commit and not pending.is_overtaken else None

    def _pop(self, producer_id: int, group_id: str, key: TopicPartition) -> _Pending:
        keys = self._by_group[group_id]
        own = self._by_producer[producer_id]
        pending = keys[key].pop(producer_id)
        own.remove((group_id, key))
        if not keys[key]:
            del keys[key]
        if not keys:
            del self._by_group[group_id]
        if not own:
            del self._by_producer[producer_id]
        self._memory.give_back(pending.committed.owner, bytes_of_pending(pending.committed))
        return pending
