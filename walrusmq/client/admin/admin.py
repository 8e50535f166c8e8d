"""The admin client: topics, consumer groups, transactions and nodes, and a way to send any request."""

import asyncio
import ssl
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from types import TracebackType
from typing import Any, Literal

from walrusmq.client import access
from walrusmq.client.access import ALL_RULES, Acl, AclFilter, Quota
from walrusmq.client.admin import activity, deletions, listings, nodes, placement, share_groups, transactions, users
from walrusmq.client.admin.descriptions import ClientDescription as ClientDescription
from walrusmq.client.admin.descriptions import ClusterDescription as ClusterDescription
from walrusmq.client.admin.descriptions import Config as Config
from walrusmq.client.admin.descriptions import GroupDescription as GroupDescription
from walrusmq.client.admin.descriptions import MemberDescription as MemberDescription
from walrusmq.client.admin.descriptions import PartitionDescription as PartitionDescription
from walrusmq.client.admin.descriptions import Rebalance as Rebalance
from walrusmq.client.admin.descriptions import (
    RestorePoints,
    described_classic_group,
    described_consumer_group,
    described_share_group,
    described_topic,
)
from walrusmq.client.admin.descriptions import SharePosition as SharePosition
from walrusmq.client.admin.descriptions import TopicDescription as TopicDescription
from walrusmq.client.admin.descriptions import TransactionDescription as TransactionDescription
from walrusmq.client.admin.descriptions import Writing as Writing
from walrusmq.client.admin.placement import PASSING, ask_for_replicas, factor_of, factor_requests
from walrusmq.client.configs import GROUP, TOPIC, alter_request, configs_in, describe_request
from walrusmq.client.consumer.isolation import isolation_of
from walrusmq.client.errors import AsyncioOnly, BrokerError, check, the_one
from walrusmq.client.login import TokenProvider
from walrusmq.client.metadata import TopicPartition, can_name_a_topic, is_legal_topic_name
from walrusmq.client.network.cluster import Cluster, bounded
from walrusmq.client.offsets import counting
from walrusmq.client.offsets.committed import commit, delete_committed, fetch_committed, reset_live
from walrusmq.client.offsets.counting import Spans
from walrusmq.client.offsets.lookups import Moment, find_offsets, find_segments, timestamp_of
from walrusmq.client.offsets.lookups import Segment as Segment
from walrusmq.client.producer.transaction_requests import TransactionRequests
from walrusmq.client.records import IsolationLevel
from walrusmq.protocol.error_codes import RETRIABLE_CODES, ErrorCode
from walrusmq.protocol.messages.consumer_group_describe import ConsumerGroupDescribeRequest
from walrusmq.protocol.messages.create_partitions import (
    CreatePartitionsAssignment,
    CreatePartitionsRequest,
    CreatePartitionsTopic,
)
from walrusmq.protocol.messages.create_topics import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
)
from walrusmq.protocol.messages.delete_groups import DeleteGroupsRequest
from walrusmq.protocol.messages.delete_topics import (
    ERASE,
    LIST,
    RESTORE,
    DeleteTopicsRequest,
    DeleteTopicState,
    RestorableTopic,
    UndoRequest,
)
from walrusmq.protocol.messages.describe_groups import DescribeGroupsRequest
from walrusmq.protocol.messages.describe_user_scram_credentials import DescribeUserScramCredentialsRequest
from walrusmq.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from walrusmq.protocol.messages.share_group_describe import ShareGroupDescribeRequest
from walrusmq.protocol.schema import Request
from walrusmq.protocol.topic_partition import by_topic
from walrusmq.runtime.text.plurals import counted

CLUSTER_DEFAULT = -1
"""Requests the default number of partitions or replicas."""
NEWER_GROUPS = (
    (69, 0, ConsumerGroupDescribeRequest, described_consumer_group),
    (77, 1, ShareGroupDescribeRequest, described_share_group),
)
"""How to describe each non-classic kind of group: the API key, version, request class and result converter."""
NOT_CHANGED_YET = frozenset({ErrorCode.NOT_CONTROLLER, ErrorCode.THROTTLING_QUOTA_EXCEEDED})
"""A change is sent again if the broker refuses it with one of these errors."""
HAS_MEMBERS = frozenset({ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.ILLEGAL_GENERATION, ErrorCode.REBALANCE_IN_PROGRESS})
"""The errors that a coordinator returns for a non-member's commit while the group has members."""


class Admin(AsyncioOnly):
    """Manages topics, consumer groups, transactions and nodes. Raises BrokerError if a broker refuses a request.

    Like Kafka's Java client, it retries for up to ``request_timeout_ms`` after a lost connection, a quota violation, or
    a move of the controller or coordinator. If a change took effect but its response was lost, the retry may report
    that the topic already exists, or no longer does.

    >>> async with Admin("localhost:9092") as admin:
    ...     await admin.create_topic("orders", partitions=3, configs={"retention.ms": "3600000"})
    ...     (orders,) = await admin.describe_topics("orders")
    >>> len(orders.partitions)
    3

    Args:
        bootstrap_servers: The address of a broker, as ``host:port``. Pass several as a list, or with commas between
            them.
        request_timeout_ms: How long each call may take, including its retries.
        client_id: The client's name in the brokers' logs, metrics and quotas.
        ssl_context: Turns TLS on. It holds the trusted CAs, and the client's certificate if the broker requires one.
        sasl_mechanism: How to authenticate: ``"PLAIN"``, ``"SCRAM-SHA-256"``, ``"SCRAM-SHA-512"`` or ``"OAUTHBEARER"``.
            For a password, the default is PLAIN with TLS, and SCRAM-SHA-256 without.
        sasl_plain_username: The user name for PLAIN and SCRAM. Without a name or a token, the client doesn't use SASL.
        sasl_plain_password: The password for PLAIN and SCRAM.
        sasl_oauth_token_provider: The token for OAUTHBEARER, a function that returns a fresh token, or an object with a
            ``token()`` method. The function or method may be async.
    """

    def __init__(
        self,
        bootstrap_servers: str | Iterable[str] = "localhost:9092",
        *,
        request_timeout_ms: int = 15_000,
        client_id: str = "walrusmq",
        ssl_context: ssl.SSLContext | None = None,
        sasl_mechanism: str | None = None,
        sasl_plain_username: str | None = None,
        sasl_plain_password: str | None = None,
        sasl_oauth_token_provider: TokenProvider | None = None,
    ) -> None:
        self._timeout_ms = request_timeout_ms
        self._cluster = Cluster(
            bootstrap_servers,
            client_id=client_id,
            request_timeout_ms=request_timeout_ms,
            ssl_context=ssl_context,
            sasl_mechanism=sasl_mechanism,
            sasl_plain_username=sasl_plain_username,
            sasl_plain_password=sasl_plain_password,
            sasl_oauth_token_provider=sasl_oauth_token_provider,
        )

    async def start(self) -> None:
        """Connect. Raises ConnectError if no broker answers."""
        await self._cluster.start()

    async def close(self) -> None:
        """Disconnect."""
        await self._cluster.close()

    stop = close

    async def __aenter__(self) -> Admin:
        await self.start()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.close()

    @bounded
    async def ask[R](
        self,
        request: Request[R],
        *,
        node: int | None = None,
        leader: tuple[str, int] | None = None,
        coordinator: str | None = None,
        version: int | None = None,
    ) -> R:
        """Send any request from `walrusmq.protocol.messages`, and return the response without checking it for errors.

        The request goes to the node with the id ``node``, the leader of the partition ``leader``, the coordinator of
        the group ``coordinator``, or else to any node. ``version`` defaults to the latest that both sides support. The
        request isn't retried.

        >>> from walrusmq.protocol.messages.describe_cluster import DescribeClusterRequest
        >>> async with Admin("localhost:9092") as admin:
        ...     response = await admin.ask(DescribeClusterRequest())
        >>> response.error_code
        0
        """
        if leader is not None:
            node = await self._cluster.leader(*leader)
        elif coordinator is not None:
            node = await self._cluster.coordinator(coordinator)
        if node is None:
            return await self._cluster.ask(request, version=version)
        return await self._cluster.ask_node(node, request, version=version)

    async def _change(self, what: str, request: Any, results: Callable[[Any], list[Any]]) -> Any:
        """Send a request that changes one resource, and return that resource's result.

        The request goes to any node first. A cluster with ZooKeeper then answers NOT_CONTROLLER, so the retry goes to
        the controller.
        """
        needs_controller = False

        async def attempt() -> Any:
            nonlocal needs_controller
            if needs_controller:
                await self._cluster.refresh(())
                response = await self._cluster.ask_node(self._cluster.metadata.controller_id, request)
            else:
                await self._cluster.avoid_cut_off_node()
                response = await self._cluster.ask(request)

            result = the_one(results(response), what)
            needs_controller |= result.error_code == ErrorCode.NOT_CONTROLLER
            check(result.error_code, what, result.error_message)
            return result

        return await self._cluster.retry(what, attempt, NOT_CHANGED_YET)

    @bounded
    async def list_topics(self) -> list[str]:
        """The sorted names of all topics, except internal ones."""
        return sorted(name for name, found in (await self._find_topics(())).items() if not found.is_internal)

    @bounded
    async def describe_topics(self, *names: str) -> list[TopicDescription]:
        """Describe the named topics in the order given, or all topics except internal ones."""
        found = await self._find_topics(names)
        names = names or tuple(sorted(name for name, topic in found.items() if not topic.is_internal))
        for name in names:
            check(found[name].error_code if name in found else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"topic {name}")
        return [described_topic(found[name]) for name in names]

    async def _find_topics(self, names: tuple[str, ...]) -> dict[str, Any]:
        for name in names:
            if not can_name_a_topic(name):
                raise BrokerError(ErrorCode.INVALID_TOPIC_EXCEPTION, f"topic {name!r}")
        requested = [MetadataRequestTopic(name=name) for name in names] or None
        request = MetadataRequest(topics=requested, allow_auto_topic_creation=False)
        response = await self._cluster.retry("describing topics", lambda: self._cluster.describe(request))
        return {topic.name: topic for topic in response.topics if topic.name is not None}

    @bounded
    async def create_topic(
        self,
        name: str,
        *,
        partitions: int = CLUSTER_DEFAULT,
        replication_factor: int = CLUSTER_DEFAULT,
        configs: Mapping[str, str] | None = None,
        assignment: Sequence[Sequence[int]] = (),
    ) -> None:
        """Create a topic, and wait until it can be used.

        ``assignment`` names the nodes of each partition, in place of ``partitions`` and ``replication_factor``.

        To create it only if it is missing, catch BrokerError, and check that ``error.code.name`` is
        ``"TOPIC_ALREADY_EXISTS"``. Unlike a look at `list_topics`, that is safe when several services start at once.
        """
        topic = CreatableTopic(
            name=name,
            num_partitions=partitions,
            replication_factor=replication_factor,
            configs=[CreatableTopicConfig(name=key, value=str(value)) for key, value in (configs or {}).items()],
            assignments=[
                CreatableReplicaAssignment(partition_index=index, broker_ids=list(ids))
                for index, ids in enumerate(assignment)
            ],
        )
        request = CreateTopicsRequest(topics=[topic], timeout_ms=self._timeout_ms)
        created = await self._change(f"creating topic {name}", request, lambda response: response.topics)
        await self._wait_for_leaders(name, created.num_partitions)

    @bounded
    async def delete_topic(self, name: str) -> None:
        """Delete a topic with all its records."""
        request = DeleteTopicsRequest(topics=[DeleteTopicState(name=name)], timeout_ms=self._timeout_ms)
        await self._change(f"deleting topic {name}", request, lambda response: response.responses)
        self._cluster.metadata.forget(name)

    async def delete_records(self, starts: Mapping[TopicPartition, int]) -> None:
        """Delete the oldest records of partitions. ``starts`` has their new first offsets, as from `find_offsets`.

        A full disk may add a minute to ``request_timeout_ms``. If only some partitions lose their records, a note on
        the error says so. Unlike ``walrusmq topics purge``, this also empties a protected topic. A topic that is
        only compacted refuses with POLICY_VIOLATION.

        >>> async with Admin("localhost:9092") as admin, Producer("localhost:9092") as producer:
        ...     await admin.create_topic("drafts", partitions=1)
        ...     _ = await producer.send("drafts", b"outdated")
        ...     await admin.delete_records(await admin.find_offsets("drafts", "latest"))
        ...     print(*(await admin.find_offsets("drafts", "earliest")).values())
        1
        """
        if negative := [offset for offset in starts.values() if offset < 0]:  # to a broker, -1 means all records
            raise ValueError(f"an offset can't be negative: {negative[0]}")

        for topic, numbers in by_topic(starts).items():
            await self._choose_partitions(topic, numbers)
        await deletions.delete_records(self._cluster, starts)

    @bounded
    async def list_restore_points(self, topic: str = "") -> RestorePoints:
        """What can be restored under a name, or under any. That needs WalrusMQ with an object store."""
        request = UndoRequest(action=LIST, name=topic)
        found = await deletions.ask_to_undo(self._cluster, "listing restore points", request)
        return RestorePoints(found.topics, found.why_none)

    @bounded
    async def restore_topic(
        self, point: RestorableTopic, *, name: str | None = None, validate_only: bool = False
    ) -> None:
        """Bring back one of the topics from `list_restore_points`, with all the ``records`` that it lists.

        A deleted topic can return under another ``name``. Newer records stay.

        >>> async with Admin("localhost:9092") as admin:
        ...     for point in (await admin.list_restore_points("receipts")).topics:
        ...         await admin.restore_topic(point)
        """
        name = point.name if name is None else name
        request = UndoRequest(action=RESTORE, name=name, restored=point, validate_only=validate_only)
        await deletions.ask_to_undo(self._cluster, f"restoring {point.name}", request)

    @bounded
    async def erase_restore_points(self, topic: str, *, validate_only: bool = False) -> list[RestorableTopic]:
        """Make the deletions under a name final, and return their restore points. A present topic keeps its records.

        >>> async with Admin("localhost:9092") as admin:
        ...     print(await admin.erase_restore_points("receipts"))
        []
        """
        request = UndoRequest(action=ERASE, name=topic, validate_only=validate_only)
        return (await deletions.ask_to_undo(self._cluster, f"erasing {topic}", request)).topics

    @bounded
    async def add_partitions(self, name: str, total: int, *, assignment: Sequence[Sequence[int]] | None = None) -> None:
        """Increase a topic's partition count to ``total``. Keys may go to other partitions from then on.

        ``assignment`` names the nodes of each new partition. By default, the cluster chooses them.
        """
        topic = CreatePartitionsTopic(name=name, count=total, assignments=None)
        if assignment is not None:
            topic.assignments = [CreatePartitionsAssignment(broker_ids=list(ids)) for ids in assignment]

        request = CreatePartitionsRequest(topics=[topic], timeout_ms=self._timeout_ms)
        await self._change(f"adding partitions to {name}", request, lambda response: response.results)
        await self._wait_for_leaders(name, total)

    @bounded
    async def alter_replicas(self, topic: str, replicas: int | Literal["auto"]) -> None:
        """Set a topic's replication factor. ``"auto"`` means three, or the number of nodes if there are fewer.

        The cluster chooses the nodes, and copies the records in the background. Apache Kafka has no equivalent.

        >>> async with Admin("localhost:9092") as admin:
        ...     await admin.create_topic("ledger", replication_factor=1)
        ...     await admin.alter_replicas("ledger", "auto")
        """
        factor = factor_of(replicas)
        for request in factor_requests(topic, len((await self.describe_topics(topic))[0].partitions), factor):
            await self._cluster.retry(
                f"changing the copies of {topic}", partial(ask_for_replicas, self._cluster, request), PASSING
            )

    async def roll_over(
        self, topic: str, *, partitions: Iterable[int] | None = None, to: int | None = None
    ) -> dict[int, BrokerError]:
        """Seal the open segments of a topic, so that the next ones open on the next node, or on the node ``to``.

        Returns the error of each partition that is refused, by its number. Each 100 partitions may take 20 seconds
        more than ``request_timeout_ms``. ``to`` needs the default ``client_id``. Apache Kafka has no equivalent, and
        raises BrokerError.

        >>> async with Admin("localhost:9092") as admin:
        ...     await admin.create_topic("readings", partitions=2)
        ...     print(await admin.roll_over("readings"))
        {}
        """
        if partitions is None:
            partitions = await self._choose_partitions(topic, None)
        return await placement.roll_over(self._cluster, topic, partitions, to)

    async def balance_topic(self, topic: str) -> None:
        """Let the cluster choose the nodes of a compacted topic that was assigned by hand.

        It may take as long as `roll_over`. Raises BrokerError with POLICY_VIOLATION if the topic is pinned.

        >>> async with Admin("localhost:9092") as admin:
        ...     await admin.create_topic("prices", configs={"cleanup.policy": "compact"})
        ...     await admin.balance_topic("prices")
        """
        await placement.balance(self._cluster, topic, await self._choose_partitions(topic, None))

    async def _choose_partitions(self, topic: str, chosen: Iterable[int] | None) -> list[int]:
        """The chosen partitions of a topic, or all. Raises BrokerError if one doesn't exist."""
        present = range(len((await self.describe_topics(topic))[0].partitions))
        numbers = list(present if chosen is None else chosen)
        for number in numbers:
            if number not in present:
                message = f"{topic} has {counted(len(present), 'partition')}, numbered from 0"
                raise BrokerError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, str(TopicPartition(topic, number)), message)
        return numbers

    async def _wait_for_leaders(self, name: str, partitions: int) -> None:
        """Wait until all partitions have leaders. Kafka confirms their creation before they can be used."""
        what = f"waiting for the leaders of {name}"

        async def attempt() -> None:
            check((await self._cluster.refresh([name])).get(name, 0), what)
            topic = self._cluster.metadata.topics.get(name)
            if topic is None or len(topic.leaders) < partitions or min(topic.leaders, default=-1) < 0:
                raise BrokerError(ErrorCode.LEADER_NOT_AVAILABLE, what)

        await self._cluster.retry("waiting for leaders", attempt, RETRIABLE_CODES)

    @bounded
    async def describe_configs(self, topic: str) -> dict[str, Config]:
        """A topic's settings, by name."""
        what = f"the settings of topic {topic}"
        request = describe_request(TOPIC, topic)
        return configs_in(await self._cluster.retry(f"asking for {what}", lambda: self._cluster.ask(request)), what)

    @bounded
    async def alter_configs(self, topic: str, configs: Mapping[str, str | None]) -> None:
        """Change settings of a topic. None resets one to its default. Either all are changed or none."""
        request = alter_request(TOPIC, topic, configs)
        await self._change(f"changing topic {topic}", request, lambda response: response.responses)

    @bounded
    async def find_offsets(
        self,
        topic: str,
        at: Moment = "latest",
        *,
        partitions: Iterable[int] | None = None,
        isolation_level: IsolationLevel = "read_uncommitted",
    ) -> dict[TopicPartition, int]:
        """Where a topic's partitions begin (``"earliest"``), end (``"latest"``), or were at a time.

        Pass ``partitions`` to query only some of them, such as when the leaders of the others are down. With
        ``isolation_level="read_committed"``, a partition ends where its first open transaction begins.
        """
        timestamp = timestamp_of(at)
        isolation = isolation_of(isolation_level)
        requested = [TopicPartition(topic, number) for number in await self._choose_partitions(topic, partitions)]
        return await find_offsets(self._cluster, dict.fromkeys(requested, timestamp), isolation)

    @bounded
    async def describe_segments(self, topic: str) -> list[Segment]:
        """Where the records of a topic are stored. Empty with Apache Kafka, which has no equivalent.

        >>> async with Admin("localhost:9092") as admin:
        ...     await admin.create_topic("archive", partitions=1)
        ...     (segment,) = await admin.describe_segments("archive")
        >>> segment.first_offset, segment.end_offset
        (0, None)
        """
        if not (segments := await find_segments(self._cluster, topic)):
            await self.describe_topics(topic)  # raises if the topic doesn't exist
        return segments

    @bounded
    async def list_groups(self) -> dict[str, str]:
        """All groups, with the state of each. Raises BrokerError if some may be missing, as without a coordinator."""
        return listings.group_states(await listings.list_whole(self, listings.GROUPS))

    @bounded
    async def list_group_protocols(self) -> dict[str, str]:
        """All groups, with the protocol of each, such as ``"classic"``, ``"consumer"`` or ``"share"``."""
        return listings.group_protocols(await listings.list_whole(self, listings.GROUPS))

    @bounded
    async def describe_group(self, group: str) -> GroupDescription:
        """A consumer group or a share group, with its members. Raises BrokerError if there is no such group."""

        async def ask(request: Any) -> Any:
            response = await self._cluster.ask_coordinator(
                group, request, lambda answer: [result.error_code for result in answer.groups]
            )
            return response.groups

        found = the_one(await ask(DescribeGroupsRequest(groups=[group], is_direct=True)), f"group {group}")
        coordinator = await self._cluster.coordinator(group)
        code = found.error_code or (ErrorCode.GROUP_ID_NOT_FOUND if found.group_state == "Dead" else 0)
        if code == ErrorCode.GROUP_ID_NOT_FOUND:  # DescribeGroups only finds classic groups
            connection = await self._cluster.retry("describing a group", lambda: self._cluster.connection(coordinator))
            for api_key, version, request, described in NEWER_GROUPS:
                if connection.offers(api_key, version):
                    for newer in await ask(request(group_ids=[group])):
                        if not newer.error_code:
                            return described(newer, coordinator)
        check(code, f"group {group}", found.error_message)
        return described_classic_group(found, coordinator)

    @bounded
    async def group_offsets(self, group: str) -> dict[TopicPartition, int]:
        """A group's committed offsets: the next record that it will read from each partition.

        Offsets in a transaction that is still open don't count yet.
        """
        return await fetch_committed(self._cluster, group, None, require_stable=False)

    @bounded
    async def reset_group(
        self, group: str, offsets: Mapping[TopicPartition, int] | Moment, *topics: str, live: bool = False
    ) -> None:
        """Reset a group to these offsets, or to a point in time in these topics.

        The group must be empty, unless ``live`` is set. Then its members are removed. Each joins again after its next
        heartbeat, and continues at the group's offsets. Apache Kafka can't do that, and raises BrokerError.

        >>> async with Admin("localhost:9092") as admin:
        ...     await admin.create_topic("payments", partitions=1)
        ...     await admin.reset_group("billing", "earliest", "payments")
        ...     print(await admin.group_offsets("billing"))
        {TopicPartition(topic='payments', partition=0): 0}
        """
        what = f"resetting group {group}"
        requested = await self._offsets_at(offsets, topics)
        if live:
            await reset_live(self._cluster, group, requested)
            return
        try:
            await self._cluster.retry(
                what, lambda: commit(self._cluster, group, requested), [ErrorCode.REBALANCE_IN_PROGRESS]
            )
        except BrokerError as error:
            if error.code not in HAS_MEMBERS:
                raise
            raise BrokerError(error.code, what, "stop the group's members first") from None

    async def _offsets_at(
        self, offsets: Mapping[TopicPartition, int] | Moment, topics: tuple[str, ...]
    ) -> Mapping[TopicPartition, int]:
        if isinstance(offsets, Mapping):
            for topic in {topic for topic, _ in offsets}:
                if not is_legal_topic_name(topic):  # the broker would only say that it doesn't exist
                    raise BrokerError(ErrorCode.INVALID_TOPIC_EXCEPTION, f"topic {topic}")
            return offsets

        if not topics:
            raise ValueError("name the topics to reset")
        found = await asyncio.gather(*(self.find_offsets(topic, offsets) for topic in topics))
        return {where: offset for part in found for where, offset in part.items()}

    @bounded
    async def delete_group(self, group: str) -> None:
        """Delete an empty group and its committed offsets."""
        response = await self._cluster.ask_coordinator(
            group,
            DeleteGroupsRequest(groups_names=[group]),
            lambda answer: [result.error_code for result in answer.results],
        )
        result = the_one(response.results, f"deleting group {group}")
        check(result.error_code, f"deleting group {group}", result.error_message)

    @bounded
    async def delete_group_offsets(self, group: str, *topics: str) -> None:
        """Delete a consumer group's offsets of these topics. Raises BrokerError if a member subscribes to one.

        >>> async with Admin("localhost:9092") as admin:
        ...     await admin.create_topic("faxes", partitions=1)
        ...     await admin.reset_group("office", "earliest", "faxes")
        ...     await admin.delete_group_offsets("office", "faxes")
        ...     print(await admin.group_offsets("office"))
        {}
        """
        if not topics:
            raise ValueError("name the topics whose offsets to delete")

        described = await self.describe_topics(*topics)
        partitions = [TopicPartition(topic.name, part.partition) for topic in described for part in topic.partitions]
        await delete_committed(self._cluster, group, partitions)

    @bounded
    async def set_user(self, name: str, password: str, *, iterations: int = 4096) -> None:
        """Add a user, or change its password. It can then log in with PLAIN and with both kinds of SCRAM.

        >>> async with Admin("localhost:9092") as admin:
        ...     await admin.set_user("ada", "a long secret")
        ...     print("ada" in await admin.list_users())
        ...     await admin.delete_user("ada")
        True
        """
        await users.set_user(self._change, name, password, iterations)

    @bounded
    async def delete_user(self, name: str) -> None:
        """Remove a user. WalrusMQ also closes its connections."""
        login = self._cluster.login
        order = users.deletion_order(login.mechanism if login else None)
        await users.delete_user(self._change, name, order, is_own=login is not None and login.username == name)

    @bounded
    async def list_users(self) -> dict[str, dict[str, int]]:
        """The users by name, with the iterations of each SCRAM mechanism."""
        request = DescribeUserScramCredentialsRequest(users=None)
        return users.users_in(await self._cluster.retry("listing users", lambda: self._cluster.ask(request)))

    @bounded
    async def describe_cluster(self) -> ClusterDescription:
        """The nodes, and where clients reach them."""
        await self._cluster.retry("describing the cluster", lambda: self._cluster.refresh(()))
        metadata = self._cluster.metadata
        return ClusterDescription(metadata.cluster_id, metadata.controller_id, tuple(metadata.nodes.values()))

    @bounded
    async def alter_node_configs(self, configs: Mapping[str, str | None], *, node: int | None = None) -> None:
        """Change settings of all running nodes, or of one. None resets one to the value that a node started with.

        Unlike ``walrusmq node set``, this doesn't warn if a lower retention deletes records.

        >>> async with Admin("localhost:9092") as admin:
        ...     await admin.alter_node_configs({"slow.request.ms": "100"})
        ...     await admin.alter_node_configs({"slow.request.ms": None})
        """
        await nodes.alter_configs(self._cluster, configs, node)

    async def remove_node(
        self, node: int, *, lose_records: bool = False, on_progress: Callable[[str], object] | None = None
    ) -> None:
        """Remove a node from its cluster for good. Apache Kafka has no equivalent, and raises BrokerError.

        A live node first copies its data to the others, however long that takes. ``on_progress`` gets a line whenever
        there is news. Cancel the call to keep the node. A dead node is only removed if the others have copies of its
        records, or with ``lose_records``. Unlike ``walrusmq node remove``, this doesn't warn if too few nodes are left
        for a topic's replicas.

        >>> async with Admin("localhost:9092") as admin:
        ...     try:
        ...         await admin.remove_node(7, on_progress=print)
        ...     except BrokerError as error:
        ...         print(error.code.name)
        BROKER_ID_NOT_REGISTERED
        """
        await nodes.remove(self._cluster, node, lose_records=lose_records, on_progress=on_progress)

    @bounded
    async def share_group_offsets(self, group: str) -> dict[TopicPartition, SharePosition]:
        """Where a share group is in each of its partitions, and how many records it has left."""
        return await share_groups.find_positions(self._cluster, group)

    @bounded
    async def reset_share_group(self, group: str, offsets: Mapping[TopicPartition, int] | Moment, *topics: str) -> None:
        """Reset an empty share group to these offsets, or to a point in time in these topics.

        All records from there on are delivered again. The group is created if it doesn't exist.

        >>> async with Admin("localhost:9092") as admin:
        ...     await admin.create_topic("thumbnails", partitions=1)
        ...     await admin.reset_share_group("resizers", "earliest", "thumbnails")
        ...     print([position.start_offset for position in (await admin.share_group_offsets("resizers")).values()])
        [0]
        """
        await share_groups.reset_share_group(self._cluster, group, await self._offsets_at(offsets, topics))

    @bounded
    async def delete_share_group_offsets(self, group: str, *topics: str) -> None:
        """Delete an empty share group's offsets for these topics. The group then reads them as a new group would."""
        await share_groups.delete_share_group_offsets(self._cluster, group, *topics)

    @bounded
    async def describe_group_configs(self, group: str) -> dict[str, Config]:
        """A group's configs, by name. The group needn't exist."""
        what = f"the configs of group {group}"
        request = describe_request(GROUP, group)
        response = await self._cluster.retry(f"asking for {what}", lambda: self._cluster.ask(request))
        return configs_in(response, what)

    @bounded
    async def alter_group_configs(self, group: str, configs: Mapping[str, str | None]) -> None:
        """Change configs of a group, which needn't exist yet. None resets one to its default.

        >>> async with Admin("localhost:9092") as admin:
        ...     await admin.alter_group_configs("mailers", {"share.delivery.count.limit": "3"})
        """
        request = alter_request(GROUP, group, configs)
        await self._change(f"changing group {group}", request, lambda response: response.responses)

    @bounded
    async def list_transactions(self) -> dict[str, str]:
        """All transactional ids, with the state of the latest transaction of each."""
        return listings.transaction_states(await listings.list_whole(self, listings.TRANSACTIONS))

    @bounded
    async def describe_transaction(self, transactional_id: str) -> TransactionDescription:
        """A transactional id with its latest transaction. Raises BrokerError if there is no such id."""
        return await transactions.describe_transaction(self._cluster, transactional_id)

    @bounded
    async def abort_transaction(self, transactional_id: str) -> bool:
        """Abort the open transaction of a transactional id, and fence its producer. Returns False if none is open.

        A transaction whose producer commits at the same moment may still commit.
        """
        found = await self.describe_transaction(transactional_id)
        if found.state != "Ongoing":
            return False
        await TransactionRequests(self._cluster, transactional_id, found.timeout_ms).start()
        return True

    @bounded
    async def count_records(
        self, spans: Spans, *, isolation_level: IsolationLevel = "read_committed"
    ) -> dict[TopicPartition, int]:
        """How many records lie between two offsets of each partition, such as a group's offset and the end.

        Transaction markers and aborted records don't count. Finding them requires reading the log. So they do count if
        a span has over 1,000 offsets, or if it can't be read.

        >>> async with Admin("localhost:9092") as admin:
        ...     await admin.create_topic("letters", partitions=1)
        ...     spans = {TopicPartition("letters", 0): (0, 0)}
        ...     print(sum((await admin.count_records(spans)).values()), *(await admin.find_last(spans, 10)).values())
        0 0
        """
        return await counting.count_records(self._cluster, spans, isolation_of(isolation_level))

    @bounded
    async def find_last(
        self, spans: Spans, count: int, *, isolation_level: IsolationLevel = "read_committed"
    ) -> dict[TopicPartition, int]:
        """Where the last ``count`` records between two offsets of each partition begin. See `count_records`."""
        return await counting.find_last(self._cluster, spans, count, isolation_of(isolation_level))

    @bounded
    async def find_times(
        self, spans: Spans, *, isolation_level: IsolationLevel = "read_committed"
    ) -> dict[TopicPartition, int]:
        """The timestamp of the first record between two offsets of each partition, in ms since 1970.

        From a group's offset to the end, that tells how long the group is behind. It requires reading the log. A
        partition is left out if it has no such record, or can't be read within two seconds.

        >>> async with Admin("localhost:9092") as admin:
        ...     await admin.create_topic("parcels", partitions=1)
        ...     print(await admin.find_times({TopicPartition("parcels", 0): (0, 0)}))
        {}
        """
        return await counting.find_times(self._cluster, spans, isolation_of(isolation_level))

    @bounded
    async def list_rebalances(self, group: str) -> list[Rebalance]:
        """The causes of a group's last ten rebalances, the oldest first.

        A coordinator knows only the rebalances since it took the group over. Empty with Apache Kafka, which keeps none.

        >>> async with Admin("localhost:9092") as admin:
        ...     await admin.create_topic("tallies", partitions=1)
        ...     await admin.reset_group("counting", "earliest", "tallies", live=True)
        ...     print([event.reason.partition(" (")[0] for event in await admin.list_rebalances("counting")])
        ['its offsets were reset']
        """
        return await activity.list_rebalances(self._cluster, group)

    @bounded
    async def list_clients(
        self, *, topic: str | None = None, group: str | None = None, user: str | None = None, node: int | None = None
    ) -> list[ClientDescription]:
        """The connections to all live nodes, or to one. It needs the permission to describe the cluster.

        The filters keep the connections that have written or read ``topic``, act as members of ``group``, or belong to
        ``user``. Apache Kafka has no equivalent, and raises BrokerError.

        >>> async with Admin("localhost:9092", client_id="inspector") as admin:
        ...     print("inspector" in [client.client_id for client in await admin.list_clients()])
        True
        """
        found = await activity.find_connections(self, topic=topic, group=group, user=user, node=node)
        return [description for description, _ in found]

    @bounded
    async def list_acls(self, matching: AclFilter = ALL_RULES) -> list[Acl]:
        """Return the sorted access rules that match a filter, or all rules."""
        return await access.list_acls(self._cluster, matching)

    @bounded
    async def create_acls(self, rules: Iterable[Acl]) -> None:
        """Add access rules. If one is refused, the others are added all the same."""
        await access.create_acls(self._cluster, rules)

    @bounded
    async def delete_acls(self, rules: Iterable[Acl | AclFilter]) -> list[Acl]:
        """Remove the given rules, and all rules that the given filters match. Returns the removed rules."""
        return await access.delete_acls(self._cluster, rules)

    @bounded
    async def list_quotas(self) -> list[Quota]:
        """The quotas of all users and client ids."""
        return await access.list_quotas(self._cluster)

    @bounded
    async def alter_quotas(
        self, limits: Mapping[str, float | None], *, user: str | None = None, client_id: str | None = None
    ) -> None:
        """Set limits for a user, a client id or both. None removes a limit. Either name may be ``"<default>"``.

        >>> async with Admin("localhost:9092") as admin:
        ...     await admin.alter_quotas({"producer_byte_rate": 1_000_000}, client_id="importer")
        ...     print(await admin.list_quotas())
        ...     await admin.alter_quotas({"producer_byte_rate": None}, client_id="importer")
        [Quota(user=None, client_id='importer', limits={'producer_byte_rate': 1000000.0})]
        """
        await access.alter_quotas(self._cluster, limits, user=user, client_id=client_id)
