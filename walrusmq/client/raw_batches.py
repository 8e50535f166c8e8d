"""`RawClient` reads and writes whole batches, for ``walrusmq copy``. It isn't public API.

The batches come from ``encoding``: under a producer id, or placed at the offsets that they name. The client also asks
the few questions that only a copy has. This module is all that the copy needs of the wire and of the inner packages.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping
from functools import partial
from itertools import batched
from typing import NamedTuple

from walrusmq.client.admin import deletions, listings, offset_queries
from walrusmq.client.admin.admin import Admin
from walrusmq.client.admin.descriptions import Config, TopicDescription, described_topic
from walrusmq.client.configs import TOPIC, configs_of
from walrusmq.client.consumer.fetch_session import LAST_VERSION_WITH_NAMES
from walrusmq.client.consumer.fetcher import FETCH
from walrusmq.client.consumer.isolation import READ_COMMITTED, READ_UNCOMMITTED, Aborts, isolation_of
from walrusmq.client.consumer.positions import PARTITION_BYTES, whole_batches
from walrusmq.client.decoding import decode_records
from walrusmq.client.encoding import MAX_UNPACKED_BYTES
from walrusmq.client.errors import BrokerError, ClientError, ConnectError, Unreadable, check, the_one
from walrusmq.client.metadata import NO_TOPIC_ID, TopicPartition
from walrusmq.client.network.backoff import RequestBackoff as RequestBackoff
from walrusmq.client.offsets.committed import Commit as Commit
from walrusmq.client.offsets.committed import commit, fetch_some_committed
from walrusmq.client.offsets.lookups import EARLIEST, LATEST, find_offsets, find_some_offsets
from walrusmq.client.records import IsolationLevel, Record
from walrusmq.protocol.error_codes import RETRIABLE_CODES, ErrorCode
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.messages.delete_records import DeleteRecordsRequest
from walrusmq.protocol.messages.describe_cluster import DescribeClusterRequest
from walrusmq.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from walrusmq.protocol.messages.describe_producers import DescribeProducersRequest, ProducerState, TopicRequest
from walrusmq.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from walrusmq.protocol.messages.init_producer_id import InitProducerIdRequest
from walrusmq.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from walrusmq.protocol.records.header import BatchHeader, parse_header
from walrusmq.protocol.records.record_bytes import unpack
from walrusmq.runtime.work.merged import Merged

FETCH_WAIT_MS = 500
"""The wait of a fetch. The records exist already, but may have to come from another node or an object store."""
FEW_OFFSETS = 4
"""So few offsets are fetched a batch at a time. A full fetch would bring many records behind them."""
ATTEMPTS_PER_TIMEOUT = 3
"""A broker gets this part of the client's timeout for a write, which leaves time to try again."""
CONFIGS_AT_ONCE = 200
DESCRIBE_BIT = 1 << 8
IDLE_STATES = ("Empty", "Dead")

type Offsets = dict[TopicPartition, int]
type Commits = dict[TopicPartition, Commit]


class GroupListing(NamedTuple):
    """The groups that can be listed now."""

    protocols: dict[str, str]
    """All of them, as in `Admin.list_group_protocols`."""
    active: set[str]
    """Those with members."""
    gap: str
    """What is missing, in words."""
    is_checked: bool
    """False if the user may not find out whether some are missing."""


class RawClient(Admin):
    """Its methods raise ClientError. Tasks that ask for offsets or settings at the same time share a request."""

    def __init__(self, servers: Iterable[str], *, request_timeout_ms: int, client_id: str) -> None:
        super().__init__(servers, request_timeout_ms=request_timeout_ms, client_id=client_id)
        questions = (EARLIEST, READ_UNCOMMITTED), (LATEST, READ_UNCOMMITTED), (LATEST, READ_COMMITTED)
        self._shared_offsets = {question: Merged(partial(self._try_offsets, *question)) for question in questions}
        self._shared_configs = Merged(self._try_configs)

    async def retried[R](self, what: str, attempt: Callable[[], Awaitable[R]]) -> R:
        """Call ``attempt``, and retry it after retriable errors until the timeout."""
        return await self._cluster.retry(what, attempt, RETRIABLE_CODES)

    def backoff(self) -> RequestBackoff:
        """The pauses between the attempts at one request, for a caller that retries by itself."""
        return RequestBackoff(self._cluster.request_timeout_s)

    async def batches(
        self, where: TopicPartition, topic_id: bytes, start: int, end: int, isolation: IsolationLevel
    ) -> AsyncIterator[tuple[BatchHeader, memoryview | None]]:
        """Yield (header, batch) for each batch in a range of offsets.

        The batch is None for transaction markers and aborted batches.
        """
        while start < end:
            batches, aborts = await self._fetch(where, topic_id, start, end, isolation_of(isolation))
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
                    await asyncio.sleep(min(response.throttle_time_ms, self._timeout_ms) / 1000)
                    return None
                raise BrokerError(ErrorCode.REQUEST_TIMED_OUT, what, "the broker sends no records")

        while (found := await self._cluster.retry(what, attempt, RETRIABLE_CODES)) is None:
            continue
        return found

    def records_in(self, where: TopicPartition, batch: memoryview) -> Iterator[list[Record]]:
        """Decode a batch, a part at a time."""
        try:
            yield from decode_records(*where, *unpack(batch, MAX_UNPACKED_BYTES))
        except KafkaError as error:
            raise Unreadable(*where, parse_header(batch).base_offset, str(error)) from error

    async def new_producer_id(self) -> int:
        """An id for idempotent batches."""

        async def attempt() -> int:
            response = await self._cluster.ask(InitProducerIdRequest(transactional_id=None))
            check(response.error_code, "asking for a producer id")
            return int(response.producer_id)

        return await self._cluster.retry("asking for a producer id", attempt, RETRIABLE_CODES)

    async def connect(self, where: TopicPartition) -> None:
        """Connect to a partition's leader, so that `produce` sends at once."""
        async with self._leader(where) as leader:
            await self._cluster.connection(leader)

    async def produce(self, where: TopicPartition, batch: bytearray) -> int:
        """Try once to store a batch. Returns its offset, or -1 for a duplicate."""
        data = TopicProduceData(
            name=where.topic, partition_data=[PartitionProduceData(index=where.partition, records=batch)]
        )
        request = ProduceRequest(acks=-1, timeout_ms=self._timeout_ms // ATTEMPTS_PER_TIMEOUT, topic_data=[data])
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
        what = f"making {where} begin at offset {offset}, which needs the right Delete"

        async def attempt() -> None:
            async with self._leader(where) as leader:
                request = DeleteRecordsRequest(
                    timeout_ms=self._timeout_ms // ATTEMPTS_PER_TIMEOUT, overrides_policy=True
                )
                check((await deletions.ask_leader(self._cluster, leader, request, {where: offset}))[where], what)

        await self._cluster.retry(what, attempt, RETRIABLE_CODES)

    @contextlib.asynccontextmanager
    async def _leader(self, where: TopicPartition) -> AsyncIterator[int]:
        try:
            yield await self._cluster.leader(*where)
        except ClientError:
            self._cluster.metadata.lose_leader(*where)
            raise

    async def starts(self, partitions: Iterable[TopicPartition]) -> Offsets:
        """The first offsets."""
        return await self._offsets(partitions, EARLIEST, READ_UNCOMMITTED)

    async def ends(self, partitions: Iterable[TopicPartition]) -> Offsets:
        """The end offsets, after the records of open transactions."""
        return await self._offsets(partitions, LATEST, READ_UNCOMMITTED)

    async def stable_ends(self, partitions: Iterable[TopicPartition]) -> Offsets:
        """Where the first open transactions begin, or else the end offsets."""
        return await self._offsets(partitions, LATEST, READ_COMMITTED)

    async def offsets_at(self, partitions: Iterable[TopicPartition], time_ms: int) -> Offsets:
        """The offsets of the first records from this time on, or else the stable ends."""
        return await find_offsets(self._cluster, dict.fromkeys(partitions, time_ms), READ_COMMITTED)

    async def _offsets(self, partitions: Iterable[TopicPartition], at: int, isolation: int) -> Offsets:
        """Only the first attempt is shared, so that no topic waits for another."""
        wanted = dict.fromkeys(partitions, at)
        found = await self._shared_offsets[at, isolation].get(wanted) if wanted else {}
        if found.keys() >= wanted.keys():
            return {where: found[where] for where in wanted}
        return await find_offsets(self._cluster, wanted, isolation)

    async def _try_offsets(self, at: int, isolation: int, wanted: list[TopicPartition]) -> Offsets:
        try:
            return (await find_some_offsets(self._cluster, dict.fromkeys(wanted, at), isolation))[0]
        except ClientError:  # each caller asks again, and gets its own error
            return {}

    gaps = offset_queries.find_gaps

    async def configs(self, topic: str) -> dict[str, Config]:
        """A topic's settings. Only the first attempt is shared."""
        found = (await self._shared_configs.get([topic])).get(topic)
        if found is None:
            what = f"asking for the settings of {topic}"
            return await self._cluster.retry(what, lambda: self.describe_configs(topic), RETRIABLE_CODES)
        return found

    async def _try_configs(self, topics: list[str]) -> dict[str, dict[str, Config]]:
        found: dict[str, dict[str, Config]] = {}
        for some in batched(sorted(set(topics)), CONFIGS_AT_ONCE, strict=False):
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

        for name, topic in (await self._find_topics(names)).items():
            if topic.error_code not in missing and (name in wanted or not names):
                check(topic.error_code, f"topic {name}")
                found[name] = described_topic(topic)
        return found

    async def groups(self) -> GroupListing:
        """Unlike `Admin.list_groups`, this lists what it can during an outage."""
        listing = await listings.list_available(self, listings.GROUPS)
        active = {name for name, state in listings.group_states(listing.entries).items() if state not in IDLE_STATES}
        return GroupListing(listings.group_protocols(listing.entries), active, listing.gap, listing.is_checked)

    async def commits(self, group: str, *, is_stable: bool) -> tuple[Commits, list[TopicPartition]]:
        """A group's offsets. With ``is_stable``, those that an open transaction is about to change come separately."""
        what = f"the offsets of group {group}"

        async def attempt() -> tuple[Commits, list[TopicPartition]]:
            found, pending = await fetch_some_committed(self._cluster, group, None, require_stable=is_stable)
            for error in pending.values():
                if error.code != ErrorCode.UNSTABLE_OFFSET_COMMIT:
                    raise error
            return found, list(pending)

        return await self._cluster.retry(what, attempt, RETRIABLE_CODES)

    async def commit(self, group: str, commits: Mapping[TopicPartition, Commit]) -> None:
        """Set the offsets of a group without members, with their texts."""
        by_text: dict[str, Offsets] = {}
        for where, (offset, text) in commits.items():
            by_text.setdefault(text, {})[where] = offset

        for text, offsets in by_text.items():
            await commit(self._cluster, group, offsets, text)

    async def transactional_ids(self) -> dict[int, str]:
        """Those that can be listed now, by their producer ids."""
        listing = await listings.list_available(self, listings.TRANSACTIONS, is_patient=False)
        return {entry.producer_id: name for name, entry in listing.entries.items()}

    async def producers(self, where: TopicPartition) -> list[ProducerState]:
        """The producers that a partition remembers. Empty if its leader refuses to tell."""
        request = DescribeProducersRequest(topics=[TopicRequest(name=where.topic, partition_indexes=[where.partition])])
        topics = (await self.ask(request, leader=where)).topics
        return [producer for topic in topics for part in topic.partitions for producer in part.active_producers]

    async def node_versions(self) -> dict[int, str]:
        """The release of each node, by its id. Empty with other brokers."""
        try:
            cluster = await self.ask(DescribeClusterRequest(include_details=True), version=0)
        except ConnectError as error:
            if error.reason != ConnectError.VERSION:
                raise
            return {}

        check(cluster.error_code, "describing the cluster", cluster.error_message)
        return {node.node_id: node.version for node in cluster.details}

    async def may_describe_cluster(self) -> bool:
        """Whether the user has the right Describe on the cluster."""
        cluster = await self.ask(DescribeClusterRequest(include_cluster_authorized_operations=True), version=0)
        return bool(cluster.cluster_authorized_operations & DESCRIBE_BIT)
