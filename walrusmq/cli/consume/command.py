"""``walrusmq consume``: print the records of topics."""

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Coroutine, Sequence
from typing import TYPE_CHECKING, Any

import click

from walrusmq.cli import FAILED
from walrusmq.cli.connecting.bootstrap import destructive_bootstrap_option
from walrusmq.cli.connecting.registries import has_registry_options, needed_registry, registry_options
from walrusmq.cli.consume.options import ConsumeOptions, Start
from walrusmq.cli.consume.pipe_pace import PipePace
from walrusmq.cli.consume.progress import ConsumeProgress
from walrusmq.cli.consume.record_lines import FIELDS, Line, formatted, json_line, visible
from walrusmq.cli.consume.record_output import LEAVING_READER_S, Printer, is_terminal, usual_line
from walrusmq.cli.consume.share_worker import consume_shared
from walrusmq.cli.consume.time_window import TimeWindow
from walrusmq.cli.output.progress import BAR
from walrusmq.cli.parsing.commands import Failed, Option, command, listed, rare_option, report, tell
from walrusmq.cli.parsing.moments import END_WORDS, FIRST_WORDS, parse_moment
from walrusmq.cli.parsing.moments import EXAMPLES as MOMENTS
from walrusmq.cli.records.record_schemas import DecodingLine
from walrusmq.cli.topics.command import existing
from walrusmq.client.servers import Servers
from walrusmq.findings import wording
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.timing import clocks

if TYPE_CHECKING:
    from datetime import datetime

    from walrusmq.cli.consume.record_filter import RecordFilter
    from walrusmq.client import Admin, Consumer, Record, TopicPartition
    from walrusmq.client.admin.admin import Segment

CHECK_INTERVAL_S = 0.5
"""How often to check for changed leaders, a closed output pipe, and offsets that are due to be committed."""
COMMIT_INTERVAL_S = 5.0
STUCK_AFTER_S = 2.0
"""If a partition makes no progress for this long, check whether the nodes that hold its next record are up."""
STORE_WAIT_S = 25.0
"""Records in the object store are skipped only after this long without progress. It is below the consumer's timeout."""
STORE_IS_LATE = "the object store is slow, or can't be read (see `walrusmq doctor`)"
NEW_PARTITIONS_S = 5.0
"""With --follow: how often to look for partitions that were added."""
UNREACHABLE_TIMEOUT_MS = 30_000
"""Without --follow: how long the command waits for unreachable brokers."""
MAX_EXAMPLE_BYTES = 40
"""How much of a key a message shows."""
MAX_OFFSET = 2**63 - 1
BEGIN = "Where to begin"
OUTPUT = "What to print"
DETAILS = """
--key and --header match exactly, and `--header NAME` matches any value. --find searches as the overview page does. All
three fetch every record. Neither they nor --until work with a group.

Times are local by default. Timestamps may be out of order, so --until reads each partition to its end. With --in-order,
it stops at the first newer record. --last counts back from that record.

With a group, only the lines that a pipe's reader has taken are committed. If it reads nothing for a minute after the
last record, the command exits with 1. So it does if the reader stands still for an hour, unless you pass --follow. It
writes about a second's work ahead of the reader, and a rebalance waits up to a minute for those lines.

If some records are unavailable, the command prints the rest and exits with 1. With --follow or --group, it never skips
records.

A record that can't be decoded is printed as raw bytes. Finding the cluster's own registry needs describe-configs on the
cluster. Your Kafka login is used there, but a SCRAM password is sent only over TLS. The same holds for produce.
"""
EXAMPLES = """
    walrusmq consume orders                          # all records, then stop
    walrusmq consume orders --follow --since 10m     # the last ten minutes, then new records
    walrusmq consume orders --since 9:00 --until 9:05 --key ada
    walrusmq consume orders --find INV-1042          # search keys, values and headers
    walrusmq consume orders --group billing -f       # resume from the group's committed offsets
    walrusmq consume jobs --share-group workers -f   # take records as from a queue
    walrusmq consume orders --json | jq .value
    walrusmq consume orders --format '{offset} {key}={value}'
"""


def _group(context: click.Context, option: click.Parameter, name: str | None) -> str | None:
    try:
        (name or "").encode()
    except UnicodeEncodeError:
        raise click.BadParameter("a group's id must be valid UTF-8") from None
    return name


def _headers(_: click.Context, __: click.Parameter, texts: Sequence[str]) -> tuple[tuple[str, bytes | None], ...]:
    parts = [text.partition("=") for text in texts]
    if not all(name for name, _, _ in parts):
        raise click.BadParameter("a header needs a name, as in source=web")
    return tuple((name, os.fsencode(value) if has_value else None) for name, has_value, value in parts)


def _since(_: click.Context, __: click.Parameter, text: str | None) -> datetime | None:
    try:
        return None if text is None else parse_moment(text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None


def _start(_: click.Context, __: click.Parameter, text: str | None) -> Start | None:
    if text is None:
        return None
    if (word := text.strip().lower()) in FIRST_WORDS + END_WORDS:
        return Start() if word in FIRST_WORDS else Start(last=0)
    with contextlib.suppress(ValueError):
        if abs(number := int(text)) <= MAX_OFFSET:
            return Start(offset=number) if number >= 0 else Start(last=-number)
    raise click.BadParameter(f"{text!r} isn't an offset, beginning or end: for a time, use --since")


def _line(ctx: click.Context, _: click.Parameter, template: str | None) -> Line | None:
    try:
        return None if template is None else formatted(template, is_for_terminal=is_terminal())
    except ValueError as error:
        raise click.BadParameter(str(error)) from None


def _check_rack(_: click.Context, __: click.Parameter, rack: str | None) -> str | None:
    if rack is None:
        return None

    from walrusmq.client.metadata import check_rack

    try:
        return check_rack(rack)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None


@command("consume", examples=EXAMPLES, details=DETAILS)
@click.argument("topics", metavar="TOPIC...", nargs=-1, required=True)
@click.option("-f", "--follow", is_flag=True, help="Keep printing new records until Ctrl-C.")
@click.option("-n", "--max", "most", type=click.IntRange(1), metavar="N", help="Stop after N records.")
@click.option(
    "-g", "--group", callback=_group, help="Read as a member of this consumer group, and commit what was printed."
)
@click.option(
    "--share-group",
    metavar="GROUP",
    callback=_group,
    help="Read as a member of this share group, and acknowledge the printed records.",
)
@rare_option("--rack", callback=_check_rack, metavar="NAME", help="Read from the replicas in this rack or zone.")
@rare_option(
    "--from-beginning",
    section=BEGIN,
    is_flag=True,
    help="Start at the oldest record. This is the default, except for a new share group on Apache Kafka.",
)
@click.option(
    "--since", cls=Option, section=BEGIN, callback=_since, metavar="TIME", help=f"Start at a time, such as {MOMENTS}."
)
@click.option(
    "--last",
    cls=Option,
    section=BEGIN,
    type=click.IntRange(0),
    metavar="N",
    help="Start N records before the end of each partition.",
)
@click.option(
    "-o",
    "--offset",
    "start",
    cls=Option,
    section=BEGIN,
    callback=_start,
    metavar="N",
    help="Start at this offset in each partition, or at `beginning` or `end`.",
)
@click.option(
    "-p",
    "--partition",
    "partitions",
    cls=Option,
    section=BEGIN,
    type=int,
    multiple=True,
    metavar="N",
    help="Read only this partition. May be repeated.",
)
@click.option(
    "--until",
    cls=Option,
    section=OUTPUT,
    callback=_since,
    metavar="TIME",
    help="Print only the records before this time.",
)
@rare_option("--in-order", section=OUTPUT, is_flag=True, help="For --until: stop at the first newer record.")
@click.option(
    "--find",
    cls=Option,
    section=OUTPUT,
    metavar="TEXT",
    help="Print only the records with this text in their key, value or headers, in any case.",
)
@click.option(
    "-k",
    "--key",
    "keys",
    cls=Option,
    section=OUTPUT,
    multiple=True,
    help="Print only the records with this key, as it is printed. May be repeated.",
)
@rare_option(
    "-H",
    "--header",
    "headers",
    section=OUTPUT,
    multiple=True,
    callback=_headers,
    metavar="NAME[=VALUE]",
    help="Print only the records with this header. If repeated, all must match.",
)
@rare_option(
    "--uncommitted",
    section=OUTPUT,
    is_flag=True,
    help="Also print the records of open and aborted transactions.",
)
@click.option(
    "--json",
    "line",
    cls=Option,
    section=OUTPUT,
    flag_value=json_line,
    type=click.UNPROCESSED,
    help="One JSON object per line.",
)
@click.option(
    "--format",
    "template",
    cls=Option,
    section=OUTPUT,
    callback=_line,
    help=f"A template. Put fields in braces: {', '.join(FIELDS)}. kcat's %k and %s work too.",
)
@rare_option(
    "--decode/--raw",
    section=OUTPUT,
    default=None,
    help="Decode records that name a schema. This is the default if the cluster has a registry and --json is off.",
)
@registry_options("the cluster's own, but --decode prefers SCHEMA_REGISTRY_URL")
@destructive_bootstrap_option
async def consume(bootstrap: Servers, **given: Any) -> int:
    """Print the records of topics.

    On a terminal, it prints each record's partition, offset, key, value and headers. In a pipe, it prints only values.
    """
    options = ConsumeOptions(**given)
    options.check()
    line = await _choose_line(options, bootstrap)

    if options.share_group is None:
        return await _consume_partitions(options, bootstrap, line)

    return await consume_shared(
        bootstrap,
        options.topics,
        options.share_group,
        line,
        most=options.most,
        follows=options.follow,
        from_beginning=options.from_beginning,
        unreachable_timeout_ms=UNREACHABLE_TIMEOUT_MS,
    )


async def _choose_line(options: ConsumeOptions, bootstrap: Servers) -> Line:
    line = options.template or options.line or usual_line()
    if options.decode is False:
        return line
    if options.decode or has_registry_options():
        return DecodingLine(line, bootstrap, await needed_registry(bootstrap))
    return line if line is json_line else DecodingLine(line, bootstrap, None)


async def _make_filter(options: ConsumeOptions, bootstrap: Servers, line: Line) -> RecordFilter:
    from walrusmq.cli.consume.record_filter import RecordFilter

    decoder = line if isinstance(line, DecodingLine) else DecodingLine(line, bootstrap, None)
    decodes = options.decode is not False and await decoder.may_decode()
    return RecordFilter(options.keys, options.headers, decoder if decodes else None, options.find)


def _consumer_settings(options: ConsumeOptions) -> dict[str, Any]:
    settings: dict[str, Any] = {
        "auto_offset_reset": options.since or "earliest",
        "isolation_level": options.isolation,
        "rack": options.rack,
    }
    if options.group is not None:  # a member offers every assignor, so that one matches those of the other members
        settings["assignors"] = ("cooperative-sticky", "sticky", "range", "roundrobin")
    if not options.follow:
        settings["unreachable_timeout_ms"] = UNREACHABLE_TIMEOUT_MS
    return settings


async def _consume_partitions(options: ConsumeOptions, bootstrap: Servers, line: Line) -> int:
    from walrusmq.client import Admin

    group = options.group
    printer = Printer(line, group)
    subscribed = () if group is None else options.topics

    async with Admin(bootstrap) as admin:
        partitions = Partitions(admin, options)
        await partitions.refresh()
        if group is not None and partitions.offline and not options.follow:
            raise Failed("a group can't skip partitions: read the others without --group, or wait with --follow")
        if group is not None and options.from_beginning:
            await _warn_if_resuming(admin, group, options.topics)

        wanted = await _make_filter(options, bootstrap, line) if options.is_filtered else None
        reading = None
        try:
            async with printer.consuming(bootstrap, *subscribed, **_consumer_settings(options)) as consumer:
                reading = ConsumeRun(consumer, printer, partitions, options)
                await reading.run(options.most, wanted)
        except BrokenPipeError:
            if reading is not None and reading.is_stopped:  # Ctrl-C has ended the reader too
                tell(f"The pipe's reader has stopped too, so group {group} gets its latest records again.", err=True)
                return 0
            if group is not None and printer.output.written_bytes:
                advice = ": --max N takes only some" if options.most is None else ""
                report(Failed(f"the pipe closed early, so group {group} gets records again{advice}"))
            raise

        if options.follow:
            return 0
        if not (options.uncommitted or partitions.is_incomplete) and options.most is None and options.until is None:
            await partitions.report_held_back(reading.ends)

    if wanted is not None:
        _explain_matches(wanted, options.beginning.last)
    return FAILED if partitions.is_incomplete else 0


async def _warn_if_resuming(admin: Admin, group: str, topics: Sequence[str]) -> None:
    from walrusmq.client import ClientError

    # The consumer asks for the same offsets, and reports a failure or waits for its end.
    with contextlib.suppress(ClientError, TimeoutError):
        async with asyncio.timeout(STUCK_AFTER_S):
            offsets = await admin.group_offsets(group)

        if any(offset and where.topic in topics for where, offset in offsets.items()):
            reset = wording.command("groups reset", group, "--to", "earliest")
            tell(f"--from-beginning has no effect where the group has offsets: {reset} moves them.", err=True)


def _explain_matches(wanted: RecordFilter, last: int | None) -> None:
    """Say why a filter may have found less than the user expects."""
    if last and wanted.matched < last:
        searched = f"the last {counted(last, 'record')} of each partition"
        tell(f"The search covered only {searched}. To search all, leave out --last.", err=True)

    if not wanted.matched and wanted.binary_key is not None:
        example = visible(wanted.binary_key[:MAX_EXAMPLE_BYTES])
        advice = "Give such a key in that form, or add --schema-registry if it has a schema"
        tell(f"No key matches. Some aren't text, such as {example}. {advice}.", err=True)
    elif not wanted.matched and wanted.is_key_json:
        tell("No record matches. Spaces count in a key without a schema: --find ignores them.", err=True)


class Partitions:
    """The partitions to read. An unavailable partition is reported, and doesn't block the rest."""

    def __init__(self, admin: Admin, options: ConsumeOptions) -> None:
        self._isolation = options.isolation
        self._until = options.until
        self._admin = admin
        self._topics = options.topics
        self._numbers = set(options.partitions)
        self._is_in_order = options.in_order
        self._start = options.beginning

        self.window = None if options.until is None else TimeWindow(options.since, options.until)

        self._ids: dict[str, bytes] = {}
        self._online: set[TopicPartition] = set()
        self._original: set[TopicPartition] = set()
        """The partitions at the command's start. Those that are added later are read from their first record."""
        self.offline: set[TopicPartition] = set()
        self._reported: set[tuple[TopicPartition, int]] = set()
        """The unreadable segments that have been reported, as pairs of partition and segment number."""
        self.counted_from: dict[TopicPartition, int] = {}
        """The end offsets that --last and --until have fixed."""

    @property
    def is_incomplete(self) -> bool:
        """Whether any records were reported as unreadable."""
        return bool(self.offline or self._reported)

    async def refresh(self) -> None:
        """Look up the leaders, and report the partitions whose leader is down.

        Raises Failed for an unknown topic or partition.
        """
        from walrusmq.client import TopicPartition

        topics = [await existing(self._admin, name) for name in self._topics]
        self._ids = {topic.name: topic.topic_id for topic in topics}
        leaders = {
            TopicPartition(topic.name, partition.partition): partition.leader
            for topic in topics
            for partition in topic.partitions
            if not self._numbers or partition.partition in self._numbers
        }
        if missing := self._numbers - {where.partition for where in leaders}:
            describe = wording.command("topics describe", topics[0].name)
            raise Failed(f"there is no partition {listed(missing)}: {describe} shows them")
        if not self._original and (lacking := set(self._ids) - {where.topic for where in leaders}):
            numbers = listed(self._numbers)
            tell(f"There is no partition {numbers} in {listed(lacking)}, so nothing is read there.", err=True)

        offline = {where for where, leader in leaders.items() if leader < 0}
        if names := ", ".join(map(str, sorted(offline - self.offline))):
            report(Failed(f"can't read {names}: the leader is down (see `walrusmq nodes`)"))
        self._online = leaders.keys() - offline
        self.offline = offline
        self._original = self._original or set(leaders)

    async def assign_added(self, consumer: Consumer) -> None:
        """Start reading the partitions that the topics have gained."""
        from walrusmq.client import ClientError

        # The consumer reports outages itself, and waits for a deleted topic to come back.
        with contextlib.suppress(ClientError, Failed):
            await self.refresh()
            await self.assign(consumer)

    async def check_not_deleted(self) -> None:
        """Raise Failed if a topic has been deleted since `refresh`, even if it was created again."""
        for name, topic_id in self._ids.items():
            if (await existing(self._admin, name)).topic_id != topic_id:
                raise Failed(f"topic {name} was deleted before all of its records were read")

    async def assign(self, consumer: Consumer) -> None:
        """Start reading the online partitions. A leader that has just died is still listed, so keep checking."""
        while new := self._online - consumer.assignment():
            async with _run_during_block(self._add(consumer, new)) as adding:
                while new <= self._online and await _still_runs(adding):
                    await self.refresh()
                if adding.done():
                    adding.result()

    async def _add(self, consumer: Consumer, new: set[TopicPartition]) -> None:
        offset, last = self._start
        ends = await consumer.end_offsets(new)  # this also waits for a leader that has just died
        old = consumer.assignment()
        if offset is not None and not old and offset > (end := max(ends.values())):
            raise Failed(f"there is no offset {offset}: the end is at offset {end}")

        stops = ends
        if self.window is not None:
            self.window.first_too_new |= await self._find_too_new(new)
            ends = {where: min(self.window.first_too_new[where], end) for where, end in ends.items()}
        if last is not None or self.window is not None:
            self.counted_from |= ends if self._is_in_order else stops

        await consumer.assign(old | new)
        if self._start == Start():
            return

        spans = {where: (consumer.position(where) or 0, end) for where, end in ends.items() if where in self._original}
        latest = {} if last is None else await self._admin.find_last(spans, last, isolation_level=self._isolation)
        for where, (first, _) in spans.items():
            if offset is not None and offset < first:
                click.echo(f"{where} begins at offset {first}, not {offset}.", err=True)
            consumer.seek(where, max(first, min(offset or 0, stops[where]), latest.get(where, 0)))

    async def _find_too_new(self, partitions: set[TopicPartition]) -> dict[TopicPartition, int]:
        """With --until: the offset of each partition's first record from that time on."""
        found: dict[TopicPartition, int] = {}
        if self._until is not None:
            for topic in {where.topic for where in partitions}:
                numbers = [where.partition for where in partitions if where.topic == topic]
                found |= await self._admin.find_offsets(topic, self._until, partitions=numbers)
        return found

    async def report_held_back(self, ends: dict[TopicPartition, int]) -> None:
        """Report the partitions whose last records weren't printed because a transaction is still open."""
        from walrusmq.client import ClientError

        held: list[TopicPartition] = []
        # All records are printed by now, so a leader that has died since mustn't delay the command or fail it.
        with contextlib.suppress(ClientError, TimeoutError):
            async with asyncio.timeout(STUCK_AFTER_S):
                for topic in {where.topic for where in ends}:
                    numbers = [where.partition for where in ends if where.topic == topic]
                    found = await self._admin.find_offsets(topic, partitions=numbers)
                    if later := [where.partition for where, end in found.items() if end > ends[where]]:
                        stable = await self._admin.find_offsets(
                            topic, partitions=later, isolation_level="read_committed"
                        )
                        held += [where for where, end in stable.items() if end == ends[where]]
        if names := ", ".join(map(str, sorted(held))):
            tell(f"An open transaction holds back records of {names}: see `walrusmq transactions list`.", err=True)

    async def unreadable(
        self, positions: dict[TopicPartition, int], *, is_store_late: bool
    ) -> dict[TopicPartition, int]:
        """Report the partitions whose next record no live node has. Returns where those records end.

        Records in the object store count only if ``is_store_late``.
        """
        from walrusmq.client import TopicPartition
        from walrusmq.client.admin.offset_queries import find_storage

        alive = {node.node_id for node in (await self._admin.describe_cluster()).nodes}
        ends = {}
        for topic in {where.topic for where in positions}:
            for segment, is_stored in await find_storage(self._admin, topic):
                where = TopicPartition(topic, segment.partition)
                end = segment.end_offset
                if end is None or not segment.first_offset <= positions.get(where, -1) < end:
                    continue

                may_be_downloading = is_stored or not segment.nodes
                if alive.isdisjoint(segment.nodes) and (is_store_late or not may_be_downloading):
                    why = STORE_IS_LATE if may_be_downloading else _nodes_are_down(segment)
                    self._report(where, positions[where], end, segment, why)
                    ends[where] = end

        return ends

    def _report(self, where: TopicPartition, first: int, end: int, segment: Segment, why: str) -> None:
        if (where, segment.number) not in self._reported:
            self._reported.add((where, segment.number))
            offsets = f"offset {first}" if end == first + 1 else f"offsets {first} to {end - 1}"
            report(Failed(f"can't read {offsets} of {where}: {why}"))


def _nodes_are_down(segment: Segment) -> str:
    nodes = " and ".join(f"node {node}" for node in segment.nodes)
    verb = "is" if len(segment.nodes) == 1 else "are"
    return f"{nodes} {verb} down (see `walrusmq nodes`)"


class ConsumeRun:
    """One run of the command. One task prints records, and a second task watches the leaders and commits offsets."""

    def __init__(self, consumer: Consumer, printer: Printer, partitions: Partitions, options: ConsumeOptions) -> None:
        self._consumer = consumer
        self.is_stopped = False
        """Whether a signal has ended the following."""
        self._printer = printer
        self._partitions = partitions
        self._follows = options.follow
        self._group = options.group
        self._is_in_group = options.group is not None
        self._pace = PipePace() if options.group is not None and printer.output.is_pipe else None
        """A group's records stay with this member until the pipe's reader has them, so it takes only a few."""
        self._lines_ahead = 0
        """How many lines were written since the pipe was last seen empty."""
        self._window = partitions.window
        self._ends: dict[TopicPartition, int] = {}
        """Without --follow: the offset at which reading stops in each partition."""
        self._positions: dict[TopicPartition, int] = {}
        """The positions at the last check for partitions that are stuck."""
        self._advanced_s = clocks.steady_s()
        """When a check last found that any partition had moved, or that the output was busy."""

    @property
    def ends(self) -> dict[TopicPartition, int]:
        """Without --follow: where the reading of each partition stops."""
        return self._ends

    async def run(self, maximum: int | None, wanted: RecordFilter | None = None) -> None:
        """Print up to this many records, of those that are ``wanted``."""
        if wanted is not None:
            self._consumer._begin_read().fetcher.sieve = lambda _where, _header, body: wanted.may_be_in(body)

        try:
            if not self._is_in_group:
                await self._partitions.assign(self._consumer)
            if not self._follows:
                ends = await self._consumer.end_offsets(self._consumer.assignment())
                self._ends = ends | self._partitions.counted_from

            async with (
                _run_during_block(self._print(maximum, wanted)) as printing,
                _run_during_block(self._monitor()) as monitoring,
            ):
                done, _ = await asyncio.wait([printing, monitoring], return_when=asyncio.FIRST_COMPLETED)
                BAR.hide()
                for task in done:
                    task.result()
        except asyncio.CancelledError:
            if not self._follows:
                raise
            if (current := asyncio.current_task()) is not None:  # a signal is the normal way to stop following
                current.uncancel()
            self.is_stopped = True
            return

        await self._printer.finish()
        if self._is_in_group and maximum is None and self._printer.output.written_bytes:
            self._printer.output.check_reader(LEAVING_READER_S)

    async def _print(self, left: int | None, wanted: RecordFilter | None) -> None:
        most = left if wanted is None and self._window is None else None
        batches = self._forever(most) if self._follows else self._until_end(most)
        progress = ConsumeProgress(self._consumer, self._ends, is_search=wanted is not None)
        async for found in batches:
            records = found if self._window is None else self._window.pick(found)
            if wanted is not None:
                records = await wanted.pick(records)

            records = records[:left]
            progress.count(read=len(found), printed=len(records))
            await self._hand_over(records)

            if left is not None:
                left -= len(records)
                if left <= 0:
                    return

    async def _hand_over(self, records: list[Record]) -> None:
        """Print records, and wait for the reader once the pipe has its share. That may take several partitions."""
        output = self._printer.output
        if self._pace is None or self._group is None:
            await self._printer.print(records)
            return

        began_s = clocks.steady_s()
        if not output.is_writing:
            self._lines_ahead = 0
        await self._printer.print(records)

        self._lines_ahead += len(records)
        if self._lines_ahead >= self._pace.lines:
            await output.drain(self._group, follows=self._follows)
            self._pace.note(self._lines_ahead, clocks.steady_s() - began_s)
            self._lines_ahead = 0

    async def _read(self, left: int | None) -> list[Record]:
        """The next records of one partition, or none after a moment."""
        most = left
        if self._pace is not None:
            room = self._pace.lines - self._lines_ahead
            most = min(left or room, room)
        found = await self._consumer.getmany(timeout_ms=CHECK_INTERVAL_S * 1000, max_records=most)
        (records,) = found.values() or ([],)
        return records

    async def _forever(self, left: int | None) -> AsyncIterator[list[Record]]:
        while True:
            if records := await self._read(left):
                yield records
                left = None if left is None else left - len(records)

    async def _until_end(self, left: int | None) -> AsyncIterator[list[Record]]:
        """Yield the records up to the end offsets.

        This uses the faster ``getmany`` while records keep arriving, and then ``read``, which handles rebalances and
        deleted records.
        """
        from walrusmq.client import TopicPartition

        consumer = self._consumer
        while self._has_more():
            if not (records := await self._read(left)):
                break
            where = TopicPartition(records[0].topic, records[0].partition)
            if records[-1].offset >= (end := self._ends.get(where, 0)):
                requested = [record for record in records if record.offset < end]
                consumer.seek(where, records[len(requested)].offset)
                consumer.pause(where)
                records = requested
            yield records
            left = None if left is None else left - len(records)
        if self._has_more():
            async for record in consumer.read(until="end"):
                where = TopicPartition(record.topic, record.partition)
                if record.offset < self._partitions.counted_from.get(where, MAX_OFFSET):
                    yield [record]
            await self._partitions.check_not_deleted()

    def _has_more(self) -> bool:
        """Whether a partition may have records left.

        An unassigned partition counts, since a rebalance may give it back to this consumer.
        """
        assigned = self._consumer.assignment()
        return any(
            where not in assigned or (position := self._consumer.position(where)) is None or position < end
            for where, end in self._ends.items()
        )

    async def _monitor(self) -> None:
        from walrusmq.client import ClientError

        loop = asyncio.get_running_loop()
        committed_at = checked_at = listed_at = loop.time()
        can_check = True
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            self._printer.output.check_reader()
            if loop.time() - committed_at >= COMMIT_INTERVAL_S:
                await self._printer.commit()
                committed_at = loop.time()
            if self._follows and not self._is_in_group and self._partitions.offline:
                await self._partitions.refresh()
                await self._partitions.assign(self._consumer)
            if self._follows and not self._is_in_group and loop.time() - listed_at >= NEW_PARTITIONS_S:
                await self._partitions.assign_added(self._consumer)
                listed_at = loop.time()
            if can_check and loop.time() - checked_at >= STUCK_AFTER_S:
                try:
                    await self._check_stuck()
                except ClientError as error:
                    # Stop checking if the broker doesn't support the request. The consumer reports outages itself.
                    can_check = error.is_retriable
                checked_at = loop.time()

    async def _check_stuck(self) -> None:
        """Report unreadable records. Without --follow they are skipped, but never in a consumer group."""
        consumer = self._consumer
        before = self._positions
        self._positions = {where: at for where in consumer.assignment() if (at := consumer.position(where)) is not None}
        if self._positions != before or self._printer.output.is_writing:
            self._advanced_s = clocks.steady_s()

        stuck = {where: at for where, at in self._positions.items() if before.get(where, at) == at}
        if not self._follows:
            stuck = {where: at for where, at in stuck.items() if at < self._ends.get(where, 0)}
        if not stuck or self._printer.output.is_writing:
            return

        is_store_late = self._follows or clocks.steady_s() - self._advanced_s >= STORE_WAIT_S
        unreadable = await self._partitions.unreadable(stuck, is_store_late=is_store_late)
        for where, end in unreadable.items():
            if self._follows or where not in consumer.assignment() or consumer.position(where) != stuck[where]:
                continue
            if self._is_in_group:
                self._ends.pop(where, None)
                consumer.pause(where)
            else:
                consumer.seek(where, end)
                self._positions[where] = end


@contextlib.asynccontextmanager
async def _run_during_block(work: Coroutine[Any, Any, None]) -> AsyncIterator[asyncio.Task[None]]:
    """Run a task that ends with the block."""
    task = asyncio.create_task(work)
    try:
        yield task
    finally:
        task.cancel()
        await asyncio.wait([task])
        if not task.cancelled():
            task.exception()  # retrieve the exception, or asyncio would log it


async def _still_runs(task: asyncio.Task[None]) -> bool:
    await asyncio.wait([task], timeout=CHECK_INTERVAL_S)
    return not task.done()
