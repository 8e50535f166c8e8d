"""Decides whether a node's disk is *failing*, with errors or hung calls. `WatchedFiles` reports all file calls.

A disk is failing if a call has taken too long, if a write has failed for a reason other than lack of space, or if the
metadata log can't be written. It is healthy again once the problem is over, and a *probe* has written and read a small
file.

A read error usually means that one file is corrupt, so that file is reported for repair. The disk is failing only
if many files have read errors, or if the probe fails too.

A disk that is only *slow* stays in service. Every timeout that waits for a disk grows with it: see `scaled_timeout_s`.
"""

import asyncio
import contextlib
import logging
import os
from collections.abc import Callable, Sequence
from typing import NamedTuple

from walrusmq.runtime.disk.disk_space import DiskSpace
from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.disk.watched_files import NOT_THE_DISKS_FAULT, Call, WatchedFiles
from walrusmq.runtime.disk.whole_files import UNFINISHED, write_exactly
from walrusmq.runtime.work.background import Background
from walrusmq.runtime.work.tasks import aligned_delay_s

logger = logging.getLogger("walrusmq.disk")

CHECK_S = 0.25
QUIET_S = 1.0
"""A failing disk is probed once no call has failed or hung for this long."""
MAX_UNREADABLE_FILES = 5
UNREADABLE_S = 60.0
"""The disk is failing if `MAX_UNREADABLE_FILES` files have read errors within this time."""
SLOW_SYNC_S = 0.25
"""A disk is slow if its usual sync takes this long."""
SLOW_PROBE_CHECKS = 20
"""After a slow sync, the disk is probed at every so many checks. Otherwise an idle node would miss its recovery."""
SYNCS_IN_A_ROW = 8
"""The most syncs that a node makes before it answers another: those that are under way, and then the answer's."""
PROBE_FILE = "probe" + UNFINISHED
PROBE_BYTES = 512


class DiskFault(NamedTuple):
    """Why a disk is failing."""

    call: str
    text: str


LOG_FAULT = DiskFault("pwrite", "the metadata log can't be written")


class DiskHealth:
    """Monitors one disk. ``fault`` is None while it is healthy, and changes only in `check`, on the event loop.

    Args:
        files: The file system. Only calls through the wrapper in the attribute ``files`` are monitored.
        folder: The folder whose disk is monitored.
        inner: The folders in ``folder`` that are probed too, since they may be on other disks.
        timeout_s: Returns how long a call may take before it counts as hanging.
    """

    def __init__(self, files: Files, folder: str, inner: Sequence[str], timeout_s: Callable[[], float]) -> None:
        self.files = WatchedFiles(files)
        self.folder = folder
        self.fault: DiskFault | None = None
        # The disk's users are built after it, and each sets its own hook when it is ready.
        self.on_fault: Callable[[], None] = lambda: None
        self.on_recovery: Callable[[], None] = lambda: None
        """Called when the disk starts to fail, and when it is healthy again."""
        self.on_unreadable: Callable[[str, str], None] = lambda path, reason: None
        """Called with the path and the reason when a file on a healthy disk can't be read."""
        self.is_log_failing: Callable[[], bool] = lambda: False
        """Returns whether the metadata log can't be written, even if only for lack of space."""
        self.check_count = 0
        self.timeout_s = timeout_s
        self._probed = [folder, *(os.path.join(folder, name) for name in inner)]
        self._thread = Background("walrus-probe")
        self._probing: asyncio.Future[DiskFault | None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._space = DiskSpace(0, 0)
        self._last_fault_check = 0
        self._probe_check = 0
        self._unreadable: dict[str, int] = {}
        """The files with recent read errors, each with the `check_count` at its latest error."""

    @property
    def is_watching(self) -> bool:
        """Whether it is between `start` and `stop`."""
        return self._timer is not None and not self._timer.cancelled()

    @property
    def problem(self) -> str:
        """A line for operators that names the disk and the call. Empty while the disk is healthy."""
        return "" if self.fault is None else f"the disk of {self.folder} is failing: {self.fault.text}"

    @property
    def slow_call(self) -> Call | None:
        """The oldest unfinished call, if it was already running at the last check."""
        oldest = next(iter(self.files.under_way.copy().values()), None)
        return oldest if oldest is not None and oldest.checks else None

    @property
    def is_stalled(self) -> bool:
        """Whether a call seems to hang. Status reports must then avoid the disk, or they would hang too."""
        call = self.slow_call
        return call is not None and call.checks * CHECK_S > min(QUIET_S, self.timeout_s())

    @property
    def usual_sync_s(self) -> float:
        """The median duration of the latest syncs."""
        recent = sorted(self.files.recent_syncs_s.copy())
        return recent[(len(recent) - 1) // 2] if recent else 0.0

    def scaled_timeout_s(self, usual_s: float, steps: int = 1) -> float:
        """The timeout for work that waits for any node's disk: ``usual_s``, or more while this disk is slow.

        ``steps`` is how many nodes' answers the work needs, one after the other. Disks often slow down together, and
        giving up on one that is no slower than this one would gain nothing.
        """
        call = self.slow_call
        under_way_s = 0.0 if call is None else (call.checks - 1) * CHECK_S
        sync_s = max(under_way_s, self._longest_sync_s)
        syncs = steps * SYNCS_IN_A_ROW
        if syncs * sync_s <= usual_s:
            return usual_s

        return max(usual_s, syncs * min(sync_s, self.timeout_s()))

    @property
    def _longest_sync_s(self) -> float:
        return max(self.files.recent_syncs_s.copy(), default=0.0)

    def space(self) -> DiskSpace:
        """The disk's space, for status reports. While the disk hangs or fails, this returns the last known values."""
        if not self.is_stalled:
            with contextlib.suppress(OSError):  # `WatchedFiles` has recorded the failure
                self._space = DiskSpace.of(self.files, self.folder)
        return self._space

    def is_full(self) -> bool:
        """Whether space is so short that files are removed without ``file.delete.delay.ms``."""
        try:
            return DiskSpace.of(self.files, self.folder).is_full
        except OSError:  # the writes report a disk that fails
            return False

    def start(self) -> None:
        """Check the disk every `CHECK_S`."""
        self.space()
        self._schedule_check()

    def _schedule_check(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(aligned_delay_s(CHECK_S), self._check_and_reschedule)

    async def stop(self) -> None:
        """Stop checking, and wait for the probe."""
        if self._timer is not None:
            self._timer.cancel()
        await self._thread.stop()

    def _check_and_reschedule(self) -> None:
        self._schedule_check()
        self.check()

    def check(self) -> None:
        """Update ``fault`` from the calls that have hung or failed since the last check."""
        self.check_count += 1
        hung = self._hung_call()
        failed = self._failed_call()
        probed = self._pop_probe_result()
        fault = hung or failed or probed
        if fault is None and self.is_log_failing():
            fault = LOG_FAULT

        if fault is not None:
            self._last_fault_check = self.check_count
            self._set(self.fault or fault)
        elif self.fault is not None and self._probing is None:
            if self._probe_check > self._last_fault_check:
                self._set(None)
            elif (self.check_count - self._last_fault_check) * CHECK_S >= QUIET_S:
                self._begin_probe()
        elif self.check_count % SLOW_PROBE_CHECKS == 0 and self._longest_sync_s >= SLOW_SYNC_S:
            self._begin_probe()

    async def examine(self) -> None:
        """Probe the disk now, and update ``fault``. Without a probe, an idle node wouldn't notice a broken disk."""
        if self.fault is None and self.is_watching:
            probing = self._begin_probe()
            await asyncio.wait([probing], timeout=self.timeout_s() + 3 * CHECK_S)
            if probing.done() and probing.result() is not None:
                self.check()

    def _set(self, fault: DiskFault | None) -> None:
        if fault != self.fault:
            self.fault = fault
            if fault is None:
                logger.warning("the disk of %s works again", self.folder)
                self.on_recovery()
            else:
                logger.error("%s", self.problem)
                self.on_fault()

    def _hung_call(self) -> DiskFault | None:
        for running in self.files.under_way.copy().values():
            running.checks += 1

        call = self.slow_call
        timeout_s = self.timeout_s()
        if call is None or (call.checks - 1) * CHECK_S < timeout_s:
            return None
        return DiskFault(call.name, f"{call.name} of {call.path} has taken more than {timeout_s:g} s")

    def _failed_call(self) -> DiskFault | None:
        failures = self.files.failures
        fault = None
        unreadable = {}

        for _ in range(len(failures)):
            name, path, reason, is_write = failures.popleft()
            text = f"{name} of {path} has failed: {reason}"
            if is_write:
                fault = fault or DiskFault(name, text)
                continue

            unreadable[path] = reason
            if self._record_unreadable(path) >= MAX_UNREADABLE_FILES:
                self._unreadable.clear()
                fault = fault or DiskFault(name, f"{text}, as have reads of {MAX_UNREADABLE_FILES - 1} other files")

        if not (fault or self.fault):
            for path, reason in unreadable.items():
                self.on_unreadable(path, reason)
        return fault

    def _record_unreadable(self, path: str) -> int:
        """Record a read error, and probe the disk if it is the file's first. Returns how many files are affected."""
        since = self.check_count - UNREADABLE_S / CHECK_S
        self._unreadable = {known_path: check for known_path, check in self._unreadable.items() if check > since}

        if path not in self._unreadable and self.fault is None:
            self._begin_probe()
        self._unreadable[path] = self.check_count
        return len(self._unreadable)

    def _begin_probe(self) -> asyncio.Future[DiskFault | None]:
        if self._probing is None:
            self._probe_check = self.check_count
            self._probing = self._thread.run(self._probe)
        return self._probing

    def _pop_probe_result(self) -> DiskFault | None:
        if self._probing is None or not self._probing.done():
            return None
        probing = self._probing
        self._probing = None
        return probing.result()

    def _probe(self) -> DiskFault | None:
        """Write, sync, read and remove a small file in each folder. Runs on the thread."""
        for folder in self._probed:
            try:
                _use_file(self.files, os.path.join(folder, PROBE_FILE))
            except OSError as error:
                if error.errno not in NOT_THE_DISKS_FAULT:
                    return DiskFault("probe", f"a new file in {folder} can't be written and read: {error.strerror}")
        return None


def _use_file(files: Files, path: str) -> None:
    fd = files.open(path, create=True)
    try:
        write_exactly(files, fd, bytes(PROBE_BYTES), 0)
        files.fdatasync(fd)
        files.pread(fd, PROBE_BYTES, 0)
    finally:
        files.close(fd)
        files.unlink(path)
