"""The options for parsing the input of ``produce``, as one value."""

from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.cli.produce.record_dumps import BadRecord
from walrusmq.runtime.text.saved_text import undecodable

if TYPE_CHECKING:
    from datetime import tzinfo

    from walrusmq.cli.produce.record_steps import Step
    from walrusmq.schemas.schema import FieldForm


class Syntax(NamedTuple):
    """The options for parsing the input. ``topic`` is only used in error messages."""

    topic: str
    separator: bytes = b""
    as_json: bool = False
    """Whether the input is a dump. ``format`` is then ignored."""
    missing_value: str | None = None
    encode: Callable[[bytes], bytes] | None = None
    """Encodes a value's JSON, if a schema was given."""
    content_only: bool = False
    format: str = "lines"
    is_chosen: bool = False
    """Whether the user has chosen the format. If not, input that looks like another is pointed out."""
    key_field: str | None = None
    delimiter: str | None = None
    header_line: int | None = None
    has_quotes: bool | None = None
    """Whether quotes enclose the cells of a CSV file. None if the user hasn't said."""
    field_forms: Mapping[str, FieldForm] | None = None
    """The schema's fields, which give a CSV file's cells their types."""
    encoding: str | None = None
    skipped_lines: tuple[range, ...] = ()
    is_ragged: bool | None = None
    skipped_columns: tuple[str, ...] = ()
    decimal: str | None = None
    date_formats: tuple[str, ...] = ()
    zone: tzinfo | None = None
    thousands: str | None = None
    clock_change: str | None = None
    columns: tuple[str, ...] = ()
    renamed: tuple[tuple[str, str], ...] = ()
    correct: Callable[[str, Step], Awaitable[Step]] | None = None
    """Set for a dump: see ``corrections``."""

    async def corrected(self, unit: str, step: Step) -> Step:
        """The step with a dump's edited fields encoded. Raises BadInput, Failed and ClientError."""
        return step if self.correct is None else await self.correct(unit, step)

    def encoded(self, value: bytes) -> bytes:
        """A value's JSON as the schema stores it, if there is one. Raises BadRecord."""
        try:
            return value if self.encode is None else self.encode(value)
        except ValueError as error:
            is_text = value.decode(errors="ignore").encode() == value
            raise BadRecord(f"doesn't fit the schema: {error}" if is_text else undecodable()) from None
