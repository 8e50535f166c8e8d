"""Notices when a value or ``--file`` names a file of records, which belongs after ``--input``."""

import os
import zlib
from collections.abc import Sequence
from contextlib import suppress
from typing import BinaryIO

import click

from walrusmq.cli.produce.notices import Note, warning
from walrusmq.cli.produce.other_files import GZIP
from walrusmq.cli.produce.record_dumps import InputRecord
from walrusmq.cli.produce.record_formats import BadInput, RecordReader, format_of
from walrusmq.cli.produce.record_input import CHUNK_BYTES, Input
from walrusmq.cli.produce.syntax import Syntax


def open_named_dump(values: Sequence[str], files: Sequence[BinaryIO]) -> BinaryIO | None:
    """The dump that the only ``--file`` or value names. With ``--json``, nobody means its name or text as a record."""
    file = files[0] if len(files) == 1 else None
    if len(values) == 1 and os.path.isfile(values[0]) and os.access(values[0], os.R_OK):
        file = click.get_current_context().with_resource(open(values[0], "rb"))  # noqa: SIM115

    first = None if file is None else _first_record(file)
    return file if first is not None and None not in (first.partition, first.timestamp_ms) else None


def warn_of_named_files(values: Sequence[str], files: Sequence[BinaryIO], note: Note, *, as_json: bool) -> None:
    """Warn if the user probably means the records in a file."""
    if "-" in values:
        note(warning("- is sent as a value. To read standard input, leave it out"))
    elif name := next(filter(os.path.isfile, values), None):
        remedy = "--input sends its records, --file all of it"
        note(warning(f"the name {name} is sent, not the file. {remedy}"))

    for file in files:
        has_records = format_of(str(file.name)) in ("csv", "jsonl") or (as_json and _first_record(file) is not None)
        if has_records:
            note(warning(f"{file.name} is sent as one record. --input sends the records in it"))


def _first_record(file: BinaryIO) -> InputRecord | None:
    """None unless the file begins as a dump does."""
    if not os.path.isfile(str(file.name)):  # what is read from a pipe is gone
        return None

    reader = RecordReader(Syntax("", as_json=True, missing_value="empty"))
    with suppress(BadInput, zlib.error):
        start = Input(file.fileno()).peek()
        if start.startswith(GZIP):
            start = zlib.decompressobj(wbits=16 + zlib.MAX_WBITS).decompress(start, CHUNK_BYTES)

        for chunk in (start, b""):
            for _, first in reader.feed(chunk):
                return first

    return None
