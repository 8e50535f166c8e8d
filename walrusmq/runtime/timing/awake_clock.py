"""A clock that stands still while this process is paused. It times the sessions and timeouts of peers and clients.

A process pauses when a laptop sleeps, a virtual machine is migrated, or the event loop is blocked. It receives nothing
meanwhile, so it must not conclude that its peers have gone silent. This clock is never ahead of real time, so it is
safe wherever waiting longer is safe. A node must not use it for its own lease, because the other nodes may have let
that lease expire during the pause.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from math import inf

from walrusmq.runtime.work.tasks import aligned_delay_s

PULSE_S = 0.25
"""How often a started clock reads itself. An idle node wakes up this often anyway."""
MAX_STEP_S = 0.3
"""The most that the clock advances during one pause.

This plus Raft's heartbeat interval is below the election timeout.
"""
RECENT_PULSES = 8
"""How many pulses `AwakeClock.usual_lag_s` looks back."""
MAX_EXTENSION_S = 60.0
"""The most that progress extends a timeout. Otherwise other work's progress could hide that this work hangs."""
TIMER_GRAIN_S = 0.002
"""The event loop may run a timer this much too early."""


class AwakeClock:
    """Monotonic seconds, without the pauses of this process. Use it on one event loop.

    Args:
        monotonic: The real clock.
        max_step_s: A longer gap between two readings counts as a pause. Pass this if the owner reads the clock
            regularly. Otherwise the clock shows real time until `start` is called.
    """

    __slots__ = ("_lags_s", "_max_step_s", "_monotonic", "_paused_s", "_pulse", "_read_s")

    def __init__(self, monotonic: Callable[[], float], max_step_s: float = inf) -> None:
        self._monotonic = monotonic
        self._max_step_s = max_step_s
        self._read_s = monotonic()
        self._paused_s = 0.0
        self._pulse: asyncio.TimerHandle | None = None
        self._lags_s = deque([0.0] * RECENT_PULSES, maxlen=RECENT_PULSES)

    def start(self) -> None:
        """Read the clock every `PULSE_S`, so that a longer gap between two readings proves a pause."""
        self.monotonic()
        self._max_step_s = MAX_STEP_S
        self._pulse = asyncio.get_running_loop().call_later(aligned_delay_s(PULSE_S), self._beat)

    def _beat(self) -> None:
        assert self._pulse is not None
        self._lags_s.append(asyncio.get_running_loop().time() - self._pulse.when())
        self.start()

    @property
    def usual_lag_s(self) -> float:
        """How late the event loop has often been in the last seconds. One or two stalls don't count."""
        return sorted(self._lags_s)[-3]

    def stop(self) -> None:
        """Stop detecting pauses, so that the clock advances with real time."""
        self._max_step_s = inf
        if self._pulse is not None:
            self._pulse.cancel()

    def monotonic(self) -> float:
        """The time in seconds. Compare it only with other readings of this clock."""
        before_s = self._read_s
        self._read_s = self._monotonic()
        if (missed_s := self._read_s - before_s - self._max_step_s) > 0:
            self._paused_s += missed_s
        return self._read_s - self._paused_s

    def paused_s(self) -> float:
        """The sum of all pauses so far, for deadlines that must be kept in real time."""
        self.monotonic()
        return self._paused_s

    @asynccontextmanager
    async def timeout(self, delay_s: float, progress_s: Callable[[], float] = lambda: -inf) -> AsyncIterator[None]:
        """Like ``asyncio.timeout``, but a pause extends the limit by its length.

        ``progress_s`` returns when the work last advanced, on this clock. The delay counts from then.
        """
        loop = asyncio.get_running_loop()
        paused_s = self.paused_s()
        began_s = since_s = self.monotonic()
        timer: asyncio.TimerHandle

        def expire() -> None:
            nonlocal timer, paused_s, since_s
            advanced_s = min(progress_s(), began_s + MAX_EXTENSION_S)
            is_extended = self.paused_s() > paused_s or advanced_s > since_s
            paused_s = self.paused_s()
            since_s = max(since_s, advanced_s)

            left_s = since_s + delay_s - self.monotonic()
            if is_extended and left_s > TIMER_GRAIN_S:
                timer = loop.call_later(left_s, expire)
            else:
                limit.reschedule(loop.time())

        async with asyncio.timeout(None) as limit:
            timer = loop.call_later(delay_s, expire)
            try:
                yield
            finally:
                timer.cancel()
