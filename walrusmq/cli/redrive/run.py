"""One run of ``walrusmq redrive``: it reads the dead letters, sends their records, and moves the cursor."""

import contextlib
from collections import Counter
from collections.abc import Collection
from itertools import filterfalse
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.cli.output.progress import BAR
from walrusmq.cli.parsing.commands import Failed, report, tell
from walrusmq.cli.records.record_spans import read_span
from walrusmq.cli.redrive.dead_letters import (
    DeadLetter,
    Origins,
    TemporarilyUndeliverable,
    Undeliverable,
    failed_group,
    read_letter,
)
from walrusmq.cli.redrive.original_records import WAIT_MS
from walrusmq.cli.redrive.other_groups import OtherGroups
from walrusmq.cli.redrive.progress import Progress
from walrusmq.cli.redrive.retry_topics import RetryCopies
from walrusmq.client import Admin, BrokerError, Consumer, Producer, Record, TopicPartition, Unreadable
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.runtime.text.plurals import counted

if TYPE_CHECKING:
    from walrusmq.client import Delivery

DEAD_LETTERS_PER_COMMIT = 100
"""After an interruption, at most this many dead letters are sent a second time."""
MAX_RECALLED = 100_000
"""How many offsets before a partition's cursor are searched for jobs that have gone back already."""
MAX_REPORTS = 20
"""The output names at most this many undeliverable dead letters."""
REFUSED_FOR_GOOD = (ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.RECORD_LIST_TOO_LARGE, ErrorCode.INVALID_RECORD)

MAX_NAMED_GROUPS = 10


class Rules(NamedTuple):
    """What a run does with the dead letters that it takes."""

    most: int | None
    skips: bool
    discards: bool
    returns: bool
    """Whether they go to their own topics."""


class Redrive:
    """The cursor passes a dead letter only once its record is stored, or it is skipped."""

    def __init__(
        self,
        dead_letters: Consumer,
        origins: Origins,
        others: OtherGroups,
        rules: Rules,
        *,
        copies: RetryCopies | None,
        sending: tuple[Producer, Admin] | None,
    ) -> None:
        """``sending`` is None in a dry run. Its admin commits the cursor. Without ``copies``, all are sent."""
        self._consumer = dead_letters
        self._origins = origins
        self._others = others
        self._rules = rules
        self._copies = copies
        self._sending = sending
        self._left = rules.most
        self._can_commit = False
        self._sent_jobs: set[bytes] = set()
        self.sent: Counter[str] = Counter()
        self.skipped = 0
        self.retried = 0
        self.waiting_groups: set[str] = set()
        """Some of the groups whose letters this run leaves waiting."""
        self.repeated = 0
        self.stopped_at: dict[TopicPartition, int] = {}

    async def recall_partition(self, progress: Progress) -> None:
        """Read what earlier runs have settled. Another group's dead letter of such a job may have come since."""
        cursor = progress.cursor
        first = min(max(cursor.returned_from, cursor.offset - MAX_RECALLED), cursor.offset)
        settled_ahead = 0

        with contextlib.suppress(Unreadable):  # an earlier run has passed that record, or this one will report it
            async for records in read_span(self._consumer, progress.where, first, cursor.reach):
                for dead_letter in filter(progress.is_settled, records):
                    settled_ahead += dead_letter.offset >= cursor.offset
                    job = read_letter(dead_letter).job if dead_letter.offset >= cursor.returned_from else None
                    if job is not None and job.is_dated:
                        self._sent_jobs.add(job.digest)

            cursor.settled_ahead = settled_ahead  # retention may have deleted some

    async def foresee_partition(self, progress: Progress, required: Collection[int]) -> None:
        """Look at the dead letters that `send_partition` may send. Raises Failed unless all ``required`` ones wait."""
        progress.check_room()
        missing = set(required)
        left = self._left or progress.end - progress.start

        try:
            async for records in read_span(self._consumer, progress.where, progress.start, progress.end):
                dead_letters = self._due(progress, records)
                missing -= {dead_letter.offset for dead_letter in dead_letters}
                if not self._rules.discards:
                    await self._foresee(dead_letters[: max(left, 0)])

                left -= len(dead_letters)
                if left <= 0 and not missing:
                    return
        except Unreadable:  # it is raised again once the letters before that record are sent
            return

        if missing:
            raise Failed(
                f"no letter waits at offset {min(missing)} of {progress.where}. "
                "It may have been sent back already, or be another group's"
            )

    async def _foresee(self, dead_letters: list[Record]) -> None:
        for letter in self._expect(dead_letters):
            job = letter.job
            if job is not None and job.digest in self._sent_jobs:
                continue

            record = await self._origins.foresee(letter)
            if job is not None and record is not None:
                self._others.add(job, record.topic, letter.group)

    def _expect(self, dead_letters: list[Record]) -> list[DeadLetter]:
        letters = [read_letter(dead_letter) for dead_letter in dead_letters]
        self._origins.expect(letters)
        return letters

    def _due(self, progress: Progress, records: list[Record]) -> list[Record]:
        due = filter(progress.is_due, records)
        return list(due if self._copies is None else filterfalse(self._copies.is_retried, due))

    async def send_partition(self, progress: Progress) -> None:
        """Send a partition's chosen dead letters.

        The first goes alone. If it has stopped the last run and does so again, no later one is sent once more.
        """
        where, start, end = progress.where, progress.start, progress.end
        if start >= end or self._left == 0:
            return

        at_once = 1
        await self._consumer.assign([where])
        self._consumer.seek(where, start)

        while self._left != 0 and where not in self.stopped_at and (self._consumer.position(where) or 0) < end:
            most = min(at_once, self._left or at_once)
            found = await self._consumer.getmany(timeout_ms=WAIT_MS, max_records=most)
            records = [record for record in found.get(where, ()) if record.offset < end]
            dead_letters = self._due(progress, records)

            passed = await self._take(progress, dead_letters)
            self._note(progress, records, {dead_letter.offset for dead_letter in dead_letters}, passed)
            if not dead_letters:
                continue

            BAR.show(f"{where}: {counted(self.sent.total(), 'letter')}", dead_letters[-1].offset - start, end - start)
            at_once = DEAD_LETTERS_PER_COMMIT
            if self._left is not None:
                self._left -= len(dead_letters)
            if progress.has_changed:
                await self._commit(progress)

        if progress.has_changed:
            await self._commit(progress)

    def _note(self, progress: Progress, records: list[Record], taken: set[int], passed: set[int]) -> None:
        """Move the cursor over the records before the stop, if any. Of the offsets ``taken``, some were ``passed``."""
        for record in records:
            if record.offset >= self.stopped_at.get(progress.where, progress.end):
                return

            if record.offset in taken:
                progress.settle(record, has_returned=self._rules.returns and record.offset not in passed)
            elif progress.is_settled(record):
                progress.advance(record)
            elif progress.is_due(record):
                self.retried += 1
                progress.settle(record, has_returned=False)
            else:
                progress.leave()
                if len(self.waiting_groups) < MAX_NAMED_GROUPS and (group := failed_group(record)) is not None:
                    self.waiting_groups.add(group)

    async def _commit(self, progress: Progress) -> None:
        if self._sending is not None:
            await progress.commit(self._sending[1])
        self._can_commit = True

    async def _take(self, progress: Progress, dead_letters: list[Record]) -> set[int]:
        """Send or discard them. Returns the offsets of those whose records haven't been sent."""
        if self._rules.discards:
            self.skipped += len(dead_letters)
            return {dead_letter.offset for dead_letter in dead_letters}

        where = progress.where
        passed = set()
        under_way: dict[bytes | int, tuple[str, Delivery | None]] = {}
        taken: list[tuple[Record, bytes | int]] = []

        for letter in self._expect(dead_letters):
            dead_letter = letter.record
            job = None if self._copies is None else letter.job
            key = dead_letter.offset if job is None else job.digest
            try:
                if key not in under_way and key not in self._sent_jobs:
                    under_way[key] = await self._enqueue(progress, letter)
                taken.append((dead_letter, key))
            except (Undeliverable, BrokerError) as error:
                passed.add(dead_letter.offset)
                self._give_up(where, dead_letter, error)
                if where in self.stopped_at:
                    break

        for dead_letter, key in taken:
            try:
                await self._confirm(key, under_way)
            except BrokerError as error:
                passed.add(dead_letter.offset)
                self._give_up(where, dead_letter, error)

        return passed

    async def _enqueue(self, progress: Progress, letter: DeadLetter) -> tuple[str, Delivery | None]:
        """The record gets a new timestamp, or retention might delete it before any group has read it."""
        record = await self._origins.record_of(letter)
        if not self._can_commit:  # nothing is sent unless the cursor can follow
            await self._commit(progress)
        if self._sending is None:
            return record.topic, None

        partition = record.partition if record.partition >= 0 else None
        producer = self._sending[0]
        return record.topic, await producer.enqueue(
            record.topic, record.value, record.key, partition, None, record.headers
        )

    async def _confirm(self, key: bytes | int, under_way: dict[bytes | int, tuple[str, Delivery | None]]) -> None:
        """Wait until a job is stored, and count its dead letter. Raises BrokerError."""
        if key in self._sent_jobs:
            self.repeated += 1
            return

        topic, delivery = under_way[key]
        if delivery is not None:
            await delivery
        self.sent[topic] += 1
        if isinstance(key, bytes):
            self._sent_jobs.add(key)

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
        if not (self._rules.skips and is_for_good):
            self.stopped_at[where] = dead_letter.offset
            hint = ", and --skip passes over it" if is_for_good else ""
            report(Failed(f"{problem}. The next run begins there{hint}"))
            return

        self.skipped += 1
        if self.skipped <= MAX_REPORTS:
            tell(problem, err=True)
