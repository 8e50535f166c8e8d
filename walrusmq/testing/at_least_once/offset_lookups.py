"""Remembers ListOffsets requests, which show a consumer's ``auto.offset.reset``, for ``assert_at_least_once``."""

from typing import Any, NamedTuple

from walrusmq.broker.handlers.context import Context
from walrusmq.protocol.messages.list_offsets import ListOffsetsRequest
from walrusmq.testing.faults.injection import Handler

MAX_LOOKUPS = 10_000
"""How many different lookups a node remembers. The oldest is forgotten first."""


class Lookup(NamedTuple):
    """A client's question for an offset."""

    client_id: str
    topic: str
    partition: int
    timestamp: int


class OffsetLookups:
    """A `Watcher` for a node's whole life, because a consumer may start long before the check."""

    def __init__(self) -> None:
        self.seen: dict[Lookup, None] = {}

    def __call__(self, serve: Handler, request: Any, context: Context) -> Any:
        if isinstance(request, ListOffsetsRequest):
            for topic in request.topics:
                for partition in topic.partitions:
                    self._add(
                        Lookup(context.client_id or "", topic.name, partition.partition_index, partition.timestamp)
                    )
        return serve(request, context)

    def _add(self, lookup: Lookup) -> None:
        self.seen[lookup] = None
        if len(self.seen) > MAX_LOOKUPS:
            del self.seen[next(iter(self.seen))]
