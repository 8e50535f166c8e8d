"""The client for one *side* of ``walrusmq copy``: the source or the target cluster. Its errors name the side."""

import asyncio
import contextlib
import re
from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Awaitable,
    Callable,
    Collection,
    Coroutine,
    Iterable,
    Iterator,
)
from functools import wraps
from typing import Any, NamedTuple

from walrusmq.cli.connecting.bootstrap import SECURITY_OPTIONS, options_to_reach_named
from walrusmq.cli.copy.waypoints import Key
from walrusmq.cli.output.explanations import explained
from walrusmq.cli.parsing.commands import Failed
from walrusmq.client.admin.descriptions import TopicDescription
from walrusmq.client.errors import BrokerError, ClientError
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.raw_batches import RawClient
from walrusmq.client.records import IsolationLevel, Record
from walrusmq.client.servers import Servers
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.gaps import Gaps
from walrusmq.protocol.mirrors import COPY_CLIENT_ID
from walrusmq.protocol.records.header import BatchHeader
from walrusmq.runtime.text.shell_commands import aim

MAX_AT_ONCE = 8
"""How many partitions, topics or groups are handled at a time. A partition holds a response and a batch in memory."""
TIMEOUT_MS = 30_000
"""How long a request is retried. That outlasts a failover."""

_FLAGS = re.compile("--(?=" + "|".join(flag.removeprefix("--") for flag in SECURITY_OPTIONS) + ")")


class SideFailed(Failed):
    """A client's error, with the name of the cluster. ``code`` is the broker's error code, if there is one."""

    def __init__(self, side: Side, error: ClientError) -> None:
        message = with_flags_of(side.option, explained(error))
        message = aim(message, options_to_reach_named(side.option))
        super().__init__(f"the {side.name}: {message}")
        self.side = side
        self.error = error
        self.code = error.code if isinstance(error, BrokerError) else None


class Unavailable(SideFailed):
    """A retry may succeed."""


class Refused(SideFailed):
    """A retry would fail too."""


def with_flags_of(option: str, message: str) -> str:
    """Turn advice about ``--user`` into advice about ``--from-user``."""
    return _FLAGS.sub(f"--{option}-", message)


@contextlib.contextmanager
def tolerating(*codes: ErrorCode) -> Iterator[None]:
    """Go on after the block if a side answers with one of these errors."""
    try:
        yield
    except SideFailed as failure:
        if failure.code not in codes:
            raise


def _blaming[Method: Callable[..., Coroutine[Any, Any, Any]]](method: Method) -> Method:
    @wraps(method)
    async def call(side: Side, *arguments: Any, **options: Any) -> Any:
        return await side.call(method(side, *arguments, **options))

    return call  # type: ignore[return-value]


class Side(RawClient):
    """The source or the target. The methods that are named here raise SideFailed. Wrap any other in `call`."""

    starts = _blaming(RawClient.starts)
    ends = _blaming(RawClient.ends)
    stable_ends = _blaming(RawClient.stable_ends)
    gaps = _blaming(RawClient.gaps)
    groups = _blaming(RawClient.groups)
    topics = _blaming(RawClient.topics)
    configs = _blaming(RawClient.configs)
    alter_configs = _blaming(RawClient.alter_configs)
    delete_before = _blaming(RawClient.delete_before)
    retried = _blaming(RawClient.retried)

    def __init__(self, name: str, option: str, servers: Servers) -> None:
        super().__init__(servers, request_timeout_ms=TIMEOUT_MS, client_id=COPY_CLIENT_ID)
        self.name = name
        self.option = option
        self.servers = servers
        self.cluster_id: str | None = None

    async def open(self) -> None:
        """Connect."""
        await self.call(self.start())
        self.cluster_id = (await self.call(self.describe_cluster())).cluster_id

    def origin(self, topic: TopicDescription) -> str:
        """How another cluster's journal names one of this cluster's topics."""
        return f"{self.cluster_id}/{topic.topic_id.hex()}"

    @contextlib.contextmanager
    def blamed(self) -> Iterator[None]:
        """Turn a client's errors into SideFailed."""
        try:
            yield
        except ClientError as error:
            raise (Unavailable if error.is_retriable else Refused)(self, error) from error

    async def call[R](self, request: Awaitable[R]) -> R:
        """Wait for one of the client's methods."""
        with self.blamed():
            return await request


class Log(NamedTuple):
    """One partition on one side. Its methods raise SideFailed."""

    side: Side
    where: TopicPartition
    topic_id: bytes
    isolation: IsolationLevel = "read_committed"

    @property
    def key(self) -> Key:
        """How this side's journal names it."""
        return self.where.topic, self.topic_id.hex(), self.where.partition

    @property
    def uncommitted(self) -> Log:
        """The same partition, read with its aborted and open transactions."""
        return self._replace(isolation="read_uncommitted")

    async def start(self, at_least: int = 0) -> int:
        """Its first offset."""
        return max(at_least, (await self.side.starts([self.where]))[self.where])

    async def end(self) -> int:
        """Its end, after the records of open transactions."""
        return (await self.side.ends([self.where]))[self.where]

    async def stable_end(self) -> int:
        """How far its committed records can be read."""
        return (await self.side.stable_ends([self.where]))[self.where]

    async def gaps(self) -> Gaps:
        """Its offsets that lie in no segment."""
        return (await self.side.gaps([self.where.topic])).get(self.where, ())

    async def start_after(self, failure: SideFailed, position: int) -> int:
        """Its first offset, if a read has failed because that has passed ``position``. Otherwise raise the failure."""
        if failure.code != ErrorCode.OFFSET_OUT_OF_RANGE or (start := await self.start()) <= position:
            raise failure
        return start

    async def batches(self, start: int, end: int) -> AsyncIterator[tuple[BatchHeader, memoryview | None]]:
        """See `RawClient.batches`."""
        with self.side.blamed():
            async for found in self.side.batches(self.where, self.topic_id, start, end, self.isolation):
                yield found

    def records_in(self, batch: memoryview | None, start: int, end: int) -> Iterator[Record]:
        """Those of a batch's records that lie in a range of offsets."""
        with self.side.blamed():
            for records in () if batch is None else self.side.records_in(self.where, batch):
                is_inside = not records or (start <= records[0].offset and records[-1].offset < end)
                yield from records if is_inside else (each for each in records if start <= each.offset < end)

    async def records(self, start: int, end: int, skipped: Collection[int] = ()) -> AsyncGenerator[Record]:
        """The records in a range of offsets, without those of the ``skipped`` producers."""
        async for header, batch in self.batches(start, end):
            for record in () if header.producer_id in skipped else self.records_in(batch, start, end):
                yield record

    async def has_records(self, start: int, end: int) -> bool:
        """Whether a range of offsets has a record."""
        async with contextlib.aclosing(self.records(start, end)) as records:
            return await anext(records, None) is not None


async def for_each[T, R](items: Iterable[T], work: Callable[[T], Awaitable[R]], at_once: int = MAX_AT_ONCE) -> list[R]:
    """Work on several items at a time, and return the results in any order. The first error stops all."""
    listed = list(items)
    left = iter(listed)
    results: list[R] = []

    async def worker() -> None:
        for item in left:
            results.append(await work(item))

    workers = [asyncio.create_task(worker()) for _ in listed[:at_once]]
    try:
        await asyncio.gather(*workers)
    finally:
        for running in workers:
            running.cancel()
        await asyncio.gather(*workers, return_exceptions=True)
    return results
