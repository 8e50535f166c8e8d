"""Finds where a partition's old records end, for ``topics purge --older-than``.

A lookup by time isn't enough. It passes over records without a timestamp, however fresh, and stops at the marker of a
transaction whose records are old. So the records around its answer are read.
"""

from functools import partial

from walrusmq.cli.output.explanations import explained
from walrusmq.cli.output.progress import BAR
from walrusmq.cli.parsing.commands import tell
from walrusmq.client.consumer.isolation import isolation_of
from walrusmq.client.consumer.positions import Position
from walrusmq.client.errors import BrokerError, ClientError
from walrusmq.client.network.cluster import Cluster
from walrusmq.client.offsets.counting import Span, fetch_once
from walrusmq.client.records import Record
from walrusmq.protocol.error_codes import RETRIABLE_CODES, ErrorCode

LOOK_BACK = 10_000
"""A record without a timestamp counts as old only if at least this many old ones follow it."""


async def find_end_of_old(cluster: Cluster, span: Span, looked_up: int, before_ms: int) -> int:
    """The offset of the first record that may be newer, or else the span's end."""
    try:
        kept = await _find_kept(cluster, span, looked_up, before_ms)
    except ClientError as error:
        tell(f"{span.where} can't be read, so any records without a timestamp go too: {explained(error)}", err=True)
        return looked_up

    if kept is None:
        return span.end

    if kept.timestamp < 0:
        advice = "A lower retention.ms deletes such records by the time of their writing"
        tell(f"{span.where} is kept from offset {kept.offset} on, which has no timestamp. {advice}.", err=True)
    return kept.offset


async def _find_kept(cluster: Cluster, span: Span, looked_up: int, before_ms: int) -> Record | None:
    """Begin further back until enough old records come first."""
    width = LOOK_BACK
    while True:
        start = max(span.start, looked_up - width)
        old, kept = await _read_old(cluster, span._replace(start=start), before_ms)
        if old >= LOOK_BACK or start == span.start:
            return kept

        width *= 4


async def _read_old(cluster: Cluster, span: Span, before_ms: int) -> tuple[int, Record | None]:
    """Count the old records at a span's start, and return the record after them."""
    old = 0
    while span.start < span.end:
        BAR.show(f"reading the timestamps of {span.where}: {old:,}", old, None)
        position = await cluster.retry(f"reading {span.where}", partial(_fetch, cluster, span), RETRIABLE_CODES)

        while records := position.hand_out():
            for record in records:
                if record.offset >= span.end:
                    return old, None
                if not 0 <= record.timestamp < before_ms:
                    return old, record
                old += 1

        position.unpack()  # raises the error of an unreadable batch
        assert position.next_offset is not None
        span = span._replace(start=position.next_offset)

    return old, None


async def _fetch(cluster: Cluster, span: Span) -> Position:
    try:
        position = await fetch_once(cluster, span.where, span.start, isolation_of("read_uncommitted"))
    except ClientError:
        cluster.metadata.lose_leader(*span.where)
        raise

    if position.fetched == span.start and position.error is None:  # the leader is still getting them
        raise BrokerError(ErrorCode.REQUEST_TIMED_OUT, f"reading {span.where}")
    return position
