"""A request's context, and the node services that handlers may use."""

import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, ClassVar, NamedTuple, Protocol

from walrusmq.broker.data_folder import NodeIdentity
from walrusmq.broker.handlers.cluster_view.failover_waits import FailoverWaits
from walrusmq.broker.handlers.cluster_view.view_state import ViewState
from walrusmq.broker.handlers.records.fetch_sessions import FetchPlan
from walrusmq.broker.handlers.records.fetches import Fetches
from walrusmq.broker.handlers.records.subscription import PartitionKey
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.producer_ids import ProducerIds
from walrusmq.broker.metadata.proposer import Proposer
from walrusmq.broker.on_demand import OnDemand
from walrusmq.broker.partitions.led_partitions import LedPartitions
from walrusmq.broker.partitions.requested_rollovers import RequestedRollovers
from walrusmq.broker.security.authorizer import UNRESTRICTED, Access, Authorizer
from walrusmq.broker.security.gateway_tokens import Client, GatewayTokens
from walrusmq.broker.security.meters import Meters
from walrusmq.broker.server.client_activity import ClientActivity
from walrusmq.broker.settings import Settings
from walrusmq.metrics import Metrics
from walrusmq.runtime.limits.bounded_dict import BoundedDict
from walrusmq.runtime.limits.log_budget import LogBudget
from walrusmq.runtime.timing.awake_clock import AwakeClock
from walrusmq.runtime.timing.clocks import Clock
from walrusmq.runtime.timing.time_slicer import TimeSlicer
from walrusmq.runtime.timing.waits import Deadlines
from walrusmq.runtime.work.tasks import SharedWork
from walrusmq.segments.leader.append_queue import AppendQueue
from walrusmq.segments.store import SegmentStore

if TYPE_CHECKING:
    from walrusmq.broker.cluster.cluster import Cluster
    from walrusmq.broker.forwarding.forwarded_rate import ForwardedRate
    from walrusmq.broker.groups.coordinator import GroupCoordinator
    from walrusmq.broker.groups.share_store import ShareStore
    from walrusmq.broker.handlers.records.fetch_progress import FetchProgress
    from walrusmq.broker.handlers.records.referral_backoff import Referrals
    from walrusmq.broker.partitions.point_keeper import PointKeeper
    from walrusmq.broker.replication.followed_partitions import FollowedPartitions
    from walrusmq.broker.server.connection import Connection
    from walrusmq.broker.server.handling import FastPath
    from walrusmq.broker.server.logins import Logins
    from walrusmq.broker.server.refused_clients import RefusedClients
    from walrusmq.broker.shares.deliveries import Deliveries
    from walrusmq.broker.transactions.coordinator import TransactionCoordinator
    from walrusmq.broker.transactions.traffic import TransactionPeers
    from walrusmq.protocol.messages.clients import GroupOutlook
    from walrusmq.protocol.messages.describe_cluster import PortSecurity, ReportedWarning
    from walrusmq.protocol.messages.fetch import FetchRequest, FetchResponse
    from walrusmq.protocol.messages.internal.describe_clients import DescribeClientsRequest, DescribeClientsResponse
    from walrusmq.runtime.disk.disk_health import DiskHealth

MAX_PRODUCE_KINDS = 4
"""How many prefixes of Produce requests a connection caches. This keeps them under 10 KB."""

type ProduceKind = tuple[str | bytes, int, int, str | None]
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


class NodeAddress(NamedTuple):
    """A node, as advertised to clients."""

    node_id: int
    host: str
    port: int
    rack: str | None


class Reads(Protocol):
    """Asks the leaders on behalf of a client of this node (see ``forwarding/read_forwarder.py``)."""

    def has_room(self, context: Context) -> bool:
        """Whether there are enough file descriptors for this client's connections to the leaders."""

    async def fetch(self, request: FetchRequest, plan: FetchPlan, context: Context) -> FetchResponse:
        """Read each partition of the plan from its leader, which may be this node."""

    async def forward(self, request: Any, context: Context) -> Any:
        """Answer an admin request or a commit as the gateway would."""

    def forget(self, connection: Connection) -> None:
        """Close a client's connections to the leaders."""

    async def ask_leaders(
        self, request: Any, entries: list[tuple[PartitionKey, Any]], context: Context
    ) -> dict[PartitionKey, Any]:
        """The leaders' answers to these partitions of a ListOffsets or OffsetForLeaderEpoch request."""


class Diagnostics(Protocol):
    """What a node reports about itself, mainly to ``walrusmq doctor`` (see ``monitoring/diagnostics.py``)."""

    def problems(self) -> list[str]:
        """The reasons why this node can't serve its clients. They name no topics."""

    def store_problems(self) -> list[str]:
        """The current problems with the object store, one line each."""

    def count_set_aside(self) -> int:
        """Count the files and folders that this node has set aside."""

    def unstored_age_ms(self) -> int:
        """The age of the oldest record that isn't in the object store: 0 if there is none, and -1 without a store."""

    async def measure_unstored_age_ms(self) -> int:
        """The same, but it also looks for records that came since the last periodic check."""

    def describe_ports(self) -> list[PortSecurity]:
        """Describe each port, and the authentication that it requires."""

    async def describe_clients(self, request: DescribeClientsRequest) -> DescribeClientsResponse:
        """Answer a DescribeClients request for this node."""

    async def diagnose(self, user: Client, examined: list[int]) -> list[ReportedWarning]:
        """The findings that ``walrusmq doctor`` can't make itself, given its user and the nodes it has examined."""

    async def find_outlook(self, user: Client, group: str) -> GroupOutlook:
        """Where a group's lag is heading, in the topics that the user may see."""


class OwnRegistry(NamedTuple):
    """The schema registry that this node serves."""

    url: str
    read: Callable[[str, str, str], Awaitable[tuple[int, Any]]]
    """Serves a GET of a path as a given principal and host, and returns the status and the JSON body."""


@dataclass(slots=True, kw_only=True, eq=False, repr=False)
class Services:
    """The parts of the node that handlers use. Calling an `OnDemand` starts its part, but handlers can't stop any."""

    me: NodeIdentity
    settings: Settings
    clock: Clock
    awake: AwakeClock
    slicer: TimeSlicer
    deadlines: Deadlines
    metrics: Metrics
    shared_work: SharedWork = field(default_factory=SharedWork)

    image: ClusterImage
    proposer: Proposer
    cluster: Cluster
    failovers: FailoverWaits
    view: ViewState

    store: SegmentStore
    disk: DiskHealth
    led: LedPartitions
    followed: Callable[[], FollowedPartitions]
    """Returns the partitions that consumers read on this follower. Only a node of a cluster may call it."""
    appends: AppendQueue
    fetches: Fetches
    requested_rollovers: RequestedRollovers
    points: PointKeeper

    producer_ids: ProducerIds
    groups: OnDemand[GroupCoordinator]
    transactions: OnDemand[TransactionCoordinator]
    transaction_peers: OnDemand[TransactionPeers]
    share_store: OnDemand[ShareStore]
    shares: OnDemand[Deliveries]

    logins: Logins | None
    """None unless some port needs a login."""
    refused_clients: RefusedClients
    authorizer: Authorizer | None
    audit_log: LogBudget = field(default_factory=new_audit_log)
    meters: Meters = field(default_factory=Meters)
    gateway_tokens: GatewayTokens = field(default_factory=GatewayTokens)

    # These parts are built from the services above, so they are added afterwards.
    reads: Callable[[], Reads] = field(init=False)
    """Returns the service that forwards the reads of this node's clients, starting it on first use."""
    diagnostics: Diagnostics = field(init=False)
    registry: OwnRegistry | None = None
    """None until the schema registry's port is open."""

    @property
    def knows_clients(self) -> bool:
        """Whether it matters who a client is: the node has logins or an authorizer."""
        return self.authorizer is not None or self.settings.has_logins

    def access_of(self, principal: str, host: str) -> Access:
        """A principal's permissions when it connects from this address."""
        return UNRESTRICTED if self.authorizer is None else self.authorizer.access(principal, host)


@dataclass(slots=True, eq=False, repr=False)
class Context:
    """What a handler gets besides the request. A connection reuses it while API version and client id stay the same."""

    node: Services
    connection: Connection
    api_version: int
    client_id: str | None
    produce_fast_paths: BoundedDict[ProduceKind, FastPath | None] = field(
        default_factory=lambda: BoundedDict(MAX_PRODUCE_KINDS)
    )
    """The kinds of Produce request seen lately. A kind has None until its second request arrives."""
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

    def only_broker(self) -> NodeAddress | None:
        """The one broker that a gateway's client sees in place of the nodes; None for other clients."""
        return None
