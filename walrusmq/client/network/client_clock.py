"""Lets the clients share an event loop with a program that blocks it.

A timer, the *pulse*, shows whether the loop runs. While the pulse is overdue, the clients' clock stands still, so a
timeout counts only time in which its client could run. The clients are then *behind*, and they *catch up* on their
heartbeats, commits and sends before they return to the program. One turn of the loop wouldn't be enough for that.

After a *stall*, which is one very long turn, callers return to the program one at a time, since each may block again.
A loop with shorter turns is merely *busy*. Heartbeats get through there, and a queue would only starve the callers.
"""

import asyncio
from collections import deque
from math import inf
from typing import Any, Protocol
from weakref import WeakSet, WeakValueDictionary

from walrusmq.runtime.timing.awake_clock import PULSE_S, AwakeClock

TURN_S = 0.01
"""How long a consumer hands out records before the event loop and the other partitions get their turn."""
LATE_S = 0.02
"""A pulse that is later than this proves that the loop was blocked. Windows' timers can be 16 ms late."""
QUICK_PULSE_S = 0.02
QUICK_PULSES = 50
"""A program that has blocked will do so again. So this many pulses come quickly, to notice shorter blocks too."""
CATCH_UP_SHARE = 0.1
MIN_CATCH_UP_S = 0.002
MAX_CATCH_UP_S = 1.0
"""Catching up takes at most this share of the blocked time, so a distant or dead broker hardly slows the program."""
QUIET_TURNS = 8
"""The clients have caught up after this many turns without a request. No timer or response needs more to cause one."""
STALL_S = 0.5
STALL_PULSES = 8
"""A stall lasts until this many pulses have come on time."""
LOADED_TURNS = 3
MAX_LOAD_S = 1.0
"""If this many turns are slow although all callers wait, other tasks load the loop. That load is no part of a stall."""


class Client(Protocol):
    """A `Cluster`, as its clock sees it."""

    def pending_work(self) -> list[asyncio.Future[Any]]: ...


class ClientClock(AwakeClock):
    """The clock of all clients on one event loop. While none of them is open, it advances with real time."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(loop.time)
        self._loop = loop
        self._clients: WeakSet[Client] = WeakSet()
        self._overdue_at = inf
        """When the next pulse is overdue, by the loop's clock."""
        self._quick_pulses = 0
        self._behind_until = -inf
        self._returned_at = -inf
        """When a caller last returned to the program in a late turn, by the loop's clock."""

        self.pulses = 0
        """A caller that sees this change knows that the loop has run."""
        self._late_s = 0.0
        """How late the next pulse is."""
        self._load_s = 0.0
        self._stall_ends_at_pulse = 0
        self._queue: deque[asyncio.Future[None]] = deque()

    def add(self, client: Client) -> None:
        """Watch the loop for a client that is starting."""
        self._clients.add(client)
        if self._pulse is None:
            self._beat()

    def remove(self, client: Client) -> None:
        """Forget a closed client. The pulse ends with the last."""
        self._clients.discard(client)
        if not self._clients:
            self._beat()

    def _beat(self) -> None:
        self.monotonic()
        self.pulses += 1
        was_late = self._late_s > 0
        self._late_s = 0.0
        if self._quick_pulses <= QUICK_PULSES - STALL_PULSES:  # that many pulses were on time
            self._load_s = 0.0

        if self._pulse is not None:
            self._pulse.cancel()

        if not self._clients:
            self._pulse = None
            self._overdue_at = inf
            return

        delay_s = QUICK_PULSE_S if self._quick_pulses else PULSE_S
        self._quick_pulses = max(self._quick_pulses - 1, 0)
        self._overdue_at = self._read_s + delay_s + LATE_S

        self._pulse = self._loop.call_later(delay_s, self._beat)
        if was_late:  # the timer would miss the next turn, and two slow turns would then look like one
            self._loop.call_soon(self._beat_early, self._pulse)

    def _beat_early(self, pulse: asyncio.TimerHandle) -> None:
        if pulse is self._pulse:
            self._beat()

    def monotonic(self) -> float:
        """The time in seconds. Compare it only with other readings of this clock."""
        before_s = self._read_s
        self._read_s = real_s = self._loop.time()
        if real_s > self._overdue_at:
            self._leave_out(real_s - self._overdue_at)
        elif real_s < before_s:  # a user's test has replaced the loop's clock, so the pulse might never come
            self._paused_s -= before_s - real_s
            self._beat()
        return real_s - self._paused_s

    def _leave_out(self, blocked_s: float) -> None:
        self._paused_s += blocked_s
        self._overdue_at = self._read_s
        self._quick_pulses = QUICK_PULSES

        self._late_s += blocked_s
        if self._late_s > STALL_S + self._load_s or self.is_in_stall:
            self._stall_ends_at_pulse = self.pulses + STALL_PULSES

        now = self._read_s - self._paused_s
        owed_s = max(self._behind_until - now, MIN_CATCH_UP_S) + blocked_s * CATCH_UP_SHARE
        self._behind_until = now + min(owed_s, MAX_CATCH_UP_S)

    @property
    def is_behind(self) -> bool:
        """Whether the loop has been blocked, and the clients haven't caught up since."""
        if self.monotonic() >= self._behind_until:
            return False

        # On a busy loop, every turn is late. A caller must still get some work done in each.
        return not 0 <= self._read_s - self._returned_at < LATE_S

    @property
    def is_in_stall(self) -> bool:
        """Whether there was a stall, and the blocks haven't ceased since."""
        return self.pulses < self._stall_ends_at_pulse

    @property
    def has_stalled(self) -> bool:
        """Whether the clients are behind after a stall."""
        return self.is_behind and self.is_in_stall

    async def catch_up(self) -> None:
        """Let the loop run: for one turn, or after a block until the clients have done their due work."""
        turn_s = await self._time_turn()
        if not self.is_behind:
            return

        if not self.has_stalled and turn_s < TURN_S:  # on a busy loop, the time for catching up is over already
            await self._wait_for_due_work()

        was_first = False
        while not was_first and self.has_stalled:
            was_first = await self._wait_in_queue()

        if self.is_behind:
            self._behind_until = -inf
            self._returned_at = self._read_s

    async def _time_turn(self) -> float:
        began = self._loop.time()
        await asyncio.sleep(0)
        return self._loop.time() - began

    async def _wait_in_queue(self) -> bool:
        """Return True once the caller has reached the front and caught up, or False if the queue was dissolved."""
        queue = self._queue
        place = self._loop.create_future()
        queue.append(place)

        try:
            if queue[0] is not place:
                await place
                if queue is not self._queue:
                    return False
                await asyncio.sleep(0)  # the previous caller may have left its block to a new task

            if self.is_behind:
                await self._catch_up_at_front()
            return True
        finally:
            queue.remove(place)
            if queue:
                _wake(queue[0])

    async def _catch_up_at_front(self) -> None:
        load_s = await self._measure_load()
        await self._wait_for_due_work()
        if not 0 < load_s <= MAX_LOAD_S:
            return

        self._load_s = load_s
        self._stall_ends_at_pulse = 0
        for place in self._queue:
            _wake(place)
        self._queue = deque()

    async def _measure_load(self) -> float:
        """How long the slow turns take while the callers wait. 0 if there are hardly any."""
        slow_turns_s = []
        for _ in range(QUIET_TURNS):
            if (turn_s := await self._time_turn()) >= TURN_S:
                slow_turns_s.append(turn_s)
            if len(slow_turns_s) == LOADED_TURNS or turn_s > MAX_LOAD_S:
                break

        return min(slow_turns_s) if len(slow_turns_s) == LOADED_TURNS else 0.0

    async def _wait_for_due_work(self) -> None:
        now = self.monotonic()
        deadline = self._loop.time() + self._behind_until - now  # in real time, since another task may keep blocking

        quiet_turns = 0
        while quiet_turns < QUIET_TURNS and (left_s := deadline - self._loop.time()) > 0:
            if pending := [work for client in self._clients for work in client.pending_work()]:
                quiet_turns = 0
                await asyncio.wait(pending, timeout=left_s)
            else:
                quiet_turns += 1
                await asyncio.sleep(0)


def _wake(place: asyncio.Future[None]) -> None:
    if not place.done():
        place.set_result(None)


_clocks: WeakValueDictionary[int, ClientClock] = WeakValueDictionary()
"""By the id of the event loop. A clock keeps its loop alive, so the id can't be reused."""


def client_clock() -> ClientClock:
    """The clock of the running event loop."""
    loop = asyncio.get_running_loop()
    clock = _clocks.get(id(loop))
    if clock is None:
        clock = _clocks[id(loop)] = ClientClock(loop)
    return clock
