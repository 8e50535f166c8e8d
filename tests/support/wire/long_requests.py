"""Very long requests, generated from the message declarations so that new APIs are covered automatically."""

from collections.abc import Iterator
from typing import Any

from support.nodes.embedded import batch_of

from walrusmq.protocol.messages import API_BY_KEY
from walrusmq.protocol.primitives import Array, Bool, Bytes, Records, String, Uuid
from walrusmq.protocol.schema import is_declared, schema_of

#: Values that get a request past its first checks, by field name.
_VALUES: dict[str, Any] = {
    "acks": 1,
    "broker_ids": 1,
    "current_leader_epoch": -1,
    "generation_id": -1,
    "generation_id_or_member_epoch": -1,
    "group_instance_id": None,
    "max_bytes": 1 << 20,
    "num_partitions": 1,
    "operation": 2,
    "partition_max_bytes": 1 << 10,
    "pattern_type_filter": 3,
    "permission_type": 3,
    "rebalance_timeout_ms": 10_000,
    "replica_id": -1,
    "replication_factor": 1,
    "resource_pattern_type": 3,
    "resource_type": 2,
    "resource_type_filter": 2,
    "session_timeout_ms": 10_000,
    "timeout_ms": 10_000,
    "validate_only": True,
}
_INDEXES = ("partition", "index", "partition_index", "partitions", "partition_indexes")


class LongRequests:
    """Requests with about ``length`` elements, most of them in one array.

    ``topic`` and ``topic_id`` identify an existing topic. Its name is also used for every other name.
    """

    def __init__(self, topic: str, topic_id: bytes, length: int) -> None:
        self._topic = topic
        self._topic_id = topic_id
        self._length = length
        self._records = batch_of(b"x")
        self._long: tuple[str, ...] = ()
        self._count = 0

    def of(self, api_key: int, version: int) -> Iterator[tuple[str, Any]]:
        """One request for each array field, keyed by the array's name."""
        request = API_BY_KEY[api_key].request
        arrays = list(_arrays(request, version))
        for path in arrays:
            elements_inside = sum(1 for other in arrays if other[: len(path)] == path)
            self._long, self._count = path, (self._length - len(arrays)) // elements_inside
            yield ".".join(path), self._structure(request, version, (), 0)

    def _structure(self, cls: type, version: int, path: tuple[str, ...], number: int) -> Any:
        return cls(
            **{
                field.name: None
                if field.name == "transactional_id" and version in field.nullable
                else self._value(field.name, field.type, version, (*path, field.name), number)
                for field in schema_of(cls).fields
                if version in field.versions and version not in field.tagged
            }
        )

    def _value(self, name: str, type_: Any, version: int, path: tuple[str, ...], number: int) -> Any:
        if isinstance(type_, Array):
            length = self._count if path == self._long else 1
            return [self._value(name, type_.element, version, path, each or number) for each in range(length)]
        if is_declared(type_):
            return self._structure(type_, version, path, number)
        if name in _VALUES:
            return _VALUES[name]
        if type_ is Uuid:
            return self._topic_id
        if type_ is String:
            return f"{self._topic}{number or ''}"
        if type_ is Records:
            return bytearray(self._records)
        if type_ in (Bytes, Bool):
            return type_ is Bytes and b""
        return number if name in _INDEXES else 0


def _arrays(cls: type, version: int, path: tuple[str, ...] = ()) -> Iterator[tuple[str, ...]]:
    """The paths to a request's arrays."""
    for field in schema_of(cls).fields:
        if version not in field.versions or version in field.tagged:
            continue
        here, inner = (*path, field.name), field.type
        if isinstance(inner, Array):
            yield here
            inner = inner.element
        if is_declared(inner):
            yield from _arrays(inner, version, here)
