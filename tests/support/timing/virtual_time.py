"""Virtual time for all that runs in a test's event loop: components, our clients, and whole nodes.

Sockets, files and threads stay real. Time stands still while any of them has work, and then jumps to the next timer.
So a wait of minutes costs little, and a busy machine changes no duration. Other processes, and the loops of the
blocking clients and of the test kit, don't take part: virtual time wouldn't wait for them.
"""

import asyncio
import functools
import math
from collections.abc import AsyncIterator

import pytest
from support.timing.clocks import replace_clocks
from support.timing.watched_threads import WatchedThreads
from support.waiting import PATIENCE_S

from walrusmq.runtime.timing import clocks

START_S = 1024
"""Not 0, which the code may take for long ago. A power of two keeps sums exact."""
PACKET_S = 0.0001
"""What a turn of the loop takes if it serves a socket. Otherwise a client that keeps asking would stop the time."""


class VirtualTime:
    """Replaces the clocks inside a ``with`` block. Start nodes and clients inside it, and stop them there."""

    def __init__(self, loop: asyncio.AbstractEventLoop | None = None, start_s: float = START_S) -> None:
        self._loop = loop or asyncio.get_running_loop()
        self._real_select = self._loop._selector.select
        self._threads = WatchedThreads(on_rest=self._loop._write_to_self)
        self._patch = pytest.MonkeyPatch()

        self._start_s = self._now_s = start_s
        self._start_date_s = math.floor(clocks.wall_s())
        self._suspended_s = 0.0

    def __enter__(self) -> VirtualTime:
        replace_clocks(self._patch.setattr, self._steady_s, self._wall_s, self._lease_s)
        self._patch.setattr(self._loop, "time", self._steady_s)
        self._patch.setattr(self._loop._selector, "select", self._select)
        self._patch.setattr(self._loop, "virtual_time", self, raising=False)
        self._threads.watch(self._patch)
        return self

    def __exit__(self, *_: object) -> None:
        self._patch.undo()

    @property
    def elapsed_s(self) -> float:
        """The time since the start, without suspensions."""
        return round(self._now_s - self._start_s, 6)

    def block(self, seconds: float) -> None:
        """Hold the event loop, as a blocking call or a paused process does."""
        self._now_s += seconds

    def suspend(self, seconds: float) -> None:
        """Let the machine sleep. The date and the nodes' leases move on, but no timer does."""
        self._suspended_s += seconds

    def _steady_s(self) -> float:
        return self._now_s

    def _lease_s(self) -> float:
        return self._now_s + self._suspended_s

    def _wall_s(self) -> float:
        return self._start_date_s + (self._lease_s() - self._start_s)

    def _select(self, timeout_s: float | None) -> list:
        """Stand in for the loop's wait. Look at the threads first: one that rests has already sent its result."""
        if working := self._threads.working():
            events = self._real_select(0 if timeout_s == 0 else PATIENCE_S)
            assert events or timeout_s == 0, (
                f"time stands still for these threads: {working}. Should they be `resting`?"
            )
            return events

        events = self._real_select(0)
        if not events:
            assert timeout_s is not None, "everything waits, and no timer is set"
            self._now_s += timeout_s
        elif any(key.fileobj != self._loop._ssock.fileno() for key, _ in events):
            self._now_s += PACKET_S
        return events


def block(seconds: float) -> None:
    """Hold the running event loop, which is in virtual time."""
    asyncio.get_running_loop().virtual_time.block(seconds)


@pytest.fixture
async def virtual_time() -> AsyncIterator[VirtualTime]:
    """Run the test in virtual time. Name it before any fixture that starts a node."""
    if not isinstance(asyncio.get_running_loop(), asyncio.SelectorEventLoop):
        pytest.skip("virtual time needs a selector loop, and Windows has a proactor")

    with VirtualTime() as time:
        yield time


def with_skipped_waits(test):
    """Run an async test in a virtual time that begins at 0, for a test that compares readings of the loop's clock."""

    @functools.wraps(test)
    def run(**fixtures):
        with (
            asyncio.Runner(loop_factory=asyncio.SelectorEventLoop) as runner,
            VirtualTime(runner.get_loop(), start_s=0),
        ):
            runner.run(test(**fixtures))

    return run
