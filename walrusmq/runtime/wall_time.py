"""The time of day, whatever a test does to Python's clock."""

import ctypes
import sys
import time

if sys.platform == "win32":
    from walrusmq.runtime import windows

    real_now_ms = windows.real_now_ms
else:
    _Timespec = ctypes.c_long * 2
    _clock_gettime = ctypes.PyDLL(None).clock_gettime

    def real_now_ms() -> int:
        """Milliseconds since 1970, from the C library: time-machine replaces each of Python's ways to read them."""
        now = _Timespec()
        _clock_gettime(time.CLOCK_REALTIME, now)
        seconds, nanoseconds = now
        return int(seconds * 1000 + nanoseconds // 1_000_000)
