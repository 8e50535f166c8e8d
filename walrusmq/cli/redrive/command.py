"""``walrusmq redrive``: send dead letters back to the topics that they came from."""

import contextlib
from collections import Counter
from typing import TYPE_CHECKING

import click

from walrusmq.cli import FAILED
from walrusmq.cli.connecting.bootstrap import destructive_bootstrap_option
from walrusmq.cli.consume.command import UNREACHABLE_TIMEOUT_MS
from walrusmq.cli.groups.topic_readers import TopicReaders
from walrusmq.cli.output.progress import BAR
from walrusmq.cli.parsing.commands import Failed, command, json_option, rare_option, report, show_result, tell
from walrusmq.cli.parsing.doubts import Doubts, yes_option
from walrusmq.cli.records.record_spans import read_span
from walrusmq.cli.redrive.dead_letters import CODEC, Origins, TemporarilyUndeliverable, Undeliverable
from walrusmq.cli.redrive.original_records import WAIT_MS
from walrusmq.cli.redrive.retry_topics import RetryCopies
from walrusmq.cli.topics.command import existing
from walrusmq.client import Admin, BrokerError, Consumer, Producer, Record, TopicPartition, Unreadable
from walrusmq.client.errors import check
from walrusmq.client.metadata import NO_TOPIC_ID
from walrusmq.client.network.cluster import Cluster
from walrusmq.client.network.servers import Servers
from walrusmq.client.offsets.committed import send_commit
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.offset_commit import CURSOR_METADATA, REDRIVE_CURSOR, OffsetCommitRequest
from walrusmq.runtime.text.plurals import counted

if TYPE_CHECKING:
    from walrusmq.client.producer.batch import Delivery

CURSOR = REDRIVE_CURSOR
"""The consumer group whose offsets say how far each dead-letter topic has been sent back."""
DEAD_LETTERS_PER_COMMIT = 100
"""After an interruption, at most this many dead letters are sent a second time."""
MAX_REPORTS = 20
"""The output names at most this many undeliverable dead letters."""
COMMIT_TIMEOUT_MS = 15_000
REFUSED_FOR_GOOD = (ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.RECORD_LIST_TOO_LARGE, ErrorCode.INVALID_RECORD)
EXAMPLES = """
    walrusmq redrive dlq.orders --dry-run   # count the records, by the topic that would get them
    walrusmq redrive dlq.orders --max 1     # try one
    walrusmq redrive dlq.orders
"""


@command("redrive", examples=EXAMPLES)
@click.argument("topic")
@click.option("--dry-run", is_flag=True, help="Say what would be sent, and change nothing.")
@click.option("-n", "--max", "most", type=click.IntRange(1), metavar="N", help="Stop after N records.")
@click.option("--skip", is_flag=True, help="Skip the records that can't be sent back, instead of stopping there.")
@click.option("--to", metavar="TOPIC", help="Send the records to this topic instead.")
@click.option("--overwrite", is_flag=True, help="In a compacted topic, also replace newer values and deletions.")
@rare_option("--all-copies", is_flag=True, help="From a retry topic, also send the copies that weren't given up.")
@yes_option("Send the records in spite of warnings.")
@json_option
@destructive_bootstrap_option
async def redrive(
    topic: str,
    dry_run: bool,
    most: int | None,
    skip: bool,
    to: str | None,
    overwrite: bool,
    all_copies: bool,
    yes: bool,
    as_json: bool,
    bootstrap: Servers,
) -> int:
    """Send dead letters back to the topics that they came from.

    They arrive as new records, so every group that reads those topics gets them again. The command stops at the end
    that TOPIC had when it began. The records stay in TOPIC, and the next run continues after the last one that was
    sent. The group walrusmq-redrive keeps that position, so `walrusmq groups reset` moves it.

    From a retry topic of `process`, only the records that it has given up are sent, each once.
    """
    if to == topic:
        raise click.UsageError("--to must name another topic")

    async with contextlib.AsyncExitStack() as stack:
        admin = await stack.enter_async_context(Admin(bootstrap))
        await existing(admin, topic)
        if to is not None:
            await existing(admin, to)

        dead_letters, records = [
            await stack.enter_async_context(Consumer(bootstrap, unreachable_timeout_ms=UNREACHABLE_TIMEOUT_MS))
            for _ in range(2)
        ]
        sending = None
        if not dry_run:
            cursor = Cluster(bootstrap, client_id="walrusmq", request_timeout_ms=COMMIT_TIMEOUT_MS, ssl_context=None)
            stack.push_async_callback(cursor.close)
            await cursor.start()
            sending = await stack.enter_async_context(Producer(bootstrap, compression_type=CODEC)), cursor

        origins = Origins(admin, records, to=to, may_overwrite=overwrite)
        copies = None if all_copies else RetryCopies()
        run = Redrive(
            dead_letters, origins, copies=copies, readers=TopicReaders(admin), sending=sending, most=most, skips=skip
        )

        done = await admin.group_offsets(CURSOR)  # first, since another run may move it past our ends
        ends = await admin.find_offsets(topic, isolation_level="read_committed")
        firsts = await admin.find_offsets(topic, "earliest")
        lasts = await admin.find_offsets(topic)
        spans = []
        for where, end in sorted(ends.items()):
            start = done.get(where, 0)
            spans.append((where, start if firsts[where] <= start <= lasts[where] else firsts[where], end))

        if copies is not None:
            for span in spans:
                await copies.survey(records, *span)

        for span in spans:
            await run.foresee_partition(*span)
        doubts = Doubts(yes=yes)
        origins.warn(doubts)
        if not dry_run:
            doubts.settle("Send the records anyway?")

        for span in spans:
            await run.send_partition(*span)

    if run.retried:
        left_out = counted(run.retried, "record")
        tell(f"{topic} is a retry topic. Left out {left_out} that process retries itself (see --all-copies).", err=True)

    BAR.hide()
    result = {
        "topic": topic,
        "dry_run": dry_run,
        "sent": dict(sorted(run.sent.items())),
        "skipped": run.skipped,
        "stopped_at": [{"partition": where.partition, "offset": offset} for where, offset in run.stopped_at.items()],
    }
    parts = [f"{counted(number, 'letter')} to {name}" for name, number in sorted(run.sent.items())]
    text = f"{'would send' if dry_run else 'sent'} {', '.join(parts) or 'no letters'}"
    show_result(as_json, result, text + (f", passing over {run.skipped:,}" if run.skipped else ""))
    return FAILED if run.stopped_at else 0


class Redrive:
    """One run of the command. The cursor passes a dead letter only once its record is stored, or it is skipped."""

    def __init__(
        self,
        dead_letters: Consumer,
        origins: Origins,
        *,
        copies: RetryCopies | None,
        readers: TopicReaders,
        sending: tuple[Producer, Cluster] | None,
        most: int | None,
        skips: bool,
    ) -> None:
        """``sending`` is None in a dry run. Its cluster commits the cursor. Without ``copies``, all are sent."""
        self._consumer = dead_letters
        self._origins = origins
        self._copies = copies
        self._readers = readers
        self._sending = sending
        self._left = most
        self._skips = skips
        self._announced: set[str] = set()
        self._can_commit = False
        self.sent: Counter[str] = Counter()
        self.skipped = 0
        self.retried = 0
        self.stopped_at: dict[TopicPartition, int] = {}

    async def foresee_partition(self, where: TopicPartition, start: int, end: int) -> None:
        """Look at the dead letters that `send_partition` may send."""
        left = self._left or end - start
        with contextlib.suppress(Unreadable):  # it is raised again once the letters before that record are sent
            async for records in read_span(self._consumer, where, start, end):
                dead_letters = [each for each in records if not (self._copies and self._copies.is_retried(each))]
                await self._origins.foresee(dead_letters[:left])

                left -= len(dead_letters)
                if left <= 0:
                    return

    async def send_partition(self, where: TopicPartition, start: int, end: int) -> None:
        """Send the dead letters between two offsets.

        The first goes alone. If it has stopped the last run and does so again, no later one is sent once more.
        """
        if start >= end or self._left == 0:
            return

        at_once = 1
        passed = None  # the end of the retried copies that the cursor has yet to pass
        await self._consumer.assign([where])
        self._consumer.seek(where, start)

        while self._left != 0 and where not in self.stopped_at and (self._consumer.position(where) or 0) < end:
            most = min(at_once, self._left or at_once)
            found = await self._consumer.getmany(timeout_ms=WAIT_MS, max_records=most)
            records = [record for record in found.get(where, ()) if record.offset < end]
            dead_letters = [record for record in records if not (self._copies and self._copies.is_retried(record))]
            self.retried += len(records) - len(dead_letters)
            if not dead_letters:
                passed = records[-1].offset + 1 if records else passed
                continue

            passed = None

            await self._send(where, dead_letters)
            BAR.show(f"{where}: {counted(self.sent.total(), 'letter')}", dead_letters[-1].offset - start, end - start)

            at_once = DEAD_LETTERS_PER_COMMIT
            if self._left is not None:
                self._left -= len(dead_letters)

            if self.stopped_at.get(where) != dead_letters[0].offset:
                await self._move_cursor(where, self.stopped_at.get(where, records[-1].offset + 1))

        if passed is not None:
            await self._move_cursor(where, passed)

    async def _move_cursor(self, where: TopicPartition, offset: int) -> None:
        if self._sending is not None:
            await _commit(self._sending[1], where, offset)
        self._can_commit = True

    async def _send(self, where: TopicPartition, dead_letters: list[Record]) -> None:
        self._origins.expect(dead_letters)

        under_way: list[tuple[Record, str, Delivery | None]] = []
        for dead_letter in dead_letters:
            try:
                record = await self._origins.record_of(dead_letter)
                if not self._can_commit:  # nothing is sent unless the cursor can follow
                    await self._move_cursor(where, dead_letter.offset)
                under_way.append((dead_letter, record.topic, await self._enqueue(record)))
            except (Undeliverable, BrokerError) as error:
                self._give_up(where, dead_letter, error)
                if where in self.stopped_at:
                    break

        for dead_letter, topic, delivery in under_way:
            try:
                if delivery is not None:
                    await delivery
                self.sent[topic] += 1
            except BrokerError as error:
                self._give_up(where, dead_letter, error)

    async def _enqueue(self, record: Record) -> Delivery | None:
        """The record gets a new timestamp, or retention might delete it before any group has read it."""
        if record.topic not in self._announced:
            self._announced.add(record.topic)
            tell(
                f"Every group that reads {record.topic} gets these records again, not only the one that failed.",
                err=True,
            )
            await self._readers.tell(record.topic)

        if self._sending is None:
            return None
        partition = record.partition if record.partition >= 0 else None
        return await self._sending[0].enqueue(record.topic, record.value, record.key, partition, None, record.headers)

    def _give_up(self, where: TopicPartition, dead_letter: Record, why: Undeliverable | BrokerError) -> None:
        """Stop the partition at a dead letter, or skip it if it is itself at fault."""
        problem = f"offset {dead_letter.offset} of {where} can't be sent back: {why}"
        is_for_good = (
            why.code in REFUSED_FOR_GOOD
            if isinstance(why, BrokerError)
            else not isinstance(why, TemporarilyUndeliverable)
        )
        if dead_letter.offset > self.stopped_at.get(where, dead_letter.offset):
            return
        if not (self._skips and is_for_good):
            self.stopped_at[where] = dead_letter.offset
            hint = ", and --skip passes over it" if is_for_good else ""
            report(Failed(f"{problem}. The next run begins there{hint}"))
            return

        self.skipped += 1
        if self.skipped <= MAX_REPORTS:
            tell(problem, err=True)


async def _commit(cluster: Cluster, where: TopicPartition, offset: int) -> None:
    request = OffsetCommitRequest(group_id=CURSOR)
    commits = [(where, NO_TOPIC_ID, offset)]
    (code,) = await send_commit(cluster, request, commits, None, CURSOR_METADATA)
    check(code, f"committing for group {CURSOR} in {where}")
