"""Retries a restore's requests while the object store throttles or fails, so that one error doesn't abort it."""

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Never

from walrusmq.broker.bucket_interface import Bucket, ListedObject
from walrusmq.broker.object_store.bucket import ObjectMissing, Refused, StoreError, Throttled
from walrusmq.runtime.limits.log_budget import LogInterval
from walrusmq.runtime.timing.backoff import Backoff

if TYPE_CHECKING:
    from walrusmq.runtime.disk.files import Buffer

logger = logging.getLogger("walrusmq.restore")


THROTTLED_S = 3_600.0
FAILING_S = 60.0
"""How long a throttled or failing request is retried. If the store has never answered, the first failure is final."""
FIRST_RETRY_S = 0.2
LAST_RETRY_S = 5.0
REPORT_S = 30.0


class RetryingBucket:
    """A read-only `Bucket` that repeats a failed request for a while. A missing object or a refusal is final."""

    def __init__(self, bucket: Bucket) -> None:
        self._bucket = bucket
        self._has_answered = False
        self._warnings = LogInterval(REPORT_S)

    async def get(self, key: str, start: int = 0, end: int | None = None) -> Buffer:
        async def get() -> Buffer | StoreError:
            try:
                return await self._bucket.get(key, start, end)
            except StoreError as error:
                if start and "range" in str(error).lower() and await self._bucket.size_of(key) <= start:
                    return error
                raise

        if isinstance(found := await self._repeat(get), StoreError):
            raise found
        return found

    async def size_of(self, key: str) -> int:
        return await self._repeat(partial(self._bucket.size_of, key))

    async def list(self, prefix: str) -> AsyncIterator[Sequence[ListedObject]]:
        async def whole() -> Sequence[Sequence[ListedObject]]:
            return [some async for some in self._bucket.list(prefix)]

        for some in await self._repeat(whole):
            yield some

    async def folders(self) -> Sequence[str]:
        return await self._repeat(self._bucket.folders)

    async def close(self) -> None:
        await self._bucket.close()

    async def put(self, *_: object) -> Never:
        raise AssertionError("a restore only reads")

    put_parts = create = delete = put

    async def _repeat[T](self, request: Callable[[], Awaitable[T]]) -> T:
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        backoff = Backoff(FIRST_RETRY_S, LAST_RETRY_S)

        while True:
            try:
                answer = await request()
            except ObjectMissing, Refused:
                raise
            except StoreError as error:
                if isinstance(error, Throttled):
                    self._has_answered = True
                retry_for_s = THROTTLED_S if isinstance(error, Throttled) else FAILING_S
                if not self._has_answered or loop.time() - began_s >= retry_for_s:
                    raise

                if self._warnings.admit(loop.time()):
                    logger.warning("waiting for the object store: %s", error)
                await backoff.sleep()
            else:
                self._has_answered = True
                return answer
