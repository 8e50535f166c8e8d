"""Limits the memory of forwarded responses, from their arrival until the client has read the merged response.

A forwarded fetch limits its ``max_bytes``, but each node sends at least one whole batch, and other responses have no
limit. So a *link* (a connection to a node) reserves memory here before it reads a long response. While the link waits,
the response stays with the node that sends it.
"""

import asyncio
from collections import deque

from walrusmq.broker.server.connection import Connection
from walrusmq.broker.server.listener import SHORT_MEMORY_TIMEOUT_S
from walrusmq.runtime.timing.awake_clock import AwakeClock

#: While links wait, this is how often we look for responses that clients have read.
CHECK_S = 0.005
#: The oldest request may exceed the memory limit, but only while unread responses use at most this fraction of it.
UNREAD_FRACTION = 0.5


class Account:
    """The memory that one client holds. Apart from Produce, the gateway forwards one request per client at a time."""

    def __init__(self, memory: ResponseMemory, connection: Connection) -> None:
        self.memory = memory
        self.connection = connection
        self.held_bytes = 0
        self.is_collecting = False
        """Whether the client's current request still waits for responses from nodes."""
        self.waiting: deque[tuple[int, asyncio.Future[None]]] = deque()
        self._unsent_bytes = 0
        self._unsent_at_s = float("-inf")

    def reserve(self, size_bytes: int) -> asyncio.Future[None] | None:
        """Reserve memory. Returns None if it is granted at once, or else a future. Cancel the future to give up."""
        memory = self.memory
        memory.accounts[self] = None
        if not memory.is_short and memory.used_bytes + size_bytes <= memory.max_bytes:
            self.hold(self.held_bytes + size_bytes)
            return None
        granted = asyncio.get_running_loop().create_future()
        self.waiting.append((size_bytes, granted))
        memory.check_after(0)
        return granted

    def hold(self, size_bytes: int) -> None:
        """Say how much the client holds from now on."""
        self.memory.used_bytes += size_bytes - self.held_bytes
        self.held_bytes = size_bytes

    def release(self) -> None:
        """Release all of the client's memory, and cancel its waiting reservations."""
        self.hold(0)
        self.memory.accounts.pop(self, None)
        self._unsent_bytes = 0
        self._unsent_at_s = float("-inf")
        while self.waiting:
            self.waiting.popleft()[1].cancel()

    @property
    def is_done(self) -> bool:
        """Whether the client's response has been written to its socket, so that the memory can be released."""
        outgoing = self.connection.outgoing
        is_unsent = (outgoing.is_exclusive or outgoing.is_sending) and not self.connection.is_closing
        return not (self.is_collecting or is_unsent)

    def has_stalled(self, now_s: float) -> bool:
        """Whether the client has read nothing of its response for too long."""
        if not self.connection.outgoing.is_paused or now_s - self._unsent_at_s < SHORT_MEMORY_TIMEOUT_S:
            return False
        before = self._unsent_bytes
        self._unsent_bytes = self.connection.outgoing.unsent_bytes
        self._unsent_at_s = now_s
        return self._unsent_bytes == before


class ResponseMemory:
    """Shared by the clients of one listener. Requests get memory in the order in which they first needed some."""

    def __init__(self, max_bytes: int, awake: AwakeClock) -> None:
        self._awake = awake
        self.max_bytes = max_bytes
        self.used_bytes = 0
        """The memory that all accounts hold. A response that has been sent counts until the next `release_sent`."""
        self.accounts: dict[Account, None] = {}
        self.is_short = False
        """Whether links are waiting for memory."""
        self._timer: asyncio.TimerHandle | None = None

    def release_sent(self) -> int:
        """Release the memory of responses that have been sent. Returns how much is still in use."""
        for account in [account for account in self.accounts if account.is_done]:
            account.release()
        return self.used_bytes

    def check_after(self, delay_s: float) -> None:
        """Schedule an attempt to grant the waiting reservations, unless one is scheduled already."""
        if not self.is_short:
            self.is_short = True
            self._timer = asyncio.get_running_loop().call_later(delay_s, self._check)

    def stop(self) -> None:
        """Stop granting reservations."""
        if self._timer is not None:
            self._timer.cancel()

    def _check(self) -> None:
        self.is_short = False
        self.release_sent()

        unread = [account for account in self.accounts if not account.is_collecting]
        # Requests that each hold only part of their memory could deadlock, so the oldest may exceed the limit.
        is_read_enough = sum(account.held_bytes for account in unread) <= self.max_bytes * UNREAD_FRACTION
        collecting = (account for account in self.accounts if account.is_collecting)
        if all(
            self._grant(account, may_exceed=is_read_enough and not place) for place, account in enumerate(collecting)
        ):
            return

        self.check_after(CHECK_S)
        if not is_read_enough:
            now_s = self._awake.monotonic()
            for account in unread:
                if account.has_stalled(now_s):
                    account.connection.cut_off(f"max.buffered.bytes ({self.max_bytes}) is used up and it isn't reading")

    def _grant(self, account: Account, *, may_exceed: bool) -> bool:
        """Give an account what it waits for. False if there isn't enough."""
        while account.waiting:
            size_bytes, granted = account.waiting[0]
            if not granted.cancelled():
                if self.used_bytes + size_bytes > self.max_bytes and not may_exceed:
                    return False
                account.hold(account.held_bytes + size_bytes)
                granted.set_result(None)
            account.waiting.popleft()
        return True
