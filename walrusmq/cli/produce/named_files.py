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

FORMATS_OF_RECORDS = ("csv", "jsonl")


def open_named_dump(values: Sequence[str], files: Sequence[BinaryIO]) -> BinaryIO | None:
    """The dump that the only ``--file`` or value names. With ``--json``, nobody means its name or text as a record."""
    file = files[0] if len(files) == 1 else None
    if len(values) == 1 and os.path.isfile(values[0]) and os.access(values[0], os.R_OK):
        file = click.get_current_context().with_resource(open(values[0], "rb"))  # noqa: SIM115

    first = None if file is None else _first_record(file)
    return file if first is not None and None not in (first.partition, first.timestamp_ms) else None


def point_out_named_files(values: Sequence[str], files: Sequence[BinaryIO], note: Note) -> None:
    """Mention ``--input`` beside a file of records. The name of any other file is a usual value, such as a job."""
    if "-" in values:
        note(warning("- is sent as a value. To read standard input, leave it out"))
    elif len(values) == 1 and _is_file_of_records(values[0]):
        remedy = "--input sends its records, and --file all of it. To send the name, pipe it in"
        note(warning(f"the name {values[0]} is sent, not the file. {remedy}"))

    for file in files:
        if format_of(str(file.name)) in FORMATS_OF_RECORDS:
            note(f"{file.name} is sent as one record. --input sends the records in it.")


def _is_file_of_records(name: str) -> bool:
    """Whether it is a table, or has JSON lines."""
    if not (os.path.isfile(name) and os.access(name, os.R_OK)):
        return False
    if (by_name := format_of(name)) != "lines":
        return by_name in FORMATS_OF_RECORDS

    with open(name, "rb") as file:
        line = file.readline(CHUNK_BYTES).strip()
    return line.startswith(b"{") and line.endswith(b"}")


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
