"""Prints records, and commits only those that the output's reader has taken."""

import asyncio
import contextlib
import io
import math
import os
import stat
import sys
from bisect import bisect_right
from collections import deque
from collections.abc import AsyncIterator, Collection, Sequence
from itertools import accumulate
from typing import TYPE_CHECKING, Any, NamedTuple

from walrusmq.cli.consume.record_lines import Line, shown_line, value_line
from walrusmq.cli.output.terminal import is_terminal as is_terminal
from walrusmq.cli.parsing.commands import Failed, tell
from walrusmq.cli.processes import streams
from walrusmq.cli.records.record_schemas import DecodingLine
from walrusmq.client.servers import Servers
from walrusmq.runtime.system import system

if TYPE_CHECKING:
    from walrusmq.client import Consumer, Record, TopicPartition

READER_TIMEOUT_S = 60.0
"""How long a command waits for the first read of its output pipe. The reading program may be waiting for our exit."""
JOB_TIMEOUT_S = 3600.0
"""How long a reader that has begun may take for one line. A command that follows a topic has neither limit."""
BRIEF_WAIT_S = 1.0
"""How long a commit waits for the pipe to be emptied, after a signal or an error."""
REBALANCE_WAIT_S = 50.0
"""The same in a rebalance, which gives a member a minute."""
FIRST_CHECK_S = 0.0002
READER_CHECK_S = 0.005
"""The pause between two looks at the pipe doubles from the first value to the second."""
LEAVING_READER_S = 0.1
"""How long a program such as ``head`` may take to exit after its last read."""


def usual_line() -> Line:
    """The default output format."""
    return shown_line if is_terminal() else value_line


class Output:
    """Standard output without a buffer. A reader that is blocked holds up neither heartbeats nor signals."""

    def __init__(self) -> None:
        if sys.stdout is None:
            raise Failed("standard output is closed")
        self.written_bytes = 0
        self._wanted_bytes = self._consumed_bytes = 0
        try:
            self._descriptor: int | None = sys.stdout.fileno()
        except io.UnsupportedOperation:  # a program that calls `main` has replaced sys.stdout
            self._descriptor = None
        mode = stat.S_IFREG if self._descriptor is None else os.fstat(self._descriptor).st_mode
        self._pipe = self._descriptor if stat.S_ISFIFO(mode) else None
        self._can_block = stat.S_ISFIFO(mode) or stat.S_ISSOCK(mode) or is_terminal()

    @property
    def is_pipe(self) -> bool:
        """Whether the output is a pipe, whose reader may exit early."""
        return self._pipe is not None

    @property
    def is_writing(self) -> bool:
        """Whether anything is waiting for the reader."""
        return self.consumed_bytes() < self._wanted_bytes

    async def write(self, data: bytes) -> None:
        """Write all of it. If this raises or is cancelled, ``written_bytes`` says how far it got."""
        self._wanted_bytes = self.written_bytes + len(data)
        if self._descriptor is None:
            sys.stdout.buffer.write(data)
            sys.stdout.buffer.flush()
            self.written_bytes += len(data)
            return
        at = 0
        view = memoryview(data)
        while at < len(data):
            if self._can_block:
                size_bytes = await streams.write_piece(self._descriptor, data, at)
            else:
                size_bytes = os.write(self._descriptor, view[at:])
            self.written_bytes += size_bytes
            at += size_bytes

    def consumed_bytes(self) -> int:
        """The bytes written, minus the bytes last known to be unread in the pipe. Windows can't report unread bytes."""
        unread_bytes = 0 if self._pipe is None else system.unread_bytes(self._pipe)
        if unread_bytes is not None:
            self._consumed_bytes = self.written_bytes - unread_bytes
        return self._consumed_bytes

    async def wait_for_reader(self, timeout_s: float) -> bool:
        """Return whether the pipe was emptied in time. Raises BrokenPipeError if its reader exits with data unread."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + timeout_s
        pause_s = FIRST_CHECK_S
        while True:
            has_left = self._has_reader_left(0)
            if self.consumed_bytes() >= self.written_bytes:
                return True
            if has_left:
                raise BrokenPipeError
            if loop.time() >= deadline:
                return False
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, READER_CHECK_S)

    async def drain(self, group: str, *, follows: bool = False) -> None:
        """Wait until all is read. Raises Failed if the reader stands still for too long, and BrokenPipeError."""
        while True:
            consumed_bytes = self.consumed_bytes()
            timeout_s = math.inf if follows else JOB_TIMEOUT_S if consumed_bytes else READER_TIMEOUT_S
            if await self.wait_for_reader(timeout_s):
                return
            if self.consumed_bytes() == consumed_bytes:
                unread = f"nothing has read the pipe for {timeout_s:,.0f} s"
                raise Failed(f"{unread}, so group {group} gets the unread records again")

    def check_reader(self, timeout_s: float = 0) -> None:
        """Raise BrokenPipeError if a pipe's reader has closed it. Waits up to the timeout for that."""
        if self._has_reader_left(timeout_s):
            raise BrokenPipeError

    def _has_reader_left(self, timeout_s: float) -> bool:
        return self._pipe is not None and system.has_reader_left(self._pipe, timeout_s)


class Printed(NamedTuple):
    """Printed records of one partition: their offsets, and the output position at which each record's line ends."""

    where: TopicPartition
    offsets: list[int]
    ends: list[int]

    def first_after(self, size_bytes: int) -> int | None:
        """The offset of the first record whose line doesn't end within this much of the output."""
        whole = bisect_right(self.ends, size_bytes)
        return self.offsets[whole] if whole < len(self.offsets) else None


class Printer:
    """Prints a consumer's records. With a ``group``, it commits the records that reach the output's reader.

    Auto-commit could skip records: a batch may be only half written, and lines in a pipe may never be read.
    """

    def __init__(self, line: Line, group: str | None, ending: bytes = b"\n") -> None:
        self.output = Output()
        self._format_line = line
        self._ending = ending
        self._group = group
        self._consumer: Consumer | None = None
        self._printed: deque[Printed] = deque()
        """Batches whose lines are being written, or may still be in the pipe."""
        self._delivered_bytes = 0
        self._committed: dict[TopicPartition, int] = {}
        self._committing = asyncio.Lock()

    @contextlib.asynccontextmanager
    async def consuming(self, bootstrap: Servers, *topics: str, **settings: Any) -> AsyncIterator[Consumer]:
        """Run a consumer for the block. However the block ends, what the reader has taken is committed.

        The exception is a pipe whose reader has exited early: programs such as ``head`` drop some of what they read.
        """
        from walrusmq.client import Consumer

        if self._group is not None:
            settings.update(group=self._group, enable_auto_commit=False, on_revoked=self._release, on_lost=self._forget)
        async with Consumer(bootstrap, *topics, **settings) as consumer:
            self._consumer = None if self._group is None else consumer
            try:
                yield consumer
            except BrokenPipeError:
                self._consumer = None
                raise
            finally:
                await self._commit_last()

    async def print(self, records: Sequence[Record]) -> None:
        """Print records of one partition, as soon as the consumer returns them. Raises OSError if the output fails."""
        from walrusmq.client import TopicPartition

        if not records:
            return
        lines: list[bytes] = []
        try:
            format_line = self._format_line
            if isinstance(format_line, DecodingLine):
                async with self._committing:  # a commit during this wait would count these records as printed
                    await format_line.prepare(records)
                format_line = format_line.prepared_line
            lines += map(format_line, records)
        except ValueError as error:
            raise Failed(str(error)) from None
        finally:
            if self._group is not None:  # records that failed to format must stay uncommitted too
                self._drop_delivered(self.output.consumed_bytes())
                sizes = (len(line) + len(self._ending) for line in lines)
                ends = [*accumulate(sizes, initial=self.output.written_bytes)][1:]
                where = TopicPartition(records[0].topic, records[0].partition)
                self._printed.append(Printed(where, [record.offset for record in records], ends))
        await self.output.write(self._ending.join([*lines, b""]))

    async def commit(self) -> None:
        """Commit the records that the output's reader has taken so far. A failure is only reported."""
        from walrusmq.client import ClientError

        try:
            await self._commit(self.output.consumed_bytes())
        except ClientError as error:
            tell(self._not_committed(error), err=True)

    async def finish(self) -> None:
        """After the last record, wait until all can be committed. Raises Failed and BrokenPipeError."""
        if self._group is not None:
            await self.output.drain(self._group)

    async def _commit_last(self) -> None:
        from walrusmq.client import ClientError

        try:
            if self._consumer is not None:
                await self.output.wait_for_reader(BRIEF_WAIT_S)
            await self._commit(self.output.consumed_bytes())
        except ClientError as error:
            if self.output.written_bytes:
                raise Failed(self._not_committed(error)) from None
        finally:
            self._consumer = None

    async def _release(self, partitions: Collection[TopicPartition]) -> None:
        """Commit before another member gets these partitions."""
        if self._consumer is not None:
            with contextlib.suppress(BrokenPipeError):  # the next write raises it again
                await self.output.wait_for_reader(REBALANCE_WAIT_S)
                await self.commit()
        self._forget(partitions)

    def _forget(self, partitions: Collection[TopicPartition]) -> None:
        self._printed = deque(printed for printed in self._printed if printed.where not in partitions)
        self._committed.clear()

    def _not_committed(self, error: Exception) -> str:
        return f"couldn't commit, so group {self._group} may get some records again: {error}"

    async def _commit(self, size_bytes: int) -> None:
        """Commit the records whose lines end within this much of the output."""
        async with self._committing:
            if (consumer := self._consumer) is None:
                return
            self._drop_delivered(size_bytes)

            offsets = {where: at for where in consumer.assignment() if (at := consumer.position(where)) is not None}
            for printed in self._printed:
                if printed.where in offsets and (first := printed.first_after(self._delivered_bytes)) is not None:
                    offsets[printed.where] = min(offsets[printed.where], first)

            if changed := dict(offsets.items() - self._committed.items()):
                await consumer.commit(changed)
                self._committed |= changed

    def _drop_delivered(self, size_bytes: int) -> None:
        self._delivered_bytes = max(self._delivered_bytes, size_bytes)
        while self._printed and self._printed[0].first_after(self._delivered_bytes) is None:
            self._printed.popleft()
