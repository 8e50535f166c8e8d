"""``walrusmq consume``: print the records of topics."""

from __future__ import annotations

import asyncio
import contextlib
import sys
from collections.abc import AsyncIterator, Coroutine, Sequence
from typing import TYPE_CHECKING, Any

import click

from walrusmq.cli import FAILED
from walrusmq.cli.bootstrap import bootstrap_option
from walrusmq.cli.commands import Failed, Option, command
from walrusmq.cli.moments import EXAMPLES as MOMENTS
from walrusmq.cli.moments import parse_moment
from walrusmq.cli.record_lines import FIELDS, Line, formatted, json_line, shown_line, value_line
from walrusmq.cli.topics import existing

if TYPE_CHECKING:
    from datetime import datetime

    from walrusmq.client import Admin, Consumer, Record, TopicPartition

LEADER_CHECK_S = 0.5
BEGIN, OUTPUT = "Where to begin", "What to print"
EXAMPLES = """
    walrusmq consume orders                          # all records, then stop
    walrusmq consume orders --follow --since 10m     # the last ten minutes, then new records
    walrusmq consume orders --group billing -f       # resume from the group's committed offsets
    walrusmq consume orders --json | jq .value
    walrusmq consume orders --format '{offset} {key}={value}'
"""


def _since(_: click.Context, __: click.Parameter, text: str | None) -> datetime | None:
    try:
        return None if text is None else parse_moment(text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None


def _line(ctx: click.Context, _: click.Parameter, template: str | None) -> Line | None:
    try:
        return None if template is None else formatted(template)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None


@command("consume", examples=EXAMPLES)
@click.argument("topics", metavar="TOPIC...", nargs=-1, required=True)
@click.option("-f", "--follow", is_flag=True, help="Keep printing new records until Ctrl-C.")
@click.option("-n", "--max", "most", type=click.IntRange(1), metavar="N", help="Stop after N records.")
@click.option("-g", "--group", help="Read as a member of this consumer group, and commit what was printed.")
@click.option("--since", cls=Option, section=BEGIN, callback=_since, metavar="TIME", help=f"Such as {MOMENTS}.")
@click.option(
    "--last", cls=Option, section=BEGIN, type=click.IntRange(0), metavar="N", help="The last N per partition."
)
@click.option(
    "--offset", cls=Option, section=BEGIN, type=click.IntRange(0), metavar="N", help="This offset in each partition."
)
@click.option("-p", "--partition", cls=Option, section=BEGIN, type=int, metavar="N", help="Read only this partition.")
@click.option("--json", "line", cls=Option, section=OUTPUT, flag_value=json_line, help="One JSON object per line.")
@click.option(
    "--format",
    "template",
    cls=Option,
    section=OUTPUT,
    callback=_line,
    help=f"A template. Put fields in braces: {', '.join(FIELDS)}.",
)
@bootstrap_option
async def consume(
    topics: tuple[str, ...],
    follow: bool,
    most: int | None,
    group: str | None,
    since: datetime | None,
    last: int | None,
    offset: int | None,
    partition: int | None,
    line: Line | None,
    template: Line | None,
    bootstrap: str,
) -> int:
    """Print the records of topics.

    A terminal gets partition, offset, key, value and headers. A pipe gets the values.
    """
    from walrusmq.client import Admin, Consumer
    from walrusmq.client.assignors import ASSIGNORS

    if group is not None and (partition is not None or last is not None or offset is not None or since is not None):
        raise click.UsageError("a group resumes from its committed offsets: `walrusmq groups reset` moves them")
    line = template or line or usual_line()
    # A member offers every assignor, so that one matches those of the other members.
    how: dict[str, Any] = {} if group is None else {"group": group, "assignors": tuple(ASSIGNORS)}
    subscribed = () if group is None else topics
    async with Admin(bootstrap) as admin:
        partitions = Partitions(admin, topics, partition, last, offset)
        await partitions.refresh()
        if group is not None and partitions.offline and not follow:
            raise Failed("a group can't skip partitions: read the others without --group, or wait with --follow")
        async with Consumer(bootstrap, *subscribed, auto_offset_reset=since or "earliest", **how) as consumer:
            try:
                if group is None:
                    await partitions.assign(consumer)
                async with _running(_print(consumer, line, follow, most)) as printing:
                    while follow and group is None and partitions.offline and await _still_runs(printing):
                        await partitions.refresh()
                        await partitions.assign(consumer)
                    await printing
            except asyncio.CancelledError:  # Ctrl-C is the normal way to stop: commit what was printed
                if (task := asyncio.current_task()) is not None:
                    task.uncancel()
    return FAILED if partitions.offline and group is None and not follow else 0


def usual_line() -> Line:
    """The default output format."""
    return shown_line if sys.stdout.isatty() else value_line


class Partitions:
    """The partitions to read. One whose leader is down doesn't hold up the others."""

    def __init__(
        self, admin: Admin, topics: Sequence[str], number: int | None, last: int | None, offset: int | None
    ) -> None:
        self._admin, self._topics, self._number = admin, topics, number
        self._last, self._offset = last, offset
        self._online: set[TopicPartition] = set()
        self.offline: set[TopicPartition] = set()

    async def refresh(self) -> None:
        """Look up the leaders, and report those that are down. Raises Failed for an unknown topic or partition."""
        from walrusmq.client import TopicPartition

        leaders = {
            TopicPartition(topic, each.partition): each.leader
            for topic in self._topics
            for each in (await existing(self._admin, topic)).partitions
            if self._number in (None, each.partition)
        }
        if not leaders:
            raise Failed(f"there is no partition {self._number}: `walrusmq topics describe` shows them")
        offline = {where for where, leader in leaders.items() if leader < 0}
        if names := ", ".join(map(str, sorted(offline - self.offline))):
            click.echo(f"walrusmq consume: can't read {names}: the leader is down (see `walrusmq nodes`)", err=True)
        self._online, self.offline = leaders.keys() - offline, offline

    async def assign(self, consumer: Consumer) -> None:
        """Start reading the online partitions. A leader that has just died is still listed, so keep checking."""
        while new := self._online - consumer.assignment():
            async with _running(self._add(consumer, new)) as adding:
                while new <= self._online and await _still_runs(adding):
                    await self.refresh()
                if adding.done():
                    adding.result()

    async def _add(self, consumer: Consumer, new: set[TopicPartition]) -> None:
        ends: dict[TopicPartition, int] = {}
        if self._last is not None:
            for topic in {where.topic for where in new}:
                numbers = [where.partition for where in new if where.topic == topic]
                ends |= await self._admin.find_offsets(topic, partitions=numbers)
        await consumer.assign(consumer.assignment() | new)
        for where in new:
            if self._offset is not None:
                consumer.seek(where, self._offset)
            if self._last is not None:
                consumer.seek(where, max(consumer.position(where) or 0, ends[where] - self._last))


@contextlib.asynccontextmanager
async def _running(work: Coroutine[Any, Any, None]) -> AsyncIterator[asyncio.Task[None]]:
    """Run a task that ends with the block."""
    task = asyncio.create_task(work)
    try:
        yield task
    finally:
        task.cancel()
        await asyncio.wait([task])


async def _still_runs(task: asyncio.Task[None]) -> bool:
    await asyncio.wait([task], timeout=LEADER_CHECK_S)
    return not task.done()


async def _print(consumer: Consumer, line: Line, follow: bool, most: int | None) -> None:
    out, left = sys.stdout.buffer, most
    is_watched = follow or out.isatty()
    async for records in _batches(consumer, follow, one_by_one=most is not None):
        for record in records:
            out.write(line(record) + b"\n")
        if is_watched:
            out.flush()
        if left is not None and (left := left - len(records)) <= 0:
            return


async def _batches(consumer: Consumer, follow: bool, *, one_by_one: bool) -> AsyncIterator[Sequence[Record]]:
    if follow:
        async for records in consumer.batches(1 if one_by_one else None):
            yield records
    else:
        async for record in consumer.read(until="end"):
            yield (record,)
