"""Reads the JSON that Kafka UI and Redpanda Console save, and gives it the fields of our own dumps. No I/O."""

import base64
import json
from collections.abc import Collection
from datetime import datetime
from typing import Any

from walrusmq.cli.consume.record_lines import BASE64

KAFKA_UI = "Kafka UI"
CONSOLE = "Redpanda Console"
KAFKA_UI_PLACE = frozenset({"Offset", "Partition", "Timestamp"})
KAFKA_UI_FIELDS = KAFKA_UI_PLACE | {"Key", "Value", "Headers"}
CONSOLE_FIELDS = frozenset({"partitionID", "offset", "value"})

type Fields = dict[str, Any]


def tool_of(names: Collection[str]) -> str | None:
    """The tool that saves records with these fields."""
    if "partitionID" in names and CONSOLE_FIELDS.issubset(names):
        return CONSOLE
    if "Offset" in names and KAFKA_UI_PLACE.issubset(names) and KAFKA_UI_FIELDS.issuperset(names):
        return KAFKA_UI
    return None


def may_hide_base64(names: Collection[str], dump: Fields) -> bool:
    """Whether a record with Kafka UI's names is from kafkactl, which writes binary data in base64 without saying so.

    Kafka UI begins with the value. ``dump`` is the result of `as_dump`.
    """
    if next(iter(names)) == "Value":
        return False
    return any(map(_could_be_binary, (dump["key"], dump["value"], *dump["headers"].values())))


def _could_be_binary(text: object) -> bool:
    try:
        base64.b64decode(text if isinstance(text, str) else "", validate=True).decode()
    except ValueError as error:
        return isinstance(error, UnicodeDecodeError)
    return False


def as_dump(tool: str, text: str) -> Fields:
    """A saved record as a record of ``consume --json``. Raises ValueError, whose message follows "line 7"."""
    try:
        saved = json.loads(text)
        return _from_console(saved) if tool == CONSOLE else _from_kafka_ui(saved)
    except _Lossy as error:
        raise ValueError(f"is from {tool}, {error}") from None
    except ValueError, TypeError, LookupError, AttributeError, OverflowError:
        raise ValueError(f"looks like an export of {tool}, but has fields of another form") from None


class _Lossy(Exception):
    """The export lacks the record's bytes."""


def _from_kafka_ui(saved: Fields) -> Fields:
    headers = saved.get("Headers") or {}
    if any("\ufffd" in (text or "") for text in (saved.get("Key"), saved.get("Value"), *headers.values())):
        raise _Lossy("which has replaced binary data with \\ufffd: use `walrusmq consume TOPIC --json`")

    moment = datetime.fromisoformat(saved["Timestamp"])
    if moment.tzinfo is None:
        raise ValueError("the time has no zone")

    return {
        "offset": saved["Offset"],
        "partition": saved["Partition"],
        "timestamp": round(moment.timestamp() * 1000),
        "key": saved.get("Key"),
        "value": saved.get("Value"),
        "headers": headers,
    }


def _from_console(saved: Fields) -> Fields:
    return {
        "offset": saved["offset"],
        "partition": saved["partitionID"],
        "timestamp": saved.get("timestamp"),
        **_payload("key", saved.get("key")),
        **_payload("value", saved["value"]),
        "headers": [{"name": each["key"], **_header_value(each.get("value"))} for each in saved.get("headers") or ()],
    }


def _header_value(wrapper: Fields | None) -> Fields:
    """Console writes a header's text as JSON, so in a second pair of quotes. ``size`` is that of the real value."""
    value = _payload("value", wrapper)
    written = value.get("value")
    if wrapper is None or not written or not written.startswith('"') or wrapper.get("size") == len(written.encode()):
        return value

    text = json.loads(written)
    if "\ufffd" in text:
        raise _Lossy("which has replaced binary data in a header with \\ufffd: use `walrusmq consume TOPIC --json`")
    return {"value": text}


def _payload(name: str, wrapper: Fields | None) -> Fields:
    if wrapper is None or wrapper.get("isPayloadNull"):
        return {name: None}
    if wrapper.get("rawPayload"):
        return {name + BASE64: wrapper["rawPayload"]}

    encoding = wrapper["encoding"]
    payload = wrapper.get("payload")
    if payload == "" and wrapper.get("size", 0) > len('""'):  # it was too large to be displayed
        raise _Lossy(f"which has left out its {name}: use `walrusmq consume TOPIC --json`")
    if encoding in ("null", "none"):
        return {name: "" if wrapper.get("isPayloadNull") is False else None}
    if encoding == "text" and isinstance(payload, str):
        return {name: payload}
    if encoding == "json" and not wrapper.get("schemaId") and "payload" in wrapper:
        return {name: json.dumps(payload, ensure_ascii=False, separators=(",", ":"))}

    raise _Lossy(f'which has decoded its {name}: save the messages again with "Include raw data"')
