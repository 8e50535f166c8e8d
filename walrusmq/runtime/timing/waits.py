"""Cheap waiting at scale: deferred responses, and deadlines that don't each need a timer."""

import asyncio
import heapq
from collections.abc import Callable
from typing import Any

from walrusmq.runtime.timing.time_slicer import TimeSlicer

#: The resolution of deadlines. A wait may last this much longer than requested.
DEADLINE_GRAIN_S = 0.1
#: Alarms this close together fire at once, because a wake-up costs more than an alarm.
ALARM_GRAIN_MS = 50
#: Stale deadlines are purged once they outnumber the active ones by this many.
MIN_TO_CLEAR = 64


def wake(waiter: asyncio.Future[None] | None) -> None:
    """Wake the task that awaits this future. Does nothing if there is none, or it was woken or cancelled before."""
    if waiter is not None and not waiter.done():
        waiter.set_result(None)


class Deferred:
    """A response that isn't ready yet. A handler returns it, and other code resolves it later. It is a cheap future."""

    __slots__ = ("_callback", "is_done", "response")

    def __init__(self) -> None:
        self.is_done = False
        self.response: Any = None
        self._callback: Callable[[Any], None] | None = None

    def resolve(self, response: Any) -> None:
        """Give the answer. Later calls change nothing: a timeout and an acknowledgement may both come."""
        if self.is_done:
            return
        self.is_done = True
        self.response = response
        callback = self._callback
        if callback is not None:
            self._callback = None
            callback(response)

    def when_done(self, callback: Callable[[Any], None]) -> None:
        """Call ``callback`` with the answer, immediately if it is ready."""
        if self.is_done:
            callback(self.response)
        else:
            self._callback = callback

    async def wait(self) -> Any:
        """Return the answer once it is ready. Use it instead of `when_done`."""
        if not self.is_done:
            done = asyncio.Event()
            self._callback = lambda _: done.set()
            await done.wait()
        return self.response


class Deadlines:
    """Waits, bucketed by deadline. A `DeadlineTimer` calls ``expire`` every `DEADLINE_GRAIN_S` while there are any."""

    __slots__ = ("_buckets", "_when_needed")

    def __init__(self, when_needed: Callable[[], None] = lambda: None) -> None:
        """``when_needed`` is called for each new bucket, so that the timer can start if it has stopped."""
        self._buckets: dict[int, dict[object, Callable[[], None]]] = {}
        self._when_needed = when_needed

    @property
    def has_waits(self) -> bool:
        """Whether any deadline is pending."""
        return bool(self._buckets)

    def add(self, owner: object, at_s: float, expired: Callable[[], None]) -> int:
        """Call ``expired`` once ``at_s`` (monotonic seconds) has passed; returns the bucket for ``remove``."""
        bucket = int(at_s / DEADLINE_GRAIN_S) + 1
        waits = self._buckets.get(bucket)
        if waits is None:
            waits = self._buckets[bucket] = {}
            self._when_needed()
        waits[owner] = expired
        return bucket

    def remove(self, owner: object, bucket: int) -> None:
        """Cancel the deadline of ``owner``, whose wait has ended."""
        waits = self._buckets.get(bucket)
        if waits is not None:
            waits.pop(owner, None)
            if not waits:
                del self._buckets[bucket]

    def expire(self, now_s: float) -> None:
        """Call back every wait whose deadline has passed."""
        if not self._buckets:
            return
        now = int(now_s / DEADLINE_GRAIN_S)
        for bucket in sorted(b for b in self._buckets if b <= now):
            for expired in self._buckets.pop(bucket).values():
                expired()

    def expire_all(self) -> None:
        """Call back every wait: the node is stopping."""
        while self._buckets:
            _, waits = self._buckets.popitem()
            for expired in waits.values():
                expired()


class DeadlineTimer:
    """Owns `Deadlines`, and expires them. It runs only while there are waits, so it doesn't wake an idle node."""

    def __init__(self, monotonic: Callable[[], float]) -> None:
        self.deadlines = Deadlines(when_needed=self._start)
        self._monotonic = monotonic
        self._timer: asyncio.TimerHandle | None = None

    def stop(self) -> None:
        """Cancel the timer, and call back every wait."""
        if self._timer is not None:
            self._timer.cancel()
        self.deadlines.expire_all()

    def _start(self) -> None:
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(DEADLINE_GRAIN_S, self._expire)

    def _expire(self) -> None:
        self._timer = None
        self.deadlines.expire(self._monotonic())
        if self.deadlines.has_waits:
            self._start()


class Alarms:
    """Calls back with a key and the time once its deadline has come. Used on the event loop.

    The call is never early. It may be `ALARM_GRAIN_MS` late, or more if many alarms fire at once.

    Postponing a deadline doesn't move the alarm: it fires at the old time, and the callback must arm it again.
    """

    __slots__ = ("_armed", "_heap", "_is_stopped", "_now_ms", "_ring", "_slicer", "_timer", "_timer_ms")

    def __init__(self, now_ms: Callable[[], int], ring: Callable[[str, int], None], slicer: TimeSlicer) -> None:
        self._slicer = slicer
        self._now_ms = now_ms
        self._ring = ring
        self._heap: list[tuple[int, str]] = []
        self._armed: dict[str, int] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._timer_ms = 0
        self._is_stopped = False

    def arm(self, key: str, deadline_ms: int) -> None:
        """Set a key's alarm, unless it already has an earlier one."""
        armed_ms = self._armed.get(key)
        if armed_ms is not None and armed_ms <= deadline_ms:
            return
        self._armed[key] = deadline_ms
        heapq.heappush(self._heap, (deadline_ms, key))
        if len(self._heap) > MIN_TO_CLEAR + 2 * len(self._armed):
            self._heap = [(deadline_ms, key) for key, deadline_ms in self._armed.items()]
            heapq.heapify(self._heap)
        self._set_timer()

    def forget(self, key: str) -> None:
        """Cancel the alarm of a deleted key."""
        self._armed.pop(key, None)

    def stop(self) -> None:
        """Cancel all alarms."""
        self._is_stopped = True
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _set_timer(self) -> None:
        if not self._heap or self._is_stopped:
            return
        first_ms = -(-self._heap[0][0] // ALARM_GRAIN_MS) * ALARM_GRAIN_MS
        if self._timer is not None:
            if self._timer_ms <= first_ms:
                return
            self._timer.cancel()
        self._timer_ms = first_ms
        delay_s = max(first_ms - self._now_ms(), 0) / 1000
        self._timer = asyncio.get_running_loop().call_later(delay_s, self._time_is_up)

    def _time_is_up(self) -> None:
        self._slicer.work_off(self._ring_next)

    def _ring_next(self) -> bool:
        """Ring the first alarm if it is due, or else set the timer for it and return False."""
        now_ms = self._now_ms()
        if self._is_stopped or not self._heap or self._heap[0][0] > now_ms:
            if self._timer is not None:
                self._timer.cancel()
                self._timer = None
            self._set_timer()
            return False
        deadline_ms, key = heapq.heappop(self._heap)
        if self._armed.get(key) == deadline_ms:
            del self._armed[key]
            self._ring(key, now_ms)
        return True
