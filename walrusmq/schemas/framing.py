"""Confluent's wire format, in which a record names its schema by an id before its data, or by a GUID in a header."""

from collections.abc import Sequence
from typing import NamedTuple
from uuid import UUID

KEY_HEADER = "__key_schema_id"
VALUE_HEADER = "__value_schema_id"
BY_ID = 0
BY_GUID = 1
"""The values of the magic byte, which says whether an id or a GUID follows."""
ID_BYTES = 4
GUID_BYTES = 16
MAX_ID = 2**31 - 1


class Framed(NamedTuple):
    """A key or value, taken apart."""

    schema: int | UUID
    payload: bytes
    """The input of `Schema.decode`. For Protobuf it begins with the message's indexes, even if a header had them."""


def frame(schema_id: int, payload: bytes) -> bytes:
    """A key or value that names its schema by id."""
    return schema_id.to_bytes(1 + ID_BYTES) + payload  # The first byte is BY_ID, which is zero.


def unframe(data: bytes, headers: Sequence[tuple[str, bytes | None]] = (), *, is_key: bool = False) -> Framed | None:
    """Split a key or value into schema id and payload, or return None. Plain data can look framed by chance.

    A schema id header takes precedence over the data's first bytes. If it is repeated, the last header counts.
    """
    if not headers:
        return _by_id(data)

    wanted = KEY_HEADER if is_key else VALUE_HEADER
    header = next((value for name, value in reversed(headers) if name == wanted), None)
    if not header:
        return _by_id(data)
    if header[0] == BY_GUID and len(header) > GUID_BYTES:
        return Framed(UUID(bytes=header[1 : 1 + GUID_BYTES]), header[1 + GUID_BYTES :] + data)
    return _by_id(header + data) if len(header) > ID_BYTES else None


def _by_id(data: bytes) -> Framed | None:
    if len(data) <= ID_BYTES or data[0] != BY_ID:
        return None
    schema_id = int.from_bytes(data[1 : 1 + ID_BYTES])
    # This runs for each record, and a NamedTuple's own constructor would double its time.
    return tuple.__new__(Framed, (schema_id, data[1 + ID_BYTES :])) if schema_id <= MAX_ID else None
