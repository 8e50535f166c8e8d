"""Divides this process's file descriptors and memory among their uses, and tunes the garbage collector.

Only `walrusmq serve` changes process-wide settings. An embedded Node leaves them as they are.
"""

import gc
import sys

from walrusmq.runtime.system import system
from walrusmq.runtime.timing import clocks

#: The most segment files to keep open. More would gain nothing, even where the system has no limit.
MAX_SEGMENT_FILES = 16_384
#: The fewest descriptors that a node gets for its segments, and likewise for its clients.
MIN_FILES = 16
#: Descriptors for HTTP, other nodes, the metadata log, and connections that are about to be refused. They take at most
#: a quarter of the process's limit.
OTHER_FILES = 192

#: How many new objects trigger a young collection, and how many collections each older generation skips. Collecting the
#: oldest generation then scans about 12,000 objects, which takes 5 ms.
GARBAGE_THRESHOLDS = (3_000, 1, 0)
#: The whole heap is scanned only after it has doubled, and has grown by this many objects (about 150 MB).
FULL_SCAN_GROWTH = 2_000_000
#: The heap must also have stayed that large for this long, because a burst of requests frees its memory anyway.
FULL_SCAN_AFTER_S = 600.0
OLDEST_GENERATION = 2

#: The memory that a node needs besides its buffers.
BASE_MEMORY_BYTES = 48 << 20
#: Room for a few requests of the usual maximum size.
MIN_BUFFERED_BYTES = 4 << 20


def room_for_buffers(wanted_bytes: int) -> int:
    """As much of ``wanted_bytes`` as this container or service can afford.

    That is a third of its spare memory, because requests, responses and batches that wait for the disk may each take
    that much.
    """
    if (limit_bytes := system.memory_limit_bytes()) is None:
        return wanted_bytes
    return min(wanted_bytes, max(MIN_BUFFERED_BYTES, (limit_bytes - BASE_MEMORY_BYTES) // 3))


def share_of_segments() -> int:
    """How many segment files may be open: half of this process's file limit, within fixed bounds."""
    limit = system.file_limit()
    return MAX_SEGMENT_FILES if limit is None else max(MIN_FILES, min(limit // 2, MAX_SEGMENT_FILES))


def room_for_connections(segment_files: int) -> int | None:
    """How many clients may connect alongside this many open segments. None if there is no limit."""
    if (limit := system.file_limit()) is None:
        return None
    return max(MIN_FILES, limit - segment_files - min(OTHER_FILES, limit // 4))


def peak_bytes_and_max_files() -> tuple[int, int] | None:
    """The peak of resident memory, and the limit on open files or -1. None if the system doesn't say."""
    peak_bytes = system.peak_memory_bytes()
    return None if peak_bytes is None else (peak_bytes, system.file_limit() or -1)


def collect_garbage_quickly() -> None:
    """Make full garbage collections scan only the objects created since the last one.

    With 10,000 partitions, scanning everything takes 100 ms, in which nobody is served. Survivors are still
    freed when their last reference goes, so partitions and groups must not be part of a reference cycle.
    For smaller cycles, such as those of connections, the whole heap is scanned after it has grown a lot.
    """
    gc.freeze()
    gc.set_threshold(*GARBAGE_THRESHOLDS)
    gc.callbacks.append(_Survivors())
    gc.enable()


class _Survivors:
    """A garbage collector callback that freezes the survivors of full collections, and unfreezes a grown heap."""

    def __init__(self) -> None:
        self._known = sys.getallocatedblocks()
        self._looks_at_all = False
        self._large_since_s: float | None = None

    def __call__(self, phase: str, info: dict[str, int]) -> None:
        if phase != "stop" or info["generation"] != OLDEST_GENERATION:
            return

        gc.freeze()
        count = sys.getallocatedblocks()  # gc.get_freeze_count() would walk over all objects
        if self._looks_at_all:
            self._known = count
            self._looks_at_all = False

        if count <= self._known + max(self._known, FULL_SCAN_GROWTH):
            self._large_since_s = None
        elif self._large_since_s is None:
            self._large_since_s = clocks.steady_s()
        elif clocks.steady_s() - self._large_since_s >= FULL_SCAN_AFTER_S:
            gc.unfreeze()
            self._looks_at_all = True
