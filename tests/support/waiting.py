"""Waits for a condition, and the time limit of every wait."""

import asyncio
import time
from collections.abc import Callable

#: Below the timeouts of 20 and 30 s in the node, so that a test can't pass by waiting until such a timeout expires.
PATIENCE_S = 15
#: For another process, which may have to start first. Below the 45 s after which a group drops a silent member.
PROCESS_PATIENCE_S = 2 * PATIENCE_S


async def until(condition: Callable[[], object], patience_s: float = PATIENCE_S) -> None:
    """Return once the condition holds. Raises TimeoutError."""
    async with asyncio.timeout(patience_s):
        while not condition():  # noqa: ASYNC110
            await asyncio.sleep(0.002)


def eventually(condition: Callable[[], object], patience_s: float = PROCESS_PATIENCE_S) -> float:
    """Block until the condition holds, and return how many seconds that took."""
    began = time.monotonic()
    while not condition():
        assert time.monotonic() < began + patience_s, f"still false after {patience_s} s"
        time.sleep(0.05)
    return time.monotonic() - began
