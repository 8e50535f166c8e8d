"""Turns the rows of a table into records: picks the key, leaves out columns, and writes JSON. No I/O."""

from collections.abc import Callable, Collection, Iterator
from itertools import compress
from json.encoder import encode_basestring
from typing import TYPE_CHECKING

from walrusmq.cli.produce.csv_cells import CellReader
from walrusmq.cli.produce.csv_columns import MADE_UP_NAME, Row, advise_on_names, letters_of
from walrusmq.cli.produce.notices import warning
from walrusmq.cli.produce.record_dumps import BadRecord, missing_key
from walrusmq.schemas.json_text import write_exactly

if TYPE_CHECKING:
    from walrusmq.cli.produce.csv_rows import CsvReader
    from walrusmq.cli.produce.record_steps import Flat
    from walrusmq.cli.produce.syntax import Syntax

MAX_SHAPES = 32
"""Only the rows of a ragged table have more than one width."""


class _Shape:
    """What all rows with the same number of cells have in common. Raises BadRecord if they lack the key."""

    def __init__(self, names: list[str], syntax: Syntax) -> None:
        if syntax.key_field is not None and syntax.key_field not in names:
            raise missing_key(syntax.key_field, "column", names)

        self.key_at = None if syntax.key_field is None else names.index(syntax.key_field)
        self.absent = [] if syntax.is_ragged else [name for name in syntax.skipped_columns if name not in names]
        """The columns that can't be skipped."""
        self.is_kept = [name not in syntax.skipped_columns for name in names]
        self.kept_names = list(compress(names, self.is_kept))

        quoted = (encode_basestring(name).replace("%", "%%") for name in self.kept_names)
        self.template = "{" + ", ".join(f"{name}: %s" for name in quoted) + "}"
        """The row as ``json.dumps`` writes it."""


class RowConverter:
    """Converts the rows that ``table`` yields. ``note`` gets warnings."""

    def __init__(self, table: CsvReader, syntax: Syntax, note: Callable[[str], None]) -> None:
        self._table = table
        self._syntax = syntax
        self._note = note
        self._shapes: dict[int, _Shape] = {}
        """By the number of cells."""
        self._has_advised = False

        self._cells: CellReader | None = None
        if syntax.field_forms is not None:
            self._cells = CellReader(
                syntax.field_forms,
                decimal=syntax.decimal,
                date_formats=syntax.date_formats,
                zone=syntax.zone,
                thousands=syntax.thousands,
                clock_change=syntax.clock_change,
                note=note,
            )

    def convert(self, cells: list[str]) -> Flat:
        """The record of the table's latest row. Raises BadRecord."""
        shape = self._shapes.get(len(cells)) or self._add_shape(cells)
        key = None if shape.key_at is None else cells[shape.key_at].encode()
        if key is not None and not key.strip():
            raise BadRecord(f"has no key: its {self._syntax.key_field!r} is empty")

        if self._syntax.skipped_columns:
            if shape.absent:
                raise BadRecord(f"has no column {shape.absent[0]!r} to skip")
            cells = list(compress(cells, shape.is_kept))

        if self._cells is None:
            value = (shape.template % tuple(map(encode_basestring, cells))).encode()
        else:
            value = self._by_schema(self._cells, dict(zip(shape.kept_names, cells, strict=True)))
        return self._table.line, key, value, (), None, None

    def closing_notes(self) -> Iterator[str]:
        """What the user should know after the last row."""
        if self._cells is not None:
            yield from self._cells.closing_notes()

    def _add_shape(self, cells: list[str]) -> _Shape:
        names = list(self._table.columns.name_cells(cells))
        for name in self._syntax.skipped_columns if self._syntax.is_ragged else ():
            if name not in self._table.columns and not MADE_UP_NAME.fullmatch(name):  # a later row may be wider
                self._note(warning(f"there is no column {name!r} to skip, so the one that you mean may be sent"))

        if len(self._shapes) >= MAX_SHAPES:
            self._shapes.clear()
        shape = self._shapes[len(cells)] = _Shape(names, self._syntax)
        return shape

    def _by_schema(self, cells: CellReader, row: Row) -> bytes:
        fields = self._syntax.field_forms or ()
        try:
            text = write_exactly(cells.read(row))
        except ValueError as error:
            raise BadRecord(f"doesn't fit the schema: {error}") from None

        try:
            value = self._syntax.encoded(text.encode())
        except BadRecord as error:
            unknown = next((name for name in row if name not in (fields or row)), None)
            if unknown is None:
                raise

            skipping = f"To leave a column out, add --skip-column {unknown[:80]!r}"
            sentences = (str(error).rstrip("."), advise_on_names(row, fields), skipping)
            raise BadRecord(". ".join(filter(None, sentences))) from None

        if not self._has_advised:
            self._has_advised = True
            self._compare_names(row, fields)
        return value

    def _compare_names(self, row: Row, fields: Collection[str]) -> None:
        """A JSON Schema may allow any field, so a column that just misses its own would pass."""
        unknown = {letters_of(name) for name in row if name not in fields}
        finding = f"columns aren't in the schema, and are sent as text. {advise_on_names(row, fields)}"
        unfilled = {letters_of(name) for name in fields if name not in row}
        if unknown & unfilled:
            self._note(warning(f"some {finding}"))
        elif unknown and unfilled:
            self._note(f"Some {finding}.")
