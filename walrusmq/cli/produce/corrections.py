"""Encodes what ``consume --json --decode`` has printed as ``value_decoded`` and ``key_decoded``, if that was edited.

The stored bytes beside such a field say which schema it has. They are sent as they are, unless the field differs.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from walrusmq.cli.connecting.registries import needed_registry, schema_errors
from walrusmq.cli.produce.record_dumps import DECODED, Decoded, Headers
from walrusmq.cli.produce.record_formats import BadInput
from walrusmq.cli.produce.record_steps import Step
from walrusmq.client.servers import Servers
from walrusmq.runtime.limits.bounded_dict import BoundedDict
from walrusmq.schemas.framing import unframe

if TYPE_CHECKING:
    from uuid import UUID

    from walrusmq.client.registry.registry import SchemaRegistry

MAX_SCHEMAS = 1_000
"""The size of the cache. It is as many as ``consume`` decodes."""


class Corrections:
    """It looks for the registry only when a record has a decoded field."""

    def __init__(self, bootstrap: Servers) -> None:
        self._bootstrap = bootstrap
        self._registry: SchemaRegistry | None = None
        self._schemas: BoundedDict[int | UUID, Any] = BoundedDict(MAX_SCHEMAS)

    async def applied(self, unit: str, step: Step) -> Step:
        """The step with the bytes of its edited fields. Raises BadInput, Failed and ClientError."""
        if Decoded in map(type, step.keys):
            step = step._replace(keys=await self._column("key", step.keys, unit, step))
        if Decoded in map(type, step.values):
            step = step._replace(values=await self._column("value", step.values, unit, step))
        return step

    async def _column(self, part: str, column: Sequence[bytes | None], unit: str, step: Step) -> list[bytes | None]:
        corrected = []
        for number, data, headers in zip(step.numbers, column, step.headers, strict=True):
            try:
                corrected.append(await self._corrected(part, data, headers) if isinstance(data, Decoded) else data)
            except (ValueError, RecursionError) as error:
                raise BadInput(f'{unit} {number} has a "{part}{DECODED}" that can\'t be encoded: {error}') from None
        return corrected

    async def _corrected(self, part: str, field: Decoded, headers: Headers) -> bytes:
        from walrusmq.schemas.json_text import read_exactly, write_exactly

        stored = bytes(field)
        if (framed := unframe(stored, headers, is_key=part == "key")) is None:
            raise ValueError(f'its "{part}" names no schema')

        schema = await self._schema(framed.schema)
        wanted = read_exactly(field.text)
        if write_exactly(wanted) == write_exactly(schema.decode(framed.payload, as_json=True)):
            return stored

        # The id stays where it was. If that is a header, it also has the first bytes of a Protobuf payload.
        message = {"message": schema.kind_in(framed.payload)} if hasattr(schema, "serialized") else {}
        payload: bytes = schema.encode(wanted, as_json=True, **message)
        id_bytes = len(stored) - len(framed.payload)
        return stored[:id_bytes] + payload if id_bytes >= 0 else payload[-id_bytes:]

    async def _schema(self, named: int | UUID) -> Any:
        from walrusmq.client.registry.imports import parsed

        if named not in self._schemas:
            self._registry = self._registry or await needed_registry(self._bootstrap)
            with schema_errors():
                self._schemas[named] = await parsed(self._registry, await self._registry.schema(named))
        return self._schemas[named]
