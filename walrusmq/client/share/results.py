"""Makes `ShareConsumer.accept` wait for the job's *results*: the records that were enqueued while it was handled.

Each read has an `Enqueued` of its own, so a result that fails brings back only the jobs that may have caused it.
"""

import asyncio
from collections.abc import Callable, Iterable

from walrusmq.client.enqueued import READERS, Enqueued, add_reader, next_tick, wait_for_spans
from walrusmq.client.errors import ClientError
from walrusmq.client.share.records import AcquisitionLock
from walrusmq.runtime.work.tasks import start_task


class Read(Enqueued):
    """What a task or thread has enqueued between one read and its next."""

    def __init__(self, owner: Results, earlier: list[Read]) -> None:
        super().__init__()
        self.owner = owner
        self.locks: list[AcquisitionLock] = []
        self.earlier = earlier
        """The same reader's former reads, from the first that has an unanswered job. It may work on that job now."""

    @property
    def is_closed(self) -> bool:
        """Whether the consumer is closed."""
        return self.owner.is_closed

    @property
    def has_open_job(self) -> bool:
        """Whether one of its jobs may still be accepted."""
        return any(lock.answer is None and lock.ack_type is None and lock.lost is None for lock in self.locks)

    def hand_over(self) -> list[Read]:
        """Return the `earlier` reads of the next one."""
        kept: list[Read] = []
        for read in (*self.earlier, self):
            if read.has_open_job or (kept and not read.is_settled):
                kept.append(read)

        self.earlier = []
        return kept


class Results:
    """One consumer's reads, and the acceptances that wait. ``settle`` gets each job, and its failed result if any."""

    def __init__(self, settle: Callable[[AcquisitionLock, ClientError | None], None]) -> None:
        self.is_closed = False
        self._settle = settle
        self._waiting: dict[AcquisitionLock, asyncio.Task[None]] = {}

    def begin_read(self) -> Read:
        """Let what the caller enqueues from now on belong to its next jobs. Any thread may call this."""
        last = self._find_callers_read()
        if last is not None and not last.locks and last.is_settled:
            return last

        read = Read(self, [] if last is None else last.hand_over())
        add_reader(read, [reader for reader in READERS.get() if reader is not last])
        return read

    def hand_out(self, locks: Iterable[AcquisitionLock]) -> None:
        """Note that the caller gets these jobs. Any thread may call this."""
        read = self.begin_read()
        tick = next_tick()
        for lock in locks:
            lock.results = read
            lock.handed_tick = tick
            read.locks.append(lock)

    def _find_callers_read(self) -> Read | None:
        for reader in READERS.get():
            if isinstance(reader, Read) and reader.owner is self:
                return reader
        return None

    def find_unsettled(self, lock: AcquisitionLock) -> list[Enqueued]:
        """What must be stored before the caller's `accept` is sent. Any thread may call this."""
        own = lock.results
        found = [] if own is None else [own]

        last = None if lock.has_worker else self._find_callers_read()
        if last is not None and last is not own:  # the caller has read on, or has got the job from another task
            earlier = last.earlier
            if isinstance(own, Read) and own in earlier:
                found += earlier[earlier.index(own) + 1 :]
            found.append(last)

        return [results for results in found if not results.is_settled]

    def accept_after(self, lock: AcquisitionLock, unsettled: list[Enqueued]) -> None:
        """Keep the job's lock until the outcome of its results is known."""
        lock.is_kept = True
        self._waiting[lock] = start_task(self._accept(lock, unsettled))

    async def _accept(self, lock: AcquisitionLock, unsettled: list[Enqueued]) -> None:
        await wait_for_spans([span for results in unsettled for span in results.pending()])
        del self._waiting[lock]

        errors = (results.find_error_after(lock.handed_tick) for results in unsettled)
        cause = next(filter(None, errors), None)
        self._settle(lock, None if cause is None else failed_result(cause))

    async def wait_for(self, lock: AcquisitionLock) -> None:
        """Wait until a job's `accept` no longer waits."""
        if lock in self._waiting:
            await asyncio.wait([self._waiting[lock]])

    async def wait_for_all(self, timeout_s: float | None = None) -> None:
        """Wait for the acceptances so far."""
        if self._waiting:
            await asyncio.wait(self._waiting.values(), timeout=timeout_s)

    def close(self) -> None:
        """Give up the acceptances that still wait."""
        self.is_closed = True
        while self._waiting:
            lock, task = self._waiting.popitem()
            task.cancel()
            self._settle(lock, ClientError("the consumer was closed before the job's enqueued records were stored"))


def failed_result(cause: BaseException) -> ClientError:
    """The error of a job whose result has failed."""
    error = ClientError(f"a record that was enqueued for the job has failed: {cause}")
    error.__cause__ = cause
    return error
