"""Encodes the values that a test gives to ``send`` and to the crash test."""

import json
import os
from collections.abc import Callable, Mapping
from types import UnionType
from typing import Any

__tracebackhide__ = True

type Schema = str | os.PathLike[str] | Mapping[str, Any] | type | UnionType
type Serialize = Callable[[object], bytes]


def encode_value(value: object, serialize: Serialize | None, *, demand: str) -> Any:
    """Bytes or text. Without a schema, a dict or a list becomes JSON. ``demand`` begins the text of a TypeError."""
    if serialize is not None:
        return serialize(value)
    if isinstance(value, bytes | bytearray | memoryview | str):
        return value
    if not isinstance(value, dict | list):
        raise TypeError(f"{demand} bytes, text or a dict, unless you pass schema, not {type(value).__name__}")

    try:
        return json.dumps(value)
    except TypeError as error:
        raise TypeError(f"{demand} a dict that fits JSON, unless you pass schema: {error}") from None


def encode_for_send(value: object, schema: Schema | None, topic: str, broker: Any) -> Any:
    """Like `encode_value`, with the broker's registry. None stays a tombstone."""
    if value is None:
        return None
    serialize = None if schema is None else load_serializer(schema, broker.schema_registry_url, topic)
    return encode_value(value, serialize, demand="value must be")


def load_serializer(schema: Schema, registry_url: str, topic: str) -> Serialize:
    """Register a topic's schema, and return the function that encodes its values."""
    import asyncio
    from concurrent.futures import ThreadPoolExecutor

    from walrusmq.client import SchemaSerializer

    serializer = SchemaSerializer(registry_url, schema)
    with ThreadPoolExecutor(1) as thread:  # this one may run an event loop
        thread.submit(asyncio.run, serializer.load(topic)).result()
    return lambda value: serializer(value, topic)
