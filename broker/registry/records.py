"""The records of ``_schemas``, in the format of Confluent's registry: a key and a value, both JSON objects."""

import json
from typing import Any

from walrusmq.broker.coordination.records import RecordTable, StateRecord, UnknownRecord
from walrusmq.broker.registry.content import Content, Json
from walrusmq.broker.registry.names import join_subject
from walrusmq.protocol.records.batch import Record

SCHEMA = "SCHEMA"
CONFIG = "CONFIG"
MODE = "MODE"
DELETE_SUBJECT = "DELETE_SUBJECT"
CLEAR_SUBJECT = "CLEAR_SUBJECT"
NOOP = "NOOP"
COUNTER = "__walrusmq_highest_id"
"""The subject of the record that keeps the highest id, even after compaction has removed deleted schemas.

It is a NOOP record, which other registries skip.
"""


class RawRecords(RecordTable):
    """Leaves records undecoded. The registry needs each key's exact bytes, because its tombstone must repeat them."""

    def decode(self, record: Record) -> StateRecord:
        if record.key is None:
            raise UnknownRecord("a record without a key")
        return StateRecord(record.key, record.value)


def key_of(kind: str, subject: str, version: int | None = None) -> bytes:
    """A key, with its fields in Confluent's order."""
    if version is None:
        return _encode_fields({"keytype": kind, "subject": subject or None, "magic": 0})
    return _encode_fields({"keytype": kind, "subject": subject, "version": version, "magic": 1})


def schema_record(
    subject: str, version: int, schema_id: int, guid: str, content: Content, *, is_deleted: bool = False
) -> StateRecord:
    """One version of a subject. The GUID is stored only if it can't be computed from the content."""
    value = {"subject": subject, "version": version, "id": schema_id, **content.fields(), "deleted": is_deleted}
    if content.schema_type == "AVRO":
        del value["schemaType"]
    if guid != content.guid():
        value["guid"] = guid
    return StateRecord(key_of(SCHEMA, subject, version), _encode_fields(value))


def subject_record(kind: str, subject: str, fields: Json) -> StateRecord:
    """Build a record of the kind CONFIG, MODE or DELETE_SUBJECT."""
    return StateRecord(key_of(kind, subject), _encode_fields({**({"subject": subject} if subject else {}), **fields}))


def counter_record(context: str, fields: Json) -> StateRecord:
    """Build the record that keeps a context's highest schema id."""
    return StateRecord(key_of(NOOP, join_subject(context, COUNTER)), _encode_fields(fields))


def decode_fields(data: bytes) -> Json:
    """Decode a record's key or value. Raises UnknownRecord."""
    try:
        fields = json.loads(data.decode())
    except ValueError, RecursionError:
        fields = None
    if not isinstance(fields, dict):
        raise UnknownRecord("it isn't a JSON object")
    return fields


def _encode_fields(fields: Any) -> bytes:
    return json.dumps(fields, ensure_ascii=False, separators=(",", ":")).encode()
