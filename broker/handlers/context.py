"""A request's context, and the node services that handlers may use."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, ClassVar, Generic, NamedTuple, Protocol, TypeVar

from walrusmq.broker.data_folder import NodeIdentity
from walrusmq.broker.handlers.cluster_view.failover_waits import FailoverWaits
from walrusmq.broker.handlers.cluster_view.image_cache import MAX_ENCODED_RESPONSES, ImageCache
from walrusmq.broker.handlers.cluster_view.listed_nodes import ListedNodes
from walrusmq.broker.handlers.records.fetch_sessions import FetchPlan, FetchSessions, KeptSubscriptions
from walrusmq.broker.handlers.records.subscription import PartitionKey
from walrusmq.broker.metadata.commands import AllocateProducerIds
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.producer_ids import ProducerIds
from walrusmq.broker.metadata.proposer import Proposer
from walrusmq.broker.partitions.led_partitions import LedPartitions
from walrusmq.broker.partitions.requested_rollovers import RequestedRollovers
from walrusmq.broker.security.authorizer import UNRESTRICTED, Access, Authorizer
from walrusmq.broker.security.gateway_tokens import Client, GatewayTokens
from walrusmq.broker.security.meters import Meters
from walrusmq.broker.server.client_activity import ClientActivity
from walrusmq.broker.settings import Settings
from walrusmq.metrics import Metrics
from walrusmq.protocol.errors import CoordinatorLoadInProgress, KafkaError, UnsupportedVersion
from walrusmq.protocol.features import Feature
from walrusmq.runtime.awake_clock import AwakeClock
from walrusmq.runtime.clock import Clock
from walrusmq.runtime.log_budget import LogBudget
from walrusmq.runtime.tasks import SharedWork
from walrusmq.runtime.time_slicer import TimeSlicer
from walrusmq.runtime.waits import Deadlines
from walrusmq.segments.leader.append_queue import AppendQueue
from walrusmq.segments.store import SegmentStore

if TYPE_CHECKING:
    from walrusmq.broker.cluster.cluster import Cluster
    from walrusmq.broker.groups.coordinator import GroupCoordinator
    from walrusmq.broker.groups.share_store import ShareStore
    from walrusmq.broker.handlers.records.fetch_progress import FetchProgress
    from walrusmq.broker.handlers.records.forwarded_rate import ForwardedRate
    from walrusmq.broker.handlers.records.referrals import Referrals
    from walrusmq.broker.replication.followed_partitions import FollowedPartitions
    from walrusmq.broker.server.connection import Connection
    from walrusmq.broker.server.handling import EncodedResponse, FastPath
    from walrusmq.broker.server.logins import Logins
    from walrusmq.broker.shares.deliveries import Deliveries
    from walrusmq.broker.transactions.coordinator import TransactionCoordinator
    from walrusmq.broker.transactions.traffic import TransactionPeers
    from walrusmq.protocol.messages.describe_cluster import PortSecurity, ReportedWarning
    from walrusmq.protocol.messages.fetch import FetchRequest, FetchResponse
    from walrusmq.protocol.messages.metadata import MetadataResponseTopic
    from walrusmq.runtime.disk_health import DiskHealth

T = TypeVar("T")
ProduceKind = tuple[str | bytes, int, int, str | None]
"""What the requests of one fast path have in common: the topic's name or id, acks, timeout and transactional id."""


#: The limits on the lines about changes in one period of their budget: in all, and for one user's changes of one kind.
AUDIT_LINES = 100
AUDIT_LINES_PER_SOURCE = 20
audit_logger = logging.getLogger("walrusmq.audit")


def new_audit_log() -> LogBudget:
    """The budget of the lines that say who has changed what."""
    return LogBudget.summed(audit_logger, "changes", lines=AUDIT_LINES, per_source=AUDIT_LINES_PER_SOURCE)


def note_read(activity: ClientActivity, image: ClusterImage, topic: str | bytes) -> None:
    """Record that a connection reads a topic, if that exists. The image's name or id takes no extra memory."""
    if topic not in activity.reads and (known := image.topic(topic)) is not None:
        activity.note_read(known.name if isinstance(topic, str) else known.id)


class OnDemand(Generic[T]):
    """Creates a service on the first call, and returns the same instance from then on."""

    def __init__(self, start: Callable[[], T]) -> None:
        self.started: T | None = None
        self._start = start

    def __call__(self) -> T:
        if self.started is None:
            self.started = self._start()
        return self.started


class NodeAddress(NamedTuple):
    """A node, as advertised to clients."""

    node_id: int
    host: str
    port: int
    rack: str | None


@dataclass(frozen=True, slots=True)
class FailedFetch:
    """A connection's last failed fetch."""

    digest: int
    at_s: float
    next_hold_ms: int


class WaitingFetch(Protocol):
    """A fetch that waits for records."""

    def end(self) -> None: ...


class Reads(Protocol):
    """Asks the leaders on behalf of a client of this node (see ``gateway/stale_reads.py``)."""

    def has_room(self, context: Context) -> bool:
        """Whether there are enough file descriptors for this client's connections to the leaders."""

    async def fetch(self, request: FetchRequest, plan: FetchPlan, context: Context) -> FetchResponse:
        """Read each partition of the plan from its leader, which may be this node."""

    async def ask_leaders(
        self, request: Any, entries: list[tuple[PartitionKey, Any]], context: Context
    ) -> dict[PartitionKey, Any]:
        """The leaders' answers to these partitions of a ListOffsets or OffsetForLeaderEpoch request."""


@dataclass(slots=True, kw_only=True)
class Services:
    """The parts of the node that handlers use. Handlers can't start or stop them."""

    me: NodeIdentity
    settings: Settings
    clock: Clock
    awake: AwakeClock
    metrics: Metrics
    image: ClusterImage
    proposer: Proposer
    store: SegmentStore
    disk: DiskHealth
    led: LedPartitions
    followed: Callable[[], FollowedPartitions]
    """Returns the partitions that consumers read on this follower. Only a node of a cluster may call it."""
    appends: AppendQueue
    deadlines: Deadlines
    cluster: Cluster
    failovers: FailoverWaits
    requested_rollovers: RequestedRollovers
    groups: Callable[[], GroupCoordinator]
    """Returns the group coordinator, starting it on first use."""
    transactions: Callable[[], TransactionCoordinator]
    """Returns the transaction coordinator, starting it on first use."""
    transaction_peers: Callable[[], TransactionPeers]
    share_store: Callable[[], ShareStore]
    shares: OnDemand[Deliveries]
    reads: Callable[[], Reads]
    """Returns the service that forwards the reads of this node's clients, starting it on first use."""

    logins: Logins | None = None
    """None unless some port needs a login."""
    slicer: TimeSlicer = field(default_factory=TimeSlicer)
    authorizer: Authorizer | None = None
    audit_log: LogBudget = field(default_factory=new_audit_log)
    meters: Meters = field(default_factory=Meters)
    gateway_tokens: GatewayTokens = field(default_factory=GatewayTokens)
    shared_work: SharedWork = field(default_factory=SharedWork)
    producer_ids: ProducerIds = field(default_factory=ProducerIds)
    fetch_sessions: FetchSessions = field(init=False)
    kept_subscriptions: KeptSubscriptions = field(default_factory=KeptSubscriptions, init=False)
    waiting_fetches: set[WaitingFetch] = field(default_factory=set)
    failed_fetches: dict[int, FailedFetch] = field(default_factory=dict)
    """The last failed fetch of each connection, keyed by the connection's ``sender``."""
    store_problems: Callable[[], list[str]] = list
    """Returns the current problems with the object store, one line each."""
    own_problems: Callable[[], list[str]] = list
    """Returns the reasons why this node can't serve its clients. They name no topics."""
    count_set_aside: Callable[[], int] = int
    """Returns how many files and folders this node has set aside."""
    unstored_age_ms: Callable[[], int] = lambda: -1
    """The age of the oldest record that isn't in the object store: 0 if there is none, and -1 without a store."""
    port_security: Callable[[], list[PortSecurity]] = list
    """Returns a description of each port, and of the authentication that it requires."""
    describe_clients: Callable[[Any], Awaitable[Any]] | None = None
    """Answers a DescribeClients request for this node."""
    diagnose: Callable[[Client, list[int]], Awaitable[list[ReportedWarning]]] | None = None
    """Returns the findings that ``walrusmq doctor`` can't make itself, given its user and the nodes it has examined."""
    ask_registry: Callable[[str, str, str], Awaitable[tuple[int, Any]]] | None = None
    """Serves a GET of the schema registry as a given principal and host, and returns the status and the JSON body.

    None if the registry is off.
    """
    registry_url: str | None = None
    """Where the schema registry listens. None if it is off."""
    reported_guesses: set[str] = field(default_factory=set)
    """The reasons for adapting an advertised address that have been logged."""
    is_ending_waits: bool = False
    """The node is stopping, so fetches are answered without waiting."""
    metadata_entries: ImageCache[MetadataResponseTopic] = field(init=False)
    encoded_responses: ImageCache[EncodedResponse] = field(init=False)
    listed: ListedNodes = field(init=False)

    def __post_init__(self) -> None:
        self.listed = ListedNodes(self.image)
        self.fetch_sessions = FetchSessions(self.settings.max_incremental_fetch_session_cache_slots)
        self.metadata_entries = ImageCache(self.image)
        self.encoded_responses = ImageCache(self.image, MAX_ENCODED_RESPONSES)

    async def new_producer_id(self) -> int:
        """An id that no producer has had. Raises CoordinatorLoadInProgress if the next block can't be allocated."""

        async def allocate(count: int) -> int:
            command = AllocateProducerIds(node_id=self.me.node_id, incarnation=self.me.incarnation, count=count)
            first: int = await self.proposer.propose(command)
            return first

        try:
            return await self.producer_ids.next(allocate)
        except KafkaError as error:
            # Whatever the cause, the producer can safely retry. Kafka returns the same error.
            raise CoordinatorLoadInProgress(f"no producer ids can be allocated now: {error}") from error

    @property
    def knows_clients(self) -> bool:
        """Whether it matters who a client is: the node has logins or an authorizer."""
        return self.authorizer is not None or self.settings.has_logins

    def access_of(self, principal: str, host: str) -> Access:
        """A principal's permissions when it connects from this address."""
        return UNRESTRICTED if self.authorizer is None else self.authorizer.access(principal, host)

    def end_waits(self) -> None:
        """Answer all waiting fetches with the available records, and stop new ones from waiting."""
        self.is_ending_waits = True
        for fetch in list(self.waiting_fetches):
            fetch.end()

    def attach_registry(self, url: str, ask: Callable[[str, str, str], Awaitable[tuple[int, Any]]]) -> None:
        """Announce the schema registry. It is built from these services, and has a URL only once its port is open."""
        self.registry_url = url
        self.ask_registry = ask


@dataclass(slots=True)
class Context:
    """What a handler gets besides the request. A connection reuses it while API version and client id stay the same."""

    node: Services
    connection: Connection
    api_version: int
    client_id: str | None
    produce_fast_paths: dict[ProduceKind, FastPath | None] = field(default_factory=dict)
    """The kinds of Produce request seen lately, oldest first. A kind has None until its second request arrives."""
    fetch_progress: FetchProgress | None = None
    """Detects a stuck consumer. None until a fetch has returned records."""
    forwarded_rate: ForwardedRate | None = None
    """How fast records are forwarded for this client. None until any have been forwarded."""
    referrals: Referrals | None = None
    """Where this consumer was told to read. None until it has been referred to another node."""
    access: Access = field(init=False)
    """The client's permissions."""
    is_gateway: ClassVar[bool] = False
    """Whether the request came to the gateway's port."""

    def __post_init__(self) -> None:
        self.access = self.node.access_of(self.connection.principal, self.connection.client_host)

    @property
    def slicer(self) -> TimeSlicer:
        """Lets a handler process a large request without blocking the event loop."""
        return self.node.slicer

    def require_feature(self, feature: Feature) -> None:
        """Raise UnsupportedVersion if the cluster's feature level is too low, as in a rolling upgrade."""
        if not self.node.image.supports(feature):
            text = f"{feature.label} need feature level {feature.level}: upgrade all nodes, and unset feature.level.max"
            self.connection.report(text)
            raise UnsupportedVersion(text)

    def only_broker(self) -> NodeAddress | None:
        """The one broker that a gateway's client sees in place of the nodes; None for other clients."""
        return None
