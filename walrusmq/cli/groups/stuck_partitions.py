"""Finds the partitions in which a group doesn't move, and shows their next records."""

import json
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from walrusmq.cli.groups.lags import topics_of
from walrusmq.cli.groups.watch import Progress, watch
from walrusmq.cli.output.tables import show_table
from walrusmq.cli.parsing.commands import Failed, listed, tell
from walrusmq.cli.records.record_schemas import DecodingLine
from walrusmq.cli.topics.command import existing

if TYPE_CHECKING:
    from walrusmq.client import Admin, Record, TopicPartition

OBSERVE_S = 7
"""Longer than the five seconds between the automatic commits of most clients."""
MAX_CELL_CHARACTERS = 200


class Unread(NamedTuple):
    """The offsets of a partition that a group has yet to commit. They end at the first open transaction."""

    start: int
    end: int


async def find_unread(
    admin: Admin, progress: Progress, topic: str | None, partition: int | None
) -> dict[TopicPartition, Unread]:
    """What a group has left in each partition. Without a committed offset, that is the whole partition."""
    names = [topic] if topic is not None else topics_of({*progress.offsets, *progress.assigned})
    if not names:
        raise Failed("the group hasn't committed an offset yet: name its topic with --topic")

    unread = {}
    for name in names:
        described = await existing(admin, name)
        chosen = [part for part in described.partitions if partition in (None, part.partition)]
        if down := [f"{name}-{part.partition}" for part in chosen if part.leader < 0]:
            raise Failed(f"the leader of {listed(down)} is down: see `walrusmq nodes`, or choose another --partition")

        numbers = [part.partition for part in chosen]
        firsts = await admin.find_offsets(name, "earliest", partitions=numbers)
        ends = await admin.find_offsets(name, partitions=numbers, isolation_level="read_committed")
        for where, first in firsts.items():
            unread[where] = Unread(start=max(first, progress.offsets.get(where, first)), end=ends[where])

    if not unread:
        raise Failed(f"there is no partition {partition} in {listed(names)}")
    return unread


async def find_stuck(
    admin: Admin, name: str, before: Progress, unread: Mapping[TopicPartition, Unread], wait_s: int
) -> list[TopicPartition]:
    """The partitions with unread offsets, except those in which the group commits within a few seconds."""
    behind = sorted(where for where, span in unread.items() if span.start < span.end)
    if not (behind and before.members and wait_s):
        return behind

    def unmoved(progress: Progress) -> list[TopicPartition]:
        return [where for where in behind if progress.offsets.get(where) == before.offsets.get(where)]

    observe_s = min(wait_s, OBSERVE_S)
    tell(f"Watching group {name} for {observe_s} s, to see where it doesn't move.", err=True)
    after = await watch(admin, name, until=lambda progress: not unmoved(progress), wait_s=observe_s)
    return unmoved(after or before)


async def records_as_json(decoder: DecodingLine, records: Sequence[Record]) -> list[dict[str, Any]]:
    """The records as ``consume --json --decode`` prints them."""
    await decoder.prepare(records)
    return [json.loads(decoder(record)) for record in records]


async def show_records(decoder: DecodingLine, records: Sequence[Record]) -> None:
    """Print a table of decoded records."""
    await decoder.prepare(records)

    rows = []
    for record in records:
        decoded = record._replace(**decoder.decoded_parts(record))
        rows.append((record.topic, str(record.partition), str(record.offset), _cell(decoded.key), _cell(decoded.value)))

    show_table(("TOPIC", "PARTITION", "OFFSET", "KEY", "VALUE"), rows, key_columns=5)


def _cell(data: bytes | None) -> str:
    if data is None:
        return "null"

    text = data.decode(errors="backslashreplace")
    if len(text) > MAX_CELL_CHARACTERS:
        return f"{text[:MAX_CELL_CHARACTERS]}... ({len(data):,} bytes)"
    return text
