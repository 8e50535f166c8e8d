"""Builds an error response for any request, or for one item of it, from the messages' declarations.

The ACL checks in ``needs.py`` use this. Kafka's responses mirror their requests, so a refusal copies the fields that
identify the item, such as a topic's name. The error code goes into the item's result. If that has no field for it, the
code goes into the results of the item's *parts*, such as the topic's partitions.
"""

from __future__ import annotations

from functools import cache
from typing import Any

from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.primitives import Array, Int32, String
from walrusmq.protocol.schema import Field, is_declared, schema_of
from walrusmq.runtime.time_slicer import Steps

#: The fields that identify an item. They have the same name in requests and responses. ``producer_id`` is copied too,
#: unless the response assigns a new id. Such a response is recognized by its ``producer_epoch`` field.
IDENTIFYING = frozenset({
    "name", "topic", "topic_name", "topic_id", "partition", "partition_index", "index", "group_id", "transactional_id",
    "resource_type", "resource_name", "entity",
})  # fmt: skip
#: The fields that are -1 in a refusal, although their default is 0.
UNKNOWN_NUMBERS = frozenset({"base_offset", "low_watermark"})


def refused(result_class: Any, item: Any, error: KafkaError, version: int) -> Steps[Any]:
    """The result that refuses ``item``: a request, one of its structs, or a name or index in one of its lists."""
    result, fields = result_class(), _fields(result_class, version)
    if isinstance(item, str | int):
        kind = String if isinstance(item, str) else Int32
        setattr(result, next(name for name, field in fields.items() if field.type is kind), item)
    else:
        identifying = IDENTIFYING if "producer_epoch" in fields else IDENTIFYING | {"producer_id"}
        for name in identifying.intersection(fields, item.__slots__):
            setattr(result, name, getattr(item, name))
    for name in UNKNOWN_NUMBERS.intersection(fields):
        setattr(result, name, -1)
    yield
    if "error_code" not in fields:
        return (yield from with_refused_parts(result, item, error, version))
    result.error_code = error.code
    if "error_message" in fields:
        result.error_message = str(error)
    return result


def with_refused_parts(result: Any, item: Any, error: KafkaError, version: int) -> Steps[Any]:
    """Add a refusal to ``result`` for each element of the item's list."""
    parts, results = first_list(item.SCHEMA.cls, version), first_list(result.SCHEMA.cls, version)
    if parts is not None and results is not None and _has_errors(results.type.element, version):
        for part in getattr(item, parts.name) or ():
            getattr(result, results.name).append((yield from refused(results.type.element, part, error, version)))
    return result


@cache
def first_list(message_class: type, version: int) -> Field | None:
    """Return the first list field of a message or struct. It holds the items, or their results."""
    return next((field for field in _fields(message_class, version).values() if isinstance(field.type, Array)), None)


def has_field(message_class: type, name: str, version: int) -> bool:
    """Whether a message or struct has this field in this version."""
    return name in _fields(message_class, version)


@cache
def _fields(message_class: type, version: int) -> dict[str, Field]:
    return {field.name: field for field in schema_of(message_class).fields if version in field.versions}


def _has_errors(element: Any, version: int) -> bool:
    if not is_declared(element):
        return False
    inner = first_list(element, version)
    return has_field(element, "error_code", version) or (inner is not None and _has_errors(inner.type.element, version))
