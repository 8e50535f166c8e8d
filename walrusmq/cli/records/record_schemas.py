"""Decodes the records that ``consume`` prints, and encodes those that ``produce`` sends."""

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any

from walrusmq.cli.connecting.registries import announces_registry, needed_registry, own_registry, schema_errors
from walrusmq.cli.consume.record_lines import Line, escape_json, json_line
from walrusmq.cli.parsing.commands import Failed, tell
from walrusmq.client.servers import Servers
from walrusmq.schemas.framing import unframe

if TYPE_CHECKING:
    from walrusmq.client import Record
    from walrusmq.client.registry.registry import SchemaRegistry
    from walrusmq.client.registry.serializers import SchemaDeserializer, SchemaSerializer
    from walrusmq.schemas.schema import FieldForm

MAX_SCHEMAS = 1_000
"""The most schema ids to look up. Any binary data that begins with a zero byte seems to contain a schema id."""
MAX_NOTES = 10


class DecodingLine:
    """Formats a record after decoding its key and value to JSON. Undecodable data is kept, with a warning.

    ``registry`` is None if the user didn't ask for decoding. The cluster's own registry is then looked up at the first
    record that seems to have a schema id, and failures don't end the command.
    """

    def __init__(self, line: Line, bootstrap: Servers, registry: SchemaRegistry | None) -> None:
        self._format_line = line
        self._bootstrap = bootstrap
        self._registry = registry
        self._is_asked_for = registry is not None
        self._is_off = False
        self._deserializer: SchemaDeserializer | None = None
        self._loaded: set[object] = set()
        self._told: set[object] = set()

    async def may_decode(self) -> bool:
        """False if there is certainly no registry."""
        from walrusmq.client import ClientError

        try:
            return self._registry is not None or await announces_registry(self._bootstrap)
        except ClientError, Failed:
            return True  # it is tried again, and reported, if a record names a schema

    async def prepare(self, records: Sequence[Record]) -> None:
        """Fetch the records' schemas. A failure raises Failed only if the user asked for decoding."""
        if self._is_off:
            return

        for record in _select_framed(records):
            for _, _, named in _find_framed_parts(record):
                if named not in self._loaded and not self._is_off:
                    await self._load(named, record)

    async def prepare_keys(self, records: Sequence[Record]) -> None:
        """Fetch only the schemas of the records' keys."""
        may_name = (record for record in records if record.key and (record.headers or record.key[0] == 0))
        await self.prepare([record._replace(value=None) for record in may_name])

    async def _load(self, named: object, record: Record) -> None:
        from walrusmq.client import ClientError
        from walrusmq.schemas.formats import MissingExtra

        if len(self._loaded) >= MAX_SCHEMAS:
            self._warn_once("many", record, f"the records name more than {MAX_SCHEMAS:,} schemas")
            return
        try:
            if self._deserializer is None:
                registry = self._registry or await own_registry(self._bootstrap)
                if registry is None:
                    self._is_off = True
                    return
                from walrusmq.client.registry.serializers import SchemaDeserializer

                self._deserializer = SchemaDeserializer(registry)
            await self._deserializer.load(named)
            self._loaded.add(named)
        except (ClientError, MissingExtra) as error:
            if self._is_asked_for:
                raise Failed(f"{error}. With --raw, records are printed as they are") from None
            self._is_off = True
            tell(f"Not decoded: {_place(record)}, and all that name a further schema: {error}", err=True)

    @property
    def prepared_line(self) -> Line:
        """The quickest `Line` for the records that have been prepared."""
        return self._format_line if self._deserializer is None else self

    def __call__(self, record: Record) -> bytes:
        if self._deserializer is None:
            return self._format_line(record)

        decoded = self.decoded_parts(record)
        if self._format_line is json_line:
            more = (b', "%s_decoded": %s' % (part.encode(), text) for part, text in decoded.items())
            return json_line(record)[:-1] + b"".join(more) + b"}"
        return self._format_line(record._replace(**decoded))

    def decoded_parts(self, record: Record) -> dict[str, Any]:
        """The JSON text of a prepared record's ``key`` and ``value``, as far as they can be decoded."""
        from walrusmq.schemas.json_text import write_exactly

        decoded: dict[str, Any] = {}
        for part, data, named in _find_framed_parts(record):
            if self._deserializer is None or named not in self._loaded:
                continue

            try:
                value = self._deserializer(data, record.headers, is_key=part == "key", as_json=True)
            except ValueError as error:
                self._warn_once(named, record, f"its {part} seems to name schema {named}, but: {error}")
            else:
                decoded[part] = escape_json(write_exactly(value))

        return decoded

    def text_of(self, record: Record, part: str) -> bytes | None:
        """The JSON text of a prepared record's ``"key"`` or ``"value"``, if it can be decoded."""
        if self._deserializer is None:
            return None

        alone = record._replace(value=None) if part == "key" else record._replace(key=None)
        return self.decoded_parts(alone).get(part)

    def _warn_once(self, kind: object, record: Record, why: str) -> None:
        if kind not in self._told and (len(self._told) < MAX_NOTES or kind == "many"):
            self._told.add(kind)
            more = " (further notes are left out)" if len(self._told) == MAX_NOTES else ""
            tell(f"Not decoded: {_place(record)}, and any like it: {why}{more}", err=True)


def _select_framed(records: Sequence[Record]) -> list[Record]:
    """The records that may name a schema. This spares the others a call."""
    return [
        record
        for record in records
        if record.headers or (record.value and not record.value[0]) or (record.key and not record.key[0])
    ]


def _find_framed_parts(record: Record) -> Iterator[tuple[str, bytes, object]]:
    """Yield ("key" or "value", its bytes, the schema's id or GUID) for each part that seems to name a schema."""
    for part, data in (("key", record.key), ("value", record.value)):
        may_name = data is not None and (record.headers or data[:1] == b"\0")
        if data is not None and may_name and (framed := unframe(data, record.headers, is_key=part == "key")):
            yield part, data, framed.schema


def _place(record: Record) -> str:
    return f"{record.topic}-{record.partition} at offset {record.offset}"


class JsonEncoder:
    """Encodes JSON with a loaded schema."""

    def __init__(self, serializer: SchemaSerializer) -> None:
        self._serializer = serializer

    def __call__(self, text: bytes) -> bytes:
        """Raises ValueError, with the name of the invalid field."""
        from walrusmq.schemas.json_text import read_exactly

        try:
            value = read_exactly(text.decode())
        except (ValueError, RecursionError) as error:
            raise ValueError(f"it isn't JSON ({getattr(error, 'msg', error)})") from None
        return self._serializer(value, as_json=True)

    def field_forms(self) -> dict[str, FieldForm]:
        """What each field of the schema takes. Raises Failed."""
        try:
            return self._serializer._field_forms("")
        except ValueError as error:
            raise Failed(str(error)) from None


async def json_encoder(bootstrap: Servers, subject: str, message: str | None) -> JsonEncoder:
    """Load a subject's latest schema."""
    from walrusmq.client.registry.serializers import SchemaSerializer

    if subject in ("", ".", ".."):
        raise Failed(f"{subject!r} can't be a subject")
    serializer = SchemaSerializer(await needed_registry(bootstrap), subject=subject, message=message)
    with schema_errors():
        await serializer.load("")

    return JsonEncoder(serializer)
