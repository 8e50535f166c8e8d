"""Records as JSON, cut to a size that a page can show. No I/O."""

from typing import TYPE_CHECKING, Any, NamedTuple

from walrusmq.client.record_search import decode_text, is_binary
from walrusmq.client.records import Record

if TYPE_CHECKING:
    from walrusmq.broker.record_browser.record_schemas import Decoder

MAX_CHARACTERS = 1_000
"""``/records`` truncates each key and value to this length."""

Json = dict[str, Any]


class DisplayLimits(NamedTuple):
    """How much of a record is shown."""

    key_bytes: int
    value_bytes: int
    headers: int
    header_bytes: int


IN_LIST = DisplayLimits(256, 2 << 10, 16, 128)
WHOLE = DisplayLimits(64 << 10, 1 << 20, 200, 4 << 10)


def format_record(record: Record, room: DisplayLimits, decoder: Decoder | None = None) -> Json:
    """Format a record for ``/browse``. Its headers are pairs, since a name may repeat."""
    headers = [
        [_data(name.encode(errors="surrogateescape"), room.header_bytes), _data(value, room.header_bytes)]
        for name, value in record.headers[: room.headers]
    ]
    contents = {"key": _data(record.key, room.key_bytes), "value": _data(record.value, room.value_bytes)}
    for part, max_bytes in (("key", room.key_bytes), ("value", room.value_bytes)):
        if decoder and (data := contents[part]) and (decoded := decoder.decode(record, is_key=part == "key")):
            text = {"text": decode_text(decoded.text, max_bytes), "isCut": len(decoded.text) > max_bytes}
            data["decoded"] = {"schema": decoded.schema, "type": decoded.schema_type} | text
            if decoded.misfit is not None:
                data["decoded"]["misfit"] = decoded.misfit
    return _place(record) | contents | {"headers": headers, "headerCount": len(record.headers)}


def plain(record: Record) -> Json:
    """Format a record for ``/records``."""
    return _place(record) | {"key": as_text(record.key), "value": as_text(record.value)}


def _place(record: Record) -> Json:
    return {"partition": record.partition, "offset": record.offset, "time": record.timestamp}


def _data(data: bytes | None, max_bytes: int) -> Json | None:
    """Describe a key, value or header by its size, and by its first bytes as ``text`` or as ``hex``."""
    if data is None:
        return None

    content = {"hex": data[:max_bytes].hex()} if is_binary(data, max_bytes) else {"text": decode_text(data, max_bytes)}
    return {"size": len(data), "isCut": len(data) > max_bytes, **content}


def as_text(data: bytes | None) -> str | None:
    """Render bytes as UTF-8, or as hex if that fails."""
    if data is None:
        return None
    max_bytes = MAX_CHARACTERS * 4
    if (text := decode_text(data, max_bytes)) is None:
        text = "0x" + data[:max_bytes].hex()
    return text if len(text) <= MAX_CHARACTERS and len(data) <= max_bytes else text[:MAX_CHARACTERS] + "…"
