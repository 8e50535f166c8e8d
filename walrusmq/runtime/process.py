"""The limits of this process: how many files it may open and who gets them, and how it uses memory.

`walrusmq serve` raises them for its process, which does nothing else. An embedded Node leaves them as they are.
"""

from __future__ import annotations

import contextlib
import gc
import sys
import time
from typing import TYPE_CHECKING

if TYPE_CHECKING or sys.platform != "win32":
    import resource

#: Windows' ``select`` takes 512 sockets. Half of this limit is for segments, and the rest stays below that.
WINDOWS_FILES = 1_024

#: More handles than this gain nothing, even where the system has no limit.
MAX_SEGMENT_FILES = 16_384
#: The minimum that a node needs.
MIN_FILES = 16
#: Reserved for HTTP, other nodes, the metadata log, and connections that are about to be refused.
OTHER_FILES = 192
#: Tried in this order if the soft limit can't be raised to the hard one (macOS says "unlimited" and then refuses it).
FALLBACK_FILE_LIMITS = (65_536, 10_240)

#: How many new objects trigger a young collection, and how many collections each older generation skips. Collecting the
#: oldest generation then scans about 12,000 objects, which takes 5 ms.
GARBAGE_THRESHOLDS = (3_000, 1, 0)
#: The whole heap is scanned only after it has doubled, and has grown by this many objects (about 150 MB).
FULL_SCAN_GROWTH = 2_000_000
#: It must also have stayed that large for this long. What a burst of requests allocates goes away by itself.
FULL_SCAN_AFTER_S = 600.0
OLDEST_GENERATION = 2

#: glibc's names for what ``mallopt`` sets (malloc.h).
M_TRIM_THRESHOLD = -1
M_MMAP_THRESHOLD = -3
#: asyncio receives into fresh 256 KiB blocks: glibc would map and unmap each of them, at several times the cost of the
#: request in it. This is glibc's maximum on 64 bits.
MMAP_THRESHOLD_BYTES = 32 << 20
#: Free memory at the heap's top that is kept rather than given back and faulted in again.
TRIM_THRESHOLD_BYTES = 64 << 20

#: A container's memory limit, with cgroups v2 and v1.
MEMORY_LIMIT_FILES = ("/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes")
#: What a node needs besides its buffers.
BASE_MEMORY_BYTES = 48 << 20
#: Room for a few requests of the usual maximum size.
MIN_BUFFERED_BYTES = 4 << 20


def room_for_buffers(wanted_bytes: int) -> int:
    """As much of ``wanted_bytes`` as this container can afford.

    That is a third of its spare memory, because requests, responses and batches that wait for the disk may each take
    that much.
    """
    for path in MEMORY_LIMIT_FILES:
        with contextlib.suppress(OSError, ValueError), open(path, "rb") as limit:  # no such file, or it says "max"
            return min(wanted_bytes, max(MIN_BUFFERED_BYTES, (int(limit.read()) - BASE_MEMORY_BYTES) // 3))
    return wanted_bytes


def share_of_segments() -> int:
    """Half of the files that this process may open."""
    limit = _limit()
    return MAX_SEGMENT_FILES if limit is None else max(MIN_FILES, min(limit // 2, MAX_SEGMENT_FILES))


def room_for_connections(segment_files: int) -> int | None:
    """How many clients may connect alongside this many open segments. None if there is no limit."""
    if sys.platform == "win32":  # fewer open segments make no more room in ``select``
        segment_files = max(segment_files, WINDOWS_FILES // 2)
    limit = _limit()
    return None if limit is None else max(MIN_FILES, limit - segment_files - OTHER_FILES)


def _limit() -> int | None:
    if sys.platform == "win32":
        return WINDOWS_FILES
    soft_limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return None if soft_limit == resource.RLIM_INFINITY else soft_limit


def peak_bytes_and_max_files() -> tuple[int, int] | None:
    """The peak of resident memory, and the limit on open files. None if the system doesn't say."""
    if sys.platform == "win32":
        return None
    peak_bytes = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024)
    return peak_bytes, resource.getrlimit(resource.RLIMIT_NOFILE)[0]


def raise_file_limit() -> None:
    """Let this process open as many files as the system allows it: each connection and each segment takes some."""
    if sys.platform == "win32":
        return
    soft_limit, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    for limit in (hard_limit, *FALLBACK_FILE_LIMITS):
        if soft_limit != resource.RLIM_INFINITY and (limit == resource.RLIM_INFINITY or limit > soft_limit):
            with contextlib.suppress(OSError, ValueError):
                resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard_limit))
                return


def hard_file_limit() -> int | None:
    """The most that a process can ask for. Negative for no limit, and None if the system has no such setting."""
    if sys.platform == "win32":
        return None
    return resource.getrlimit(resource.RLIMIT_NOFILE)[1]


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
    """Called by the garbage collector before and after it works."""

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
            self._known, self._looks_at_all = count, False
        if count <= self._known + max(self._known, FULL_SCAN_GROWTH):
            self._large_since_s = None
        elif self._large_since_s is None:
            self._large_since_s = time.monotonic()
        elif time.monotonic() - self._large_since_s >= FULL_SCAN_AFTER_S:
            gc.unfreeze()
            self._looks_at_all = True


def keep_freed_memory() -> bool:
    """Make glibc reuse freed blocks instead of mapping fresh ones; False if that can't be set."""
    if sys.platform != "linux":
        return False
    try:
        import ctypes
    except OSError:  # clients have used up all file descriptors: the node just runs a little slower
        return False

    library = ctypes.CDLL(None)
    if not hasattr(library, "gnu_get_libc_version"):
        return False
    requested = ((M_MMAP_THRESHOLD, MMAP_THRESHOLD_BYTES), (M_TRIM_THRESHOLD, TRIM_THRESHOLD_BYTES))
    taken = [library.mallopt(option, size) == 1 for option, size in requested]
    return all(taken)


def return_freed_memory() -> None:
    """Give glibc's unused pages back to the system. Call this only if `keep_freed_memory` returned True."""
    import ctypes

    ctypes.pythonapi.malloc_trim(ctypes.c_size_t(0))  # pythonapi finds any symbol of this process
