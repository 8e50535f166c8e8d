"""Sends what the blocking clients still hold when the program ends."""

import atexit
import logging
import sys
from typing import Protocol

from walrusmq.client.errors import ClientError
from walrusmq.client.threads.client_thread import ClientThread

log = logging.getLogger("walrusmq.client")


class Open(Protocol):
    """A blocking client that sends in the background. ``_loss`` is logged if its flush fails."""

    _thread: ClientThread | None
    _loss: str

    def _flush(self) -> None: ...


class Exit:
    """Flushes the open clients at exit. It doesn't close them, because later exit hooks may still use them."""

    def __init__(self) -> None:
        self.producers: set[Open] = set()
        """The open producers, and the open share consumers, which may have unsent acknowledgements."""
        self.has_begun = False
        atexit.register(self.flush)

    def add(self, producer: Open) -> None:
        """Remember a client until it is removed from `producers`."""
        if not self._open():
            self._hook_into_child()
        self.producers.add(producer)

    def _hook_into_child(self) -> None:
        """The children of multiprocessing and of Celery end with ``os._exit``, which skips atexit hooks."""
        multiprocessing = sys.modules.get("multiprocessing")
        if multiprocessing is not None and multiprocessing.parent_process() is not None:
            from multiprocessing.util import Finalize

            Finalize(None, self.flush, exitpriority=0)

        if (signals := sys.modules.get("celery.signals")) is not None:
            signals.worker_process_shutdown.connect(lambda **_: self.flush(), weak=False, dispatch_uid=__name__)

    def flush(self) -> None:
        """Wait until each client has sent its pending records or acknowledgements, and log any failure."""
        self.has_begun = True
        for client in self._open():
            try:
                client._flush()
            except ClientError as error:
                log.error("the program has ended, and %s: %s", client._loss, error)

    def _open(self) -> list[Open]:
        return [
            producer
            for producer in list(self.producers)
            if producer._thread is not None and not producer._thread.is_forked
        ]
