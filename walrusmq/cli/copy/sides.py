"""The client for one *side* of ``walrusmq copy``: the source or the target cluster. Its errors name the side."""

import asyncio
import contextlib
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Iterator, Mapping
from functools import partial
from typing import Any

from walrusmq.cli.connecting.bootstrap import SECURITY_OPTIONS, options_to_reach_named
from walrusmq.cli.copy.merged import Merged
from walrusmq.cli.output.explanations import explained
from walrusmq.cli.parsing.commands import Failed
from walrusmq.client.admin.admin import Admin
from walrusmq.client.admin.descriptions import Config, TopicDescription, described_topic
from walrusmq.client.configs import TOPIC, configs_of
from walrusmq.client.consumer.fetch_session import LAST_VERSION_WITH_NAMES
from walrusmq.client.consumer.fetcher import FETCH
from walrusmq.client.consumer.isolation import READ_COMMITTED, READ_UNCOMMITTED, Aborts
from walrusmq.client.consumer.positions import PARTITION_BYTES, whole_batches
from walrusmq.client.decoding import decode_records
from walrusmq.client.encoding import MAX_UNPACKED_BYTES
from walrusmq.client.errors import BrokerError, ClientError, Unreadable, check, the_one
from walrusmq.client.metadata import NO_TOPIC_ID, TopicPartition
from walrusmq.client.network.backoff import RequestBackoff
from walrusmq.client.network.servers import Servers
from walrusmq.client.offsets.committed import Commit, fetch_some_committed, send_commit
from walrusmq.client.offsets.lookups import EARLIEST, LATEST, find_offsets, find_some_offsets
from walrusmq.client.records import Record
from walrusmq.protocol.error_codes import RETRIABLE_CODES, ErrorCode
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from walrusmq.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from walrusmq.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from walrusmq.protocol.messages.init_producer_id import InitProducerIdRequest
from walrusmq.protocol.messages.offset_commit import OffsetCommitRequest
from walrusmq.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from walrusmq.protocol.mirrors import COPY_CLIENT_ID
from walrusmq.protocol.records.header import BatchHeader, parse_header
from walrusmq.protocol.records.record_bytes import unpack
from walrusmq.runtime.text.shell_commands import aim
from walrusmq.runtime.timing.time_slicer import batches as in_parts

MAX_AT_ONCE = 8
"""How many partitions, topics or groups are handled at a time. A partition holds a response and a batch in memory."""
TIMEOUT_MS = 30_000
"""How long a request is retried. That outlasts a failover."""
FETCH_WAIT_MS = 500
"""The wait of a fetch. The records exist already, but may have to come from another node or an object store."""
CONFIGS_AT_ONCE = 200
FEW_OFFSETS = 4
"""So few offsets are fetched a batch at a time. A full fetch would bring many records behind them."""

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


def with_flags_of(option: str, message: str) -> str:
    """Turn advice about ``--user`` into advice about ``--from-user``."""
    return _FLAGS.sub(f"--{option}-", message)


class Side(Admin):
    """The source or the target.

    The methods defined here raise SideFailed, except for `connect` and `produce`. Wrap a method of `Admin` in `call` to
    make it raise SideFailed too.
    """

    def __init__(self, name: str, option: str, servers: Servers) -> None:
        super().__init__(servers, request_timeout_ms=TIMEOUT_MS, client_id=COPY_CLIENT_ID)
        self.name = name
        self.option = option
        self.servers = servers
        self.cluster_id: str | None = None
        self._offsets = {
            (at, isolation): Merged(partial(self._try_offsets, at, isolation))
            for at in (EARLIEST, LATEST)
            for isolation in (READ_COMMITTED, READ_UNCOMMITTED)
        }
        self._configs = Merged(self._try_configs)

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
            raise SideFailed(self, error) from error

    async def call[R](self, request: Awaitable[R]) -> R:
        """Wait for one of the admin client's methods."""
        with self.blamed():
            return await request

    def backoff(self) -> RequestBackoff:
        """The pauses between the attempts at one request."""
        return RequestBackoff(self._cluster.request_timeout_s)

    async def offsets(self, partitions: Iterable[TopicPartition], at: int, isolation: int) -> dict[TopicPartition, int]:
        """Where partitions begin or end. Only the first attempt is shared, so that no topic waits for another."""
        wanted = dict.fromkeys(partitions, at)
        if wanted and (merged := self._offsets.get((at, isolation))):
            found = await merged.get(wanted)
            if found.keys() >= wanted.keys():
                return {where: found[where] for where in wanted}
        return await self.call(find_offsets(self._cluster, wanted, isolation))

    async def _try_offsets(self, at: int, isolation: int, wanted: list[TopicPartition]) -> dict[TopicPartition, int]:
        try:
            return (await find_some_offsets(self._cluster, dict.fromkeys(wanted, at), isolation))[0]
        except ClientError:  # each caller asks again, and gets its own error
            return {}

    async def configs(self, topic: str) -> dict[str, Config]:
        """A topic's settings. As in `offsets`, the first attempt is shared."""
        found = (await self._configs.get([topic])).get(topic)
        if found is None:
            return await self.retried(f"asking for the settings of {topic}", lambda: self.describe_configs(topic))
        return found

    async def _try_configs(self, topics: list[str]) -> dict[str, dict[str, Config]]:
        found: dict[str, dict[str, Config]] = {}
        for some in in_parts(sorted(set(topics)), CONFIGS_AT_ONCE):
            resources = [DescribeConfigsResource(resource_type=TOPIC, resource_name=name) for name in some]
            try:
                results = (await self._cluster.ask(DescribeConfigsRequest(resources=resources))).results
            except ClientError:  # each caller asks again, and gets its own error
                break
            found |= {result.resource_name: configs_of(result) for result in results if not result.error_code}
        return found

    async def topics(self, *names: str, hidden_is_missing: bool = False) -> dict[str, TopicDescription]:
        """Those of these topics that exist, or all that the user may see."""
        missing = [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, *[ErrorCode.TOPIC_AUTHORIZATION_FAILED] * hidden_is_missing]
        wanted = set(names)
        found = {}

        for name, topic in (await self.call(self._find_topics(names))).items():
            if topic.error_code not in missing and (name in wanted or not names):
                with self.blamed():
                    check(topic.error_code, f"topic {name}")
                found[name] = described_topic(topic)
        return found

    async def commits(
        self, group: str, *, is_stable: bool
    ) -> tuple[dict[TopicPartition, Commit], list[TopicPartition]]:
        """A group's offsets. With ``is_stable``, those that an open transaction is about to change come separately."""
        what = f"the offsets of group {group}"

        async def attempt() -> tuple[dict[TopicPartition, Commit], list[TopicPartition]]:
            found, pending = await fetch_some_committed(self._cluster, group, None, require_stable=is_stable)
            for error in pending.values():
                if error.code != ErrorCode.UNSTABLE_OFFSET_COMMIT:
                    raise error
            return found, list(pending)

        return await self.retried(what, attempt)

    async def commit(self, group: str, commits: Mapping[TopicPartition, Commit]) -> None:
        """Set the offsets of a group without members, with their texts."""
        by_text: dict[str, list[tuple[TopicPartition, bytes, int]]] = {}
        for where, (offset, text) in commits.items():
            by_text.setdefault(text, []).append((where, NO_TOPIC_ID, offset))

        for text, some in by_text.items():
            request = OffsetCommitRequest(group_id=group, is_reset=True)
            with self.blamed():
                codes = await send_commit(self._cluster, request, some, None, text)
                for (where, _, _), code in zip(some, codes, strict=True):
                    check(code, f"committing for group {group} in {where}")

    async def new_producer_id(self) -> int:
        """An id for idempotent batches."""

        async def attempt() -> int:
            response = await self._cluster.ask(InitProducerIdRequest(transactional_id=None))
            check(response.error_code, "asking for a producer id")
            return int(response.producer_id)

        return await self.retried("asking for a producer id", attempt)

    async def retried[R](self, what: str, attempt: Callable[[], Awaitable[R]]) -> R:
        """Call ``attempt``, and retry it after retriable errors until the timeout."""
        return await self.call(self._cluster.retry(what, attempt, RETRIABLE_CODES))

    async def connect(self, where: TopicPartition) -> None:
        """Connect to a partition's leader, so that `produce` sends at once. Raises a ClientError."""
        async with self._leader(where) as leader:
            await self._cluster.connection(leader)

    async def produce(self, where: TopicPartition, batch: bytearray) -> int:
        """Try once to store a batch. Returns its offset, or -1 for a duplicate. Raises a ClientError."""
        data = TopicProduceData(
            name=where.topic, partition_data=[PartitionProduceData(index=where.partition, records=batch)]
        )
        request = ProduceRequest(acks=-1, timeout_ms=TIMEOUT_MS // 3, topic_data=[data])
        what = f"writing to {where}"
        async with self._leader(where) as leader:
            response = await self._cluster.ask_node(leader, request)
            result = the_one(the_one(response.responses, what).partition_responses, what)
            if result.error_code == ErrorCode.DUPLICATE_SEQUENCE_NUMBER:
                return -1
            check(result.error_code, what, result.error_message)
        return int(result.base_offset)

    async def delete_before(self, where: TopicPartition, offset: int) -> None:
        """Make a partition begin at an offset. WalrusMQ does so even if it is compacted."""
        wanted = DeleteRecordsPartition(partition_index=where.partition, offset=offset)
        topic = DeleteRecordsTopic(name=where.topic, partitions=[wanted])
        request = DeleteRecordsRequest(topics=[topic], timeout_ms=TIMEOUT_MS // 3, overrides_policy=True)
        what = f"making {where} begin at offset {offset}, which needs the right Delete"

        async def attempt() -> None:
            async with self._leader(where) as leader:
                response = await self._cluster.ask_node(leader, request)
                check(the_one(the_one(response.topics, what).partitions, what).error_code, what)

        await self.retried(what, attempt)

    @contextlib.asynccontextmanager
    async def _leader(self, where: TopicPartition) -> AsyncIterator[int]:
        try:
            yield await self._cluster.leader(*where)
        except ClientError:
            self._cluster.metadata.lose_leader(*where)
            raise

    async def batches(
        self, where: TopicPartition, topic_id: bytes, start: int, end: int, isolation: int
    ) -> AsyncIterator[tuple[BatchHeader, memoryview | None]]:
        """Yield (header, batch) for each batch in a range of offsets.

        The batch is None for transaction markers and aborted batches.
        """
        while start < end:
            batches, aborts = await self._fetch(where, topic_id, start, end, isolation)
            for batch in batches:
                header = parse_header(batch)
                if header.base_offset >= end:
                    return
                yield header, None if aborts.hides(batch) else batch
                start = header.last_offset + 1

    async def _fetch(
        self, where: TopicPartition, topic_id: bytes, offset: int, end: int, isolation: int
    ) -> tuple[list[memoryview], Aborts]:
        """At least one batch. An empty response is retried: it doesn't prove that there are no records."""
        max_bytes = PARTITION_BYTES if end - offset > FEW_OFFSETS else 1
        wanted = FetchPartition(partition=where.partition, fetch_offset=offset, partition_max_bytes=max_bytes)
        request = FetchRequest(
            max_wait_ms=FETCH_WAIT_MS,
            min_bytes=1,
            isolation_level=isolation,
            topics=[FetchTopic(topic=where.topic, topic_id=topic_id, partitions=[wanted])],
        )
        what = f"reading {where} at offset {offset}"

        async def attempt() -> tuple[list[memoryview], Aborts] | None:
            async with self._leader(where) as leader:
                latest = (await self._cluster.connection(leader)).version(FETCH)
                version = min(latest, LAST_VERSION_WITH_NAMES) if topic_id == NO_TOPIC_ID else latest
                response = await self._cluster.ask_node(leader, request, version=version)
                check(response.error_code, what)
                for data in (data for topic in response.responses for data in topic.partitions):
                    check(data.error_code, what)
                    batches = list(whole_batches(memoryview(data.records or b""), where, offset))
                    if batches and parse_header(batches[-1]).last_offset >= offset:
                        return batches, Aborts(data.aborted_transactions or ())
                if response.throttle_time_ms > 0:  # a quota only makes the copy slower
                    await asyncio.sleep(min(response.throttle_time_ms, TIMEOUT_MS) / 1000)
                    return None
                raise BrokerError(ErrorCode.REQUEST_TIMED_OUT, what, "the broker sends no records")

        while (found := await self.retried(what, attempt)) is None:
            continue
        return found

    def records_in(self, where: TopicPartition, batch: memoryview) -> Iterator[Record]:
        """Decode a batch, a part at a time."""
        try:
            for records in decode_records(*where, *unpack(batch, MAX_UNPACKED_BYTES)):
                yield from records
        except KafkaError as error:
            raise SideFailed(self, Unreadable(*where, parse_header(batch).base_offset, str(error))) from error


async def for_each[T](
    items: Iterable[T], work: Callable[[T], Coroutine[Any, Any, object]], at_once: int = MAX_AT_ONCE
) -> None:
    """Work on several items at a time. The first error stops all."""
    listed = list(items)
    left = iter(listed)

    async def worker() -> None:
        for item in left:
            await work(item)

    workers = [asyncio.create_task(worker()) for _ in listed[:at_once]]
    try:
        await asyncio.gather(*workers)
    finally:
        for running in workers:
            running.cancel()
        await asyncio.gather(*workers, return_exceptions=True)
