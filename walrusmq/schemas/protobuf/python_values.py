"""Converts between Protobuf and the values that objects' fields have: bytes, numbers, enums, datetimes and None."""

import base64
from datetime import UTC, datetime, timedelta
from enum import Enum
from typing import Any

from google.protobuf import json_format
from google.protobuf.message import Message

from walrusmq.schemas.errors import DoesNotFit
from walrusmq.schemas.json_text import step_to
from walrusmq.schemas.limits import MAX_DEPTH
from walrusmq.schemas.mismatch import Mismatch
from walrusmq.schemas.numbers import refuse_rounding
from walrusmq.schemas.objects import Fields, as_text, is_object, symbol_of, taken_apart

_BUILT_IN = "google.protobuf."
_FLOATS_INSIDE = {"FloatValue": "float", **dict.fromkeys(("DoubleValue", "Struct", "Value", "ListValue"), "double")}
"""The built-in messages that store each number as a float."""


def with_objects_as_json(message: Any, value: Any, path: str, depth: int = 0) -> Any:
    """Convert the objects in a value to Protobuf's JSON mapping, which the rest of the value is in already.

    ``message`` is the value's descriptor. Raises ``DoesNotFit``.
    """
    if is_object(value):
        try:
            return _message_as_json(message, taken_apart(value), path)
        except Mismatch as mismatch:
            raise DoesNotFit(mismatch.message(path)) from None
    if not isinstance(value, dict) or message.full_name.startswith(_BUILT_IN):
        return value
    if depth > MAX_DEPTH:
        raise DoesNotFit(f"the value nests more than {MAX_DEPTH} levels deep.")

    def convert(field: Any, item: Any, path: str) -> Any:
        return with_objects_as_json(field.message_type, item, path, depth + 1)

    converted = dict(value)
    for name, item in value.items():
        if (field := message.fields_by_name.get(name)) is not None and _item_field(field).message_type is not None:
            converted[name] = _each(field, item, path + step_to(name), convert)
    return converted


def _is_map(field: Any) -> bool:
    return field.message_type is not None and field.message_type.GetOptions().map_entry


def _is_repeated(field: Any) -> bool:
    return bool(field.is_repeated if hasattr(field, "is_repeated") else field.label == field.LABEL_REPEATED)


def _item_field(field: Any) -> Any:
    return field.message_type.fields_by_name["value"] if _is_map(field) else field


def _each(field: Any, value: Any, path: str, convert: Any) -> Any:
    """Convert a field's value, or each of its items. A value of the wrong shape is left for Protobuf to refuse."""
    if _is_map(field) and isinstance(value, dict):
        return {key: convert(_item_field(field), item, path + step_to(key)) for key, item in value.items()}
    if _is_repeated(field) and isinstance(value, list):
        return [convert(field, item, f"{path}[{at}]") for at, item in enumerate(value)]
    return convert(field, value, path)


def _message_as_json(message: Any, value: Any, path: str) -> Any:
    if not isinstance(value, dict):
        raise DoesNotFit(f"{path}: expected a {message.name}, got {type(value).__name__}.")
    converted = {}
    for name, item in value.items():
        if (field := message.fields_by_name.get(name)) is None:
            raise DoesNotFit(f"{path}{step_to(name)}: {message.name} has no such field.")
        if item is not None:
            converted[name] = _each(field, item, path + step_to(name), _item_as_json)
    return converted


def _item_as_json(field: Any, value: Any, path: str) -> Any:
    message = field.message_type
    if message is not None and not message.full_name.startswith(_BUILT_IN):
        return _message_as_json(message, value, path)

    if isinstance(value, Enum):
        value = symbol_of(value, field.enum_type.values_by_name) if field.enum_type else value.value
    if field.type == field.TYPE_BYTES and isinstance(value, str):  # Protobuf would take it for base64.
        raise DoesNotFit(f"{path}: expected bytes, got str.")
    if type(value) is not float and type(value) is not str and (kind := _float_kind(field)):
        _refuse_rounding(value, kind, path)

    if isinstance(value, (bytes, bytearray)) and (field.type == field.TYPE_BYTES or message is not None):
        return base64.urlsafe_b64encode(value).decode()
    if isinstance(value, datetime) and message is not None:
        return value.astimezone(UTC).isoformat()
    if isinstance(value, timedelta) and message is not None:
        seconds, microseconds = divmod(abs(value) // timedelta(microseconds=1), 10**6)
        return f"{'-' if value < timedelta() else ''}{seconds}.{microseconds:06}s"
    if isinstance(value, float) and field.type in (field.TYPE_FLOAT, field.TYPE_DOUBLE):
        return {"nan": "NaN", "inf": "Infinity", "-inf": "-Infinity"}.get(repr(value), value)
    return as_text(value)


def _float_kind(field: Any) -> str | None:
    if field.message_type is not None:
        return _FLOATS_INSIDE.get(field.message_type.name)
    return "double" if field.type == field.TYPE_DOUBLE else "float" if field.type == field.TYPE_FLOAT else None


def _refuse_rounding(value: Any, kind: str, path: str) -> None:
    if isinstance(value, dict | list):
        for key, item in value.items() if isinstance(value, dict) else enumerate(value):
            _refuse_rounding(item, kind, path + step_to(key))
        return

    try:
        refuse_rounding(value, kind)
    except Mismatch as mismatch:
        raise DoesNotFit(mismatch.message(path)) from None


def fields_of(message: Message) -> Any:
    """A message as `Fields`, in which a field that is unset, and can tell that, is None."""
    known: Any = message
    descriptor = known.DESCRIPTOR
    match descriptor.full_name.removeprefix(_BUILT_IN) if descriptor.full_name.startswith(_BUILT_IN) else None:
        case None:
            return Fields(descriptor.name, {field.name: _field_value(message, field) for field in descriptor.fields})
        case "Timestamp":
            return known.ToDatetime(tzinfo=UTC)
        case "Duration":
            return known.ToTimedelta()
    if descriptor.file.name == "google/protobuf/wrappers.proto":
        return known.value
    return json_format.MessageToDict(message, preserving_proto_field_name=True, descriptor_pool=descriptor.file.pool)


def _field_value(message: Message, field: Any) -> Any:
    value = getattr(message, field.name)
    if _is_map(field):
        return {_key_text(key): _item_value(_item_field(field), item) for key, item in value.items()}
    if _is_repeated(field):
        return [_item_value(field, item) for item in value]
    is_unset = field.has_presence and not field.has_default_value and not message.HasField(field.name)
    return None if is_unset else _item_value(field, value)


def _key_text(key: Any) -> str:
    return key if isinstance(key, str) else str(key).lower()


def _item_value(field: Any, value: Any) -> Any:
    if field.enum_type is not None and value in field.enum_type.values_by_number:
        return field.enum_type.values_by_number[value].name
    return value if field.message_type is None else fields_of(value)
