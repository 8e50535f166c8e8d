"""Memory for requests that haven't arrived whole or can't be handled yet, for all connections.

Buffers are reused, because allocating fresh memory takes longer than filling it. Above ``max.buffered.bytes``, memory
is *short*: connections stop reading until others have released memory.
"""

from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, field
from mmap import mmap
from typing import Protocol

from walrusmq.broker.pacing.fair_share import FairBudget
from walrusmq.runtime.system import system
from walrusmq.runtime.timing.time_slicer import Steps

#: All connections share one receive buffer: its content is handled before anything else is read.
RECEIVE_BUFFER_BYTES = 1 << 20
#: How much is read at a time while max.buffered.bytes is exceeded, since the bytes may have to be buffered too.
SHORT_RECEIVE_BYTES = 1 << 14
#: The buffer of a frame starts at this size at most, and grows as bytes arrive. So a client can't use up memory merely
#: by announcing a large frame.
FIRST_BUFFER_BYTES = 1 << 20
#: The smallest buffer.
MIN_BUFFER_BYTES = 1 << 14
#: Larger buffers aren't kept for reuse.
LARGEST_POOLED_BYTES = 1 << 22
#: The limit on the total size of the buffers that are kept for reuse.
MAX_POOLED_BYTES = 1 << 24
#: The size limit for requests other than Produce. Produce may be larger, because its batches aren't copied or decoded.
MAX_OTHER_REQUEST_BYTES = 1 << 23
#: The limit on decoded elements (topics, partitions, groups) of all long requests. One address gets half of that.
MAX_HELD_ELEMENTS = 1 << 20
#: Elements are counted in lots of this size, so a request with fewer is never refused.
ELEMENTS_PER_LOT = 2048

type Buffer = bytearray | mmap


@dataclass(slots=True, frozen=True)
class ConnectionLimits:
    """The limits of one connection, of one address and of all together.

    Each is a setting, except ``connections_for_files``, which comes from the open file limit.
    """

    connections: int
    connections_for_files: int | None
    connections_per_address: int
    idle_ms: int
    unanswered_requests: int
    unanswered_bytes: int
    buffered_bytes: int
    connections_by_address: Mapping[str, int] = field(default_factory=dict)
    """Overrides of ``connections_per_address`` for single addresses."""


def choose_next_size(size_bytes: int, needed_bytes: int) -> int:
    """The size of the next buffer for a frame that has filled its buffer.

    The buffer doubles until it reaches `LARGEST_POOLED_BYTES`. The next one fits the whole frame.
    """
    return needed_bytes if size_bytes >= LARGEST_POOLED_BYTES else min(needed_bytes, 2 * size_bytes)


class BufferPool:
    """Reusable buffers, in sizes of powers of two.

    Buffers that are too large for the pool are mapped, so the system clears each page when it is first written, and not
    all of them at once.
    """

    __slots__ = ("_free", "lent_bytes", "pooled_bytes")

    def __init__(self) -> None:
        self._free: dict[int, list[bytearray]] = {}
        self.pooled_bytes = 0
        self.lent_bytes = 0

    def borrow(self, min_bytes: int) -> Buffer:
        """Lend a buffer of at least this size. Its content is undefined."""
        if min_bytes > LARGEST_POOLED_BYTES:
            self.lent_bytes += min_bytes
            return system.private_memory(min_bytes)
        size = max(MIN_BUFFER_BYTES, 1 << (min_bytes - 1).bit_length())
        self.lent_bytes += size
        free = self._free.get(size)
        if free:
            self.pooled_bytes -= size
            return free.pop()
        return bytearray(size)

    def give_back(self, buffer: Buffer) -> None:
        """Take back a buffer. No view of it may exist any more."""
        size = len(buffer)
        self.lent_bytes -= size
        if isinstance(buffer, bytearray) and self.pooled_bytes + size <= MAX_POOLED_BYTES:
            self.pooled_bytes += size
            self._free.setdefault(size, []).append(buffer)

    def shrink(self) -> None:
        """Free one unused buffer of each size.

        Called regularly, this returns the memory of a past burst to the system.
        """
        self.pooled_bytes -= sum(len(free.pop()) for free in self._free.values() if free)


class TooManyHeldElements(Exception):
    """A client address has too many long requests in progress."""


class HeldElements:
    """The decoded elements of one long request. Each may be one byte on the wire, and hundreds in memory."""

    def __init__(self, budget: FairBudget, host: str) -> None:
        self._budget = budget
        self._host = host
        self.count = 0

    def counting[T](self, decoding: Steps[T]) -> Steps[T]:
        """Run a decoder that yields after each element. Raises TooManyHeldElements."""
        while True:
            try:
                for _ in range(ELEMENTS_PER_LOT):
                    yield next(decoding)
            except StopIteration as end:
                result: T = end.value
                return result

            if not self._budget.has_room(self._host, ELEMENTS_PER_LOT):
                held = self._budget.held_by(self._host)
                raise TooManyHeldElements(
                    f"unanswered requests from its address already list {held} items: send fewer at once"
                )

            self._budget.reserve(self._host, ELEMENTS_PER_LOT)
            self.count += ELEMENTS_PER_LOT

    def release(self) -> None:
        """Return the elements to the budget, because the request is done."""
        self._budget.give_back(self._host, self.count)


class PausedConnection(Protocol):
    """A connection that has stopped reading because memory is short."""

    def resume_after_memory(self) -> None:
        """Resume reading."""
        ...


class RequestMemory:
    """Lends buffers to the connections of one listener, and pauses their reading while it is over its limit."""

    __slots__ = ("_receive_buffer", "_waiting", "elements", "kept_bytes", "max_bytes", "pool", "receive_view")

    def __init__(self, max_bytes: int) -> None:
        self.max_bytes = max_bytes
        self._receive_buffer: Buffer = bytearray(RECEIVE_BUFFER_BYTES)
        #: The shared receive buffer, or a small part of it while memory is short.
        self.receive_view = memoryview(self._receive_buffer)
        #: Bytes of requests that wait for their turn, or are served in slices.
        self.kept_bytes = 0
        self.pool = BufferPool()
        self.elements = FairBudget(MAX_HELD_ELEMENTS)
        self._waiting: deque[PausedConnection] = deque()

    @property
    def used_bytes(self) -> int:
        """Bytes of all requests that have arrived, whole or in part, and aren't handled yet."""
        return self.pool.lent_bytes + self.kept_bytes

    @property
    def is_short(self) -> bool:
        """Whether the buffered requests use more than ``max_bytes``."""
        return self.used_bytes > self.max_bytes

    def begin_frame(self, received: memoryview, start: int, end: int, need_bytes: int) -> Buffer:
        """Lend a buffer that begins with ``received[start:end]``, the first part of a frame of ``need_bytes``.

        For a large frame, the shared receive buffer itself is lent, and a pooled buffer replaces it. That saves copying
        most of a batch.
        """
        have_bytes = end - start
        buffer = self.pool.borrow(min(need_bytes, max(0 if self.is_short else FIRST_BUFFER_BYTES, 2 * have_bytes)))
        if start == 0 and received is self.receive_view and len(buffer) == RECEIVE_BUFFER_BYTES:
            buffer, self._receive_buffer = self._receive_buffer, buffer
            self.adapt_receive_buffer()
        else:
            memoryview(buffer)[:have_bytes] = received[start:end]  # assigning to a bytearray would copy twice
        return buffer

    def end_frame(self, buffer: Buffer) -> None:
        """Take back the buffer of a handled frame.

        If it is the right size, it becomes the receive buffer, because it is already in the CPU's cache.
        """
        if len(buffer) == RECEIVE_BUFFER_BYTES:
            buffer, self._receive_buffer = self._receive_buffer, buffer
        self.pool.give_back(buffer)
        self.adapt_receive_buffer()

    def keep(self, frame: memoryview) -> memoryview:
        """Keep the bytes of a request that is served in slices, until `let_go`.

        They are copied only if their buffer is reused.
        """
        self.kept_bytes += len(frame)
        return frame if len(frame) > LARGEST_POOLED_BYTES else memoryview(bytearray(frame))

    def let_go(self, frame: memoryview) -> None:
        """Release what `keep` returned."""
        self.kept_bytes -= len(frame)
        self.adapt_receive_buffer()

    def adapt_receive_buffer(self) -> None:
        """Adapt the receive buffer after memory was taken or released."""
        view = memoryview(self._receive_buffer)
        self.receive_view = view[:SHORT_RECEIVE_BYTES] if self.is_short else view

    def wait(self, connection: PausedConnection) -> None:
        """Resume a connection once there is enough memory."""
        self._waiting.append(connection)

    def resume(self) -> None:
        """Resume waiting connections while there is enough memory."""
        self.adapt_receive_buffer()
        while self._waiting and not self.is_short:
            self._waiting.popleft().resume_after_memory()
