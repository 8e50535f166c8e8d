"""Calls a consumer's *listeners*: the user's rebalance callbacks ``on_assigned``, ``on_revoked`` and ``on_lost``."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextvars import ContextVar

from walrusmq.client.consumer.progress import current_holder
from walrusmq.client.errors import ClientError
from walrusmq.client.metadata import TopicPartition

log = logging.getLogger("walrusmq.client")

type Partitions = frozenset[TopicPartition]
type Listener = Callable[[Partitions], Awaitable[None] | None]
"""A rebalance callback. It gets the partitions, and may await anything."""

_INSIDE = ContextVar("inside a listener", default=False)


class Listeners:
    """A consumer's listeners. Each call is limited to the rebalance timeout."""

    def __init__(
        self, on_assigned: Listener | None, on_revoked: Listener | None, on_lost: Listener | None, timeout_s: float
    ) -> None:
        self.on_assigned = on_assigned
        self.on_revoked = on_revoked
        self.on_lost = on_lost or on_revoked
        self.task: asyncio.Task[object] | None = None
        """The task that is in a listener now."""
        self._timeout_s = timeout_s

    async def call(self, listener: Listener | None, partitions: Partitions) -> None:
        """Call one of the listeners, if the user has given it."""
        if listener is None:
            return

        self.task = asyncio.current_task()
        limit = asyncio.timeout(self._timeout_s)
        outside = _INSIDE.set(True)
        try:
            async with limit:
                if (waiting := listener(partitions)) is not None:
                    await waiting
        except TimeoutError:
            if not limit.expired():
                raise
            log.warning("a listener took longer than rebalance_timeout_ms, and the consumer goes on without it")
        finally:
            self.task = None
            _INSIDE.reset(outside)

    @property
    def is_calling(self) -> bool:
        """Whether the caller is a running listener, or a task or thread that it has started."""
        return self.task is not None and _INSIDE.get()

    def refuse_inside(self) -> None:
        """Raise if a listener is calling. Reading or closing there would wait for that listener to return."""
        if self.task is not None and self.task is current_holder():
            raise inside_a_listener()


def inside_a_listener() -> ClientError:
    """The error for a call that a listener can't make."""
    return ClientError("a listener can't read records or close its consumer: set a flag, and let your loop do that")
