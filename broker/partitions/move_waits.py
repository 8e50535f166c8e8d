"""Lets a request wait while its partition passes from one leader to the next."""

import asyncio
from collections.abc import Callable

MOVE_WAIT_S = 1.0
"""How long a request waits for the end of a move. That usually takes a few milliseconds."""
RECHECK_S = 0.005


async def wait_while(is_moving: Callable[[], bool], until_s: float) -> None:
    """Wait for the end of a move, at most until this time of the event loop. No event reports an abandoned move."""
    while is_moving() and asyncio.get_running_loop().time() < until_s:  # noqa: ASYNC110
        await asyncio.sleep(RECHECK_S)
