"""Every clock that the source reads. Ruff bans the other ways to read the time.

=====================  ===================================================  ============================================
clock                  use it for                                           under freezegun
=====================  ===================================================  ============================================
``loop.time()``        what is compared with the event loop's timers        stops, and so do the timers
`steady_s`             other durations and deadlines, in any thread         runs
`wall_s`, `wall_ms`,   timestamps and dates. It can jump, so it times       stops, also under time-machine
`wall_datetime`        nothing
a node's `Clock`       a node's timestamps and leases. Each node has its    like `wall_ms` and `steady_s`
                       own, so that a test can make two nodes disagree
``AwakeClock``         the silence of a peer. It leaves out our own pauses  like the clock that it wraps
`thread_cpu_s`,        the cost of work, however busy the machine is        runs
`process_cpu_s`
`real_wall_ms`,        the test kit, which must tell the machine's date     the first runs, and the second stops
`mocked_wall_ms`       from the one that a user's test has set
=====================  ===================================================  ============================================

Write ``clocks.steady_s()``, and don't import a clock by its name or make it a default value. A test can then replace
it here, for all modules. Most clocks are Python's own functions, so reading one costs no call of ours.
"""

import time
from collections.abc import Callable
from importlib.machinery import BuiltinImporter
from typing import TYPE_CHECKING, Protocol

from walrusmq.runtime.system import system

if TYPE_CHECKING:
    from datetime import datetime
    from types import ModuleType

AHEAD_MS = 60_000
"""How far the clocks of healthy machines may differ."""


def _own_time_module() -> ModuleType:
    """Load `time` once more. freezegun finds the functions of the usual module wherever they are, but not these."""
    assert time.__spec__ is not None
    module = BuiltinImporter.create_module(time.__spec__)
    assert module is not None
    BuiltinImporter.exec_module(module)
    return module


steady_s: Callable[[], float] = system.steady_clock or _own_time_module().perf_counter
"""Seconds that never go back. On Linux they stand still during a suspension, so no lease may depend on them."""

wall_s: Callable[[], float] = time.time
"""Seconds since 1970."""

thread_cpu_s: Callable[[], float] = time.thread_time
"""The CPU time of the calling thread."""

process_cpu_s: Callable[[], float] = time.process_time
"""The CPU time of all threads of this process."""

real_wall_ms: Callable[[], int] = system.real_now_ms
"""Milliseconds since 1970, whatever a test does to Python's clocks."""


def wall_ms() -> int:
    """Milliseconds since 1970."""
    return time.time_ns() // 1_000_000


def wall_datetime() -> datetime:
    """The date and time in UTC."""
    from datetime import UTC, datetime

    return datetime.fromtimestamp(wall_s(), UTC)


def mocked_wall_ms() -> int | None:
    """Milliseconds since 1970 as a user's test sees them. None if its mock returns no usable time.

    It asks ``datetime``, because freezegun gives some callers the real ``time.time``.
    """
    import datetime

    try:
        seconds = datetime.datetime.now().timestamp()
    except Exception:  # a mock may raise anything
        return None
    return int(seconds * 1000) if isinstance(seconds, float) else None


class Clock(Protocol):
    """A node's clock: wall time for timestamps, and monotonic time for leases and timeouts."""

    def now_ms(self) -> int:
        """Milliseconds since 1970, as clients and records see them."""
        ...

    def monotonic(self) -> float:
        """Seconds that never go back."""
        ...


class SystemClock:
    """The `Clock` of a node that wasn't given another."""

    def now_ms(self) -> int:
        return time.time_ns() // 1_000_000  # each produce request reads it, so it doesn't call `wall_ms`

    #: Unlike `steady_s`, this keeps running while the machine is suspended, because a lease must expire meanwhile.
    monotonic = staticmethod(system.lease_clock)


def is_ahead(time_ms: int, now_ms: int) -> bool:
    """Whether a past event is dated in the future. One of the two clocks is wrong, so the time says nothing."""
    return time_ms > now_ms + AHEAD_MS


def is_dated(timestamp: int, now_ms: int) -> bool:
    """Whether a record's timestamp tells its age: it has one, and that isn't ahead."""
    return 0 <= timestamp <= now_ms + AHEAD_MS
