"""A watchdog thread of ``walrusmq serve``, for when the event loop is blocked, for example by a hanging disk write.

The thread logs where the loop is stuck. It also disconnects clients, so that they find the new leaders without waiting
for their own timeouts.
"""

import logging
import sys
import threading
import time
import traceback
from collections.abc import Callable

from walrusmq.runtime.disk.disk_health import DiskHealth

logger = logging.getLogger("walrusmq.disk")

PAUSE_S = 0.5


def watch_loop(disk: DiskHealth, hang_up: Callable[[], None]) -> None:
    """Start the watchdog for the calling thread's event loop.

    The loop counts as blocked while the periodic checks of ``disk`` don't run.
    """
    arguments = disk, hang_up, threading.get_ident()
    threading.Thread(target=_watch, args=arguments, name="blocked loop", daemon=True).start()


def _watch(disk: DiskHealth, hang_up: Callable[[], None], loop_thread: int) -> None:
    """The watchdog's loop.

    It counts its own sleeps instead of reading a clock, so a suspended process raises no false alarm.
    """
    seen = 0
    blocked_s = 0.0
    is_reported = False
    while True:
        time.sleep(PAUSE_S)
        if disk.check_count != seen or not disk.is_watching:
            seen = disk.check_count
            blocked_s = 0.0
            is_reported = False
            continue

        blocked_s += PAUSE_S
        if blocked_s >= disk.timeout_s():
            hang_up()  # before logging, which may block on the same disk
            if not is_reported:
                is_reported = True
                logger.error("this node answers nobody: %s", what_blocks(disk, loop_thread, blocked_s))


def what_blocks(disk: DiskHealth, loop_thread: int, blocked_s: float) -> str:
    """The line at which the loop waits, and the calls to the disk that are under way."""
    frame = sys._current_frames().get(loop_thread)
    place = traceback.extract_stack(frame, limit=1)[0] if frame else None
    text = f"its event loop has been blocked for {blocked_s:g} s"

    if calls := list(disk.files.under_way.copy().values()):
        return f"{text}, and the disk of {disk.folder} hangs in {calls[-1].name} of {calls[-1].path}"
    if frame and any("importlib._bootstrap" in caller.f_code.co_filename for caller, _ in traceback.walk_stack(frame)):
        return f"{text} while Python imports a module: the machine is overloaded, or the installation's disk is slow"

    where = f" in {place.name} (`{place.line}`)" if place else ""
    return f"{text}{where}. If that reads or writes a file, the disk of {disk.folder} hangs"
