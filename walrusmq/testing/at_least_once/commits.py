"""Recognizes a group's commits among the requests: plain ones, transactional ones, and a share group's."""

from collections.abc import Iterator
from typing import Any, NamedTuple

from walrusmq.broker.handlers.context import Context
from walrusmq.client.share.records import AcknowledgeType
from walrusmq.testing.faults.aims import api_name, topic_name


class Commit(NamedTuple):
    """Offsets that the group won't get again."""

    topic: str
    partition: int
    offsets: range


class Commits:
    """Must see each request once, because a transaction names its offsets before it commits them."""

    def __init__(self, group: str | None) -> None:
        self._group = group
        self._in_transactions: dict[str, list[Commit]] = {}

    def made_by(self, request: Any, context: Context) -> list[Commit]:
        """What this request commits if it succeeds."""
        match api_name(request):
            case "OffsetCommit" if request.group_id == self._group:
                return list(_committed_offsets(request, context))
            case "ShareFetch" | "ShareAcknowledge" if request.group_id == self._group:
                return list(_acknowledged_offsets(request, context))
            case "TxnOffsetCommit" if request.group_id == self._group:
                pending = self._in_transactions.setdefault(request.transactional_id, [])
                pending.extend(_committed_offsets(request, context))
            case "EndTxn":
                pending = self._in_transactions.pop(request.transactional_id, [])
                if request.committed:
                    return pending
        return []


def _committed_offsets(request: Any, context: Context) -> Iterator[Commit]:
    for topic in request.topics:
        for partition in topic.partitions:
            yield Commit(topic_name(topic, context), partition.partition_index, range(partition.committed_offset))


def _acknowledged_offsets(request: Any, context: Context) -> Iterator[Commit]:
    for topic in request.topics:
        for partition in topic.partitions:
            for batch in partition.acknowledgement_batches:
                for offsets in _finished_ranges(batch):
                    yield Commit(topic_name(topic, context), partition.partition_index, offsets)


def _finished_ranges(batch: Any) -> Iterator[range]:
    """A batch has one acknowledge type for all its offsets, or one for each."""
    is_uniform = len(batch.acknowledge_types) == 1
    for offset, acknowledge_type in enumerate(batch.acknowledge_types, batch.first_offset):
        if acknowledge_type in (AcknowledgeType.ACCEPT, AcknowledgeType.REJECT):
            last_offset = batch.last_offset if is_uniform else offset
            yield range(offset, last_offset + 1)
