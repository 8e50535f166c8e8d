"""Detects that a user's test has frozen `time.monotonic`, which stops all timers of the event loop.

A client that would have to wait for a timer then raises an error instead of hanging.
"""

import asyncio
import time
from types import BuiltinFunctionType

from walrusmq.client.errors import Timeout

ADVICE = "pass real_asyncio=True to freeze_time"


def is_frozen(loop: asyncio.AbstractEventLoop) -> bool:
    """Whether a test has stopped the loop's clock, as freezegun does. No timer fires then."""
    return not isinstance(time.monotonic, BuiltinFunctionType) and loop.time() == time.monotonic() == loop.time()


def cannot_wait(problem: object) -> Timeout:
    """The error for a problem that can't be waited out, because the clock is frozen."""
    error = Timeout(f"{problem}. The clock is frozen, so the client can't wait: {ADVICE}")
    error.is_retriable = False
    return error
