"""``walrusmq groups skip``: get a group past one bad record, and lose none."""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum
from typing import TYPE_CHECKING

import click

from walrusmq.cli import FAILED
from walrusmq.cli.connecting.bootstrap import destructive_bootstrap_option
from walrusmq.cli.connecting.registries import has_registry_options, needed_registry, registry_options
from walrusmq.cli.consume.record_lines import json_line
from walrusmq.cli.groups.share_groups import SHARE
from walrusmq.cli.groups.stuck_partitions import Unread, find_stuck, find_unread, records_as_json, show_records
from walrusmq.cli.groups.watch import (
    Progress,
    find_group,
    progress_of,
    undone_text,
    wait_option,
    warn_if_given,
    warn_of_missing_offsets,
    watch,
)
from walrusmq.cli.output.explanations import explained
from walrusmq.cli.output.progress import BAR
from walrusmq.cli.parsing.commands import Failed, command, json_option, listed, tell
from walrusmq.cli.parsing.doubts import Doubts, yes_option
from walrusmq.cli.records.record_schemas import DecodingLine
from walrusmq.cli.records.record_spans import first_records, read_span
from walrusmq.client.errors import BrokerError, ClientError
from walrusmq.client.servers import Servers
from walrusmq.findings import wording
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.runtime.text.plurals import counted

if TYPE_CHECKING:
    from walrusmq.client import Admin, Consumer, Record, TopicPartition

WAIT_S = 30
"""Enough for a consumer to restart, join its group and commit."""
SHOWN_RECORDS = 10
MAX_SHOWN_RECORDS = 10_000
MAX_SHOWN_PARTITIONS = 50
GOOD_SUFFIX = ".good"
"""Good records get a topic of their own, so that ``redrive`` can send them back without the bad one."""
EXAMPLES = """
    walrusmq groups skip billing                                            # show the next records
    walrusmq groups skip billing --topic orders --partition 1 --offset 42   # skip this one
"""


class Outcome(Enum):
    """What a group does after a record was skipped. --json prints the value."""

    MOVES = "moves"
    CAUGHT_UP = "caught_up"
    UNMOVED = "unmoved"
    UNDONE = "undone"
    UNKNOWN = "unknown"


@command("skip", examples=EXAMPLES)
@click.argument("name", metavar="GROUP")
@click.option("-t", "--topic", metavar="TOPIC", help="Default: all of the group's topics.")
@click.option("-p", "--partition", type=click.IntRange(0), metavar="N", help="Default: all.")
@click.option("-o", "--offset", type=click.IntRange(0), metavar="N", help="Skip the record at this offset.")
@click.option(
    "--max",
    "most",
    type=click.IntRange(1, MAX_SHOWN_RECORDS),
    default=SHOWN_RECORDS,
    metavar="N",
    help=f"Show N records of each partition. Default: {SHOWN_RECORDS}.",
)
@click.option("--dead-letter", metavar="TOPIC", help="Where to keep the record. Default: dlq.orders for orders.")
@click.option("--uncommitted", is_flag=True, help="Also show and skip aborted records. They aren't kept.")
@wait_option(WAIT_S, "How long to wait for the group to move.")
@click.option("-n", "--dry-run", is_flag=True, help="Only show what would be skipped.")
@yes_option("Skip the record in spite of warnings.")
@json_option
@registry_options("the cluster's own")
@destructive_bootstrap_option
async def skip(
    name: str,
    topic: str | None,
    partition: int | None,
    offset: int | None,
    most: int,
    dead_letter: str | None,
    uncommitted: bool,
    wait_s: int,
    dry_run: bool,
    yes: bool,
    as_json: bool,
    bootstrap: Servers,
) -> int:
    """Skip a bad record, and keep it as a dead letter.

    Without --offset, this only shows the next records of the partitions in which the group doesn't move. With it, the
    group continues after that record. Records between its committed offset and that one are kept too, in a second
    topic whose name ends with .good. The consumers may keep running.
    """
    from walrusmq.client import Admin, Consumer

    if offset is None:
        warn_if_given("dead_letter", "--dead-letter has no effect without --offset.")
    else:
        warn_if_given("most", "--max has no effect with --offset.")

    registry = await needed_registry(bootstrap) if has_registry_options() else None
    consumer = Consumer(bootstrap, isolation_level="read_uncommitted" if uncommitted else "read_committed")

    async with Admin(bootstrap) as admin, consumer:
        await _check_group(admin, name)
        before = await progress_of(admin, name)
        run = Skip(
            bootstrap=bootstrap,
            admin=admin,
            consumer=consumer,
            decoder=DecodingLine(json_line, bootstrap, registry),
            group=name,
            before=before,
            unread=await find_unread(admin, before, topic, partition),
            doubts=Doubts(yes=yes),
            wait_s=wait_s,
            is_dry_run=dry_run,
            as_json=as_json,
        )

        if offset is None:
            await run.show_stuck(most)
            return 0
        return await run.skip(offset, dead_letter)


async def _check_group(admin: Admin, name: str) -> None:
    """A group that has never committed may be gone between two crashes. Its rebalances show that it is no typo."""
    group = await find_group(admin, name)
    if group is None and not await admin.list_rebalances(name):
        raise Failed(f"there is no group {name}: `walrusmq groups list` shows them")
    if group is not None and group.protocol == SHARE:
        raise Failed(f"{name} is a share group, which gives a record up by itself after share.delivery.count.limit")


@dataclass(slots=True)
class Skip:
    """One run of the command."""

    bootstrap: Servers
    admin: Admin
    consumer: Consumer
    decoder: DecodingLine
    group: str
    before: Progress
    unread: Mapping[TopicPartition, Unread]
    doubts: Doubts
    wait_s: int
    is_dry_run: bool
    as_json: bool

    async def show_stuck(self, most: int) -> None:
        """Print the next records of the partitions in which the group doesn't move."""
        stuck = await find_stuck(self.admin, self.group, self.before, self.unread, self.wait_s)
        if left_out := stuck[MAX_SHOWN_PARTITIONS:]:
            tell(f"Not shown: {listed(left_out)}. Choose one with --topic and --partition.", err=True)

        records: list[Record] = []
        with_more = []
        for where in stuck[:MAX_SHOWN_PARTITIONS]:
            found = await first_records(self.consumer, where, *self.unread[where], most=most + 1)
            records += found[:most]
            if found[most:]:
                with_more.append(where)

        BAR.hide()
        if self.as_json:
            result = {"group": self.group, "records": await records_as_json(self.decoder, records)}
            click.echo(json.dumps(result, indent=2))
        elif records:
            await show_records(self.decoder, records)

        if with_more:
            tell(f"More records follow in {listed(with_more)}: raise --max to see them.", err=True)
        tell(self._next_step(records), err=True)

    def _next_step(self, records: list[Record]) -> str:
        """One bad record stops all partitions of its consumer, and needn't be the first. So none is suggested."""
        if not records:
            return f"Group {self.group} isn't stuck: it moves, or has read all committed records."

        topic = records[0].topic if len({record.topic for record in records}) == 1 else "TOPIC"
        partition = records[0].partition if len({record.partition for record in records}) == 1 else "N"
        words = wording.command(
            "groups skip", self.group, "--topic", topic, "--partition", str(partition), "--offset", "N"
        )
        return f"Nothing was changed. The bad record needn't be the first. To skip it: {words}"

    async def skip(self, offset: int, dead_letter: str | None) -> int:
        """Keep the records up to ``offset``, and only then move the group past them. Returns the exit code."""
        where = self._partition_with(offset)
        topic = dead_letter or f"dlq.{where.topic}"
        if where.topic in (topic, topic + GOOD_SUFFIX):
            raise Failed(f"the group would read the letters in {where.topic}: choose another --dead-letter")

        records = await first_records(self.consumer, where, offset, offset + 1, most=1)
        if not records:
            raise Failed(f"{where} has no record at offset {offset}. For an aborted record, add --uncommitted")
        (shown,) = await records_as_json(self.decoder, records)
        is_live = await self._can_reset_live()

        await warn_of_missing_offsets(self.admin, self.before.assigned - {where, *self.before.offsets}, self.doubts)
        if not self.is_dry_run:
            self.doubts.settle("Skip the record anyway?")

        try:
            good = await self._keep(where, self.unread[where].start, offset, topic + GOOD_SUFFIX, "passed over")
            bad = await self._keep(where, offset, offset + 1, topic, "skipped")
        except ClientError as error:
            raise Failed(f"nothing was skipped, because the records can't be kept: {explained(error)}") from None

        if not self.is_dry_run:
            await self._check_unmoved(where, offset)
            await self.admin.reset_group(self.group, {where: offset + 1}, live=is_live)

        BAR.hide()
        if not self.as_json:
            await show_records(self.decoder, records)
            self._report(where, offset, topic, good=good, bad=bad)
        outcome = await self._confirm(where, offset + 1)

        if self.as_json:
            result = {
                "group": self.group,
                "dry_run": self.is_dry_run,
                "skipped": shown,
                "dead_letter_topic": topic if bad else None,
                "good_records": good,
                "good_records_topic": topic + GOOD_SUFFIX if good else None,
                "outcome": outcome.value,
            }
            click.echo(json.dumps(result, indent=2))
        return FAILED if outcome is Outcome.UNDONE else 0

    def _partition_with(self, offset: int) -> TopicPartition:
        """The user must name it. With a guess, a repeated command would skip the same offset of another partition."""
        if len(self.unread) > 1:
            raise Failed(f"the group reads {listed(self.unread)}: choose one with --topic and --partition")

        ((where, unread),) = self.unread.items()
        if offset < unread.start:
            raise Failed(f"group {self.group} is already past offset {offset} of {where}: its next is {unread.start}")
        if offset >= unread.end:
            raise Failed(f"{where} has no offset {offset}: its committed records end before {unread.end}")

        topics = {known.topic for known in (*self.before.offsets, *self.before.assigned)}
        if topics and where.topic not in topics:
            self.doubts.add(f"group {self.group} has only read {listed(topics)} so far, not {where.topic}")
        return where

    async def _can_reset_live(self) -> bool:
        """False if the broker can't, and the group is empty. Raises BrokerError if the group can't be reset at all."""
        try:
            await self.admin.reset_group(self.group, {}, live=True)
        except BrokerError as error:
            if error.code is not ErrorCode.UNSUPPORTED_VERSION or self.before.members:
                raise
            return False
        return True

    async def _keep(self, where: TopicPartition, start: int, end: int, topic: str, verb: str) -> int:
        """Keep the committed records of a span, and count them. ``redrive`` must not revive aborted ones."""
        from walrusmq.cli.groups.skipped_records import DeadLetterWriter, check_not_compacted
        from walrusmq.cli.redrive.dead_letters import CODEC
        from walrusmq.client import Consumer, Producer

        async with Consumer(self.bootstrap, isolation_level="read_committed") as consumer:
            if not await first_records(consumer, where, start, end, most=1):
                return 0

            await check_not_compacted(self.admin, topic)
            if self.is_dry_run:
                return sum([len(records) async for records in read_span(consumer, where, start, end)])

            async with Producer(self.bootstrap, compression_type=CODEC) as producer:
                writer = DeadLetterWriter(self.admin, consumer, producer)
                return await writer.keep(
                    where, start, end, topic=topic, group=self.group, reason=f"{verb} for group {self.group}"
                )

    async def _check_unmoved(self, where: TopicPartition, offset: int) -> None:
        """Raise Failed if the group has left the span that was kept."""
        committed = (await self.admin.group_offsets(self.group)).get(where)
        if committed is None or committed == self.before.offsets.get(where):
            return

        if not self.unread[where].start <= committed <= offset:
            raise Failed(f"nothing was skipped, because the group has moved to offset {committed}. The letters stay")

    def _report(self, where: TopicPartition, offset: int, topic: str, *, good: int, bad: int) -> None:
        skipped = "would skip" if self.is_dry_run else "skipped"
        kept = "would keep" if self.is_dry_run else "kept"

        fate = f"and {kept} it in {topic}" if bad else "an aborted record"
        tell(f"{skipped} offset {offset} of {where}, {fate}")
        if good:
            tell(f"{skipped} {counted(good, 'good record')} before it too, and {kept} them in {topic}{GOOD_SUFFIX}")
            advice = f"To send them again: {wording.command('redrive', topic + GOOD_SUFFIX)}"
            tell(f"The group hadn't committed those, but may have handled them. {advice}", err=True)

    async def _confirm(self, where: TopicPartition, next_offset: int) -> Outcome:
        """Wait until the group commits a later offset. If no record follows, wait until it has a member there."""
        if self.is_dry_run or not self.wait_s:
            return Outcome.UNKNOWN
        following = await first_records(self.consumer, where, next_offset, self.unread[where].end, most=1)
        BAR.hide()

        def outcome_of(progress: Progress) -> Outcome:
            if progress.behind({where: next_offset}):
                return Outcome.UNDONE
            if progress.offsets.get(where, next_offset) > next_offset:
                return Outcome.MOVES
            if not following and where in progress.assigned:
                return Outcome.CAUGHT_UP
            return Outcome.UNMOVED

        def is_decided(progress: Progress) -> bool:
            return outcome_of(progress) is not Outcome.UNMOVED

        tell(f"Waiting up to {self.wait_s} s for the group to move. Start its consumers if they have exited.", err=True)
        progress = await watch(self.admin, self.group, until=is_decided, wait_s=self.wait_s)
        if progress is None:
            return Outcome.UNKNOWN

        texts = {
            Outcome.UNDONE: undone_text([where]),
            Outcome.MOVES: f"Group {self.group} moves again: it is at offset {progress.offsets.get(where)} of {where}.",
            Outcome.CAUGHT_UP: f"Group {self.group} reads {where} again, and has no record left there.",
            Outcome.UNMOVED: (
                f"Group {self.group} hasn't moved yet. Restart the consumers that have exited or that still retry the "
                f"record. If they fail again, {wording.command('groups skip', self.group)} shows the next records."
            ),
        }
        tell(texts[outcome_of(progress)], err=True)
        return outcome_of(progress)
