"""Sends the records of ``produce`` and ``put``. After a failure or a signal, it reports which records were stored."""

import asyncio
import contextlib
import logging
from collections import deque
from collections.abc import AsyncIterator, Sequence
from typing import TYPE_CHECKING

from walrusmq.cli.parsing.commands import Failed, report
from walrusmq.cli.produce.record_dumps import InputRecord
from walrusmq.cli.produce.record_formats import BadInput
from walrusmq.cli.produce.record_steps import Step
from walrusmq.runtime.text.plurals import counted

if TYPE_CHECKING:
    from walrusmq.client import Delivery
    from walrusmq.client.bulk_producer import BulkProducer

MAX_PENDING_RECORDS = 100_000
"""Sending pauses when the oldest unacknowledged record is this many records behind."""
UNPACED_BYTES = 16 << 10
"""While no leader is backlogged, the producer's pacer is asked only after this much."""
MAX_LISTED_RANGES = 20
"""The most line ranges that an error lists. With keys, one failed partition can affect thousands of ranges."""
CLOSE_TIMEOUT_S = 0.1
"""How long the producer gets to disconnect if the user won't wait for its records."""


class Ranges:
    """Numbers of lines or values, in ascending order: ``3, 7 to 9``."""

    def __init__(self) -> None:
        self.count = 0
        self._ranges: list[list[int]] = []
        self._unlisted = 0
        self._last = 0

    def add(self, number: int, previous: int) -> None:
        """Add a record's number. The last range is extended if it ends at ``previous``, the preceding record."""
        self.count += 1
        self._last = number
        if self._ranges and self._ranges[-1][1] == previous:
            self._ranges[-1][1] = number
        elif len(self._ranges) < MAX_LISTED_RANGES:
            self._ranges.append([number, number])
        else:
            self._unlisted += 1

    def describe(self, unit: str) -> str:
        """``line 3``, or ``lines 3, 7 to 9``."""
        listed = ", ".join(str(first) if first == last else f"{first} to {last}" for first, last in self._ranges)
        more = f" and {self._unlisted:,} more up to {unit} {self._last}" if self._unlisted else ""
        return f"{unit}{'s' if self.count > 1 else ''} {listed}{more}"


class Deliveries:
    """Sends records without waiting for each acknowledgement.

    Records are identified by their position in the input, counted in ``unit``, such as "line".
    """

    def __init__(self, producer: BulkProducer, topic: str, unit: str) -> None:
        self.count = 0
        """How many records are known to be stored."""
        self.problem: BaseException | None = None
        """The error of the first record that failed."""
        self.has_more = True
        """Whether some input hasn't been handed over yet."""
        self._of_input = ""
        self._later_inputs: Sequence[str] = ()
        self._producer = producer
        self._topic = topic
        self.unit = unit
        self._pending: deque[Delivery] = deque()
        self._numbers: deque[int] = deque()
        """Those of the pending records."""
        self._settled = 0
        """The number of the last record that has left the queue of pending ones."""
        self._lost = Ranges()
        self._unconfirmed = Ranges()

    @property
    def has_gaps(self) -> bool:
        """Whether any record has failed, or was abandoned without an acknowledgement."""
        return bool(self._lost.count or self._unconfirmed.count)

    async def begin_input(self, name: str, later: Sequence[str]) -> None:
        """Wait for the records so far, since the numbers begin anew. Raises the error of one that failed."""
        await self.finish()
        self.check()

        self._settled = 0
        self._of_input = f" of {name}" if name else ""
        self._later_inputs = later

    async def send(self, number: int, sent: InputRecord) -> Delivery:
        """Hand a record to the producer. Raises the error of an earlier record that failed."""
        await self.send_step(Step.of([(number, *sent)]))
        return self._pending[-1]

    async def send_step(self, step: Step) -> None:
        """Like `send`, for several records."""
        from walrusmq.client.errors import BufferFull

        while len(self._pending) >= MAX_PENDING_RECORDS:
            await self._make_room()

        # Don't use `enqueue`: if it were cancelled after accepting a record, the record would go uncounted.
        producer = self._producer
        unpaced_bytes = 0
        for number, key, value, headers, partition, timestamp_ms in zip(*step, strict=True):
            delivery = None
            while delivery is None:
                try:
                    delivery = producer.send_checked(self._topic, partition, timestamp_ms, key, value, headers)
                except BufferFull:
                    if not self._pending:
                        raise
                    await self._make_room()

            self._pending.append(delivery)
            self._numbers.append(number)

            unpaced_bytes -= len(key or b"") + len(value or b"")
            if unpaced_bytes <= 0 or headers:
                await producer.keep_pace(delivery, has_choice=key is None and partition is None)
                unpaced_bytes = 0 if producer.is_backlogged else UNPACED_BYTES

    async def _make_room(self) -> None:
        await self._wait_for_oldest()
        self.check()

    def check(self) -> None:
        """Count the finished records. Raises the error of the first that failed."""
        self._collect()
        if self.problem is not None:
            raise self.problem

    async def finish(self) -> None:
        """Wait until each record is stored or has failed."""
        while self._pending:
            await self._wait_for_oldest()

    def account(self) -> str:
        """Describe which records were sent and which weren't."""
        while self._pending:
            self._settle_oldest()
        if not self.count and not self._unconfirmed.count:
            return "Nothing was sent."
        parts = [f"Sent {counted(self.count, 'record')} to {self._topic}."]
        if self._unconfirmed.count:
            parts.append(f"Not confirmed, but perhaps stored: {self._unconfirmed.describe(self.unit)}{self._of_input}.")
        lost = [self._lost.describe(self.unit) + self._of_input] if self._lost.count else []
        if self.has_more:
            lost += [f"everything after {self.unit} {self._settled}{self._of_input}", *self._later_inputs]
        if lost:
            parts.append(f"Not sent: {', and '.join(lost)}.")
        return " ".join(parts)

    async def _wait_for_oldest(self) -> None:
        is_done = asyncio.Event()
        self._pending[0].add_done_callback(lambda _: is_done.set())
        await is_done.wait()
        self._collect()

    def _collect(self) -> None:
        pending = self._pending
        while pending and pending[0].done():
            batch = pending[0].batch
            self._settle_oldest()

            while batch.error is None and pending and pending[0].batch is batch:  # these were stored with it
                pending.popleft()
                self._settled = self._numbers.popleft()
                self.count += 1

    def _settle_oldest(self) -> None:
        delivery = self._pending.popleft()
        number = self._numbers.popleft()
        if not delivery.done():
            self._unconfirmed.add(number, self._settled)
        elif (problem := delivery.exception()) is None:
            self.count += 1
        else:
            self.problem = self.problem or problem
            failed = self._unconfirmed if delivery.batch.may_be_stored else self._lost
            failed.add(number, self._settled)
        self._settled = number


@contextlib.asynccontextmanager
async def sending(producer: BulkProducer, topic: str, unit: str) -> AsyncIterator[Deliveries]:
    """Run a producer for the block, and wait for its records. Raises Failed if one wasn't stored.

    After a stop signal, it still waits for the records on their way. A second signal ends that wait.
    """
    from walrusmq.client.errors import ClientError

    deliveries = Deliveries(producer, topic, unit)
    log = logging.getLogger("walrusmq.client")

    await producer.start()
    log.addFilter(_is_no_failure)

    try:
        try:
            yield deliveries
            deliveries.has_more = False
            await deliveries.finish()
        except Exception, asyncio.CancelledError:
            await deliveries.finish()
            raise
        deliveries.check()
    except asyncio.CancelledError, KeyboardInterrupt:
        account = deliveries.account()
        report(Failed(f"interrupted. {account}" + (f" The cause: {deliveries.problem}" if deliveries.problem else "")))
        raise
    except Exception as error:
        if not isinstance(error, (BadInput, ClientError, Failed, OSError)) and error is not deliveries.problem:
            raise
        causes = dict.fromkeys(str(cause).rstrip(".") for cause in (error, deliveries.problem) if cause is not None)
        raise Failed(f"{'. '.join(causes)}. {deliveries.account()}") from None
    finally:
        # Closing would wait for the abandoned records, and raise the errors that were just reported.
        with contextlib.suppress(*((ClientError, TimeoutError, IndexError) if deliveries.has_gaps else ())):
            async with asyncio.timeout(CLOSE_TIMEOUT_S if deliveries.has_gaps else None):
                await producer.close()
        log.removeFilter(_is_no_failure)


def _is_no_failure(entry: logging.LogRecord) -> bool:
    """A log filter that hides the producer's errors about failed batches, which the command reports itself."""
    return entry.levelno < logging.ERROR or entry.exc_info is not None
