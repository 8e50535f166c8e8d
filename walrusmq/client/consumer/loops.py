"""What ``read`` and ``batches`` return: an iterator that tells its consumer when a loop over it begins."""

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable


class Loop[T](AsyncIterator[T]):
    """Each ``async for`` calls ``begin`` with the generator, and then runs it directly, at no cost for each record."""

    def __init__(self, items: AsyncGenerator[T], begin: Callable[[AsyncIterator[T]], object]) -> None:
        self._items = items
        self._begin = begin
        self._has_begun = False

    def __aiter__(self) -> AsyncIterator[T]:
        self._begin(self._items)
        self._has_begun = True
        return self._items

    def __anext__(self) -> Awaitable[T]:
        return anext(self._items if self._has_begun else aiter(self))

    async def aclose(self) -> None:
        """End the iterator, as ``contextlib.aclosing`` does."""
        await self._items.aclose()
