"""Sends what the blocking clients still hold when the program ends."""

from __future__ import annotations

import atexit
import logging
import sys
from collections.abc import Callable
from typing import NamedTuple

from walrusmq.client.client_thread import ClientThread
from walrusmq.client.errors import ClientError

log = logging.getLogger("walrusmq.client")


class Open(NamedTuple):
    """A client that isn't closed. ``loss`` says what it means if ``flush`` raises."""

    thread: ClientThread
    flush: Callable[[], None]
    loss: str


class Exit:
    """Flushes the clients that are still open. They stay open for later hooks."""

    def __init__(self) -> None:
        self.clients: dict[object, Open] = {}
        self.has_begun = False
        atexit.register(self.flush)

    def add(self, client: object, entry: Open) -> None:
        """Remember a client until it is removed from `clients`."""
        multiprocessing = sys.modules.get("multiprocessing")
        if multiprocessing is not None and multiprocessing.parent_process() is not None and not self._open():
            from multiprocessing.util import Finalize  # its processes skip the hooks of atexit

            Finalize(None, self.flush, exitpriority=0)
        self.clients[client] = entry

    def flush(self) -> None:
        """Wait for all that the clients have accepted, and log what fails."""
        self.has_begun = True
        for each in self._open():
            try:
                each.flush()
            except ClientError as error:
                log.error("the program has ended, and %s: %s", each.loss, error)

    def _open(self) -> list[Open]:
        return [each for each in list(self.clients.values()) if not each.thread.is_forked]
