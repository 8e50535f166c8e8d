"""Builds an error response for any request, or for one item of it, from the messages' declarations.

The ACL checks in ``needs.py`` use this, and so does the test kit's ``fail()``. Kafka's responses mirror their requests,
so a refusal copies the fields that identify the item, such as a topic's name. The error code goes into the item's
result. If that has no field for it, the code goes into the results of the item's *parts*, such as its partitions.
"""

from dataclasses import dataclass
from functools import cache
from typing import Any

from walrusmq.protocol.primitives import Array, Int32, String
from walrusmq.protocol.schema import Field, is_declared, schema_of
from walrusmq.runtime.timing.time_slicer import Steps

#: The fields that identify an item. They have the same name in requests and responses. ``producer_id`` is copied too,
#: unless the response assigns a new id. Such a response is recognized by its ``producer_epoch`` field.
IDENTIFYING = frozenset(
    {
        "name",
        "topic",
        "topic_name",
        "topic_id",
        "partition",
        "partition_index",
        "index",
        "group_id",
        "transactional_id",
        "resource_type",
        "resource_name",
        "entity",
    }
)
#: The fields that are -1 in a refusal, although their default is 0.
UNKNOWN_NUMBERS = frozenset({"base_offset", "low_watermark"})


@dataclass(frozen=True, slots=True)
class ErrorResults:
    """Builds the results of one error and version. Without a message, ``error_message`` keeps its default."""

    code: int
    message: str | None
    version: int
    identifying: frozenset[str] = IDENTIFYING
    unknown_numbers: frozenset[str] = UNKNOWN_NUMBERS

    def result_for(self, result_class: Any, item: Any) -> Steps[Any]:
        """The result that refuses ``item``: a request, one of its structs, or a name or index in one of its lists."""
        result = result_class()
        fields = _fields(result_class, self.version)
        self._identify(result, fields, item)
        for name in self.unknown_numbers.intersection(fields):
            setattr(result, name, -1)
        yield  # a request may have thousands of items, so let the event loop run between them

        if "error_code" not in fields:
            yield from self.add_parts(result, item)
            return result

        result.error_code = self.code
        if "error_message" in fields and self.message is not None:
            result.error_message = self.message
        return result

    def add_parts(self, result: Any, item: Any) -> Steps[bool]:
        """Add a refusal to ``result`` for each element of the item's list. Returns whether it has added any."""
        parts_field = first_list(item.SCHEMA.cls, self.version)
        results_field = first_list(result.SCHEMA.cls, self.version)
        if parts_field is None or results_field is None or not _has_errors(results_field.type.element, self.version):
            return False

        parts = getattr(item, parts_field.name) or ()
        for part in parts:
            refused = yield from self.result_for(results_field.type.element, part)
            getattr(result, results_field.name).append(refused)
        return bool(parts)

    def _identify(self, result: Any, fields: dict[str, Field], item: Any) -> None:
        """Copy the item's identifying fields. A bare name or index goes into the result's first field of its type."""
        if isinstance(item, str | int):
            kind = String if isinstance(item, str) else Int32
            name = next(name for name, field in fields.items() if field.type is kind)
            setattr(result, name, item)
            return

        identifying = self.identifying if "producer_epoch" in fields else self.identifying | {"producer_id"}
        for name in identifying.intersection(fields, item.__slots__):
            setattr(result, name, getattr(item, name))

        if "partition_index" in fields and "partition" in item.__slots__:  # Fetch has two names for it
            result.partition_index = item.partition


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
    """Whether this struct has an ``error_code`` field, either itself or nested in its first list."""
    if not is_declared(element):
        return False
    inner = first_list(element, version)
    return has_field(element, "error_code", version) or (inner is not None and _has_errors(inner.type.element, version))
