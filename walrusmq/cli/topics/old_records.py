"""Finds where a partition's old records end, for ``topics purge --older-than``.

A lookup by time isn't enough. It passes over records without a timestamp, however fresh, and stops at the marker of a
transaction whose records are old. So the records around its answer are read.
"""

from contextlib import aclosing

from walrusmq.cli.output.explanations import explained
from walrusmq.cli.output.progress import BAR
from walrusmq.cli.parsing.commands import tell
from walrusmq.client import Admin
from walrusmq.client.admin.offset_queries import Span, read_span
from walrusmq.client.errors import ClientError
from walrusmq.client.records import Record

LOOK_BACK = 10_000
"""A record without a timestamp counts as old only if at least this many old ones follow it."""


async def find_end_of_old(admin: Admin, span: Span, looked_up: int, before_ms: int) -> int:
    """The offset of the first record that may be newer, or else the span's end."""
    try:
        kept = await _find_kept(admin, span, looked_up, before_ms)
    except ClientError as error:
        tell(f"{span.where} can't be read, so any records without a timestamp go too: {explained(error)}", err=True)
        return looked_up

    if kept is None:
        return span.end

    if kept.timestamp < 0:
        advice = "A lower retention.ms deletes such records by the time of their writing"
        tell(f"{span.where} is kept from offset {kept.offset} on, which has no timestamp. {advice}.", err=True)
    return kept.offset


async def _find_kept(admin: Admin, span: Span, looked_up: int, before_ms: int) -> Record | None:
    """Begin further back until enough old records come first."""
    width = LOOK_BACK
    while True:
        start = max(span.start, looked_up - width)
        old, kept = await _read_old(admin, span._replace(start=start), before_ms)
        if old >= LOOK_BACK or start == span.start:
            return kept

        width *= 4


async def _read_old(admin: Admin, span: Span, before_ms: int) -> tuple[int, Record | None]:
    """Count the old records at a span's start, and return the record after them."""
    old = 0
    BAR.show(f"reading the timestamps of {span.where}: 0", old, None)

    async with aclosing(read_span(admin, span)) as reading:
        async for records in reading:
            for record in records:
                if record.offset >= span.end:
                    return old, None
                if not 0 <= record.timestamp < before_ms:
                    return old, record
                old += 1
            BAR.show(f"reading the timestamps of {span.where}: {old:,}", old, None)

    return old, None
