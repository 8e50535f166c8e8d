"""``walrusmq consume --share-group``: print records as a worker of a share group, and accept them."""

import asyncio
import math
from collections import deque
from collections.abc import Sequence
from itertools import accumulate, chain
from typing import TYPE_CHECKING

from walrusmq.cli import FAILED
from walrusmq.cli.consume.pipe_pace import PipePace
from walrusmq.cli.consume.record_lines import Line
from walrusmq.cli.consume.record_output import LEAVING_READER_S, Output
from walrusmq.cli.parsing.commands import Failed, report, tell
from walrusmq.cli.records.record_schemas import DecodingLine
from walrusmq.cli.topics.command import existing
from walrusmq.client.errors import ClientError
from walrusmq.client.servers import Servers
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.text.shell_commands import command
from walrusmq.runtime.timing import clocks

if TYPE_CHECKING:
    from walrusmq.client import ShareConsumer, ShareRecord

MAX_RECORDS = 100
"""The most records that are locked at a time. The other workers can't have them meanwhile."""
RENEW_S = 0.3
"""How often the lines in the pipe are looked at. It is well below a second, which is the shortest lock."""
IDLE_TIMEOUT_MS = 500
"""Without --follow, the command ends once the brokers have had nothing for this long."""
HAS_BEGUN = "--from-beginning only applies to a new share group"


async def consume_shared(
    bootstrap: Servers,
    topics: Sequence[str],
    group: str,
    line: Line,
    *,
    most: int | None,
    follows: bool,
    from_beginning: bool,
    unreachable_timeout_ms: int,
) -> int:
    """Consume as a member of a share group, and return the exit code. Unprinted records are always released."""
    from walrusmq.client import Admin, ShareConsumer

    async with Admin(bootstrap) as admin:
        for name in topics:
            await existing(admin, name)
        is_new = not await admin.share_group_offsets(group)
    consumer = ShareConsumer(
        bootstrap,
        *topics,
        group=group,
        auto_offset_reset="earliest" if from_beginning else None,
        unreachable_timeout_ms=None if follows else unreachable_timeout_ms,
    )
    worker = Worker(consumer, line, group)
    async with consumer:
        try:
            await worker.run(most, None if follows else IDLE_TIMEOUT_MS)
        except BrokenPipeError:
            if worker.output.written_bytes:
                report(Failed(f"the pipe closed early, so group {group} gets records again: --max N takes only some"))
            raise
        except asyncio.CancelledError:
            if not follows:
                raise
            if (current := asyncio.current_task()) is not None:  # a signal is the normal way to stop following
                current.uncancel()
    if from_beginning and not is_new and not worker.output.written_bytes:
        reset = command("groups reset", group, "--to", "earliest")
        tell(f"Group {group} got no records. {HAS_BEGUN}. {reset} moves it back.", err=True)
    if worker.has_timed_out:
        await _report_backlog(bootstrap, topics, group)

    return FAILED if worker.has_failed else 0


async def _report_backlog(bootstrap: Servers, topics: Sequence[str], group: str) -> None:
    """A fetch is also empty while its records are being downloaded, so the queue may only have seemed empty."""
    from walrusmq.client import Admin

    async with Admin(bootstrap) as admin:
        positions = await admin.share_group_offsets(group)

    unlocked = 0
    for partition, position in positions.items():
        if partition.topic in topics and position.backlog and position.in_flight is not None:
            unlocked += max(0, position.backlog - position.in_flight)

    if unlocked:
        records = counted(unlocked, "unfinished record")
        advice = "A slow object store, an open transaction or other workers' locks can delay them: --follow waits"
        tell(f"No more records arrived in time, but group {group} has {records}. {advice}.", err=True)


class Worker:
    """Prints a few records at a time. It accepts each once the output's reader has read on, and renews the others."""

    def __init__(self, consumer: ShareConsumer, line: Line, group: str) -> None:
        self._group = group
        self.output = Output()
        self.has_failed = False
        self.has_timed_out = False
        """Whether it has stopped because no more records arrived."""
        self._consumer = consumer
        self._format_line = line
        self._pace = PipePace()
        self._needs_reader = False
        """Whether the reader must stay after a line, to show that it hasn't just dropped it."""
        self._unread: deque[tuple[ShareRecord, float]] = deque()
        """Each with the output position at which its line ends."""
        self._in_hand: list[ShareRecord] = []
        """The lines that were read last. The reader may die amid their jobs, as on Ctrl-C."""
        self._accepting: deque[asyncio.Task[None]] = deque()
        """One task for the lines of each look. The group's limit on record locks bounds their number."""
        self._unanswered: dict[int, list[ShareRecord]] = {}

    async def run(self, most: int | None, idle_timeout_ms: int | None) -> None:
        """Print up to ``most`` records, and don't acquire more than that."""
        self._needs_reader = most is None and self.output.is_pipe
        left = most
        is_stopped = False
        try:
            while left != 0:
                size = min(left or MAX_RECORDS, MAX_RECORDS, self._pace.lines if self.output.is_pipe else MAX_RECORDS)
                if (records := await self._fetch(size, idle_timeout_ms)) is None:
                    self.has_timed_out = True
                    break

                await self._hand_over(records, follows=idle_timeout_ms is None)
                left = None if left is None else left - len(records)
            self._accept_in_hand()
        except asyncio.CancelledError:
            is_stopped = True
            self._note_read_lines()
            self._accept_in_hand()
            raise
        except Failed, ClientError:
            self._accept_in_hand()
            raise
        finally:
            outcomes = await asyncio.gather(*self._accepting, return_exceptions=True)
            for record in chain(*self._unanswered.values(), self._in_hand, (record for record, _ in self._unread)):
                if record.is_held:
                    self._consumer.put_back(record)

            for outcome in outcomes:
                if outcome is not None and not (is_stopped and isinstance(outcome, BrokenPipeError)):
                    raise outcome

    async def _fetch(self, size: int, idle_timeout_ms: int | None) -> list[ShareRecord] | None:
        """If no further line comes, nothing can show that the reader has finished. Its lines are then accepted."""
        timer = asyncio.get_running_loop().call_later(RENEW_S, self._accept_in_hand)
        try:
            return await anext(self._consumer.batches(size, idle_timeout_ms=idle_timeout_ms), None)
        finally:
            timer.cancel()

    async def _hand_over(self, records: list[ShareRecord], *, follows: bool) -> None:
        """Print records, and keep them locked until the reader has all their lines."""
        self._unread += ((record, math.inf) for record in records)
        began_s = clocks.steady_s()
        printing = asyncio.create_task(self._print(records, follows=follows))
        try:
            while (await asyncio.wait([printing], timeout=RENEW_S))[1]:
                self._note_read_lines()
                for record in chain(self._in_hand, (record for record, _ in self._unread)):
                    self._consumer.renew(record)
        finally:
            printing.cancel()

        printing.result()
        self._pace.note(len(records), clocks.steady_s() - began_s)
        self._note_read_lines()
        if not self._needs_reader:
            self._accept_in_hand()
        while self._accepting and self._accepting[0].done():
            self._accepting.popleft().result()

    async def _print(self, records: list[ShareRecord], *, follows: bool) -> None:
        if isinstance(self._format_line, DecodingLine):
            await self._format_line.prepare(records)
        try:
            lines = [self._format_line(record) + b"\n" for record in records]
        except ValueError as error:
            raise Failed(str(error)) from None

        _, *ends = accumulate(map(len, lines), initial=self.output.written_bytes)
        self._unread = deque(zip(records, ends, strict=True))
        await self.output.write(b"".join(lines))
        await self.output.drain(self._group, follows=follows)

    def _note_read_lines(self) -> None:
        consumed_bytes = self.output.consumed_bytes()
        records = []
        while self._unread and self._unread[0][1] <= consumed_bytes:
            records.append(self._unread.popleft()[0])

        if records:
            self._accept_in_hand()
            self._in_hand = records

    def _accept_in_hand(self) -> None:
        if records := self._in_hand:
            self._in_hand = []
            self._unanswered[id(records)] = records
            self._accepting.append(asyncio.create_task(self._accept(records)))

    async def _accept(self, records: list[ShareRecord]) -> None:
        """Acknowledge printed records.

        Raises BrokenPipeError if the reader exits first, because programs such as ``head`` discard some of what they
        read.
        """
        from walrusmq.client import NotAcknowledged

        if self._needs_reader:
            await asyncio.sleep(LEAVING_READER_S)
            self.output.check_reader()
        for record in self._unanswered.pop(id(records)):
            self._consumer.accept(record)
        try:
            await self._consumer.commit()
        except NotAcknowledged as error:
            self.has_failed = True
            report(Failed(str(error)))
