"""Hands the parts of a multipart upload to obstore."""

import asyncio
from collections.abc import AsyncIterator, Callable
from typing import Self

from walrusmq.runtime.disk.files import Buffer


class PartFeed:
    """An iterator that no longer uses its source once it is closed.

    obstore reads each part in a task of its own, which outlives a cancelled or failed upload. While that task is inside
    the source, the source can't be closed.
    """

    def __init__(self, parts: AsyncIterator[Buffer], on_part: Callable[[], None]) -> None:
        self.failure: Exception | None = None
        """What the source has raised. obstore would wrap it in an error of its own."""
        self._parts = parts
        self._on_part = on_part
        self._reader: asyncio.Task[object] | None = None
        self._is_closed = False

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Buffer:
        if self._is_closed:
            raise asyncio.CancelledError  # an ordinary end would complete a truncated object

        self._reader = asyncio.current_task()
        try:
            part = await anext(self._parts, None)
        except Exception as error:
            self.failure = error
            raise
        finally:
            self._reader = None

        if part is None:
            raise StopAsyncIteration

        self._on_part()
        return part

    async def aclose(self) -> None:
        """Cancel a read that is in progress, and wait for its end."""
        self._is_closed = True
        if self._reader is not None:
            self._reader.cancel()
            await asyncio.wait([self._reader])
