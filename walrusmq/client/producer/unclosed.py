"""Reports the records of a producer that is never closed, and keeps other event loops and processes from using it."""

import asyncio
import atexit
import logging
import os
from collections.abc import AsyncGenerator
from contextlib import suppress
from weakref import WeakSet

from walrusmq.client.errors import Closed
from walrusmq.client.producer.accumulator import Accumulator
from walrusmq.runtime.text.plurals import counted

log = logging.getLogger("walrusmq.client")


class Watch:
    """Logs a producer's undelivered records if it is garbage collected, or if its event loop or the program ends."""

    def __init__(self, accumulator: Accumulator) -> None:
        self.is_forked = False
        """Whether this process is a fork of the one that started the producer. The parent owns the records."""
        self._accumulator = accumulator
        self._loop = asyncio.get_running_loop()
        self._has_ended = False
        # An event loop has no shutdown hook, but it closes its async generators at the end. A task wouldn't work as a
        # hook, because some programs cancel all tasks before they close their producer.
        self._loop_end = self._until_loop_ends()
        with suppress(StopIteration):
            self._loop_end.asend(None).send(None)
        _watches.add(self)

    async def _until_loop_ends(self) -> AsyncGenerator[None]:
        try:
            yield
        finally:
            if not self._has_ended:  # the garbage collector may end a watch in the middle of any other work
                self._accumulator.allow(0)  # so that the next record leads to `check_caller`
                self._report("the event loop has ended")

    def check_caller(self) -> None:
        """Raise Closed if the caller would wait for an event loop that isn't its own."""
        if self.is_forked:
            raise Closed("the producer was started before the process forked: create a new one in each process")
        with suppress(RuntimeError):
            if asyncio.get_running_loop() is self._loop:
                return
        raise Closed(
            "the producer belongs to the event loop that started it: create one in each loop, or use walrusmq.blocking"
        )

    def end(self, why: str) -> None:
        """Log what is left, and stop watching."""
        self._report(why)
        with suppress(StopIteration):
            self._loop_end.aclose().send(None)

    def _report(self, why: str) -> None:
        had_ended = self._has_ended
        self._has_ended = True
        if had_ended or self.is_forked:
            return
        losses = self._accumulator.losses
        if pending := self._accumulator.count:
            left = counted(pending, "record")
            log.error("%s with %s undelivered: use `async with`, or await the producer's close()", why, left)
        if losses.count:
            lost = counted(losses.count, "record")
            log.error("%s, and nobody has seen that %s failed: %s", why, lost, losses.first_error())

    def _disown(self) -> None:
        self.is_forked = True
        self._accumulator.allow(0)


_watches: WeakSet[Watch] = WeakSet()


@atexit.register  # at import, so that it runs after the hooks that close producers
def _report_at_exit() -> None:
    for watch in list(_watches):
        watch._report("the program has ended")


def _disown_all() -> None:
    for watch in list(_watches):
        watch._disown()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_disown_all)
